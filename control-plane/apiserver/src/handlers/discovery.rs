//! Lists the served kinds for clients of the gRPC API.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::environment::VERSION;
use trireme_kinds::{Catalogue, KINDS, object::KindOps};
use trireme_openapi::discovery;
use trireme_proto::v1::{ApiResource, DiscoverResponse};

/// Verbs without a gRPC method. Clients of gRPC delete the objects that they have listed.
const REST_ONLY: [&str; 1] = ["deletecollection"];

/// Returns all kinds.
pub(crate) fn discover(served: &Catalogue) -> DiscoverResponse {
    let custom = served.custom().flat_map(|kind| kind.versions.served());
    let infos = KINDS.iter().map(|ops| ops.info()).chain(custom.map(KindOps::info));
    DiscoverResponse {
        resources: infos.map(resource).collect(),
        server_version: VERSION.to_owned(),
    }
}

fn resource(info: &KindInfo) -> ApiResource {
    let owned = |list: &[&str]| list.iter().map(|item| (*item).to_owned()).collect();
    let verbs = discovery::verbs(info).iter().filter(|verb| !REST_ONLY.contains(verb));
    let subresources = discovery::subresources(info).into_iter();
    ApiResource {
        group: info.group.to_owned(),
        version: info.version.to_owned(),
        kind: info.kind.to_owned(),
        plural: info.plural.to_owned(),
        singular: info.singular.to_owned(),
        short_names: owned(info.short_names),
        namespaced: info.namespaced,
        verbs: verbs.map(|verb| (*verb).to_owned()).collect(),
        subresources: subresources.map(|subresource| subresource.name.to_owned()).collect(),
        categories: owned(info.categories),
    }
}
