//! Code for objects of any kind: JSON and strategic merge patches, managed fields, CEL environments, cron schedules.
//!
//! No I/O and no clock. The counterpart of `k8s.io/apimachinery`.

pub mod configuration_file;
pub mod cron;
pub mod deadline;
pub mod expressions;
pub mod field_error;
pub mod fields;
pub mod hash;
pub mod json;
pub mod kind_info;
pub mod limits;
pub mod patch;
