//! Chains that keep a pod from harming what the kernel shares: the table of neighbours, and its knowledge of paths.
//!
//! Each rule names a pod's address, because the table also sees the pods of other agents on the machine.

use std::collections::BTreeSet;
use std::net::IpAddr;

use trireme_node_base::limits;

use super::table::{Action, Base, BaseKind, Family, Field, Hook, Match, Rule, SetKind, Table};
use crate::local::LocalPod;
use crate::range::AddressRange;

/// Before the kernel tracks connections and changes the addresses in ICMP errors.
const PRIORITY_ERRORS: i32 = -305;
/// After the policies, so that dropped packets do not count.
const PRIORITY_NEXT_HOPS: i32 = 2;
/// Begins the names of a namespace's chain and set of next hops.
const NEXT_HOPS_PREFIX: &str = "next-hops-";
/// Ends the name of a namespace's set of reserved next hops. No namespace has a dot in its name.
const RESERVED_SUFFIX: &str = ".reserved";

fn within(field: Field, range: AddressRange) -> Match {
    Match::Range {
        field,
        range,
        is_negated: false,
    }
}

fn sent_by(pod: IpAddr) -> Match {
    within(Field::Source, AddressRange::single(pod))
}

const fn filter(hook: Hook, priority: i32) -> Base {
    Base {
        kind: BaseKind::Filter,
        hook,
        priority,
    }
}

/// Drops a pod's ICMP errors about packets that were not sent to it. They would lower the path MTU of others, or end their
/// connections.
pub(super) fn guard_icmp_errors(table: &mut Table, pods: &[(&LocalPod, IpAddr)]) {
    let forged = pods.iter().map(|(_, address)| {
        Rule::new([sent_by(*address), Match::QuotesOtherThan(*address)], Action::Drop)
            .comment("not about a packet to this pod")
    });
    table.set_chain("errors-of-pods", None, forged.collect());
    // The types of errors in RFC 792 and RFC 4443.
    let types: &[u8] = match table.family {
        Family::V4 => &[3, 4, 5, 11, 12],
        Family::V6 => &[1, 2, 3, 4],
    };
    let errors = types.iter().map(|number| {
        Rule::new(
            [Match::IcmpType(*number), Match::FromPod],
            Action::Goto("errors-of-pods".into()),
        )
    });
    table.set_chain(
        "errors",
        Some(filter(Hook::Prerouting, PRIORITY_ERRORS)),
        errors.collect(),
    );
}

/// Limits the machines on the node's links to which each namespace opens connections at a time. The kernel cannot free the entry
/// of a neighbour for which it still searches, so a scan of a large link would fill the table.
pub(super) fn limit_next_hops(table: &mut Table, pods: &[(&LocalPod, IpAddr)], pod_cidrs: &[AddressRange]) {
    let mut rules = vec![Rule::new([Match::KnownConnection], Action::Accept)];
    // The next hops to pods are permanent or pinned.
    let inside = pod_cidrs
        .iter()
        .filter(|range| Family::of(range.first()) == table.family);
    rules.extend(inside.map(|range| Rule::new([within(Field::Destination, *range)], Action::Accept)));
    let mut names = BTreeSet::new();
    for (pod, address) in pods {
        let name = format!("{NEXT_HOPS_PREFIX}{}", pod.namespace);
        rules.push(Rule::new(
            [sent_by(*address), Match::FromPod],
            Action::Goto(name.clone()),
        ));
        names.insert(name);
    }
    table.set_chain("next-hops", Some(filter(Hook::Forward, PRIORITY_NEXT_HOPS)), rules);
    let is_unused =
        |name: &&String| name.starts_with(NEXT_HOPS_PREFIX) && !names.contains(name.trim_end_matches(RESERVED_SUFFIX));
    let unused: Vec<String> = table.sets().keys().filter(is_unused).cloned().collect();
    for name in unused {
        table.remove_chain(&name);
        table.remove_set(&name);
    }
    let shared = add_next_hop_set(table, "shared-next-hops", limits::NEXT_HOPS_SHARED_MAX);
    for name in names {
        let own = add_next_hop_set(table, &name, limits::NEXT_HOPS_PER_NAMESPACE_MAX);
        let reserved = format!("{name}{RESERVED_SUFFIX}");
        let reserved = add_next_hop_set(table, &reserved, limits::NEXT_HOPS_RESERVED_PER_NAMESPACE);
        let rules = vec![
            Rule::new([own.clone(), shared.clone()], Action::Accept),
            Rule::new([own, reserved], Action::Accept),
            Rule::new([], Action::Drop).comment("the namespace would fill the table of neighbours"),
        ];
        table.set_chain(&name, None, rules);
    }
}

/// Adds a set of next hops. Returns the condition that a packet's next hop fits into it.
fn add_next_hop_set(table: &mut Table, name: &str, size_max: u32) -> Match {
    table.add_set(name, &[Field::Destination], &[], SetKind::Dynamic { size_max });
    Match::NextHopFits {
        set: name.to_owned(),
        seconds: limits::NEXT_HOP_COUNTED_SECONDS,
    }
}
