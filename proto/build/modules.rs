//! Writes the modules of the Kubernetes packages, and the list of all kinds for the tests.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::descriptors::Message;
use crate::names;

/// The module `group::version` of each package, such as `kubernetes.apps.v1`. `packages` has the documentation of each.
pub(crate) fn generate(packages: &BTreeMap<String, String>) -> String {
    let mut groups: BTreeMap<&str, String> = BTreeMap::new();
    for (package, doc) in packages {
        let (group, version) = group_and_version(package);
        let code = groups.entry(group).or_default();
        let own = if group == "meta" {
            "pub use crate::scalars::Quantity;"
        } else {
            ""
        };
        let _ = writeln!(
            code,
            "#[doc = {doc:?}] pub mod {version} {{ {own} generated_objects!({package:?}); }}"
        );
    }
    groups
        .into_iter()
        .map(|(group, code)| format!("/// Package `{group}`.\npub mod {group} {{\n{code}}}\n"))
        .collect()
}

/// A block that calls the macro `kind!` for every kind of Kubernetes, with its type and with group module, version and
/// Kubernetes' name.
pub(crate) fn list_kinds(messages: &BTreeMap<String, Message>) -> String {
    let mut code = "{\n".to_owned();
    for message in messages.values().filter(|message| is_of_kubernetes(message)) {
        let (group, version) = group_and_version(&message.package);
        let (rust_name, name) = (names::message(&message.name), &message.name);
        let _ = writeln!(
            code,
            "kind!(trireme_proto::api::{group}::{version}::{rust_name}, {group}, {version}, {name});"
        );
    }
    code + "}\n"
}

/// True if the message is a kind in a group of Kubernetes: one without a domain, or below `k8s.io`.
fn is_of_kubernetes(message: &Message) -> bool {
    let group = message.kind.as_ref().map(|(group, _, _)| group);
    group.is_some_and(|group| !group.contains('.') || group.ends_with(".k8s.io"))
}

pub(crate) fn group_and_version(package: &str) -> (&str, &str) {
    let mut parts = package.split('.').skip(1);
    let (Some(group), Some(version)) = (parts.next(), parts.next()) else {
        panic!("package {package} is not named kubernetes.GROUP.VERSION");
    };
    (group, version)
}
