//! Keeps the pods of one namespace from filling the kernel's table of tracked connections, which the whole machine shares.
//!
//! The packet filter has rules for this only while pods are blocked.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use super::failures::{self, FailureReporter};
use super::kernel::{self, Kernel, KernelError};
use super::local::{LocalPod, LocalPods, SharedLocalPods};
use super::plan::pod_table;
use super::plan::table::{
    Action, Base, BaseKind, Bytes, BytesBuilder, Family, Field, Hook, Match, Rule, SetKind, Table,
};
use crate::events::PodEvent;
use crate::limits;
use crate::session::event_recorder::EventRecorder;

/// Before the chains that change addresses: the kernel calls no further chain of this kind after such a change.
const PRIORITY_BLOCK: i32 = -150;
const BLOCKED_SET: &str = "blocked";

/// Name of the tables of an agent.
pub(super) fn table_name(instance: &str) -> String {
    format!("{}-blocked", pod_table::table_name(instance))
}

/// Pods that must not open connections.
#[derive(Debug, Default, PartialEq, Eq)]
struct Block {
    addresses: BTreeSet<IpAddr>,
    /// For each blocked namespace, the name of its pod with the most connections.
    namespaces: BTreeMap<String, String>,
}

impl Block {
    /// Chooses the pods of the namespaces that exceed their share of `capacity`. `opened` counts connections by their source.
    fn choose(pods: &LocalPods, opened: &BTreeMap<IpAddr, u64>, capacity: u64) -> Self {
        let mut by_namespace: BTreeMap<&str, Vec<(u64, &LocalPod)>> = BTreeMap::new();
        for pod in pods.values() {
            let count: u64 = pod.addresses.iter().filter_map(|address| opened.get(address)).sum();
            let members = by_namespace.entry(pod.namespace.as_str()).or_default();
            members.push((count, pod.as_ref()));
        }
        let mut block = Self::default();
        for (namespace, mut members) in by_namespace {
            let total: u64 = members.iter().map(|(count, _)| count).sum();
            if exceeds(total, capacity, limits::CONNECTIONS_PER_NAMESPACE_PERCENT) {
                members.sort_by_key(|(count, _)| Reverse(*count));
                block.namespaces.insert(namespace.to_owned(), members[0].1.name.clone());
                let addresses = members.iter().flat_map(|(_, pod)| &pod.addresses);
                block.addresses.extend(addresses);
            }
        }
        block
    }

    fn families(&self) -> BTreeSet<Family> {
        self.addresses.iter().copied().map(Family::of).collect()
    }

    fn table(&self, family: Family, name: &str) -> Table {
        let mut table = Table::new(family, name, "Trireme: pods that have too many tracked connections");
        let kind = SetKind::Expiring {
            seconds: limits::CONNECTION_BLOCK_SECONDS,
        };
        table.add_set(BLOCKED_SET, &[Field::Source], &[], kind);
        for address in self.addresses.iter().filter(|address| Family::of(**address) == family) {
            let key = BytesBuilder::default().address(*address).build();
            table.put(BLOCKED_SET, key, Bytes::default());
        }
        // Such a chain sees only the first packet of a connection, before the kernel stores the connection.
        let base = Base {
            kind: BaseKind::Nat,
            hook: Hook::Prerouting,
            priority: PRIORITY_BLOCK,
        };
        let is_blocked = Match::In {
            key: vec![Field::Source],
            set: BLOCKED_SET.to_owned(),
            is_negated: false,
        };
        table.set_chain("prerouting", Some(base), vec![Rule::new([is_blocked], Action::Drop)]);
        table
    }

    /// Replaces the kernel's tables, which renews the timeouts. `written` are the families that have one.
    fn write(&self, name: &str, written: &BTreeSet<Family>) -> Result<(), KernelError> {
        let mut kernel = Kernel::open()?;
        let families = self.families();
        let mut tables: Vec<Table> = families.iter().map(|family| self.table(*family, name)).collect();
        kernel.write(tables.iter_mut())?;
        for family in written.difference(&families) {
            kernel.remove(std::iter::once((*family, name)))?;
        }
        Ok(())
    }
}

fn exceeds(count: u64, capacity: u64, percent: u64) -> bool {
    // A capacity of 0 means no limit.
    capacity > 0 && count.saturating_mul(100) > capacity.saturating_mul(percent)
}

/// Returns the capacity of the kernel's table if the table is crowded.
fn crowded_capacity() -> Option<u64> {
    let read = |name: &str| -> Option<u64> {
        let text = std::fs::read_to_string(format!("/proc/sys/net/netfilter/{name}")).ok()?;
        text.trim().parse().ok()
    };
    let (count, capacity) = (read("nf_conntrack_count")?, read("nf_conntrack_max")?);
    exceeds(count, capacity, limits::CONNECTIONS_CROWDED_PERCENT).then_some(capacity)
}

/// Counts the tracked connections that each address of a pod has opened. This reads the kernel's whole table.
fn count_opened(pods: &LocalPods) -> Result<BTreeMap<IpAddr, u64>, KernelError> {
    let addresses = pods.values().flat_map(|pod| &pod.addresses);
    let mut opened: BTreeMap<IpAddr, u64> = addresses.map(|address| (*address, 0)).collect();
    kernel::list_flows(|flow| {
        if let Some(count) = opened.get_mut(&flow.source.ip()) {
            *count += 1;
        }
    })?;
    Ok(opened)
}

/// Guards the table for as long as it is polled. `table` is the [`table_name`].
pub(super) async fn run(table: String, pods: SharedLocalPods, events: EventRecorder) {
    let mut failures = FailureReporter::new("limits of tracked connections", Some(events.clone()));
    let pods = pods.subscribe();
    let mut block = Block::default();
    loop {
        tokio::time::sleep(limits::CONNECTIONS_CHECK_PERIOD).await;
        let known = Arc::clone(&pods.borrow());
        let capacity = crowded_capacity().filter(|_| !known.is_empty());
        if capacity.is_none() && block.addresses.is_empty() {
            continue;
        }
        let (name, written) = (table.clone(), block.families());
        let work = move || -> Result<Block, KernelError> {
            let wanted = match capacity {
                Some(capacity) => Block::choose(&known, &count_opened(&known)?, capacity),
                None => Block::default(),
            };
            wanted.write(&name, &written)?;
            Ok(wanted)
        };
        let outcome = tokio::task::spawn_blocking(work).await;
        match outcome.unwrap_or_else(|error| Err(KernelError::Socket(std::io::Error::other(error)))) {
            Ok(wanted) => {
                tell_changes(&block, &wanted, &events);
                block = wanted;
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

fn tell_changes(old: &Block, new: &Block, events: &EventRecorder) {
    for (namespace, pod) in &new.namespaces {
        if !old.namespaces.contains_key(namespace) {
            let message = format!(
                "the pods of namespace {namespace} cannot open connections on this node: they hold more than {} % of its \
                 table of tracked connections, and the pod {pod} holds the most; reuse connections, or raise \
                 net.netfilter.nf_conntrack_max",
                limits::CONNECTIONS_PER_NAMESPACE_PERCENT
            );
            tracing::warn!("{message}");
            events.tell_of_node(PodEvent::warning(failures::REASON, message));
        }
    }
    for namespace in old.namespaces.keys() {
        if !new.namespaces.contains_key(namespace) {
            tracing::info!(%namespace, "the pods of a namespace can open connections again");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::time::Duration;

    use super::*;
    use crate::network::lab::{Call, Lab, Reply};
    use crate::network::plan::Protocol;
    use crate::network::plan::cases::{self, A, B, C, address, twin};

    fn pods() -> LocalPods {
        let pods = [("shop", "a", A), ("shop", "b", B), ("other", "c", C)].map(|(namespace, name, own)| {
            let pod = LocalPod {
                namespace: namespace.into(),
                name: name.into(),
                addresses: vec![address(own), twin(address(own))],
                ..LocalPod::default()
            };
            (name.to_owned(), Arc::new(pod))
        });
        BTreeMap::from(pods)
    }

    #[test]
    fn a_table_is_crowded_above_its_limit() {
        let is_crowded = |count, capacity| exceeds(count, capacity, limits::CONNECTIONS_CROWDED_PERCENT);
        assert!(!is_crowded(700, 1_000) && is_crowded(701, 1_000) && !is_crowded(701, 0));
    }

    #[test]
    fn a_namespace_is_blocked_above_its_share() {
        let choose = |of_b: u64| {
            let opened = BTreeMap::from([(address(A), 200), (twin(address(B)), of_b), (address(C), 400)]);
            Block::choose(&pods(), &opened, 1_000)
        };
        assert_eq!(choose(300), Block::default());
        let expected = Block {
            addresses: BTreeSet::from([address(A), address(B), twin(address(A)), twin(address(B))]),
            namespaces: BTreeMap::from([("shop".to_owned(), "b".to_owned())]),
        };
        assert_eq!(choose(301), expected);
    }

    #[test]
    fn a_blocked_pod_keeps_its_connections_and_opens_no_more() {
        const NAME: &str = "trireme-blocked-test";
        const ECHO_PORT: u16 = 7_000;
        let Some(lab) = Lab::new() else { return };
        // The kernel tracks connections only if a rule needs that.
        lab.node.run(|| {
            let mut plan = cases::plan(&cases::state([]));
            Kernel::open().unwrap().write(plan.tables_mut()).unwrap();
        });
        let call = |from, to, port| Call {
            from,
            to: SocketAddr::new(address(to), port),
            protocol: Protocol::Tcp,
        };
        lab.echo(SocketAddr::new(address(B), ECHO_PORT));
        let mut connection = lab.connect(call(A, B, ECHO_PORT));
        let patience = Duration::from_secs(10);
        assert!(connection.is_answered(patience));
        let count = || lab.node.run(|| count_opened(&pods()).unwrap()[&address(A)]);
        assert_eq!(count(), 1);

        let block = Block {
            addresses: BTreeSet::from([address(A), twin(address(A))]),
            ..Block::default()
        };
        let written = block.families();
        lab.node.run(move || block.write(NAME, &BTreeSet::new()).unwrap());
        assert_eq!(lab.call(&[call(A, B, cases::POD_PORT)]), [Reply::Silence]);
        assert_eq!(count(), 1);
        assert!(connection.is_answered(patience));

        lab.node.run(move || Block::default().write(NAME, &written).unwrap());
        assert!(lab.connect(call(A, B, ECHO_PORT)).is_answered(patience));
    }
}
