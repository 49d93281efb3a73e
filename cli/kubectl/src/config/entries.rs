//! Flags of `config set-cluster` and `config set-credentials`, and the entries that they change.

use std::path::{Path, PathBuf};

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;

use super::file::encoded;

/// Fields of a cluster.
#[derive(Debug, Default, Args)]
pub(super) struct ClusterArgs {
    /// File with the certificate of the cluster's authority
    #[arg(long, value_name = "FILE")]
    certificate_authority: Option<PathBuf>,
    /// Store the certificate itself, not the name of its file
    #[arg(long, default_value_t = false, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    embed_certs: bool,
    /// Name that the server's certificate must have
    #[arg(long, value_name = "NAME")]
    tls_server_name: Option<String>,
    /// Let `kubectl` accept any certificate; this program never does
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    insecure_skip_tls_verify: Option<bool>,
    /// Proxy on the way to the server, for `kubectl`
    #[arg(long, value_name = "URL")]
    proxy_url: Option<String>,
}

/// Fields of a user.
#[derive(Debug, Default, Args)]
pub(super) struct CredentialsArgs {
    /// File with the certificate
    #[arg(long, value_name = "FILE")]
    client_certificate: Option<PathBuf>,
    /// File with the private key
    #[arg(long, value_name = "FILE")]
    client_key: Option<PathBuf>,
    /// Store certificate and key themselves, not the names of their files
    #[arg(long, default_value_t = false, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    embed_certs: bool,
    /// Bearer token
    #[arg(long)]
    token: Option<String>,
    /// Name for basic authentication, for `kubectl`
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Password for basic authentication, for `kubectl`
    #[arg(long)]
    password: Option<String>,
    /// Built-in provider of credentials, for old versions of `kubectl`
    #[arg(long, value_name = "NAME", hide = true)]
    auth_provider: Option<String>,
    /// Setting of the provider; KEY- removes it; repeatable
    #[arg(long, value_name = "KEY=VALUE", hide = true)]
    auth_provider_arg: Vec<String>,
    #[command(flatten)]
    exec: ExecArgs,
}

/// Flags of a program that provides credentials.
#[derive(Debug, Default, Args)]
struct ExecArgs {
    /// Program that prints credentials
    #[arg(long, value_name = "PROGRAM")]
    exec_command: Option<String>,
    /// API version of its output
    #[arg(long, value_name = "VERSION")]
    exec_api_version: Option<String>,
    /// Argument of the program; repeatable
    #[arg(long, value_name = "ARGUMENT", allow_hyphen_values = true)]
    exec_arg: Vec<String>,
    /// Variable of the program; KEY- removes it; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    exec_env: Vec<String>,
    /// When the program may ask the user: `Never`, `IfAvailable` or `Always`
    #[arg(long, value_name = "WHEN")]
    exec_interactive_mode: Option<String>,
    /// Tell the program about the cluster
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    exec_provide_cluster_info: Option<bool>,
}

fn set(entry: &mut Value, field: &str, value: Option<&str>) {
    if let Some(value) = value {
        entry[field] = json!(value);
    }
}

fn remove(entry: &mut Value, fields: &[&str]) {
    if let Some(map) = entry.as_object_mut() {
        fields.iter().for_each(|field| drop(map.remove(*field)));
    }
}

/// Sets a field to the name or the content of a file, and removes its other form.
fn set_file(entry: &mut Value, field: &str, file: &Path, embeds: bool) -> Result<()> {
    let data = format!("{field}-data");
    if embeds {
        entry[data.as_str()] = json!(encoded(file)?);
        remove(entry, &[field]);
    } else {
        entry[field] = json!(std::path::absolute(file)?.display().to_string());
        remove(entry, &[&data]);
    }
    Ok(())
}

/// Splits `KEY=VALUE`, or `KEY-` for a key to remove.
fn change(text: &str) -> (&str, Option<&str>) {
    match text.split_once('=') {
        Some((key, value)) => (key, Some(value)),
        None => (text.trim_end_matches('-'), None),
    }
}

impl ClusterArgs {
    /// Changes the entry of a cluster.
    pub(super) fn apply(&self, server: Option<&str>, cluster: &mut Value) -> Result<()> {
        if self.insecure_skip_tls_verify == Some(true) && self.certificate_authority.is_some() {
            let message = "you cannot specify a certificate authority and insecure mode at the same time";
            return Err(Failure::usage(message).into());
        }
        if self.embed_certs && self.certificate_authority.is_none() {
            return Err(Failure::usage("you must specify a --certificate-authority to embed").into());
        }
        if server.is_some() {
            // The old TLS server name belongs to the old server.
            remove(cluster, &["tls-server-name"]);
        }
        set(cluster, "server", server);
        set(cluster, "tls-server-name", self.tls_server_name.as_deref());
        set(cluster, "proxy-url", self.proxy_url.as_deref());
        // As with `kubectl`, each change without this flag makes the connection safe again.
        remove(cluster, &["insecure-skip-tls-verify"]);
        if self.insecure_skip_tls_verify == Some(true) {
            cluster["insecure-skip-tls-verify"] = json!(true);
            // `kubectl` refuses to have both.
            remove(cluster, &["certificate-authority", "certificate-authority-data"]);
        }
        if let Some(file) = &self.certificate_authority {
            remove(cluster, &["insecure-skip-tls-verify"]);
            set_file(cluster, "certificate-authority", file, self.embed_certs)?;
        }
        Ok(())
    }
}

impl CredentialsArgs {
    /// Changes the entry of a user. A new method of authentication replaces the others.
    pub(super) fn apply(&self, user: &mut Value) -> Result<()> {
        let has_password = self.username.is_some() || self.password.is_some();
        if self.token.is_some() && has_password {
            let message = "you cannot specify more than one authentication method at the same time: --token, \
                           --username/--password";
            return Err(Failure::usage(message).into());
        }
        if self.embed_certs && self.client_certificate.is_none() && self.client_key.is_none() {
            return Err(Failure::usage("you must specify a --client-certificate or --client-key to embed").into());
        }
        let files = [
            ("client-certificate", &self.client_certificate),
            ("client-key", &self.client_key),
        ];
        for (field, file) in files {
            if let Some(file) = file {
                set_file(user, field, file, self.embed_certs)?;
            }
        }
        set(user, "token", self.token.as_deref());
        set(user, "username", self.username.as_deref());
        set(user, "password", self.password.as_deref());
        if self.token.is_some() {
            remove(user, &["username", "password"]);
        } else if has_password {
            remove(user, &["token"]);
        }
        self.set_provider(user);
        self.exec.apply(user);
        Ok(())
    }

    fn set_provider(&self, user: &mut Value) {
        if let Some(name) = &self.auth_provider
            && user["auth-provider"]["name"] != name.as_str()
        {
            user["auth-provider"] = json!({"name": name, "config": {}});
        }
        if user["auth-provider"].is_null() {
            return remove(user, &["auth-provider"]);
        }
        for (key, value) in self.auth_provider_arg.iter().map(|text| change(text)) {
            match value {
                Some(value) => user["auth-provider"]["config"][key] = json!(value),
                None => remove(&mut user["auth-provider"]["config"], &[key]),
            }
        }
    }
}

impl ExecArgs {
    /// Changes the entry of a user. The other flags need a program, as in `kubectl`.
    fn apply(&self, user: &mut Value) {
        if let Some(command) = &self.exec_command {
            user["exec"]["command"] = json!(command);
            // The old arguments belong to the old program.
            remove(&mut user["exec"], &["args"]);
        }
        let Some(exec) = user.get_mut("exec") else {
            return;
        };
        set(exec, "apiVersion", self.exec_api_version.as_deref());
        set(exec, "interactiveMode", self.exec_interactive_mode.as_deref());
        // `kubectl` always writes it.
        let provides = exec["provideClusterInfo"].as_bool().unwrap_or_default();
        exec["provideClusterInfo"] = json!(self.exec_provide_cluster_info.unwrap_or(provides));
        if !self.exec_arg.is_empty() {
            exec["args"] = json!(self.exec_arg);
        }
        for (name, value) in self.exec_env.iter().map(|text| change(text)) {
            let mut env = exec["env"].as_array().cloned().unwrap_or_default();
            env.retain(|known| known["name"] != name);
            env.extend(value.map(|value| json!({"name": name, "value": value})));
            exec["env"] = Value::Array(env);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn one_form_of_trust_replaces_the_other() {
        let mut cluster = json!({"server": "https://a", "certificate-authority-data": "eA=="});
        let insecure = ClusterArgs {
            insecure_skip_tls_verify: Some(true),
            ..ClusterArgs::default()
        };
        insecure.apply(None, &mut cluster).unwrap();
        assert_eq!(
            cluster,
            json!({"server": "https://a", "insecure-skip-tls-verify": true})
        );
        let trusting = ClusterArgs {
            certificate_authority: Some("/ca.crt".into()),
            ..ClusterArgs::default()
        };
        trusting.apply(None, &mut cluster).unwrap();
        assert_eq!(
            cluster,
            json!({"server": "https://a", "certificate-authority": "/ca.crt"})
        );
        let both = ClusterArgs {
            insecure_skip_tls_verify: Some(true),
            ..trusting
        };
        assert!(both.apply(None, &mut cluster).is_err());
    }

    #[test]
    fn what_was_said_of_the_old_server_does_not_hold_for_the_new_one() {
        let mut cluster = json!({
            "server": "https://a", "tls-server-name": "a", "insecure-skip-tls-verify": true, "proxy-url": "https://p"
        });
        ClusterArgs::default().apply(Some("https://b"), &mut cluster).unwrap();
        assert_eq!(cluster, json!({"server": "https://b", "proxy-url": "https://p"}));
    }

    #[test]
    fn a_user_has_one_method() {
        let mut user = json!({"token": "t"});
        let password = CredentialsArgs {
            username: Some("ann".to_owned()),
            password: Some("p".to_owned()),
            ..CredentialsArgs::default()
        };
        password.apply(&mut user).unwrap();
        assert_eq!(user, json!({"username": "ann", "password": "p"}));
        let both = CredentialsArgs {
            token: Some("t".to_owned()),
            ..password
        };
        assert!(both.apply(&mut user).is_err());
    }

    #[test]
    fn settings_of_programs_are_changed_one_by_one() {
        let mut user = json!({});
        let texts = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
        let env = |changes: &[&str], command: Option<&str>| CredentialsArgs {
            exec: ExecArgs {
                exec_command: command.map(str::to_owned),
                exec_env: texts(changes),
                ..ExecArgs::default()
            },
            ..CredentialsArgs::default()
        };
        env(&["a=1"], None).apply(&mut user).unwrap();
        assert_eq!(user, json!({}), "there is no program yet");
        env(&["a=1", "b=2"], Some("login")).apply(&mut user).unwrap();
        env(&["a-"], None).apply(&mut user).unwrap();
        assert_eq!(
            user,
            json!({"exec": {
                "command": "login", "env": [{"name": "b", "value": "2"}], "provideClusterInfo": false
            }})
        );
        let provider = CredentialsArgs {
            auth_provider: Some("oidc".to_owned()),
            auth_provider_arg: texts(&["a=1", "b=2", "a-"]),
            ..CredentialsArgs::default()
        };
        let mut user = json!({});
        provider.apply(&mut user).unwrap();
        assert_eq!(user, json!({"auth-provider": {"name": "oidc", "config": {"b": "2"}}}));
    }
}
