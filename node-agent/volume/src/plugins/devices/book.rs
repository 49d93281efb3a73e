//! Devices of the node, and the containers that have them. Pure.

use std::collections::{BTreeMap, BTreeSet};
use trireme_node_base::pod_spec::{is_sidecar, spec_of};
use trireme_proto::api::core::v1::Pod;
use trireme_proto::plugins::devices::{ContainerAllocateResponse, Device};

const HEALTHY: &str = "Healthy";

/// Numbers of devices of one resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeviceCount {
    /// All devices.
    pub total: i64,
    /// Devices that pods can have.
    pub usable: i64,
}

/// Names a container's share of a resource.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::plugins) struct GrantKey {
    pub(in crate::plugins) uid: String,
    pub(in crate::plugins) container: String,
    pub(in crate::plugins) resource: String,
}

/// Devices of a container.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::plugins) struct Grant {
    pub(in crate::plugins) devices: Vec<String>,
    /// Settings that the container needs for the devices, from the plugin.
    pub(in crate::plugins) settings: ContainerAllocateResponse,
}

/// Devices from which a container's share is chosen.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Choice {
    /// Devices of the pod's init containers, which have ended. They are taken first.
    pub(super) own: Vec<String>,
    pub(super) free: Vec<String>,
    pub(super) count: usize,
}

/// A container wants more devices than there are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("requested number of devices unavailable for {resource}. Requested: {requested}, Available: {available}")]
pub(super) struct Shortage {
    resource: String,
    requested: usize,
    available: usize,
}

/// All devices and grants.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::plugins) struct DeviceBook {
    /// By resource and name.
    pub(in crate::plugins) devices: BTreeMap<String, BTreeMap<String, Device>>,
    /// Resources that the last agent had, and whose plugins have not registered again.
    pub(super) expected: BTreeSet<String>,
    pub(in crate::plugins) grants: BTreeMap<GrantKey, Grant>,
}

impl DeviceBook {
    /// Replaces the devices of a resource.
    pub(super) fn set_devices(&mut self, resource: &str, devices: Vec<Device>) {
        let by_id = devices.into_iter().map(|device| (device.id.clone(), device));
        self.devices.insert(resource.to_owned(), by_id.collect());
        self.expected.remove(resource);
    }

    /// Notes that a plugin has ended. Its devices are still there, but no further container can have them.
    pub(super) fn lose_plugin(&mut self, resource: &str) {
        for device in self
            .devices
            .get_mut(resource)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            device.health.clear();
        }
    }

    /// Returns true if device plugins have the resource, or had it.
    pub(super) fn knows(&self, resource: &str) -> bool {
        self.devices.contains_key(resource) || self.expected.contains(resource)
    }

    /// Returns the numbers of devices by resource.
    pub(super) fn counts(&self) -> BTreeMap<String, DeviceCount> {
        let count = |devices: &BTreeMap<String, Device>| {
            let healthy = devices.values().filter(|device| device.health == HEALTHY);
            DeviceCount {
                total: i64::try_from(devices.len()).unwrap_or(i64::MAX),
                usable: i64::try_from(healthy.count()).unwrap_or(i64::MAX),
            }
        };
        let resources = self.devices.iter();
        resources
            .map(|(name, devices)| (name.clone(), count(devices)))
            .collect()
    }

    /// Returns the devices that a container can have.
    pub(super) fn choice(&self, pod: &Pod, key: &GrantKey, count: usize) -> Result<Choice, Shortage> {
        let spec = spec_of(pod);
        let ends_before = |name: &str| {
            let mut init = spec.init_containers.iter().filter(|container| !is_sidecar(container));
            init.any(|container| container.name == name)
        };
        let (mut own, mut taken): (BTreeSet<&String>, BTreeSet<&String>) = (BTreeSet::new(), BTreeSet::new());
        for (other, grant) in self.grants.iter().filter(|(other, _)| other.resource == key.resource) {
            if other.uid == key.uid && ends_before(&other.container) {
                own.extend(&grant.devices);
            } else {
                taken.extend(&grant.devices);
            }
        }
        let devices = self.devices.get(&key.resource).into_iter().flatten();
        let healthy = devices.filter(|(id, device)| device.health == HEALTHY && !taken.contains(id));
        let (own, free): (Vec<String>, Vec<String>) =
            healthy.map(|(id, _)| id.clone()).partition(|id| own.contains(id));
        let available = own.len() + free.len();
        if available < count {
            return Err(Shortage {
                resource: key.resource.clone(),
                requested: count,
                available,
            });
        }
        Ok(Choice { own, free, count })
    }

    /// Forgets the grants of a pod. Returns true if it had some.
    pub(super) fn release(&mut self, uid: &str) -> bool {
        let count = self.grants.len();
        self.grants.retain(|key, _| key.uid != uid);
        self.grants.len() < count
    }
}

impl Choice {
    /// Returns the devices that the container gets. A plugin's preference counts if it is one of the possible choices.
    pub(super) fn decide(&self, preferred: &[String]) -> Vec<String> {
        let own = self.own.iter().take(self.count);
        let wanted: BTreeSet<&String> = preferred.iter().collect();
        let is_possible = wanted.len() == self.count
            && own.clone().all(|id| wanted.contains(id))
            && wanted.iter().all(|id| self.own.contains(id) || self.free.contains(id));
        if is_possible {
            return wanted.into_iter().cloned().collect();
        }
        own.chain(&self.free).take(self.count).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::{Container, PodSpec};

    const GPU: &str = "example.com/gpu";

    fn book(devices: &[(&str, &str)]) -> DeviceBook {
        let device = |(id, health): &(&str, &str)| Device {
            id: (*id).to_owned(),
            health: (*health).to_owned(),
            topology: None,
        };
        let mut book = DeviceBook::default();
        book.set_devices(GPU, devices.iter().map(device).collect());
        book
    }

    fn key(uid: &str, container: &str) -> GrantKey {
        GrantKey {
            uid: uid.to_owned(),
            container: container.to_owned(),
            resource: GPU.to_owned(),
        }
    }

    fn pod(init: &[&str]) -> Pod {
        let container = |name: &&str| Container {
            name: (*name).to_owned(),
            ..Container::default()
        };
        Pod {
            spec: Some(PodSpec {
                init_containers: init.iter().map(container).collect(),
                ..PodSpec::default()
            }),
            ..Pod::default()
        }
    }

    fn grant(book: &mut DeviceBook, pod: &Pod, key: GrantKey, count: usize) -> Result<Vec<String>, Shortage> {
        let devices = book.choice(pod, &key, count)?.decide(&[]);
        let grant = Grant {
            devices: devices.clone(),
            ..Grant::default()
        };
        book.grants.insert(key, grant);
        Ok(devices)
    }

    #[test]
    fn healthy_devices_are_given_once() {
        let mut book = book(&[("a", HEALTHY), ("b", "Unhealthy"), ("c", HEALTHY)]);
        assert_eq!(book.counts()[GPU], DeviceCount { total: 3, usable: 2 });
        let pod = pod(&[]);
        assert_eq!(grant(&mut book, &pod, key("one", "main"), 1).unwrap(), ["a"]);
        let short = grant(&mut book, &pod, key("two", "main"), 2).unwrap_err();
        let expected = "requested number of devices unavailable for example.com/gpu. Requested: 2, Available: 1";
        assert_eq!(short.to_string(), expected);
        assert!(book.release("one") && !book.release("one"));
        assert_eq!(grant(&mut book, &pod, key("two", "main"), 2).unwrap(), ["a", "c"]);
        book.lose_plugin(GPU);
        assert_eq!(book.counts()[GPU], DeviceCount { total: 3, usable: 0 });
    }

    #[test]
    fn containers_use_the_devices_of_ended_init_containers() {
        let mut book = book(&[("a", HEALTHY), ("b", HEALTHY)]);
        let pod = pod(&["init"]);
        assert_eq!(grant(&mut book, &pod, key("p", "init"), 2).unwrap(), ["a", "b"]);
        assert_eq!(grant(&mut book, &pod, key("p", "one"), 1).unwrap(), ["a"]);
        assert_eq!(grant(&mut book, &pod, key("p", "two"), 1).unwrap(), ["b"]);
        assert!(grant(&mut book, &pod, key("p", "three"), 1).is_err());
        assert!(grant(&mut book, &pod, key("q", "main"), 1).is_err());
    }

    #[test]
    fn a_preference_counts_if_it_is_possible() {
        let texts = |list: &[&str]| list.iter().map(|id| (*id).to_owned()).collect::<Vec<_>>();
        let choice = Choice {
            own: texts(&["a"]),
            free: texts(&["b", "c"]),
            count: 2,
        };
        for (preferred, expected) in [
            (&["a", "c"][..], ["a", "c"]),
            (&["b", "c"][..], ["a", "b"]),
            (&["a", "x"][..], ["a", "b"]),
            (&["a"][..], ["a", "b"]),
            (&[][..], ["a", "b"]),
        ] {
            assert_eq!(choice.decide(&texts(preferred)), expected, "{preferred:?}");
        }
    }
}
