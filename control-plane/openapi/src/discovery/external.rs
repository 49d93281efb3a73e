//! Adds the versions that other API servers serve to the discovery documents.

use serde_json::Value;
use trireme_kinds::Catalogue;
use trireme_proto::api::meta::v1::ObjectMeta;

use super::{
    messages::{
        ApiGroup, ApiGroupDiscovery, ApiGroupDiscoveryList, ApiGroupList, ApiResource, ApiResourceDiscovery,
        ApiSubresourceDiscovery, ApiVersionDiscovery, GroupVersionForDiscovery, GroupVersionKind, Verbs,
    },
    root::RootPaths,
};

/// A version of a group that another API server serves.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalVersion {
    /// Group.
    pub group: String,
    /// Version.
    pub version: String,
    /// Resources, as the server listed them last.
    pub resources: Vec<ApiResource>,
    /// True if the server answers, so that the list is the present one.
    pub is_current: bool,
}

/// Reads the response of an API server to the question for its resources: an `APIResourceList`.
///
/// # Errors
/// Returns a message for users if it is none.
pub fn read_resources(response: &[u8]) -> Result<Vec<ApiResource>, String> {
    let list: Value = serde_json::from_slice(response).map_err(|error| error.to_string())?;
    let resources = list.get("resources").and_then(Value::as_array);
    let resources = resources.ok_or("the response is no list of resources")?;
    Ok(resources.iter().map(resource).collect())
}

fn resource(entry: &Value) -> ApiResource {
    let text = |field: &str| entry.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
    let texts = |field: &str| -> Vec<String> {
        let items = entry.get(field).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    };
    ApiResource {
        name: text("name"),
        singular_name: text("singularName"),
        namespaced: entry.get("namespaced").and_then(Value::as_bool).unwrap_or_default(),
        group: text("group"),
        version: text("version"),
        kind: text("kind"),
        verbs: Some(Verbs { items: texts("verbs") }),
        short_names: texts("shortNames"),
        categories: texts("categories"),
        storage_version_hash: text("storageVersionHash"),
    }
}

impl ExternalVersion {
    /// Returns the entry in the aggregated document.
    fn discovery(&self) -> ApiVersionDiscovery {
        let mut resources: Vec<ApiResourceDiscovery> = Vec::new();
        for resource in &self.resources {
            let (name, part) = resource.name.split_once('/').unwrap_or((&resource.name, ""));
            let position = resources.iter().position(|known| known.resource == name);
            let position = position.unwrap_or_else(|| {
                // Servers of metrics list only subresources.
                resources.push(ApiResourceDiscovery {
                    resource: name.to_owned(),
                    response_kind: Some(GroupVersionKind::default()),
                    scope: if resource.namespaced { "Namespaced" } else { "Cluster" }.to_owned(),
                    ..ApiResourceDiscovery::default()
                });
                resources.len() - 1
            });
            let entry = &mut resources[position];
            let (kind, verbs) = (
                Some(self.kind_of(resource)),
                resource.verbs.clone().unwrap_or_default().items,
            );
            if part.is_empty() {
                entry.response_kind = kind;
                entry.singular_resource.clone_from(&resource.singular_name);
                entry.verbs = verbs;
                entry.short_names.clone_from(&resource.short_names);
                entry.categories.clone_from(&resource.categories);
            } else {
                entry.subresources.push(ApiSubresourceDiscovery {
                    subresource: part.to_owned(),
                    verbs,
                    response_kind: kind,
                });
            }
        }
        ApiVersionDiscovery {
            version: self.version.clone(),
            resources,
            freshness: if self.is_current { "Current" } else { "Stale" }.to_owned(),
        }
    }

    /// Returns the kind of a resource. It belongs to this version unless the resource names another one.
    fn kind_of(&self, resource: &ApiResource) -> GroupVersionKind {
        let or = |own: &String, default: &String| if own.is_empty() { default.clone() } else { own.clone() };
        GroupVersionKind {
            group: or(&resource.group, &self.group),
            version: or(&resource.version, &self.version),
            kind: resource.kind.clone(),
        }
    }
}

/// Adds versions to the aggregated document. A version that is there already belongs to the other server.
pub fn add_to_aggregated(list: &mut ApiGroupDiscoveryList, external: &[ExternalVersion]) {
    for version in external {
        let name = |group: &ApiGroupDiscovery| group.metadata.as_ref().map(|metadata| metadata.name.clone());
        let known = list
            .items
            .iter_mut()
            .find(|group| name(group).as_ref() == Some(&version.group));
        match known {
            Some(group) => {
                group.versions.retain(|known| known.version != version.version);
                group.versions.push(version.discovery());
            }
            None => list.items.push(ApiGroupDiscovery {
                metadata: Some(ObjectMeta {
                    name: version.group.clone(),
                    ..ObjectMeta::default()
                }),
                versions: vec![version.discovery()],
            }),
        }
    }
}

/// Adds the versions that other servers serve to the list of groups.
pub fn add_to_groups(list: &mut ApiGroupList, kinds: &Catalogue) {
    for api in kinds.aggregated() {
        let entry = GroupVersionForDiscovery {
            group_version: api.api_version(),
            version: api.spec.version.clone(),
        };
        match list.groups.iter_mut().find(|group| group.name == api.spec.group) {
            Some(group) if group.versions.contains(&entry) => {}
            Some(group) => group.versions.push(entry),
            None => list.groups.push(ApiGroup {
                name: api.spec.group.clone(),
                versions: vec![entry.clone()],
                preferred_version: Some(entry),
            }),
        }
    }
}

/// Adds the paths of these versions.
pub fn add_to_paths(all: &mut RootPaths, kinds: &Catalogue) {
    for api in kinds.aggregated() {
        all.paths.push(format!("/apis/{}", api.spec.group));
        all.paths.push(format!("/apis/{}", api.api_version()));
    }
    all.paths.sort();
    all.paths.dedup();
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_proto::api::apiregistration::v1::ApiService;

    use super::*;
    use crate::discovery::root_paths;

    fn external() -> ExternalVersion {
        let list = json!({"kind": "APIResourceList", "groupVersion": "fish.example.com/v1", "resources": [
            {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": ["get", "list"]},
            {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": ["get"]},
            {"name": "pods/requests", "singularName": "", "namespaced": true, "kind": "MetricValueList", "verbs": ["get"]},
        ]});
        ExternalVersion {
            group: "fish.example.com".to_owned(),
            version: "v1".to_owned(),
            resources: read_resources(list.to_string().as_bytes()).expect("a list"),
            is_current: true,
        }
    }

    #[test]
    fn other_servers_are_in_all_documents() {
        let mut list = ApiGroupDiscoveryList::default();
        add_to_aggregated(&mut list, &[external()]);
        let kind = |kind: &str| json!({"group": "fish.example.com", "version": "v1", "kind": kind});
        let expected = json!([{"metadata": {"name": "fish.example.com"}, "versions": [{
            "version": "v1", "freshness": "Current", "resources": [
                {"resource": "flunders", "singularResource": "flunder", "scope": "Namespaced", "verbs": ["get", "list"],
                 "responseKind": kind("Flunder"), "subresources": [
                    {"subresource": "status", "verbs": ["get"], "responseKind": kind("Flunder")},
                ]},
                {"resource": "pods", "singularResource": "", "scope": "Namespaced", "verbs": [],
                 "responseKind": {"group": "", "version": "", "kind": ""}, "subresources": [
                    {"subresource": "requests", "verbs": ["get"], "responseKind": kind("MetricValueList")},
                ]},
            ],
        }]}]);
        assert_eq!(serde_json::to_value(&list.items).expect("JSON"), expected);

        let mut kinds = Catalogue::default();
        for (version, priority) in [("v1", 1), ("v2alpha1", 9), ("v1beta1", 1)] {
            let service: ApiService = serde_json::from_value(json!({"spec": {
                "group": "fish.example.com", "version": version, "versionPriority": priority,
                "service": {"namespace": "fish", "name": "api"},
            }}))
            .expect("an APIService");
            kinds = kinds.after_service(version, Some(&service)).expect("new");
        }
        let mut groups = ApiGroupList::default();
        add_to_groups(&mut groups, &kinds);
        let names: Vec<&str> = groups.groups[0]
            .versions
            .iter()
            .map(|version| version.version.as_str())
            .collect();
        assert_eq!((groups.groups.len(), names), (1, vec!["v2alpha1", "v1", "v1beta1"]));
        let mut all = root_paths(&[]);
        add_to_paths(&mut all, &kinds);
        assert!(all.paths.iter().any(|path| path == "/apis/fish.example.com/v1"));
    }

    #[test]
    fn other_responses_are_refused() {
        for response in ["", "{}", r#"{"kind":"Status"}"#] {
            assert!(read_resources(response.as_bytes()).is_err(), "{response:?}");
        }
    }
}
