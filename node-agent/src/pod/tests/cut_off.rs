//! Scripts for starts that the death of containerd or the agent cuts off.

use super::*;
use crate::limits::CUT_OFF_STARTS_MAX;

#[test]
fn a_start_is_repeated_only_if_the_program_cannot_have_run() {
    let creating = |cause: &str| format!("failed to create containerd task: {cause}");
    for (reason, message, repeats) in [
        ("StartError", creating("task 1f: already exists"), CUT_OFF_STARTS_MAX),
        (
            "StartError",
            creating("failed to start shim: signal: killed"),
            CUT_OFF_STARTS_MAX,
        ),
        ("StartError", creating("OCI runtime create failed: no such file"), 0),
        (
            "StartError",
            "failed to start containerd task: context canceled".to_owned(),
            0,
        ),
        // A program can write any termination message.
        ("Error", creating("task 1f: already exists"), 0),
    ] {
        let mut world = World::new(mk_pod("Never", vec![mk_container("job")]));
        world.settle();
        for attempt in 0..=repeats {
            assert_eq!(world.summary(), format!("Running, job:Running x{attempt} ready"));
            world.exit("job", 128);
            let run = world.observed.containers.last_mut().unwrap();
            (run.reason, run.message) = (reason.to_owned(), message.clone());
            world.settle();
        }
        assert_eq!(world.status().phase, "Failed", "{message}");
    }
}
