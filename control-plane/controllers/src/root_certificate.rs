//! Publishes the certificates of the cluster's authorities. Pods check the API server's certificate with the ConfigMap
//! `kube-root-ca.crt`, which is in every namespace. Aggregated API servers recognize requests that the API server passes on by
//! `extension-apiserver-authentication` in `kube-system`.
//!
//! Keys are namespaces.

use std::collections::{BTreeMap, BTreeSet};

use trireme_admission::ROOT_CERTIFICATE as NAME;
use trireme_kinds::{
    facts::{certificates::FRONT_PROXY, owners},
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{ConfigMap, Namespace},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// The only entry of these ConfigMaps.
const ENTRY: &str = "ca.crt";
/// Namespace and name of the ConfigMap for aggregated API servers.
const FOR_API_SERVERS: (&str, &str) = ("kube-system", "extension-apiserver-authentication");

/// Controller of these ConfigMaps.
pub(crate) struct RootCertificatePublisher;

impl Controller for RootCertificatePublisher {
    fn name(&self) -> &'static str {
        "root-ca-certificate-publisher-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Namespace>().is_some() {
            keys.insert(change.key.clone());
        }
        let name = change.key.name.as_str();
        if change.of::<ConfigMap>().is_some() && (name == NAME || name == FOR_API_SERVERS.1) {
            keys.insert(ObjectKey::new("", change.key.namespace.as_str()));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        world.list::<Namespace>("").map(owners::key_of).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        if world.root_certificate.is_empty() || world.is_namespace_closed(&key.name) {
            return outcome;
        }
        let data = BTreeMap::from([(ENTRY.to_owned(), world.root_certificate.clone())]);
        outcome.writes.extend(publish(world, &key.name, NAME, data));
        if key.name == FOR_API_SERVERS.0 {
            let data = for_api_servers(&world.root_certificate);
            outcome
                .writes
                .extend(publish(world, &key.name, FOR_API_SERVERS.1, data));
        }
        outcome
    }
}

/// Returns the write that gives a ConfigMap this content, if it has another.
fn publish(world: &World, namespace: &str, name: &str, data: BTreeMap<String, String>) -> Option<Write> {
    let key = ObjectKey::new(namespace, name);
    match world.get::<ConfigMap>(&key) {
        Some(stored) if stored.data == data && stored.binary_data.is_empty() => None,
        Some(stored) => {
            let mut restored = stored.clone();
            restored.data = data;
            restored.binary_data.clear();
            Some(Write::Update(Box::new(restored)))
        }
        None => {
            let metadata = ObjectMeta {
                namespace: key.namespace,
                name: key.name,
                ..ObjectMeta::default()
            };
            Some(Write::Create(Box::new(ConfigMap {
                metadata: Some(metadata),
                data,
                ..ConfigMap::default()
            })))
        }
    }
}

/// Tells aggregated API servers which certificate the API server presents to them, and in which headers it names the user.
fn for_api_servers(trusted_pem: &str) -> BTreeMap<String, String> {
    let names = [
        ("requestheader-allowed-names", FRONT_PROXY),
        ("requestheader-username-headers", "X-Remote-User"),
        ("requestheader-uid-headers", "X-Remote-Uid"),
        ("requestheader-group-headers", "X-Remote-Group"),
        ("requestheader-extra-headers-prefix", "X-Remote-Extra-"),
    ];
    let lists = names.map(|(entry, name)| (entry, format!("[{name:?}]")));
    let certificates = ["client-ca-file", "requestheader-client-ca-file"].map(|entry| (entry, trusted_pem.to_owned()));
    let entries = lists.into_iter().chain(certificates);
    entries.map(|(entry, text)| (entry.to_owned(), text)).collect()
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::mk_namespace;

    use super::*;
    use crate::harness::Harness;

    /// Conformance: ServiceAccounts should guarantee kube-root-ca.crt exist in any namespace.
    #[test]
    fn every_namespace_has_the_certificate() {
        let mut harness = Harness::with(vec![Box::new(RootCertificatePublisher)], 1);
        harness.view.root_certificate = "PEM".to_owned();
        harness.create(mk_namespace("team"));
        harness.create(mk_namespace("kube-system"));
        harness.settle();
        let entry = |harness: &Harness, namespace| harness.get::<ConfigMap>(namespace, NAME).data[ENTRY].clone();
        assert_eq!([entry(&harness, "default"), entry(&harness, "team")], ["PEM", "PEM"]);

        let for_api_servers: &ConfigMap = harness.get("kube-system", "extension-apiserver-authentication");
        assert_eq!(for_api_servers.data["requestheader-client-ca-file"], "PEM");
        assert_eq!(
            for_api_servers.data["requestheader-allowed-names"],
            "[\"system:front-proxy\"]"
        );

        harness.change::<ConfigMap>("team", NAME, |config| config.data.clear());
        harness.delete::<ConfigMap>("default", NAME, None);
        harness.settle();
        assert_eq!([entry(&harness, "default"), entry(&harness, "team")], ["PEM", "PEM"]);
    }
}
