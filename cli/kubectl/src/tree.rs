//! `tree` command: shows an object with everything that it created, and with the objects that it works with.

use std::collections::HashSet;

use anyhow::Result;
use clap::Args;
use futures::future::join_all;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::{Selection, object_of};
use trireme_cli_runtime::session::Session;
use trireme_diagnosis::relations::{Relation, is_owned_by, relation, used_names};
use trireme_proto::v1::{ApiResource, Column, Item, View};

/// Flags of `tree`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme tree deploy/web
  trireme tree service web
  trireme tree namespace shop

Below an object are those that it created, and then those that it works with: services, configuration, storage, autoscalers and
disruption budgets.")]
pub struct TreeArgs {
    /// TYPE NAME..., or TYPE/NAME...
    #[arg(required = true)]
    resources: Vec<String>,
}

/// An object and the cells that tell its state.
#[derive(Debug, Clone)]
struct Thing {
    object: Object,
    ready: String,
    status: String,
    age: String,
}

/// Objects of the cluster that could be read.
#[derive(Debug, Default)]
struct KnownObjects {
    things: Vec<Thing>,
    /// Kinds of which all objects could be read.
    kinds: HashSet<String>,
}

/// Runs `trireme tree`.
pub async fn run(args: TreeArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let mut table = Table::new(["Name", "Ready", "Status", "Age"]);
    for target in discovery.named_targets(&args.resources)? {
        for name in &target.names {
            let place = reference(&target.resource, &session.namespace, name);
            let mut item = session.resources().get_item(&place, View::ObjectAndTable).await?;
            let columns = std::mem::take(&mut item.columns);
            let root = thing(&item, &columns)?;
            let namespace = match root.object.kind() {
                "Namespace" => root.object.name(),
                _ => root.object.namespace(),
            };
            let known = read(namespace, &discovery, session).await?;
            grow(&root, &known, &mut table);
        }
    }
    print(&table.render(true))
}

fn thing(item: &Item, columns: &[Column]) -> Result<Thing> {
    let cell = |name: &str| {
        let position = columns.iter().position(|column| column.name == name);
        let cell = position.and_then(|position| item.cells.get(position));
        cell.cloned().unwrap_or_default()
    };
    Ok(Thing {
        object: object_of(item)?,
        ready: cell("Ready"),
        status: cell("Status"),
        age: cell("Age"),
    })
}

/// Reads all objects of a namespace, or of the cluster if it is empty. Leaves out those that the user may not read.
async fn read(namespace: &str, discovery: &Discovery, session: &Session) -> Result<KnownObjects> {
    let mut seen = HashSet::new();
    let is_wanted = |resource: &ApiResource| {
        let can_list = resource.verbs.iter().any(|verb| verb == "list");
        can_list && (namespace.is_empty() || resource.namespaced) && resource.kind != "Event"
    };
    let mut wanted: Vec<&ApiResource> = discovery.resources().iter().filter(|found| is_wanted(found)).collect();
    wanted.retain(|resource| seen.insert((&resource.group, &resource.plural)));
    let resources = session.resources();
    let lists = wanted.iter().map(|resource| {
        let (resources, place) = (&resources, reference(resource, namespace, ""));
        async move {
            resources
                .list_items(&place, &Selection::default(), View::ObjectAndTable)
                .await
        }
    });
    let mut known = KnownObjects::default();
    for (resource, list) in wanted.iter().zip(join_all(lists).await) {
        let list = match list.map_err(anyhow::Error::from) {
            Ok(list) => list,
            Err(error) if matches!(Failure::of(&error).exit, Exit::Forbidden | Exit::NotFound) => continue,
            Err(error) => return Err(error),
        };
        known.kinds.insert(resource.kind.clone());
        for item in &list.items {
            known.things.push(thing(item, &list.columns)?);
        }
    }
    known.things.sort_by_key(|thing| thing.object.title());
    Ok(known)
}

/// Adds the lines of an object and of everything below it.
fn grow(root: &Thing, known: &KnownObjects, table: &mut Table) {
    let mut tree = Tree {
        known,
        table,
        shown: HashSet::from([root.object.uid()]),
    };
    tree.line("", root);
    tree.children(root, true, "");
}

struct Tree<'a> {
    known: &'a KnownObjects,
    table: &'a mut Table,
    /// UIDs of the objects that are in the tree.
    shown: HashSet<&'a str>,
}

impl<'a> Tree<'a> {
    fn line(&mut self, branch: &str, thing: &Thing) {
        let name = format!("{branch}{}", thing.object.title());
        self.table
            .row([&name, &thing.ready, &thing.status, &thing.age].map(String::as_str));
    }

    /// Adds what is below an object. Only the root's relations are shown, since the objects that it created share them.
    fn children(&mut self, parent: &Thing, is_root: bool, indent: &str) {
        let known = self.known;
        let others = known.things.iter();
        let owned = others
            .clone()
            .filter(|other| is_owned_by(other.object.value(), parent.object.value()));
        let mut below: Vec<&'a Thing> = owned.collect();
        below.extend(
            others.filter(|other| match relation(parent.object.value(), other.object.value()) {
                None => false,
                Some(Relation::Enters) => true,
                Some(Relation::Works) => is_root,
            }),
        );
        below.retain(|thing| self.shown.insert(thing.object.uid()));
        let missing = if is_root {
            self.missing(&parent.object)
        } else {
            Vec::new()
        };
        let count = below.len() + missing.len();
        for (position, thing) in below.into_iter().enumerate() {
            let is_last = position + 1 == count;
            self.line(&format!("{indent}{}", if is_last { "└─ " } else { "├─ " }), thing);
            let deeper = format!("{indent}{}", if is_last { "   " } else { "│  " });
            self.children(thing, false, &deeper);
        }
        for (position, title) in missing.iter().enumerate() {
            let branch = if position + 1 == missing.len() {
                "└─ "
            } else {
                "├─ "
            };
            self.table.row([&format!("{indent}{branch}{title}"), "", "missing", ""]);
        }
    }

    /// Returns the titles of objects that the pods need, and that do not exist.
    fn missing(&self, parent: &Object) -> Vec<String> {
        let exists = |kind: &str, name: &str| {
            let things = &self.known.things;
            things
                .iter()
                .any(|thing| thing.object.kind() == kind && thing.object.name() == name)
        };
        let used = used_names(parent.value()).into_iter();
        used.filter(|(kind, name)| self.known.kinds.contains(*kind) && !exists(kind, name))
            .map(|(kind, name)| format!("{}/{name}", kind.to_lowercase()))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;
    use serde_json::{Value, json};

    use super::*;

    fn mk(kind: &str, name: &str, owner: &str, more: &Value) -> Thing {
        let mut value = json!({
            "apiVersion": "v1", "kind": kind,
            "metadata": {"name": name, "uid": name, "ownerReferences": [{"uid": owner}]},
        });
        json_patch::merge(&mut value, more);
        Thing {
            object: Object::new(value).unwrap(),
            ready: "1".to_owned(),
            status: String::new(),
            age: "5m".to_owned(),
        }
    }

    #[test]
    fn a_deployment_with_its_surroundings() {
        let containers =
            json!([{"envFrom": [{"configMapRef": {"name": "gone"}}, {"configMapRef": {"name": "settings"}}]}]);
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": containers}});
        let root = mk("Deployment", "web", "", &json!({"spec": {"template": template}}));
        let things = vec![
            root.clone(),
            mk("ConfigMap", "other", "", &json!({})),
            mk("ConfigMap", "settings", "", &json!({})),
            mk("EndpointSlice", "web-1", "svc", &json!({})),
            mk("Pod", "web-a-1", "web-a", &json!({"spec": {"containers": containers}})),
            mk("Pod", "web-a-2", "web-a", &json!({"spec": {"containers": containers}})),
            mk("ReplicaSet", "web-a", "web", &json!({})),
            mk("Service", "svc", "", &json!({"spec": {"selector": {"app": "web"}}})),
        ];
        let known = KnownObjects {
            things,
            kinds: HashSet::from(["ConfigMap".to_owned()]),
        };
        let mut table = Table::new(["Name", "Ready", "Status", "Age"]);
        grow(&root, &known, &mut table);
        expect![[r#"
            NAME                        READY   STATUS    AGE
            deployment/web              1                 5m
            ├─ replicaset/web-a         1                 5m
            │  ├─ pod/web-a-1           1                 5m
            │  └─ pod/web-a-2           1                 5m
            ├─ configmap/settings       1                 5m
            ├─ service/svc              1                 5m
            │  └─ endpointslice/web-1   1                 5m
            └─ configmap/gone                   missing
        "#]]
        .assert_eq(&table.render(true));
    }
}
