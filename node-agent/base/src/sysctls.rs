//! Decides which kernel settings a pod may change. Pure.
//!
//! Some settings belong to a pod's namespaces, and still let it take memory or connections from the whole machine.

/// Settings that concern only the pod, as the kubelet lists them.
const SAFE: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

/// Returns true if a pod may change this setting. `further` are the operator's; one that ends with `*` stands for all that begin so.
pub fn is_allowed(name: &str, further: &[String]) -> bool {
    let name = with_dots(name);
    let mut patterns = SAFE
        .into_iter()
        .chain(further.iter().map(String::as_str))
        .map(with_dots);
    patterns.any(|pattern| match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => name == pattern,
    })
}

/// Converts a name whose first separator is a slash. In such a name, dots are part of a word, so both change places.
pub fn with_dots(name: &str) -> String {
    if name.chars().find(|letter| matches!(letter, '.' | '/')) != Some('/') {
        return name.to_owned();
    }
    let swapped = name.chars().map(|letter| match letter {
        '.' => '/',
        '/' => '.',
        other => other,
    });
    swapped.collect()
}
