//! Short run of the chaos test, and a check that it detects a planted bug.

use trireme_tests::{
    chaos::{ChaosOptions, ChaosReport, faults::Fault, run},
    harness::ClusterOptions,
};

/// Number of faults in a short run.
const FAULTS: usize = 5;
/// Number of concurrent writers.
const WRITERS: usize = 8;

/// Text that a leader logs when the planted bug is active. It is not active while members join.
const AT_WORK: &str = "planted: appends are acknowledged before they are sent";

async fn run_short(fault: Fault, faults: usize, logged: &'static str, cluster: ClusterOptions) -> ChaosReport {
    let report = run(&ChaosOptions {
        cluster,
        faults,
        fault,
        // The full tier has time for it.
        latency: fault == Fault::Stop && trireme_require::root(),
        logged,
        writers: WRITERS,
        leave_broken: faults == 1,
        verbose: true,
    })
    .await
    .unwrap_or_else(|error| panic!("the run failed: {error:#}"));
    eprintln!(
        "{} acknowledged, {} unknown, {} watched, gaps {:?}",
        report.acknowledged, report.unknown, report.watched, report.write_gaps
    );
    report
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leaders_lose_no_acknowledged_write() {
    let report = run_short(Fault::Kill, FAULTS, "", ClusterOptions::default()).await;
    assert_eq!(report.violations, [], "kept in {:?}", report.kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn stopped_and_continued_leaders_break_no_promise() {
    let report = run_short(Fault::Stop, FAULTS, "", ClusterOptions::default()).await;
    assert_eq!(report.violations, [], "kept in {:?}", report.kept);
}

/// A leader that acknowledges before its followers have the entry loses writes when it is killed. The leader is not
/// started again: it would find that the others have continued without its committed entries, and refuse to start.
#[tokio::test(flavor = "multi_thread")]
async fn a_planted_bug_is_caught() {
    let report = run_short(
        Fault::Kill,
        1,
        AT_WORK,
        ClusterOptions {
            environment: vec![("TRIREME_PLANTED".to_owned(), "ack-before-replication".to_owned())],
            ..ClusterOptions::default()
        },
    )
    .await;
    let caught = report.violations.iter().any(|violation| violation.rule.contains("I1"));
    assert!(
        caught,
        "acknowledged writes were lost, but not detected: {:?}",
        report.violations
    );
    if let Some(kept) = report.kept.as_deref().and_then(|kept| kept.parent()) {
        // The failure is expected, so delete the data.
        std::fs::remove_dir_all(kept).expect("the run's folder can be deleted");
    }
}
