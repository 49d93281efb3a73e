//! Failpoint tests: a server crashes at every failpoint, one after the other, while clients and watchers use all three
//! servers. It is restarted each time, and the cluster must recover. At the end the history is checked: acknowledged
//! writes are kept, responses are linearizable, state hashes match, and watches are complete.
//!
//! The store defines the failpoints. A new one without a scenario does not compile.

mod scenario;
mod stage;

use trireme_engine::faults::Failpoint;

use crate::failpoints::{scenario::Scenario, stage::Stage};

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_at_any_point_breaks_no_promise() {
    let mut stage = Stage::start().await.unwrap_or_else(|error| panic!("{error:#}"));
    for point in Failpoint::ALL {
        let began = tokio::time::Instant::now();
        if let Err(error) = Scenario::of(point).play(&mut stage, point).await {
            panic!("{}: {error:#}\n{}", point.name(), stage.keep());
        }
        eprintln!("{}: {:.1} s", point.name(), began.elapsed().as_secs_f64());
    }
    let (findings, kept) = stage.finish().await.unwrap_or_else(|error| panic!("{error:#}"));
    assert_eq!(findings, [], "kept in {kept:?}");
}

#[test]
fn every_point_is_known_by_its_name() {
    assert_eq!(Failpoint::LogBeforeWrite.name(), "log-before-write");
    for (position, point) in Failpoint::ALL.into_iter().enumerate() {
        assert_eq!((point as usize, point.name().parse()), (position, Ok(point)));
    }
    assert!("none".parse::<Failpoint>().is_err());
}
