//! Keeps the kernel's service tables as the plan wants them.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use tokio::time::Instant;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::metrics::OperationCounts;
use trireme_node_client::event_recorder::EventRecorder;

use super::failures::{self, FailureReporter};
use super::health_checks::HealthChecks;
use super::kernel::{self, Kernel, KernelError, Monitor};
use super::machine::{self, MachineLock};
use super::plan::Protocol;
use super::plan::service_room::ServiceRoom;
use super::plan::service_table::{ServicePlan, table_name};
use super::plan::services::Front;
use super::plan::table::Table;
use super::range;
use super::state::{Changes, Key, NetworkState, SharedNetwork};

/// Serves the services of this machine for as long as it is polled. Of several agents in one network namespace one does so, and
/// the others stand by. The table's name is noted in `file`, by which a stopped agent's table is found and removed. Without
/// `events`, the node's pods have no network of their own. Agents that connect the pods have a `tunnel_port`.
pub(super) async fn run(
    node: String,
    node_port_ips: Vec<IpAddr>,
    network: SharedNetwork,
    file: PathBuf,
    events: Option<EventRecorder>,
    tunnel_port: Option<u16>,
    counts: OperationCounts,
) {
    network.reached(1).await;
    let table = table_name(&network.read().settings.dns_addresses);
    if let Err(error) = std::fs::write(&file, &table) {
        tracing::warn!(file = %file.display(), %error, "cannot note the name of the service table");
    }
    let mut failures = FailureReporter::new("services", events.clone());
    let _lock = loop {
        match MachineLock::acquire(&table).await {
            Ok(lock) => break lock,
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                return failures.tell(&KernelError::NotPermitted);
            }
            Err(error) => {
                tracing::warn!(%error, "cannot lock the machine's service table below /run/trireme; trying again");
            }
        }
        tokio::time::sleep(limits::NETWORK_RETRY_DELAY).await;
    };
    loop {
        let Err(error) = serve(
            (&node, &table),
            &node_port_ips,
            &network,
            events.as_ref(),
            tunnel_port,
            &counts,
        )
        .await;
        counts.services_failed();
        failures.tell(&error);
        if error.is_permanent() {
            return;
        }
        tokio::time::sleep(limits::NETWORK_RETRY_DELAY).await;
    }
}

/// The plan with its writer. Both move to a blocking thread for each transaction.
struct Proxy {
    plan: ServicePlan,
    kernel: Kernel,
}

async fn serve(
    (node, table): (&str, &str),
    node_port_ips: &[IpAddr],
    network: &SharedNetwork,
    events: Option<&EventRecorder>,
    tunnel_port: Option<u16>,
    counts: &OperationCounts,
) -> Result<Infallible, KernelError> {
    let kernel = Kernel::open()?;
    let mut monitor = Monitor::open([kernel.port()], [table.to_owned()])?;
    let mut plan = ServicePlan::new(node, table)
        .with_node_port_ips(node_port_ips)
        .move_dns(*super::dns::IS_MOVED);
    if let Some(port) = tunnel_port {
        plan = plan.untrack_dns().guard_tunnel(port);
    }
    let mut proxy = Proxy { plan, kernel };
    let mut subscription = network.subscribe();
    let mut health = HealthChecks::default();
    let mut room = ServiceRoom::default();
    let mut omitted: BTreeSet<String> = BTreeSet::new();
    let mut addresses = BTreeSet::new();
    let mut is_configured = false;
    loop {
        let mut changes = tokio::select! {
            changes = subscription.changed() => changes,
            disturbed = monitor.disturbed() => {
                disturbed?;
                tracing::warn!("another program changed the service table; writing it again");
                proxy.plan.tables_mut().for_each(Table::forget_written);
                Changes::default()
            }
        };
        // An incomplete state would remove services that exist.
        if !network.read().is_complete() {
            continue;
        }
        let began = Instant::now();
        if changes.all || changes.keys.iter().any(|key| matches!(key, Key::Node(_))) {
            addresses = machine::addresses();
        }
        let inputs = {
            let state = network.read();
            changes.all |= proxy.plan.needs_all(&state, &changes, &addresses);
            room.inputs(&state, &mut changes)
        };
        proxy = write(proxy, inputs, changes.clone(), addresses.clone()).await?;
        health.update(&network.read(), &changes, proxy.plan.local());
        counts.services_synced(began.elapsed());
        let told = std::mem::replace(&mut omitted, room.omitted().collect());
        for service in omitted.difference(&told) {
            tell_omitted(service, events);
        }
        if events.is_some() && !is_configured {
            let pod_ranges = range::parse_all(&network.read().settings.pod_cidrs);
            machine::configure_kernel(&pod_ranges, tunnel_port.is_some());
            is_configured = true;
        }
    }
}

fn tell_omitted(service: &str, events: Option<&EventRecorder>) {
    let message = format!(
        "the service {service} gets no connections on this node: the services of its namespace need more than {} entries of the \
         kernel; give them fewer ports or endpoints",
        limits::SERVICE_ENTRIES_PER_NAMESPACE_MAX
    );
    tracing::warn!("{message}");
    if let Some(events) = events {
        events.tell_of_node(PodEvent::warning(failures::REASON, message));
    }
}

/// Writes what changed, then ends UDP flows to endpoints that do not serve any more: no packet of UDP says that its receiver is
/// gone, so a busy sender would keep such a flow alive for ever.
async fn write(
    mut proxy: Proxy,
    inputs: NetworkState,
    changes: Changes,
    addresses: BTreeSet<IpAddr>,
) -> Result<Proxy, KernelError> {
    let work = move || {
        proxy.plan.update(&inputs, &changes, &addresses);
        let written = proxy.kernel.write(proxy.plan.tables_mut())?;
        if let Some(written) = written {
            tracing::debug!(
                elements = written.elements,
                duration = ?written.duration,
                "services reached the kernel"
            );
        }
        let changed = proxy.plan.take_changed_udp();
        if !changed.is_empty() {
            end_stale_flows(&changed)?;
        }
        Ok(proxy)
    };
    match trireme_task::spawn_blocking(work).await {
        Ok(outcome) => outcome,
        Err(error) => Err(KernelError::Socket(std::io::Error::other(error))),
    }
}

fn end_stale_flows(serving: &BTreeMap<Front, Vec<SocketAddr>>) -> Result<(), KernelError> {
    let ended = kernel::end_flows(Some(Protocol::Udp), |flow| {
        let front = Front {
            address: flow.destination.ip(),
            protocol: Protocol::Udp,
            port: flow.destination.port(),
        };
        let serving = serving.get(&front).filter(|_| flow.protocol == Protocol::Udp.number());
        serving.is_some_and(|serving| !serving.contains(&flow.endpoint))
    })?;
    if ended > 0 {
        tracing::info!(ended, "ended UDP flows to endpoints that are gone");
    }
    Ok(())
}
