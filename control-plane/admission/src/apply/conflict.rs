//! Conflicts: fields that an apply would change although other managers own them.

use std::{collections::BTreeMap, fmt};

use trireme_apimachinery::{fields::field_set::FieldSet, limits};

use super::managers::{ManagerId, Operation};

/// All conflicts of an apply, sorted by owner and field. Messages are those of Kubernetes, because clients print them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflicts(Vec<(ManagerId, FieldSet)>);

/// A conflict in a machine-readable status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConflictCause {
    /// Path of the field, such as `.spec.replicas`.
    pub field: String,
    /// Message for users.
    pub message: String,
}

impl Conflicts {
    pub(super) fn of(sets: Vec<(ManagerId, FieldSet)>) -> Self {
        Self(sets)
    }

    /// Removes conflicts about fields in `allowed`.
    pub(super) fn except(mut self, allowed: &FieldSet) -> Self {
        for (_, set) in &mut self.0 {
            set.subtract(allowed);
        }
        self
    }

    /// True if there are no conflicts.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|(_, set)| set.is_empty())
    }

    /// Returns the conflicts, up to [`limits::CONFLICTS_SIZE_BYTES`].
    pub fn causes(&self) -> Vec<ConflictCause> {
        let causes = self.listed().into_iter().map(|(owner, field)| ConflictCause {
            field,
            message: format!("conflict with {owner}"),
        });
        causes.collect()
    }

    /// Returns owner and path of the first conflicts. All paths below a long key repeat it.
    fn listed(&self) -> Vec<(&ManagerId, String)> {
        let (mut listed, mut size_bytes) = (Vec::new(), 0);
        for (owner, set) in &self.0 {
            set.each_path(|path| {
                if size_bytes < limits::CONFLICTS_SIZE_BYTES {
                    let text: String = path.iter().map(ToString::to_string).collect();
                    size_bytes += text.len() + owner.to_string().len();
                    listed.push((owner, text));
                }
            });
        }
        listed
    }
}

impl fmt::Display for ManagerId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?}", self.name)?;
        if !self.subresource.is_empty() {
            write!(formatter, " with subresource {:?}", self.subresource)?;
        }
        match self.operation {
            Operation::Update => write!(formatter, " using {}", self.api_version),
            Operation::Apply => Ok(()),
        }
    }
}

impl fmt::Display for Conflicts {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count: usize = self.0.iter().map(|(_, set)| set.len()).sum();
        let listed = self.listed();
        if let (1, [(owner, path)]) = (count, listed.as_slice()) {
            return write!(formatter, "Apply failed with 1 conflict: conflict with {owner}: {path}");
        }
        let mut by_owner: BTreeMap<&ManagerId, Vec<String>> = BTreeMap::new();
        for (owner, path) in listed {
            by_owner.entry(owner).or_default().push(format!("- {path}"));
        }
        let owners = by_owner
            .into_iter()
            .map(|(owner, paths)| format!("conflicts with {owner}:\n{}", paths.join("\n")));
        let owners: Vec<String> = owners.collect();
        write!(formatter, "Apply failed with {count} conflicts: {}", owners.join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use trireme_apimachinery::fields::{Node, PathElement};

    use super::*;

    #[test]
    fn conflicts_below_a_long_key_are_counted_but_not_all_listed() {
        let items = (0..1_000).map(|index| (PathElement::Index(index), Node::leaf()));
        let node = Node {
            member: false,
            children: FieldSet::from_nodes(items.collect()),
        };
        let key = PathElement::Field("k".repeat(50_000).into());
        let owner = ManagerId {
            name: "other".to_owned(),
            operation: Operation::Apply,
            api_version: String::new(),
            subresource: String::new(),
        };
        let conflicts = Conflicts::of(vec![(owner, FieldSet::from_nodes(vec![(key, node)]))]);
        let text = conflicts.to_string();
        assert!(text.starts_with("Apply failed with 1000 conflicts: "));
        assert!(text.len() < 2 * limits::CONFLICTS_SIZE_BYTES);
        assert_eq!(conflicts.causes().len(), 6);
    }
}
