//! Defaults and validation of pod specs, for pods and templates.

mod annotations;
mod claims;
pub(crate) mod defaults;
mod drivers;
mod environment;
mod ephemeral;
mod images;
mod life;
mod mounts;
mod place;
mod policies;
mod projected;
mod scheduling;
mod security;
mod tolerations;
mod validate;
mod validate_container;
mod validate_volume;
pub(crate) mod warnings;

pub(crate) use self::{
    annotations::{copy_app_armor, validate_changes as validate_annotation_changes},
    scheduling::node_selector as validate_node_selector,
    validate_volume::host_path as validate_host_path,
};
pub(crate) use self::{
    tolerations::validate as validate_tolerations,
    validate::{validate_pod, validate_template},
};
