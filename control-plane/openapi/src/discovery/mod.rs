//! Builds the discovery documents at `/api`, `/apis` and below.
//!
//! All documents are derived from a list of kinds, which is [`served`](trireme_kinds::served()): the verbs of a kind
//! ([`verbs()`]), its subresources ([`subresources`]), groups and versions ([`groups`]). The OpenAPI documents and the
//! gRPC service use the same functions.

mod aggregated;
mod documents;
mod external;
mod group;
mod messages;
mod root;
mod subresource;
mod typed;
mod verbs;

pub use aggregated::{AggregatedVersion, aggregated};
pub use documents::{api_group, api_group_list, api_resource_list, api_versions};
pub use external::{ExternalVersion, add_to_aggregated, add_to_groups, add_to_paths, read_resources};
pub use group::{Group, Version, groups};
pub use messages::{
    ApiGroup, ApiGroupDiscovery, ApiGroupDiscoveryList, ApiGroupList, ApiResource, ApiResourceDiscovery,
    ApiResourceList, ApiSubresourceDiscovery, ApiVersionDiscovery, ApiVersions, GroupVersionForDiscovery,
    GroupVersionKind, ServerAddressByClientCidr, Verbs,
};
pub use root::{RootPaths, root_paths};
pub use subresource::{Subresource, subresource, subresources};
pub use typed::{PROTOBUF_MAGIC, Typed};
pub use verbs::{is_stored, verbs};

#[cfg(test)]
mod tests;
