//! Property tests of the admission state machine: its rules hold after any sequence of events.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use tokio::time::Instant;

use super::core::{Arrival, Core, Growth, SeatRequest};
use super::tests::small_sizes;
use super::*;
use crate::limits::{BULK_SLICE_BYTES, BULK_SLICE_SEATS};

const SLICE: u64 = BULK_SLICE_BYTES as u64;
const FLOWS: u64 = 4;

#[derive(Debug, Clone)]
enum Step {
    Arrive {
        level: PriorityLevel,
        flow: u64,
        seats: u32,
        answer: Option<bool>,
    },
    /// The oldest admitted request of a level finishes.
    Finish(PriorityLevel),
    /// A waiting request is cancelled.
    Leave(usize),
    /// A client reads its responses.
    Take(u64),
    /// Seconds pass.
    Wait(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let level = prop_oneof![
        Just(PriorityLevel::System),
        Just(PriorityLevel::Users),
        Just(PriorityLevel::Bulk)
    ];
    prop_oneof![
        5 => (level.clone(), 0..FLOWS, 1_u32..3, proptest::option::of(any::<bool>()))
            .prop_map(|(level, flow, seats, answer)| Step::Arrive { level, flow, seats, answer }),
        4 => level.prop_map(Step::Finish),
        1 => (0_usize..16).prop_map(Step::Leave),
        1 => (0..FLOWS).prop_map(Step::Take),
        1 => (1_u64..4).prop_map(Step::Wait),
    ]
}

/// Reference model of the state machine.
struct World {
    core: Core<u64>,
    sizes: FlowControlLimits,
    now: Instant,
    next: u64,
    working: [VecDeque<(u64, SeatRequest)>; 3],
    /// Waiting requests by ticket: flow, request and start time.
    waiting: BTreeMap<u64, (u64, SeatRequest, Instant)>,
    held: BTreeMap<Flow, u64>,
    /// Number of requests of the same level that were admitted since this one is the first of its flow.
    passed: BTreeMap<u64, usize>,
}

impl World {
    fn new() -> Self {
        let sizes = small_sizes();
        Self {
            core: Core::new(sizes),
            sizes,
            now: Instant::now(),
            next: 0,
            working: Default::default(),
            waiting: BTreeMap::new(),
            held: BTreeMap::new(),
            passed: BTreeMap::new(),
        }
    }

    fn size(&self, level: PriorityLevel) -> LevelLimits {
        [self.sizes.system, self.sizes.users, self.sizes.bulk][level.index()]
    }

    fn take(&mut self, step: &Step) {
        match *step {
            Step::Arrive {
                level,
                flow,
                seats,
                answer,
            } => self.arrive(level, Flow(flow), seats, answer),
            Step::Finish(level) => {
                if let Some((_, request)) = self.working[level.index()].pop_front() {
                    self.core.finish(level, request.seats);
                    if let Some(growth) = request.growth {
                        self.core.complete(level, growth.reservation);
                    }
                }
            }
            Step::Leave(place) => {
                let found = self
                    .waiting
                    .iter()
                    .nth(place)
                    .map(|(ticket, (_, request, _))| (*ticket, *request));
                if let Some((ticket, request)) = found {
                    assert!(self.core.leave(request.level, request.flow, ticket));
                    assert!(!self.core.leave(request.level, request.flow, ticket), "once");
                    self.waiting.remove(&ticket);
                }
            }
            Step::Take(flow) => {
                // Memory for slices in progress stays reserved.
                let growing = self.working[2]
                    .iter()
                    .filter(|(_, request)| request.flow == Flow(flow) && request.growth.is_some());
                let kept = growing.count() as u64 * SLICE;
                let held = self.held.entry(Flow(flow)).or_default();
                self.core.shrink(PriorityLevel::Bulk, Flow(flow), *held - kept);
                *held = kept;
            }
            Step::Wait(seconds) => {
                self.now += Duration::from_secs(seconds);
                for (who, refused) in self.core.tick(self.now) {
                    let ticket = self.ticket_of(who);
                    let (_, request, since) = self.waiting.remove(&ticket).expect("it waited");
                    assert_eq!(refused.level, request.level);
                    assert!(self.now - since >= self.size(request.level).patience);
                }
                for (_, request, since) in self.waiting.values() {
                    assert!(
                        self.now - *since < self.size(request.level).patience,
                        "no request waits longer"
                    );
                }
            }
        }
        while let Some(who) = self.core.grant_next() {
            let ticket = self.ticket_of(who);
            let (_, request, _) = self.waiting.remove(&ticket).expect("it waited");
            self.check_turn(ticket, &request);
            self.grant(who, request);
        }
    }

    fn ticket_of(&self, who: u64) -> u64 {
        let found = self.waiting.iter().find(|(_, (waits, ..))| *waits == who);
        *found.expect("only those who wait are told").0
    }

    fn arrive(&mut self, level: PriorityLevel, flow: Flow, seats: u32, answer: Option<bool>) {
        let who = self.next;
        self.next += 1;
        let is_bulk = level == PriorityLevel::Bulk;
        let growth = answer.filter(|_| is_bulk).map(|is_first| Growth {
            reservation: who,
            bytes: SLICE,
            is_first,
        });
        let seats = if is_bulk { BULK_SLICE_SEATS } else { seats };
        let request = SeatRequest {
            level,
            flow,
            seats: self.core.clamp(level, seats),
            growth,
            patient: false,
        };
        let now = self.now;
        match self.core.arrive(request, || now, || who) {
            Ok(Arrival::Granted) => {
                let others = self.waiting.values().any(|(_, other, _)| other.level == level);
                assert!(!others, "no request overtakes waiting ones");
                self.grant(who, request);
            }
            Ok(Arrival::Waits(ticket, deadline)) => {
                assert_eq!(deadline, Some(self.now + self.size(level).patience));
                self.waiting.insert(ticket, (who, request, self.now));
            }
            Err(refused) => {
                let of_level = self.waiting.values().filter(|(_, other, _)| other.level == level);
                let of_flow = of_level.clone().filter(|(_, other, _)| other.flow == flow).count();
                match refused.reason {
                    OverloadReason::QueueFull => assert_eq!(of_level.count(), self.size(level).waiting),
                    OverloadReason::FlowQueueFull => assert_eq!(of_flow, self.size(level).waiting_of_flow),
                    other => panic!("an arrival is not refused for {other:?}"),
                }
            }
        }
    }

    fn grant(&mut self, who: u64, request: SeatRequest) {
        if request.growth.is_some() {
            *self.held.entry(request.flow).or_default() += SLICE;
        }
        self.working[request.level.index()].push_back((who, request));
    }

    /// The first request of a flow that needs only a seat is overtaken by at most one request of each other flow.
    fn check_turn(&mut self, taken: u64, request: &SeatRequest) {
        self.passed.remove(&taken);
        let mut heads: BTreeMap<Flow, u64> = BTreeMap::new();
        for (ticket, (_, other, _)) in &self.waiting {
            if other.level == request.level {
                heads.entry(other.flow).or_insert(*ticket);
            }
        }
        for (flow, ticket) in heads {
            let (_, other, _) = &self.waiting[&ticket];
            assert!(
                request.growth.is_some() || flow != request.flow || ticket > taken || other.growth.is_some(),
                "a flow is in order"
            );
            if other.growth.is_none() {
                let passed = self.passed.entry(ticket).or_default();
                *passed += 1;
                // A flow that was served goes to the end of the round.
                assert!(*passed <= FLOWS as usize, "the flow {flow:?} starves");
            }
        }
    }

    fn check(&self) {
        let usage = self.core.usage().by_level();
        let mut in_use = 0;
        for (level, used) in usage {
            let size = self.size(level);
            let working: u32 = self.working[level.index()]
                .iter()
                .map(|(_, request)| request.seats)
                .sum();
            assert_eq!(used.seats_in_use, u64::from(working), "{level}");
            let waiting = self
                .waiting
                .values()
                .filter(|(_, request, _)| request.level == level)
                .count();
            assert_eq!(used.waiting, waiting as u64, "{level}");
            assert!(waiting <= size.waiting);
            in_use += working;
            if level != PriorityLevel::Bulk {
                // No level can use the seats reserved for another, so the first request of a level is admitted.
                assert!(working <= size.seats);
                let first = self.waiting.values().find(|(_, request, _)| request.level == level);
                assert!(
                    first.is_none() || working > 0,
                    "no request waits while its level is idle"
                );
            }
        }
        let (_, bulk) = usage[2];
        let slices = self.working[2].len() as u32;
        assert!(slices <= 1 || slices * BULK_SLICE_SEATS <= self.sizes.spare_seats);
        assert_eq!(bulk.response_bytes, self.held.values().sum::<u64>());
        assert!(bulk.response_bytes <= self.sizes.bulk.response_bytes + self.sizes.overflow_response_bytes);
        // Work conservation: no request waits for a seat while one is free.
        let wants_seat = self
            .waiting
            .values()
            .any(|(_, request, _)| request.level == PriorityLevel::Bulk && request.growth.is_none());
        let is_spare = slices == 0 || in_use + BULK_SLICE_SEATS <= self.sizes.spare_seats;
        assert!(!(wants_seat && is_spare), "no request waits while a seat is free");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn the_rules_hold_whatever_happens(steps in vec(step(), 1..120)) {
        let mut world = World::new();
        for step in &steps {
            world.take(step);
            world.check();
        }
        // When all work finishes, every request that waits for a seat is admitted. None starves.
        loop {
            for flow in 0..FLOWS {
                world.take(&Step::Take(flow));
            }
            if world.working.iter().all(VecDeque::is_empty) {
                break;
            }
            for level in PriorityLevel::ALL {
                world.take(&Step::Finish(level));
                world.check();
            }
        }
        prop_assert!(world.waiting.is_empty(), "{:?}", world.waiting);
    }
}
