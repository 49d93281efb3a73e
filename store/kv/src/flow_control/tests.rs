//! Tests of the admission state machine with tables, and of the tasks that use it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::core::{Arrival, Core, Growth, SeatRequest};
use super::*;
use crate::limits::{BULK_SLICE_BYTES, BULK_SLICE_SEATS};

const SLICE: u64 = BULK_SLICE_BYTES as u64;

/// Small limits: two seats per level, three waiting requests, two per flow.
pub(super) fn small_sizes() -> FlowControlLimits {
    let level = |seats| LevelLimits {
        seats,
        waiting: 3,
        waiting_of_flow: 2,
        patience: Duration::from_secs(5),
        retry_after: Duration::from_millis(100),
        response_bytes: 3 * SLICE,
        response_bytes_of_flow: 2 * SLICE,
    };
    FlowControlLimits {
        system: level(2),
        users: level(2),
        bulk: level(BULK_SLICE_SEATS),
        spare_seats: 2 * BULK_SLICE_SEATS + 1,
        overflow_response_bytes: 4 * SLICE,
    }
}

fn request(level: PriorityLevel, flow: u64) -> SeatRequest {
    SeatRequest {
        level,
        flow: Flow(flow),
        seats: if level == PriorityLevel::Bulk {
            BULK_SLICE_SEATS
        } else {
            1
        },
        growth: None,
        patient: false,
    }
}

/// Outcome for each of several simultaneous requests: `+` is admitted, `.` waits, otherwise the reason for the
/// rejection.
fn arrive(core: &mut Core<u64>, asks: &[SeatRequest]) -> Vec<&'static str> {
    let now = Instant::now();
    let told = asks.iter().enumerate().map(
        |(number, request)| match core.arrive(*request, || now, || number as u64) {
            Ok(Arrival::Granted) => "+",
            Ok(Arrival::Waits(..)) => ".",
            Err(refused) => match refused.reason {
                OverloadReason::QueueFull => "queue",
                OverloadReason::FlowQueueFull => "flow",
                OverloadReason::Timeout | OverloadReason::ResponseBytes | OverloadReason::ProposalBytes => "other",
            },
        },
    );
    told.collect()
}

#[test]
fn a_level_runs_then_queues_then_rejects() {
    for level in [PriorityLevel::System, PriorityLevel::Users] {
        let mut core = Core::new(small_sizes());
        let asks: Vec<SeatRequest> = [1, 1, 1, 1, 1, 2, 3].map(|flow| request(level, flow)).to_vec();
        // Two requests of the flow work and two wait. Its next one is rejected, one of another flow may wait, and then
        // the queue is full.
        assert_eq!(arrive(&mut core, &asks), ["+", "+", ".", ".", "flow", ".", "queue"]);
        let used = core.usage().by_level()[level.index()].1;
        assert_eq!(
            (used.seats_in_use, used.waiting, used.admitted, used.refused),
            (2, 3, 2, 2)
        );
    }
}

#[test]
fn bulk_takes_what_is_spare_and_leaves_the_reserve() {
    let mut core = Core::new(small_sizes());
    let bulk = |flow| request(PriorityLevel::Bulk, flow);
    // Without other requests, bulk work has its own slice and the spare one.
    assert_eq!(arrive(&mut core, &[bulk(1), bulk(2), bulk(3)]), ["+", "+", "."]);
    // The other levels have their reserved seats.
    let others = [
        request(PriorityLevel::System, 1),
        request(PriorityLevel::Users, 1),
        request(PriorityLevel::Users, 2),
    ];
    assert_eq!(arrive(&mut core, &others), ["+", "+", "+"]);
    // They use more than an idle server has, so only one slice continues.
    core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    assert_eq!(core.grant_next(), None);
    core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    assert_eq!(core.grant_next(), Some(2));
    // When they have finished, the spare slice is free again.
    assert_eq!(arrive(&mut core, &[bulk(4)]), ["."]);
    core.finish(PriorityLevel::Users, 1);
    core.finish(PriorityLevel::Users, 1);
    assert_eq!(core.grant_next(), Some(0));
}

#[test]
fn flows_take_turns_and_each_keeps_its_order() {
    let mut sizes = small_sizes();
    (sizes.users.waiting, sizes.users.waiting_of_flow) = (100, 100);
    let mut core = Core::new(sizes);
    let users = |flow| request(PriorityLevel::Users, flow);
    // One flow sends many requests, then two others send one each.
    let flows = [1, 1, 1, 1, 1, 1, 2, 3, 2];
    arrive(&mut core, &flows.map(users));
    let mut order = Vec::new();
    while order.len() < 7 {
        core.finish(PriorityLevel::Users, 1);
        order.extend(core.grant_next());
    }
    assert_eq!(order, [2, 6, 7, 3, 8, 4, 5]);
}

#[test]
fn those_who_wait_too_long_are_told_so() {
    let mut core = Core::new(small_sizes());
    arrive(&mut core, &[1, 1, 1, 2].map(|flow| request(PriorityLevel::Users, flow)));
    let patient = SeatRequest {
        patient: true,
        ..request(PriorityLevel::Users, 9)
    };
    arrive(&mut core, &[patient]);
    let now = Instant::now();
    assert!(core.tick(now).is_empty());
    let told = core.tick(now + Duration::from_secs(6));
    let told: Vec<(u64, OverloadReason)> = told.into_iter().map(|(who, refused)| (who, refused.reason)).collect();
    assert_eq!(told, [(2, OverloadReason::Timeout), (3, OverloadReason::Timeout)]);
    // The request that can wait longer is still in the queue.
    assert_eq!(core.usage().users.waiting, 1);
    core.finish(PriorityLevel::Users, 1);
    assert_eq!(core.grant_next(), Some(0));
}

#[test]
fn what_asks_for_more_than_there_is_gets_all_of_it() {
    let core: Core<u64> = Core::new(small_sizes());
    assert_eq!(core.clamp(PriorityLevel::Users, 1_000), 2);
    assert_eq!(core.clamp(PriorityLevel::Users, 0), 1);
}

/// Request for a slice of a response.
fn growing(flow: u64, reservation: u64, is_first: bool) -> SeatRequest {
    SeatRequest {
        growth: Some(Growth {
            reservation,
            bytes: SLICE,
            is_first,
        }),
        ..request(PriorityLevel::Bulk, flow)
    }
}

#[test]
fn one_answer_at_a_time_may_go_beyond_the_bound_and_gets_finished() {
    let mut core = Core::new(small_sizes());
    let slice = |core: &mut Core<u64>, request| {
        let told = arrive(core, &[request])[0];
        if told == "+" {
            core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
        }
        told
    };
    for (flow, reservation) in [(1, 1), (2, 2), (3, 3)] {
        assert_eq!(slice(&mut core, growing(flow, reservation, true)), "+");
    }
    // The limit is reached. No response may start. The first that continues may exceed the limit.
    assert_eq!(slice(&mut core, growing(2, 2, false)), "+");
    assert_eq!(core.usage().bulk.response_bytes, 4 * SLICE);
    assert_eq!(slice(&mut core, growing(4, 4, true)), ".");
    assert_eq!(slice(&mut core, growing(3, 3, false)), ".");
    // The response that may exceed the limit overtakes those that wait for bytes.
    assert_eq!(slice(&mut core, growing(2, 2, false)), ".");
    assert_eq!(core.grant_next(), Some(0));
    core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    assert_eq!(core.grant_next(), None);
    // The response is complete, but its client has not read it. Another one may be completed within the second limit.
    core.complete(PriorityLevel::Bulk, 2);
    assert_eq!(core.grant_next(), Some(0), "now reservation 3 may exceed the limit");
    core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    // The client has read it. The request that wants to start still waits for reservation 3.
    core.shrink(PriorityLevel::Bulk, Flow(2), 3 * SLICE);
    assert_eq!(core.usage().bulk.response_bytes, 3 * SLICE);
    core.shrink(PriorityLevel::Bulk, Flow(3), 2 * SLICE);
    assert_eq!(core.grant_next(), Some(0), "now there is room to begin");
}

#[test]
fn a_flow_that_does_not_take_its_answers_leaves_room_for_others() {
    let mut core = Core::new(small_sizes());
    for reservation in 0..2 {
        assert_eq!(arrive(&mut core, &[growing(1, reservation, true)]), ["+"]);
        core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    }
    // The flow's share is used up, although there is room.
    assert_eq!(
        arrive(&mut core, &[growing(1, 2, true), growing(2, 3, true)]),
        [".", "."]
    );
    assert_eq!(core.grant_next(), Some(1));
    core.finish(PriorityLevel::Bulk, BULK_SLICE_SEATS);
    assert_eq!(core.grant_next(), None);
    let refused = core.tick(Instant::now() + Duration::from_secs(6));
    assert_eq!(refused[0].1.reason, OverloadReason::ResponseBytes);
}

#[test]
fn answers_that_are_there_already_are_held_or_refused_at_once() {
    let mut core: Core<u64> = Core::new(small_sizes());
    let mut hold = |flow, slices: u64| core.hold(PriorityLevel::Users, Flow(flow), slices * SLICE).is_ok();
    // The largest response is accepted even if it exceeds a flow's share.
    assert!(hold(1, 3));
    assert!(!hold(2, 1), "there is no room");
    core.shrink(PriorityLevel::Users, Flow(1), 2 * SLICE);
    assert_eq!(
        core.hold(PriorityLevel::Users, Flow(1), 2 * SLICE)
            .map_err(|refused| refused.reason),
        Err(OverloadReason::ResponseBytes)
    );
    assert!(core.hold(PriorityLevel::Users, Flow(2), SLICE).is_ok());
}

#[test]
fn small_flows_have_a_reserve_in_a_full_level() {
    let mut core: Core<u64> = Core::new(small_sizes());
    let mut hold = |flow: u64, bytes: u64| core.hold(PriorityLevel::Users, Flow(flow), bytes).is_ok();
    assert!(hold(100, 3 * SLICE));
    let small = crate::limits::SMALL_FLOWS_IN_RESERVE;
    let bytes = 3 * SLICE / crate::limits::RESPONSE_RESERVE_SHARE / small;
    assert!(!hold(0, bytes + 1));
    assert!((0..small).all(|flow| hold(flow, bytes)));
    assert!(!hold(small, bytes));
}

fn flow_control() -> Arc<FlowControl> {
    FlowControl::new(small_sizes())
}

fn users(flow: u64) -> Requester {
    Requester {
        level: PriorityLevel::Users,
        flow: Flow(flow),
    }
}

#[tokio::test]
async fn a_task_that_waits_is_woken_by_one_that_ends() {
    let flow_control = flow_control();
    let first = flow_control.acquire(users(1), 1).await.expect("a seat");
    let _second = flow_control.acquire(users(1), 1).await.expect("a seat");
    let waits = trireme_task::spawn({
        let flow_control = flow_control.clone();
        async move { flow_control.acquire(users(2), 1).await.map(drop) }
    });
    while flow_control.usage().users.waiting == 0 {
        tokio::task::yield_now().await;
    }
    drop(first);
    assert_eq!(waits.await.expect("no panic"), Ok(()));
    assert_eq!(flow_control.usage().users.seats_in_use, 1);
}

#[tokio::test(start_paused = true)]
async fn a_task_that_waits_too_long_is_refused_with_a_hint() {
    let flow_control = flow_control();
    let _seats = (
        flow_control.acquire(users(1), 1).await,
        flow_control.acquire(users(1), 1).await,
    );
    let refused = flow_control
        .acquire(users(2), 1)
        .await
        .expect_err("no seat becomes free");
    assert_eq!(
        (refused.level, refused.reason),
        (PriorityLevel::Users, OverloadReason::Timeout)
    );
    let text = refused.to_string();
    assert!(text.contains("queue `users`") && text.contains("100ms"), "{text}");
    assert_eq!(flow_control.usage().users.waiting, 0);
}

#[tokio::test]
async fn a_task_that_goes_away_leaves_nothing_behind() {
    let flow_control = flow_control();
    let first = flow_control.acquire(users(1), 1).await.expect("a seat");
    let second = flow_control.acquire(users(1), 1).await.expect("a seat");
    // The caller gives up while its request waits.
    let mut waits = Box::pin(flow_control.acquire(users(2), 1));
    assert!(waits.as_mut().now_or_never().is_none());
    drop(waits);
    assert_eq!(flow_control.usage().users.waiting, 0);
    // The caller gives up when its request is admitted, but before it learns that.
    let mut waits = Box::pin(flow_control.acquire(users(2), 1));
    assert!(waits.as_mut().now_or_never().is_none());
    drop(first);
    assert_eq!(flow_control.usage().users.seats_in_use, 2);
    drop(waits);
    assert_eq!(flow_control.usage().users.seats_in_use, 1);
    drop(second);
    // The same for memory of a response.
    let seat = flow_control.acquire_slice(Flow(3)).await.expect("a seat");
    let other = flow_control.acquire_slice(Flow(3)).await.expect("a seat");
    let mut reservation = flow_control.reserve_response(Flow(4));
    let mut waits = Box::pin(reservation.acquire_slice());
    assert!(waits.as_mut().now_or_never().is_none());
    drop(seat);
    assert_eq!(flow_control.usage().bulk.response_bytes, SLICE);
    drop(waits);
    drop((reservation, other));
    let FlowControlUsage { users, bulk, .. } = flow_control.usage();
    assert_eq!((users.seats_in_use, bulk.seats_in_use, bulk.response_bytes), (0, 0, 0));
}

#[tokio::test]
async fn the_limit_for_responses_can_change() {
    let flow_control = flow_control();
    let mut reservation = flow_control.reserve_response(Flow(1));
    for (users_bytes, fits) in [(SLICE - 1, false), (SLICE, true)] {
        flow_control.limit_responses([0, users_bytes, 0]);
        let reserved = reservation.reserve(PriorityLevel::Users, BULK_SLICE_BYTES);
        assert_eq!(reserved.is_ok(), fits);
    }
}

#[tokio::test]
async fn an_answer_moves_from_small_to_large_and_takes_what_it_needs() {
    let flow_control = flow_control();
    let mut reservation = flow_control.reserve_response(Flow(1));
    reservation
        .reserve(PriorityLevel::Users, 100)
        .expect("small answers take no room");
    assert!(!reservation.is_reserved());
    reservation
        .reserve(PriorityLevel::Users, 100_000)
        .expect("there is room");
    assert_eq!(flow_control.usage().users.response_bytes, 100_000);
    let seat = reservation.acquire_slice().await.expect("a seat");
    let FlowControlUsage { users, bulk, .. } = flow_control.usage();
    assert_eq!((users.response_bytes, bulk.response_bytes), (0, 100_000 + SLICE));
    drop(seat);
    reservation.set_bytes(150_000);
    assert_eq!(flow_control.usage().bulk.response_bytes, 150_000);
    // A single value may exceed a slice.
    drop(reservation.acquire_slice().await.expect("a seat"));
    reservation.set_bytes(2 * BULK_SLICE_BYTES);
    assert_eq!(flow_control.usage().bulk.response_bytes, 2 * SLICE);
    drop(reservation);
    assert_eq!(flow_control.usage().bulk.response_bytes, 0);
}

/// Otherwise, under overload, every response would be started and none completed.
#[tokio::test(start_paused = true)]
async fn an_answer_that_was_begun_is_not_refused_where_nobody_else_may_even_wait() {
    let flow_control = flow_control();
    let mut reservation = flow_control.reserve_response(Flow(1));
    drop(reservation.acquire_slice().await.expect("a seat"));
    reservation.set_bytes(BULK_SLICE_BYTES);
    let seats = [
        flow_control.acquire_slice(Flow(2)).await.expect("a seat"),
        flow_control.acquire_slice(Flow(2)).await.expect("a seat"),
    ];
    let mut waiting: Vec<_> = [3, 3, 4]
        .map(|flow| Box::pin(flow_control.acquire_slice(Flow(flow))))
        .into();
    for waits in &mut waiting {
        assert!(waits.as_mut().now_or_never().is_none());
    }
    let mut begins = flow_control.reserve_response(Flow(5));
    assert_eq!(
        begins.acquire_slice().await.expect_err("the queue is full").reason,
        OverloadReason::QueueFull
    );
    let mut goes_on = Box::pin(reservation.acquire_slice());
    assert!(goes_on.as_mut().now_or_never().is_none(), "it waits");
    // This holds even after all other requests have timed out.
    tokio::time::sleep(2 * small_sizes().bulk.patience).await;
    assert!(goes_on.as_mut().now_or_never().is_none(), "it still waits");
    drop((seats, waiting));
    drop(goes_on.await.expect("its turn"));
}

#[tokio::test]
async fn a_stream_has_a_seat_only_while_it_makes_a_piece() {
    use futures::StreamExt;
    let flow_control = flow_control();
    let seen = Arc::clone(&flow_control);
    let pieces = futures::stream::iter(0..3).map(move |piece| Ok((piece, seen.usage().bulk.seats_in_use)));
    let mut made = seat_per_item(&flow_control, pieces.boxed());
    for piece in 0..3 {
        let (made, seats) = made.next().await.expect("a piece").expect("no failure");
        assert_eq!((made, seats), (piece, u64::from(BULK_SLICE_SEATS)));
        assert_eq!(flow_control.usage().bulk.seats_in_use, 0, "while its reader is slow");
    }
    assert!(made.next().await.is_none());
}
