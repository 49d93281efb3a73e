//! Publishes the pods with a network namespace of their own to everything that sets up networking for them.

use super::Driver;
use crate::agent::pods::PodState;
use crate::config::{AgentConfig, RuntimeChoice};
use std::collections::BTreeSet;
use std::net::IpAddr;
use tokio::sync::watch;
use trireme_network::PortScanner;
use trireme_network::local::{LocalPod, ObjectState};
use trireme_node_base::pod_spec::spec_of;
use trireme_runtime::SandboxState;

impl Driver {
    /// Tells the cluster from now on if pods cannot get addresses, and at which ports programs of the machine listen.
    pub(in crate::agent) fn report_network(&mut self, config: &AgentConfig) {
        self.readiness.network_file = config.connects_pods().then(|| self.context.layout.pod_network());
        // The ports of plain processes would count as the machine's.
        if config.runtime != RuntimeChoice::Process {
            let (addresses, node) = (self.context.node.addresses.clone(), self.node.clone());
            let (scanner, network) = (PortScanner::load(&config.data_dir), self.context.network.clone());
            let listing = crate::node::keep_ports_listed(scanner, network, addresses, config.tunnel_port(), node);
            self.session.spawn(trireme_task::boxed(listing));
        }
    }

    /// Gives pods a new sandbox from now on if `stranded` names their present one.
    pub(in crate::agent) fn replace_stranded(&mut self, stranded: watch::Receiver<BTreeSet<String>>) {
        self.stranded = stranded;
    }

    /// Marks the pods whose sandbox is stranded.
    pub(super) fn find_stranded(&mut self) {
        let stranded = self.stranded.borrow();
        for state in self.pods.values_mut() {
            let mut ids = state.observed.sandboxes.iter().map(|sandbox| &sandbox.id);
            let found = ids.find(|id| stranded.contains(*id)).cloned();
            if found != state.observed.stranded_sandbox {
                if found.is_some() {
                    tracing::warn!(pod = %state.identity, "a pod's address is outside the node's ranges; replacing its sandbox");
                }
                (state.observed.stranded_sandbox, state.is_dirty) = (found, true);
            }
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
    let mut sandboxes = state.observed.sandboxes.iter();
    let addresses = match sandboxes.rfind(|sandbox| !sandbox.addresses.is_empty()) {
        Some(sandbox) => sandbox.addresses.clone(),
        None => reported_addresses(state)?,
    };
    match &state.pod {
        Some(pod) if spec_of(pod).host_network => None,
        Some(pod) if state.is_assigned => Some(LocalPod::new(pod, addresses)),
        Some(pod) => Some(LocalPod {
            object: ObjectState::Removed,
            ..LocalPod::new(pod, addresses)
        }),
        None => Some(LocalPod {
            namespace: state.identity.namespace.clone(),
            name: state.identity.name.clone(),
            addresses,
            object: ObjectState::Unknown,
            ..LocalPod::default()
        }),
    }
}

/// Returns the addresses in the status of a pod that runs in a sandbox for which the runtime does not answer. It would lose its
/// policies otherwise.
fn reported_addresses(state: &PodState) -> Option<Vec<IpAddr>> {
    let is_ready = state
        .observed
        .sandboxes
        .iter()
        .any(|sandbox| sandbox.state == SandboxState::Ready);
    let status = state.observed.last_status.as_ref().filter(|_| is_ready)?;
    let addresses: Vec<IpAddr> = status.pod_ips.iter().filter_map(|own| own.ip.parse().ok()).collect();
    (!addresses.is_empty()).then_some(addresses)
}

#[cfg(test)]
#[test]
fn a_pod_counts_for_as_long_as_it_has_an_address() {
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_runtime::SandboxInfo;
    let object = |state: &PodState| local_pod(state).map(|pod| pod.object);
    let mut state = PodState::new(PodIdentity::default());
    state.observed.sandboxes.push(SandboxInfo {
        id: "1".to_owned(),
        pod: PodIdentity::default(),
        attempt: 0,
        state: SandboxState::NotReady,
        created_at: trireme_node_base::time::Moment::default(),
        addresses: vec!["10.1.2.3".parse().unwrap()],
    });
    assert_eq!(object(&state), Some(ObjectState::Unknown));
    state.take_object(trireme_proto::api::core::v1::Pod::default());
    assert_eq!(object(&state), Some(ObjectState::Removed));
    state.is_assigned = true;
    assert_eq!(object(&state), Some(ObjectState::Present));
    state.observed.sandboxes[0].addresses.clear();
    let reported = &mut state.observed.last_status.get_or_insert_default().pod_ips;
    reported.push(trireme_proto::api::core::v1::PodIp {
        ip: "10.1.2.3".to_owned(),
    });
    assert_eq!(object(&state), None);
    state.observed.sandboxes[0].state = SandboxState::Ready;
    assert_eq!(
        object(&state),
        Some(ObjectState::Present),
        "the runtime does not answer"
    );
}
