//! Release of this program, and the rules for programs of different releases in one cluster.
//!
//! The cluster version is a number in the replicated state. A release that changes a format, or the result of a log entry,
//! supports one more cluster version, and uses the change only in that version. `docs/UPGRADE.md` describes the steps.

use std::fmt;
use std::sync::OnceLock;

use crate::v1::{ProgramOrder, ProgramStatus, Release};

/// Newest cluster version that this program supports.
const NEWEST_CLUSTER_VERSION: u32 = 1;

/// Oldest cluster version that this program supports: the one before the newest, if there is one.
const OLDEST_CLUSTER_VERSION: u32 = 1;

/// Minor version of Kubernetes whose API this program has.
pub const KUBERNETES_MINOR: &str = "36";

/// Number of releases by which an agent may be older than its server.
pub const AGENT_RELEASES_BEHIND_MAX: u32 = 2;

/// Beginning of the text of [`UnsupportedVersion`], for errors that travel as text.
pub const UNSUPPORTED_VERSION: &str = "the cluster version is";

static OWN: OnceLock<Release> = OnceLock::new();

/// Returns the release of this program.
pub fn own() -> &'static Release {
    OWN.get_or_init(|| Release {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        oldest_cluster_version: OLDEST_CLUSTER_VERSION,
        newest_cluster_version: NEWEST_CLUSTER_VERSION,
        architecture: std::env::consts::ARCH.to_owned(),
    })
}

/// Returns a version of Trireme in the form in which clients expect that of Kubernetes.
pub fn kubernetes_version(version: &str) -> String {
    format!("v1.{KUBERNETES_MINOR}.0+trireme-{version}")
}

/// Makes this process act as another release, for tests of upgrades. Has no effect after the first call of [`own`].
pub fn pretend(release: Release) {
    let _ = OWN.set(release);
}

/// Returns the release that a server or agent has sent. Programs that send none are of the first release.
pub fn or_first(sent: Option<&Release>) -> Release {
    sent.cloned().unwrap_or_else(|| Release {
        version: "0.1.0".to_owned(),
        oldest_cluster_version: 1,
        newest_cluster_version: 1,
        architecture: String::new(),
    })
}

/// A program does not support the cluster version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{UNSUPPORTED_VERSION} {cluster_version}, but trireme {release} supports only {supported}; {remedy}")]
pub struct UnsupportedVersion {
    cluster_version: u32,
    release: String,
    supported: String,
    remedy: &'static str,
}

impl Release {
    /// Checks that this release supports a cluster version.
    ///
    /// # Errors
    /// [`UnsupportedVersion`] with the remedy.
    pub fn supports(&self, cluster_version: u32) -> Result<(), UnsupportedVersion> {
        let (oldest, newest) = (self.oldest_cluster_version, self.newest_cluster_version);
        let remedy = if cluster_version > newest {
            "use a newer release, because there is no way back after `trireme cluster finalize`"
        } else if cluster_version < oldest {
            "upgrade one release at a time, and run `trireme cluster finalize` after each"
        } else {
            return Ok(());
        };
        Err(UnsupportedVersion {
            cluster_version,
            release: self.version.clone(),
            supported: if oldest == newest {
                format!("version {newest}")
            } else {
                format!("versions {oldest} to {newest}")
            },
            remedy,
        })
    }

    /// Checks that a server of this release serves an agent.
    ///
    /// # Errors
    /// The reason, as the end of a sentence about the agent.
    pub fn serves_agent(&self, agent: &Self) -> Result<(), String> {
        match self.newest_cluster_version.checked_sub(agent.newest_cluster_version) {
            Some(0..=AGENT_RELEASES_BEHIND_MAX) => Ok(()),
            Some(behind) => Err(format!(
                "runs {agent}, {behind} releases before {self}; agents may be at most {AGENT_RELEASES_BEHIND_MAX} releases \
                 older than the servers, so upgrade the agent first"
            )),
            None => Err(format!(
                "runs {agent}, which is newer than {self}; agents must not be newer than the servers, so upgrade the servers \
                 first, or give the agent their release"
            )),
        }
    }

    /// Returns true if this release came before `other`.
    pub fn is_older_than(&self, other: &Self) -> bool {
        let rank = |release: &Self| {
            let numbers = release.version.split(['.', '-', '+']);
            let numbers: Vec<u64> = numbers.take(3).map(|part| part.parse().unwrap_or(0)).collect();
            (release.newest_cluster_version, numbers)
        };
        rank(self) < rank(other)
    }

    /// Returns the line that `trireme __release` prints. Older programs read it, so later releases may only add words.
    pub fn to_line(&self) -> String {
        format!(
            "{} {} {} {}",
            self.version, self.oldest_cluster_version, self.newest_cluster_version, self.architecture
        )
    }

    /// Reads the result of [`to_line`](Self::to_line).
    pub fn from_line(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let release = Self {
            version: words.next()?.to_owned(),
            oldest_cluster_version: words.next()?.parse().ok()?,
            newest_cluster_version: words.next()?.parse().ok()?,
            architecture: words.next()?.to_owned(),
        };
        let is_valid = (1..=release.newest_cluster_version).contains(&release.oldest_cluster_version);
        is_valid.then_some(release)
    }
}

impl ProgramStatus {
    /// Returns true if the process has yet to follow an order, and can.
    pub fn needs(&self, order: &ProgramOrder) -> bool {
        self.can_switch && !self.on_trial && self.sha256 != order.sha256 && self.failed_upgrade != order.upgrade
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "trireme {}", self.version)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn release(line: &str) -> Release {
        Release::from_line(&format!("{line} x86_64")).unwrap()
    }

    #[test]
    fn this_program_supports_its_version_and_the_one_before() {
        let own = own();
        assert_eq!(own.oldest_cluster_version, (own.newest_cluster_version - 1).max(1));
        assert_eq!(Release::from_line(&own.to_line()).as_ref(), Some(own));
    }

    #[test]
    fn a_refusal_names_the_versions_and_the_remedy() {
        let third = release("0.3.0 2 3");
        assert_eq!([third.supports(2), third.supports(3)], [Ok(()), Ok(())]);
        let [skipped, finalized] = [1, 4].map(|version| third.supports(version).unwrap_err().to_string());
        let expected = "the cluster version is 1, but trireme 0.3.0 supports only versions 2 to 3; upgrade one release";
        assert!(skipped.starts_with(expected), "{skipped}");
        assert!(finalized.contains("no way back"), "{finalized}");
    }

    #[test]
    fn agents_are_at_most_two_releases_older_and_never_newer() {
        let server = release("0.4.0 3 4");
        let served = |agent: &str| server.serves_agent(&release(agent)).is_ok();
        assert_eq!(
            ["0.1.0 1 1", "0.2.0 1 2", "0.4.7 3 4", "0.5.0 4 5"].map(served),
            [false, true, true, false]
        );
    }

    #[test]
    fn releases_are_ordered_by_their_numbers() {
        assert!(release("0.9.0 1 1").is_older_than(&release("0.10.0 1 1")));
        assert!(release("0.1.0 1 1").is_older_than(&release("0.1.0 1 2")));
        assert!(!release("0.1.0 1 1").is_older_than(&release("0.1.0 1 1")));
    }

    #[test]
    fn other_lines_are_no_release() {
        for line in [
            "",
            "0.1.0",
            "0.1.0 2 1 x86_64",
            "0.1.0 0 1 x86_64",
            "usage: ls [FILE] x",
        ] {
            assert_eq!(Release::from_line(line), None, "{line}");
        }
        assert!(Release::from_line("9.0.0 8 9 x86_64 a later word\n").is_some());
    }
}
