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
pub use process::ProcessMetrics;
pub use registry::{Collect, Registry};
pub use value::{Counter, Gauge, Histogram};
