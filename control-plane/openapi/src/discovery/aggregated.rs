//! The aggregated discovery document: all groups, versions and resources in one response.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::object::KindOps;
use trireme_proto::api::meta::v1::{ListMeta, ObjectMeta};

use super::{
    documents::owned,
    group::{Group, Version},
    messages::{
        ApiGroupDiscovery, ApiGroupDiscoveryList, ApiResourceDiscovery, ApiSubresourceDiscovery, ApiVersionDiscovery,
        GroupVersionKind,
    },
    subresource::{Subresource, subresources},
    typed::Typed,
    verbs::verbs,
};

/// Versions of the document. They differ only in their name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AggregatedVersion {
    /// The stable version.
    V2,
    /// The version for clients older than Kubernetes 1.30.
    V2Beta1,
}

impl AggregatedVersion {
    /// All versions, the preferred one first.
    pub const ALL: [Self; 2] = [Self::V2, Self::V2Beta1];

    /// Returns the name in the `Accept` header.
    pub fn name(self) -> &'static str {
        match self {
            Self::V2 => "v2",
            Self::V2Beta1 => "v2beta1",
        }
    }

    fn api_version(self) -> &'static str {
        match self {
            Self::V2 => "apidiscovery.k8s.io/v2",
            Self::V2Beta1 => "apidiscovery.k8s.io/v2beta1",
        }
    }
}

/// Returns the document of `/api` (core group) or `/apis` (all other groups).
pub fn aggregated(groups: &[Group], core: bool, version: AggregatedVersion) -> Typed<ApiGroupDiscoveryList> {
    let wanted = groups.iter().filter(|group| group.name.is_empty() == core);
    Typed {
        kind: "APIGroupDiscoveryList",
        api_version: version.api_version(),
        body: ApiGroupDiscoveryList {
            metadata: Some(ListMeta::default()),
            items: wanted.map(group_entry).collect(),
        },
    }
}

fn group_entry(group: &Group) -> ApiGroupDiscovery {
    let metadata = ObjectMeta {
        name: group.name.to_owned(),
        ..ObjectMeta::default()
    };
    ApiGroupDiscovery {
        metadata: Some(metadata),
        versions: group.versions.iter().map(version_entry).collect(),
    }
}

fn version_entry(version: &Version) -> ApiVersionDiscovery {
    ApiVersionDiscovery {
        version: version.name.to_owned(),
        resources: version.kinds.iter().map(|ops| resource_entry(*ops)).collect(),
        freshness: "Current".to_owned(),
    }
}

fn resource_entry(ops: &dyn KindOps) -> ApiResourceDiscovery {
    let info: &KindInfo = ops.info();
    ApiResourceDiscovery {
        resource: info.plural.to_owned(),
        response_kind: Some(GroupVersionKind {
            group: info.group.to_owned(),
            version: info.version.to_owned(),
            kind: info.kind.to_owned(),
        }),
        scope: if info.namespaced { "Namespaced" } else { "Cluster" }.to_owned(),
        singular_resource: info.singular.to_owned(),
        verbs: owned(verbs(info)),
        short_names: owned(info.short_names),
        categories: owned(info.categories),
        subresources: subresources(info).into_iter().map(subresource_entry).collect(),
    }
}

fn subresource_entry(part: Subresource) -> ApiSubresourceDiscovery {
    ApiSubresourceDiscovery {
        subresource: part.name.to_owned(),
        verbs: owned(part.verbs),
        response_kind: Some(part.kind),
    }
}
