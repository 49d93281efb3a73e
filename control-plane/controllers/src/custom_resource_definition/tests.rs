//! Tests of the controller of CustomResourceDefinitions.

use std::sync::Arc;

use serde_json::{Value, json};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::{
    kind::Kind as _,
    object::Object,
    testing::{at, custom_definition},
};
use trireme_world::{Mutation, controller::mark_terminating};

use super::*;

/// A world whose changes are those of the controller.
#[derive(Default)]
struct Cluster {
    world: World,
}

impl Cluster {
    fn put(&mut self, mut object: Box<dyn Object>) {
        let revision = self.world.revision() + 1;
        object.metadata_mut().resource_version = revision.to_string();
        self.world.apply(Mutation::Put(Arc::from(object)), revision);
    }

    /// Adds a definition as it is stored first.
    fn define(&mut self, name: &str, kind: &str, short_name: &str) {
        let names = json!({"shortNames": [short_name]});
        let mut definition = custom_definition(name, kind, &json!({"spec": {"names": names}}));
        definition.status = None;
        self.put(Box::new(definition));
    }

    fn remove(&mut self, info: &'static KindInfo, key: ObjectKey) {
        let revision = self.world.revision() + 1;
        self.world.apply(Mutation::Remove { info, key }, revision);
    }

    /// Reconciles the group until nothing is left to do.
    fn settle(&mut self) {
        loop {
            let context = Context { now: at(0), seed: 0 };
            let key = ObjectKey::new("", "example.com");
            let writes = CustomResourceDefinitions.reconcile(&self.world, &key, &context).writes;
            if writes.is_empty() {
                return;
            }
            for write in writes {
                match write {
                    Write::UpdateStatus(object) => self.put(object),
                    Write::UpdateMetadata(object) if object.metadata().finalizers.is_empty() => {
                        self.remove(object.info(), object.key());
                    }
                    Write::Delete { info, key, .. } => self.remove(info, key),
                    other => panic!("{other:?}"),
                }
            }
        }
    }

    /// Returns the conditions of a definition, such as `Established=False Installing`.
    fn conditions(&self, name: &str) -> Vec<String> {
        let definition: &CustomResourceDefinition = self.world.get(&ObjectKey::new("", name)).expect("a definition");
        let known = definition.status.iter().flat_map(|status| &status.conditions);
        known
            .map(|condition| format!("{}={} {}", condition.r#type, condition.status, condition.reason))
            .collect()
    }
}

#[test]
fn a_name_belongs_to_one_kind_until_it_is_free() {
    let mut cluster = Cluster::default();
    cluster.define("gears.example.com", "Gear", "g");
    cluster.define("widgets.example.com", "Widget", "g");
    cluster.settle();
    let accepted = ["NamesAccepted=True NoConflicts", "Established=False Installing"];
    assert_eq!(cluster.conditions("gears.example.com"), accepted);
    assert_eq!(
        cluster.conditions("widgets.example.com"),
        [
            "NamesAccepted=False ShortNamesConflict",
            "Established=False NotAccepted"
        ]
    );
    assert!(cluster.world.kinds().by_kind("example.com", "Gear").is_some());
    assert!(cluster.world.kinds().by_kind("example.com", "Widget").is_none());
    cluster.remove(&CustomResourceDefinition::INFO, ObjectKey::new("", "gears.example.com"));
    cluster.settle();
    assert_eq!(cluster.conditions("widgets.example.com"), accepted);
}

#[test]
fn a_kind_is_established_when_all_servers_serve_it() {
    let mut cluster = Cluster::default();
    cluster.define("widgets.example.com", "Widget", "w");
    assert!(!is_installing(&cluster.world));
    cluster.settle();
    assert!(is_installing(&cluster.world));
    let revision = cluster.world.revision();
    assert!(establish(&cluster.world, revision - 1, at(0)).is_empty());
    for write in establish(&cluster.world, revision, at(0)) {
        let Write::UpdateStatus(object) = write else {
            panic!("{write:?}")
        };
        cluster.put(object);
    }
    cluster.settle();
    assert_eq!(
        cluster.conditions("widgets.example.com")[1],
        "Established=True InitialNamesAccepted"
    );
    assert!(!is_installing(&cluster.world));
}

#[test]
fn a_definition_ends_after_its_objects() {
    let mut cluster = Cluster::default();
    let definition = custom_definition("widgets.example.com", "Widget", &json!({}));
    cluster.put(Box::new(definition.clone()));
    let ops = cluster.world.kinds().by_kind("example.com", "Widget").expect("served");
    let widget: Value = json!({"metadata": {"name": "one", "namespace": "shop", "uid": "1"}});
    cluster.put(ops.from_json_value(widget).expect("a widget"));
    let mut deleted: Box<dyn Object> = Box::new(definition);
    deleted.metadata_mut().deletion_timestamp = Some(at(1));
    mark_terminating(&mut *deleted, at(1));
    cluster.put(deleted);
    let kind = cluster.world.kinds().custom_resource(ops.info()).expect("still served");
    assert!(kind.is_terminating);
    cluster.settle();
    assert_eq!(cluster.world.list::<CustomResourceDefinition>("").count(), 0);
    assert_eq!(cluster.world.list_objects(ops.info(), "").count(), 0);
    assert!(cluster.world.kinds().is_gone("example.com", "Widget"));
}

#[test]
fn a_definition_with_the_name_of_a_compiled_kind_deletes_no_objects() {
    let mut cluster = Cluster::default();
    let ops = trireme_kinds::by_kind("networking.k8s.io", "Ingress").expect("compiled");
    let ingress = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "1"}});
    cluster.put(ops.from_json_value(ingress).expect("an Ingress"));
    let mut definition = custom_definition("ingresses.networking.k8s.io", "Ingress", &json!({}));
    definition.metadata.get_or_insert_default().finalizers = vec![FINALIZER.to_owned()];
    let mut outcome = Outcome::default();
    end(&cluster.world, &definition, at(1), &mut outcome);
    assert!(matches!(outcome.writes[..], [Write::UpdateMetadata(_)]));
}
