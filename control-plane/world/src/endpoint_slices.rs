//! Finds the addresses at which servers reach a service that has only EndpointSlices.

use trireme_apimachinery::limits::SLICES_SEARCHED;
use trireme_kinds::{facts::endpoint_slices::SERVICE_NAME, object::ObjectKey};
use trireme_proto::api::{core::v1::EndpointAddress, discovery::v1::EndpointSlice};

use super::World;

impl World {
    /// Returns the slices of a service.
    pub fn slices_of_service(&self, service: &ObjectKey) -> Vec<&EndpointSlice> {
        self.with_labels(&service.namespace, &[(SERVICE_NAME, &service.name)])
    }

    /// Returns at most `most` ready IP addresses with the named port, and its number. `seed` decides which one is the first.
    pub fn ready_addresses(
        &self,
        service: &ObjectKey,
        port: &str,
        seed: u64,
        most: usize,
    ) -> Vec<(EndpointAddress, i32)> {
        let mut ready = Vec::new();
        let slices = self.slices_of_service(service).into_iter();
        // A host name would evade the refusal of loopback and link-local addresses.
        for slice in slices
            .filter(|slice| slice.address_type != "FQDN")
            .take(SLICES_SEARCHED)
        {
            let named = slice
                .ports
                .iter()
                .find(|known| known.name.as_deref().unwrap_or_default() == port);
            let Some(number) = named.and_then(|named| named.port) else {
                continue;
            };
            for endpoint in &slice.endpoints {
                if endpoint.conditions.unwrap_or_default().ready != Some(false) {
                    ready.extend(endpoint.addresses.first().map(|ip| (ip, endpoint, number)));
                }
            }
        }
        let first = seed.checked_rem(ready.len() as u64).unwrap_or(0);
        ready.rotate_left(usize::try_from(first).unwrap_or(0));
        let chosen = ready.into_iter().take(most).map(|(ip, endpoint, number)| {
            let address = EndpointAddress {
                ip: ip.clone(),
                target_ref: endpoint.target_ref.clone(),
                ..EndpointAddress::default()
            };
            (address, number)
        });
        chosen.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::Mutation;

    #[test]
    fn only_ready_ip_addresses_of_some_slices_count() {
        for (family, port, count) in [("IPv4", "http", SLICES_SEARCHED), ("IPv4", "", 0), ("FQDN", "http", 0)] {
            let mut world = World::new();
            for index in 0..=SLICES_SEARCHED {
                let slice = json!({
                    "metadata": {"namespace": "shop", "name": format!("s{index}"), "labels": {SERVICE_NAME: "web"}},
                    "addressType": family, "ports": [{"name": "http", "port": 80}],
                    "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": false}}],
                });
                let slice: EndpointSlice = serde_json::from_value(slice).expect("a slice");
                world.apply(Mutation::Put(Arc::new(slice)), 1);
            }
            let found = |namespace: &str| {
                world
                    .ready_addresses(&ObjectKey::new(namespace, "web"), port, 7, usize::MAX)
                    .len()
            };
            assert_eq!((found("shop"), found("other")), (count, 0));
        }
    }
}
