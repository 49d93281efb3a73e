//! Refuses the resize of a pod beyond the size of its node, as Kubernetes' plugin `PodResizeValidator` does.

use trireme_auth::{Permit, Subresource};
use trireme_base::status::{ApiError, Cause};
use trireme_kinds::{facts::pods, object::Object, pod::resources::pod_totals};
use trireme_kv::Consistency;
use trireme_proto::{api::core::v1::Pod, quantity::Amount};

use super::Registry;

impl Registry {
    /// Refuses a resize to requests that the empty node could not meet. If the node's size is unknown, its agent decides.
    pub(super) async fn require_feasible_resize(
        &self,
        permit: &Permit,
        old: &dyn Object,
        new: &dyn Object,
    ) -> Result<(), ApiError> {
        let is_resize = permit
            .request_info()
            .is_some_and(|info| info.subresource() == Subresource::Resize);
        let (true, Some(old), Some(pod)) = (is_resize, old.downcast_ref::<Pod>(), new.downcast_ref::<Pod>()) else {
            return Ok(());
        };
        let requests = pod_totals(pod).requests;
        if !pods::is_bound(pod) || requests == pod_totals(old).requests {
            return Ok(());
        }
        let node = self
            .read_node(&pods::spec(pod).node_name, Consistency::Linearizable)
            .await?;
        let allocatable = node.and_then(|node| node.status).unwrap_or_default().allocatable;
        let shortage = |name: &str, number: fn(&Amount) -> i64| {
            let (asked, size) = (
                number(requests.get(name)?),
                number(&allocatable.get(name)?.amount().ok()?),
            );
            (asked > size).then(|| format!("{name}, requested: {asked}, allocatable: {size}"))
        };
        let shortages = [shortage("cpu", Amount::milli_value), shortage("memory", Amount::value)];
        let shortages: Vec<String> = shortages.into_iter().flatten().collect();
        if shortages.is_empty() {
            return Ok(());
        }
        let why = format!(
            "node didn't have enough allocatable resources: {}",
            shortages.join("; ")
        );
        Err(
            ApiError::forbidden_object(new.info(), &new.metadata().name, why).cause(Cause {
                reason: "NodeCapacity".to_owned(),
                field: String::new(),
                message: String::new(),
            }),
        )
    }
}
