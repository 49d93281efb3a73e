//! Health of the control plane under the names of Kubernetes' components, for older tools.

use trireme_apimachinery::kind_info::{KindInfo, NameRule};
use trireme_proto::api::{
    core::v1::{ComponentCondition, ComponentStatus},
    meta::v1::{ObjectMeta, Time},
};

use crate::{columns::column, kind::Kind};

const COMPONENTS: [&str; 3] = ["controller-manager", "etcd-0", "scheduler"];
const HEALTHY: &str = "Healthy";
const MESSAGE: &str = "ok";

impl Kind for ComponentStatus {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "ComponentStatus",
        plural: "componentstatuses",
        singular: "componentstatus",
        short_names: &["cs"],
        categories: &[],
        namespaced: false,
        subresources: &[],
        columns: &[
            column("Status", "Health of the component."),
            column("Message", "Answer of the component."),
        ],
        selectable_fields: &[],
        name_rule: NameRule::DnsSubdomain,
    };

    fn cells(&self, _now: Time) -> Vec<String> {
        vec![HEALTHY.to_owned(), MESSAGE.to_owned()]
    }
}

/// Makes the object with a name, or all if it is empty. The leader is all components. Without its answer, a request fails.
pub fn component_statuses(name: &str) -> Vec<ComponentStatus> {
    let healthy = |component: &str| ComponentStatus {
        metadata: Some(ObjectMeta {
            name: component.to_owned(),
            ..ObjectMeta::default()
        }),
        conditions: vec![ComponentCondition {
            r#type: HEALTHY.to_owned(),
            status: "True".to_owned(),
            message: MESSAGE.to_owned(),
            ..ComponentCondition::default()
        }],
    };
    let all = COMPONENTS.into_iter();
    all.filter(|component| name.is_empty() || *component == name)
        .map(healthy)
        .collect()
}
