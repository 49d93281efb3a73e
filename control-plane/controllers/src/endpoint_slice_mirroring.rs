//! Copies Endpoints that users write to EndpointSlices, for Services without a selector: everything else reads only slices.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use trireme_apimachinery::limits::{ENDPOINTS_PER_SLICE, WRITES_PER_RECONCILE};
use trireme_kinds::{
    facts::{
        endpoint_slices::{MANAGED_BY, SERVICE_NAME, SKIP_MIRROR},
        owners,
    },
    kind::metadata_of,
    object::ObjectKey,
};
use trireme_proto::api::{
    core::v1::{EndpointAddress, EndpointPort, Endpoints, Service},
    discovery::v1::{Endpoint, EndpointConditions, EndpointSlice},
    meta::v1::ObjectMeta,
};
use trireme_world::{
    Change, World,
    controller::{Context, Controller, EventRecord, EventType, Outcome, Write},
};

use super::{
    endpoint_slice::{
        endpoints::{Group, Port},
        packing::group_of,
    },
    endpoints::LEADER,
    names,
    ownership::most_copies,
};

/// This controller, in the label of the slices that it writes.
const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Annotations that say something of the Endpoints object only.
const OWN_ANNOTATIONS: [&str; 2] = [
    "endpoints.kubernetes.io/last-change-trigger-time",
    "kubectl.kubernetes.io/last-applied-configuration",
];

/// Controller of the slices that mirror Endpoints.
pub(crate) struct EndpointSliceMirroring;

/// The endpoints of each slice.
type Wanted = BTreeMap<Group, Vec<Endpoint>>;

impl Controller for EndpointSliceMirroring {
    fn name(&self) -> &'static str {
        "endpointslice-mirroring-controller"
    }

    fn keys_for(&self, change: &Change, world: &World, keys: &mut BTreeSet<ObjectKey>) {
        if change.of::<Service>().is_some() {
            keys.insert(change.key.clone());
        } else if change.of::<Endpoints>().is_some() {
            if !world.get::<Service>(&change.key).is_some_and(has_selector) {
                keys.insert(change.key.clone());
            }
        } else if let Some((old, new)) = change.of::<EndpointSlice>() {
            keys.extend([old, new].into_iter().flatten().filter_map(mirrored_by));
        }
    }

    fn all_keys(&self, world: &World) -> BTreeSet<ObjectKey> {
        let copies = world.list::<EndpointSlice>("").filter_map(mirrored_by);
        world.list::<Endpoints>("").map(owners::key_of).chain(copies).collect()
    }

    fn reconcile(&self, world: &World, key: &ObjectKey, context: &Context) -> Outcome {
        let source = world.get::<Endpoints>(key).filter(|endpoints| is_mirrored(endpoints));
        let source = source.filter(|_| {
            let service = world.get::<Service>(key);
            service.is_some_and(|service| !has_selector(service))
        });
        let (mut wanted, skipped) = source.map(wanted).unwrap_or_default();
        let copies = world.with_labels::<EndpointSlice>(&key.namespace, &[(SERVICE_NAME, &key.name)]);
        let is_copy =
            |slice: &&EndpointSlice| mirrored_by(slice).as_ref() == Some(key) && !owners::is_terminating(*slice);
        let mut writes = Vec::new();
        // Each slice gets the labels and annotations of its source.
        let most = source.map_or(WRITES_PER_RECONCILE, |source| most_copies(metadata_of(source)));
        for slice in copies.into_iter().filter(is_copy) {
            if writes.len() >= most {
                break;
            }
            match (wanted.remove(&group_of(slice)), source) {
                (Some(endpoints), Some(source)) => {
                    let mut changed = slice.clone();
                    changed.endpoints = endpoints;
                    describe(changed.metadata.get_or_insert_default(), source);
                    if changed != *slice {
                        writes.push(Write::Update(Box::new(changed)));
                    }
                }
                _ => writes.push(Write::delete_any_version(slice)),
            }
        }
        if let Some(source) = source.filter(|_| !world.is_namespace_closed(&key.namespace)) {
            let new = wanted.into_iter().zip(0..).take(most - writes.len());
            writes.extend(new.map(|(wanted, index)| create(source, wanted, (context.seed, index))));
        }
        let mut events = Vec::new();
        if let Some(source) = source.filter(|_| skipped > 0 && !writes.is_empty()) {
            let message = format!(
                "A max of {ENDPOINTS_PER_SLICE} addresses can be mirrored to EndpointSlices per Endpoints subset. \
                 {skipped} addresses were skipped"
            );
            events.push(EventRecord::about(
                source,
                EventType::Warning,
                "TooManyAddressesToMirror",
                message,
            ));
        }
        Outcome {
            writes,
            events,
            ..Outcome::default()
        }
    }
}

fn has_selector(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| !spec.selector.is_empty())
}

fn is_mirrored(endpoints: &Endpoints) -> bool {
    let meta = metadata_of(endpoints);
    let is_excluded = meta.labels.get(SKIP_MIRROR).is_some_and(|value| value == "true");
    !is_excluded && !meta.annotations.contains_key(LEADER) && !owners::is_terminating(endpoints)
}

/// The Endpoints that a slice mirrors; `None` for other slices.
fn mirrored_by(slice: &EndpointSlice) -> Option<ObjectKey> {
    let meta = metadata_of(slice);
    meta.labels.get(MANAGED_BY).filter(|manager| *manager == MANAGER)?;
    let name = meta.labels.get(SERVICE_NAME)?;
    Some(ObjectKey::new(meta.namespace.as_str(), name.as_str()))
}

/// Returns the wanted slices, and how many addresses have no place in them.
fn wanted(endpoints: &Endpoints) -> (Wanted, usize) {
    let (mut wanted, mut skipped) = (Wanted::new(), 0);
    for subset in &endpoints.subsets {
        let ports: Vec<Port> = subset.ports.iter().map(port).collect();
        let ready = subset.addresses.iter().map(|address| (address, true));
        let others = subset.not_ready_addresses.iter().map(|address| (address, false));
        let mut by_family: BTreeMap<&str, Vec<Endpoint>> = BTreeMap::new();
        for (address, is_ready) in ready.chain(others) {
            let Ok(ip) = address.ip.parse::<IpAddr>() else { continue };
            let family = if ip.is_ipv4() { "IPv4" } else { "IPv6" };
            by_family.entry(family).or_default().push(endpoint(address, is_ready));
        }
        for (family, found) in by_family {
            let group = Group {
                address_type: family.to_owned(),
                ports: ports.clone(),
            };
            let list = wanted.entry(group).or_default();
            list.extend(found);
            skipped += list.len().saturating_sub(ENDPOINTS_PER_SLICE);
            list.truncate(ENDPOINTS_PER_SLICE);
        }
    }
    (wanted, skipped)
}

fn port(port: &EndpointPort) -> Port {
    Port::new(&port.name, &port.protocol, port.port, port.app_protocol.clone())
}

fn endpoint(address: &EndpointAddress, is_ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(is_ready),
            ..EndpointConditions::default()
        }),
        hostname: Some(address.hostname.clone()).filter(|hostname| !hostname.is_empty()),
        target_ref: address.target_ref.clone(),
        node_name: address.node_name.clone(),
        ..Endpoint::default()
    }
}

fn create(source: &Endpoints, (group, endpoints): (Group, Vec<Endpoint>), (seed, index): (u64, u64)) -> Write {
    let prefix = format!("{}-", metadata_of(source).name);
    let mut meta = ObjectMeta {
        namespace: metadata_of(source).namespace.clone(),
        name: names::generate(&prefix, seed, index, |_| false),
        generate_name: prefix,
        ..ObjectMeta::default()
    };
    describe(&mut meta, source);
    Write::Create(Box::new(EndpointSlice {
        metadata: Some(meta),
        address_type: group.address_type,
        endpoints,
        ports: group.ports.into_iter().map(Port::into_endpoint_port).collect(),
    }))
}

/// Sets labels, annotations and owner of a slice: those of its source, and what ties it to the source.
fn describe(meta: &mut ObjectMeta, source: &Endpoints) {
    let source_meta = metadata_of(source);
    meta.labels.clone_from(&source_meta.labels);
    meta.labels.insert(SERVICE_NAME.to_owned(), source_meta.name.clone());
    meta.labels.insert(MANAGED_BY.to_owned(), MANAGER.to_owned());
    meta.annotations.clone_from(&source_meta.annotations);
    meta.annotations
        .retain(|name, _| !OWN_ANNOTATIONS.contains(&name.as_str()));
    meta.owner_references = vec![owners::controller_reference(source)];
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use trireme_kinds::testing::mk_service;
    use trireme_proto::json::decode_value;

    use super::*;
    use crate::harness::Harness;

    fn endpoints(subsets: &Value) -> Endpoints {
        let json = json!({"metadata": {"namespace": "default", "name": "web", "labels": {"tier": "back"}},
            "subsets": subsets});
        decode_value(&json).expect("endpoints").value
    }

    fn cluster(subsets: &Value) -> Harness {
        let mut harness = Harness::with(vec![Box::new(EndpointSliceMirroring)], 1);
        let mut service = mk_service("default", "web");
        service.spec.as_mut().unwrap().selector.clear();
        harness.create(service);
        harness.create(endpoints(subsets));
        harness.settle();
        harness
    }

    /// Family, port, and addresses with their readiness of each slice.
    fn slices(harness: &Harness) -> BTreeSet<String> {
        let slices = harness.list::<EndpointSlice>().into_iter().map(|slice| {
            let endpoints = slice.endpoints.iter();
            let endpoints: Vec<String> = endpoints
                .map(|endpoint| {
                    format!(
                        "{} {:?}",
                        endpoint.addresses[0],
                        endpoint.conditions.unwrap().ready.unwrap()
                    )
                })
                .collect();
            format!(
                "{} {:?}: {}",
                slice.address_type,
                slice.ports[0].port.unwrap(),
                endpoints.join(", ")
            )
        });
        slices.collect()
    }

    #[test]
    fn slices_follow_hand_made_endpoints() {
        let mut harness = cluster(&json!([
            {"addresses": [{"ip": "10.1.2.3"}, {"ip": "fd00::1"}], "notReadyAddresses": [{"ip": "10.1.2.4"}],
                "ports": [{"port": 80}]},
            {"addresses": [{"ip": "10.1.2.3"}], "ports": [{"port": 81}]}]));
        let expected = [
            "IPv4 80: 10.1.2.3 true, 10.1.2.4 false",
            "IPv4 81: 10.1.2.3 true",
            "IPv6 80: fd00::1 true",
        ];
        assert_eq!(slices(&harness), expected.map(str::to_owned).into());
        let slice = harness.list::<EndpointSlice>()[0];
        let meta = metadata_of(slice);
        assert_eq!(
            (meta.labels[SERVICE_NAME].as_str(), meta.labels["tier"].as_str()),
            ("web", "back")
        );
        assert_eq!(meta.owner_references[0].kind, "Endpoints");

        harness.change::<Endpoints>("default", "web", |endpoints| {
            endpoints.subsets.truncate(1);
            endpoints.subsets[0].addresses.truncate(1);
            endpoints.subsets[0].addresses[0].ip = "10.2.3.4".into();
        });
        harness.settle();
        assert_eq!(
            slices(&harness),
            ["IPv4 80: 10.2.3.4 true, 10.1.2.4 false".to_owned()].into()
        );
        let revision = harness.store.revision();
        harness.full_pass();
        harness.settle();
        assert_eq!(harness.store.revision(), revision, "I8: nothing more to write");

        harness.delete::<Endpoints>("default", "web", None);
        harness.settle();
        assert!(slices(&harness).is_empty());
    }

    type Change = fn(&mut Harness);

    #[test]
    fn some_endpoints_have_no_copy() {
        let subsets = json!([{"addresses": [{"ip": "10.1.2.3"}], "ports": [{"port": 80}]}]);
        let changes: [(&str, Change); 4] = [
            ("a selector", |harness| {
                harness.change::<Service>("default", "web", |service| {
                    let spec = service.spec.as_mut().unwrap();
                    spec.selector.insert("app".into(), "web".into());
                });
            }),
            ("no service", |harness| {
                harness.delete::<Service>("default", "web", None);
            }),
            ("the label", |harness| {
                harness.change::<Endpoints>("default", "web", |endpoints| {
                    let labels = &mut endpoints.metadata.as_mut().unwrap().labels;
                    labels.insert(SKIP_MIRROR.into(), "true".into());
                });
            }),
            ("a lock", |harness| {
                harness.change::<Endpoints>("default", "web", |endpoints| {
                    let annotations = &mut endpoints.metadata.as_mut().unwrap().annotations;
                    annotations.insert(LEADER.into(), "{}".into());
                });
            }),
        ];
        for (what, change) in changes {
            let mut harness = cluster(&subsets);
            assert_eq!(slices(&harness).len(), 1);
            change(&mut harness);
            harness.settle();
            assert!(slices(&harness).is_empty(), "{what}");
        }
    }

    #[test]
    fn a_slice_holds_a_limited_number_of_addresses() {
        let addresses: Vec<Value> = (0..=ENDPOINTS_PER_SLICE)
            .map(|index| json!({"ip": format!("10.1.{}.{}", index / 250, index % 250)}))
            .collect();
        let harness = cluster(&json!([{"addresses": addresses, "ports": [{"port": 80}]}]));
        assert_eq!(harness.list::<EndpointSlice>()[0].endpoints.len(), ENDPOINTS_PER_SLICE);
        let messages = harness.messages("TooManyAddressesToMirror");
        assert!(messages[0].ends_with("1 addresses were skipped"), "{messages:?}");
    }
}
