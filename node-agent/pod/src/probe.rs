//! Evaluates probe results with their thresholds.

use std::time::Duration;
use trireme_node_base::time::Tick;
use trireme_proto::api::core::v1::{Container, ContainerStatus, Probe};

const PERIOD_DEFAULT_SECONDS: i32 = 10;
const TIMEOUT_DEFAULT_SECONDS: i32 = 1;
const SUCCESS_THRESHOLD_DEFAULT: i32 = 1;
const FAILURE_THRESHOLD_DEFAULT: i32 = 3;

/// Result of all probes of a running container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Ready to serve.
    pub ready: bool,
    /// Startup is complete.
    pub started: bool,
    /// The container must be restarted.
    pub must_restart: bool,
}

/// Type of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    /// `startupProbe`.
    Startup,
    /// `readinessProbe`.
    Readiness,
    /// `livenessProbe`.
    Liveness,
}

/// Results of one probe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tally {
    successes: i32,
    failures: i32,
    /// Last result that has reached its threshold.
    settled: Option<bool>,
    last_at: Option<Tick>,
}

impl Tally {
    fn record(&mut self, probe: &Probe, succeeded: bool, now: Tick) {
        // The first probe runs as early as it may. Its failure does not count, so that a container has as many whole periods as
        // the threshold says. The kubelet's first probe comes up to one period later.
        if self.last_at.replace(now).is_none() && !succeeded {
            return;
        }
        if succeeded {
            self.successes = self.successes.saturating_add(1);
            self.failures = 0;
        } else {
            self.failures = self.failures.saturating_add(1);
            self.successes = 0;
        }
        if self.successes >= or_default(probe.success_threshold, SUCCESS_THRESHOLD_DEFAULT) {
            self.settled = Some(true);
        } else if self.failures >= or_default(probe.failure_threshold, FAILURE_THRESHOLD_DEFAULT) {
            self.settled = Some(false);
        }
    }
}

/// State of the probes for one run of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeState {
    startup: Tally,
    readiness: Tally,
    liveness: Tally,
}

impl ProbeState {
    /// Creates the state of a container that an earlier agent probed and last reported as `told`. This result holds
    /// until a probe changes it. `spread` (0 to 1) delays the first probes by this part of their period, so that the
    /// probes of a node do not all run at once.
    pub fn adopted(container: &Container, told: &ContainerStatus, now: Tick, spread: f64) -> Self {
        if told.started != Some(true) {
            return Self::default();
        }
        let tally = |kind, settled| {
            let Some(probe) = probe_of(container, kind) else {
                return Tally::default();
            };
            let period = period(probe);
            Tally {
                settled,
                last_at: Some(now.minus(period).plus(period.mul_f64(spread.clamp(0.0, 1.0)))),
                ..Tally::default()
            }
        };
        Self {
            startup: tally(ProbeKind::Startup, Some(true)),
            readiness: tally(ProbeKind::Readiness, Some(told.ready)),
            liveness: tally(ProbeKind::Liveness, None),
        }
    }

    /// Records a result.
    pub fn record(&mut self, container: &Container, kind: ProbeKind, succeeded: bool, now: Tick) {
        if let Some(probe) = probe_of(container, kind) {
            self.tally_mut(kind).record(probe, succeeded, now);
        }
    }

    /// Notes that a probe could not run. It is tried again after its period.
    pub fn postpone(&mut self, kind: ProbeKind, now: Tick) {
        self.tally_mut(kind).last_at = Some(now);
    }

    /// Evaluates the results.
    pub fn verdict(&self, container: &Container) -> Verdict {
        let has = |kind| probe_of(container, kind).is_some();
        Verdict {
            started: !has(ProbeKind::Startup) || self.startup.settled == Some(true),
            ready: !has(ProbeKind::Readiness) || self.readiness.settled == Some(true),
            must_restart: self.must_restart(),
        }
    }

    fn must_restart(&self) -> bool {
        self.liveness.settled == Some(false) || self.startup.settled == Some(false)
    }

    /// Returns the next probes with their times. The others wait for the startup probe. For a container that is being
    /// stopped, only the readiness probe runs.
    pub fn due(
        &self,
        container: &Container,
        started_at: Tick,
        is_ending: bool,
    ) -> impl Iterator<Item = (Tick, ProbeKind)> {
        let starting = probe_of(container, ProbeKind::Startup).is_some() && self.startup.settled != Some(true);
        let kinds: &'static [ProbeKind] = match (starting, is_ending || self.must_restart()) {
            (true, false) => &[ProbeKind::Startup],
            (true, true) => &[],
            (false, false) => &[ProbeKind::Liveness, ProbeKind::Readiness],
            (false, true) => &[ProbeKind::Readiness],
        };
        kinds.iter().filter_map(move |kind| {
            let probe = probe_of(container, *kind)?;
            let at = match self.tally(*kind).last_at {
                Some(last) => last.plus(period(probe)),
                None => started_at.plus(seconds(probe.initial_delay_seconds)),
            };
            Some((at, *kind))
        })
    }

    fn tally(&self, kind: ProbeKind) -> &Tally {
        match kind {
            ProbeKind::Startup => &self.startup,
            ProbeKind::Readiness => &self.readiness,
            ProbeKind::Liveness => &self.liveness,
        }
    }

    fn tally_mut(&mut self, kind: ProbeKind) -> &mut Tally {
        match kind {
            ProbeKind::Startup => &mut self.startup,
            ProbeKind::Readiness => &mut self.readiness,
            ProbeKind::Liveness => &mut self.liveness,
        }
    }
}

/// Returns a container's probe of the given type.
pub fn probe_of(container: &Container, kind: ProbeKind) -> Option<&Probe> {
    match kind {
        ProbeKind::Startup => container.startup_probe.as_deref(),
        ProbeKind::Readiness => container.readiness_probe.as_deref(),
        ProbeKind::Liveness => container.liveness_probe.as_deref(),
    }
}

/// Returns the timeout of a probe.
pub fn timeout(probe: &Probe) -> Duration {
    seconds(or_default(probe.timeout_seconds, TIMEOUT_DEFAULT_SECONDS))
}

fn period(probe: &Probe) -> Duration {
    seconds(or_default(probe.period_seconds, PERIOD_DEFAULT_SECONDS))
}

fn or_default(value: i32, default: i32) -> i32 {
    if value > 0 { value } else { default }
}

fn seconds(value: i32) -> Duration {
    Duration::from_secs(u64::try_from(value).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container() -> Container {
        let probe = |failure_threshold| {
            Some(Box::new(Probe {
                period_seconds: 5,
                failure_threshold,
                success_threshold: 1,
                ..Probe::default()
            }))
        };
        Container {
            startup_probe: probe(2),
            readiness_probe: probe(1),
            liveness_probe: probe(3),
            ..Container::default()
        }
    }

    fn at(second: u64) -> Tick {
        Tick::default().plus(Duration::from_secs(second))
    }

    #[test]
    fn a_new_agent_keeps_what_was_told() {
        let container = container();
        for (started, ready) in [(true, true), (true, false), (false, false)] {
            let told = ContainerStatus {
                started: Some(started),
                ready,
                ..ContainerStatus::default()
            };
            let mut state = ProbeState::adopted(&container, &told, at(100), 0.4);
            let verdict = state.verdict(&container);
            assert_eq!((verdict.started, verdict.ready), (started, ready));
            if started {
                let next = state.due(&container, at(0), false).min();
                assert_eq!(
                    next,
                    Some((at(102), ProbeKind::Readiness)),
                    "two fifths of five seconds later"
                );
                state.record(&container, ProbeKind::Readiness, !ready, at(102));
                assert_eq!(state.verdict(&container).ready, !ready, "the next result counts");
            }
        }
    }

    #[test]
    fn startup_comes_first_then_the_others() {
        let container = container();
        let mut state = ProbeState::default();
        assert_eq!(
            state.due(&container, at(0), false).min(),
            Some((at(0), ProbeKind::Startup))
        );
        assert_eq!(state.verdict(&container), Verdict::default());
        state.record(&container, ProbeKind::Startup, true, at(1));
        assert_eq!(
            state.due(&container, at(0), false).min(),
            Some((at(0), ProbeKind::Readiness))
        );
        state.record(&container, ProbeKind::Readiness, true, at(2));
        state.record(&container, ProbeKind::Liveness, true, at(3));
        assert_eq!(
            state.verdict(&container),
            Verdict {
                ready: true,
                started: true,
                must_restart: false
            }
        );
        assert_eq!(
            state.due(&container, at(0), false).min(),
            Some((at(7), ProbeKind::Readiness))
        );
    }

    #[test]
    fn thresholds_decide() {
        let container = container();
        let mut state = ProbeState::default();
        state.record(&container, ProbeKind::Startup, true, at(1));
        for (second, must_restart) in [(1, false), (2, false), (3, false), (4, true)] {
            state.record(&container, ProbeKind::Liveness, false, at(second));
            assert_eq!(state.verdict(&container).must_restart, must_restart, "at {second}");
        }
        state.record(&container, ProbeKind::Readiness, true, at(5));
        assert!(state.verdict(&container).ready);
        state.record(&container, ProbeKind::Readiness, false, at(6));
        assert!(!state.verdict(&container).ready);
    }

    #[test]
    fn a_probe_that_could_not_run_counts_neither_way() {
        let container = container();
        let mut state = ProbeState::default();
        state.record(&container, ProbeKind::Startup, true, at(1));
        state.record(&container, ProbeKind::Readiness, true, at(2));
        for second in 3..9 {
            state.postpone(ProbeKind::Liveness, at(second));
            state.postpone(ProbeKind::Readiness, at(second));
        }
        let verdict = state.verdict(&container);
        assert!(verdict.ready && !verdict.must_restart, "{verdict:?}");
        assert_eq!(state.due(&container, at(0), false).map(|due| due.0).min(), Some(at(13)));
    }

    #[test]
    fn each_probe_has_a_time_of_its_own() {
        let container = container();
        let mut state = ProbeState::default();
        state.record(&container, ProbeKind::Startup, true, at(1));
        state.record(&container, ProbeKind::Readiness, true, at(2));
        let due: Vec<_> = state.due(&container, at(0), false).collect();
        assert_eq!(due, [(at(0), ProbeKind::Liveness), (at(7), ProbeKind::Readiness)]);
    }

    #[test]
    fn a_container_that_ends_is_asked_only_whether_it_serves() {
        let container = container();
        let mut state = ProbeState::default();
        assert_eq!(state.due(&container, at(0), true).min(), None, "it has not started");
        state.record(&container, ProbeKind::Startup, true, at(1));
        state.record(&container, ProbeKind::Readiness, true, at(2));
        let readiness = Some((at(7), ProbeKind::Readiness));
        assert_eq!(state.due(&container, at(0), true).min(), readiness);
        for second in 3..7 {
            state.record(&container, ProbeKind::Liveness, false, at(second));
        }
        assert_eq!(state.due(&container, at(0), false).min(), readiness, "it is restarted");
        let mut state = ProbeState::default();
        for second in 1..4 {
            state.record(&container, ProbeKind::Startup, false, at(second));
        }
        assert_eq!(state.due(&container, at(0), false).min(), None);
    }

    #[test]
    fn a_container_without_probes_is_ready_at_once() {
        let verdict = ProbeState::default().verdict(&Container::default());
        assert_eq!(
            verdict,
            Verdict {
                ready: true,
                started: true,
                must_restart: false
            }
        );
        assert_eq!(
            ProbeState::default().due(&Container::default(), at(0), false).min(),
            None
        );
    }

    #[test]
    fn a_container_has_its_threshold_of_periods_to_start() {
        let container = container();
        let (mut state, mut last) = (ProbeState::default(), at(0));
        while let Some((due, kind)) = state.due(&container, at(0), false).min() {
            state.record(&container, kind, false, due);
            last = due;
        }
        assert!(state.verdict(&container).must_restart);
        assert_eq!(last, at(2 * 5));
    }
}
