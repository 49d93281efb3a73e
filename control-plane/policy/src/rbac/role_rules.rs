//! The rules of one role, indexed by the names of objects. Operators write roles that name thousands.

use trireme_apimachinery::limits::DECISION_ITEM_MIN_BYTES;
use trireme_proto::api::rbac::v1::PolicyRule;

use super::{Access, rule::allows_action};

#[derive(Debug)]
pub(super) struct RoleRules {
    all: Vec<PolicyRule>,
    /// Positions of the rules without names.
    unnamed: Vec<usize>,
    /// Sorted by name.
    named: Vec<NamePosition>,
}

#[derive(Debug, Clone, Copy)]
struct NamePosition {
    rule: usize,
    name: usize,
}

impl NamePosition {
    fn name_in(self, rules: &[PolicyRule]) -> &str {
        &rules[self.rule].resource_names[self.name]
    }
}

impl RoleRules {
    pub(super) fn new(all: Vec<PolicyRule>) -> Self {
        let (mut unnamed, mut named) = (Vec::new(), Vec::new());
        for (rule, PolicyRule { resource_names, .. }) in all.iter().enumerate() {
            if resource_names.is_empty() {
                unnamed.push(rule);
            }
            named.extend((0..resource_names.len()).map(|name| NamePosition { rule, name }));
        }
        named.sort_unstable_by_key(|position| (position.name_in(&all), position.rule));
        named.dedup_by_key(|position| (position.name_in(&all), position.rule));
        named.shrink_to_fit();
        Self { all, unnamed, named }
    }

    /// Returns the rules as they were written.
    pub(super) fn all(&self) -> &[PolicyRule] {
        &self.all
    }

    /// Returns true if a rule allows the access. The namespace is not checked.
    pub(super) fn allow(&self, access: Access<'_>) -> bool {
        let name = |position: &NamePosition| position.name_in(&self.all);
        let first = self.named.partition_point(|position| name(position) < access.name);
        let named = self.named[first..]
            .iter()
            .take_while(|position| name(position) == access.name);
        let mut candidates = self.unnamed.iter().chain(named.map(|position| &position.rule));
        candidates.any(|rule| allows_action(&self.all[*rule], access))
    }

    /// Returns the counted size in bytes that [`allow`](Self::allow) reads at most.
    pub(super) fn decision_bytes(&self) -> usize {
        let of_rules: Vec<usize> = self.all.iter().map(action_bytes).collect();
        let name = |position: &NamePosition| position.name_in(&self.all);
        let with_name = |position: &NamePosition| of_rules[position.rule] + value_bytes(name(position));
        let by_name = self.named.chunk_by(|one, other| name(one) == name(other));
        let named: Option<usize> = by_name.map(|positions| positions.iter().map(with_name).sum()).max();
        named.unwrap_or(0) + self.unnamed.iter().map(|rule| of_rules[*rule]).sum::<usize>()
    }
}

/// Returns the size of a rule in bytes, with a minimum for each value.
pub fn counted_bytes(rule: &PolicyRule) -> usize {
    action_bytes(rule) + list_bytes(&rule.resource_names) + list_bytes(&rule.non_resource_urls)
}

fn action_bytes(rule: &PolicyRule) -> usize {
    list_bytes(&rule.verbs) + list_bytes(&rule.api_groups) + list_bytes(&rule.resources)
}

fn list_bytes(values: &[String]) -> usize {
    values.iter().map(|value| value_bytes(value)).sum()
}

fn value_bytes(value: &str) -> usize {
    value.len().max(DECISION_ITEM_MIN_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rbac::allows;

    fn rule(verb: &str, names: &[&str]) -> PolicyRule {
        PolicyRule {
            verbs: vec![verb.to_owned()],
            api_groups: vec![String::new()],
            resources: vec!["pods".to_owned()],
            resource_names: names.iter().map(|name| (*name).to_owned()).collect(),
            ..PolicyRule::default()
        }
    }

    #[test]
    fn the_index_agrees_with_a_scan_of_the_rules() {
        let rules = RoleRules::new(vec![
            rule("get", &["c", "a", "c"]),
            rule("list", &[]),
            rule("patch", &["*", "c"]),
            rule("create", &[""]),
        ]);
        for verb in ["get", "list", "patch", "create", "delete"] {
            for name in ["", "*", "a", "b", "c", "d"] {
                let access = Access {
                    verb,
                    name,
                    resource: "pods",
                    ..Access::default()
                };
                let expected = rules.all().iter().any(|rule| allows(rule, access));
                assert_eq!(rules.allow(access), expected, "{verb} {name}");
            }
        }
    }

    #[test]
    fn only_rules_for_the_same_name_add_to_the_cost() {
        let bytes =
            |names: [&str; 3]| RoleRules::new(names.map(|name| rule("get", &[name, name])).into()).decision_bytes();
        let one = counted_bytes(&rule("get", &["a"]));
        assert_eq!([bytes(["a", "b", "c"]), bytes(["a", "b", "a"])], [one, 2 * one]);
    }
}
