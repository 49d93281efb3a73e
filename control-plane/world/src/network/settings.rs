//! Reads the settings of the cluster's network from the world.

use trireme_admission::network_settings::{NAME, NAMESPACE, NetworkSettings, ranges_of};
use trireme_kinds::object::ObjectKey;
use trireme_proto::api::{core::v1::ConfigMap, networking::v1::ServiceCidr};

use crate::World;

/// The settings of the cluster; the defaults for a cluster without the ConfigMap. Includes ranges that are being
/// deleted, since services may still have addresses in them.
#[must_use]
pub fn of(world: &World) -> NetworkSettings {
    let found = world.get::<ConfigMap>(&ObjectKey::new(NAMESPACE, NAME));
    let settings = found.map_or_else(NetworkSettings::default, |map| {
        NetworkSettings::parse(&map.data).unwrap_or_default()
    });
    let own = settings.service_cidrs.clone();
    settings.with_service_ranges(world.list::<ServiceCidr>("").flat_map(ranges_of).chain(own))
}
