//! Creates ConfigMaps and Secrets from files and literal values.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use serde::Serialize;
use serde_json::{Map, Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::kustomize::hash;
use trireme_cli_runtime::limits;
use trireme_kinds::validation::names::data_key;
use trireme_schema::text::escape_html;

/// Registry that Docker uses if none is named.
const DOCKER_HUB: &str = "https://index.docker.io/v1/";

/// Flags of objects with data.
#[derive(Debug, Args)]
pub(super) struct DataArgs {
    /// Name
    name: String,
    /// KEY=VALUE; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    from_literal: Vec<String>,
    /// [KEY=]FILE, or a folder with files; repeatable
    #[arg(long, value_name = "[KEY=]FILE", value_delimiter = ',')]
    from_file: Vec<String>,
    /// File with lines KEY=VALUE; repeatable
    #[arg(long, value_name = "FILE", value_delimiter = ',')]
    from_env_file: Vec<PathBuf>,
    /// Add a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// Flags of generic secrets.
#[derive(Debug, Args)]
pub(super) struct SecretArgs {
    #[command(flatten)]
    data: DataArgs,
    /// Type of the secret (default: Opaque)
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    kind: String,
}

/// Flags of registry credentials.
#[derive(Debug, Args)]
pub(super) struct RegistryArgs {
    /// Name
    name: String,
    /// Address of the registry
    #[arg(long, value_name = "ADDRESS", default_value = DOCKER_HUB)]
    docker_server: String,
    /// User name
    #[arg(long, value_name = "NAME")]
    docker_username: Option<String>,
    /// Password or token
    #[arg(long, value_name = "PASSWORD")]
    docker_password: Option<String>,
    /// Mail address
    #[arg(long, value_name = "ADDRESS")]
    docker_email: Option<String>,
    /// A `config.json` that `docker login` has written, as [KEY=]FILE
    #[arg(long, value_name = "FILE", conflicts_with_all = ["docker_username", "docker_password"])]
    from_file: Option<String>,
    /// Add a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// Flags of certificates.
#[derive(Debug, Args)]
pub(super) struct TlsArgs {
    /// Name
    name: String,
    /// File with the certificate, as PEM
    #[arg(long, value_name = "FILE")]
    cert: PathBuf,
    /// File with the private key, as PEM
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Add a hash of the content to the name
    #[arg(long)]
    append_hash: bool,
}

/// Credentials for one registry, with the fields in the order of `kubectl`: a hash of them can be part of a name.
#[derive(Debug, Serialize)]
struct RegistryEntry<'a> {
    username: &'a str,
    password: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    email: Option<&'a str>,
    auth: String,
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let bytes = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    if bytes.len() > limits::MANIFEST_MAX_BYTES {
        return Err(Failure::new(Exit::Invalid, format!("{} is too large", path.display())).into());
    }
    Ok(bytes)
}

fn file_name(path: &Path) -> Result<String, Failure> {
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned());
    name.ok_or_else(|| Failure::usage(format!("{:?} is not a file", path.display())))
}

/// Returns the variables of an environment file. `KEY` alone takes the value from this program's environment.
fn variables(text: &str) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let lines = text
        .lines()
        .map(str::trim_start)
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let variable = |line: &str| match line.split_once('=') {
        Some((key, _)) if key.is_empty() || key.contains(char::is_whitespace) => {
            Err(Failure::new(Exit::Invalid, format!("{line:?} is not KEY=VALUE")))
        }
        Some((key, value)) => Ok((key.to_owned(), value.as_bytes().to_vec())),
        None => Ok((line.to_owned(), std::env::var(line).unwrap_or_default().into_bytes())),
    };
    lines.map(variable).collect()
}

/// Reads the value of a flag `KEY=FILE`.
fn read_as(key: &str, path: &str) -> Result<(String, Vec<u8>)> {
    if path.contains('=') {
        return Err(Failure::usage("key names or file paths cannot contain '='").into());
    }
    if Path::new(path).is_dir() {
        return Err(Failure::usage("cannot give a key name for a directory path").into());
    }
    Ok((key.to_owned(), read(Path::new(path))?))
}

impl DataArgs {
    /// Reads keys and values for an object of the kind from the flags.
    fn data(&self, kind: &str) -> Result<Vec<(String, Vec<u8>)>> {
        let has_others = !self.from_file.is_empty() || !self.from_literal.is_empty();
        if has_others && !self.from_env_file.is_empty() {
            return Err(Failure::usage("from-env-file cannot be combined with from-file or from-literal").into());
        }
        let mut data = Vec::new();
        for literal in &self.from_literal {
            let invalid = || Failure::usage(format!("invalid literal source {literal}, expected key=value"));
            let (key, value) = literal.split_once('=').ok_or_else(invalid)?;
            data.push((key.to_owned(), value.as_bytes().to_vec()));
        }
        for file in &self.from_file {
            if let Some((key, path)) = file.split_once('=') {
                data.push(read_as(key, path)?);
                continue;
            }
            let path = PathBuf::from(file);
            if !path.is_dir() {
                data.push((file_name(&path)?, read(&path)?));
                continue;
            }
            let entries = std::fs::read_dir(&path).with_context(|| format!("cannot read {file}"))?;
            let mut paths = entries
                .map(|entry| entry.map(|entry| entry.path()))
                .collect::<Result<Vec<_>, _>>()?;
            paths.sort();
            for path in paths.iter().filter(|path| path.is_file()) {
                data.push((file_name(path)?, read(path)?));
            }
        }
        for file in &self.from_env_file {
            let text = String::from_utf8(read(file)?).with_context(|| format!("{} is not text", file.display()))?;
            data.extend(variables(&text).with_context(|| file.display().to_string())?);
        }
        for (position, (key, _)) in data.iter().enumerate() {
            if let Some(rule) = data_key(key).first() {
                let message = format!("{key:?} is not a valid key name for a {kind}: {rule}");
                return Err(Failure::usage(message).into());
            }
            if data[..position].iter().any(|(earlier, _)| earlier == key) {
                let message = format!(
                    "cannot add key {key:?}, another key by that name already exists in Data for {kind} {:?}",
                    self.name
                );
                return Err(Failure::usage(message).into());
            }
        }
        Ok(data)
    }

    pub(super) fn config_map(&self) -> Result<Value> {
        let (mut text, mut binary) = (Map::new(), Map::new());
        for (key, bytes) in self.data("ConfigMap")? {
            match String::from_utf8(bytes) {
                Ok(value) => text.insert(key, Value::from(value)),
                Err(error) => binary.insert(key, Value::from(STANDARD.encode(error.as_bytes()))),
            };
        }
        let mut map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": self.name}});
        for (field, values) in [("data", text), ("binaryData", binary)] {
            if !values.is_empty() {
                map[field] = Value::Object(values);
            }
        }
        Ok(self.named(map))
    }

    /// Adds the hash to the name if it is wanted.
    fn named(&self, object: Value) -> Value {
        if self.append_hash {
            with_hash(object, &self.name)
        } else {
            object
        }
    }
}

/// Adds a hash of the content to the name.
fn with_hash(mut object: Value, name: &str) -> Value {
    object["metadata"]["name"] = Value::from(format!("{name}-{}", hash(&object, name)));
    object
}

fn secret(name: &str, kind: &str, data: Vec<(String, Vec<u8>)>) -> Value {
    let encoded = data
        .into_iter()
        .map(|(key, bytes)| (key, Value::from(STANDARD.encode(bytes))));
    let data: Map<String, Value> = encoded.collect();
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data});
    if !kind.is_empty() {
        secret["type"] = Value::from(kind);
    }
    secret
}

impl SecretArgs {
    pub(super) fn object(&self) -> Result<Value> {
        Ok(self
            .data
            .named(secret(&self.data.name, &self.kind, self.data.data("Secret")?)))
    }
}

impl RegistryArgs {
    /// Returns a `config.json` with the credentials.
    fn config(&self) -> Result<String> {
        let (Some(username), Some(password)) = (&self.docker_username, &self.docker_password) else {
            let message = "either --from-file or the combination of --docker-username, --docker-password and --docker-server \
                           is required";
            return Err(Failure::usage(message).into());
        };
        let entry = RegistryEntry {
            username,
            password,
            email: self.docker_email.as_deref(),
            auth: STANDARD.encode(format!("{username}:{password}")),
        };
        let config = BTreeMap::from([("auths", BTreeMap::from([(&self.docker_server, entry)]))]);
        Ok(escape_html(serde_json::to_string(&config)?))
    }

    pub(super) fn object(&self) -> Result<Value> {
        let config = match &self.from_file {
            Some(file) => read(Path::new(file.rsplit('=').next().unwrap_or(file)))?,
            None => self.config()?.into_bytes(),
        };
        let data = vec![(".dockerconfigjson".to_owned(), config)];
        let secret = secret(&self.name, "kubernetes.io/dockerconfigjson", data);
        Ok(if self.append_hash {
            with_hash(secret, &self.name)
        } else {
            secret
        })
    }
}

/// Refuses a key that does not belong to its certificate.
fn check_pair(certificate: &[u8], key: &[u8]) -> Result<(), Failure> {
    let invalid = |reason: String| Failure::new(Exit::Invalid, format!("tls: {reason}"));
    let chain = CertificateDer::pem_slice_iter(certificate).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| invalid(format!("the certificate is not usable: {error}")))?;
    if chain.is_empty() {
        return Err(invalid("failed to find any PEM data in certificate input".to_owned()));
    }
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| invalid(format!("the key is not usable: {error}")))?;
    let provider = rustls::crypto::ring::default_provider();
    match CertifiedKey::from_der(chain, key, &provider) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => Err(invalid("private key does not match public key".to_owned())),
        Err(error) => Err(invalid(error.to_string())),
    }
}

impl TlsArgs {
    pub(super) fn object(&self) -> Result<Value> {
        let (certificate, key) = (read(&self.cert)?, read(&self.key)?);
        check_pair(&certificate, &key)?;
        let data = vec![("tls.crt".to_owned(), certificate), ("tls.key".to_owned(), key)];
        let secret = secret(&self.name, "kubernetes.io/tls", data);
        Ok(if self.append_hash {
            with_hash(secret, &self.name)
        } else {
            secret
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn environment_files() {
        let found = variables("# comment\n\nA=1\n  B=x=y\n").unwrap();
        assert_eq!(
            found,
            [("A".to_owned(), b"1".to_vec()), ("B".to_owned(), b"x=y".to_vec())]
        );
        assert!(variables("=1").is_err());
        assert!(variables("a b=1").is_err());
    }

    #[test]
    fn registry_credentials_have_the_order_of_kubectl() {
        let args = RegistryArgs {
            name: "a".to_owned(),
            docker_server: "example.com".to_owned(),
            docker_username: Some("ann".to_owned()),
            docker_password: Some("a&b".to_owned()),
            docker_email: None,
            from_file: None,
            append_hash: false,
        };
        let expected = r#"{"auths":{"example.com":{"username":"ann","password":"a\u0026b","auth":"YW5uOmEmYg=="}}}"#;
        assert_eq!(args.config().unwrap(), expected);
    }

    #[test]
    fn a_key_is_given_once() {
        let args = |literals: &[&str]| DataArgs {
            name: "a".to_owned(),
            from_literal: literals.iter().map(|&literal| literal.to_owned()).collect(),
            from_file: Vec::new(),
            from_env_file: Vec::new(),
            append_hash: false,
        };
        assert_eq!(args(&["a=1"]).config_map().unwrap()["data"], json!({"a": "1"}));
        assert!(args(&["a=1", "a=2"]).config_map().is_err());
        assert!(args(&["a"]).config_map().is_err());
        assert!(args(&["a b=1"]).config_map().is_err());
    }
}
