//! Reads objects of the cluster into a [`World`], the form in which the control plane's pure functions take them.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::Result;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::kind::Kind;
use trireme_kinds::object::{KindOps, Object as AnyObject, OpsOf};
use trireme_proto::api::core::v1::{ConfigMap, Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use trireme_proto::api::policy::v1::PodDisruptionBudget;
use trireme_proto::api::scheduling::v1alpha2::PodGroup;
use trireme_proto::api::storage::v1::{CsiDriver, CsiNode, CsiStorageCapacity, StorageClass};
use trireme_proto::v1::ResourceRef;
use trireme_scheduler::profile;
use trireme_world::{Mutation, World, take_excerpt};

use crate::exit::{Exit, Failure};
use crate::output::warn;
use crate::resources::{Resources, Selection};

/// Revision of everything in the world. It shows one moment, not a history.
const REVISION: i64 = 1;

/// Fills a world with what a command needs.
#[derive(Debug)]
pub struct WorldReader {
    resources: Resources,
    /// The objects read so far.
    pub world: World,
    /// Resource and namespace of each optional read; true if it was allowed.
    reads: BTreeMap<(&'static str, String), bool>,
}

/// Selects by one field.
pub fn by_field(field: &str, value: &str) -> Selection {
    Selection {
        fields: format!("{field}={value}"),
        ..Selection::default()
    }
}

/// Selects by labels.
pub fn by_labels<'a>(labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> Selection {
    let labels = labels.into_iter().map(|(key, value)| format!("{key}={value}"));
    Selection {
        labels: labels.collect::<Vec<_>>().join(","),
        ..Selection::default()
    }
}

impl WorldReader {
    /// Creates a reader with an empty `World`.
    pub fn new(resources: Resources) -> Self {
        Self {
            resources,
            world: World::new(),
            reads: BTreeMap::new(),
        }
    }

    /// Adds an object that the command has already read.
    pub fn add(&mut self, object: Box<dyn AnyObject>) {
        self.world.apply(Mutation::Put(Arc::from(object)), REVISION);
    }

    /// Adds the selected objects of a kind. An empty namespace means all.
    pub async fn read<K: Kind>(&mut self, namespace: &str, selection: &Selection) -> Result<()> {
        self.read_with::<K>(namespace, selection, |_| {}).await
    }

    /// Like [`WorldReader::read`], but only warns if the user may not read the objects.
    pub async fn read_if_allowed<K: Kind>(&mut self, namespace: &str, selection: &Selection) -> Result<()> {
        let outcome = self.read::<K>(namespace, selection).await;
        let plural = K::INFO.plural;
        self.reads.insert((plural, namespace.to_owned()), outcome.is_ok());
        if K::INFO.namespaced && namespace.is_empty() {
            return unless_forbidden(outcome, &format!("the {plural} of all namespaces"));
        }
        unless_forbidden(outcome, plural)
    }

    /// Returns true if [`WorldReader::read_if_allowed`] could read a kind in a namespace, or in all if it is empty. For a
    /// namespace that it did not try, each refusal of the kind counts.
    pub fn may_list(&self, info: &KindInfo, namespace: &str) -> bool {
        let tried = self.reads.get(&(info.plural, namespace.to_owned())).copied();
        let mut reads = self.reads.iter();
        tried.unwrap_or_else(|| reads.all(|((plural, _), is_allowed)| *is_allowed || *plural != info.plural))
    }

    /// Adds all that the scheduler looks at: nodes, the pods of all namespaces, and what these refer to.
    pub async fn read_for_scheduling(&mut self) -> Result<()> {
        let all = Selection::default();
        self.read_if_allowed::<Node>("", &all).await?;
        let pods = self.read_with::<Pod>("", &all, take_excerpt).await;
        unless_forbidden(pods, "the pods of all namespaces")?;
        if self.world.count::<Node>() == 0 {
            // The rest only helps to compare nodes.
            return Ok(());
        }
        let profiles = by_field("metadata.name", profile::NAME);
        self.read_if_allowed::<ConfigMap>(trireme_admission::network_settings::NAMESPACE, &profiles)
            .await?;
        self.read_if_allowed::<PodGroup>("", &all).await?;
        self.read_if_allowed::<Namespace>("", &all).await?;
        self.read_if_allowed::<Service>("", &all).await?;
        self.read_if_allowed::<PodDisruptionBudget>("", &all).await?;
        self.read_if_allowed::<PersistentVolumeClaim>("", &all).await?;
        self.read_if_allowed::<PersistentVolume>("", &all).await?;
        self.read_if_allowed::<StorageClass>("", &all).await?;
        self.read_if_allowed::<CsiNode>("", &all).await?;
        self.read_if_allowed::<CsiDriver>("", &all).await?;
        self.read_if_allowed::<CsiStorageCapacity>("", &all).await
    }

    async fn read_with<K: Kind>(
        &mut self,
        namespace: &str,
        selection: &Selection,
        change: impl Fn(&mut dyn AnyObject),
    ) -> Result<()> {
        let info = &K::INFO;
        let resource = ResourceRef {
            group: info.group.to_owned(),
            version: info.version.to_owned(),
            resource: info.plural.to_owned(),
            namespace: if info.namespaced {
                namespace.to_owned()
            } else {
                String::new()
            },
            ..ResourceRef::default()
        };
        let mut unreadable = None;
        let world = &mut self.world;
        let take = |item: trireme_proto::v1::Item| {
            match OpsOf::<K>::new().from_protobuf(item.object) {
                // Known objects were read in full.
                Ok(object) if world.get_object(info, &object.key()).is_some() => {}
                Ok(mut object) => {
                    change(&mut *object);
                    world.apply(Mutation::Put(Arc::from(object)), REVISION);
                }
                Err(error) => unreadable = Some(error),
            }
        };
        self.resources.list_protobuf(&resource, selection, take).await?;
        match unreadable {
            None => Ok(()),
            Some(error) => Err(Failure::new(
                Exit::Other,
                format!("the server's answer holds {} that cannot be read: {error}", info.plural),
            )
            .help("the server and this program may be of different versions; see `trireme version`")
            .into()),
        }
    }
}

fn unless_forbidden(outcome: Result<()>, what: &str) -> Result<()> {
    match outcome {
        Err(error) if Failure::of(&error).exit == Exit::Forbidden => {
            warn(format!("you may not read {what}, so the answer does not consider them"));
            Ok(())
        }
        other => other,
    }
}
