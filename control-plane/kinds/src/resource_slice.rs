//! ResourceSlices: devices that a driver offers, and the nodes that reach them.

use std::collections::BTreeSet;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
    limits::{DEVICE_ATTRIBUTE_BYTES, DEVICE_ATTRIBUTES, DEVICES_PER_SLICE, DNS_SUBDOMAIN_BYTES},
};
use trireme_proto::api::{
    meta::v1::Time,
    resource::v1::{Device, DeviceAttribute, ResourceSlice, ResourceSliceSpec},
};

use super::{
    bump_generation,
    columns::{AGE, UNKNOWN, age, column},
    first_generation, pod_spec,
    volumes::driver_name,
};
use crate::{
    kind::{Kind, metadata_of},
    validation::{names, one_of, quantities, report, unchanged},
};

const ONE_SELECTION: &str =
    "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";

impl Kind for ResourceSlice {
    const INFO: KindInfo = KindInfo {
        group: "resource.k8s.io",
        version: "v1",
        kind: "ResourceSlice",
        plural: "resourceslices",
        singular: "resourceslice",
        short_names: &[],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[
            column("Node", "The node that has the devices."),
            column("Driver", "The driver."),
            column("Pool", "The pool of the devices."),
            AGE,
        ],
        selectable_fields: &["spec.driver", "spec.nodeName"],
        name_rule: NameRule::DnsSubdomain,
    };

    fn set_defaults(&mut self) {
        self.spec.get_or_insert_default().pool.get_or_insert_default();
    }

    fn prepare_create(&mut self) {
        first_generation(&mut self.metadata);
    }

    fn prepare_update(&mut self, old: &Self) {
        bump_generation(&mut self.metadata, self.spec != old.spec);
    }

    fn stamp(&mut self, _old: Option<&Self>, now: Time) {
        for device in &mut self.spec.get_or_insert_default().devices {
            for taint in &mut device.taints {
                taint.time_added.get_or_insert(now);
            }
        }
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.field("spec", |errors| validate_spec(&spec, errors));
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.spec.clone().unwrap_or_default(),
            old.spec.clone().unwrap_or_default(),
        );
        errors.field("spec", |errors| {
            errors.field("driver", |errors| unchanged(&new.driver, &old.driver, errors));
            errors.field("nodeName", |errors| unchanged(&new.node_name, &old.node_name, errors));
            errors.field("pool", |errors| {
                let name = |spec: &ResourceSliceSpec| spec.pool.clone().unwrap_or_default().name;
                errors.field("name", |errors| unchanged(&name(&new), &name(&old), errors));
            });
        });
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        vec![
            spec.node_name.unwrap_or_else(|| UNKNOWN.into()),
            spec.driver,
            spec.pool.unwrap_or_default().name,
            age(metadata_of(self), now),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let spec = self.spec.as_ref();
        match path {
            "spec.driver" => Some(spec.map(|spec| spec.driver.clone()).unwrap_or_default()),
            "spec.nodeName" => Some(spec.and_then(|spec| spec.node_name.clone()).unwrap_or_default()),
            _ => None,
        }
    }
}

fn validate_spec(spec: &ResourceSliceSpec, errors: &mut FieldErrors) {
    errors.field("driver", |errors| driver_name(&spec.driver, errors));
    let pool = spec.pool.clone().unwrap_or_default();
    errors.field("pool", |errors| {
        errors.field("name", |errors| match pool.name.as_str() {
            "" => errors.required(""),
            name if name.len() > DNS_SUBDOMAIN_BYTES => errors.too_long(DNS_SUBDOMAIN_BYTES),
            name => name
                .split('/')
                .for_each(|part| report(name, names::dns_subdomain(part), errors)),
        });
        errors.field("resourceSliceCount", |errors| {
            if pool.resource_slice_count <= 0 {
                errors.invalid(pool.resource_slice_count, "must be greater than zero");
            }
        });
        errors.field("generation", |errors| {
            if pool.generation < 0 {
                errors.invalid(pool.generation, "must be greater than or equal to zero");
            }
        });
    });
    let selections = [
        spec.node_name.is_some(),
        spec.node_selector.is_some(),
        spec.all_nodes == Some(true),
        spec.per_device_node_selection == Some(true),
    ];
    match selections.into_iter().filter(|is_set| *is_set).count() {
        0 => errors.required(ONE_SELECTION),
        1 => {}
        _ => errors.invalid_unshown(ONE_SELECTION),
    }
    if let Some(selector) = &spec.node_selector {
        errors.field("nodeSelector", |errors| {
            pod_spec::validate_node_selector(selector, errors);
        });
    }
    if !spec.devices.is_empty() && !spec.shared_counters.is_empty() {
        errors.invalid_unshown("only one of `devices` and `sharedCounters` may be set");
    }
    errors.field("devices", |errors| {
        if spec.devices.len() > DEVICES_PER_SLICE {
            errors.too_many(spec.devices.len(), DEVICES_PER_SLICE);
        }
        let mut seen = BTreeSet::new();
        for (index, device) in spec.devices.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("name", |errors| {
                    report(&device.name, names::dns_label(&device.name), errors);
                    if !seen.insert(&device.name) {
                        errors.duplicate(&device.name);
                    }
                });
                validate_device(device, errors);
            });
        }
    });
}

fn validate_device(device: &Device, errors: &mut FieldErrors) {
    let count = device.attributes.len() + device.capacity.len();
    if count > DEVICE_ATTRIBUTES {
        errors.too_many(count, DEVICE_ATTRIBUTES);
    }
    errors.field("attributes", |errors| {
        for (name, attribute) in &device.attributes {
            errors.index(name, |errors| validate_attribute(attribute, errors));
        }
    });
    errors.field("capacity", |errors| {
        for (name, capacity) in &device.capacity {
            errors.index(name, |errors| {
                errors.field("value", |errors| match &capacity.value {
                    None => errors.required(""),
                    Some(value) => quantities::not_negative(value, errors),
                });
            });
        }
    });
    errors.field("taints", |errors| {
        for (index, taint) in device.taints.iter().enumerate() {
            errors.index(index, |errors| {
                errors.field("key", |errors| {
                    report(&taint.key, names::qualified_name(&taint.key), errors);
                });
                errors.field("effect", |errors| {
                    one_of(&taint.effect, &["NoExecute", "NoSchedule", "None"], errors);
                });
            });
        }
    });
}

fn validate_attribute(attribute: &DeviceAttribute, errors: &mut FieldErrors) {
    let values = [
        attribute.int.is_some(),
        attribute.bool.is_some(),
        attribute.string.is_some(),
        attribute.version.is_some(),
        !attribute.ints.is_empty(),
        !attribute.bools.is_empty(),
        !attribute.strings.is_empty(),
        !attribute.versions.is_empty(),
    ];
    match values.into_iter().filter(|is_set| *is_set).count() {
        0 => errors.required("exactly one value must be specified"),
        1 => {}
        _ => errors.invalid_unshown("exactly one value must be specified"),
    }
    let texts = attribute.string.iter().chain(&attribute.version);
    let mut texts = texts.chain(&attribute.strings).chain(&attribute.versions);
    if texts.any(|text| text.len() > DEVICE_ATTRIBUTE_BYTES) {
        errors.too_long(DEVICE_ATTRIBUTE_BYTES);
    }
}
