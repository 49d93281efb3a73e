//! Determines the verbs that a kind supports.

use trireme_apimachinery::kind_info::KindInfo;
use trireme_kinds::is_metrics;

/// Verbs of stored kinds, in Kubernetes' order.
const STORED: &[&str] = &[
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "update",
    "watch",
];

/// Verbs of stored kinds without `deletecollection`.
const STORED_ONE_BY_ONE: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];

/// Verbs of kinds that are not stored, such as reviews.
const ONLY_CREATED: &[&str] = &["create"];

/// Verbs of kinds that the servers measure.
const ONLY_READ: &[&str] = &["get", "list"];

/// True if objects of the kind are stored.
pub fn is_stored(info: &KindInfo) -> bool {
    let is_order = info.kind.ends_with("Review") || info.group.is_empty() && info.kind == "Binding";
    info.is_custom() || !(is_order || is_metrics(info))
}

/// Returns the verbs of the kind.
pub fn verbs(info: &KindInfo) -> &'static [&'static str] {
    match info {
        info if is_metrics(info) => ONLY_READ,
        info if !is_stored(info) => ONLY_CREATED,
        // Deleting all namespaces at once would be too dangerous.
        KindInfo {
            group: "",
            kind: "Namespace",
            ..
        } => STORED_ONE_BY_ONE,
        _ => STORED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_can_only_be_read() {
        for ops in trireme_kinds::metrics::METRICS {
            assert_eq!(verbs(ops.info()), ["get", "list"]);
        }
    }
}
