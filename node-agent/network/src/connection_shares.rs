//! Divides the kernel's table of tracked connections by max-min fairness: first among groups, then among each group's callers.
//! No I/O.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use trireme_node_base::limits;

use super::kernel::{Flow, FlowState};
use super::local::{LocalPod, LocalPods};

/// Connections that have one share of the table. Callers cannot add groups by using more addresses or ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Group<'a> {
    /// Opened by this node's pods of a namespace.
    FromPods(&'a str),
    /// Opened by other machines, to this node's pods of a namespace.
    ToPods(&'a str),
    /// Opened by the machine's own programs, or by other machines to them.
    Machine,
    /// Passed on to other machines, or left by deleted pods.
    Forwarded,
}

/// A source address, and the address that answers it. A pod of this node is one caller for all endpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Caller {
    pub(super) source: IpAddr,
    pub(super) endpoint: Option<IpAddr>,
}

/// Numbers of connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Count {
    open: u64,
    /// Closed or unconfirmed.
    idle: u64,
}

impl Count {
    fn total(self) -> u64 {
        self.open + self.idle
    }

    fn of(&mut self, state: FlowState) -> &mut u64 {
        match state {
            FlowState::Open => &mut self.open,
            FlowState::Unconfirmed | FlowState::Closed => &mut self.idle,
        }
    }
}

/// Measures against callers that exceed their share.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Decision {
    /// Callers that must not open connections.
    pub(super) blocked: BTreeSet<Caller>,
    /// One message for each affected group, by the group's description.
    pub(super) messages: BTreeMap<String, String>,
    surplus: BTreeMap<Caller, Count>,
}

impl Decision {
    /// True if entries must be removed from the table.
    pub(super) fn has_surplus(&self) -> bool {
        !self.surplus.is_empty()
    }
}

/// Counts connections by group and caller.
#[derive(Debug)]
pub(super) struct Shares<'a> {
    pods: BTreeMap<IpAddr, &'a LocalPod>,
    machine: BTreeSet<IpAddr>,
    groups: BTreeMap<Group<'a>, BTreeMap<Caller, Count>>,
}

impl<'a> Shares<'a> {
    /// `machine` are the addresses of the machine's interfaces.
    pub(super) fn new(pods: &'a LocalPods, machine: BTreeSet<IpAddr>) -> Self {
        let mut by_address = BTreeMap::new();
        for pod in pods.values() {
            by_address.extend(pod.addresses.iter().map(|address| (*address, pod.as_ref())));
        }
        Self {
            pods: by_address,
            machine,
            groups: BTreeMap::new(),
        }
    }

    fn classify(&self, flow: &Flow) -> Option<(Group<'a>, Caller)> {
        let (source, endpoint) = (flow.source.ip(), flow.endpoint.ip());
        let namespace = |address: IpAddr| self.pods.get(&address).copied().map(|pod| pod.namespace.as_str());
        if let Some(namespace) = namespace(source) {
            return Some((Group::FromPods(namespace), Caller { source, endpoint: None }));
        }
        // The source can be forged to get another caller blocked. The kernel reuses such entries when the table is full.
        if flow.state == FlowState::Unconfirmed {
            return None;
        }
        let is_machine = |address: IpAddr| address.is_loopback() || self.machine.contains(&address);
        let group = if is_machine(source) || is_machine(endpoint) {
            Group::Machine
        } else {
            namespace(endpoint).map_or(Group::Forwarded, Group::ToPods)
        };
        let endpoint = Some(endpoint);
        Some((group, Caller { source, endpoint }))
    }

    /// Counts one connection.
    pub(super) fn add(&mut self, flow: &Flow) {
        if let Some((group, caller)) = self.classify(flow) {
            let count = self.groups.entry(group).or_default().entry(caller).or_default();
            *count.of(flow.state) += 1;
        }
    }

    /// Chooses the measures for a table with room for `capacity` connections.
    pub(super) fn decide(&self, capacity: u64) -> Decision {
        let total_of = |callers: &BTreeMap<Caller, Count>| callers.values().map(|count| count.total()).sum::<u64>();
        let totals: Vec<u64> = self.groups.values().map(total_of).collect();
        let must_remove = totals.iter().sum::<u64>() > part(capacity, limits::CONNECTIONS_OVERFULL_PERCENT);
        let group_share = fair_share(totals, part(capacity, limits::CONNECTIONS_CROWDED_PERCENT));
        let mut decision = Decision::default();
        for (group, callers) in &self.groups {
            let mut excess = total_of(callers).saturating_sub(group_share);
            if excess == 0 {
                continue;
            }
            let share = fair_share(callers.values().map(|count| count.total()).collect(), group_share);
            let mut over: Vec<_> = callers.iter().filter(|(_, count)| count.total() > share).collect();
            over.sort_by_key(|(_, count)| Reverse(count.total()));
            for (caller, count) in over {
                // The pods of another node call this machine from that node's address, as its agent and its server do.
                let is_blocked = *group != Group::Machine && count.total() >= limits::CONNECTIONS_BLOCKED_MIN;
                if is_blocked {
                    decision.blocked.insert(*caller);
                }
                let removed = if must_remove {
                    excess.min(count.total() - share)
                } else {
                    0
                };
                if removed > 0 {
                    excess -= removed;
                    let idle = removed.min(count.idle);
                    let open = removed - idle;
                    decision.surplus.insert(*caller, Count { open, idle });
                }
                if (is_blocked || removed > 0) && !decision.messages.contains_key(&describe(*group)) {
                    let message = self.message(*group, caller.source);
                    decision.messages.insert(describe(*group), message);
                }
            }
        }
        decision
    }

    /// Takes a connection off the decision's surplus. True if it must be removed.
    pub(super) fn take_surplus(&self, decision: &mut Decision, flow: &Flow) -> bool {
        let Some((_, caller)) = self.classify(flow) else {
            return false;
        };
        let Some(left) = decision.surplus.get_mut(&caller).map(|count| count.of(flow.state)) else {
            return false;
        };
        let is_surplus = *left > 0;
        *left = left.saturating_sub(1);
        is_surplus
    }

    fn message(&self, group: Group<'_>, source: IpAddr) -> String {
        let largest = match self.pods.get(&source) {
            Some(pod) => format!("the pod {}", pod.name),
            None => format!("the caller {source}"),
        };
        format!(
            "the node limits connections {}: they exceed their share of its crowded table of tracked connections, and \
             {largest} holds the most; reuse connections, or raise net.netfilter.nf_conntrack_max",
            describe(group)
        )
    }
}

fn describe(group: Group<'_>) -> String {
    match group {
        Group::FromPods(namespace) => format!("from the pods of namespace {namespace}"),
        Group::ToPods(namespace) => format!("to the pods of namespace {namespace}"),
        Group::Machine => "of its own programs".to_owned(),
        Group::Forwarded => "that it forwards".to_owned(),
    }
}

/// Returns `percent` of `capacity`.
pub(super) fn part(capacity: u64, percent: u64) -> u64 {
    capacity.saturating_mul(percent) / 100
}

/// Returns the highest limit for each count at which all fit into `room`.
fn fair_share(mut counts: Vec<u64>, mut room: u64) -> u64 {
    counts.sort_unstable();
    let mut left = u64::try_from(counts.len()).unwrap_or(u64::MAX);
    for count in counts {
        if count > room / left {
            return room / left;
        }
        room -= count;
        left -= 1;
    }
    u64::MAX
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    use super::FlowState::{Closed, Open, Unconfirmed};
    use super::*;

    const CAPACITY: u64 = 10_000;
    // Last numbers of addresses. 1 to 3 are pods, each of its own namespace.
    const NODE: u32 = 10;
    const REMOTE: u32 = 20;
    const OTHER: u32 = 21;

    /// Source, endpoint, state and number of connections.
    type Load = (u32, u32, FlowState, usize);

    fn address(number: u32) -> IpAddr {
        Ipv4Addr::from_bits(0x0a00_0000 + number).into()
    }

    fn caller(source: u32, endpoint: Option<u32>) -> Caller {
        Caller {
            source: address(source),
            endpoint: endpoint.map(address),
        }
    }

    /// Returns the decision, and the number of connections that each load loses.
    fn decide(loads: &[Load]) -> (Decision, Vec<usize>) {
        let pods = LocalPods::from([1, 2, 3].map(|number| {
            let pod = LocalPod {
                namespace: format!("n{number}"),
                name: format!("p{number}"),
                addresses: vec![address(number)],
                ..LocalPod::default()
            };
            (number.to_string(), Arc::new(pod))
        }));
        let flows = |load: &Load| {
            let flow = Flow {
                protocol: 6,
                source: SocketAddr::new(address(load.0), 1),
                destination: SocketAddr::new(address(NODE), 1),
                endpoint: SocketAddr::new(address(load.1), 1),
                state: load.2,
            };
            std::iter::repeat_n(flow, load.3)
        };
        let mut shares = Shares::new(&pods, BTreeSet::from([address(NODE)]));
        for flow in loads.iter().flat_map(flows) {
            shares.add(&flow);
        }
        let mut decision = shares.decide(CAPACITY);
        let mut lost = Vec::new();
        for load in loads {
            let removed = flows(load).filter(|flow| shares.take_surplus(&mut decision, flow));
            lost.push(removed.count());
        }
        (decision, lost)
    }

    #[test]
    fn the_largest_namespaces_are_blocked_in_a_crowded_table() {
        let with = |third| {
            decide(&[
                (1, NODE, Open, 3_300),
                (2, REMOTE, Unconfirmed, 3_300),
                (3, 1, Open, third),
            ])
        };
        assert_eq!(with(400).0, Decision::default());
        let (decision, lost) = with(401);
        assert_eq!(decision.blocked, BTreeSet::from([caller(1, None), caller(2, None)]));
        assert_eq!(lost, [0, 0, 0]);
        assert!(decision.messages["from the pods of namespace n1"].contains("the pod p1 holds"));
    }

    #[test]
    fn a_remote_caller_is_blocked_only_at_the_endpoint_that_it_floods() {
        for endpoint in [1, OTHER] {
            let (decision, _) = decide(&[
                (REMOTE, endpoint, Closed, 6_000),
                (REMOTE, 2, Open, 500),
                (OTHER, 1, Open, 500),
                (1, REMOTE, Open, 500),
            ]);
            assert_eq!(decision.blocked, BTreeSet::from([caller(REMOTE, Some(endpoint))]));
        }
    }

    #[test]
    fn an_overfull_table_loses_closed_connections_first() {
        let lost = |open, closed| decide(&[(1, NODE, Open, open), (1, NODE, Closed, closed), (2, NODE, Closed, 500)]).1;
        assert_eq!(lost(4_000, 4_000), [0, 0, 0]);
        assert_eq!(lost(4_000, 4_001), [0, 1_501, 0]);
        assert_eq!(lost(8_000, 1_000), [1_500, 1_000, 0]);
    }

    #[test]
    fn the_machine_and_its_callers_are_never_blocked() {
        for (source, endpoint) in [(REMOTE, NODE), (NODE, REMOTE), (NODE, 1)] {
            let (decision, lost) = decide(&[(source, endpoint, Closed, 9_000), (source, endpoint, Open, 10)]);
            assert_eq!((decision.blocked.len(), lost), (0, vec![2_010, 0]));
        }
    }

    #[test]
    fn forged_sources_get_no_caller_blocked() {
        let (decision, _) = decide(&[
            (REMOTE, 1, Unconfirmed, 9_000),
            (REMOTE, 1, Open, 500),
            (2, 1, Open, 500),
        ]);
        assert_eq!(decision, Decision::default());
    }

    #[test]
    fn many_callers_take_nothing_from_other_groups() {
        let mut loads = vec![(2, REMOTE, Open, 500), (OTHER, 3, Open, 500), (OTHER, NODE, Open, 5)];
        loads.extend((100..8_100).map(|source| (source, 1, Open, 1)));
        let (decision, lost) = decide(&loads);
        assert_eq!(lost[..3], [0, 0, 0]);
        assert_eq!((decision.blocked.len(), lost.iter().sum::<usize>()), (0, 2_005));
    }

    #[test]
    fn small_callers_are_not_blocked() {
        let blocked = |each| {
            let loads: Vec<Load> = (100..180).map(|source| (source, 1, Open, each)).collect();
            decide(&loads).0.blocked.len()
        };
        assert_eq!((blocked(99), blocked(100)), (0, 80));
    }
}
