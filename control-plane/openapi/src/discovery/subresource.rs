//! Table of all subresources. The names in [`KindInfo::subresources`] refer to it.

use trireme_apimachinery::kind_info::KindInfo;

use super::messages::GroupVersionKind;

/// A subresource of a kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// Name in paths, such as `status`.
    pub name: &'static str,
    /// Kind of its requests and responses.
    pub kind: GroupVersionKind,
    /// Supported verbs.
    pub verbs: &'static [&'static str],
    /// True if requests become byte streams or are proxied: `exec`, `proxy`.
    pub connects: bool,
}

/// Verbs of subresources that are part of the object.
const PART: &[&str] = &["get", "patch", "update"];

/// Verbs of connections that `GET` or `POST` opens.
const CONNECTION: &[&str] = &["create", "get"];

/// Verbs of proxied requests.
const PROXY: &[&str] = &["create", "delete", "get", "patch", "update"];

/// Returns a subresource by name, or `None` if no kind has it.
pub fn subresource(info: &KindInfo, name: &str) -> Option<Subresource> {
    let own = |kind: &str| gvk(info.group, info.version, kind);
    let (name, kind, verbs) = match name {
        "status" => ("status", own(info.kind), PART),
        "approval" => ("approval", own(info.kind), PART),
        "ephemeralcontainers" => ("ephemeralcontainers", own(info.kind), PART),
        "resize" => ("resize", own(info.kind), PART),
        "scale" => ("scale", gvk("autoscaling", "v1", "Scale"), PART),
        "finalize" => ("finalize", own(info.kind), ["update"].as_slice()),
        "log" => ("log", own(info.kind), ["get"].as_slice()),
        "binding" => ("binding", gvk("", "v1", "Binding"), ["create"].as_slice()),
        "eviction" => ("eviction", gvk("policy", "v1", "Eviction"), ["create"].as_slice()),
        "token" => (
            "token",
            gvk("authentication.k8s.io", "v1", "TokenRequest"),
            ["create"].as_slice(),
        ),
        "exec" => ("exec", own("PodExecOptions"), CONNECTION),
        "attach" => ("attach", own("PodAttachOptions"), CONNECTION),
        "portforward" => ("portforward", own("PodPortForwardOptions"), CONNECTION),
        "proxy" => ("proxy", own(&format!("{}ProxyOptions", info.kind)), PROXY),
        _ => return None,
    };
    Some(Subresource {
        name,
        kind,
        verbs,
        connects: verbs == CONNECTION || verbs == PROXY,
    })
}

/// Returns the subresources of the kind, sorted by name.
pub fn subresources(info: &KindInfo) -> Vec<Subresource> {
    let mut list: Vec<_> = info
        .subresources
        .iter()
        .filter_map(|name| subresource(info, name))
        .collect();
    list.sort_by_key(|subresource| subresource.name);
    list
}

fn gvk(group: &str, version: &str, kind: &str) -> GroupVersionKind {
    GroupVersionKind {
        group: group.to_owned(),
        version: version.to_owned(),
        kind: kind.to_owned(),
    }
}
