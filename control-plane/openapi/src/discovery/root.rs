//! The document `/`: a list of paths.

use serde::Serialize;

use super::group::Group;

/// Paths that do not depend on the kinds.
const FIXED: &[&str] = &[
    "/api",
    "/apis",
    "/apis/",
    "/healthz",
    "/livez",
    "/openapi/v2",
    "/openapi/v3",
    "/openapi/v3/",
    "/readyz",
    "/version",
];

/// The list of paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RootPaths {
    /// Paths, sorted.
    pub paths: Vec<String>,
}

/// Returns the paths of all groups, and the fixed ones.
pub fn root_paths(groups: &[Group]) -> RootPaths {
    let mut paths: Vec<String> = FIXED.iter().map(|path| (*path).to_owned()).collect();
    for group in groups {
        if !group.name.is_empty() {
            paths.push(format!("/apis/{}", group.name));
        }
        paths.extend(group.versions.iter().map(super::Version::path));
    }
    paths.sort();
    RootPaths { paths }
}
