//! Matches tolerations against taints.

use trireme_proto::api::{
    core::v1::{Taint, Toleration},
    resource::v1::{DeviceTaint, DeviceToleration},
};

/// Taint of a node that is not ready, as the node itself says, or not ready yet.
pub const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// Taint of a node that says nothing.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// True if the toleration matches the taint's effect, key and value.
pub(crate) fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    let effect = toleration.effect.is_empty() || toleration.effect == taint.effect;
    let key = toleration.key.is_empty() || toleration.key == taint.key;
    let value = match toleration.operator.as_str() {
        "Exists" => true,
        // An empty key stands for every key only together with `Exists`.
        "" | "Equal" => !toleration.key.is_empty() && toleration.value == taint.value,
        _ => false,
    };
    effect && key && value
}

/// True if one of the tolerations matches the taint.
pub fn any_tolerates(tolerations: &[Toleration], taint: &Taint) -> bool {
    tolerations.iter().any(|toleration| tolerates(toleration, taint))
}

/// Returns the seconds for which a node's `NoExecute` taint is tolerated, or `None` for no limit. The first matching toleration decides.
pub fn seconds(tolerations: &[Toleration], taint: &Taint) -> Option<i64> {
    let first = tolerations.iter().find(|toleration| tolerates(toleration, taint));
    first.map_or(Some(0), |toleration| toleration.toleration_seconds)
}

/// Does the same for a device's taint. There, a toleration without a limit decides, or else the shortest.
pub fn seconds_on_device(tolerations: &[Toleration], taint: &Taint) -> Option<i64> {
    let matching = tolerations.iter().filter(|toleration| tolerates(toleration, taint));
    matching
        .map(|toleration| toleration.toleration_seconds)
        .min()
        .unwrap_or(Some(0))
}

/// Converts a device's taint. The rules of nodes apply to it.
pub fn device_taint(taint: &DeviceTaint) -> Taint {
    Taint {
        key: taint.key.clone(),
        value: taint.value.clone(),
        effect: taint.effect.clone(),
        time_added: taint.time_added,
    }
}

/// Converts the tolerations of a request for devices.
pub fn device_tolerations(tolerations: &[DeviceToleration]) -> Vec<Toleration> {
    let convert = |toleration: &DeviceToleration| Toleration {
        key: toleration.key.clone(),
        operator: toleration.operator.clone(),
        value: toleration.value.clone(),
        effect: toleration.effect.clone(),
        toleration_seconds: toleration.toleration_seconds,
    };
    tolerations.iter().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use crate::facts::tolerations::*;

    #[test]
    fn matching() {
        let taint = Taint {
            key: "k".into(),
            value: "v".into(),
            effect: "NoSchedule".into(),
            ..Taint::default()
        };
        for (key, operator, value, effect, expected) in [
            ("k", "Equal", "v", "NoSchedule", true),
            ("k", "", "v", "", true),
            ("k", "Equal", "w", "NoSchedule", false),
            ("k", "Exists", "", "NoSchedule", true),
            ("k", "Exists", "", "NoExecute", false),
            ("", "Exists", "", "", true),
            ("", "Equal", "v", "", false),
            ("other", "Exists", "", "", false),
            ("k", "Near", "v", "", false),
        ] {
            let toleration = Toleration {
                key: key.into(),
                operator: operator.into(),
                value: value.into(),
                effect: effect.into(),
                ..Toleration::default()
            };
            assert_eq!(
                tolerates(&toleration, &taint),
                expected,
                "{key} {operator} {value} {effect}"
            );
        }
    }
}
