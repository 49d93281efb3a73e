//! Measures the cost of acquiring and releasing a seat of an idle priority level, on one thread and on several.
//!
//! `cargo run --release -p trireme-store --example flow_control -- [TIMES] [THREADS]`

use std::sync::Arc;

use futures::FutureExt;
use tokio::time::Instant;
use trireme_kv::flow_control::{Flow, FlowControl, FlowControlLimits, PriorityLevel, Requester};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut numbers = std::env::args().skip(1).map(|text| text.parse::<usize>());
    let mut next = |default: usize| numbers.next().unwrap_or(Ok(default));
    let (times, threads) = (next(5_000_000)?, next(2)?);
    let flow_control = FlowControl::new(FlowControlLimits::of_machine());
    for threads in [1, threads] {
        let start = Instant::now();
        std::thread::scope(|scope| {
            for thread in 0..threads {
                let flow_control = &flow_control;
                scope.spawn(move || enter(flow_control, thread as u64, times));
            }
        });
        let nanoseconds = start.elapsed().as_nanos() as f64 / times as f64;
        println!("{threads} threads, {times} times each: {nanoseconds:.0} ns to acquire and release a seat");
    }
    Ok(())
}

/// Repeatedly acquires and releases a seat of the level `users`.
fn enter(flow_control: &Arc<FlowControl>, flow: u64, times: usize) {
    let requester = Requester {
        level: PriorityLevel::Users,
        flow: Flow(flow),
    };
    for _ in 0..times {
        // It never waits, so it needs no runtime.
        let seat = flow_control.acquire(requester, 256).now_or_never();
        std::hint::black_box(&seat);
    }
}
