//! Selects requests for webhooks and admission policies, by their rules and selectors.
//!
//! A [`MatchResources`] message holds all criteria. Those of a webhook are converted to one, so that webhooks and policies select
//! alike.

use std::collections::BTreeMap;

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    admission_rules::{ALL, EQUIVALENT},
    custom::{CustomKind, custom_kind},
    facts::selectors,
    object::KindOps,
};
use trireme_proto::api::admissionregistration::v1::{
    MatchResources, MutatingWebhook, NamedRuleWithOperations, Rule, RuleWithOperations,
};

use super::Operation;

/// Labels by key.
pub type Labels = BTreeMap<String, String>;

/// A resource in one of its versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceVersion<'a> {
    /// API group; empty for core.
    pub group: &'a str,
    /// API version.
    pub version: &'a str,
    /// Plural name, such as `pods`.
    pub plural: &'a str,
}

/// The parts of a request that rules and selectors are about.
#[derive(Debug, Clone)]
pub struct MatchedRequest<'a> {
    /// Operation of the request.
    pub operation: Operation,
    /// The requested version of the resource, then its other versions.
    pub versions: &'a [ResourceVersion<'a>],
    /// Subresource; empty for the object itself.
    pub subresource: &'a str,
    /// Namespace of the object. For a namespace, its own name; for other cluster-scoped objects, empty.
    pub namespace: &'a str,
    /// Name of the object; empty if it is not known yet.
    pub name: &'a str,
    /// Labels of the namespace; `None` if it does not exist. For a namespace that is created or changed, its new labels.
    pub namespace_labels: Option<&'a Labels>,
    /// Labels of the new and of the old object, if there are such objects.
    pub object_labels: [Option<&'a Labels>; 2],
}

/// The namespace of a request does not exist, so that its labels cannot be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the namespace does not exist")]
pub struct NoNamespace;

impl<'a> ResourceVersion<'a> {
    /// Returns the resource of a kind, in the kind's version.
    pub fn of(info: &'a KindInfo) -> Self {
        Self {
            group: info.group,
            version: info.version,
            plural: info.plural,
        }
    }

    /// Returns true for namespaces themselves.
    pub fn is_namespaces(self) -> bool {
        (self.group, self.plural) == ("", "namespaces")
    }
}

/// Returns the requested version of a kind, then its other versions.
pub fn versions_of(ops: &'static dyn KindOps) -> Vec<&'static dyn KindOps> {
    let (info, stored) = (ops.info(), ops.stored().info());
    let others = trireme_kinds::KINDS.iter().copied().filter(|other| {
        let other = (other.info(), other.stored().info());
        trireme_kinds::is_same(other.1, stored) && !trireme_kinds::is_same(other.0, info)
    });
    let custom = custom_kind(info).into_iter().flat_map(CustomKind::other_versions);
    let custom = custom.map(|kind| -> &'static dyn KindOps { kind });
    std::iter::once(ops).chain(others).chain(custom).collect()
}

/// Returns the criteria of a webhook; `None` if it has no rules, which selects nothing.
pub fn criteria_of(hook: &MutatingWebhook) -> Option<MatchResources> {
    let named = |rule: &RuleWithOperations| NamedRuleWithOperations {
        resource_names: Vec::new(),
        rule_with_operations: Some(rule.clone()),
    };
    (!hook.rules.is_empty()).then(|| MatchResources {
        namespace_selector: hook.namespace_selector.clone(),
        object_selector: hook.object_selector.clone(),
        resource_rules: hook.rules.iter().map(named).collect(),
        exclude_resource_rules: Vec::new(),
        match_policy: hook.match_policy.clone(),
    })
}

/// Returns the position in `request.versions` of the version in which the criteria select the request; `None` if they do not
/// select it. Webhooks and policies get the object in that version.
///
/// # Errors
/// [`NoNamespace`] if the rules select the request, and the labels of a missing namespace decide.
pub fn selects(criteria: &MatchResources, request: &MatchedRequest<'_>) -> Result<Option<usize>, NoNamespace> {
    let is_namespace_selected = selects_namespace(criteria, request);
    if is_namespace_selected == Ok(false) || !selects_labels(criteria, request) {
        return Ok(None);
    }
    let found = selects_resource(criteria, request);
    match found {
        Some(_) => is_namespace_selected.map(|_| found),
        None => Ok(None),
    }
}

/// Does the same by the rules alone, which needs no labels. A quick look whether anything selects a request.
pub fn selects_resource(criteria: &MatchResources, request: &MatchedRequest<'_>) -> Option<usize> {
    let is_equivalent = criteria
        .match_policy
        .as_deref()
        .is_none_or(|policy| policy == EQUIVALENT);
    if position(&criteria.exclude_resource_rules, is_equivalent, request).is_some() {
        return None;
    }
    if criteria.resource_rules.is_empty() {
        return Some(0);
    }
    position(&criteria.resource_rules, is_equivalent, request)
}

fn selects_namespace(criteria: &MatchResources, request: &MatchedRequest<'_>) -> Result<bool, NoNamespace> {
    let selector = criteria.namespace_selector.as_ref();
    let Some(selector) = selector.filter(|selector| !selectors::is_empty(selector)) else {
        return Ok(true);
    };
    // Other cluster-scoped objects are never exempt.
    if request.namespace.is_empty() && !request.versions.first().is_some_and(|version| version.is_namespaces()) {
        return Ok(true);
    }
    let labels = request.namespace_labels.ok_or(NoNamespace)?;
    Ok(selectors::matches(selector, labels))
}

fn selects_labels(criteria: &MatchResources, request: &MatchedRequest<'_>) -> bool {
    let selector = criteria.object_selector.as_ref();
    selector
        .filter(|selector| !selectors::is_empty(selector))
        .is_none_or(|selector| {
            let mut labels = request.object_labels.iter().flatten();
            labels.any(|labels| selectors::matches(selector, labels))
        })
}

/// Returns the version that the first matching rule names. A rule for the requested version takes precedence.
fn position(rules: &[NamedRuleWithOperations], is_equivalent: bool, request: &MatchedRequest<'_>) -> Option<usize> {
    let requested = request.versions.first()?;
    if rules.iter().any(|rule| matches(rule, *requested, request)) {
        return Some(0);
    }
    if !is_equivalent {
        return None;
    }
    rules.iter().find_map(|rule| {
        let mut others = request.versions.iter().enumerate().skip(1);
        others
            .find(|(_, version)| matches(rule, **version, request))
            .map(|(position, _)| position)
    })
}

fn matches(named: &NamedRuleWithOperations, resource: ResourceVersion<'_>, request: &MatchedRequest<'_>) -> bool {
    let Some(RuleWithOperations {
        operations,
        rule: Some(rule),
    }) = &named.rule_with_operations
    else {
        return false;
    };
    let names = &named.resource_names;
    let has = |values: &[String], wanted: &str| values.iter().any(|value| value == ALL || value == wanted);
    is_in_scope(rule, resource, request)
        && has(operations, request.operation.as_str())
        && has(&rule.api_groups, resource.group)
        && has(&rule.api_versions, resource.version)
        && (names.is_empty() || names.iter().any(|name| name == request.name))
        && rule.resources.iter().any(|pattern| {
            let (plural, subresource) = pattern.split_once('/').unwrap_or((pattern, ""));
            (plural == ALL || plural == resource.plural) && (subresource == ALL || subresource == request.subresource)
        })
}

/// Compares the scope. A namespace is cluster-scoped, although the request names one.
fn is_in_scope(rule: &Rule, resource: ResourceVersion<'_>, request: &MatchedRequest<'_>) -> bool {
    let is_cluster_scoped = request.namespace.is_empty() || resource.is_namespaces();
    match rule.scope.as_deref() {
        None | Some(ALL) => true,
        Some("Cluster") => is_cluster_scoped,
        Some("Namespaced") => !is_cluster_scoped,
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A request for `shop/web` or for a cluster-scoped object, in a namespace with the label `env: test`.
    struct Asked {
        operation: Operation,
        resource: &'static str,
        labels: [Option<Labels>; 2],
    }

    fn labels(value: &str) -> Option<Labels> {
        Some(Labels::from([("app".to_owned(), value.to_owned())]))
    }

    /// Returns the version in which the criteria select the request.
    fn selected(criteria: &Value, asked: &Asked) -> Option<String> {
        let criteria: MatchResources = serde_json::from_value(criteria.clone()).expect("criteria");
        let (resource, subresource) = asked.resource.split_once('/').unwrap_or((asked.resource, ""));
        let group = match resource {
            "deployments" => "apps",
            "horizontalpodautoscalers" => "autoscaling",
            _ => "",
        };
        let ops = trireme_kinds::by_resource(group, if group == "autoscaling" { "v1" } else { "" }, resource)
            .expect("a kind");
        let versions = versions_of(ops);
        let versions: Vec<_> = versions.iter().map(|ops| ResourceVersion::of(ops.info())).collect();
        let namespace_labels = Labels::from([("env".to_owned(), "test".to_owned())]);
        let is_named = ops.info().namespaced || resource == "namespaces";
        let request = MatchedRequest {
            operation: asked.operation,
            versions: &versions,
            subresource,
            namespace: if is_named { "shop" } else { "" },
            name: "web",
            namespace_labels: Some(&namespace_labels),
            object_labels: [asked.labels[0].as_ref(), asked.labels[1].as_ref()],
        };
        let found = selects(&criteria, &request).expect("there is a namespace");
        found.map(|position| versions[position].version.to_owned())
    }

    fn create(resource: &'static str) -> Asked {
        Asked {
            operation: Operation::Create,
            resource,
            labels: [labels("web"), None],
        }
    }

    fn rule(groups: &str, versions: &str, resources: &str, operations: &str) -> Value {
        let words = |text: &str| -> Vec<String> { text.split(' ').map(|word| word.replace("core", "")).collect() };
        json!({"apiGroups": words(groups), "apiVersions": words(versions), "resources": words(resources),
            "operations": words(operations)})
    }

    #[test]
    fn rules_select_by_resource_and_operation() {
        for (rule, resource, expected) in [
            (rule("core", "v1", "pods", "CREATE"), "pods", true),
            (rule("*", "*", "*", "*"), "pods", true),
            (rule("apps", "v1", "pods", "CREATE"), "pods", false),
            (rule("core", "v2", "pods", "CREATE"), "pods", false),
            (rule("core", "v1", "services pods", "UPDATE CREATE"), "pods", true),
            (rule("core", "v1", "pods", "UPDATE DELETE CONNECT"), "pods", false),
            (rule("*", "*", "*", "*"), "pods/status", false),
            (rule("*", "*", "*/*", "*"), "pods/status", true),
            (rule("*", "*", "*/*", "*"), "pods", true),
            (rule("*", "*", "pods/*", "*"), "pods/status", true),
            (rule("*", "*", "pods/*", "*"), "pods", true),
            (rule("*", "*", "*/status", "*"), "pods/status", true),
            (rule("*", "*", "*/status", "*"), "pods", false),
            (rule("*", "*", "pods/scale", "*"), "pods/status", false),
        ] {
            let criteria = json!({"resourceRules": [rule]});
            assert_eq!(
                selected(&criteria, &create(resource)).is_some(),
                expected,
                "{criteria} {resource}"
            );
        }
    }

    #[test]
    fn scopes_count_a_namespace_as_cluster_scoped() {
        for (scope, resource, expected) in [
            ("*", "pods", true),
            ("Namespaced", "pods", true),
            ("Cluster", "pods", false),
            ("Namespaced", "nodes", false),
            ("Cluster", "nodes", true),
            ("Namespaced", "namespaces", false),
            ("Cluster", "namespaces", true),
        ] {
            let mut rule = rule("*", "*", "*", "*");
            rule["scope"] = json!(scope);
            let criteria = json!({"resourceRules": [rule]});
            assert_eq!(
                selected(&criteria, &create(resource)).is_some(),
                expected,
                "{scope} {resource}"
            );
        }
    }

    #[test]
    fn another_version_is_equivalent_unless_it_must_be_exact() {
        let resource = "horizontalpodautoscalers";
        let hpa = |version| rule("autoscaling", version, resource, "*");
        for (rules, policy, expected) in [
            (json!([hpa("v1")]), "Exact", Some("v1")),
            (json!([hpa("v2")]), "Exact", None),
            (json!([hpa("v2")]), "Equivalent", Some("v2")),
            (json!([hpa("v2"), hpa("v1")]), "Equivalent", Some("v1")),
            (json!([hpa("v3")]), "Equivalent", None),
        ] {
            let criteria = json!({"resourceRules": rules, "matchPolicy": policy});
            assert_eq!(
                selected(&criteria, &create(resource)).as_deref(),
                expected,
                "{criteria}"
            );
        }
        let mut criteria = json!({"resourceRules": [hpa("*")], "excludeResourceRules": [hpa("v2")]});
        assert_eq!(
            selected(&criteria, &create(resource)),
            None,
            "the exclusion is equivalent, too"
        );
        criteria["matchPolicy"] = json!("Exact");
        assert_eq!(selected(&criteria, &create(resource)).as_deref(), Some("v1"));
    }

    #[test]
    fn rules_of_policies_can_name_objects() {
        for (names, expected) in [(json!([]), true), (json!(["web"]), true), (json!(["db"]), false)] {
            let mut rule = rule("*", "*", "*", "*");
            rule["resourceNames"] = names;
            let criteria = json!({"resourceRules": [rule]});
            assert_eq!(selected(&criteria, &create("pods")).is_some(), expected, "{criteria}");
        }
        // A binding of a policy needs no rules.
        assert!(selected(&json!({}), &create("pods")).is_some());
        assert_eq!(criteria_of(&MutatingWebhook::default()), None);
    }

    #[test]
    fn selectors_see_the_namespace_and_both_objects() {
        let changed = |new: Option<Labels>, old: Option<Labels>| Asked {
            operation: Operation::Update,
            resource: "pods",
            labels: [new, old],
        };
        let of = |field: &str, key: &str, value: &str| json!({ field: {"matchLabels": { key: value }}});
        for (criteria, asked, expected) in [
            (of("namespaceSelector", "env", "test"), create("pods"), true),
            (of("namespaceSelector", "env", "live"), create("pods"), false),
            (of("namespaceSelector", "env", "live"), create("namespaces"), false),
            (of("namespaceSelector", "env", "live"), create("nodes"), true),
            (of("objectSelector", "app", "web"), create("pods"), true),
            (of("objectSelector", "app", "db"), create("pods"), false),
            (
                of("objectSelector", "app", "db"),
                changed(labels("web"), labels("db")),
                true,
            ),
            (
                of("objectSelector", "app", "db"),
                changed(labels("db"), labels("web")),
                true,
            ),
            (of("objectSelector", "app", "db"), changed(None, None), false),
            (json!({"objectSelector": {}}), changed(None, None), true),
        ] {
            assert_eq!(
                selected(&criteria, &asked).is_some(),
                expected,
                "{criteria} {}",
                asked.resource
            );
        }
    }

    #[test]
    fn a_missing_namespace_matters_only_for_what_the_rules_select() {
        let versions = [ResourceVersion {
            group: "",
            version: "v1",
            plural: "pods",
        }];
        let request = MatchedRequest {
            operation: Operation::Create,
            versions: &versions,
            subresource: "",
            namespace: "none",
            name: "",
            namespace_labels: None,
            object_labels: [None, None],
        };
        let selector = json!({"matchLabels": {"env": "test"}});
        for (rules, selector, expected) in [
            (rule("*", "*", "pods", "*"), selector.clone(), Err(NoNamespace)),
            (rule("*", "*", "services", "*"), selector, Ok(None)),
            (rule("*", "*", "pods", "*"), json!({}), Ok(Some(0))),
        ] {
            let criteria = json!({"resourceRules": [rules], "namespaceSelector": selector});
            let criteria: MatchResources = serde_json::from_value(criteria).expect("criteria");
            assert_eq!(selects(&criteria, &request), expected);
        }
    }
}
