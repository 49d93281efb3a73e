//! `auth can-i` command: tells if one may do something, or all that one may do.

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Ended;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, say, warn};
use trireme_cli_runtime::resolve::Discovery;
use trireme_cli_runtime::session::Session;

use super::{Question, ask, namespace_of, resolve};
use crate::create::PATH_VERBS;

const AUTHORIZATION: &str = "authorization.k8s.io";

/// Verbs for resources.
const RESOURCE_VERBS: [&str; 16] = [
    "*",
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "use",
    "bind",
    "impersonate",
    "approve",
    "sign",
    "escalate",
    "attest",
];

/// Resources that permissions name, and that no server has.
const ONLY_IN_RULES: [&str; 2] = ["groups", "users"];

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme auth can-i create deployments -n shop
  trireme auth can-i get pods --subresource log --as ann
  trireme auth can-i --list")]
pub(super) struct CanIArgs {
    /// Verb, such as `get`, `list`, `create` or `delete`
    #[arg(required_unless_present = "list")]
    verb: Option<String>,
    /// Resource, such as `pods`, `pods/log` or `deployments.apps`; or a path such as `/metrics`
    #[arg(required_unless_present = "list")]
    resource: Option<String>,
    /// Name of the object
    name: Option<String>,
    /// Ask about all namespaces
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Show everything that you may do in the namespace
    #[arg(long, conflicts_with_all = ["verb", "all_namespaces", "quiet", "subresource"])]
    list: bool,
    /// With --list: omit the headings
    #[arg(long, requires = "list")]
    no_headers: bool,
    /// Part of the resource, such as `log`
    #[arg(long, value_name = "NAME")]
    subresource: Option<String>,
    /// Print nothing, and only set the exit code
    #[arg(short = 'q', long)]
    quiet: bool,
}

pub(super) async fn run(args: CanIArgs, session: &Session) -> Result<()> {
    let (Some(verb), Some(resource)) = (args.verb, args.resource) else {
        return list_rules(!args.no_headers, session).await;
    };
    // `jobs/bar` is a job, and `pods/log` a part of pods.
    let discovery = session.discovery().await?;
    let (resource, name) = match resource.split_once('/').filter(|(kind, _)| !kind.is_empty()) {
        Some((kind, name)) if !has_part(&discovery, kind, name) => (kind.to_owned(), Some(name.to_owned())),
        _ => (resource.clone(), args.name),
    };
    let resource = match args.subresource {
        Some(part) => format!("{resource}/{part}"),
        None => resource,
    };
    let question = Question {
        verb,
        resource,
        name,
        all_namespaces: args.all_namespaces,
    };
    let is_path = question.resource.starts_with('/');
    let verbs: &[&str] = if is_path { &PATH_VERBS } else { &RESOURCE_VERBS };
    if !args.quiet && !verbs.contains(&question.verb.as_str()) {
        warn(format!("verb '{}' is not a known verb\n", question.verb));
    }
    let spec = if is_path {
        json!({"nonResourceAttributes": {"verb": question.verb, "path": question.resource}})
    } else {
        let resource = resolve(&question.resource, &discovery);
        if !args.quiet {
            remark(&question, &discovery);
        }
        let namespace = namespace_of(&question, &resource, session);
        json!({"resourceAttributes": {
            "verb": question.verb, "group": resource.group, "resource": resource.plural,
            "subresource": resource.subresource, "namespace": namespace, "name": question.name.unwrap_or_default(),
        }})
    };
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview", "spec": spec});
    let answer = ask(session, AUTHORIZATION, "selfsubjectaccessreviews", review).await?;
    if answer.value().pointer("/status/allowed") == Some(&Value::Bool(true)) {
        return if args.quiet { Ok(()) } else { say("yes") };
    }
    if !args.quiet {
        say(match answer.text("/status/reason") {
            "" => "no".to_owned(),
            reason => format!("no - {reason}"),
        })?;
    }
    // Scripts rely on the exit code, as with kubectl.
    Err(Ended(1).into())
}

/// Returns true if the resource has a part, such as `log` of pods.
fn has_part(discovery: &Discovery, resource: &str, part: &str) -> bool {
    let Ok(found) = discovery.resource(resource) else {
        return true;
    };
    part == "*" || found.subresources.iter().any(|known| known == part)
}

/// Warns about a resource that does not exist, or has no namespaces.
fn remark(question: &Question, discovery: &Discovery) {
    let (name, _) = question.resource.split_once('/').unwrap_or((&question.resource, ""));
    if name == "*" || ONLY_IN_RULES.contains(&name) {
        return;
    }
    match discovery.resource(name) {
        Err(_) => match name.split_once('.') {
            Some((name, group)) => warn(format!(
                "the server doesn't have a resource type '{name}' in group '{group}'\n"
            )),
            None => warn(format!("the server doesn't have a resource type '{name}'\n")),
        },
        Ok(found) if !found.namespaced && !question.all_namespaces => warn(match found.group.as_str() {
            "" => format!("resource '{}' is not namespace scoped\n", found.plural),
            group => format!(
                "resource '{}' is not namespace scoped in group '{group}'\n",
                found.plural
            ),
        }),
        Ok(_) => {}
    }
}

async fn list_rules(with_header: bool, session: &Session) -> Result<()> {
    let spec = json!({"namespace": session.namespace});
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectRulesReview", "spec": spec});
    let answer = ask(session, AUTHORIZATION, "selfsubjectrulesreviews", review).await?;
    let rules = simplified(
        answer.list("/status/resourceRules"),
        answer.list("/status/nonResourceRules"),
    );
    let mut table = Table::with_header(["Resources", "Non-Resource URLs", "Resource Names", "Verbs"]);
    for rule in rules {
        let (name, part) = rule
            .resource
            .split_once('/')
            .map_or((rule.resource, None), |(name, part)| (name, Some(part)));
        let mut resource = name.to_owned();
        if !rule.group.is_empty() {
            resource.push_str(&format!(".{}", rule.group));
        }
        if let Some(part) = part {
            resource.push_str(&format!("/{part}"));
        }
        let [path, name] = [rule.path, rule.name].map(|text| format!("[{text}]"));
        table.row([resource, path, name, format!("[{}]", rule.verbs.join(" "))]);
    }
    print(&table.render(with_header))
}

/// A rule for one resource or one path.
#[derive(Debug, Default, PartialEq)]
struct Simple<'v> {
    verbs: Vec<&'v str>,
    group: &'v str,
    resource: &'v str,
    name: &'v str,
    path: &'v str,
}

/// Returns a rule for each resource with all its verbs, and one for each verb of a path. `kubectl` sorts them by their text in
/// Go, which begins with the verbs.
fn simplified<'v>(resource_rules: &'v [Value], path_rules: &'v [Value]) -> Vec<Simple<'v>> {
    let texts = |rule: &'v Value, field: &str| -> Vec<&'v str> {
        let values = rule.get(field).and_then(Value::as_array).into_iter().flatten();
        values.filter_map(Value::as_str).collect()
    };
    let mut verbs_of: BTreeMap<[&str; 3], Vec<&str>> = BTreeMap::new();
    for rule in resource_rules {
        let mut names = texts(rule, "resourceNames");
        if names.is_empty() {
            names.push("");
        }
        for group in texts(rule, "apiGroups") {
            for resource in texts(rule, "resources") {
                for &name in &names {
                    let known = verbs_of.entry([group, resource, name]).or_default();
                    for verb in texts(rule, "verbs") {
                        if !known.contains(&verb) {
                            known.push(verb);
                        }
                    }
                }
            }
        }
    }
    let mut rules: Vec<Simple<'v>> = Vec::new();
    for rule in path_rules {
        for path in texts(rule, "nonResourceURLs") {
            rules.extend(texts(rule, "verbs").into_iter().map(|verb| Simple {
                verbs: vec![verb],
                path,
                ..Simple::default()
            }));
        }
    }
    rules.extend(verbs_of.into_iter().map(|([group, resource, name], verbs)| Simple {
        verbs,
        group,
        resource,
        name,
        path: "",
    }));
    let text = |rule: &Simple<'v>| {
        format!(
            "Verbs:[{}],APIGroups:[{}],Resources:[{}],ResourceNames:[{}],NonResourceURLs:[{}],",
            rule.verbs.join(" "),
            rule.group,
            rule.resource,
            rule.name,
            rule.path
        )
    };
    rules.sort_by_cached_key(text);
    rules
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_ordered_as_by_kubectl() {
        let resources = [
            json!({"verbs": ["get", "list"], "apiGroups": ["", "apps"], "resources": ["pods"]}),
            json!({"verbs": ["get", "watch"], "apiGroups": [""], "resources": ["pods"]}),
            json!({"verbs": ["create"], "apiGroups": ["z"], "resources": ["reviews"], "resourceNames": ["a", "b"]}),
        ];
        let paths = [json!({"verbs": ["get"], "nonResourceURLs": ["/healthz", "/api"]})];
        let found = simplified(&resources, &paths);
        let shown: Vec<String> = found
            .iter()
            .map(|rule| format!("{} {}{} {}", rule.verbs.join("+"), rule.resource, rule.path, rule.name))
            .collect();
        assert_eq!(
            shown,
            [
                "create reviews a",
                "create reviews b",
                "get+list+watch pods ",
                "get+list pods ",
                "get /api ",
                "get /healthz ",
            ]
        );
    }
}
