//! Metrics in the text format of Prometheus.
//!
//! Each component has one struct of metrics and registers it once. Frequent events update relaxed atomics. Other values
//! are read when the metrics are collected.

mod etcd;
mod page;
mod process;
mod registry;
mod value;

pub use page::{Family, Kind, Page};
pub(crate) use process::ProcessMetrics;
pub(crate) use registry::{Collect, Registry};
pub(crate) use value::Gauge;
pub use value::{Counter, Histogram};
