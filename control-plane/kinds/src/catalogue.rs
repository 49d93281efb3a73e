//! The kinds that a server serves at one moment.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_proto::api::{
    apiextensions::v1::{CustomResourceDefinition, CustomResourceDefinitionNames},
    apiregistration::v1::{ApiService, ApiServiceSpec, ServiceReference},
};

use super::{
    api_service::AVAILABLE,
    custom::{CustomKind, CustomVersions, intern},
    custom_resource_definition::{ESTABLISHED, NAMES_ACCEPTED, accepted_names, is_true, spec_of},
    storage_key::{self, Place},
    version_rank,
};
use crate::{
    facts::{conditions, owners},
    kind::metadata_of,
    object::{KindOps, ObjectKey},
};

/// Compiled kinds, and custom kinds whose names are accepted.
///
/// A catalogue never changes. Each request, watch and controller step uses the one that it began with.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    /// Custom kinds by group and plural name.
    custom: BTreeMap<(&'static str, &'static str), Arc<CustomResource>>,
    /// Group and kind of custom kinds that are gone. No object of such a kind exists.
    gone: BTreeSet<(&'static str, &'static str)>,
    /// Versions of groups that other API servers serve, by the names of their APIServices.
    aggregated: BTreeMap<String, Arc<AggregatedApi>>,
}

/// A version of an API group that another API server serves.
#[derive(Debug, Clone, PartialEq)]
pub struct AggregatedApi {
    /// Group, version, and how to reach the server.
    pub spec: ApiServiceSpec,
    /// Service of the server.
    pub service: ServiceReference,
    /// True if the server answers.
    pub is_available: bool,
}

impl AggregatedApi {
    /// Returns `None` if this cluster's own servers serve the version. Compiled kinds cannot be replaced.
    fn of(service: &ApiService) -> Option<Self> {
        let spec = service.spec.clone()?;
        let is_compiled = |ops: &&'static dyn KindOps| {
            let info = ops.info();
            (info.group, info.version) == (spec.group.as_str(), spec.version.as_str())
        };
        if super::served().iter().any(is_compiled) {
            return None;
        }
        let status = service.status.as_ref();
        let available = status.and_then(|status| conditions::find(&status.conditions, AVAILABLE));
        Some(Self {
            service: spec.service.clone()?,
            spec,
            is_available: available.is_some_and(|condition| condition.status == "True"),
        })
    }

    /// Returns `GROUP/VERSION`.
    pub fn api_version(&self) -> String {
        format!("{}/{}", self.spec.group, self.spec.version)
    }
}

/// A custom kind that is served.
#[derive(Debug)]
pub struct CustomResource {
    /// Versions.
    pub versions: &'static CustomVersions,
    /// True if the definition is being deleted, so that no object can be created.
    pub is_terminating: bool,
    definition: Definition,
}

/// State of a definition that decides what is served.
#[derive(Debug, PartialEq)]
struct Definition {
    uid: String,
    generation: i64,
    names: CustomResourceDefinitionNames,
}

impl Definition {
    fn of(definition: &CustomResourceDefinition) -> Self {
        let meta = metadata_of(definition);
        Self {
            uid: meta.uid.clone(),
            generation: meta.generation,
            names: accepted_names(definition).clone(),
        }
    }
}

impl Catalogue {
    /// Returns the catalogue after a change of a definition, which is `None` if it was deleted. Returns `None` if the
    /// change has no effect on what is served.
    #[must_use]
    pub fn after(&self, name: &str, definition: Option<&CustomResourceDefinition>) -> Option<Self> {
        let (plural, group) = name.split_once('.')?;
        let known = self.custom.get(&(group, plural));
        let Some(definition) = definition.filter(|definition| is_served(definition)) else {
            let info = known?.versions.stored().info();
            let mut next = self.clone();
            next.custom.remove(&(info.group, info.plural));
            // A definition that is not served keeps its objects.
            if definition.is_none() {
                next.gone.insert((info.group, info.kind));
            }
            return Some(next);
        };
        let is_terminating = owners::is_terminating(definition);
        let state = Definition::of(definition);
        let versions = match known {
            Some(known) if known.definition == state && known.is_terminating == is_terminating => return None,
            Some(known) if known.definition == state => known.versions,
            _ => intern(spec_of(definition), accepted_names(definition)),
        };
        let info = versions.stored().info();
        // Compiled kinds cannot be replaced.
        if super::by_resource(info.group, "", info.plural).is_some() {
            return None;
        }
        let mut next = self.clone();
        next.gone.remove(&(info.group, info.kind));
        let resource = CustomResource {
            versions,
            is_terminating,
            definition: state,
        };
        next.custom.insert((info.group, info.plural), Arc::new(resource));
        Some(next)
    }

    /// Returns the catalogue after a change of an APIService, which is `None` if it was deleted. Returns `None` if the change has
    /// no effect on what is served.
    #[must_use]
    pub fn after_service(&self, name: &str, service: Option<&ApiService>) -> Option<Self> {
        let api = service.and_then(AggregatedApi::of);
        if self.aggregated.get(name).map(|known| &**known) == api.as_ref() {
            return None;
        }
        let mut next = self.clone();
        match api {
            Some(api) => drop(next.aggregated.insert(name.to_owned(), Arc::new(api))),
            None => drop(next.aggregated.remove(name)),
        }
        Some(next)
    }

    /// Returns the versions of groups that other API servers serve: groups by their priority, and the preferred version first.
    pub fn aggregated(&self) -> Vec<&Arc<AggregatedApi>> {
        let mut all: Vec<_> = self.aggregated.values().collect();
        all.sort_by_key(|&api| {
            let spec = &api.spec;
            let version = (spec.version_priority, version_rank(&spec.version));
            (Reverse(spec.group_priority_minimum), &spec.group, Reverse(version))
        });
        all
    }

    /// Returns a version of a group, if another API server serves it.
    pub fn aggregated_at(&self, group: &str, version: &str) -> Option<&Arc<AggregatedApi>> {
        let mut all = self.aggregated.values();
        all.find(|api| (api.spec.group.as_str(), api.spec.version.as_str()) == (group, version))
    }

    /// Returns the custom kinds, sorted by group and plural name.
    pub fn custom(&self) -> impl Iterator<Item = &CustomResource> {
        self.custom.values().map(|resource| &**resource)
    }

    /// Returns the custom kind of a description, in whatever version.
    pub fn custom_resource(&self, info: &KindInfo) -> Option<&CustomResource> {
        self.custom.get(&(info.group, info.plural)).map(|resource| &**resource)
    }

    /// Returns all served kinds: [`served`](super::served()), and the custom ones.
    pub fn served(&self) -> Vec<&'static dyn KindOps> {
        let custom = self.custom().flat_map(|resource| resource.versions.served());
        let mut kinds = super::served();
        kinds.extend(custom.map(|kind| -> &'static dyn KindOps { kind }));
        kinds
    }

    /// True if exactly this version of the kind is served, with the same schema.
    pub fn serves(&self, info: &KindInfo) -> bool {
        !info.is_custom() || {
            let resource = self.custom_resource(info);
            resource.is_some_and(|resource| resource.versions.served().any(|kind| std::ptr::eq(kind.info(), info)))
        }
    }

    /// Returns a kind by group, version and plural name. An empty version means the stored one, if it belongs to the
    /// group.
    pub fn by_resource(&self, group: &str, version: &str, plural: &str) -> Option<&'static dyn KindOps> {
        super::by_resource(group, version, plural).or_else(|| {
            let versions = self.custom.get(&(group, plural))?.versions;
            match version {
                "" => Some(versions.stored() as &dyn KindOps),
                _ => in_version(versions, version),
            }
        })
    }

    /// Returns a kind by group and name. Prefers the stored version.
    pub fn by_kind(&self, group: &str, kind: &str) -> Option<&'static dyn KindOps> {
        super::by_kind(group, kind).or_else(|| Some(self.named(group, kind)?.stored() as &dyn KindOps))
    }

    /// Returns a kind by `apiVersion` and `kind`.
    pub fn by_api_version(&self, api_version: &str, kind: &str) -> Option<&'static dyn KindOps> {
        super::by_api_version(api_version, kind).or_else(|| {
            let (group, version) = api_version.split_once('/')?;
            in_version(self.named(group, kind)?, version)
        })
    }

    /// True if the kind existed, its definition was deleted, and no other API server can have taken it over.
    pub fn is_gone(&self, group: &str, kind: &str) -> bool {
        self.gone.contains(&(group, kind)) && self.aggregated.values().all(|api| api.spec.group != group)
    }

    /// Parses the storage key of an object. Returns `None` if it is not the key of an object of these kinds.
    pub fn parse_storage_key(&self, path: &str) -> Option<(&'static dyn KindOps, ObjectKey)> {
        storage_key::parse_storage_key(path).or_else(|| {
            let place = Place::of(path)?;
            let kind = self.custom.get(&(place.group, place.plural))?.versions.stored();
            Some((kind as &dyn KindOps, place.object(kind.info().namespaced)?))
        })
    }

    fn named(&self, group: &str, kind: &str) -> Option<&'static CustomVersions> {
        let mut of_group = self.custom.range((group, "")..).take_while(|((of, _), _)| *of == group);
        let found = of_group.find(|(_, resource)| resource.versions.stored().info().kind == kind);
        found.map(|(_, resource)| resource.versions)
    }
}

fn in_version(versions: &'static CustomVersions, version: &str) -> Option<&'static dyn KindOps> {
    let mut served = versions.served();
    let found: Option<&'static CustomKind> = served.find(|kind| kind.info().version == version);
    found.map(|kind| kind as &dyn KindOps)
}

/// True if the kind is served: at least under the names that it had before.
fn is_served(definition: &CustomResourceDefinition) -> bool {
    let names = accepted_names(definition);
    let is_named = !names.plural.is_empty() && !names.kind.is_empty();
    is_named && (is_true(definition, NAMES_ACCEPTED) || is_true(definition, ESTABLISHED))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::custom_definition;

    fn definition(changes: &Value) -> CustomResourceDefinition {
        custom_definition("widgets.example.com", "Widget", changes)
    }

    #[test]
    fn a_kind_is_served_from_acceptance_to_deletion() {
        let (empty, name) = (Catalogue::default(), "widgets.example.com");
        let unaccepted = definition(&json!({"status": {"conditions": []}}));
        assert!(empty.after(name, Some(&unaccepted)).is_none());
        let accepted = definition(&json!({}));
        let serving = empty.after(name, Some(&accepted)).expect("a new kind");
        assert!(serving.after(name, Some(&accepted)).is_none(), "nothing new");
        let ops = serving.by_resource("example.com", "v1", "widgets").expect("served");
        assert_eq!(ops.info().kind, "Widget");
        assert!(serving.serves(ops.info()) && !empty.serves(ops.info()));
        assert!(serving.by_resource("example.com", "v2", "widgets").is_none());
        assert!(serving.by_kind("example.com", "Widget").is_some());
        assert!(serving.by_api_version("example.com/v1", "Widget").is_some());
        assert!(serving.by_api_version("other.com/v1", "Widget").is_none());
        let (parsed, key) = serving
            .parse_storage_key("/registry/example.com/widgets/shop/one")
            .expect("a key");
        assert_eq!((parsed.info().plural, key), ("widgets", ObjectKey::new("shop", "one")));
        assert!(
            empty
                .parse_storage_key("/registry/example.com/widgets/shop/one")
                .is_none()
        );
        let gone = serving.after(name, None).expect("a change");
        assert!(gone.by_kind("example.com", "Widget").is_none() && gone.is_gone("example.com", "Widget"));
        let service = serde_json::json!({"spec": {"group": "example.com", "version": "v1", "service": {"namespace": "a", "name": "b"}}});
        let service: ApiService = serde_json::from_value(service).expect("an APIService");
        let moved = gone.after_service("v1.example.com", Some(&service)).expect("a change");
        assert!(!moved.is_gone("example.com", "Widget"));
        let unserved = serving.after(name, Some(&CustomResourceDefinition::default()));
        assert!(!unserved.expect("a change").is_gone("example.com", "Widget"));
    }

    #[test]
    fn a_new_schema_makes_a_new_kind_and_the_same_one_does_not() {
        let name = "widgets.example.com";
        let first = definition(&json!({}));
        let serving = Catalogue::default().after(name, Some(&first)).expect("new");
        let before = serving.by_kind("example.com", "Widget").expect("served").info();
        let again = definition(&json!({"metadata": {"uid": "another"}}));
        let same = serving.after(name, Some(&again)).expect("another definition");
        assert!(same.serves(before), "interned");
        let mut changed = definition(&json!({"metadata": {"generation": 2}}));
        changed.spec.as_mut().expect("a spec").versions[0].deprecated = true;
        let next = serving.after(name, Some(&changed)).expect("a change");
        assert!(!next.serves(before));
    }

    #[test]
    fn other_api_servers_serve_groups_that_are_not_compiled() {
        let service = |group: &str, status: &str| -> ApiService {
            let condition = json!({"type": "Available", "status": status});
            serde_json::from_value(json!({
                "spec": {"group": group, "version": "v1", "service": {"namespace": "shop", "name": "api"}},
                "status": {"conditions": [condition]},
            }))
            .expect("an APIService")
        };
        let (empty, name) = (Catalogue::default(), "v1.example.com");
        let serving = empty
            .after_service(name, Some(&service("example.com", "False")))
            .expect("new");
        let api = serving.aggregated_at("example.com", "v1").expect("served");
        assert_eq!(
            (api.api_version().as_str(), api.is_available),
            ("example.com/v1", false)
        );
        assert!(
            serving
                .after_service(name, Some(&service("example.com", "Unknown")))
                .is_none()
        );
        let available = serving.after_service(name, Some(&service("example.com", "True")));
        assert!(
            available
                .expect("a change")
                .aggregated_at("example.com", "v1")
                .expect("served")
                .is_available
        );
        assert_eq!(
            serving.after_service(name, None).expect("a change").aggregated().len(),
            0
        );
        assert!(empty.after_service("v1.apps", Some(&service("apps", "True"))).is_none());
    }

    #[test]
    fn compiled_kinds_stay() {
        let name = "storageclasses.storage.k8s.io";
        let definition = custom_definition(name, "StorageClass", &json!({}));
        assert!(Catalogue::default().after(name, Some(&definition)).is_none());
    }
}
