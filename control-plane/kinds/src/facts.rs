//! Facts about single objects: pure functions of one object, without decisions and without the `World`.

pub mod certificates;
pub mod conditions;
pub mod configuration;
pub mod device_claims;
pub mod endpoint_slices;
pub mod jobs;
pub mod node_selectors;
pub mod owners;
pub mod pods;
pub mod scheduling;
pub mod selectors;
pub mod static_pods;
pub mod storage;
pub mod times;
pub mod tolerations;
