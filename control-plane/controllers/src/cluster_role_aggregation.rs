//! Fills the rules of ClusterRoles with an `aggregationRule` from the roles that it selects.

use std::collections::BTreeSet;

use trireme_kinds::{
    facts::{owners, selectors},
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::rbac::v1::{ClusterRole, PolicyRule};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Controller of such roles.
pub struct ClusterRoleAggregation;

impl Controller for ClusterRoleAggregation {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<ClusterRole>().is_some() {
            keys.extend(self.all_keys(world));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let roles = world.list::<ClusterRole>("");
        roles
            .filter(|role| role.aggregation_rule.is_some())
            .map(owners::key_of)
            .collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        let role = world
            .get::<ClusterRole>(key)
            .filter(|role| !owners::is_terminating(*role));
        let Some(role) = role.filter(|role| role.aggregation_rule.is_some()) else {
            return outcome;
        };
        let rules = aggregated_rules(world, role);
        if rules != role.rules {
            let mut changed = role.clone();
            changed.rules = rules;
            outcome.writes.push(Write::Update(Box::new(changed)));
        }
        outcome
    }
}

/// Returns the rules of the plain roles that a role selects, also by way of other aggregated roles. The stored rules of these do
/// not count: roles that select each other would keep a rule for ever.
fn aggregated_rules(world: &World, role: &ClusterRole) -> Vec<PolicyRule> {
    let mut rules: Vec<PolicyRule> = Vec::new();
    let mut visited = BTreeSet::new();
    let mut waiting = vec![role];
    while let Some(role) = waiting.pop() {
        if !visited.insert(&metadata_of(role).name) {
            continue;
        }
        let Some(aggregation) = &role.aggregation_rule else {
            for rule in &role.rules {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
            continue;
        };
        let first = waiting.len();
        for selector in &aggregation.cluster_role_selectors {
            // The world lists the roles by name.
            let all = world.list::<ClusterRole>("");
            waiting.extend(all.filter(|other| selectors::matches(selector, &metadata_of(*other).labels)));
        }
        waiting[first..].reverse();
    }
    rules
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::{labels, mk_meta};
    use trireme_proto::api::{meta::v1::LabelSelector, rbac::v1::AggregationRule};

    use super::*;
    use crate::harness::Harness;

    fn mk_role(name: &str, resources: &[&str]) -> ClusterRole {
        let mut metadata = mk_meta("", name);
        metadata.labels = labels(&[("to", "view")]);
        let rule = |resource: &&str| PolicyRule {
            api_groups: vec![String::new()],
            resources: vec![(*resource).to_owned()],
            verbs: vec!["get".into()],
            ..PolicyRule::default()
        };
        ClusterRole {
            metadata: Some(metadata),
            rules: resources.iter().map(rule).collect(),
            ..ClusterRole::default()
        }
    }

    #[test]
    fn a_role_has_the_rules_of_the_roles_that_it_selects() {
        let mut harness = Harness::with(vec![Box::new(ClusterRoleAggregation)], 1);
        let mut view = mk_role("view", &["secrets"]);
        let selector = LabelSelector {
            match_labels: labels(&[("to", "view")]),
            ..LabelSelector::default()
        };
        view.aggregation_rule = Some(AggregationRule {
            cluster_role_selectors: vec![selector],
        });
        harness.create(view);
        harness.create(mk_role("b", &["pods", "services"]));
        harness.create(mk_role("a", &["services", "nodes"]));
        harness.settle();
        let resources = |harness: &Harness| {
            let rules = harness.get::<ClusterRole>("", "view").rules.iter();
            rules.map(|rule| rule.resources[0].clone()).collect::<Vec<_>>()
        };
        assert_eq!(resources(&harness), ["services", "nodes", "pods"]);
        harness.delete::<ClusterRole>("", "a", None);
        harness.settle();
        assert_eq!(resources(&harness), ["pods", "services"]);
    }

    #[test]
    fn roles_that_select_each_other_lose_a_rule_with_its_source() {
        let mut harness = Harness::with(vec![Box::new(ClusterRoleAggregation)], 1);
        for name in ["left", "right"] {
            let mut role = mk_role(name, &[]);
            role.aggregation_rule = Some(AggregationRule {
                cluster_role_selectors: vec![LabelSelector {
                    match_labels: labels(&[("to", "view")]),
                    ..LabelSelector::default()
                }],
            });
            harness.create(role);
        }
        let counts = |harness: &Harness| ["left", "right"].map(|name| harness.get::<ClusterRole>("", name).rules.len());
        harness.create(mk_role("source", &["secrets"]));
        harness.settle();
        assert_eq!(counts(&harness), [1, 1]);
        harness.delete::<ClusterRole>("", "source", None);
        harness.settle();
        assert_eq!(counts(&harness), [0, 0]);
    }
}
