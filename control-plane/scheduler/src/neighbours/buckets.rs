//! Finds the best node for pods that have no rules about others and are only spread by default.
//!
//! Nodes of one zone with the same number of these pods have the same score for spreading. They form a bucket. So the score
//! is computed once for each bucket, and choosing among thousands of nodes takes one comparison for each.

use std::cmp::Reverse;

use super::spread::{Spread, scores};
use crate::{nodes::Nodes, shape::UNFIT};

/// The bucket of each node.
#[derive(Debug)]
pub(super) struct Buckets {
    of_node: Vec<usize>,
    /// Number of buckets, also of empty ones.
    count: usize,
}

impl Buckets {
    /// Sorts the nodes into buckets. `spreads` are the default constraints.
    pub(super) fn new(spreads: &[Spread<'_>], nodes: &Nodes) -> Self {
        let mut buckets = Self {
            of_node: vec![0; nodes.len()],
            count: 0,
        };
        (0..nodes.len()).for_each(|place| buckets.update(place, spreads, nodes));
        buckets
    }

    /// Sorts one node again, because the number of its pods changed.
    pub(super) fn update(&mut self, place: usize, spreads: &[Spread<'_>], nodes: &Nodes) {
        let [by_host, by_zone] = spreads else { return };
        // Nodes without the label come first.
        let pods = by_host.count_at(place, nodes).map_or(0, |count| count + 1);
        let (zone, zones) = by_zone.domain_at(place, nodes);
        let bucket = usize::try_from(pods).unwrap_or(0) * (zones + 1) + zone.map_or(0, |zone| zone + 1);
        self.of_node[place] = bucket;
        self.count = self.count.max(bucket + 1);
    }

    /// Returns the best node that suits. `weight` is that of the score for spreading. Among equals it prefers `next` and
    /// those after it.
    pub(super) fn best(
        &self,
        spreads: &[Spread<'_>],
        weight: i32,
        totals: &[i32],
        next: usize,
        nodes: &Nodes,
    ) -> Option<usize> {
        let mut best = vec![(UNFIT, 0); self.count];
        let mut fit = 0;
        let mut look = |from: usize, to: usize| {
            for ((total, bucket), place) in totals[from..to].iter().zip(&self.of_node[from..to]).zip(from..) {
                fit += usize::from(*total != UNFIT);
                if *total > best[*bucket].0 {
                    best[*bucket] = (*total, place);
                }
            }
        };
        look(next, totals.len());
        look(0, next);
        best.retain(|(total, _)| *total != UNFIT);
        let places: Vec<usize> = best.iter().map(|(_, place)| *place).collect();
        let scores = scores(spreads, false, &places, fit, nodes);
        let totals = best.iter().zip(scores).map(|((total, place), score)| {
            let turns = (place + nodes.len() - next) % nodes.len();
            (total + weight * score, Reverse(turns), *place)
        });
        totals.max().map(|(_, _, place)| place)
    }
}
