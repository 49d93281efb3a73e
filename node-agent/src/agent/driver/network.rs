//! Publishes the pods with a network namespace of their own to everything that sets up networking for them.

use super::Driver;
use crate::agent::pods::PodState;
use crate::config::{AgentConfig, RuntimeChoice};
use crate::network::local::LocalPod;
use crate::pod::spec::spec_of;
use crate::runtime::SandboxState;

impl Driver {
    /// Tells the cluster from now on at which ports programs of the machine listen. Those of plain processes would be among them.
    pub(in crate::agent) fn report_ports(&mut self, config: &AgentConfig) {
        if config.runtime != RuntimeChoice::Process {
            let (addresses, node) = (self.context.node.addresses.clone(), self.node.clone());
            self.session
                .spawn(crate::node::keep_ports_listed(addresses, config.tunnel_port(), node));
        }
    }

    /// Tells the network of pods that got or lost their addresses, if a list or the cluster brought something new.
    pub(super) fn publish_local_pods_if_due(&mut self) {
        // Plain processes have addresses of the machine itself.
        if !std::mem::take(&mut self.are_local_pods_stale) || !self.context.node.isolates_files() {
            return;
        }
        let pods = self
            .pods
            .iter()
            .filter_map(|(uid, state)| Some((uid.clone(), local_pod(state)?)));
        self.context.local_pods.replace(pods.collect());
        if self.world.is_complete && self.list_taken > 0 {
            self.context.local_pods.mark_complete();
        }
    }
}

/// The pod as the network needs it; `None` without addresses of its own.
fn local_pod(state: &PodState) -> Option<LocalPod> {
    let pod = state.pod.as_ref()?;
    let spec = spec_of(pod);
    let mut sandboxes = state.observed.sandboxes.iter();
    let sandbox = sandboxes.rfind(|sandbox| sandbox.state == SandboxState::Ready)?;
    if spec.host_network || sandbox.addresses.is_empty() {
        return None;
    }
    Some(LocalPod::new(pod, sandbox.addresses.clone()))
}
