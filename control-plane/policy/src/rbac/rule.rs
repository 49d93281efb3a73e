//! One rule of a role: what it allows, and whether it covers another one.

use trireme_proto::api::rbac::v1::PolicyRule;

use super::{ALL, Access};

/// Returns true if the rule allows the access. The namespace is not checked.
pub fn allows(rule: &PolicyRule, access: Access<'_>) -> bool {
    allows_action(rule, access)
        && (rule.resource_names.is_empty() || rule.resource_names.iter().any(|name| name == access.name))
}

/// Returns the same without a look at the object's name.
pub(super) fn allows_action(rule: &PolicyRule, access: Access<'_>) -> bool {
    has(&rule.verbs, access.verb)
        && has(&rule.api_groups, access.group)
        && rule.resources.iter().any(|allowed| is_resource(allowed, access))
}

/// Returns true if the rule allows the verb for a path that is no resource.
pub fn allows_path(rule: &PolicyRule, verb: &str, path: &str) -> bool {
    has(&rule.verbs, verb) && rule.non_resource_urls.iter().any(|allowed| covers_path(allowed, path))
}

fn has(list: &[String], value: &str) -> bool {
    list.iter().any(|allowed| allowed == ALL || allowed == value)
}

fn is_resource(allowed: &str, access: Access<'_>) -> bool {
    if allowed == ALL {
        return true;
    }
    match allowed.split_once('/') {
        Some((resource, part)) => {
            part == access.subresource && !part.is_empty() && (resource == ALL || resource == access.resource)
        }
        None => allowed == access.resource && access.subresource.is_empty(),
    }
}

fn covers_path(allowed: &str, path: &str) -> bool {
    match allowed.strip_suffix(ALL) {
        Some(beginning) => path.starts_with(beginning),
        None => allowed == path,
    }
}

/// Splits a rule into rules with one verb, one resource and at most one name each.
pub(super) fn split(rule: &PolicyRule) -> impl Iterator<Item = PolicyRule> {
    let text = |text: &String| vec![text.clone()];
    let paths = rule.verbs.iter().flat_map(move |verb| {
        rule.non_resource_urls.iter().map(move |url| PolicyRule {
            verbs: text(verb),
            non_resource_urls: text(url),
            ..PolicyRule::default()
        })
    });
    let groups = rule.api_groups.iter();
    let resources = groups.flat_map(move |group| rule.resources.iter().map(move |resource| (group, resource)));
    let actions =
        resources.flat_map(move |(group, resource)| rule.verbs.iter().map(move |verb| (group, resource, verb)));
    let objects = actions.flat_map(move |(group, resource, verb)| {
        let all = rule.resource_names.is_empty().then(Vec::new);
        let names = rule.resource_names.iter().map(text).chain(all);
        names.map(move |resource_names| PolicyRule {
            verbs: text(verb),
            api_groups: text(group),
            resources: text(resource),
            resource_names,
            ..PolicyRule::default()
        })
    });
    paths.chain(objects)
}

/// Returns the number of rules that [`split`] returns.
pub(super) fn part_count(rule: &PolicyRule) -> usize {
    let resources = rule.api_groups.len().saturating_mul(rule.resources.len());
    let objects = resources.saturating_mul(rule.resource_names.len().max(1));
    let targets = objects.saturating_add(rule.non_resource_urls.len());
    targets.saturating_mul(rule.verbs.len())
}

/// Returns true if `owner` allows all that `part` allows, which is a result of [`split`].
pub(super) fn covers(owner: &PolicyRule, part: &PolicyRule) -> bool {
    let all = |owned: &[String], wanted: &[String]| wanted.iter().all(|value| has(owned, value));
    let resource = |wanted: &String| {
        let part = wanted.split_once('/').map(|(_, part)| part);
        let is_of_all = |owned: &str| part.is_some() && owned.strip_prefix("*/") == part;
        let mut resources = owner.resources.iter();
        resources.any(|owned| owned == ALL || owned == wanted || is_of_all(owned))
    };
    let path = |wanted: &String| owner.non_resource_urls.iter().any(|owned| covers_path(owned, wanted));
    // A rule for some names does not cover a rule for all.
    let names = owner.resource_names.is_empty()
        || (!part.resource_names.is_empty()
            && part
                .resource_names
                .iter()
                .all(|name| owner.resource_names.contains(name)));
    all(&owner.verbs, &part.verbs)
        && all(&owner.api_groups, &part.api_groups)
        && part.resources.iter().all(resource)
        && part.non_resource_urls.iter().all(path)
        && names
}

/// Returns a rule as Kubernetes' messages show it.
pub(super) fn describe(rule: &PolicyRule) -> String {
    let parts = [
        ("APIGroups", &rule.api_groups),
        ("Resources", &rule.resources),
        ("NonResourceURLs", &rule.non_resource_urls),
        ("ResourceNames", &rule.resource_names),
        ("Verbs", &rule.verbs),
    ];
    let parts = parts.iter().filter(|(_, values)| !values.is_empty());
    let parts = parts.map(|(name, values)| format!("{name}:{}", quoted(values)));
    format!("{{{}}}", parts.collect::<Vec<_>>().join(", "))
}

/// Returns a list in the form of Go's `%q`.
pub(super) fn quoted(values: &[String]) -> String {
    let values: Vec<String> = values.iter().map(|value| format!("{value:?}")).collect();
    format!("[{}]", values.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(list: &str) -> Vec<String> {
        list.split_whitespace()
            .map(|text| if text == "core" { String::new() } else { text.to_owned() })
            .collect()
    }

    fn rule(verbs: &str, groups: &str, resources: &str, names: &str) -> PolicyRule {
        PolicyRule {
            verbs: texts(verbs),
            api_groups: texts(groups),
            resources: texts(resources),
            resource_names: texts(names),
            ..PolicyRule::default()
        }
    }

    #[test]
    fn rules_match_as_in_kubernetes() {
        for (rule, verb, group, resource, name, expected) in [
            (rule("get", "core", "pods", ""), "get", "", "pods", "a", true),
            (rule("get", "core", "pods", ""), "list", "", "pods", "", false),
            (rule("get", "core", "pods", ""), "get", "apps", "pods", "a", false),
            (rule("get", "core", "pods", ""), "get", "", "pods/log", "a", false),
            (rule("get", "core", "pods/log", ""), "get", "", "pods/log", "a", true),
            (rule("get", "core", "pods/log", ""), "get", "", "pods", "a", false),
            (rule("get", "core", "*/log", ""), "get", "", "pods/log", "a", true),
            (rule("get", "core", "*/log", ""), "get", "", "pods", "a", false),
            (rule("get", "core", "pods/*", ""), "get", "", "pods/log", "a", false),
            (rule("*", "*", "*", ""), "get", "apps", "pods/log", "a", true),
            (rule("get", "core", "pods", "a"), "get", "", "pods", "a", true),
            (rule("get", "core", "pods", "a"), "get", "", "pods", "b", false),
            (rule("list", "core", "pods", "a"), "list", "", "pods", "", false),
            (rule("get", "core", "pods", ""), "*", "", "pods", "", false),
            (rule("get", "core", "pods", ""), "get", "*", "*", "", false),
        ] {
            let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            let access = Access {
                verb,
                group,
                resource: plural,
                subresource,
                name,
                namespace: "shop",
            };
            assert_eq!(allows(&rule, access), expected, "{} {access:?}", describe(&rule));
        }
    }

    #[test]
    fn paths_match_by_their_beginning() {
        for (allowed, path, expected) in [
            ("/api/*", "/api/v1", true),
            ("/api/*", "/api", false),
            ("/api", "/api/v1", false),
            ("*", "/metrics", true),
        ] {
            let rule = PolicyRule {
                verbs: texts("get"),
                non_resource_urls: texts(allowed),
                ..PolicyRule::default()
            };
            assert_eq!(allows_path(&rule, "get", path), expected, "{allowed} {path}");
            assert!(!allows_path(&rule, "post", path));
        }
    }

    #[test]
    fn a_rule_covers_what_it_allows() {
        for (owner, wanted, expected) in [
            (
                rule("*", "*", "*", ""),
                rule("get", "apps", "deployments/scale", ""),
                true,
            ),
            (
                rule("get list", "core", "pods", ""),
                rule("list", "core", "pods", ""),
                true,
            ),
            (rule("get", "core", "pods", ""), rule("*", "core", "pods", ""), false),
            (
                rule("get", "core", "*/log", ""),
                rule("get", "core", "pods/log", ""),
                true,
            ),
            (rule("get", "core", "pods", ""), rule("get", "core", "pods", "a"), true),
            (rule("get", "core", "pods", "a"), rule("get", "core", "pods", ""), false),
            (rule("get", "core", "pods", "a"), rule("get", "core", "pods", "a"), true),
            (
                rule("get", "core", "pods", "a"),
                rule("get", "core", "pods", "b"),
                false,
            ),
            (rule("get", "core", "pods", ""), rule("get", "core", "*", ""), false),
        ] {
            let is_covered = split(&wanted).all(|part| covers(&owner, &part));
            assert_eq!(is_covered, expected, "{} {}", describe(&owner), describe(&wanted));
        }
    }

    #[test]
    fn a_rule_is_split_into_every_single_right() {
        let wide = rule("get list", "core apps", "pods nodes", "a b");
        assert_eq!((split(&wide).count(), part_count(&wide)), (16, 16));
        assert_eq!(
            describe(&rule("get list", "core", "pods", "")),
            r#"{APIGroups:[""], Resources:["pods"], Verbs:["get" "list"]}"#
        );
    }
}
