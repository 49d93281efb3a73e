//! The node's credentials: Docker's `config.json`, and plugins that get short-lived passwords for the registries of clouds.
//!
//! Configuration, requests and responses are those of the kubelet's credential providers (version 1).

use super::credentials::{Keyring, RegistryCredentials, best_matches, matches_registry};
use super::reference::{normalise, repository_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::Mutex;
use tokio::time::Instant;
use trireme_node_base::limits;
use trireme_proto::api::meta::v1::Duration as GoDuration;
use trireme_proto::yaml;

const CONFIG_KIND: &str = "CredentialProviderConfig";
const CONFIG_GROUP: &str = "kubelet.config.k8s.io/";
const PLUGIN_GROUP: &str = "credentialprovider.kubelet.k8s.io/";
const CONFIG_BOUNDS: yaml::Bounds = yaml::Bounds {
    bytes: 1 << 20,
    depth: 16,
    documents: 1,
    aliases: 100,
    nodes: 10_000,
};

/// Error in the configuration of credential providers.
#[derive(Debug, thiserror::Error)]
#[error("{file}: {problem}", file = .file.display())]
pub struct ProviderError {
    file: PathBuf,
    problem: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    api_version: String,
    kind: String,
    providers: Vec<ProviderConfig>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProviderConfig {
    name: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    api_version: String,
    #[serde(default)]
    args: Vec<String>,
    #[serde(default)]
    env: Vec<Variable>,
    #[serde(default)]
    token_attributes: Option<serde_json::Value>,
}

#[derive(Clone, Debug, Deserialize)]
struct Variable {
    name: String,
    value: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    api_version: &'a str,
    kind: &'static str,
    image: &'a str,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    kind: String,
    #[serde(default)]
    cache_key_type: CacheKeyType,
    #[serde(default)]
    cache_duration: Option<String>,
    #[serde(default)]
    auth: BTreeMap<String, Auth>,
}

/// Images that a response is valid for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
enum CacheKeyType {
    /// This one.
    #[default]
    Image,
    /// All of its registry.
    Registry,
    /// All.
    Global,
}

#[derive(Clone, Deserialize)]
struct Auth {
    username: String,
    password: String,
}

/// A remembered response.
struct Cached {
    until: Instant,
    entries: Vec<(String, RegistryCredentials)>,
}

struct Provider {
    config: ProviderConfig,
    program: PathBuf,
    cache_duration: Duration,
    /// By image, by registry, or with an empty key. Held during a call, so that a plugin runs once for many pods.
    cache: Mutex<BTreeMap<String, Cached>>,
}

/// The node's credential providers.
#[derive(Default)]
pub struct CredentialProviders {
    providers: Vec<Provider>,
    /// Places of Docker's `config.json`. The first valid file counts.
    docker_configs: Vec<PathBuf>,
}

impl std::fmt::Debug for CredentialProviders {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = self.providers.iter().map(|provider| &provider.config.name);
        formatter.debug_list().entries(names).finish()
    }
}

impl CredentialProviders {
    /// Reads a `CredentialProviderConfig`. The plugins are programs in `directory`.
    ///
    /// # Errors
    /// Fails if the file is invalid or a plugin is missing.
    pub fn read(file: &Path, directory: &Path) -> Result<Self, ProviderError> {
        let invalid = |problem: String| ProviderError {
            file: file.to_owned(),
            problem,
        };
        let text = std::fs::read_to_string(file).map_err(|error| invalid(format!("cannot be read: {error}")))?;
        let mut documents = yaml::read(&text, &CONFIG_BOUNDS).map_err(|error| invalid(error.to_string()))?;
        let document = documents.pop().ok_or_else(|| invalid("is empty".to_owned()))?;
        let config: Config = serde_json::from_value(document.value).map_err(|error| invalid(error.to_string()))?;
        if config.kind != CONFIG_KIND || !config.api_version.starts_with(CONFIG_GROUP) {
            return Err(invalid(format!("is not a {CONFIG_KIND} of {CONFIG_GROUP}v1")));
        }
        let providers = config.providers.into_iter();
        let providers = providers.map(|config| Provider::new(config, directory).map_err(&invalid));
        Ok(Self {
            providers: providers.collect::<Result<_, _>>()?,
            docker_configs: Vec::new(),
        })
    }

    /// Looks for Docker's `config.json` in these directories, at each pull.
    pub fn with_docker_config(self, directories: &[&Path]) -> Self {
        let files = directories.iter().map(|directory| directory.join("config.json"));
        Self {
            docker_configs: files.collect(),
            ..self
        }
    }

    async fn docker_keyring(&self) -> Keyring {
        for file in &self.docker_configs {
            let Ok(text) = tokio::fs::read(file).await else {
                continue;
            };
            if let Some(keyring) = Keyring::of_config(&text) {
                return keyring;
            }
            tracing::warn!(file = %file.display(), "ignored an invalid file of registry credentials");
        }
        Keyring::default()
    }

    /// Returns the credentials to try for an image, in order. Plugins that fail are left out.
    pub async fn of_image(&self, image: &str) -> Vec<RegistryCredentials> {
        let Ok(name) = normalise(image) else { return Vec::new() };
        let keyring = self.docker_keyring().await;
        let mut found: Vec<_> = keyring.of_image(image).into_iter().cloned().collect();
        for provider in &self.providers {
            let mut patterns = provider.config.match_images.iter();
            if patterns.any(|pattern| matches_registry(pattern, repository_of(&name))) {
                match provider.credentials(&name).await {
                    Ok(credentials) => found.extend(credentials),
                    Err(error) => {
                        tracing::warn!(
                            provider = provider.config.name,
                            image,
                            error,
                            "a credential provider failed"
                        );
                    }
                }
            }
        }
        found
    }
}

impl Provider {
    fn new(config: ProviderConfig, directory: &Path) -> Result<Self, String> {
        let name = &config.name;
        let program = trireme_node_base::paths::join_component(directory, name).map_err(|error| error.to_string())?;
        if !program.is_file() {
            return Err(format!("provider {name}: {} does not exist", program.display()));
        }
        if !config.api_version.starts_with(PLUGIN_GROUP) {
            return Err(format!("provider {name}: unknown apiVersion {:?}", config.api_version));
        }
        if config.token_attributes.is_some() {
            return Err(format!("provider {name}: tokenAttributes are not supported yet"));
        }
        let cache_duration = duration(&config.default_cache_duration)
            .ok_or_else(|| format!("provider {name}: defaultCacheDuration is not a duration such as 12h"))?;
        Ok(Self {
            program,
            cache_duration,
            cache: Mutex::default(),
            config,
        })
    }

    async fn credentials(&self, image: &str) -> Result<Vec<RegistryCredentials>, String> {
        let repository = repository_of(image);
        let registry = repository.split('/').next().unwrap_or_default();
        let mut cache = self.cache.lock().await;
        let now = Instant::now();
        cache.retain(|_, cached| cached.until > now);
        for key in [image, registry, ""] {
            if let Some(cached) = cache.get(key) {
                return Ok(best_matches(&cached.entries, repository));
            }
        }
        let response = self.call(image).await?;
        let key = match response.cache_key_type {
            CacheKeyType::Image => image,
            CacheKeyType::Registry => registry,
            CacheKeyType::Global => "",
        };
        let valid_for = response.cache_duration.as_deref().and_then(duration);
        let entries = response.auth.into_iter().map(|(registry, auth)| {
            let credentials = RegistryCredentials {
                username: auth.username,
                password: auth.password,
            };
            (registry, credentials)
        });
        let entries: Vec<_> = entries.collect();
        let found = best_matches(&entries, repository);
        let cached = Cached {
            until: now + valid_for.unwrap_or(self.cache_duration),
            entries,
        };
        cache.insert(key.to_owned(), cached);
        Ok(found)
    }

    /// Runs the plugin.
    async fn call(&self, image: &str) -> Result<Response, String> {
        let request = Request {
            api_version: &self.config.api_version,
            kind: "CredentialProviderRequest",
            image,
        };
        let request = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let mut plugin = tokio::process::Command::new(&self.program)
            .args(&self.config.args)
            .envs(self.config.env.iter().map(|variable| (&variable.name, &variable.value)))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("cannot start {}: {error}", self.program.display()))?;
        let exchange = async {
            if let Some(mut stdin) = plugin.stdin.take() {
                // A plugin may ignore its input.
                let _ = stdin.write_all(&request).await;
            }
            plugin.wait_with_output().await.map_err(|error| error.to_string())
        };
        let output = tokio::time::timeout(limits::CREDENTIAL_PROVIDER_TIMEOUT, exchange).await;
        let output = output.map_err(|_| "it did not finish in time".to_owned())??;
        if !output.status.success() {
            let errors = String::from_utf8_lossy(&output.stderr);
            return Err(format!("it ended with {}: {}", output.status, errors.trim()));
        }
        let response: Response =
            serde_json::from_slice(&output.stdout).map_err(|error| format!("its response is invalid: {error}"))?;
        if response.kind == "CredentialProviderResponse" {
            Ok(response)
        } else {
            Err(format!("its response is a {:?}", response.kind))
        }
    }
}

/// Parses a duration such as `1h30m`.
fn duration(text: &str) -> Option<Duration> {
    let parsed: GoDuration = text.parse().ok()?;
    u64::try_from(parsed.as_millis()).ok().map(Duration::from_millis)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    const CONFIG: &str = "apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
  - name: cloud
    apiVersion: credentialprovider.kubelet.k8s.io/v1
    matchImages: ['*.cloud.example.com']
    defaultCacheDuration: 1h
    args: [get]
    env: [{name: REGION, value: north}]
";

    /// A plugin that counts its calls in the file `calls`.
    const PLUGIN: &str = r#"#!/bin/sh
cat > "${0%/*}/request"
echo x >> "${0%/*}/calls"
echo "{\"kind\": \"CredentialProviderResponse\", \"apiVersion\": \"credentialprovider.kubelet.k8s.io/v1\",
  \"cacheKeyType\": \"Registry\", \"auth\": {\"*.cloud.example.com\": {\"username\": \"$1-$REGION\", \"password\": \"p\"}}}"
"#;

    #[tokio::test]
    async fn plugins_are_asked_once_for_a_registry() {
        let directory = tempfile::tempdir().unwrap();
        let (config, plugin) = (directory.path().join("config"), directory.path().join("cloud"));
        std::fs::write(&config, CONFIG).unwrap();
        let missing = CredentialProviders::read(&config, directory.path()).unwrap_err();
        assert!(missing.to_string().contains("does not exist"), "{missing}");
        std::fs::write(&plugin, PLUGIN).unwrap();
        std::fs::set_permissions(&plugin, std::fs::Permissions::from_mode(0o755)).unwrap();
        let providers = CredentialProviders::read(&config, directory.path()).unwrap();
        for image in ["a.cloud.example.com/team/web:1", "a.cloud.example.com/other"] {
            let found = providers.of_image(image).await;
            assert_eq!(found.len(), 1);
            assert_eq!(
                (found[0].username.as_str(), found[0].password.as_str()),
                ("get-north", "p")
            );
        }
        assert!(providers.of_image("busybox").await.is_empty());
        let read = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(read("calls"), "x\n");
        assert!(
            read("request").contains("\"image\":\"a.cloud.example.com/team/web:1\""),
            "{}",
            read("request")
        );
    }

    #[test]
    fn a_wrong_configuration_is_explained() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config");
        std::fs::write(directory.path().join("cloud"), "").unwrap();
        for (old, new, expected) in [
            ("kind: Cred", "kind: Bad", "is not a CredentialProviderConfig"),
            ("1h", "soon", "defaultCacheDuration is not a duration"),
            (
                "    args",
                "    tokenAttributes: {}\n    args",
                "tokenAttributes are not supported yet",
            ),
        ] {
            std::fs::write(&file, CONFIG.replace(old, new)).unwrap();
            let error = CredentialProviders::read(&file, directory.path())
                .unwrap_err()
                .to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn dockers_configuration_is_read_at_each_pull() {
        let directory = tempfile::tempdir().unwrap();
        let providers = CredentialProviders::default().with_docker_config(&[directory.path()]);
        assert!(providers.of_image("a.b/web:1").await.is_empty());
        let text = r#"{"auths":{"a.b":{"username":"ann","password":"secret"}}}"#;
        std::fs::write(directory.path().join("config.json"), text).unwrap();
        assert_eq!(providers.of_image("a.b/web:1").await[0].username, "ann");
        assert!(providers.of_image("c.d/web:1").await.is_empty());
    }
}
