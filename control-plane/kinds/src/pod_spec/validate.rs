//! Validates a whole pod spec.
//!
//! Parts of the spec are validated in their own files, and rules between them here.

use std::collections::BTreeSet;

use trireme_apimachinery::{field_error::FieldErrors, limits};
use trireme_proto::api::{
    core::v1::{Container, Pod, PodSpec, PodTemplateSpec},
    meta::v1::ObjectMeta,
};

use super::{
    annotations, claims, ephemeral, mounts,
    place::{Owner, Place},
    policies, scheduling, security, tolerations,
    validate_container::{self, Role},
    validate_volume,
};
use crate::{
    facts::configuration::references_of,
    kind::metadata_of,
    validation::{labels, metadata},
};

/// Validates a pod.
pub(crate) fn validate_pod(pod: &Pod, errors: &mut FieldErrors) {
    let spec = pod.spec.clone().unwrap_or_default();
    let meta = metadata_of(pod);
    errors.field("metadata.annotations", |errors| {
        annotations::validate(&meta.annotations, &spec, errors);
    });
    errors.field("spec", |errors| {
        validate(&spec, meta, Owner::Pod, errors);
        let (count, most) = (references_of(pod).len(), limits::POD_CONFIGURATIONS);
        if count > most {
            errors.forbidden(format_args!(
                "{count} ConfigMaps and Secrets: must name at most {most} together"
            ));
        }
        let place = Place::new(&spec, Owner::Pod);
        errors.field("ephemeralContainers", |errors| {
            for (index, container) in spec.ephemeral_containers.iter().enumerate() {
                let common = container.ephemeral_container_common.clone().unwrap_or_default();
                let container = ephemeral::as_container(common);
                errors.index(index, |errors| {
                    validate_container::common(&container, Role::Main, &place, errors);
                });
            }
        });
    });
}

/// Validates a pod template. The path is that of the template.
pub(crate) fn validate_template(template: &PodTemplateSpec, errors: &mut FieldErrors) {
    let meta = template.metadata.clone().unwrap_or_default();
    let spec = template.spec.clone().unwrap_or_default();
    errors.field("metadata", |errors| {
        errors.field("labels", |errors| labels::labels(&meta.labels, errors));
        errors.field("annotations", |errors| {
            metadata::annotations(&meta.annotations, errors);
            annotations::validate(&meta.annotations, &spec, errors);
        });
    });
    errors.field("spec", |errors| {
        validate(&spec, &ObjectMeta::default(), Owner::Template, errors);
        if !spec.ephemeral_containers.is_empty() {
            errors.field("ephemeralContainers", |errors| {
                errors.forbidden("ephemeral containers not allowed in pod template");
            });
        }
    });
}

/// Validates a spec. The path is that of the spec. `meta` is the pod's metadata, if it exists already.
fn validate(spec: &PodSpec, meta: &ObjectMeta, owner: Owner, errors: &mut FieldErrors) {
    let place = Place::new(spec, owner);
    errors.field("volumes", |errors| {
        mounts::validate_total(spec, errors);
        validate_volume::volumes(&spec.volumes, &meta.name, owner, errors);
    });
    containers(spec, &place, errors);
    policies::validate(spec, owner, errors);
    policies::references(spec, errors);
    security::of_pod(spec, errors);
    claims::validate(spec, &place, errors);
    errors.field("nodeSelector", |errors| labels::labels(&spec.node_selector, errors));
    errors.field("tolerations", |errors| {
        scheduling::size(&spec.tolerations, errors);
        tolerations::validate(&spec.tolerations, errors);
    });
    if let Some(affinity) = &spec.affinity {
        errors.field("affinity", |errors| scheduling::affinity(affinity, errors));
    }
    errors.field("topologySpreadConstraints", |errors| {
        scheduling::spread(&spec.topology_spread_constraints, errors);
    });
    host_ports(spec, errors);
}

fn containers(spec: &PodSpec, place: &Place<'_>, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    let mut list = |containers: &[Container], role_of: fn(&Container) -> Role, errors: &mut FieldErrors| {
        for (index, container) in containers.iter().enumerate() {
            errors.index(index, |errors| {
                validate_container::container(container, role_of(container), place, errors);
                if !container.name.is_empty() && !seen.insert(container.name.clone()) {
                    errors.field("name", |errors| errors.duplicate(&container.name));
                }
            });
        }
    };
    errors.field("containers", |errors| {
        if spec.containers.is_empty() {
            errors.required("");
        }
        let count = spec.containers.len() + spec.init_containers.len() + spec.ephemeral_containers.len();
        let most = limits::POD_CONTAINERS;
        if count > most {
            errors.forbidden(format_args!(
                "{count} containers of all types: must have at most {most} together"
            ));
        }
        list(&spec.containers, |_| Role::Main, errors);
    });
    errors.field("initContainers", |errors| {
        list(&spec.init_containers, Role::of_init, errors);
    });
}

/// Checks that no host port is used twice with the same address and protocol.
fn host_ports(spec: &PodSpec, errors: &mut FieldErrors) {
    let mut taken = BTreeSet::new();
    errors.field("containers", |errors| {
        for (index, container) in spec.containers.iter().enumerate() {
            for (port_index, port) in container.ports.iter().enumerate() {
                let place = format!("{}/{}/{}", port.protocol, port.host_ip, port.host_port);
                if port.host_port != 0 && !taken.insert(place.clone()) {
                    errors.index(index, |errors| {
                        errors.field("ports", |errors| {
                            errors.index(port_index, |errors| {
                                errors.field("hostPort", |errors| errors.duplicate(&place));
                            });
                        });
                    });
                }
            }
        }
    });
}
