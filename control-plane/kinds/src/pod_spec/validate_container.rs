//! Validates containers.

use std::collections::BTreeSet;

use trireme_apimachinery::field_error::FieldErrors;
use trireme_proto::api::core::v1::{Container, ContainerPort, ContainerResizePolicy};

use super::{
    environment,
    life::{self, port_number},
    mounts,
    place::{Owner, Place},
    security,
};
use crate::validation::{names, one_of, quantities, report};

/// Role of a container. It decides which fields are allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// Main container.
    Main,
    /// Init container, which terminates before the next one starts.
    Init,
    /// Sidecar, which starts before the main containers and keeps running.
    Sidecar,
}

impl Role {
    /// Returns the role of an init container.
    pub(super) fn of_init(container: &Container) -> Self {
        if container.restart_policy.as_deref() == Some("Always") {
            Self::Sidecar
        } else {
            Self::Init
        }
    }
}

/// Validates a container of any role. The path is that of the container.
pub(super) fn container(container: &Container, role: Role, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("name", |errors| match container.name.as_str() {
        "" => errors.required(""),
        name => report(name, names::dns_label(name), errors),
    });
    errors.field("image", |errors| match container.image.as_str() {
        "" => errors.required(""),
        // In a template, the image may be corrected before a pod is created.
        image if image.trim() != image && place.owner == Owner::Pod => {
            errors.invalid(image, "must not have leading or trailing whitespace");
        }
        _ => {}
    });
    errors.field("ports", |errors| {
        let on_host = place.spec.host_network && role == Role::Main;
        ports(&container.ports, on_host, place.owner, errors);
    });
    life::validate(container, role, place, errors);
    common(container, role, place, errors);
}

/// Validates fields that ephemeral containers have too.
pub(super) fn common(container: &Container, role: Role, place: &Place<'_>, errors: &mut FieldErrors) {
    errors.field("imagePullPolicy", |errors| {
        one_of(
            &container.image_pull_policy,
            &["Always", "IfNotPresent", "Never"],
            errors,
        );
    });
    errors.field("terminationMessagePolicy", |errors| {
        one_of(
            &container.termination_message_policy,
            &["File", "FallbackToLogsOnError"],
            errors,
        );
    });
    errors.field("env", |errors| environment::variables(&container.env, place, errors));
    errors.field("envFrom", |errors| environment::sources(&container.env_from, errors));
    mounts::validate(container, place, errors);
    if let Some(resources) = &container.resources {
        errors.field("resources", |errors| {
            quantities::requirements(resources, &place.claims, errors);
        });
    }
    errors.field("resizePolicy", |errors| {
        resize_policies(&container.resize_policy, role, &place.spec.restart_policy, errors);
    });
    if let Some(context) = &container.security_context {
        errors.field("securityContext", |errors| {
            security::of_container(context, place, errors);
        });
    }
}

fn ports(ports: &[ContainerPort], on_host: bool, owner: Owner, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, port) in ports.iter().enumerate() {
        errors.index(index, |errors| {
            if !port.name.is_empty() {
                errors.field("name", |errors| {
                    report(&port.name, names::port_name(&port.name), errors);
                    if !seen.insert(&port.name) {
                        errors.duplicate(&port.name);
                    }
                });
            }
            errors.field("containerPort", |errors| match port.container_port {
                0 => errors.required(""),
                number => port_number(number, errors),
            });
            errors.field("hostPort", |errors| match port.host_port {
                0 if !on_host || owner == Owner::Template => {}
                number if on_host && number != port.container_port => {
                    errors.invalid(number, "must match `containerPort` when `hostNetwork` is true");
                }
                number => port_number(number, errors),
            });
            errors.field("protocol", |errors| {
                one_of(&port.protocol, &["SCTP", "TCP", "UDP"], errors);
            });
            if !port.host_ip.is_empty() {
                errors.field("hostIP", |errors| {
                    report(&port.host_ip, names::ip_address(&port.host_ip), errors);
                });
            }
        });
    }
}

/// Validates resize policies. A container that never restarts cannot restart for a resize.
fn resize_policies(policies: &[ContainerResizePolicy], role: Role, pod_restarts: &str, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    for (index, policy) in policies.iter().enumerate() {
        errors.index(index, |errors| {
            errors.field("resourceName", |errors| {
                one_of(&policy.resource_name, &["cpu", "memory"], errors);
            });
            errors.field("restartPolicy", |errors| {
                one_of(&policy.restart_policy, &["NotRequired", "RestartContainer"], errors);
                if policy.restart_policy == "RestartContainer" && pod_restarts == "Never" && role != Role::Sidecar {
                    errors.invalid(
                        &policy.restart_policy,
                        "must be 'NotRequired' when `restartPolicy` is 'Never'",
                    );
                } else if policy.restart_policy == "RestartContainer" && role == Role::Init {
                    errors.invalid(
                        &policy.restart_policy,
                        "must be 'NotRequired' for init containers without restartPolicy=Always",
                    );
                }
            });
            if !seen.insert(&policy.resource_name) {
                errors.duplicate(&policy.resource_name);
            }
        });
    }
}
