//! Credentials for image registries, from a pod's pull secrets. Matches them to images as Kubernetes does.

use super::reference::{repository_of, runtime_name};
use base64::Engine as _;
use base64::engine::DecodePaddingMode;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;
use std::collections::BTreeMap;
use std::fmt;
use trireme_proto::api::core::v1::Secret;

/// Default registry, as Docker configurations name it.
const DEFAULT_REGISTRY: &str = "index.docker.io";
/// Default registry, as the runtime names it.
const DEFAULT_REGISTRY_HOST: &str = "docker.io";

/// A user of a registry.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryCredentials {
    /// User name.
    pub username: String,
    /// Password, or a token in its place.
    pub password: String,
}

impl fmt::Debug for RegistryCredentials {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("RegistryCredentials");
        shown.field("username", &self.username).finish_non_exhaustive()
    }
}

/// Credentials by registry and path.
#[derive(Debug, Default)]
pub struct Keyring {
    entries: Vec<(String, RegistryCredentials)>,
}

/// A secret without usable credentials.
#[derive(Debug, thiserror::Error)]
#[error("it has no usable .dockerconfigjson or .dockercfg")]
pub struct UnusableSecret;

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    #[serde(alias = "Username")]
    username: Option<String>,
    #[serde(alias = "Password")]
    password: Option<String>,
    /// `username:password` in base64.
    #[serde(alias = "Auth")]
    auth: Option<String>,
}

impl Keyring {
    /// Adds the credentials of a secret.
    pub fn add(&mut self, secret: &Secret) -> Result<(), UnusableSecret> {
        let entries = match (secret.data.get(".dockerconfigjson"), secret.data.get(".dockercfg")) {
            (Some(text), _) => serde_json::from_slice::<DockerConfig>(text).map(|config| config.auths),
            (None, Some(text)) => serde_json::from_slice(text),
            (None, None) => return Err(UnusableSecret),
        };
        self.add_entries(entries.map_err(|_| UnusableSecret)?)
    }

    /// Reads Docker's `config.json`. Returns `None` if it is invalid.
    pub(super) fn of_config(text: &[u8]) -> Option<Self> {
        let mut keyring = Self::default();
        keyring
            .add_entries(serde_json::from_slice::<DockerConfig>(text).ok()?.auths)
            .ok()?;
        Some(keyring)
    }

    fn add_entries(&mut self, entries: BTreeMap<String, Entry>) -> Result<(), UnusableSecret> {
        for (location, entry) in entries {
            let credentials = entry.credentials().ok_or(UnusableSecret)?;
            self.entries.push((key_of(&location), credentials));
        }
        Ok(())
    }

    /// Returns the credentials to try for an image, in order. If there are none, the image is pulled anonymously.
    pub fn of_image(&self, image: &str) -> Vec<&RegistryCredentials> {
        let Ok(name) = runtime_name(image) else {
            return Vec::new();
        };
        let repository = repository_of(&name);
        let matching = |is_wanted: &dyn Fn(&str) -> bool| -> Vec<&RegistryCredentials> {
            let mut entries: Vec<_> = self.entries.iter().filter(|(key, _)| is_wanted(key)).collect();
            // Try the most specific path of a registry first.
            entries.sort_by(|left, right| right.0.cmp(&left.0));
            entries.into_iter().map(|(_, credentials)| credentials).collect()
        };
        // A key can have either spelling of the default registry.
        let path = repository
            .split_once('/')
            .filter(|(host, _)| *host == DEFAULT_REGISTRY_HOST);
        let other = path.map(|(_, path)| format!("{DEFAULT_REGISTRY}/{path}"));
        matching(&|key| matches(key, repository) || other.as_ref().is_some_and(|other| matches(key, other)))
    }
}

impl Entry {
    fn credentials(self) -> Option<RegistryCredentials> {
        // The program `base64` breaks long lines.
        let auth: String = self.auth.unwrap_or_default().split_whitespace().collect();
        if auth.is_empty() {
            return Some(RegistryCredentials {
                username: self.username.unwrap_or_default(),
                password: self.password.unwrap_or_default(),
            });
        }
        let config = GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
        let engine = GeneralPurpose::new(&base64::alphabet::STANDARD, config);
        let text = String::from_utf8(engine.decode(auth).ok()?).ok()?;
        let (username, password) = text.split_once(':')?;
        Some(RegistryCredentials {
            username: username.to_owned(),
            password: password.to_owned(),
        })
    }
}

/// Returns host and path of a registry URL, without scheme and API version.
fn key_of(location: &str) -> String {
    let location = location.strip_prefix("https://").unwrap_or(location);
    let location = location.strip_prefix("http://").unwrap_or(location);
    let (host, path) = location.split_once('/').unwrap_or((location, ""));
    let versions = ["v1/", "v2/"];
    let path = versions
        .iter()
        .find_map(|version| path.strip_prefix(version))
        .unwrap_or(path);
    if path.is_empty() {
        host.to_owned()
    } else {
        format!("{host}/{path}")
    }
}

/// Returns the credentials for a repository from a list by registry, the most specific first.
pub(super) fn best_matches(entries: &[(String, RegistryCredentials)], repository: &str) -> Vec<RegistryCredentials> {
    let mut found: Vec<(String, &RegistryCredentials)> = entries
        .iter()
        .map(|(location, credentials)| (key_of(location), credentials))
        .filter(|(key, _)| matches(key, repository))
        .collect();
    found.sort_by(|left, right| right.0.cmp(&left.0));
    found.into_iter().map(|(_, credentials)| credentials.clone()).collect()
}

/// Returns true if a pattern for images covers the repository. It may have a scheme.
pub(super) fn matches_registry(pattern: &str, repository: &str) -> bool {
    matches(&key_of(pattern), repository)
}

/// Returns true if the hosts match part by part (`*` matches any text) and the key's path is a prefix of the image's.
fn matches(key: &str, repository: &str) -> bool {
    let (pattern, pattern_path) = key.split_once('/').unwrap_or((key, ""));
    let (host, path) = repository.split_once('/').unwrap_or((repository, ""));
    let (pattern, pattern_port) = pattern.split_once(':').unwrap_or((pattern, ""));
    let (host, port) = host.split_once(':').unwrap_or((host, ""));
    let (patterns, parts) = (pattern.split('.'), host.split('.'));
    pattern_port == port
        && patterns.clone().count() == parts.clone().count()
        && patterns.zip(parts).all(|(pattern, part)| matches_part(pattern, part))
        && path.starts_with(pattern_path)
}

/// Takes one pass, because anyone who may create a pod chooses pattern and name.
fn matches_part(pattern: &str, part: &str) -> bool {
    let mut pieces = pattern.split('*');
    let (Some(first), Some(last)) = (pieces.next(), pieces.next_back()) else {
        return pattern == part;
    };
    let Some(inner) = part.strip_prefix(first).and_then(|rest| rest.strip_suffix(last)) else {
        return false;
    };
    let rest = pieces.try_fold(inner, |rest, piece| Some(rest.split_once(piece)?.1));
    rest.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(key: &str, text: &str) -> Secret {
        Secret {
            data: [(key.to_owned(), text.to_owned().into_bytes().into())].into(),
            ..Secret::default()
        }
    }

    #[test]
    fn the_most_specific_credentials_come_first() {
        let mut keyring = Keyring::default();
        let text = r#"{"auths": {
            "registry.example.com": {"username": "all", "password": "1"},
            "https://registry.example.com/v2/team": {"auth": "dGVhbTpwOnc="},
            "*.example.org:5000": {"username": "wild", "password": "1"},
            "docker.io/shop": {"username": "shop", "password": "1"},
            "https://index.docker.io/v1/": {"username": "hub", "password": "1"}
        }}"#;
        keyring.add(&secret(".dockerconfigjson", text)).unwrap();
        let old = r#"{"old.example.com": {"auth": "b2xkOng"}}"#;
        keyring.add(&secret(".dockercfg", old)).unwrap();
        let users = |image: &str| -> Vec<&str> {
            let found = keyring.of_image(image).into_iter();
            found.map(|credentials| credentials.username.as_str()).collect()
        };
        for (image, expected) in [
            ("registry.example.com/team/web:1", vec!["team", "all"]),
            ("registry.example.com/other/web@sha256:00", vec!["all"]),
            ("a.example.org:5000/web", vec!["wild"]),
            ("a.example.org/web", vec![]),
            ("a.b.example.org:5000/web", vec![]),
            ("old.example.com/web", vec!["old"]),
            ("web", vec!["hub"]),
            ("team/web:1", vec!["hub"]),
            ("docker.io/team/web:1", vec!["hub"]),
            ("index.docker.io/shop/web:1", vec!["hub", "shop"]),
            ("evil.com/registry.example.com/web", vec![]),
        ] {
            assert_eq!(users(image), expected, "{image}");
        }
        assert_eq!(keyring.of_image("registry.example.com/team/web")[0].password, "p:w");
    }

    #[test]
    fn other_secrets_are_unusable() {
        for (key, text) in [
            (".dockerconfigjson", "{"),
            ("password", "x"),
            (".dockercfg", r#"{"a": {"auth": "!"}}"#),
        ] {
            assert!(Keyring::default().add(&secret(key, text)).is_err(), "{key}: {text}");
        }
    }

    #[test]
    fn a_password_is_not_printed() {
        let credentials = RegistryCredentials {
            username: "me".to_owned(),
            password: "hidden".to_owned(),
        };
        assert!(!format!("{credentials:?}").contains("hidden"));
    }

    #[test]
    fn a_pattern_with_many_stars_is_judged_in_one_pass() {
        for (pattern, part, expected) in [
            ("*", "", true),
            ("a*a", "a", false),
            ("a*b*c", "axbxbxc", true),
            ("a*b*c", "acb", false),
            ("*b*b*", "abc", false),
            ("ab", "abc", false),
        ] {
            assert_eq!(matches_part(pattern, part), expected, "{pattern} {part}");
        }
        assert!(!matches_part(&format!("{}b*", "*a".repeat(30)), &"a".repeat(60)));
        assert!(matches_part(&"*".repeat(100_000), "a"));
    }

    #[test]
    fn entries_are_read_as_leniently_as_in_go() {
        for text in [
            r#"{"auth": "YW5u\r\nOnB3", "username": null}"#,
            r#"{"Username": "ann", "Password": "pw", "auth": null}"#,
        ] {
            let found = serde_json::from_str::<Entry>(text).unwrap().credentials().unwrap();
            assert_eq!([found.username, found.password], ["ann", "pw"]);
        }
    }
}
