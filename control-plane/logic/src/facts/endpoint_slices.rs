//! Labels that tie EndpointSlices to their service and to their writer, and the addresses that servers take from them.

use trireme_proto::api::{core::v1::EndpointAddress, discovery::v1::EndpointSlice};

use crate::{limits::SLICES_SEARCHED, object::ObjectKey, world::World};

/// Label with the name of a slice's service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// Label with the name of the program that writes a slice.
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Label of the slices and Endpoints of a headless Service, and of Services that no proxy serves.
pub const HEADLESS: &str = "service.kubernetes.io/headless";
/// Label of Endpoints that are not copied to slices.
pub const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Returns the slices of a service.
pub(crate) fn slices_of<'a>(world: &'a World, service: &ObjectKey) -> Vec<&'a EndpointSlice> {
    world.with_labels(&service.namespace, &[(SERVICE_NAME, &service.name)])
}

/// Returns at most `most` ready IP addresses with the named port, and its number. `seed` decides which one is the first.
pub fn ready_addresses(
    world: &World,
    service: &ObjectKey,
    port: &str,
    seed: u64,
    most: usize,
) -> Vec<(EndpointAddress, i32)> {
    let mut ready = Vec::new();
    let slices = slices_of(world, service).into_iter();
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::world::Mutation;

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
            let found =
                |namespace: &str| ready_addresses(&world, &ObjectKey::new(namespace, "web"), port, 7, usize::MAX).len();
            assert_eq!((found("shop"), found("other")), (count, 0));
        }
    }
}
