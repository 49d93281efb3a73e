//! Credential plugins: programs that print a token or a certificate (`users[].user.exec` of a kubeconfig).

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// API versions of the exchanged documents.
const API_VERSIONS: [&str; 2] = [
    "client.authentication.k8s.io/v1",
    "client.authentication.k8s.io/v1beta1",
];
/// Variable with the document for the plugin.
const INFO_VARIABLE: &str = "KUBERNETES_EXEC_INFO";

/// Plugin of a kubeconfig's user.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct PluginConfig {
    api_version: String,
    command: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    env: Vec<Variable>,
    #[serde(skip_serializing_if = "String::is_empty")]
    install_hint: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    interactive_mode: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    provide_cluster_info: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Variable {
    name: String,
    value: String,
}

/// A plugin that is ready to run.
#[derive(Debug, Clone)]
pub(crate) struct Plugin {
    config: PluginConfig,
    program: PathBuf,
    /// The cluster, if the plugin wants it.
    cluster: Option<Value>,
}

/// Output of a plugin.
#[derive(Debug, Default)]
pub(crate) struct Credential {
    /// Bearer token; may be empty.
    pub(crate) token: String,
    /// Certificate and key, both PEM.
    pub(crate) certificate: Option<(String, String)>,
    /// Time from which the plugin must run again.
    pub(crate) expires_at: Option<SystemTime>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Output {
    api_version: String,
    kind: String,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    token: String,
    client_certificate_data: String,
    client_key_data: String,
    expiration_timestamp: String,
}

impl Plugin {
    /// Prepares a plugin. A relative path of its program starts at `directory`. `cluster` describes the cluster.
    pub(crate) fn new(config: &PluginConfig, directory: &Path, cluster: impl FnOnce() -> Value) -> Self {
        // A name without a slash is searched in PATH.
        let program = if config.command.contains('/') {
            directory.join(&config.command)
        } else {
            PathBuf::from(&config.command)
        };
        Self {
            program,
            cluster: config.provide_cluster_info.then(cluster),
            config: config.clone(),
        }
    }

    /// Runs the program. Its standard error goes to the user.
    pub(crate) fn run(&self) -> Result<Credential, String> {
        let PluginConfig {
            api_version,
            command,
            install_hint,
            ..
        } = &self.config;
        if !API_VERSIONS.contains(&api_version.as_str()) {
            return Err(format!(
                "it has the apiVersion {api_version:?}; {} are supported",
                API_VERSIONS.join(" and ")
            ));
        }
        let is_interactive = match self.config.interactive_mode.as_str() {
            "Never" => false,
            "Always" if !std::io::stdin().is_terminal() => {
                return Err("it needs a terminal as standard input".to_owned());
            }
            _ => std::io::stdin().is_terminal(),
        };
        let mut spec = BTreeMap::from([("interactive", json!(is_interactive))]);
        spec.extend(self.cluster.clone().map(|cluster| ("cluster", cluster)));
        let info = json!({"apiVersion": api_version, "kind": "ExecCredential", "spec": spec});
        let variables = self.config.env.iter().map(|variable| (&variable.name, &variable.value));
        let output = Command::new(&self.program)
            .args(&self.config.args)
            .envs(variables)
            .env(INFO_VARIABLE, info.to_string())
            .stdin(if is_interactive {
                Stdio::inherit()
            } else {
                Stdio::null()
            })
            .stderr(Stdio::inherit())
            .output();
        let output = output.map_err(|error| {
            let hint = install_hint.trim();
            let separator = if hint.is_empty() { "" } else { "; " };
            format!("{command}: {error}{separator}{hint}")
        })?;
        if !output.status.success() {
            return Err(format!("{command}: {}", output.status));
        }
        parse(&output.stdout, api_version).map_err(|why| format!("{command}: {why}"))
    }
}

fn parse(text: &[u8], api_version: &str) -> Result<Credential, String> {
    let output: Output = serde_json::from_slice(text).map_err(|error| format!("its output is not usable: {error}"))?;
    if output.kind != "ExecCredential" || output.api_version != api_version {
        return Err(format!(
            "its output is a {:?} of {:?}, not an ExecCredential of {api_version:?}",
            output.kind, output.api_version
        ));
    }
    let status = output.status;
    let certificate = match (status.client_certificate_data, status.client_key_data) {
        (certificate, key) if certificate.is_empty() && key.is_empty() => None,
        (certificate, key) if certificate.is_empty() || key.is_empty() => {
            return Err("its output has only one of certificate and key".to_owned());
        }
        pair => Some(pair),
    };
    if status.token.is_empty() && certificate.is_none() {
        return Err("its output has neither a token nor a certificate".to_owned());
    }
    let expires_at = match status.expiration_timestamp.as_str() {
        "" => None,
        text => {
            let time: Result<jiff::Timestamp, _> = text.parse();
            let time = time.map_err(|error| format!("its expirationTimestamp {text:?} is no time: {error}"))?;
            let seconds = u64::try_from(time.as_second()).unwrap_or(0);
            Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
        }
    };
    Ok(Credential {
        token: status.token,
        certificate,
        expires_at,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    fn plugin(script: &str, api_version: &str) -> Plugin {
        let config = PluginConfig {
            api_version: api_version.to_owned(),
            command: "sh".to_owned(),
            args: vec!["-c".to_owned(), script.to_owned()],
            env: vec![Variable {
                name: "WHO".to_owned(),
                value: "ann".to_owned(),
            }],
            provide_cluster_info: true,
            ..PluginConfig::default()
        };
        Plugin::new(&config, Path::new("/"), || json!({"server": "https://a:1"}))
    }

    #[test]
    fn a_program_prints_a_token() {
        let script = r#"case "$KUBERNETES_EXEC_INFO" in *https://a:1*) ;; *) exit 3 ;; esac
            echo '{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential",
                "status": {"token": "for-'$WHO'", "expirationTimestamp": "1970-01-01T00:00:09Z"}}'"#;
        let credential = plugin(script, API_VERSIONS[0]).run().unwrap();
        assert_eq!(credential.token, "for-ann");
        assert_eq!(
            credential.expires_at,
            Some(SystemTime::UNIX_EPOCH + Duration::from_secs(9))
        );
    }

    #[test]
    fn what_is_wrong_is_told() {
        let status = |status: &str| {
            let document = format!(
                r#"{{"apiVersion": "{}", "kind": "ExecCredential", "status": {status}}}"#,
                API_VERSIONS[0]
            );
            format!("echo '{document}'")
        };
        for (script, api_version, why) in [
            ("exit 3", API_VERSIONS[0], "exit status: 3"),
            ("echo hello", API_VERSIONS[0], "is not usable"),
            ("echo {}", API_VERSIONS[0], "not an ExecCredential"),
            ("true", "client.authentication.k8s.io/v1alpha1", "v1beta1 are supported"),
            (&status("{}"), API_VERSIONS[0], "neither a token nor a certificate"),
            (&status(r#"{"clientKeyData": "k"}"#), API_VERSIONS[0], "only one of"),
        ] {
            let error = plugin(script, api_version).run().unwrap_err();
            assert!(error.contains(why), "{script}: {error}");
        }
        let missing = PluginConfig {
            api_version: API_VERSIONS[0].to_owned(),
            command: "no-such-plugin".to_owned(),
            install_hint: "install it".to_owned(),
            ..PluginConfig::default()
        };
        let error = Plugin::new(&missing, Path::new("/"), || json!({})).run().unwrap_err();
        assert!(
            error.starts_with("no-such-plugin: ") && error.ends_with("; install it"),
            "{error}"
        );
    }
}
