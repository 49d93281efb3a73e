//! Compares existing connections with changed policies, within a limit for each pair of namespaces.
//!
//! A tenant chooses both the number of its rules and that of its connections, and new pods of all tenants wait for the comparison.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::pod_table::PodPlan;
use super::policies::Direction;
use super::table::Family;
use super::walk::{Packet, forward};
use crate::local::LocalPods;

/// Comparisons that have one limit.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Share<'a> {
    /// Namespaces of caller and endpoint.
    ends: [Option<&'a str>; 2],
    /// A caller's own rules must not hide it from those of the endpoint.
    direction: Direction,
    /// A flood of single packets must not hide open connections.
    is_open: bool,
}

/// One pass over the connections of a node.
pub(crate) struct FlowReview<'a> {
    plan: &'a PodPlan,
    /// Namespaces of the node's pods, by address.
    namespaces: BTreeMap<IpAddr, &'a str>,
    /// Number of compared rules.
    compared: BTreeMap<Share<'a>, usize>,
    rules_max: usize,
    /// Number of comparisons that were left out.
    pub(crate) skipped: usize,
}

impl<'a> FlowReview<'a> {
    pub(crate) fn new(plan: &'a PodPlan, pods: &'a LocalPods, rules_max: usize) -> Self {
        let namespaces = pods
            .values()
            .flat_map(|pod| pod.addresses.iter().map(|address| (*address, pod.namespace.as_str())));
        Self {
            plan,
            namespaces: namespaces.collect(),
            compared: BTreeMap::new(),
            rules_max,
            skipped: 0,
        }
    }

    /// True if the policies would not let the connection begin now.
    pub(crate) fn forbids(&mut self, packet: Packet, is_open: bool) -> bool {
        let family = Family::of(packet.source);
        let Some(table) = self.plan.tables().find(|table| table.family == family) else {
            return false;
        };
        let ends = [packet.source, packet.destination.ip()].map(|end| self.namespaces.get(&end).copied());
        Direction::ALL.into_iter().any(|direction| {
            let compared = self
                .compared
                .entry(Share {
                    ends,
                    direction,
                    is_open,
                })
                .or_default();
            if *compared >= self.rules_max {
                self.skipped += 1;
                return false;
            }
            let (is_forwarded, rules) = forward(table, direction, packet);
            *compared += rules;
            !is_forwarded
        })
    }
}
