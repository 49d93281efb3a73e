//! Messages of the discovery API, with the names, numbers and JSON of Kubernetes.
//!
//! They are neither stored nor sent to a server, so they are not in the `.proto` files of the objects.

use serde::{Serialize, Serializer};
use trireme_proto::api::meta::v1::{ListMeta, ObjectMeta};

/// The versions of the core group.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
pub struct ApiVersions {
    /// Names of the versions.
    #[prost(string, repeated, tag = "1")]
    pub versions: Vec<String>,
    /// Addresses of the server.
    #[prost(message, repeated, tag = "2")]
    #[serde(rename = "serverAddressByClientCIDRs")]
    pub server_addresses: Vec<ServerAddressByClientCidr>,
}

/// Address of the server for clients of one network.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ServerAddressByClientCidr {
    /// Network of the clients.
    #[prost(string, tag = "1")]
    #[serde(rename = "clientCIDR")]
    pub client_cidr: String,
    /// Host and port.
    #[prost(string, tag = "2")]
    pub server_address: String,
}

/// All groups except core.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
pub struct ApiGroupList {
    /// The groups.
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<ApiGroup>,
}

/// A group.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiGroup {
    /// Name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Versions, the preferred one first.
    #[prost(message, repeated, tag = "2")]
    pub versions: Vec<GroupVersionForDiscovery>,
    /// Preferred version.
    #[prost(message, optional, tag = "3")]
    pub preferred_version: Option<GroupVersionForDiscovery>,
}

/// A version of a group.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupVersionForDiscovery {
    /// `group/version`.
    #[prost(string, tag = "1")]
    pub group_version: String,
    /// Version without group.
    #[prost(string, tag = "2")]
    pub version: String,
}

/// The resources of a version.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiResourceList {
    /// `group/version`, or the version alone in the core group.
    #[prost(string, tag = "1")]
    pub group_version: String,
    /// Resources and subresources, sorted by name.
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<ApiResource>,
}

/// A resource or subresource.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiResource {
    /// Plural name, such as `pods`, or `pods/log` for a subresource.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Singular name; empty for subresources.
    #[prost(string, tag = "6")]
    pub singular_name: String,
    /// True if objects belong to namespaces.
    #[prost(bool, tag = "2")]
    pub namespaced: bool,
    /// Group of its kind, if it differs from the list's.
    #[prost(string, tag = "8")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub group: String,
    /// Version of its kind, if it differs from the list's.
    #[prost(string, tag = "9")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Kind.
    #[prost(string, tag = "3")]
    pub kind: String,
    /// Supported verbs.
    #[prost(message, optional, tag = "4")]
    pub verbs: Option<Verbs>,
    /// Short names.
    #[prost(string, repeated, tag = "5")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub short_names: Vec<String>,
    /// Categories, such as `all`.
    #[prost(string, repeated, tag = "7")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub categories: Vec<String>,
    /// Hash that changes when objects are stored in another version.
    #[prost(string, tag = "10")]
    #[serde(skip_serializing_if = "String::is_empty")]
    pub storage_version_hash: String,
}

/// List of verbs. It is a message in protobuf, but not in JSON.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Verbs {
    /// The verbs.
    #[prost(string, repeated, tag = "1")]
    pub items: Vec<String>,
}

impl Serialize for Verbs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.items.serialize(serializer)
    }
}

/// Groups, versions and resources in one document.
#[derive(Clone, PartialEq, prost::Message, Serialize)]
pub struct ApiGroupDiscoveryList {
    /// Always empty.
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ListMeta>,
    /// The groups.
    #[prost(message, repeated, tag = "2")]
    pub items: Vec<ApiGroupDiscovery>,
}

/// A group.
#[derive(Clone, PartialEq, prost::Message, Serialize)]
pub struct ApiGroupDiscovery {
    /// Name.
    #[prost(message, optional, tag = "1")]
    pub metadata: Option<ObjectMeta>,
    /// Versions, the preferred one first.
    #[prost(message, repeated, tag = "2")]
    pub versions: Vec<ApiVersionDiscovery>,
}

/// A version of a group.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
pub struct ApiVersionDiscovery {
    /// Name.
    #[prost(string, tag = "1")]
    pub version: String,
    /// Resources, by name.
    #[prost(message, repeated, tag = "2")]
    pub resources: Vec<ApiResourceDiscovery>,
    /// `Current`, or `Stale` if another server provides these resources and does not answer.
    #[prost(string, tag = "3")]
    pub freshness: String,
}

/// A resource.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiResourceDiscovery {
    /// Plural name.
    #[prost(string, tag = "1")]
    pub resource: String,
    /// Kind.
    #[prost(message, optional, tag = "2")]
    pub response_kind: Option<GroupVersionKind>,
    /// `Namespaced` or `Cluster`.
    #[prost(string, tag = "3")]
    pub scope: String,
    /// Singular name.
    #[prost(string, tag = "4")]
    pub singular_resource: String,
    /// Supported verbs.
    #[prost(string, repeated, tag = "5")]
    pub verbs: Vec<String>,
    /// Short names.
    #[prost(string, repeated, tag = "6")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub short_names: Vec<String>,
    /// Categories, such as `all`.
    #[prost(string, repeated, tag = "7")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub categories: Vec<String>,
    /// Subresources, sorted by name.
    #[prost(message, repeated, tag = "8")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub subresources: Vec<ApiSubresourceDiscovery>,
}

/// A subresource.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ApiSubresourceDiscovery {
    /// Name.
    #[prost(string, tag = "1")]
    pub subresource: String,
    /// Kind.
    #[prost(message, optional, tag = "2")]
    pub response_kind: Option<GroupVersionKind>,
    /// Supported verbs.
    #[prost(string, repeated, tag = "4")]
    pub verbs: Vec<String>,
}

/// Identifies a kind.
#[derive(Clone, PartialEq, Eq, prost::Message, Serialize)]
pub struct GroupVersionKind {
    /// API group; empty for core.
    #[prost(string, tag = "1")]
    pub group: String,
    /// API version.
    #[prost(string, tag = "2")]
    pub version: String,
    /// Kind.
    #[prost(string, tag = "3")]
    pub kind: String,
}
