//! Publishes the authorities of the API server as ClusterTrustBundle of the signer `kubernetes.io/kube-apiserver-serving`.
//!
//! The name of the bundle contains a digest of its content, so a pod's volume never has a mixture. Older bundles of the signer are
//! deleted once the new one exists.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};
use trireme_kinds::{
    cluster_trust_bundle::{name_prefix, signer_of},
    facts::owners,
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    certificates::v1beta1::{ClusterTrustBundle, ClusterTrustBundleSpec},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, Outcome, Write},
};

/// Signer of the API server's certificates.
const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";
/// Bytes of the digest in the name of a bundle.
const DIGEST_BYTES: usize = 12;

/// Controller of these bundles. Its only key is the signer.
pub(crate) struct TrustBundlePublisher;

impl Controller for TrustBundlePublisher {
    fn name(&self) -> &'static str {
        "kube-apiserver-serving-clustertrustbundle-publisher-controller"
    }

    fn keys_for(&self, change: &Change, _world: &World, keys: &mut BTreeSet<ObjectKey>) {
        let is_own = |bundle: &ClusterTrustBundle| signer_of(bundle) == SIGNER;
        if change
            .of::<ClusterTrustBundle>()
            .is_some_and(|(old, new)| old.into_iter().chain(new).any(is_own))
        {
            keys.insert(ObjectKey::new("", SIGNER));
        }
    }

    fn all_keys(&self, _world: &World) -> BTreeSet<ObjectKey> {
        BTreeSet::from([ObjectKey::new("", SIGNER)])
    }

    fn reconcile(&self, world: &World, _key: &ObjectKey, _context: &Context) -> Outcome {
        let mut outcome = Outcome::default();
        if world.root_certificate.is_empty() {
            return outcome;
        }
        let name = name_of(&world.root_certificate);
        let spec = ClusterTrustBundleSpec {
            signer_name: SIGNER.to_owned(),
            trust_bundle: world.root_certificate.clone(),
        };
        match world.get::<ClusterTrustBundle>(&ObjectKey::new("", name.as_str())) {
            Some(stored) if stored.spec.as_ref() == Some(&spec) => {
                let bundles = world.list::<ClusterTrustBundle>("");
                let old = bundles.filter(|bundle| signer_of(bundle) == SIGNER && metadata_of(*bundle).name != name);
                let old = old.filter(|bundle| !owners::is_terminating(*bundle));
                outcome.writes.extend(old.map(Write::delete));
            }
            Some(stored) => {
                let mut restored = stored.clone();
                restored.spec = Some(spec);
                outcome.writes.push(Write::Update(Box::new(restored)));
            }
            None => outcome.writes.push(Write::Create(Box::new(ClusterTrustBundle {
                metadata: Some(ObjectMeta {
                    name,
                    ..ObjectMeta::default()
                }),
                spec: Some(spec),
            }))),
        }
        outcome
    }
}

fn name_of(certificates: &str) -> String {
    let digest = Sha256::digest(certificates);
    let digest: String = digest[..DIGEST_BYTES]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    name_prefix(SIGNER) + &digest
}

#[cfg(test)]
mod tests {
    use trireme_kinds::testing::examples;

    use super::*;
    use crate::harness::Harness;

    #[test]
    fn the_bundle_follows_the_authorities() {
        let examples = examples();
        let example = examples.iter().find(|example| example["kind"] == "ClusterTrustBundle");
        let one = example.expect("an example")["spec"]["trustBundle"]
            .as_str()
            .expect("PEM");
        let mut harness = Harness::with(vec![Box::new(TrustBundlePublisher)], 1);
        let published = |harness: &Harness| {
            let bundles = harness.list::<ClusterTrustBundle>().into_iter();
            let content =
                bundles.map(|bundle| (metadata_of(bundle).name.clone(), bundle.spec.clone().expect("a spec")));
            content.collect::<Vec<_>>()
        };
        harness.settle();
        assert!(published(&harness).is_empty());

        for certificates in [one.to_owned(), format!("# new\n{one}")] {
            harness.view.root_certificate = certificates.clone();
            harness.full_pass();
            harness.settle();
            let bundles = published(&harness);
            let [(name, spec)] = &bundles[..] else {
                panic!("one bundle")
            };
            assert!(name.starts_with("kubernetes.io:kube-apiserver-serving:"), "{name}");
            assert_eq!((&*spec.signer_name, &spec.trust_bundle), (SIGNER, &certificates));
        }
        let (name, _) = published(&harness).remove(0);
        harness.delete::<ClusterTrustBundle>("", &name, None);
        harness.settle();
        assert_eq!(published(&harness)[0].0, name);
    }
}
