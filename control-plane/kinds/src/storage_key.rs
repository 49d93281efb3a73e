//! Storage keys of objects (decision D2).
//!
//! The format is `/registry/<group>/<resource>/<namespace>/<name>`, with `core` for the core group, and without
//! namespace for cluster-scoped kinds. All versions of a kind share their keys. A prefix always ends with a slash, so
//! no resource or namespace is a prefix of another.

use std::{collections::HashMap, sync::LazyLock};

use trireme_apimachinery::kind_info::KindInfo;

use super::{KINDS, stored_as};
use crate::object::{KindOps, ObjectKey};

/// Prefix of all objects.
pub const REGISTRY_PREFIX: &str = "/registry/";

/// Name of the core group in storage keys.
const CORE_GROUP: &str = "core";

/// Kinds by group and resource in their keys. Used for every decoded object.
static PLACES: LazyLock<HashMap<(&str, &str), &dyn KindOps>> = LazyLock::new(|| {
    let stored = KINDS.iter().map(|ops| ops.stored());
    stored
        .map(|ops| ((group_of(ops.info()), ops.info().plural), ops))
        .collect()
});

fn group_of(info: &KindInfo) -> &'static str {
    if info.group.is_empty() { CORE_GROUP } else { info.group }
}

/// Returns the prefix of all objects of a kind.
pub fn storage_prefix(info: &KindInfo) -> String {
    let info = stored_as(info);
    format!("{REGISTRY_PREFIX}{}/{}/", group_of(info), info.plural)
}

/// Returns the prefix of a kind's objects in one namespace, or of all if it is empty.
pub fn namespace_prefix(info: &KindInfo, namespace: &str) -> String {
    let mut prefix = storage_prefix(info);
    if !namespace.is_empty() {
        prefix.push_str(namespace);
        prefix.push('/');
    }
    prefix
}

/// Returns the key of one object.
pub fn storage_key(info: &KindInfo, key: &ObjectKey) -> String {
    let mut path = namespace_prefix(info, if info.namespaced { &key.namespace } else { "" });
    path.push_str(&key.name);
    path
}

/// Parses the storage key of an object of a compiled kind. Returns `None` for other keys.
pub fn parse_storage_key(path: &str) -> Option<(&'static dyn KindOps, ObjectKey)> {
    let place = Place::of(path)?;
    let ops = *PLACES.get(&(place.group, place.plural))?;
    Some((ops, place.object(ops.info().namespaced)?))
}

/// Returns namespace and name of an object from its storage key. Returns `None` if it is not the key of an object of this
/// kind.
pub fn object_key(info: &KindInfo, path: &str) -> Option<ObjectKey> {
    let info = stored_as(info);
    let place = Place::of(path)?;
    let is_of_kind = (place.group, place.plural) == (group_of(info), info.plural);
    place.object(info.namespaced).filter(|_| is_of_kind)
}

/// Parts of a storage key.
pub(super) struct Place<'p> {
    /// Group, with a name for the core group.
    pub(super) group: &'p str,
    pub(super) plural: &'p str,
    /// Namespace and name.
    rest: &'p str,
}

impl<'p> Place<'p> {
    pub(super) fn of(path: &'p str) -> Option<Self> {
        let (group, rest) = path.strip_prefix(REGISTRY_PREFIX)?.split_once('/')?;
        let (plural, rest) = rest.split_once('/')?;
        Some(Self { group, plural, rest })
    }

    /// Returns namespace and name.
    pub(super) fn object(&self, namespaced: bool) -> Option<ObjectKey> {
        let (namespace, name) = if namespaced {
            self.rest.split_once('/')?
        } else {
            ("", self.rest)
        };
        let is_whole = !name.is_empty() && !name.contains('/') && namespaced != namespace.is_empty();
        is_whole.then(|| ObjectKey::new(namespace, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::by_resource;

    #[test]
    fn keys_go_back_and_forth() {
        for ops in KINDS {
            let info = ops.info();
            let key = ObjectKey::new(if info.namespaced { "shop" } else { "" }, "web-1");
            let path = storage_key(info, &key);
            let (parsed, parsed_key) = parse_storage_key(&path).expect("a key of ours");
            let stored = ops.stored().info();
            assert_eq!(
                (parsed.info().kind, parsed.info().version, parsed_key),
                (stored.kind, stored.version, key),
                "{path}"
            );
        }
    }

    #[test]
    fn keys_look_as_designed() {
        let pods = by_resource("", "v1", "pods").expect("pods are a kind").info();
        assert_eq!(
            storage_key(pods, &ObjectKey::new("shop", "web")),
            "/registry/core/pods/shop/web"
        );
        let deployments = by_resource("apps", "v1", "deployments").expect("a kind").info();
        assert_eq!(
            namespace_prefix(deployments, "shop"),
            "/registry/apps/deployments/shop/"
        );
        assert_eq!(namespace_prefix(deployments, ""), "/registry/apps/deployments/");
    }

    #[test]
    fn other_keys_are_refused() {
        for path in [
            "",
            "/registry/core/pods/web",
            "/registry/core/pods/shop/",
            "/registry/core/pods//web",
            "/registry/core/pods/shop/web/x",
            "/registry/core/ships/shop/web",
            "/registry/events.k8s.io/events/shop/web",
            "/registry/core/nodes/shop/n1",
            "/other/core/pods/shop/web",
        ] {
            assert!(parse_storage_key(path).is_none(), "{path}");
        }
    }
}
