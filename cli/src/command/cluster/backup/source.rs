//! Flags that name backups in a directory or a bucket, and the keys that open them.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use jiff::Timestamp;
use trireme_base::environment::Environment;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::warn;
use trireme_cli_runtime::tell_part;
use trireme_cluster::backups::{BackupProblem, BackupSource, Bucket, ProblemKind, RestoreFrom, RestoredPoint};
use trireme_control_plane::server::OldKeys;
use trireme_pki::encryption::RecoveryKeys;
use trireme_proto::v1::{BackupBucket, BackupCredentials};

/// Flags of a bucket. Credentials come from the environment, because other users can see flags.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct BucketArgs {
    /// URL of an S3-compatible service (default: AWS_ENDPOINT_URL, or Amazon S3)
    #[arg(long, value_name = "URL")]
    s3_endpoint: Option<String>,
    /// Region of the bucket (default: AWS_REGION, or us-east-1)
    #[arg(long, value_name = "NAME")]
    s3_region: Option<String>,
    /// PEM file with the authority of the service's certificate
    #[arg(long, value_name = "FILE")]
    s3_certificate_authority: Option<PathBuf>,
}

/// Flags that select a state and open it.
#[derive(Debug, Args)]
pub(crate) struct SourceArgs {
    /// A backup, a directory of backups, or s3://BUCKET/FOLDER
    source: PathBuf,
    /// Point in time, such as 2026-12-24T09:30:00Z, or 15m for so long ago (default: the latest)
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Timestamp>,
    /// Id of the cluster, if there are backups of several
    #[arg(long, value_name = "ID")]
    from_cluster: Option<String>,
    /// File with the recovery key (`trireme cluster recovery-key`)
    #[arg(long, value_name = "FILE", conflicts_with = "pki_dir")]
    recovery_key: Option<PathBuf>,
    /// Copy of an old server's pki directory, instead of the recovery key
    #[arg(long, value_name = "DIR")]
    pki_dir: Option<PathBuf>,
    #[command(flatten)]
    bucket: BucketArgs,
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Returns the credentials in the environment. Missing ones are empty.
pub(super) fn credentials() -> BackupCredentials {
    BackupCredentials {
        access_key_id: variable("AWS_ACCESS_KEY_ID").unwrap_or_default(),
        secret_access_key: variable("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
        session_token: variable("AWS_SESSION_TOKEN").unwrap_or_default(),
    }
}

fn read_text(path: &Path) -> Result<String> {
    std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

fn parse_time(text: &str) -> Result<Timestamp, String> {
    // A bare number could be meant as seconds since 1970.
    let has_unit = text.ends_with(char::is_alphabetic);
    let ago = trireme_cli_runtime::duration::parse(text).ok().filter(|_| has_unit);
    let ago_ms = ago.and_then(|ago| i64::try_from(ago.as_millis()).ok());
    let time = match ago_ms {
        Some(ago_ms) => Timestamp::from_millisecond(Timestamp::now().as_millisecond() - ago_ms).ok(),
        None => text.parse().ok(),
    };
    time.ok_or_else(|| "write a time with its zone, such as 2026-12-24T09:30:00Z, or an age, such as 15m".to_owned())
}

impl BucketArgs {
    /// Returns the bucket of a URL. If it is the `present` one at the same service, flags that are left out keep their values.
    pub(super) fn bucket(&self, url: &str, present: Option<&BackupBucket>) -> Result<BackupBucket> {
        let endpoint = self.s3_endpoint.clone().or_else(|| variable("AWS_ENDPOINT_URL"));
        let kept = present.filter(|present| {
            present.url.split('/').nth(2) == url.split('/').nth(2)
                && endpoint.as_ref().is_none_or(|endpoint| *endpoint == present.endpoint)
        });
        let kept = kept.cloned().unwrap_or_else(|| BackupBucket {
            region: variable("AWS_REGION").unwrap_or_else(|| "us-east-1".to_owned()),
            ..BackupBucket::default()
        });
        let ca_pem = self.s3_certificate_authority.as_deref().map(read_text).transpose()?;
        Ok(BackupBucket {
            url: url.to_owned(),
            endpoint: endpoint.unwrap_or(kept.endpoint),
            region: self.s3_region.clone().unwrap_or(kept.region),
            ca_pem: ca_pem.unwrap_or(kept.ca_pem),
        })
    }

    pub(super) fn source(&self, location: &Path) -> Result<BackupSource> {
        let Some(url) = location.to_str().filter(|text| text.contains("://")) else {
            std::fs::metadata(location).with_context(|| format!("cannot read {}", location.display()))?;
            return Ok(BackupSource::Path(location.to_owned()));
        };
        let bucket = Bucket::new(&self.bucket(url, None)?, credentials(), Environment::system());
        Ok(BackupSource::Bucket(Box::new(bucket.map_err(failure)?)))
    }
}

impl SourceArgs {
    pub(crate) fn selection(&self) -> Result<RestoreFrom> {
        Ok(RestoreFrom {
            source: self.bucket.source(&self.source)?,
            at: self.at,
            cluster: self.from_cluster.clone(),
            progress: show_step,
        })
    }

    pub(crate) fn keys(&self) -> Result<Option<OldKeys>> {
        let Some(path) = &self.recovery_key else {
            return Ok(self.pki_dir.clone().map(OldKeys::Directory));
        };
        let key = read_text(path)?.parse::<RecoveryKeys>().map_err(|error| {
            Failure::new(Exit::Invalid, format!("cannot use {}: {error}", path.display()))
                .help("fetch the key again with `trireme cluster recovery-key`, if a server is left")
        })?;
        Ok(Some(OldKeys::Recovery(key)))
    }
}

/// Shows the current step on a terminal. An empty text removes it.
pub(crate) fn show_step(step: &str) {
    /// A longer line would wrap, and could not be removed.
    const COLUMNS: usize = 79;
    if std::io::stderr().is_terminal() {
        tell_part!("\r\x1b[K{step:.COLUMNS$}");
    }
}

/// Warns if a restored state may be older than it was asked for.
pub(crate) fn warn_unless_exact(point: &RestoredPoint) {
    if let Some(time) = point.changed_at.filter(|_| !point.is_exact) {
        warn(format!(
            "the saved log is incomplete, so changes after {time} may be missing; try the backups of another server"
        ));
    }
}

/// Adds the exit code to a problem.
pub(crate) fn failure(problem: BackupProblem) -> Failure {
    let exit = match problem.kind {
        ProblemKind::Disk | ProblemKind::Store => Exit::Local,
        ProblemKind::Bucket => Exit::Unavailable,
        ProblemKind::Damaged => Exit::Invalid,
        ProblemKind::Missing => Exit::NotFound,
        ProblemKind::Invalid => Exit::Usage,
    };
    Failure::new(exit, problem.cause).help(problem.remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_zone_or_a_unit() {
        let seconds = |text| parse_time(text).map(Timestamp::as_second);
        assert_eq!(seconds("1970-01-01T02:00:05+02:00"), Ok(5));
        assert!(seconds("15m").unwrap() <= Timestamp::now().as_second() - 900);
        for text in [
            "2026-12-24T09:30:00",
            "2026-12-24",
            "1798243200",
            "yesterday",
            "99999999999d",
            "",
        ] {
            assert!(seconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_the_same_bucket_keeps_its_flags() {
        let present = BackupBucket {
            url: "s3://backups/shop".to_owned(),
            endpoint: variable("AWS_ENDPOINT_URL").unwrap_or_else(|| "https://s3.example.com".to_owned()),
            region: "north".to_owned(),
            ca_pem: "authority".to_owned(),
        };
        let mut args = BucketArgs::default();
        assert_eq!(args.bucket(&present.url, Some(&present)).unwrap(), present);
        assert_eq!(args.bucket("s3://backups/b", Some(&present)).unwrap().region, "north");
        assert_eq!(args.bucket("s3://other/shop", Some(&present)).unwrap().ca_pem, "");
        args.s3_endpoint = Some("https://other.example.com".to_owned());
        assert_eq!(args.bucket(&present.url, Some(&present)).unwrap().ca_pem, "");
    }
}
