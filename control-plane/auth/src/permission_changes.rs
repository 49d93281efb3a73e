//! Numbers the changes of permissions, so that one tenant's roles cause no checks of another tenant's watches.

use std::collections::BTreeMap;

/// Number of remembered namespaces. A change in a further one concerns all.
const NAMESPACES_MAX: usize = 4_096;

/// The number of the latest change in each scope.
#[derive(Debug, Default)]
pub(super) struct PermissionChanges {
    latest: u64,
    of_cluster: u64,
    of_namespaces: BTreeMap<String, u64>,
}

impl PermissionChanges {
    /// Records a change. The empty namespace means the whole cluster.
    pub(super) fn note(&mut self, namespace: &str) {
        self.latest += 1;
        self.of_namespaces.insert(namespace.to_owned(), self.latest);
        if namespace.is_empty() || self.of_namespaces.len() > NAMESPACES_MAX {
            self.of_namespaces.clear();
            self.of_cluster = self.latest;
        }
    }

    /// Returns the number of the latest change that concerns requests in a namespace; for `None`, in any.
    pub(super) fn latest(&self, namespace: Option<&str>) -> u64 {
        namespace.map_or(self.latest, |name| {
            *self.of_namespaces.get(name).unwrap_or(&self.of_cluster)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_concerns_its_own_scope() {
        let mut changes = PermissionChanges::default();
        for (changed, expected) in [("shop", [1, 0, 1]), ("bank", [1, 0, 2]), ("", [3, 3, 3])] {
            changes.note(changed);
            assert_eq!(
                [Some("shop"), Some(""), None].map(|scope| changes.latest(scope)),
                expected
            );
        }
        (0..=NAMESPACES_MAX).for_each(|number| changes.note(&number.to_string()));
        assert_eq!(
            (changes.of_namespaces.len(), changes.latest(Some("0"))),
            (0, changes.latest)
        );
    }
}
