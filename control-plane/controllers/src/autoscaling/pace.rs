//! Slows changes of size down: by the recommendations of a time window, and by a limit of replicas for each period.

use trireme_apimachinery::limits::{CLOCK_DIFFERENCE_SECONDS, SCALING_PERIOD_SECONDS, STABILIZATION_WINDOW_SECONDS};
use trireme_kinds::facts::times::{plus_seconds, seconds_between};
use trireme_proto::api::{
    autoscaling::v2::{HorizontalPodAutoscalerBehavior, HpaScalingRules},
    meta::v1::{Quantity, Time},
};
use trireme_world::{ScalingHistory, SizeAt};

use super::replicas::Tolerance;

/// Tolerance in both directions unless the autoscaler has its own.
const DEFAULT_TOLERANCE: f64 = 0.1;
const PERCENT: i64 = 100;

/// Bounds of the size.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    pub(super) fewest: i32,
    pub(super) most: i32,
}

/// Size after all limits, with reasons and messages for the conditions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Paced {
    pub(super) replicas: i32,
    pub(super) able: (&'static str, &'static str),
    pub(super) is_limited: bool,
    pub(super) limit: (&'static str, &'static str),
}

/// Returns the tolerance in each direction.
pub(super) fn tolerance(behavior: &HorizontalPodAutoscalerBehavior) -> Tolerance {
    let of = |rules: &Option<HpaScalingRules>| {
        let own = rules.as_ref().and_then(|rules| rules.tolerance.as_ref());
        let amount = own.and_then(|own: &Quantity| own.amount().ok());
        amount.map_or(DEFAULT_TOLERANCE, |amount| amount.as_f64())
    };
    Tolerance {
        up: of(&behavior.scale_up),
        down: of(&behavior.scale_down),
    }
}

/// Brings the history up to date: drops old entries, and records the last decided change if it was written.
///
/// An empty history starts with the present size. Otherwise a new leader would scale down at once, because it does not know
/// the recommendations of the last one.
pub(super) fn begin(mut history: ScalingHistory, present: i32, now: Time) -> ScalingHistory {
    let is_recent = |entry: &SizeAt, seconds: i32| seconds_between(entry.at, now) <= seconds.into();
    history
        .recommendations
        .retain(|entry| is_recent(entry, STABILIZATION_WINDOW_SECONDS));
    history.changes.retain(|entry| is_recent(entry, SCALING_PERIOD_SECONDS));
    let has_future = history
        .recommendations
        .iter()
        .any(|entry| seconds_between(now, entry.at) > CLOCK_DIFFERENCE_SECONDS);
    if has_future {
        // The clock was set back, so the ages of all entries are unknown.
        history = ScalingHistory::default();
    }
    if let Some((size, change)) = history.decided.take()
        && size == present
    {
        history.changes.push(change);
    }
    if history.recommendations.is_empty() {
        history.recommendations.push(SizeAt {
            at: now,
            replicas: present,
        });
    }
    history
}

/// Limits the change from the present to the `wanted` size, and records the recommendation.
pub(super) fn pace(
    behavior: &HorizontalPodAutoscalerBehavior,
    history: &mut ScalingHistory,
    (present, wanted): (i32, i32),
    range: Range,
    now: Time,
) -> Paced {
    let up = behavior.scale_up.clone().unwrap_or_default();
    let down = behavior.scale_down.clone().unwrap_or_default();
    let stable = stabilized((&up, &down), history, (present, wanted), now);
    history.recommendations.push(SizeAt {
        at: now,
        replicas: wanted,
    });
    let able = if stable == wanted {
        ("ReadyForNewScale", "recommended size matches current size")
    } else if wanted >= present {
        (
            "ScaleUpStabilized",
            "recent recommendations were lower than current one, applying the lowest recent recommendation",
        )
    } else {
        (
            "ScaleDownStabilized",
            "recent recommendations were higher than current one, applying the highest recent recommendation",
        )
    };
    let (replicas, limit) = limited((&up, &down), history, (present, stable), range, now);
    Paced {
        replicas,
        able,
        is_limited: replicas != stable,
        limit,
    }
}

/// Scales up only to the lowest, and down only to the highest recommendation of the direction's window.
fn stabilized(
    (up, down): (&HpaScalingRules, &HpaScalingRules),
    history: &ScalingHistory,
    (present, wanted): (i32, i32),
    now: Time,
) -> i32 {
    let within = |rules: &HpaScalingRules| {
        let start = plus_seconds(now, -i64::from(rules.stabilization_window_seconds.unwrap_or(0)));
        let recent = history.recommendations.iter();
        recent
            .filter(move |entry| entry.at.seconds > start.seconds)
            .map(|entry| entry.replicas)
    };
    let lowest = within(up).chain([wanted]).min().unwrap_or(wanted);
    let highest = within(down).chain([wanted]).max().unwrap_or(wanted);
    present.max(lowest).min(highest)
}

/// Applies the policies and the range.
fn limited(
    (up, down): (&HpaScalingRules, &HpaScalingRules),
    history: &ScalingHistory,
    (present, wanted): (i32, i32),
    range: Range,
    now: Time,
) -> (i32, (&'static str, &'static str)) {
    if wanted > present {
        let by_policy = fastest(up, history, present, now).max(present);
        let (most, limit) = if range.most > by_policy {
            let message = "the desired replica count is increasing faster than the maximum scale rate";
            (by_policy, ("ScaleUpLimit", message))
        } else {
            let message = "the desired replica count is more than the maximum replica count";
            (range.most, ("TooManyReplicas", message))
        };
        if wanted > most {
            return (most, limit);
        }
    } else if wanted < present {
        let by_policy = slowest(down, history, present, now).min(present);
        let (fewest, limit) = if range.fewest < by_policy {
            let message = "the desired replica count is decreasing faster than the maximum scale rate";
            (by_policy, ("ScaleDownLimit", message))
        } else {
            let message = "the desired replica count is less than the minimum replica count";
            (range.fewest, ("TooFewReplicas", message))
        };
        if wanted < fewest {
            return (fewest, limit);
        }
    }
    let message = "the desired count is within the acceptable range";
    (wanted, ("DesiredWithinRange", message))
}

/// Returns the size at the start of a period.
fn size_before(history: &ScalingHistory, present: i32, period_seconds: i32, now: Time) -> i32 {
    let is_within = |entry: &&SizeAt| seconds_between(entry.at, now) < period_seconds.into();
    let changes: i32 = history
        .changes
        .iter()
        .filter(is_within)
        .map(|entry| entry.replicas)
        .sum();
    present - changes
}

fn saturated(replicas: i64) -> i32 {
    i32::try_from(replicas).unwrap_or(if replicas < 0 { i32::MIN } else { i32::MAX })
}

/// Returns the largest size that the policies allow.
fn fastest(rules: &HpaScalingRules, history: &ScalingHistory, present: i32, now: Time) -> i32 {
    let allowed = rules.policies.iter().map(|policy| {
        let start = size_before(history, present, policy.period_seconds, now);
        if policy.r#type == "Percent" {
            // Rounded up, so that one replica can grow.
            let hundredfold = i64::from(start) * (PERCENT + i64::from(policy.value));
            saturated((hundredfold + PERCENT - 1).div_euclid(PERCENT))
        } else {
            start.saturating_add(policy.value)
        }
    });
    match rules.select_policy.as_deref() {
        Some("Disabled") => present,
        Some("Min") => allowed.min().unwrap_or(present),
        _ => allowed.max().unwrap_or(present),
    }
}

/// Returns the smallest size that the policies allow.
fn slowest(rules: &HpaScalingRules, history: &ScalingHistory, present: i32, now: Time) -> i32 {
    let allowed = rules.policies.iter().map(|policy| {
        let start = size_before(history, present, policy.period_seconds, now);
        if policy.r#type == "Percent" {
            let hundredfold = i64::from(start) * (PERCENT - i64::from(policy.value));
            saturated(hundredfold.div_euclid(PERCENT))
        } else {
            start.saturating_sub(policy.value)
        }
    });
    match rules.select_policy.as_deref() {
        Some("Disabled") => present,
        // The smallest change leaves the largest size.
        Some("Min") => allowed.max().unwrap_or(present),
        _ => allowed.min().unwrap_or(present),
    }
}
