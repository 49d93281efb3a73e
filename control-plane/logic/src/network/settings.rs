//! Reads the settings of the cluster's network from the world.

use trireme_proto::api::{core::v1::ConfigMap, networking::v1::ServiceCidr};

pub use crate::network_settings::*;
use crate::{object::ObjectKey, world::World};

impl NetworkSettings {
    /// The settings of the cluster; the defaults for a cluster without the ConfigMap. Includes ranges that are being
    /// deleted, since services may still have addresses in them.
    #[must_use]
    pub fn of(world: &World) -> Self {
        let found = world.get::<ConfigMap>(&ObjectKey::new(NAMESPACE, NAME));
        let settings = found.map_or_else(Self::default, |map| Self::parse(&map.data).unwrap_or_default());
        let own = settings.service_cidrs.clone();
        settings.with_service_ranges(world.list::<ServiceCidr>("").flat_map(ranges_of).chain(own))
    }
}
