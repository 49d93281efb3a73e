//! Parses paths of the API. Pure.
//!
//! This module does not know which kinds exist; [`RequestInfo`](trireme_auth::RequestInfo) checks that.

use percent_encoding::percent_decode_str;
use trireme_proto::v1::ResourceRef;

/// Subresources of a namespace, which have the same position as resources in it.
const OF_NAMESPACES: [&str; 2] = ["status", "finalize"];
/// Subresource whose path continues with that of a proxied request.
const PROXY: &str = "proxy";

/// Target of a request: a range, an object, or a subresource.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Place {
    /// Names in the path.
    pub(super) resource: ResourceRef,
    /// True if the path has the old prefix `/watch`.
    pub(super) is_watch: bool,
}

impl Place {
    /// Parses a path such as `/apis/apps/v1/namespaces/shop/deployments/web/scale`; `None` if it names no resource.
    pub(super) fn parse(path: &str) -> Option<Self> {
        let path = path.strip_prefix('/')?;
        let path = path.strip_suffix('/').unwrap_or(path);
        let parts: Vec<String> = path.split('/').map(decoded).collect::<Option<_>>()?;
        let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
        Self::of_parts(&parts, false)
    }

    /// Parses a path of an aggregated API server. It can continue below the subresource.
    pub(super) fn parse_external(path: &str) -> Option<Self> {
        // The other server decodes the path before it splits it.
        let path = decoded(path.strip_prefix('/')?)?;
        let parts: Vec<&str> = path.strip_suffix('/').unwrap_or(&path).split('/').collect();
        let names_other = |part: &&str| matches!(*part, "" | "." | "..");
        if parts.iter().any(names_other) {
            return None;
        }
        Self::of_parts(&parts, true)
    }

    fn of_parts(parts: &[&str], can_continue: bool) -> Option<Self> {
        let (group, version, rest) = match parts {
            ["api", version, rest @ ..] => ("", *version, rest),
            ["apis", group, version, rest @ ..] => (*group, *version, rest),
            _ => return None,
        };
        let (is_watch, rest) = match rest {
            ["watch", rest @ ..] => (true, rest),
            rest => (false, rest),
        };
        let mut resource = below(rest, can_continue)?;
        if is_watch && !resource.subresource.is_empty() {
            return None;
        }
        group.clone_into(&mut resource.group);
        version.clone_into(&mut resource.version);
        Some(Self { resource, is_watch })
    }
}

/// A path below a subresource `proxy`, such as `/api/v1/namespaces/shop/pods/web:80/proxy/index.html`.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::transport) struct ProxiedPath<'a> {
    /// The object and the subresource.
    pub(super) resource: ResourceRef,
    /// Path of the subresource.
    pub(super) prefix: &'a str,
    /// Path for the target: empty, or with a leading slash.
    pub(super) rest: &'a str,
}

impl<'a> ProxiedPath<'a> {
    /// Parses a path; `None` if it is another one.
    pub(in crate::transport) fn parse(path: &'a str) -> Option<Self> {
        // Number of the slash after the subresource, from 0.
        let after = if path.starts_with("/api/v1/namespaces/") {
            7
        } else if path.starts_with("/api/v1/nodes/") {
            5
        } else {
            return None;
        };
        let end = path.match_indices('/').nth(after).map_or(path.len(), |(at, _)| at);
        let (prefix, rest) = path.split_at(end);
        let resource = Place::parse(prefix)?.resource;
        let is_proxied = resource.subresource == PROXY && !prefix.ends_with('/');
        is_proxied.then_some(Self { resource, prefix, rest })
    }
}

/// Parses the part after the version.
fn below(parts: &[&str], can_continue: bool) -> Option<ResourceRef> {
    let (namespace, resource, rest) = match parts {
        ["namespaces", _, part, ..] if OF_NAMESPACES.contains(part) => ("", "namespaces", &parts[1..]),
        ["namespaces", namespace, resource, rest @ ..] => (*namespace, *resource, rest),
        [resource, rest @ ..] => ("", *resource, rest),
        [] => return None,
    };
    let (name, subresource) = match rest {
        [] => ("", ""),
        [name] => (*name, ""),
        [name, subresource] => (*name, *subresource),
        [name, subresource, ..] if can_continue => (*name, *subresource),
        _ => return None,
    };
    Some(ResourceRef {
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        subresource: subresource.to_owned(),
        ..ResourceRef::default()
    })
}

/// Decodes one segment; `None` if it is empty or not text.
fn decoded(part: &str) -> Option<String> {
    let text = percent_decode_str(part).decode_utf8().ok()?;
    (!text.is_empty()).then(|| text.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_name_what_they_name() {
        // Group, version, resource, namespace, name, subresource.
        for (path, expected, is_watch) in [
            ("/api/v1/pods", "|v1|pods|||", false),
            ("/api/v1/namespaces/shop/pods", "|v1|pods|shop||", false),
            ("/api/v1/namespaces/shop/pods/", "|v1|pods|shop||", false),
            ("/api/v1/namespaces/shop/pods/web", "|v1|pods|shop|web|", false),
            ("/api/v1/namespaces/shop/pods/web/log", "|v1|pods|shop|web|log", false),
            ("/api/v1/namespaces", "|v1|namespaces|||", false),
            ("/api/v1/namespaces/shop", "|v1|namespaces||shop|", false),
            ("/api/v1/namespaces/shop/status", "|v1|namespaces||shop|status", false),
            (
                "/api/v1/namespaces/shop/finalize",
                "|v1|namespaces||shop|finalize",
                false,
            ),
            ("/api/v1/nodes/n1", "|v1|nodes||n1|", false),
            ("/api/v1/nodes/n1/proxy", "|v1|nodes||n1|proxy", false),
            ("/apis/apps/v1/deployments", "apps|v1|deployments|||", false),
            (
                "/apis/apps/v1/namespaces/a/deployments/b/scale",
                "apps|v1|deployments|a|b|scale",
                false,
            ),
            ("/api/v1/watch/pods", "|v1|pods|||", true),
            ("/api/v1/watch/namespaces/shop/pods/web", "|v1|pods|shop|web|", true),
            ("/api/v1/watch/namespaces/shop", "|v1|namespaces||shop|", true),
            (
                "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode",
                "rbac.authorization.k8s.io|v1|clusterroles||system:node|",
                false,
            ),
            // Invalid names are for the pipeline to refuse.
            ("/api/v1/namespaces/a/pods/b%2Fc", "|v1|pods|a|b/c|", false),
        ] {
            let place = Place::parse(path).unwrap_or_else(|| panic!("{path} names something"));
            let ResourceRef {
                group,
                version,
                resource,
                namespace,
                name,
                subresource,
            } = place.resource;
            let actual = [group, version, resource, namespace, name, subresource].join("|");
            assert_eq!((actual.as_str(), place.is_watch), (expected, is_watch), "{path}");
        }
    }

    #[test]
    fn paths_of_other_servers_can_continue() {
        for (path, expected) in [
            ("/apis/a.b/v1/fish", "fish|||"),
            ("/apis/a.b/v1/namespaces/shop/pods/*/requests", "pods|shop|*|requests"),
            (
                "/apis/a.b/v1/namespaces/shop/vms/a/portforward/22/tcp",
                "vms|shop|a|portforward",
            ),
            ("/apis/a.b/v1/fish/a%2Fb", "fish||a|b"),
        ] {
            let place = Place::parse_external(path).unwrap_or_else(|| panic!("{path} names something"));
            let ResourceRef {
                resource,
                namespace,
                name,
                subresource,
                ..
            } = place.resource;
            assert_eq!([resource, namespace, name, subresource].join("|"), expected, "{path}");
        }
        for path in ["/apis/a.b/v1", "/apis/a.b/v1/fish//a", "/apis/a.b/v1/fish/%2e%2e/ships"] {
            assert_eq!(Place::parse_external(path), None, "{path}");
        }
    }

    #[test]
    fn a_proxied_path_has_two_parts() {
        for (path, object, rest) in [
            ("/api/v1/nodes/n1/proxy", "||n1", ""),
            ("/api/v1/nodes/n1/proxy/stats/summary", "||n1", "/stats/summary"),
            ("/api/v1/namespaces/a/pods/b/proxy/", "|a|b", "/"),
            (
                "/api/v1/namespaces/a/services/b:80/proxy//x/%2F/proxy",
                "|a|b:80",
                "//x/%2F/proxy",
            ),
        ] {
            let found = ProxiedPath::parse(path).unwrap_or_else(|| panic!("{path} is proxied"));
            let ResourceRef { namespace, name, .. } = &found.resource;
            assert_eq!((format!("|{namespace}|{name}").as_str(), found.rest), (object, rest));
            assert_eq!(format!("{}{rest}", found.prefix), path);
        }
        for path in [
            "/api/v1/nodes/proxy",
            "/api/v1/nodes/n1/status",
            "/api/v1/namespaces/a/pods/proxy",
            "/api/v1/namespaces/a/pods/b/log/proxy",
            "/api/v1/namespaces//pods/b/proxy",
            "/apis/apps/v1/namespaces/a/deployments/b/proxy",
        ] {
            assert_eq!(ProxiedPath::parse(path), None, "{path}");
        }
    }

    #[test]
    fn other_paths_name_nothing() {
        for path in [
            "",
            "/",
            "/api",
            "/api/v1",
            "/api/v1/",
            "/apis",
            "/apis/apps",
            "/apis/apps/v1",
            "/openapi/v3",
            "/healthz",
            "/api/v1/watch",
            "/api/v1//pods",
            "/api/v1/namespaces//pods",
            "/api/v1/namespaces/a/pods/b/log/more",
            "/api/v1/nodes/n1/proxy/stats/summary",
            "/api/v1/watch/namespaces/a/pods/b/log",
            "/api/v1/pods%ff",
            "api/v1/pods",
        ] {
            assert_eq!(Place::parse(path), None, "{path}");
        }
    }
}
