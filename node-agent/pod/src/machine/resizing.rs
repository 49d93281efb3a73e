//! Decides when running containers get the CPU and memory that the node has granted.

use super::Machine;
use crate::resize::{Grant, Resized};
use crate::spec::resources;
use crate::{Operation, Scope, resize};
use trireme_node_base::pod_spec::{all_containers, spec_of};
use trireme_proto::api::core::v1::{Container, Pod};
use trireme_runtime::Resources;

impl Machine<'_> {
    /// Returns the change of all containers that can keep running meanwhile. Others are restarted one by one.
    pub(super) fn resize(&mut self, pod: &Pod) -> Option<Operation> {
        let observed = self.input.observed;
        let present_run = |name: &str| resize::present_run(&observed.containers, name);
        // A run that has ended needs no change.
        self.journal
            .outdated
            .retain(|name, outdated| present_run(name) == Some(outdated.attempt));
        if self.journal.outdated.is_empty() || observed.busy.contains(&Scope::Resources) {
            return None;
        }
        let failure = observed.failures.get(resize::FAILURE_KEY);
        if let Some(retry_at) = failure.map(|failure| failure.retry_at)
            && self.input.now.tick < retry_at
        {
            self.wake(retry_at);
            return None;
        }
        let spec = spec_of(pod);
        let of_pod = self.journal.outdated.get(resize::POD).map(|outdated| Resized {
            id: String::new(),
            name: resize::POD.to_owned(),
            has: outdated.has.clone(),
            gets: Grant::of(spec.resources.as_ref()),
            resources: Resources::default(),
        });
        let change = |container: &Container| {
            let outdated = self.journal.outdated.get(&container.name);
            // A container without a limit of its own has the pod's.
            if outdated.is_none() && of_pod.is_none() {
                return None;
            }
            let attempt = present_run(&container.name)?;
            let mut containers = observed.containers.iter();
            let info = containers.find(|info| info.name == container.name && info.attempt == attempt)?;
            let gets = Grant::of(container.resources.as_ref());
            let change = Resized {
                id: info.id.clone(),
                name: container.name.clone(),
                has: outdated.map_or_else(|| gets.clone(), |outdated| outdated.has.clone()),
                gets,
                resources: resources(self.input, pod, container),
            };
            (!resize::must_restart(&self.journal, container, info)).then_some(change)
        };
        let containers = all_containers(spec);
        let mut changes: Vec<Resized> = containers.filter_map(change).collect();
        changes.extend(of_pod);
        (!changes.is_empty()).then_some(Operation::Resize(changes))
    }
}
