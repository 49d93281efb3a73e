//! Settings that must be equal on all servers. Pure.
//!
//! They are stored in a ConfigMap, whose keys are the names of the flags of `trireme server`. A missing key has its default.

use std::{collections::BTreeMap, net::IpAddr, str::FromStr, time::Duration};

use jiff::SignedDuration;
use trireme_apimachinery::limits::DEFAULT_TOLERATION_SECONDS;
use trireme_kv::retention::Retention;
use trireme_world::{
    controller::selection::ControllerSelection,
    network::load_balancing::{SETTINGS_NAME, VIRTUAL_IP_KEY},
};

use crate::limits::HISTORY_AGE_MIN;

/// Namespace of the cluster's own objects, among them the ConfigMap.
pub const NAMESPACE: &str = "kube-system";

/// Name of the ConfigMap. Users have their own `cluster-settings`, often in every namespace.
pub const NAME: &str = SETTINGS_NAME;

/// A setting of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Setting {
    /// Controllers that the leader runs.
    Controllers,
    /// Seconds for which a pod without its own toleration stays on a node that is not ready.
    DefaultTolerationSeconds,
    /// Minimum age of the history.
    HistoryMinAge,
    /// Minimum number of revisions in the history.
    HistoryMinRevisions,
    /// Address of the API that moves between the servers, or `none`.
    VirtualIp,
}

/// A name or a value is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// There is no setting with this name.
    #[error("unknown setting {:?}; the known ones are {}", .0, Setting::ALL.map(Setting::name).join(", "))]
    Unknown(String),
    /// The setting cannot have this value.
    #[error("invalid value {value:?} for {name}: {reason}")]
    Invalid {
        /// Name of the setting.
        name: &'static str,
        /// The value.
        value: String,
        /// Reason.
        reason: String,
    },
}

impl Setting {
    /// All settings, ordered by name.
    pub const ALL: [Self; 5] = [
        Self::Controllers,
        Self::DefaultTolerationSeconds,
        Self::HistoryMinAge,
        Self::HistoryMinRevisions,
        Self::VirtualIp,
    ];

    /// Returns the name of its key and of its flag.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Controllers => "controllers",
            Self::DefaultTolerationSeconds => "default-toleration-seconds",
            Self::HistoryMinAge => "history-min-age",
            Self::HistoryMinRevisions => "history-min-revisions",
            Self::VirtualIp => VIRTUAL_IP_KEY,
        }
    }

    /// Returns the value in a cluster that does not set it.
    #[must_use]
    pub fn default_value(self) -> String {
        match self {
            Self::Controllers => "*".to_owned(),
            Self::DefaultTolerationSeconds => DEFAULT_TOLERATION_SECONDS.to_string(),
            Self::HistoryMinAge => age_text(Retention::default().min_age),
            Self::HistoryMinRevisions => Retention::default().min_revisions.to_string(),
            Self::VirtualIp => "none".to_owned(),
        }
    }

    /// Checks a value, and returns its normal form: `5m` for `300s`.
    fn normalize(self, value: &str) -> Result<String, String> {
        match self {
            Self::Controllers => {
                let selection = value.parse::<ControllerSelection>();
                selection.map_err(|error| error.to_string())?;
                let entries = value.split(',').map(str::trim);
                let mut entries: Vec<&str> = entries.filter(|entry| !entry.is_empty()).collect();
                // The sort is stable, so the first entry with a name still decides.
                entries.sort_by(|a, b| a.trim_start_matches('-').cmp(b.trim_start_matches('-')));
                Ok(entries.join(","))
            }
            Self::DefaultTolerationSeconds | Self::HistoryMinRevisions => match value.parse::<i64>() {
                Ok(number) if number >= 0 => Ok(number.to_string()),
                _ => Err("it must be a whole number, 0 or more".to_owned()),
            },
            Self::HistoryMinAge => match parse_age(value) {
                Some(age) if age >= HISTORY_AGE_MIN => Ok(age_text(age)),
                Some(_) => Err(format!(
                    "a history of less than {} s is too short for paged lists; pass a longer time",
                    HISTORY_AGE_MIN.as_secs()
                )),
                None => Err("it must be a duration such as 90s, 5m or 24h".to_owned()),
            },
            Self::VirtualIp if value == self.default_value() => Ok(value.to_owned()),
            Self::VirtualIp => match value.parse() {
                Ok(address) if is_routable(address) => Ok(address.to_string()),
                Ok(_) => Err("it must be a unicast address in the servers' subnet".to_owned()),
                Err(_) => Err("it must be one IPv4 or IPv6 address, without a port or prefix length".to_owned()),
            },
        }
    }
}

impl FromStr for Setting {
    type Err = SettingError;

    fn from_str(name: &str) -> Result<Self, SettingError> {
        let found = Self::ALL.into_iter().find(|setting| setting.name() == name);
        found.ok_or_else(|| SettingError::Unknown(name.to_owned()))
    }
}

fn is_routable(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_broadcast() || address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}

fn parse_age(text: &str) -> Option<Duration> {
    Duration::try_from(text.parse::<SignedDuration>().ok()?).ok()
}

fn age_text(age: Duration) -> String {
    match age.as_secs() {
        seconds if seconds.is_multiple_of(3_600) => format!("{}h", seconds / 3_600),
        seconds if seconds.is_multiple_of(60) => format!("{}m", seconds / 60),
        seconds => format!("{seconds}s"),
    }
}

/// The settings that have a value of their own. All values are valid, and in normal form.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterSettings(BTreeMap<Setting, String>);

impl ClusterSettings {
    /// Sets a value.
    ///
    /// # Errors
    /// If the setting cannot have it.
    pub fn set(&mut self, setting: Setting, value: &str) -> Result<(), SettingError> {
        let normal = setting.normalize(value).map_err(|reason| SettingError::Invalid {
            name: setting.name(),
            value: value.to_owned(),
            reason,
        })?;
        self.0.insert(setting, normal);
        Ok(())
    }

    /// Reads the data of the ConfigMap. Skips invalid entries and returns their errors: a newer version may have written them.
    #[must_use]
    pub fn read(data: &BTreeMap<String, String>) -> (Self, Vec<SettingError>) {
        let (mut settings, mut errors) = (Self::default(), Vec::new());
        for (name, value) in data {
            let outcome = name.parse().and_then(|setting| settings.set(setting, value));
            errors.extend(outcome.err());
        }
        (settings, errors)
    }

    /// Returns the data of the ConfigMap.
    #[must_use]
    pub fn to_data(&self) -> BTreeMap<String, String> {
        let entries = self.0.iter();
        entries
            .map(|(setting, value)| (setting.name().to_owned(), value.clone()))
            .collect()
    }

    /// Returns the value of a setting, or its default.
    #[must_use]
    pub fn value(&self, setting: Setting) -> String {
        self.0.get(&setting).cloned().unwrap_or_else(|| setting.default_value())
    }

    /// Describes each of these values that differs from that of `cluster`.
    pub fn differences(&self, cluster: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (setting, own) in &self.0 {
            let shared = cluster.value(*setting);
            if *own != shared {
                found.push(format!(
                    "{} is {own:?} here and {shared:?} in the cluster",
                    setting.name()
                ));
            }
        }
        found
    }

    /// Returns which controllers are enabled.
    pub fn controllers(&self) -> ControllerSelection {
        self.value(Setting::Controllers).parse().unwrap_or_default()
    }

    /// Returns `tolerationSeconds` of the default tolerations of pods.
    pub fn default_toleration_seconds(&self) -> i64 {
        let seconds = self.value(Setting::DefaultTolerationSeconds).parse();
        seconds.unwrap_or(DEFAULT_TOLERATION_SECONDS)
    }

    /// Returns the virtual IP of the API, if the cluster has one.
    pub fn virtual_ip(&self) -> Option<IpAddr> {
        self.value(Setting::VirtualIp).parse().ok()
    }

    /// Returns how much history compaction keeps.
    pub fn retention(&self) -> Retention {
        let usual = Retention::default();
        let min_revisions = self.value(Setting::HistoryMinRevisions).parse();
        Retention {
            min_age: parse_age(&self.value(Setting::HistoryMinAge)).unwrap_or(usual.min_age),
            min_revisions: min_revisions.unwrap_or(usual.min_revisions),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(entries: &[(&str, &str)]) -> (ClusterSettings, Vec<SettingError>) {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        ClusterSettings::read(&entries.iter().map(owned).collect())
    }

    #[test]
    fn defaults_are_valid_and_normal() {
        for setting in Setting::ALL {
            let value = setting.default_value();
            assert_eq!(setting.normalize(&value), Ok(value));
        }
        assert_eq!(ClusterSettings::default().retention(), Retention::default());
    }

    #[test]
    fn only_given_values_with_another_meaning_differ() {
        let (cluster, _) = read(&[("controllers", "*,-job-controller"), ("history-min-revisions", "7")]);
        let (own, _) = read(&[("controllers", "-job-controller, *"), ("history-min-age", "300s")]);
        assert_eq!(own.differences(&cluster), Vec::<String>::new());
        let (own, _) = read(&[("history-min-age", "90m")]);
        assert_eq!(
            own.differences(&cluster),
            ["history-min-age is \"90m\" here and \"5m\" in the cluster"]
        );
    }

    #[test]
    fn an_invalid_entry_leaves_the_others() {
        for (name, value, expected) in [
            ("history-min-age", "9s", "too short for paged lists"),
            ("history-min-age", "-1h", "must be a duration"),
            ("default-toleration-seconds", "-1", "0 or more"),
            ("controllers", "*,-job", "unknown controller"),
            ("controlers", "*", "the known ones are controllers, "),
        ] {
            let (settings, errors) = read(&[(name, value), ("history-min-revisions", "7")]);
            assert!(errors[0].to_string().contains(expected), "{errors:?}");
            assert_eq!(settings, read(&[("history-min-revisions", "7")]).0);
        }
        let (shortest, _) = read(&[("history-min-age", "10s")]);
        assert_eq!(shortest.retention().min_age, HISTORY_AGE_MIN);
    }
}
