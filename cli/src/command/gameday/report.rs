//! Results of drills, as a table and as JSON. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use trireme_cli_runtime::output::table::Table;

/// Test writes during one drill.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct WriteCounts {
    pub(super) acknowledged: usize,
    /// Writes that were refused or got no response. Clients repeat these.
    pub(super) failed: usize,
    /// Longest time in which no server acknowledged a write.
    pub(super) longest_pause: Duration,
}

impl WriteCounts {
    /// Counts attempts, each with the time of its end and true if it was acknowledged. The drill lasted until `end`.
    pub(super) fn of(attempts: impl Iterator<Item = (Duration, bool)>, end: Duration) -> Self {
        let (mut counts, mut last) = (Self::default(), Duration::ZERO);
        for (time, is_acknowledged) in attempts {
            if is_acknowledged {
                counts.acknowledged += 1;
                counts.longest_pause = counts.longest_pause.max(time.saturating_sub(last));
                last = time;
            } else {
                counts.failed += 1;
            }
        }
        counts.longest_pause = counts.longest_pause.max(end.saturating_sub(last));
        counts
    }
}

/// Observations of one drill.
#[derive(Debug, Clone, Default)]
pub(super) struct Finding {
    /// The server with the fault, or with the backup.
    pub(super) server: String,
    /// Time until all servers were healthy again, or until the backup was restored; `None` if that did not happen.
    pub(super) recovery: Option<Duration>,
    /// Names of the acknowledged writes that are missing.
    pub(super) lost: BTreeSet<String>,
    pub(super) note: String,
    pub(super) problem: Option<String>,
}

impl Finding {
    pub(super) fn of(server: String) -> Self {
        Self {
            server,
            ..Self::default()
        }
    }
}

/// Result of one drill.
#[derive(Debug, Clone)]
pub(super) struct DrillResult {
    pub(super) drill: &'static str,
    pub(super) writes: WriteCounts,
    pub(super) finding: Finding,
}

impl DrillResult {
    /// Returns the reason why the drill failed, if it did.
    pub(super) fn problem(&self) -> Option<String> {
        let lost = &self.finding.lost;
        match lost.first() {
            Some(name) => Some(format!("{} lost writes, such as {name}", lost.len())),
            None => self.finding.problem.clone(),
        }
    }
}

pub(super) fn text(results: &[DrillResult]) -> String {
    let seconds = |time: Duration| format!("{:.1} s", time.as_secs_f64());
    let mut table = Table::new([
        "Drill", "Server", "Written", "Failed", "Lost", "Pause", "Recovery", "Result",
    ]);
    for result in results {
        let DrillResult { drill, writes, finding } = result;
        table.row([
            (*drill).to_owned(),
            finding.server.clone(),
            writes.acknowledged.to_string(),
            writes.failed.to_string(),
            finding.lost.len().to_string(),
            seconds(writes.longest_pause),
            finding.recovery.map_or_else(|| "-".to_owned(), seconds),
            match result.problem() {
                Some(problem) => format!("FAILED: {problem}"),
                None => format!("passed: {}", finding.note),
            },
        ]);
    }
    table.render(true)
}

/// Scripts rely on the field names.
pub(super) fn to_json(results: &[DrillResult]) -> Value {
    let one = |result: &DrillResult| {
        json!({
            "drill": result.drill,
            "server": result.finding.server,
            "acknowledgedWrites": result.writes.acknowledged,
            "failedWrites": result.writes.failed,
            "lostWrites": result.finding.lost.len(),
            "longestPauseSeconds": result.writes.longest_pause.as_secs_f64(),
            "recoverySeconds": result.finding.recovery.map(|time| time.as_secs_f64()),
            "note": result.finding.note,
            "problem": result.problem(),
        })
    };
    json!({"drills": results.iter().map(one).collect::<Vec<_>>()})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(attempts: &[(u64, bool)], end: u64) -> WriteCounts {
        let attempts = attempts
            .iter()
            .map(|(time, is_ok)| (Duration::from_secs(*time), *is_ok));
        WriteCounts::of(attempts, Duration::from_secs(end))
    }

    #[test]
    fn a_pause_lasts_from_one_acknowledged_write_to_the_next() {
        let found = counts(&[(1, true), (2, false), (4, true), (5, true)], 6);
        assert_eq!((found.acknowledged, found.failed), (3, 1));
        assert_eq!(found.longest_pause.as_secs(), 3);
        assert_eq!(counts(&[(1, true), (2, false)], 9).longest_pause.as_secs(), 8);
    }

    #[test]
    fn a_lost_write_fails_the_drill() {
        let mut result = DrillResult {
            drill: "kill",
            writes: counts(&[(1, true)], 1),
            finding: Finding::of("oar-1".to_owned()),
        };
        assert_eq!(result.problem(), None);
        result.finding.lost.insert("write-1-7".to_owned());
        let results = [result];
        assert!(text(&results).contains("FAILED: 1 lost writes, such as write-1-7"));
        assert_eq!(to_json(&results)["drills"][0]["lostWrites"], 1);
    }
}
