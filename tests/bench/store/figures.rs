//! The measured figures, with their units and targets.

use std::collections::BTreeMap;

use trireme_tests::harness::etcd::Peer;

/// A figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    /// Puts per second by many clients over all endpoints.
    PutRate,
    /// Median latency of writes.
    PutMedian,
    /// 99th percentile of the latency of writes.
    PutP99,
    /// CPU time of all servers per put.
    PutCpu,
    /// Puts per second by many clients on the leader.
    PutRateAtLeader,
    /// CPU time of all servers per put, with clients on the leader.
    PutCpuAtLeader,
    /// Puts per second by eight times as many clients.
    PutRateOfCrowd,
    /// Share of the rate that is lost with them.
    PutLoss,
    /// Median latency of one client's puts, on each endpoint in turn.
    OneMedian,
    /// 99th percentile of that latency.
    OneP99,
    /// Median latency of one client's puts on the leader.
    OneMedianAtLeader,
    /// Linearizable reads of one key per second by many clients.
    GetRate,
    /// 99th percentile of the latency of reads.
    GetP99,
    /// The same with clients on the leader.
    GetRateAtLeader,
    /// Ranges per second by many clients.
    RangeRate,
    /// 99th percentile of the latency of range reads.
    RangeP99,
    /// Events per second that watchers receive.
    WatchRate,
    /// The 99th percentile of the delay from write to event.
    WatchP99,
    /// Resident memory of a server for many idle watchers.
    CrowdMemory,
    /// Events per second that they receive.
    CrowdRate,
    /// The 99th percentile of their delay from write to event.
    CrowdP99,
    /// Median latency of small writes of a few clients without other load.
    CalmMedian,
    /// 99th percentile of that latency.
    CalmP99,
    /// Median latency of the same writes during a flood of large reads.
    FloodedMedian,
    /// 99th percentile of that latency.
    FloodedP99,
    /// Rate of these writes during the flood, as a share of the rate without it.
    FloodedRate,
    /// Keys per second loaded in transactions.
    FillRate,
    /// Resident memory of all servers after many keys.
    MemoryRss,
    /// The same with shared pages counted once.
    MemoryPss,
    /// Bytes on disk of all servers after many keys.
    Disk,
    /// Time from the start of a killed server with much data to its first linearizable read.
    Restart,
    /// Longest gap between acknowledged writes without other load.
    PauseAtRest,
    /// The same during a compaction.
    PauseAtCompaction,
    /// The same during a backup of each server.
    PauseAtBackup,
    /// The same while a server receives a snapshot.
    PauseAtSnapshot,
}

/// Unit of a figure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// Events per second.
    PerSecond,
    /// Seconds, shown in a suitable unit.
    Seconds,
    /// Bytes, shown in megabytes.
    Bytes,
    /// A share, shown in percent.
    Share,
}

/// Target of a figure.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Goal {
    /// Trireme's value is at least this many times etcd's.
    TimesAtLeast(f64),
    /// Trireme's value is at most this many times etcd's.
    TimesAtMost(f64),
    /// Trireme's value is at most this.
    AtMost(f64),
    /// No target.
    None,
}

impl Figure {
    /// All figures, in the order of the table.
    pub const ALL: [Self; 35] = [
        Self::PutRate,
        Self::PutMedian,
        Self::PutP99,
        Self::PutCpu,
        Self::PutRateAtLeader,
        Self::PutCpuAtLeader,
        Self::PutRateOfCrowd,
        Self::PutLoss,
        Self::OneMedian,
        Self::OneP99,
        Self::OneMedianAtLeader,
        Self::GetRate,
        Self::GetP99,
        Self::GetRateAtLeader,
        Self::RangeRate,
        Self::RangeP99,
        Self::WatchRate,
        Self::WatchP99,
        Self::CrowdMemory,
        Self::CrowdRate,
        Self::CrowdP99,
        Self::CalmMedian,
        Self::CalmP99,
        Self::FloodedMedian,
        Self::FloodedP99,
        Self::FloodedRate,
        Self::FillRate,
        Self::MemoryRss,
        Self::MemoryPss,
        Self::Disk,
        Self::Restart,
        Self::PauseAtRest,
        Self::PauseAtCompaction,
        Self::PauseAtBackup,
        Self::PauseAtSnapshot,
    ];

    /// Returns the unit.
    pub fn unit(self) -> Unit {
        match self {
            Self::PutRate
            | Self::PutRateAtLeader
            | Self::PutRateOfCrowd
            | Self::GetRate
            | Self::GetRateAtLeader
            | Self::RangeRate
            | Self::WatchRate
            | Self::CrowdRate
            | Self::FillRate => Unit::PerSecond,
            Self::PutLoss | Self::FloodedRate => Unit::Share,
            Self::CrowdMemory | Self::MemoryRss | Self::MemoryPss | Self::Disk => Unit::Bytes,
            Self::PutMedian
            | Self::PutP99
            | Self::PutCpu
            | Self::PutCpuAtLeader
            | Self::OneMedian
            | Self::OneP99
            | Self::OneMedianAtLeader
            | Self::GetP99
            | Self::RangeP99
            | Self::WatchP99
            | Self::CrowdP99
            | Self::CalmMedian
            | Self::CalmP99
            | Self::FloodedMedian
            | Self::FloodedP99
            | Self::Restart
            | Self::PauseAtRest
            | Self::PauseAtCompaction
            | Self::PauseAtBackup
            | Self::PauseAtSnapshot => Unit::Seconds,
        }
    }

    /// Returns the target.
    pub fn goal(self) -> Goal {
        match self {
            Self::PutRate => Goal::TimesAtLeast(4.0),
            Self::PutCpu => Goal::TimesAtMost(0.25),
            Self::PutLoss => Goal::AtMost(0.2),
            Self::OneMedian => Goal::TimesAtMost(1.0),
            Self::GetRate | Self::RangeRate => Goal::TimesAtLeast(2.0),
            Self::WatchRate => Goal::TimesAtLeast(3.0),
            Self::MemoryRss => Goal::TimesAtMost(1.0 / 3.0),
            Self::Restart => Goal::AtMost(5.0),
            Self::PauseAtCompaction | Self::PauseAtBackup | Self::PauseAtSnapshot => Goal::AtMost(0.1),
            Self::PutMedian
            | Self::PutP99
            | Self::PutRateAtLeader
            | Self::PutCpuAtLeader
            | Self::PutRateOfCrowd
            | Self::OneP99
            | Self::OneMedianAtLeader
            | Self::GetP99
            | Self::GetRateAtLeader
            | Self::RangeP99
            | Self::WatchP99
            | Self::CrowdMemory
            | Self::CrowdRate
            | Self::CrowdP99
            | Self::CalmMedian
            | Self::CalmP99
            | Self::FloodedMedian
            | Self::FloodedP99
            | Self::FloodedRate
            | Self::FillRate
            | Self::MemoryPss
            | Self::Disk
            | Self::PauseAtRest => Goal::None,
        }
    }
}

/// Measured values by figure and peer, in the order of the rounds.
#[derive(Debug, Clone, Default)]
pub struct Samples(BTreeMap<(Figure, bool), Vec<f64>>);

/// The values of one figure over the rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    /// Median; the lower one of two.
    pub median: f64,
    /// Minimum.
    pub min: f64,
    /// Maximum.
    pub max: f64,
    /// Number of values.
    pub count: usize,
}

impl Samples {
    /// Adds a value.
    pub fn add(&mut self, figure: Figure, peer: Peer, value: f64) {
        self.0.entry((figure, peer == Peer::Trireme)).or_default().push(value);
    }

    /// Returns the spread of a figure, if it was measured.
    pub fn spread(&self, figure: Figure, peer: Peer) -> Option<Spread> {
        let mut values = self.0.get(&(figure, peer == Peer::Trireme))?.clone();
        values.sort_by(f64::total_cmp);
        Some(Spread {
            median: *values.get((values.len() - 1) / 2)?,
            min: *values.first()?,
            max: *values.last()?,
            count: values.len(),
        })
    }
}

impl Goal {
    /// Returns whether the target is met, or `None` if not all values were measured.
    pub fn reached(self, etcd: Option<Spread>, trireme: Option<Spread>) -> Option<bool> {
        let trireme = trireme?.median;
        match self {
            Self::TimesAtLeast(times) => Some(trireme >= etcd?.median * times),
            Self::TimesAtMost(times) => Some(trireme <= etcd?.median * times),
            Self::AtMost(limit) => Some(trireme <= limit),
            Self::None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn goals_are_judged_by_the_medians() {
        let mut samples = Samples::default();
        for value in [100.0, 90.0, 400.0] {
            samples.add(Figure::PutRate, Peer::Etcd, value);
        }
        assert_eq!(samples.spread(Figure::PutRate, Peer::Trireme), None);
        samples.add(Figure::PutRate, Peer::Trireme, 399.0);
        let spread = |peer| samples.spread(Figure::PutRate, peer);
        assert_eq!(spread(Peer::Etcd).unwrap().median, 100.0);
        let goal = Figure::PutRate.goal();
        assert_eq!(goal.reached(spread(Peer::Etcd), spread(Peer::Trireme)), Some(false));
        assert_eq!(goal.reached(spread(Peer::Etcd), None), None);
        samples.add(Figure::PutRate, Peer::Trireme, 401.0);
        samples.add(Figure::PutRate, Peer::Trireme, 500.0);
        assert_eq!(
            goal.reached(
                samples.spread(Figure::PutRate, Peer::Etcd),
                samples.spread(Figure::PutRate, Peer::Trireme)
            ),
            Some(true)
        );
    }

    #[test]
    fn every_figure_is_shown_once() {
        let mut all = Figure::ALL.to_vec();
        all.dedup();
        assert_eq!(all.len(), Figure::ALL.len());
        assert!(all.is_sorted());
    }
}
