//! Tests invariant I8 and the exact counts: stale views and interrupted passes change neither the end nor the number of
//! pods.

use super::*;

/// State that must not depend on timing: succeeded and failed pods and the reason of the end, by Job; then the number of
/// created and deleted pods.
type End = (Vec<(String, i32, i32, String)>, usize, usize);

fn end_of(harness: &Harness) -> End {
    let jobs = harness.list::<Job>().into_iter().map(|job| {
        let status = job.status.clone().unwrap_or_default();
        let reason = jobs::end_of(job).map(|end| end.reason.clone());
        let name = metadata_of(job).name.clone();
        (name, status.succeeded, status.failed, reason.unwrap_or_default())
    });
    (jobs.collect(), harness.created["pods"], harness.deleted["pods"])
}

/// A cluster with Jobs that complete, fail, and are suspended for a while.
fn busy(seed: u64, disturb: impl Fn(&mut Harness)) -> Harness {
    let mut harness = Harness::new(3, seed);
    // The number after the last dash of a Job's name is the exit code. The pods of `late` wait.
    harness.run_program(|pod| {
        let job = &owners::controller_of(metadata_of(pod))?.name;
        job.rsplit_once('-')?.1.parse().ok()
    });
    let mut add = |name: &str, completions: i32, change: fn(&mut JobSpec)| {
        let mut job = mk_job("default", name, completions);
        change(job.spec.as_mut().unwrap());
        harness.create(job);
    };
    add("plain-0", 7, |spec| spec.parallelism = Some(3));
    add("indexed-0", 5, indexed);
    add("failing-1", 1, |spec| spec.backoff_limit = Some(1));
    add("limited-1", 2, |spec| {
        indexed(spec);
        spec.backoff_limit_per_index = Some(1);
    });
    add("late", 3, |_| {});
    disturb(&mut harness);
    harness.settle();
    harness.change::<Job>("default", "late", |job| job.spec.as_mut().unwrap().suspend = Some(true));
    disturb(&mut harness);
    harness.settle();
    harness.change::<Job>("default", "late", |job| {
        job.spec.as_mut().unwrap().suspend = Some(false);
    });
    disturb(&mut harness);
    harness.pass_seconds(15);
    harness.run_program(|_| Some(0));
    harness.settle();
    harness
}

#[test]
fn any_interruption_comes_to_the_same_end() {
    let expected = end_of(&busy(0, |_| {}));
    let done = |name: &str, succeeded, failed, reason: &str| (name.to_owned(), succeeded, failed, reason.to_owned());
    assert_eq!(
        expected.0,
        [
            done("failing-1", 0, 2, "BackoffLimitExceeded"),
            done("indexed-0", 5, 0, "CompletionsReached"),
            done("late", 3, 0, "CompletionsReached"),
            done("limited-1", 0, 4, "FailedIndexes"),
            done("plain-0", 7, 0, "CompletionsReached"),
        ]
    );
    // 2 + 5 + 6 + 4 + 7 pods. The suspended Job lost 3.
    assert_eq!((expected.1, expected.2), (24, 3));
    for seed in 1..25 {
        let harness = busy(seed, |harness| {
            harness.stumbles = seed % 3 != 0;
            harness.lags = seed % 2 == 0;
            harness.full_pass();
        });
        assert_eq!(end_of(&harness), expected, "seed {seed}");
    }
}

#[test]
fn further_passes_write_nothing() {
    let mut harness = busy(1, |_| {});
    let (revision, events) = (harness.store.revision(), harness.events.len());
    for _ in 0..3 {
        harness.full_pass();
        harness.settle();
    }
    assert_eq!((harness.store.revision(), harness.events.len()), (revision, events));
}

/// A Job was once declared finished before its controller saw all of its own pods.
#[test]
fn no_job_completes_early_when_leaders_change() {
    const COMPLETIONS: i32 = 200;
    for seed in 0..4 {
        let mut harness = Harness::new(2, seed);
        (harness.lags, harness.stumbles) = (true, true);
        harness.always(|world| {
            let job = world.get::<Job>(&ObjectKey::new("default", "web"));
            let succeeded = job
                .and_then(|job| job.status.as_ref())
                .map_or(0, |status| status.succeeded);
            assert!(succeeded <= COMPLETIONS);
            assert!(succeeded == COMPLETIONS || !job.is_some_and(jobs::is_finished));
        });
        harness.run_program(|_| Some(0));
        create(&mut harness, COMPLETIONS, |spec| spec.parallelism = Some(60));
        for _ in 0..20 {
            harness.steps(37);
            harness.new_leader();
        }
        harness.settle();
        assert_eq!((status(&harness).succeeded, status(&harness).failed), (COMPLETIONS, 0));
        assert_eq!(
            harness.created["pods"],
            usize::try_from(COMPLETIONS).unwrap(),
            "seed {seed}"
        );
    }
}
