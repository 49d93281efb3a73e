//! Keeps pods and callers from filling the kernel's table of tracked connections, which the whole machine shares.
//!
//! The packet filter has rules for this only while callers are blocked.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use tokio::time::Instant;
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_client::event_recorder::EventRecorder;

use super::connection_shares::{Caller, Decision, Shares, part};
use super::failures::{self, FailureReporter};
use super::kernel::{self, Kernel, KernelError};
use super::local::{LocalPods, SharedLocalPods};
use super::machine;
use super::plan::pod_table;
use super::plan::table::{
    Action, Base, BaseKind, Bytes, BytesBuilder, Family, Field, Hook, Match, Rule, SetKind, Table,
};

/// Before the chains that change addresses: the kernel calls no further chain of this kind after such a change.
const PRIORITY_BLOCK: i32 = -150;
const PODS_SET: &str = "pods";
const CALLERS_SET: &str = "callers";

/// Name of the tables of an agent.
pub(super) fn table_name(instance: &str) -> String {
    format!("{}-blocked", pod_table::table_name(instance))
}

fn families(blocked: &BTreeSet<Caller>) -> BTreeSet<Family> {
    blocked.iter().map(|caller| Family::of(caller.source)).collect()
}

fn block_table(blocked: &BTreeSet<Caller>, family: Family, name: &str) -> Table {
    let mut table = Table::new(family, name, "Trireme: callers that have too many tracked connections");
    let kind = SetKind::Expiring {
        seconds: limits::CONNECTION_BLOCK_SECONDS,
    };
    // After routing, the destination is the endpoint, whichever address of a service the caller has used.
    for (set, key, chain, hook) in [
        (PODS_SET, vec![Field::Source], "prerouting", Hook::Prerouting),
        (
            CALLERS_SET,
            vec![Field::Source, Field::Destination],
            "postrouting",
            Hook::Postrouting,
        ),
    ] {
        table.add_set(set, &key, &[], kind);
        // Such a chain sees only the first packet of a connection, before the kernel stores the connection.
        let base = Base {
            kind: BaseKind::Nat,
            hook,
            priority: PRIORITY_BLOCK,
        };
        let is_blocked = Match::In {
            key,
            set: set.to_owned(),
            is_negated: false,
        };
        table.set_chain(chain, Some(base), vec![Rule::new([is_blocked], Action::Drop)]);
    }
    for caller in blocked.iter().filter(|caller| Family::of(caller.source) == family) {
        let key = BytesBuilder::default().address(caller.source);
        match caller.endpoint {
            Some(endpoint) => table.put(CALLERS_SET, key.address(endpoint).build(), Bytes::default()),
            None => table.put(PODS_SET, key.build(), Bytes::default()),
        }
    }
    table
}

/// Replaces the kernel's tables, which renews the timeouts. `written` are the families that have one.
fn write(blocked: &BTreeSet<Caller>, name: &str, written: &BTreeSet<Family>) -> Result<(), KernelError> {
    let mut kernel = Kernel::open()?;
    let wanted = families(blocked);
    let mut tables: Vec<Table> = wanted
        .iter()
        .map(|family| block_table(blocked, *family, name))
        .collect();
    kernel.write(tables.iter_mut())?;
    for family in written.difference(&wanted) {
        kernel.remove(std::iter::once((*family, name)))?;
    }
    Ok(())
}

/// Returns the capacity of the kernel's table if the table is crowded.
fn crowded_capacity() -> Option<u64> {
    let read = |name: &str| -> Option<u64> {
        let text = std::fs::read_to_string(format!("/proc/sys/net/netfilter/{name}")).ok()?;
        text.trim().parse().ok()
    };
    let (count, capacity) = (read("nf_conntrack_count")?, read("nf_conntrack_max")?);
    // A capacity of 0 means no limit.
    (capacity > 0 && count > part(capacity, limits::CONNECTIONS_CROWDED_PERCENT)).then_some(capacity)
}

/// Reads the kernel's whole table, blocks the callers that exceed their share, and removes their surplus.
fn enforce(pods: &LocalPods, capacity: u64, name: &str, written: &BTreeSet<Family>) -> Result<Decision, KernelError> {
    let mut shares = Shares::new(pods, machine::addresses());
    kernel::list_flows(|flow| shares.add(flow))?;
    let mut decision = shares.decide(capacity);
    write(&decision.blocked, name, written)?;
    if decision.has_surplus() {
        let removed = kernel::end_flows(None, |flow| shares.take_surplus(&mut decision, flow))?;
        tracing::info!(
            removed,
            "removed tracked connections of callers that exceed their share"
        );
    }
    Ok(decision)
}

/// Guards the table for as long as it is polled. `table` is the [`table_name`].
pub(super) async fn run(table: String, pods: SharedLocalPods, events: EventRecorder) {
    let mut failures = FailureReporter::new("limits of tracked connections", Some(events.clone()));
    let pods = pods.subscribe();
    let mut written: BTreeSet<Family> = BTreeSet::new();
    let mut told: BTreeMap<String, Instant> = BTreeMap::new();
    loop {
        tokio::time::sleep(limits::CONNECTIONS_CHECK_PERIOD).await;
        let capacity = crowded_capacity();
        if capacity.is_none() && written.is_empty() {
            continue;
        }
        let known = Arc::clone(&pods.borrow());
        let (name, present) = (table.clone(), written.clone());
        let work = move || match capacity {
            Some(capacity) => enforce(&known, capacity, &name, &present),
            None => write(&BTreeSet::new(), &name, &present).map(|()| Decision::default()),
        };
        let outcome = trireme_task::spawn_blocking(work).await;
        match outcome.unwrap_or_else(|error| Err(KernelError::Socket(std::io::Error::other(error)))) {
            Ok(decision) => {
                written = families(&decision.blocked);
                told.retain(|_, at| at.elapsed() < limits::CONNECTIONS_EVENT_PERIOD);
                for (group, message) in decision.messages {
                    told.entry(group).or_insert_with(|| {
                        tracing::warn!("{message}");
                        events.tell_of_node(PodEvent::warning(failures::REASON, message));
                        Instant::now()
                    });
                }
            }
            Err(error) => {
                failures.tell(&error);
                if error.is_permanent() {
                    return;
                }
                tokio::time::sleep(limits::NETWORK_RETRY_DELAY).await;
            }
        }
    }
}

/// Removes the connections that a pod has opened when it gives up its address. They would stay for up to five days, and count
/// against the next pod with that address.
pub(super) async fn end_flows_of_former_pods(pods: SharedLocalPods) {
    let mut failures = FailureReporter::new("removals of the connections of former pods", None);
    let mut pods = pods.subscribe();
    let mut held = addresses_of(&pods.borrow_and_update());
    while pods.changed().await.is_ok() {
        let mut released = std::mem::replace(&mut held, addresses_of(&pods.borrow_and_update()));
        released.retain(|address| !held.contains(address));
        if released.is_empty() {
            continue;
        }
        if let Ok(Err(error)) = trireme_task::spawn_blocking(move || end_flows_from(&released)).await {
            failures.tell(&error);
        }
    }
}

fn addresses_of(pods: &LocalPods) -> BTreeSet<IpAddr> {
    pods.values().flat_map(|pod| &pod.addresses).copied().collect()
}

fn end_flows_from(sources: &BTreeSet<IpAddr>) -> Result<usize, KernelError> {
    kernel::end_flows(None, |flow| sources.contains(&flow.source.ip()))
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;
    use crate::kernel::FlowState;
    use crate::lab::{Call, Lab, Reply};
    use crate::plan::cases::{A, B, C, address, twin};
    use crate::plan::{Protocol, cases};

    #[test]
    fn a_former_pod_leaves_no_connections() {
        let Some(lab) = Lab::new() else { return };
        lab.node.run(|| {
            let mut plan = cases::plan(&cases::state([]));
            Kernel::open().unwrap().write(plan.tables_mut()).unwrap();
        });
        let (to, protocol) = (SocketAddr::new(address(B), 7_000), Protocol::Tcp);
        lab.echo(to);
        let mut connections = [A, C].map(|from| lab.connect(Call { from, to, protocol }));
        for connection in &mut connections {
            assert!(connection.is_answered(Duration::from_secs(10)));
        }
        let sources = lab.node.run(|| {
            assert_eq!(end_flows_from(&BTreeSet::from([address(A)])).unwrap(), 1);
            let mut sources = BTreeSet::new();
            kernel::list_flows(|flow| sources.extend([flow.source.ip()])).unwrap();
            sources
        });
        assert!(sources.contains(&address(C)), "{sources:?}");
    }

    #[test]
    fn a_blocked_caller_keeps_its_connections_and_opens_no_more() {
        const NAME: &str = "trireme-blocked-test";
        const ECHO_PORT: u16 = 7_000;
        let Some(lab) = Lab::new() else { return };
        // The kernel tracks connections only if a rule needs that.
        lab.node.run(|| {
            let mut plan = cases::plan(&cases::state([]));
            Kernel::open().unwrap().write(plan.tables_mut()).unwrap();
        });
        lab.echo(SocketAddr::new(address(B), ECHO_PORT));
        let patience = Duration::from_secs(10);
        for (from, endpoint) in [(A, None), (C, Some(address(B)))] {
            let call = |port| Call {
                from,
                to: SocketAddr::new(address(B), port),
                protocol: Protocol::Tcp,
            };
            let source = address(from);
            let states = || {
                lab.node.run(move || {
                    let mut flows = Vec::new();
                    kernel::list_flows(|flow| flows.push(*flow)).unwrap();
                    let own = flows.iter().filter(|flow| flow.source.ip() == source);
                    own.map(|flow| flow.state).collect::<Vec<_>>()
                })
            };
            let mut connection = lab.connect(call(ECHO_PORT));
            assert!(connection.is_answered(patience));
            assert_eq!(states(), [FlowState::Open]);

            let of_ipv6 = Caller {
                source: twin(source),
                endpoint: endpoint.map(twin),
            };
            let blocked = BTreeSet::from([Caller { source, endpoint }, of_ipv6]);
            let written = families(&blocked);
            lab.node.run(move || write(&blocked, NAME, &BTreeSet::new()).unwrap());
            assert_eq!(lab.call(&[call(cases::POD_PORT)]), [Reply::Silence]);
            assert_eq!(states(), [FlowState::Open]);
            assert!(connection.is_answered(patience));

            lab.node.run(move || write(&BTreeSet::new(), NAME, &written).unwrap());
            assert!(lab.connect(call(ECHO_PORT)).is_answered(patience));
        }
    }
}
