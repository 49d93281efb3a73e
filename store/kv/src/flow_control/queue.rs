//! Queue of one priority level. Flows are served round robin, and requests of one flow in order. Pure.

use std::collections::{BTreeMap, VecDeque};

use tokio::time::Instant;

use super::Flow;
use super::core::SeatRequest;

/// Request in the queue.
#[derive(Debug)]
pub(super) struct Waiting<W> {
    /// Unique number.
    pub(super) ticket: u64,
    pub(super) request: SeatRequest,
    /// Time at which it expires; `None` for never.
    pub(super) deadline: Option<Instant>,
    /// Receives the decision.
    pub(super) waiter: W,
}

/// Result of checking whether a request can run now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Yes,
    /// It cannot run, but others behind it may.
    NotThis,
    /// It cannot run, and no other may overtake it.
    NotYet,
}

/// Requests of one priority level, by flow.
#[derive(Debug)]
pub(super) struct Queue<W> {
    flows: BTreeMap<Flow, VecDeque<Waiting<W>>>,
    /// Flows with waiting requests, next one first.
    turns: VecDeque<Flow>,
    len: usize,
}

impl<W> Queue<W> {
    pub(super) fn new() -> Self {
        Self {
            flows: BTreeMap::new(),
            turns: VecDeque::new(),
            len: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of waiting requests of a flow.
    pub(super) fn len_of(&self, flow: Flow) -> usize {
        self.flows.get(&flow).map_or(0, VecDeque::len)
    }

    pub(super) fn push(&mut self, waiting: Waiting<W>) {
        let flow = waiting.request.flow;
        let of_flow = self.flows.entry(flow).or_default();
        if of_flow.is_empty() {
            self.turns.push_back(flow);
        }
        of_flow.push_back(waiting);
        self.len += 1;
    }

    /// Takes the next request that can run. Its flow moves to the end.
    pub(super) fn take(&mut self, fit: impl Fn(&SeatRequest) -> Fit) -> Option<Waiting<W>> {
        for turn in 0..self.turns.len() {
            let flow = self.turns[turn];
            let of_flow = self.flows.get(&flow)?;
            for (place, waiting) in of_flow.iter().enumerate() {
                match fit(&waiting.request) {
                    Fit::Yes => return self.take_at(turn, flow, place),
                    Fit::NotThis => {}
                    Fit::NotYet => return None,
                }
            }
        }
        None
    }

    /// Takes one request of a flow. Flows that were skipped keep their position.
    fn take_at(&mut self, turn: usize, flow: Flow, place: usize) -> Option<Waiting<W>> {
        let of_flow = self.flows.get_mut(&flow)?;
        let taken = of_flow.remove(place)?;
        self.len -= 1;
        self.turns.remove(turn);
        if of_flow.is_empty() {
            self.flows.remove(&flow);
        } else {
            self.turns.push_back(flow);
        }
        Some(taken)
    }

    /// Removes a request that was cancelled.
    pub(super) fn remove(&mut self, flow: Flow, ticket: u64) -> Option<Waiting<W>> {
        let of_flow = self.flows.get_mut(&flow)?;
        let place = of_flow.iter().position(|waiting| waiting.ticket == ticket)?;
        let taken = of_flow.remove(place)?;
        self.len -= 1;
        if of_flow.is_empty() {
            self.flows.remove(&flow);
            self.turns.retain(|other| *other != flow);
        }
        Some(taken)
    }

    /// Removes and returns all expired requests.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Waiting<W>> {
        let is_over = |waiting: &Waiting<W>| waiting.deadline.is_some_and(|deadline| deadline <= now);
        let mut over = Vec::new();
        for of_flow in self.flows.values_mut() {
            if !of_flow.iter().any(is_over) {
                continue;
            }
            let (gone, kept): (VecDeque<_>, VecDeque<_>) = std::mem::take(of_flow).into_iter().partition(is_over);
            *of_flow = kept;
            over.extend(gone);
        }
        if !over.is_empty() {
            self.len -= over.len();
            self.flows.retain(|_, of_flow| !of_flow.is_empty());
            let flows = &self.flows;
            self.turns.retain(|flow| flows.contains_key(flow));
        }
        over
    }
}
