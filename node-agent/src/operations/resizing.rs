//! Changes CPU and memory of running containers.

use super::{OperationContext, Order, OrderFailure, failure, of_runtime};
use trireme_node_base::pod_spec::spec_of;
use trireme_pod::resize;
use trireme_pod::resize::Resized;

/// Reason of a failed change.
const REASON: &str = "ResizeError";

impl OperationContext {
    /// Changes containers within the pod's control group, which has the larger of both limits meanwhile.
    pub(super) async fn resize(&self, order: &Order, changes: &[Resized]) -> Result<(), OrderFailure> {
        self.check_memory(changes).await?;
        let Some(pod) = &order.pod else { return Ok(()) };
        let (uid, after) = (&order.identity.uid, spec_of(pod));
        let of_group = |error: std::io::Error| failure(REASON, error.to_string());
        if let Some(groups) = &self.groups {
            let mut before = after.clone();
            let has = changes.iter().map(|change| (change.name.clone(), change.has.clone()));
            resize::put(&has.collect(), &mut before);
            groups.widen(uid, [&before, after]).await.map_err(of_group)?;
        }
        for change in changes.iter().filter(|change| !change.id.is_empty()) {
            let changed = self.runtime.update_container(&change.id, &change.resources).await;
            changed.map_err(of_runtime(REASON))?;
        }
        match &self.groups {
            Some(groups) => groups.make(uid, after).await.map_err(of_group),
            None => Ok(()),
        }
    }

    /// Brings the pod's control group up to date before a container starts. One that was stopped during a resize gets its
    /// resources only now.
    pub(super) async fn update_group(&self, order: &Order) -> std::io::Result<()> {
        let (Some(groups), Some(pod)) = (&self.groups, &order.pod) else {
            return Ok(());
        };
        // A pod in its first generation was never resized.
        if pod.metadata.as_ref().is_some_and(|meta| meta.generation == 1) {
            return Ok(());
        }
        let (uid, after) = (&order.identity.uid, spec_of(pod));
        if order.outdated.is_empty() {
            return groups.make(uid, after).await;
        }
        let mut before = after.clone();
        resize::put(&order.outdated, &mut before);
        groups.widen(uid, [&before, after]).await
    }

    /// Refuses a memory limit that a container or the pod exceeds already, because the kernel would end a container.
    async fn check_memory(&self, changes: &[Resized]) -> Result<(), OrderFailure> {
        let mut problems = Vec::new();
        for change in changes {
            let Some(limit) = change.gets.memory_limit_bytes() else {
                continue;
            };
            if change.has.memory_limit_bytes().is_some_and(|present| present <= limit) {
                continue;
            }
            let what = match change.name.as_str() {
                resize::POD => "pod".to_owned(),
                name => format!("container {name:?}"),
            };
            match self.memory_used(change, changes).await {
                Some(used) if i128::from(used) < limit => {}
                Some(used) => problems.push(format!(
                    "attempting to set {what} memory limit ({limit}) below current usage ({used})"
                )),
                None => problems.push(format!("missing {what} memory usage")),
            }
        }
        let text = match problems.as_slice() {
            [] => return Ok(()),
            [only] => only.clone(),
            several => format!("[{}]", several.join(", ")),
        };
        Err(failure(REASON, format!("cannot decrease memory limits: {text}")))
    }

    /// Returns what a container uses, or all that change if it is the pod's own change.
    async fn memory_used(&self, change: &Resized, changes: &[Resized]) -> Option<u64> {
        let is_counted =
            |other: &&Resized| !other.id.is_empty() && (change.name == resize::POD || other.id == change.id);
        let mut used = 0;
        for container in changes.iter().filter(is_counted) {
            used += trireme_stats::memory_of(self.runtime.as_ref(), &container.id).await?;
        }
        Some(used)
    }
}
