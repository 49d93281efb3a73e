//! Restart policy and exponential back-off of containers.

use crate::journal::{ContainerEnd, ContainerJournal};
use std::time::Duration;
use trireme_node_base::limits;
use trireme_node_base::time::{Moment, Tick};
use trireme_proto::api::core::v1::{Container, ContainerRestartRule};

/// Action of a rule after which all containers of the pod restart.
const RESTART_ALL: &str = "RestartAllContainers";

/// Restart policy of a pod or container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RestartPolicy {
    Always,
    OnFailure,
    Never,
}

impl RestartPolicy {
    /// Parses the policy of an object. An empty string is the default.
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "OnFailure" => Self::OnFailure,
            "Never" => Self::Never,
            // The API accepts no other values.
            _ => Self::Always,
        }
    }

    /// Returns true if the container is restarted after this exit code.
    pub(crate) fn wants_restart(self, exit_code: i32) -> bool {
        match self {
            Self::Always => true,
            Self::OnFailure => exit_code != 0,
            Self::Never => false,
        }
    }
}

/// Next step after the end of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AfterEnd {
    /// Nothing.
    Rest,
    /// The container runs again.
    Restart,
    /// All containers of the pod run again, init containers first.
    RestartAll,
}

/// Decides what follows the end of a container. Its own rules come first, then its own policy, then `fallback`.
pub(crate) fn after_end(container: &Container, fallback: RestartPolicy, exit_code: i32) -> AfterEnd {
    let applies = |rule: &&ContainerRestartRule| {
        let codes = rule.exit_codes.as_ref();
        codes.is_some_and(|codes| codes.values.contains(&exit_code) == (codes.operator == "In"))
    };
    if let Some(rule) = container.restart_policy_rules.iter().find(applies) {
        return match rule.action.as_str() {
            RESTART_ALL => AfterEnd::RestartAll,
            _ => AfterEnd::Restart,
        };
    }
    let own = container.restart_policy.as_deref().map(RestartPolicy::parse);
    if own.unwrap_or(fallback).wants_restart(exit_code) {
        AfterEnd::Restart
    } else {
        AfterEnd::Rest
    }
}

/// Returns true if the end of this container can restart all containers of the pod.
pub(crate) fn can_restart_all(container: &Container) -> bool {
    let mut rules = container.restart_policy_rules.iter();
    rules.any(|rule| rule.action == RESTART_ALL)
}

/// Returns the delay between the end of a run and the next start, after `short_runs` consecutive short runs. The first
/// restart is immediate.
pub(crate) fn restart_delay(short_runs: u32) -> Duration {
    match short_runs {
        0 | 1 => Duration::ZERO,
        many => exponential(limits::RESTART_BACKOFF_BASE, many - 2, limits::RESTART_BACKOFF_MAX),
    }
}

/// Doubles `base` `doublings` times, up to `max`.
pub fn exponential(base: Duration, doublings: u32, max: Duration) -> Duration {
    // 2^20 times any base exceeds its maximum.
    base.saturating_mul(1 << doublings.min(20)).min(max)
}

/// Returns the earliest time of the next start, or `None` if it may start now.
pub(crate) fn next_start(journal: &ContainerJournal) -> Option<Tick> {
    Some(journal.ended_at?.plus(restart_delay(journal.short_runs)))
}

/// Updates the back-off after a run that ended at `ended_at`.
pub(crate) fn count_end(journal: &mut ContainerJournal, end: ContainerEnd, ended_at: Tick) {
    let running = journal.running.filter(|start| start.attempt == end.attempt);
    let ran_for = match running {
        Some(start) => ended_at.since(start.at),
        // The container's program could not be started.
        None if end.started_at == Moment::default() => Duration::ZERO,
        // It started and ended between two lists, so the wall clock is accurate enough.
        None => end.finished_at.since(end.started_at),
    };
    journal.ended_at = Some(ended_at);
    journal.short_runs = if ran_for >= limits::RESTART_BACKOFF_RESET {
        1
    } else {
        journal.short_runs.saturating_add(1)
    };
    journal.previous = journal.last.replace(end);
}

/// Records a run that disappeared without a trace, for example because the machine was cleaned up. This is not the
/// container's fault, so its back-off starts again.
pub(crate) fn note_loss(journal: &mut ContainerJournal, end: ContainerEnd, ended_at: Tick) {
    journal.short_runs = 0;
    journal.ended_at = Some(ended_at);
    journal.previous = journal.last.replace(end);
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_proto::api::core::v1::ContainerRestartRuleOnExitCodes;

    fn at(second: u64) -> Tick {
        Tick::default().plus(Duration::from_secs(second))
    }

    fn end(started: i64, finished: i64) -> ContainerEnd {
        ContainerEnd {
            started_at: Moment::from_seconds(started),
            finished_at: Moment::from_seconds(finished),
            ..ContainerEnd::default()
        }
    }

    #[test]
    fn the_delay_doubles_up_to_five_minutes() {
        let delays: Vec<u64> = (1..=9).map(|runs| restart_delay(runs).as_secs()).collect();
        assert_eq!(delays, [0, 10, 20, 40, 80, 160, 300, 300, 300]);
        assert_eq!(restart_delay(u32::MAX), limits::RESTART_BACKOFF_MAX);
    }

    #[test]
    fn a_program_that_cannot_be_started_is_tried_less_and_less_often() {
        let mut journal = ContainerJournal::default();
        for runs in 1..=3 {
            count_end(&mut journal, end(0, 1_800_000_000), at(0));
            assert_eq!(journal.short_runs, runs);
        }
    }

    #[test]
    fn ten_minutes_of_running_reset_the_delay() {
        let mut journal = ContainerJournal::default();
        for _ in 0..5 {
            count_end(&mut journal, end(0, 1), at(1));
        }
        assert_eq!(journal.short_runs, 5);
        count_end(&mut journal, end(1, 601), at(600));
        assert_eq!(restart_delay(journal.short_runs), Duration::ZERO);
        count_end(&mut journal, end(601, 602), at(601));
        assert_eq!(next_start(&journal), Some(at(611)));
    }

    #[test]
    fn a_run_that_was_taken_away_is_not_held_against_the_container() {
        let mut journal = ContainerJournal::default();
        for _ in 0..5 {
            count_end(&mut journal, end(0, 1), at(1));
        }
        note_loss(&mut journal, end(2, 2), at(2));
        assert_eq!(restart_delay(journal.short_runs), Duration::ZERO);
        assert_eq!(journal.previous, Some(end(0, 1)));
    }

    #[test]
    fn rules_come_before_policies() {
        let rule = |action: &str, operator: &str, values: &[i32]| ContainerRestartRule {
            action: action.to_owned(),
            exit_codes: Some(ContainerRestartRuleOnExitCodes {
                operator: operator.to_owned(),
                values: values.to_vec(),
            }),
        };
        let rules = vec![rule("Restart", "In", &[42]), rule("RestartAllContainers", "In", &[43])];
        let container = |policy: Option<&str>, rules: &[ContainerRestartRule]| Container {
            restart_policy: policy.map(str::to_owned),
            restart_policy_rules: rules.to_vec(),
            ..Container::default()
        };
        for (policy, rules, exit_code, expected) in [
            (None, &[][..], 1, AfterEnd::Rest),
            (Some("Always"), &[], 0, AfterEnd::Restart),
            (Some("OnFailure"), &[], 0, AfterEnd::Rest),
            (Some("Never"), &rules, 42, AfterEnd::Restart),
            (Some("Never"), &rules, 43, AfterEnd::RestartAll),
            (Some("Never"), &rules, 1, AfterEnd::Rest),
            (Some("Never"), &[rule("Restart", "NotIn", &[0])], 1, AfterEnd::Restart),
        ] {
            let found = after_end(&container(policy, rules), RestartPolicy::Never, exit_code);
            assert_eq!(found, expected, "{policy:?} {exit_code}");
        }
    }

    #[test]
    fn policies() {
        assert!(RestartPolicy::parse("").wants_restart(0));
        assert!(RestartPolicy::parse("OnFailure").wants_restart(1));
        assert!(!RestartPolicy::parse("OnFailure").wants_restart(0));
        assert!(!RestartPolicy::parse("Never").wants_restart(1));
    }
}
