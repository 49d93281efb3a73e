//! Creates roles and their bindings.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::pairs;
use trireme_cli_runtime::output::warn;
use trireme_cli_runtime::resolve::Discovery;

use crate::set::Subjects;

const API_VERSION: &str = "rbac.authorization.k8s.io/v1";
const API_GROUP: &str = "rbac.authorization.k8s.io";

/// Verbs for objects.
const VERBS: [&str; 14] = [
    "*",
    "get",
    "delete",
    "list",
    "create",
    "update",
    "patch",
    "watch",
    "proxy",
    "deletecollection",
    "use",
    "bind",
    "escalate",
    "impersonate",
];

/// Verbs for paths that are no objects.
pub(crate) const PATH_VERBS: [&str; 8] = ["*", "get", "post", "put", "delete", "patch", "head", "options"];

/// Verbs that make sense only for some types, with the API group and the names of these. The server does not list all of them.
const SPECIAL_VERBS: [(&str, &str, &[&str]); 4] = [
    ("bind", API_GROUP, &["roles", "clusterroles"]),
    ("escalate", API_GROUP, &["roles", "clusterroles"]),
    ("impersonate", "", &["users", "serviceaccounts", "groups"]),
    ("impersonate", "authentication.k8s.io", &["userextras"]),
];

/// Flags of roles.
#[derive(Debug, Args)]
pub(super) struct RoleArgs {
    /// Name
    name: String,
    #[command(flatten)]
    rules: RuleArgs,
}

/// Flags of cluster roles.
#[derive(Debug, Args)]
pub(super) struct ClusterRoleArgs {
    #[command(flatten)]
    role: RoleArgs,
    /// Paths that are no objects, such as `/metrics`
    #[arg(long = "non-resource-url", value_delimiter = ',', value_name = "PATHS")]
    non_resource_urls: Vec<String>,
    /// Take the rules of the cluster roles with these labels
    #[arg(long, value_delimiter = ',', value_name = "KEY=VALUE", conflicts_with_all = ["verb", "resource"])]
    aggregation_rule: Vec<String>,
}

#[derive(Debug, Args)]
struct RuleArgs {
    /// Verbs that the role allows, such as `get,list,watch`
    #[arg(long, value_delimiter = ',', value_name = "VERBS")]
    verb: Vec<String>,
    /// Types, such as `pods,deployments.apps,pods/log`
    #[arg(long, value_delimiter = ',', value_name = "TYPES")]
    resource: Vec<String>,
    /// Only objects with these names
    #[arg(long = "resource-name", value_delimiter = ',', value_name = "NAMES")]
    resource_names: Vec<String>,
}

/// Flags of role bindings.
#[derive(Debug, Args)]
pub(super) struct BindingArgs {
    /// Name
    name: String,
    /// The cluster role
    #[arg(long = "clusterrole", value_name = "NAME")]
    cluster_role: Option<String>,
    /// The role, in the same namespace
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
    #[command(flatten)]
    subjects: Subjects,
}

impl RuleArgs {
    /// Returns the verbs without repetitions.
    fn verbs(&self) -> Result<Vec<&str>, Failure> {
        let mut verbs: Vec<&str> = Vec::new();
        for verb in &self.verb {
            if !verbs.contains(&verb.as_str()) {
                verbs.push(verb);
            }
        }
        if verbs.contains(&"*") {
            return Ok(vec!["*"]);
        }
        if verbs.is_empty() {
            return Err(Failure::usage("at least one verb must be specified").help("pass --verb get,list,watch"));
        }
        Ok(verbs)
    }

    /// Returns a rule for each API group.
    fn rules(&self, discovery: &Discovery) -> Result<Vec<Value>, Failure> {
        let verbs = self.verbs()?;
        if !self.resource.is_empty() {
            for verb in verbs.iter().filter(|verb| !VERBS.contains(verb)) {
                warn(format!("'{verb}' is not a standard resource verb"));
            }
        }
        let mut groups: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for text in &self.resource {
            let (kind, subresource) = text
                .split_once('/')
                .map_or((text.as_str(), None), |(k, s)| (k, Some(s)));
            let (group, mut resource) = type_of(kind, &verbs, discovery)?;
            if let Some(subresource) = subresource {
                resource = format!("{resource}/{subresource}");
            }
            groups.entry(group).or_default().push(resource);
        }
        let rule = |(group, resources): (String, Vec<String>)| {
            let mut rule = json!({"apiGroups": [group], "resources": resources, "verbs": verbs});
            if !self.resource_names.is_empty() {
                rule["resourceNames"] = json!(self.resource_names);
            }
            rule
        };
        Ok(groups.into_iter().map(rule).collect())
    }
}

/// Returns the API group and the name of a type. Refuses verbs that make no sense for it.
fn type_of(kind: &str, verbs: &[&str], discovery: &Discovery) -> Result<(String, String), Failure> {
    let (name, group) = kind.split_once('.').unwrap_or((kind, ""));
    if name == "*" {
        return Ok((group.to_owned(), name.to_owned()));
    }
    let found = discovery.resource(kind);
    let (group, name) = found
        .as_ref()
        .map_or((group, name), |found| (&found.group, &found.plural));
    let is_special = |verb: &&str| SPECIAL_VERBS.iter().any(|(special, ..)| special == verb);
    let suits = |verb: &&str| {
        let mut types = SPECIAL_VERBS.iter().filter(|(special, ..)| special == verb);
        types.any(|(_, its_group, names)| *its_group == group && names.contains(&name))
    };
    if let Some(verb) = verbs.iter().find(|verb| is_special(verb) && !suits(verb)) {
        let message = format!("can not perform '{verb}' on '{name}' in group '{group}'");
        return Err(Failure::usage(message));
    }
    let resolved = (group.to_owned(), name.to_owned());
    if verbs.iter().any(is_special) {
        return Ok(resolved);
    }
    found.map(|_| resolved)
}

/// Refuses paths that no rule can have, and verbs that make no sense for paths.
fn check_paths(paths: &[String], verbs: &[&str]) -> Result<(), Failure> {
    if let Some(verb) = verbs.iter().find(|verb| !PATH_VERBS.contains(verb)) {
        return Err(Failure::usage(format!("invalid verb: '{verb}' for nonResourceURL")));
    }
    for path in paths.iter().filter(|path| *path != "*") {
        if !path.starts_with('/') {
            return Err(Failure::usage("nonResourceURL should start with /"));
        }
        if path.trim_end_matches('*').contains('*') || path.ends_with("**") {
            let message = "nonResourceURL only supports wildcard matches when '*' is at the end";
            return Err(Failure::usage(message));
        }
    }
    Ok(())
}

impl RoleArgs {
    pub(super) fn object(&self, discovery: &Discovery) -> Result<Value, Failure> {
        let rules = self.rules.rules(discovery)?;
        if rules.is_empty() {
            return Err(Failure::usage("at least one resource must be specified").help("pass --resource pods"));
        }
        Ok(json!({"apiVersion": API_VERSION, "kind": "Role", "metadata": {"name": self.name}, "rules": rules}))
    }
}

impl ClusterRoleArgs {
    pub(super) fn object(&self, discovery: &Discovery) -> Result<Value, Failure> {
        let metadata = json!({"name": self.role.name});
        let role = json!({"apiVersion": API_VERSION, "kind": "ClusterRole", "metadata": metadata});
        if !self.aggregation_rule.is_empty() {
            let labels: BTreeMap<_, _> = pairs(&self.aggregation_rule)?;
            let mut role = role;
            role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": labels}]});
            role["rules"] = json!([]);
            return Ok(role);
        }
        let mut rules = self.role.rules.rules(discovery)?;
        if !self.non_resource_urls.is_empty() {
            let verbs = self.role.rules.verbs()?;
            check_paths(&self.non_resource_urls, &verbs)?;
            rules.push(json!({"nonResourceURLs": self.non_resource_urls, "verbs": verbs}));
        }
        if rules.is_empty() {
            return Err(Failure::usage("one of resource or nonResourceURL must be specified"));
        }
        let mut role = role;
        role["rules"] = Value::Array(rules);
        Ok(role)
    }
}

impl BindingArgs {
    /// Returns a `RoleBinding` or `ClusterRoleBinding`.
    pub(super) fn object(&self, kind: &str) -> Result<Value, Failure> {
        let (role_kind, role) = match (&self.cluster_role, &self.role) {
            (Some(name), None) => ("ClusterRole", name),
            (None, Some(name)) if kind == "RoleBinding" => ("Role", name),
            _ if kind == "ClusterRoleBinding" => {
                return Err(Failure::usage("clusterrole must be specified").help("pass --clusterrole NAME"));
            }
            _ => return Err(Failure::usage("exactly one of clusterrole or role must be specified")),
        };
        let reference = json!({"apiGroup": API_GROUP, "kind": role_kind, "name": role});
        let metadata = json!({"name": self.name});
        let subjects = self.subjects.values()?;
        Ok(
            json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "roleRef": reference, "subjects": subjects}),
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn rules_have_the_types_that_suit_their_verbs() {
        let rules = |verbs: &str, types: &str| {
            let list = |text: &str| text.split(',').map(str::to_owned).collect();
            let (verb, resource) = (list(verbs), list(types));
            let args = RuleArgs {
                verb,
                resource,
                resource_names: Vec::new(),
            };
            let rules = args.rules(&Discovery::built_in()).map_err(|failure| failure.message);
            rules.map(|rules| Value::from(rules).to_string())
        };
        for (verbs, types, group, resources) in [
            ("get,get", "po,pods/log", "", r#"["pods","pods/log"]"#),
            ("get", "*.apps", "apps", r#"["*"]"#),
            ("impersonate", "users,groups", "", r#"["users","groups"]"#),
            ("bind", "clusterroles", API_GROUP, r#"["clusterroles"]"#),
        ] {
            let verb = verbs.split(',').next().unwrap();
            let expected = format!(r#"[{{"apiGroups":["{group}"],"resources":{resources},"verbs":["{verb}"]}}]"#);
            assert_eq!(rules(verbs, types).unwrap(), expected);
        }
        let refused = "can not perform 'impersonate' on 'pods' in group ''";
        assert_eq!(rules("get,impersonate", "pods").unwrap_err(), refused);
        assert!(rules("get", "users").is_err());
    }

    #[test]
    fn paths_are_checked() {
        let check = |path: &str, verb: &str| check_paths(&[path.to_owned()], &[verb]).is_ok();
        for (path, verb, expected) in [
            ("/metrics", "get", true),
            ("/logs/*", "get", true),
            ("*", "*", true),
            ("metrics", "get", false),
            ("/a/*/b", "get", false),
            ("/metrics", "list", false),
        ] {
            assert_eq!(check(path, verb), expected, "{path} {verb}");
        }
    }
}
