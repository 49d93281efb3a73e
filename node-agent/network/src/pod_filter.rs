//! Keeps the kernel's table for this agent's pods as the plan wants it, and holds pods back until their policies stand.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::sync::watch;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_client::event_recorder::EventRecorder;

use super::failures::{self, FailureReporter};
use super::kernel::{self, Flow, FlowState, Kernel, KernelError, Monitor};
use super::local::{LocalPods, SharedLocalPods};
use super::machine;
use super::plan::Protocol;
use super::plan::flow_review::FlowReview;
use super::plan::pod_table::{FlowChanges, PodPlan, at_any_address, table_name};
use super::plan::policies::{Direction, isolating};
use super::plan::table::{Family, Table};
use super::plan::walk::Packet;
use super::state::{Changes, NetworkState, SharedNetwork};

/// Rules that the kernel enforces.
#[derive(Clone, Debug, Default)]
enum Enforced {
    /// Nothing of this agent yet.
    #[default]
    Nothing,
    /// The policies of this revision, for these pods.
    Policies { revision: i64, pods: Arc<LocalPods> },
    /// The kernel's packet filter cannot be used, for this reason.
    Unavailable(String),
}

/// Tells when the network policies of a pod are in force. Cheap to clone.
///
/// The default one is for runtimes whose pods share the network of the node, which policies do not concern.
#[derive(Clone, Debug, Default)]
pub struct PolicyBarrier(Option<Arc<Shared>>);

#[derive(Debug)]
struct Shared {
    network: SharedNetwork,
    pods: SharedLocalPods,
    enforced: watch::Receiver<Enforced>,
}

/// A pod's network policies are not in force.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// The state of the cluster's network did not arrive, or the kernel is slow.
    #[error("network policies are not in force after {} s; is a server reachable?", limits::POLICY_TIMEOUT.as_secs())]
    Timeout,
    /// The kernel's packet filter cannot be used, but a policy selects the pod.
    #[error("a network policy selects the pod, but cannot be enforced: {0}")]
    Unavailable(String),
}

impl PolicyBarrier {
    /// Waits until the kernel enforces every policy for the pod that existed at `revision`. `addresses` are those of its
    /// present sandbox: the rules for an earlier one do not count.
    ///
    /// # Errors
    /// See [`PolicyError`]. Containers of the pod must not start.
    pub async fn wait(&self, uid: &str, addresses: &[IpAddr], revision: i64) -> Result<(), PolicyError> {
        let Some(shared) = &self.0 else { return Ok(()) };
        let is_reached = |enforced: &Enforced| match enforced {
            Enforced::Nothing => false,
            Enforced::Policies {
                revision: reached,
                pods,
            } => *reached >= revision && pods.get(uid).is_some_and(|pod| addresses.ends_with(&pod.addresses)),
            Enforced::Unavailable(_) => true,
        };
        let mut enforced = shared.enforced.clone();
        let waiting = async {
            // This also asks the servers for the revision.
            shared.network.reached(revision).await;
            let enforced = enforced.wait_for(is_reached).await;
            enforced.map(|enforced| enforced.clone()).unwrap_or_default()
        };
        match tokio::time::timeout(limits::POLICY_TIMEOUT, waiting).await {
            Ok(Enforced::Unavailable(reason)) if shared.is_selected(uid) => Err(PolicyError::Unavailable(reason)),
            Ok(Enforced::Nothing) | Err(_) => Err(PolicyError::Timeout),
            Ok(_) => Ok(()),
        }
    }
}

impl Shared {
    fn is_selected(&self, uid: &str) -> bool {
        let pod = self.pods.subscribe().borrow().get(uid).cloned();
        let state = self.network.read();
        pod.is_some_and(|pod| {
            Direction::ALL
                .into_iter()
                .any(|direction| !isolating(&state, &pod, direction).is_empty())
        })
    }
}

/// Writes host ports and policies for as long as the agent runs.
pub(super) struct PodFilter {
    instance: String,
    network: SharedNetwork,
    pods: SharedLocalPods,
    enforced: watch::Sender<Enforced>,
    events: EventRecorder,
    /// See [`PodPlan::guard_sources`].
    guards_sources: bool,
}

/// The plan with its writer. Both move to a blocking thread for each transaction.
struct Writer {
    plan: PodPlan,
    kernel: Kernel,
}

impl PodFilter {
    pub(super) fn new(
        instance: String,
        network: SharedNetwork,
        pods: SharedLocalPods,
        events: EventRecorder,
    ) -> (Self, PolicyBarrier) {
        let enforced = watch::Sender::new(Enforced::Nothing);
        let shared = Shared {
            network: network.clone(),
            pods: pods.clone(),
            enforced: enforced.subscribe(),
        };
        let filter = Self {
            instance,
            network,
            pods,
            enforced,
            events,
            guards_sources: false,
        };
        (filter, PolicyBarrier(Some(Arc::new(shared))))
    }

    /// Sets if packets with forged source addresses are dropped.
    pub(super) fn guard_sources(mut self, guards_sources: bool) -> Self {
        self.guards_sources = guards_sources;
        self
    }

    pub(super) async fn run(self) {
        let mut failures = FailureReporter::new("host ports and network policies", Some(self.events.clone()));
        loop {
            let Err(error) = self.serve().await;
            failures.tell(&error);
            if error.is_permanent() {
                let message = trireme_node_base::message::error_chain(&error);
                self.enforced.send_replace(Enforced::Unavailable(message));
                // The barrier goes on asking.
                std::future::pending::<()>().await;
            }
            tokio::time::sleep(limits::NETWORK_RETRY_DELAY).await;
        }
    }

    fn tell_incomplete(&self, policy: &str) {
        let message = format!(
            "a rule of the network policy {policy} allows nothing on this node: the policies of its namespace need more than {} \
             rules or {} sets of the kernel, select too many peers, or have too large pod selectors; name fewer peers, ports or labels",
            limits::POLICY_RULES_PER_NAMESPACE_MAX,
            limits::POLICY_SETS_PER_NAMESPACE_MAX
        );
        tracing::warn!("{message}");
        self.events.tell_of_node(PodEvent::warning(failures::REASON, message));
    }

    async fn serve(&self) -> Result<Infallible, KernelError> {
        let kernel = Kernel::open()?;
        self.pods.completed().await;
        let mut monitor = Monitor::open([kernel.port()], [table_name(&self.instance)])?;
        let mut plan = PodPlan::new(&self.instance);
        if self.guards_sources {
            plan = plan.guard_sources();
        }
        let mut writer = Writer { plan, kernel };
        let mut subscription = self.network.subscribe();
        let mut pods = self.pods.subscribe();
        let mut is_first = true;
        let mut incomplete = BTreeSet::new();
        loop {
            let changes = tokio::select! {
                changes = subscription.changed() => changes,
                changed = pods.changed() => {
                    if changed.is_err() {
                        std::future::pending::<()>().await;
                    }
                    Changes::default()
                }
                disturbed = monitor.disturbed() => {
                    disturbed?;
                    tracing::warn!("another program changed the table of host ports and policies; writing it again");
                    writer.plan.tables_mut().for_each(Table::forget_written);
                    Changes::default()
                }
            };
            let known = Arc::clone(&pods.borrow_and_update());
            let inputs = {
                let state = self.network.read();
                // An incomplete state would lift the isolation that the last agent left.
                if !state.is_complete() {
                    continue;
                }
                writer.plan.inputs(&state, &changes, &known)
            };
            let revision = inputs.revision;
            writer = write(writer, inputs, changes, Arc::clone(&known)).await?;
            let told = std::mem::replace(&mut incomplete, writer.plan.incomplete_policies());
            for policy in incomplete.difference(&told) {
                self.tell_incomplete(policy);
            }
            if std::mem::take(&mut is_first) && !writer.plan.tables().any(|table| table.family == Family::V6) {
                // An earlier agent may have had such pods. A kernel without IPv6 refuses, and has nothing to remove.
                let name = table_name(&self.instance);
                let _ = writer.kernel.remove([(Family::V6, name.as_str())].into_iter());
            }
            self.enforced.send_replace(Enforced::Policies { revision, pods: known });
        }
    }
}

async fn write(
    mut writer: Writer,
    inputs: NetworkState,
    changes: Changes,
    pods: Arc<LocalPods>,
) -> Result<Writer, KernelError> {
    let work = move || {
        writer.plan.update(&inputs, &changes, &pods);
        writer.kernel.write(writer.plan.tables_mut())?;
        if let Some(changes) = writer.plan.take_flow_changes() {
            end_flows(&writer.plan, &pods, &changes)?;
        }
        Ok(writer)
    };
    match trireme_task::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(error) => Err(KernelError::Socket(std::io::Error::other(error))),
    }
}

/// Ends connections that were allowed when they began and are not any more, and UDP flows to host ports of other pods than now.
/// All others stay: an ended connection loses the endpoint that its service chose.
fn end_flows(plan: &PodPlan, pods: &LocalPods, changes: &FlowChanges) -> Result<(), KernelError> {
    let machine = machine::addresses();
    let protocol = (!changes.is_narrowed).then_some(Protocol::Udp);
    let mut review = FlowReview::new(plan, pods, limits::FLOW_REVIEW_RULES_MAX);
    let ended = kernel::end_flows(protocol, |flow| {
        changes.is_narrowed && is_forbidden(&mut review, flow, &machine) || is_misled(plan, flow, changes, &machine)
    })?;
    if review.skipped > 0 {
        tracing::warn!(
            skipped = review.skipped,
            "kept connections without a check: their network policies have too many rules"
        );
    }
    if ended > 0 {
        tracing::info!(
            ended,
            "ended connections that network policies no longer allow, or whose pod is gone"
        );
    }
    Ok(())
}

fn is_of(machine: &BTreeSet<IpAddr>, address: IpAddr) -> bool {
    address.is_loopback() || machine.contains(&address)
}

/// True if the policies would not let a connection begin now.
fn is_forbidden(review: &mut FlowReview<'_>, flow: &Flow, machine: &BTreeSet<IpAddr>) -> bool {
    // Policies do not concern a node's own connections with its pods.
    if is_of(machine, flow.source.ip()) || is_of(machine, flow.endpoint.ip()) {
        return false;
    }
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let Some(protocol) = protocols.find(|protocol| protocol.number() == flow.protocol) else {
        return false;
    };
    let packet = Packet {
        source: flow.source.ip(),
        destination: flow.endpoint,
        protocol,
        is_from_host: false,
    };
    review.forbids(packet, flow.state == FlowState::Open)
}

/// True if a UDP flow to a host port goes to the pod that had the port before, or to no pod since there was none. A busy sender
/// would keep it so for ever.
fn is_misled(plan: &PodPlan, flow: &Flow, changes: &FlowChanges, machine: &BTreeSet<IpAddr>) -> bool {
    let front = flow.destination;
    if flow.protocol != Protocol::Udp.number() || !is_of(machine, front.ip()) {
        return false;
    }
    let wanted = plan.udp_host_port(front);
    [front, at_any_address(front)].iter().any(|key| {
        let former = changes.moved.get(key);
        former.is_some_and(|former| {
            let is_unanswered = flow.endpoint == front && wanted.is_some();
            wanted != Some(flow.endpoint) && (is_unanswered || former.contains(&flow.endpoint))
        })
    })
}
