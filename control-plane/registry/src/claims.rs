//! Values that the cluster gives out (cluster IPs, node ports, pod ranges), in the transactions that write their objects.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use trireme_admission::network_settings::NetworkSettings;
use trireme_apimachinery::field_error::FieldErrors;
use trireme_auth::Permit;
use trireme_base::{limits::CLAIM_GUESSES_MAX, status::ApiError};
use trireme_kinds::{
    facts::owners,
    kind::Kind as _,
    object::{KindOps, Object, ObjectKey},
};
use trireme_kv::{Consistency, KeyRange, Op, RangePages, Txn};
use trireme_proto::api::{
    core::v1::{ConfigMap, Node, Service},
    networking::v1::ServiceCidr,
};
use trireme_world::network::{claims, claims::Claim, shared_claims::Holder};

use super::{Finder, Registry, Stored, at_revision, object_range, pod_ranges::Offer, put};
use crate::admission::ops_of;

/// State by which values are chosen.
pub(super) struct ClaimContext {
    settings: NetworkSettings,
    /// Claims of all objects; empty if they were not read.
    taken: BTreeSet<Claim>,
    seed: u64,
    finder: Option<Arc<dyn Finder>>,
}

impl Registry {
    /// Returns the state by which values of a kind's objects are chosen; `None` for kinds without such values. Unless
    /// `certain`, it does not include the claims of others: the transaction finds the rare collisions.
    pub(super) async fn claim_context(
        &self,
        ops: &'static dyn KindOps,
        certain: bool,
    ) -> Result<Option<ClaimContext>, ApiError> {
        if !claims::may_claim(ops.info()) {
            return Ok(None);
        }
        let mut settings = self.network_settings().await?;
        if ops.info().kind == Service::INFO.kind {
            settings = self.with_service_ranges(settings).await?;
        }
        Ok(Some(ClaimContext {
            settings,
            taken: if certain {
                self.taken_claims().await?
            } else {
                BTreeSet::new()
            },
            seed: self.environment.seed(),
            finder: self.finder.get().cloned(),
        }))
    }

    /// Gives a new object the values that it lacks. The first attempts guess, later ones read all claims. The offer must
    /// last until the object is stored.
    pub(super) async fn complete_new(
        &self,
        object: &mut dyn Object,
        attempt: usize,
    ) -> Result<Option<Offer<'_>>, ApiError> {
        if !claims::may_claim(object.info()) {
            return Ok(None);
        }
        // An object that asks for a value would ask for the same one again.
        let may_guess = attempt == 0 || (attempt < CLAIM_GUESSES_MAX && claims::claims_of(&*object).is_empty());
        if may_guess && let Some(offer) = self.offer_pod_ranges(object).await? {
            return Ok(Some(offer));
        }
        // Pod ranges are given out in order, so a blind guess would always be wrong.
        let certain = !may_guess || object.downcast_ref::<Node>().is_some();
        if let Some(context) = self.claim_context(object.ops(), certain).await? {
            context.complete(object, None)?;
        }
        Ok(None)
    }

    /// The settings of the cluster's network.
    pub async fn network_settings(&self) -> Result<NetworkSettings, ApiError> {
        let key = ObjectKey::new(
            trireme_admission::network_settings::NAMESPACE,
            trireme_admission::network_settings::NAME,
        );
        let stored = self
            .read_one(ops_of("", "configmaps"), &key, Consistency::Serializable)
            .await?;
        let Some(stored) = stored else {
            return Ok(NetworkSettings::default());
        };
        let map = stored.object()?.downcast_ref::<ConfigMap>();
        Ok(map
            .and_then(|map| NetworkSettings::parse(&map.data).ok())
            .unwrap_or_default())
    }

    /// Makes the claims that objects have without a key, as after an import of objects from another cluster. Returns how many.
    pub async fn restore_claims(&self, permit: &Permit, holders: &BTreeMap<Claim, Holder>) -> Result<usize, ApiError> {
        let taken = self.taken_claims().await?;
        let mut count = 0;
        for (claim, holder) in holders.iter().filter(|(claim, _)| !taken.contains(claim)) {
            let range = KeyRange::key(claim.key());
            let value = format!("{}/{}", holder.info.plural, holder.key);
            let txn = Txn {
                // An object that has changed since can have given the value up.
                compares: vec![
                    at_revision(range.clone(), 0),
                    at_revision(object_range(holder.info, &holder.key), holder.revision),
                ],
                success: vec![put(&range, value.into())],
                failure: Vec::new(),
            };
            count += usize::from(self.commit(permit, txn).await?.succeeded);
        }
        Ok(count)
    }

    /// Adds the ranges of the ServiceCIDR objects that are not being deleted.
    async fn with_service_ranges(&self, settings: NetworkSettings) -> Result<NetworkSettings, ApiError> {
        let ops = ops_of(ServiceCidr::INFO.group, ServiceCidr::INFO.plural);
        let range = KeyRange::prefix(trireme_kinds::storage_prefix(ops.info()));
        let mut pages = RangePages::new(&*self.kv, range, Consistency::Serializable);
        let mut ranges = Vec::new();
        while let Some(page) = pages.next().await? {
            for stored in page.iter().filter_map(Stored::of_key_value) {
                // An object that cannot be read gives no addresses, and harms nothing else.
                let Ok(object) = stored.object() else { continue };
                let found = object.downcast_ref::<ServiceCidr>();
                let usable = found.filter(|found| !owners::is_terminating(*found));
                ranges.extend(
                    usable
                        .into_iter()
                        .flat_map(trireme_admission::network_settings::ranges_of),
                );
            }
        }
        Ok(settings.with_service_ranges(ranges))
    }

    /// True if a write claims the node port of another service. A dry run has no transaction that finds this. As in Kubernetes, it
    /// accepts a taken cluster IP.
    pub(super) async fn takes_used_node_port(
        &self,
        old: Option<&dyn Object>,
        new: &dyn Object,
    ) -> Result<bool, ApiError> {
        let mut ports = &claims::claims_of(new) - &old.map(claims::claims_of).unwrap_or_default();
        ports.retain(|claim| matches!(claim, Claim::NodePort(_)));
        Ok(!ports.is_empty() && !self.taken_claims().await?.is_disjoint(&ports))
    }

    async fn taken_claims(&self) -> Result<BTreeSet<Claim>, ApiError> {
        let mut taken = BTreeSet::new();
        let range = KeyRange::prefix(claims::PREFIX);
        let mut pages = RangePages::new(&*self.kv, range, Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            let keys = page.iter().filter_map(|kv| std::str::from_utf8(&kv.key).ok());
            taken.extend(keys.filter_map(Claim::parse));
        }
        Ok(taken)
    }
}

impl ClaimContext {
    /// Gives an object the values that it lacks.
    ///
    /// New node ports avoid the ports of load balancers. Those are no claims, because load balancers can share a number.
    pub(super) fn complete(&self, object: &mut dyn Object, old: Option<&dyn Object>) -> Result<(), ApiError> {
        let (Some(service), Some(finder)) = (object.downcast_mut::<Service>(), &self.finder) else {
            return self.complete_beside(&self.taken, object, old);
        };
        let mut asked = service.clone();
        self.complete_beside(&self.taken, service, old)?;
        let new = &claims::claims_of(&*service) - &old.map(claims::claims_of).unwrap_or_default();
        if !new.iter().any(|claim| matches!(claim, Claim::NodePort(_))) {
            return Ok(());
        }
        let balanced = finder.balanced_ports(&owners::key_of(&asked));
        let conflicts = &new & &balanced;
        if conflicts.is_empty() {
            return Ok(());
        }
        let names_conflict = !claims::claims_of(&asked).is_disjoint(&conflicts);
        match self.complete_beside(&(&self.taken | &balanced), &mut asked, old) {
            Ok(()) => *service = asked,
            Err(error) if names_conflict => return Err(error),
            // No quota limits a load balancer's ports, so they must not use up the range.
            Err(_) => {}
        }
        Ok(())
    }

    fn complete_beside(
        &self,
        taken: &BTreeSet<Claim>,
        object: &mut dyn Object,
        old: Option<&dyn Object>,
    ) -> Result<(), ApiError> {
        let mut errors = FieldErrors::default();
        claims::complete(object, old, (&self.settings, taken, self.seed), &mut errors);
        if errors.is_empty() {
            Ok(())
        } else {
            let name = &object.metadata().name;
            Err(ApiError::invalid(object.info(), name, &errors.into_errors()))
        }
    }
}

/// Makes the claims that a write brings part of it, each only if no other object has it, and ends those that it gives up.
pub(super) fn add_claims(old: Option<&dyn Object>, new: Option<&dyn Object>, txn: &mut Txn) {
    let Some(either) = new.or(old).filter(|object| claims::may_claim(object.info())) else {
        return;
    };
    let holder = format!("{}/{}", either.info().plural, either.key());
    let (before, after) = (
        old.map(claims::claims_of).unwrap_or_default(),
        new.map(claims::claims_of).unwrap_or_default(),
    );
    for claim in after.difference(&before) {
        let range = KeyRange::key(claim.key());
        txn.compares.push(at_revision(range.clone(), 0));
        txn.success.push(put(&range, holder.clone().into()));
    }
    for claim in before.difference(&after) {
        txn.success.push(Op::Delete {
            range: KeyRange::key(claim.key()),
            prev_kv: false,
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trireme_world::Mutation;

    use super::*;
    use crate::world_cache::WorldCache;

    #[tokio::test]
    async fn a_new_node_port_leaves_a_load_balancer_its_port() {
        // The load balancer has the ports from 30000 to `last`.
        let given = |last: i32, name: &str, wish: i32| {
            let ports: Vec<_> = (30_000..=last)
                .map(|port| json!({"port": port, "protocol": "TCP"}))
                .collect();
            let balancer = json!({"metadata": {"namespace": "shop", "name": "front"}, "spec": {"type": "LoadBalancer"},
                "status": {"loadBalancer": {"ingress": [{"ip": "10.0.0.1", "ports": ports}]}}});
            let balancer: Service = serde_json::from_value(balancer).unwrap();
            let world = WorldCache::new();
            world.update(|world| world.apply(Mutation::Put(Arc::new(balancer)), 1));
            let context = ClaimContext {
                settings: NetworkSettings::default(),
                taken: BTreeSet::new(),
                seed: 1,
                finder: Some(world),
            };
            let service = json!({"metadata": {"namespace": "shop", "name": name},
                "spec": {"type": "NodePort", "ports": [{"port": 80, "nodePort": wish}]}});
            let mut service: Service = serde_json::from_value(service).unwrap();
            context.complete(&mut service, None).ok()?;
            Some(service.spec?.ports[0].node_port)
        };
        assert_eq!(given(30_000, "other", 30_000), None);
        assert_eq!(given(30_000, "front", 30_000), Some(30_000));
        assert_eq!(given(32_766, "other", 0), Some(32_767));
        assert!(given(32_767, "other", 0).is_some());
    }
}
