//! Finds the backup and the log segments for a restore, in a directory or a bucket, and applies the segments.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use tokio_util::sync::CancellationToken;
use trireme_kinds::human::shell_word;
use trireme_pki::encryption::{ClusterKeys, RecoveryRecord};
use trireme_proto::v1::BackupPlace;
use trireme_store::AsideState;

use super::{
    BACKUPS_DIR, BackupProblem, Bucket, ProblemKind, directory,
    file::{KeptFile, short_cluster_id},
    plan, segment,
    take::{open_sealed, unseal_to},
    timestamp,
};

/// Location of backups.
#[derive(Debug, Clone)]
pub enum BackupSource {
    /// One backup, a directory of backups, or a server's data directory.
    Path(PathBuf),
    /// One backup or a folder in a bucket.
    Bucket(Box<Bucket>),
}

/// Selects the state to restore.
#[derive(Debug, Clone)]
pub struct RestoreFrom {
    /// Location.
    pub source: BackupSource,
    /// Wanted time. Without it, a directory gives its latest state, and a single backup its own.
    pub at: Option<Timestamp>,
    /// Beginning of the cluster's id, if the location has backups of several clusters.
    pub cluster: Option<String>,
    /// Receives a line about each step.
    pub progress: fn(&str),
}

/// Origin and time of a restored state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoredPoint {
    /// Path or URL of the backup.
    pub backup: String,
    /// Number of log segments that were read.
    pub segments: usize,
    /// Time of the last change in the state; `None` for a backup with a name of its own.
    pub changed_at: Option<Timestamp>,
    /// False if the state may be older than wanted: the saved log has a gap, or lacks the times of changes.
    pub is_exact: bool,
}

/// A backup on this machine, and the segments that are to follow.
pub struct Fetched<'f> {
    from: &'f RestoreFrom,
    /// The directory or folder.
    place: BackupSource,
    scratch: &'f Path,
    pub path: PathBuf,
    /// The backup as its name describes it, if it was chosen by that name.
    base: Option<KeptFile>,
    segments: Vec<KeptFile>,
    point: RestoredPoint,
}

impl BackupSource {
    /// Describes the backups of each cluster, by the beginning of its id.
    pub async fn list(&self) -> Result<BTreeMap<String, BackupPlace>, BackupProblem> {
        let (place, _) = self.split_name();
        let describe = |(cluster, files): (String, Vec<KeptFile>)| match &place {
            Self::Path(path) => (cluster, directory::describe(path, &files)),
            Self::Bucket(_) => (cluster, plan::describe(place.location(), &files)),
        };
        Ok(place.files().await?.into_iter().map(describe).collect())
    }

    fn location(&self) -> String {
        match self {
            Self::Path(path) => path.display().to_string(),
            Self::Bucket(bucket) => bucket.url().trim_end_matches('/').to_owned(),
        }
    }

    /// Returns the directory or folder, and the name of the file if one is meant.
    fn split_name(&self) -> (Self, Option<String>) {
        match self {
            Self::Path(path) if path.join(BACKUPS_DIR).is_dir() => (Self::Path(path.join(BACKUPS_DIR)), None),
            Self::Path(path) if path.is_dir() => (self.clone(), None),
            Self::Path(path) => {
                let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                (Self::Path(parent.unwrap_or(Path::new(".")).to_owned()), Some(name))
            }
            Self::Bucket(bucket) => {
                let (folder, name) = bucket.split_name();
                (Self::Bucket(Box::new(folder)), name)
            }
        }
    }

    async fn files(&self) -> Result<BTreeMap<String, Vec<KeptFile>>, BackupProblem> {
        let files = match self {
            Self::Path(path) => directory::list(path)?,
            Self::Bucket(bucket) => bucket.list("").await?,
        };
        let mut by_cluster: BTreeMap<String, Vec<KeptFile>> = BTreeMap::new();
        for file in files {
            by_cluster.entry(file.cluster.clone()).or_default().push(file);
        }
        Ok(by_cluster)
    }

    /// Returns the path of a file. One from a bucket is fetched into `scratch` first.
    async fn fetch(&self, file: &KeptFile, scratch: &Path) -> Result<PathBuf, BackupProblem> {
        match self {
            Self::Path(directory) => Ok(directory.join(file.name())),
            Self::Bucket(bucket) => {
                let path = scratch.join(file.name());
                let created = std::fs::create_dir_all(scratch);
                created.map_err(|error| BackupProblem::of_file("create", scratch, &error))?;
                bucket.download(file, &path).await?;
                Ok(path)
            }
        }
    }
}

fn missing(cause: String, remedy: impl Into<String>) -> BackupProblem {
    BackupProblem::new(ProblemKind::Missing, cause, remedy)
}

/// Returns the files of the one cluster that is meant. A restored cluster can use the bucket of the old one.
fn of_cluster(
    mut clusters: BTreeMap<String, Vec<KeptFile>>,
    wanted: Option<&str>,
    location: &str,
) -> Result<Vec<KeptFile>, BackupProblem> {
    let wanted = short_cluster_id(wanted.unwrap_or_default());
    clusters.retain(|cluster, _| cluster.starts_with(&wanted));
    if clusters.len() > 1 {
        let ids: Vec<String> = clusters.into_keys().collect();
        let cause = format!("{location} has backups of several clusters: {}", ids.join(", "));
        let place = shell_word(location);
        let remedy = format!("choose one with --from-cluster; `trireme cluster backup list {place}` shows them");
        return Err(BackupProblem::new(ProblemKind::Invalid, cause, remedy));
    }
    Ok(clusters.into_values().next().unwrap_or_default())
}

/// Returns the backup to begin with, and the segments that lead from it to `at`.
fn choose(
    files: &[KeptFile],
    name: Option<&str>,
    at: Option<Timestamp>,
    location: &str,
) -> Result<(KeptFile, Vec<KeptFile>), BackupProblem> {
    let place = shell_word(location);
    let list = format!("`trireme cluster backup list {place}` shows what can be restored");
    let mut bases = plan::backups(files);
    bases.retain(|base| name.is_none_or(|name| base.name() == name));
    let Some(oldest) = bases.first() else {
        let cause = match name {
            Some(name) => format!("{location} has no scheduled backup {name}"),
            None => format!("{location} has no such backups"),
        };
        return Err(missing(cause, list));
    };
    let at_ms = at.map_or(i64::MAX, Timestamp::as_millisecond);
    let Some(base) = bases.iter().rfind(|base| base.time_ms <= at_ms).copied() else {
        let cause = format!("the oldest backup is of {}", timestamp(oldest.time_ms));
        return Err(missing(cause, format!("pass a later time with --at; {list}")));
    };
    let (mut segments, mut until_ms) = (Vec::new(), base.time_ms);
    if name.is_none() || at.is_some() {
        for segment in plan::chain(files, base) {
            if until_ms >= at_ms {
                break;
            }
            until_ms = until_ms.max(segment.time_ms);
            segments.push(segment.clone());
        }
    }
    if at.is_some() && until_ms < at_ms {
        let cause = format!("the saved log reaches only to {}", timestamp(until_ms));
        return Err(missing(cause, format!("pass that time with --at; {list}")));
    }
    Ok((base.clone(), segments))
}

/// Fails unless a backup has the cluster and the index in its name. The seal does not cover the name, so an old backup could
/// pass as the newest.
fn check_name(file: &KeptFile, cluster_id: &str, index: u64, path: &Path) -> Result<(), BackupProblem> {
    if file.index == index && file.cluster == short_cluster_id(cluster_id) {
        return Ok(());
    }
    Err(renamed(path, &format!("it has index {index} of cluster {cluster_id}")))
}

fn renamed(path: &Path, content: &str) -> BackupProblem {
    let cause = format!("{} does not match its name: {content}", path.display());
    let remedy = "move the file elsewhere and try again; check who can write to the backups";
    BackupProblem::new(ProblemKind::Damaged, cause, remedy)
}

impl RestoreFrom {
    /// Chooses the files, and gets the backup onto this machine. The caller removes `scratch`.
    pub async fn fetch<'f>(&'f self, scratch: &'f Path) -> Result<Fetched<'f>, BackupProblem> {
        let (place, name) = self.source.split_name();
        let named = name.as_deref().and_then(|name| KeptFile::parse(name, 0));
        let mut point = RestoredPoint {
            backup: self.source.location(),
            segments: 0,
            changed_at: named.as_ref().map(|file| timestamp(file.time_ms)),
            is_exact: true,
        };
        let (path, base, segments) = match &self.source {
            BackupSource::Path(path) if name.is_some() && self.at.is_none() => (path.clone(), None, Vec::new()),
            BackupSource::Path(_) | BackupSource::Bucket(_) => {
                let location = place.location();
                let cluster = named.map(|file| file.cluster).or_else(|| self.cluster.clone());
                let files = of_cluster(place.files().await?, cluster.as_deref(), &location)?;
                let (base, segments) = choose(&files, name.as_deref(), self.at, &location)?;
                point.backup = format!("{location}/{}", base.name());
                point.changed_at = Some(timestamp(base.time_ms));
                point.is_exact = name.is_some() || self.at.is_some() || !plan::has_gap(&files);
                (self.progress)(&format!("reading {}", point.backup));
                (place.fetch(&base, scratch).await?, Some(base), segments)
            }
        };
        Ok(Fetched {
            from: self,
            place,
            scratch,
            path,
            base,
            segments,
            point,
        })
    }
}

impl Fetched<'_> {
    /// Returns the record that opens the backup; `None` if the file is not sealed.
    pub fn record(&self) -> Result<Option<RecoveryRecord>, BackupProblem> {
        let Some(sealed) = open_sealed(&self.path)? else {
            // Only the seal proves that a server wrote the file. A writer of the bucket could forge one of the other format.
            if self.point.changed_at.is_some() {
                return Err(BackupProblem::damaged(&self.path, "it is not sealed"));
            }
            return Ok(None);
        };
        let cause = format!("{} is a log segment, not a backup", self.path.display());
        let record = sealed.record.map(Some);
        record.ok_or_else(|| BackupProblem::new(ProblemKind::Invalid, cause, "name its directory instead"))
    }

    /// Decrypts the backup, and returns the path of the result. Blocking.
    pub fn unseal(&self, key: &ClusterKeys) -> Result<PathBuf, BackupProblem> {
        let sealed = open_sealed(&self.path)?.ok_or_else(|| BackupProblem::damaged(&self.path, "it is not sealed"))?;
        let plain = self.scratch.join("plain");
        unseal_to((sealed, &self.path), key, (&plain, 0), &CancellationToken::new())?;
        Ok(plain)
    }

    /// Applies the segments up to the wanted time. Each must lead to the state hash that the cluster had.
    pub async fn replay(
        mut self,
        state: &mut AsideState,
        key: Option<&ClusterKeys>,
    ) -> Result<RestoredPoint, BackupProblem> {
        if let Some(base) = &self.base {
            let header = state.header();
            check_name(base, &header.cluster_id, header.applied_index, &self.path)?;
        }
        let at_ms = self.from.at.map_or(i64::MAX, Timestamp::as_millisecond);
        let is_whole = self.point.is_exact;
        for file in &self.segments {
            self.point.segments += 1;
            let (number, count) = (self.point.segments, self.segments.len());
            (self.from.progress)(&format!("applying log segment {number} of {count}"));
            let path = self.place.fetch(file, self.scratch).await?;
            let opened = open_sealed(&path)?.zip(key);
            let (sealed, key) = opened.ok_or_else(|| BackupProblem::damaged(&path, "it is not sealed"))?;
            let replayed = segment::replay(&mut sealed.unseal(key), state, at_ms);
            let replayed = replayed.map_err(|error| BackupProblem::of_file("apply", &path, &error))?;
            let reached = state.state_hash().0;
            if !replayed.has_later && reached < file.index {
                return Err(renamed(&path, &format!("its log ends at index {reached}")));
            }
            if matches!(self.place, BackupSource::Bucket(_)) {
                directory::remove(&path)?;
            }
            self.point.changed_at = replayed.changed_at_ms.map(timestamp).or(self.point.changed_at);
            self.point.is_exact = is_whole && replayed.is_exact;
            if replayed.has_later {
                break;
            }
        }
        Ok(self.point)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files() -> Vec<KeptFile> {
        let names = [
            "c-20261226T060000.000Z-s2-10.backup",
            "c-20261226T060100.000Z-s2-11-20.log",
            "c-20261226T060200.000Z-s2-21-30.log",
            "c-20261226T070000.000Z-s2-90.backup",
            "c-20261226T070100.000Z-s2-91-95.log",
        ];
        names.map(|name| KeptFile::parse(name, 1).unwrap()).to_vec()
    }

    /// Returns the last index of each chosen file, or the cause of the refusal.
    fn chosen(name: Option<&str>, time: Option<&str>) -> Result<Vec<u64>, String> {
        let at = time.map(|time| format!("2026-12-26T{time}Z").parse().unwrap());
        let (base, segments) = choose(&files(), name, at, "here").map_err(|problem| problem.cause)?;
        Ok([base].iter().chain(&segments).map(|file| file.index).collect())
    }

    #[test]
    fn a_time_is_reached_or_refused() {
        let first = files()[0].name();
        assert_eq!(chosen(None, None), Ok(vec![90, 95]));
        assert_eq!(chosen(Some(&first), None), Ok(vec![10]));
        assert_eq!(chosen(None, Some("06:00:00")), Ok(vec![10]));
        assert_eq!(chosen(None, Some("06:01:00")), Ok(vec![10, 20]));
        assert_eq!(chosen(Some(&first), Some("06:01:01")), Ok(vec![10, 20, 30]));
        for (time, cause) in [
            ("05:59:59", "the oldest backup is of 2026-12-26T06:00:00Z"),
            ("06:30:00", "the saved log reaches only to 2026-12-26T06:02:00Z"),
            ("07:01:01", "the saved log reaches only to 2026-12-26T07:01:00Z"),
        ] {
            assert_eq!(chosen(None, Some(time)), Err(cause.to_owned()));
        }
    }

    #[tokio::test]
    async fn a_gap_and_a_missing_seal_are_noticed() {
        let directory = tempfile::tempdir().unwrap();
        let from = RestoreFrom {
            source: BackupSource::Path(directory.path().to_owned()),
            at: None,
            cluster: None,
            progress: |_| {},
        };
        for file in files() {
            std::fs::write(directory.path().join(file.name()), "").unwrap();
        }
        let fetched = from.fetch(directory.path()).await.unwrap();
        assert!(fetched.point.is_exact);
        assert!(
            fetched
                .record()
                .is_err_and(|problem| problem.kind == ProblemKind::Damaged)
        );
        std::fs::write(directory.path().join("c-20261226T070300.000Z-s2-97-99.log"), "").unwrap();
        assert!(!from.fetch(directory.path()).await.unwrap().point.is_exact);
    }

    #[test]
    fn one_of_several_clusters_must_be_named() {
        let clusters = || BTreeMap::from([("1a2b".to_owned(), files()), ("9f00".to_owned(), Vec::new())]);
        let refused = of_cluster(clusters(), None, "here").unwrap_err();
        assert!(refused.cause.ends_with("1a2b, 9f00"), "{refused}");
        assert_eq!(of_cluster(clusters(), Some("1a"), "here"), Ok(files()));
    }

    #[test]
    fn a_renamed_backup_is_refused() {
        let file = KeptFile::parse("1a2b3c4d-20261226T070000.000Z-s2-90.backup", 1).unwrap();
        let check = |cluster_id: &str, index: u64| check_name(&file, cluster_id, index, Path::new("b"));
        assert_eq!(check("1a2b3c4d-0000", 90), Ok(()));
        assert!(check("9f000000-0000", 90).is_err());
        assert_eq!(
            check("1a2b3c4d-0000", 10).unwrap_err().cause,
            "b does not match its name: it has index 10 of cluster 1a2b3c4d-0000"
        );
    }
}
