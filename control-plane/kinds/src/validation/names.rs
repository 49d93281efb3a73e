//! Validates the syntax of names, keys, ports and addresses, with Kubernetes' error messages.
//!
//! Each function returns the errors of a value; none if it is valid. Callers add the path.

use trireme_apimachinery::{kind_info::NameRule, limits};
use trireme_cel::names::{SUBDOMAIN_PATTERN, is_dns_label, pattern_error, too_long};
pub use trireme_cel::names::{dns_1035_label, dns_label, dns_subdomain, label_value, qualified_name};

const SYSCTL_PATTERN: &str = r"([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?";
const SEARCH_DOMAIN_PATTERN: &str = r"_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?(\._?[a-z0-9]([-_a-z0-9]*[a-z0-9])?)*";
const NO_CIDR: &str = "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)";

/// Validates an object's name by the rule of its kind.
pub fn object_name(rule: NameRule, name: &str) -> Vec<String> {
    match rule {
        NameRule::DnsSubdomain | NameRule::CustomObject => dns_subdomain(name),
        NameRule::DnsLabel => dns_label(name),
        NameRule::PathSegment => name_in_requests(name),
        NameRule::IpAddress => canonical_ip_address(name),
    }
}

/// Validates a name in the path of a request. An object with any other name could not be read or deleted.
pub fn name_in_requests(name: &str) -> Vec<String> {
    let mut complaints = path_segment(name);
    complaints.extend(too_long(name, limits::NAME_BYTES));
    if name.bytes().any(|byte| byte < b' ') {
        complaints.push("may not contain control characters".to_owned());
    }
    complaints
}

/// Validates the prefix of a generated name. It may end with a dash.
pub fn object_name_prefix(rule: NameRule, prefix: &str) -> Vec<String> {
    if rule == NameRule::PathSegment {
        return path_characters(prefix);
    }
    // Like Kubernetes' `maskTrailingDash`, replace the last dash and the character before it with one letter. So every valid name
    // with a dash after it is a valid prefix, also the longest. Controllers make the prefixes of pods in this way.
    match prefix.strip_suffix('-') {
        Some(stem) if !stem.is_empty() => {
            let mut masked = stem.to_owned();
            masked.pop();
            masked.push('a');
            object_name(rule, &masked)
        }
        _ => object_name(rule, prefix),
    }
}

/// Validates a name with a domain, such as `rules.example.com`.
pub fn fully_qualified_name(value: &str) -> Vec<String> {
    let complaints = dns_subdomain(value);
    if complaints.is_empty() && value.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".into()];
    }
    complaints
}

/// Validates `*.` followed by an RFC 1123 subdomain.
pub fn wildcard_dns_subdomain(value: &str) -> Vec<String> {
    let mut complaints = too_long(value, limits::DNS_SUBDOMAIN_BYTES);
    if !value
        .strip_prefix("*.")
        .is_some_and(|rest| rest.split('.').all(is_dns_label))
    {
        let rule = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
                    consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character";
        let pattern = format!(r"\*\.{SUBDOMAIN_PATTERN}");
        complaints.push(pattern_error(rule, &pattern, &["*.example.com"]));
    }
    complaints
}

/// Validates a path segment.
pub fn path_segment(value: &str) -> Vec<String> {
    match value {
        "." | ".." => vec![format!("may not be '{value}'")],
        _ => path_characters(value),
    }
}

/// Validates the reason of a condition.
pub fn condition_reason(value: &str) -> Vec<String> {
    let inner = |byte: u8| byte.is_ascii_alphanumeric() || b"_,:".contains(&byte);
    let good = value.bytes().all(inner)
        && value.bytes().next().is_some_and(|first| first.is_ascii_alphabetic())
        && !value.ends_with([',', ':']);
    if good {
        return Vec::new();
    }
    let rule = "a condition reason must start with alphabetic character, optionally followed by a string of \
                alphanumeric characters or '_,:', and must end with an alphanumeric character or '_'";
    vec![pattern_error(
        rule,
        "[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?",
        &["my_name", "MY_NAME", "MyName", "ReasonA,ReasonB", "ReasonA:ReasonB"],
    )]
}

/// Validates a path under a domain, such as `example.com/queue`.
pub fn domain_prefixed_path(value: &str) -> Vec<String> {
    match value.split_once('/') {
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => dns_subdomain(domain),
        _ => vec!["must be a domain-prefixed path (such as \"acme.io/foo\")".into()],
    }
}

/// Validates the name of an environment variable.
pub fn env_name(value: &str) -> Vec<String> {
    if value.is_empty() {
        vec!["environment variable name must be non-empty".into()]
    } else if !value.bytes().all(|byte| (b' '..=b'~').contains(&byte) && byte != b'=') {
        vec!["a valid environment variable name must consist only of printable ASCII characters other than '='".into()]
    } else {
        Vec::new()
    }
}

/// Validates the name of an HTTP header.
pub fn http_header_name(value: &str) -> Vec<String> {
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
        return Vec::new();
    }
    let rule = "a valid HTTP header must consist of alphanumeric characters or '-'";
    vec![pattern_error(rule, "[-A-Za-z0-9]+", &["X-Header-Name"])]
}

/// Validates the name of a kernel setting: words separated by dots or slashes.
pub fn sysctl_name(value: &str) -> Vec<String> {
    if value.len() <= limits::SYSCTL_NAME_BYTES && value.split(['.', '/']).all(is_word) {
        return Vec::new();
    }
    vec![format!(
        "must have at most {} characters and match regex ^{SYSCTL_PATTERN}$",
        limits::SYSCTL_NAME_BYTES
    )]
}

/// Validates a DNS search domain: a subdomain whose labels may contain underscores.
pub fn search_domain(value: &str) -> Vec<String> {
    let mut complaints = too_long(value, limits::DNS_SUBDOMAIN_BYTES);
    let is_label = |label: &str| is_word(label.strip_prefix('_').unwrap_or(label));
    if !value.split('.').all(is_label) {
        let rule = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-', '_' or \
                    '.', and must start and end with an alphanumeric character";
        complaints.push(pattern_error(rule, SEARCH_DOMAIN_PATTERN, &["example.com"]));
    }
    complaints
}

/// Validates a key of a ConfigMap or Secret, which can become a file name.
pub fn data_key(value: &str) -> Vec<String> {
    let mut complaints = too_long(value, limits::DATA_KEY_BYTES);
    if value.is_empty()
        || !value
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    {
        let rule = "a valid config key must consist of alphanumeric characters, '-', '_' or '.'";
        complaints.push(pattern_error(
            rule,
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    match value {
        "." | ".." => complaints.push(format!("must not be '{value}'")),
        _ if value.starts_with("..") => complaints.push("must not start with '..'".into()),
        _ => {}
    }
    complaints
}

/// Validates a port name.
pub fn port_name(value: &str) -> Vec<String> {
    let mut complaints = too_long(value, limits::PORT_NAME_BYTES);
    if value.is_empty()
        || !value
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    {
        complaints.push("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)".into());
    }
    if !value.bytes().any(|byte| byte.is_ascii_lowercase()) {
        complaints.push("must contain at least one letter (a-z)".into());
    }
    if value.contains("--") {
        complaints.push("must not contain consecutive hyphens".into());
    }
    if value.starts_with('-') || value.ends_with('-') {
        complaints.push("must not begin or end with a hyphen".into());
    }
    complaints
}

/// Validates a port number.
pub fn port_number(value: i64) -> Vec<String> {
    if (1..=65_535).contains(&value) {
        Vec::new()
    } else {
        vec!["must be between 1 and 65535, inclusive".into()]
    }
}

/// Validates a percentage.
pub fn percent(value: &str) -> Vec<String> {
    let digits = value.strip_suffix('%').unwrap_or_default();
    if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Vec::new();
    }
    let rule = "a valid percent string must be a numeric string followed by an ending '%'";
    vec![pattern_error(rule, "[0-9]+%", &["1%", "93%"])]
}

/// Validates an IP address.
pub fn ip_address(value: &str) -> Vec<String> {
    match value.parse::<std::net::IpAddr>() {
        Ok(_) => Vec::new(),
        Err(_) => vec!["must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".into()],
    }
}

/// Validates an IP address in the one form that names it.
pub fn canonical_ip_address(value: &str) -> Vec<String> {
    match value.parse::<std::net::IpAddr>() {
        Ok(address) => canonical(value, &address.to_string()),
        Err(_) => ip_address(value),
    }
}

/// Validates a network in canonical form, such as `10.0.0.0/24`, without bits beyond the prefix.
pub fn canonical_cidr(value: &str) -> Vec<String> {
    match value.parse::<ipnet::IpNet>() {
        Ok(network) if network.trunc() != network => {
            vec!["must not have bits set beyond the prefix length".into()]
        }
        Ok(network) => canonical(value, &network.to_string()),
        Err(_) => vec![NO_CIDR.into()],
    }
}

fn canonical(value: &str, wanted: &str) -> Vec<String> {
    if value == wanted {
        Vec::new()
    } else {
        vec![format!("must be in canonical form ({wanted:?})")]
    }
}

/// Validates a network, such as `10.0.0.0/24`.
pub fn cidr(value: &str) -> Vec<String> {
    let good = value.split_once('/').is_some_and(|(address, bits)| {
        let most = match address.parse::<std::net::IpAddr>() {
            Ok(std::net::IpAddr::V4(_)) => 32,
            Ok(std::net::IpAddr::V6(_)) => 128,
            Err(_) => return false,
        };
        // `parse` accepts a sign and any number of leading zeros.
        bits.parse::<u8>()
            .is_ok_and(|number| number <= most && number.to_string() == bits)
    });
    if good { Vec::new() } else { vec![NO_CIDR.into()] }
}

/// True for lower case letters and digits, with dashes and underscores between them.
fn is_word(value: &str) -> bool {
    let end = |byte: Option<u8>| byte.is_some_and(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    end(value.bytes().next())
        && end(value.bytes().next_back())
        && value.bytes().all(|byte| end(Some(byte)) || b"-_".contains(&byte))
}

fn path_characters(value: &str) -> Vec<String> {
    ['/', '%']
        .into_iter()
        .filter(|bad| value.contains(*bad))
        .map(|bad| format!("may not contain '{bad}'"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subdomain_error_has_kubernetes_wording() {
        assert_eq!(
            dns_subdomain("Web_1"),
            [
                "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
              start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
              '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
            ]
        );
    }

    #[test]
    fn two_examples_are_joined_by_or() {
        assert!(
            dns_label("A")[0].contains("(e.g. 'my-name',  or '123-abc', regex used"),
            "{:?}",
            dns_label("A")
        );
    }

    #[test]
    fn syntax_table() {
        type Check = fn(&str) -> Vec<String>;
        let long_label = "a".repeat(64);
        let long_name = "a".repeat(254);
        let table: &[(&str, Check, &[&str], &[&str])] = &[
            (
                "label",
                dns_label,
                &["a", "a-1", "1a"],
                &["", "-a", "a-", "A", "a.b", &long_label],
            ),
            (
                "label of RFC 1035",
                dns_1035_label,
                &["a", "a-1", "v1"],
                &["", "1a", "a-", "A", "a.b", &long_label],
            ),
            (
                "name with a domain",
                fully_qualified_name,
                &["a.b.c", "rules.example.com"],
                &["", "a", "example.com", "a..b.c", "A.b.c"],
            ),
            (
                "subdomain",
                dns_subdomain,
                &["a", "a.b-c.1", &long_label],
                &["", ".", "a..b", "a.", "a_b", &long_name],
            ),
            (
                "wildcard",
                wildcard_dns_subdomain,
                &["*.a", "*.a.b"],
                &["a.b", "*", "*.", "*a.b", "a.*.b", "*.*.a"],
            ),
            (
                "path segment",
                path_segment,
                &["a:b", "system:x", "A"],
                &[".", "..", "a/b", "a%b"],
            ),
            (
                "qualified",
                qualified_name,
                &["a", "A_b.c", "x.io/A"],
                &["", "a/", "/a", "a/b/c", "X/a", "-a", "a b"],
            ),
            (
                "condition reason",
                condition_reason,
                &["A", "a_B", "A:b,C_"],
                &["", "1a", "a:", "a b", "_a"],
            ),
            (
                "domain-prefixed path",
                domain_prefixed_path,
                &["a.b/c", "a/b/c"],
                &["", "a", "a/", "/a", "A/b"],
            ),
            ("header", http_header_name, &["X-A", "1"], &["", "a b", "a_b"]),
            (
                "sysctl",
                sysctl_name,
                &["net.ipv4/conf", "kernel.shm_rmid_forced"],
                &["", "a b", "a..b", "-a", "A"],
            ),
            (
                "search domain",
                search_domain,
                &["a.b", "_tcp.a_b"],
                &["", "a..b", "a_.b", "A"],
            ),
            (
                "label value",
                label_value,
                &["", "a", "A_1.b"],
                &["-a", "a b", &long_label],
            ),
            ("env", env_name, &["A", "a b", "1.x"], &["", "a=b", "\u{e4}"]),
            (
                "data key",
                data_key,
                &["a", ".a", "A_b-c.d"],
                &["", ".", "..", "..a", "a/b", &long_name],
            ),
            (
                "port name",
                port_name,
                &["http", "a-1"],
                &["", "HTTP", "1", "a--b", "-a", "a-", "abcdefghijklmnop"],
            ),
            ("percent", percent, &["0%", "25%"], &["25", "%", "2.5%", "-1%"]),
            ("address", ip_address, &["10.0.0.1", "::1"], &["", "10.0.0", "x"]),
            (
                "canonical address",
                canonical_ip_address,
                &["10.0.0.1", "255.255.255.255", "fe80::42:1dff:fe84:f9e2"],
                &["", "::0001", "2001:DB8::1", "10.0.0.1-"],
            ),
            (
                "canonical network",
                canonical_cidr,
                &["10.0.0.0/24", "2001:db8::/64"],
                &[
                    "10.0.0.0",
                    "10.0.0.1/24",
                    "2001:DB8::/64",
                    "10.0.0.0/024",
                    "10.0.0.0/33",
                ],
            ),
            (
                "network",
                cidr,
                &["10.0.0.0/24", "::/0"],
                &["10.0.0.0", "10.0.0.0/33", "x/1", "::/129"],
            ),
        ];
        for (rule, check, good, bad) in table {
            for value in *good {
                assert_eq!(check(value), Vec::<String>::new(), "{rule}: {value:?} is good");
            }
            for value in *bad {
                assert!(!check(value).is_empty(), "{rule}: {value:?} is bad");
            }
        }
    }

    #[test]
    fn prefixes_may_end_with_a_dash() {
        assert!(object_name_prefix(NameRule::DnsSubdomain, "web-").is_empty());
        assert!(!object_name_prefix(NameRule::DnsSubdomain, "Web-").is_empty());
        assert!(!object_name_prefix(NameRule::DnsSubdomain, "-").is_empty());
        assert!(object_name_prefix(NameRule::PathSegment, "..").is_empty());
    }

    #[test]
    fn the_longest_name_with_a_dash_is_a_valid_prefix() {
        let longest = "a".repeat(limits::DNS_SUBDOMAIN_BYTES);
        assert!(object_name_prefix(NameRule::DnsSubdomain, &format!("{longest}-")).is_empty());
        assert!(!object_name_prefix(NameRule::DnsSubdomain, &format!("{longest}a-")).is_empty());
    }

    #[test]
    fn an_object_has_only_a_name_that_requests_can_use() {
        let long = "a".repeat(limits::NAME_BYTES + 1);
        for (name, is_valid) in [
            (&long[1..], true),
            (long.as_str(), false),
            ("a:b c", true),
            ("a\tb", false),
        ] {
            assert_eq!(object_name(NameRule::PathSegment, name).is_empty(), is_valid, "{name}");
        }
    }

    #[test]
    fn port_numbers() {
        assert!(port_number(0).len() == 1 && port_number(65_536).len() == 1 && port_number(1).is_empty());
    }

    #[test]
    fn a_prefix_length_has_one_form() {
        for (bits, is_valid) in [("0", true), ("8", true), ("08", false), ("+8", false)] {
            assert_eq!(cidr(&format!("10.0.0.0/{bits}")).is_empty(), is_valid, "{bits}");
        }
    }
}
