//! Reads and writes kubeconfig files. Stock `kubectl` can read them too.
//!
//! A kubeconfig has one address per cluster, but a Trireme cluster has several servers. The others are in an extension
//! of the cluster's entry, which other programs ignore.

mod endpoint;
mod key;
mod merge;
mod overrides;

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use trireme_proto::{files, yaml};

pub use self::endpoint::Endpoint;
pub use self::overrides::Overrides;
use crate::bearer::BearerToken;
use crate::config::{ClientConfig, Identity};
use crate::limits;
use crate::plugin::{Plugin, PluginConfig};

/// Name of the extension with all servers.
const SERVERS_EXTENSION: &str = "trireme.io/servers";

/// A kubeconfig file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Kubeconfig {
    /// `v1`.
    #[serde(rename = "apiVersion")]
    api_version: String,
    /// `Config`.
    kind: String,
    clusters: Vec<NamedCluster>,
    users: Vec<NamedUser>,
    contexts: Vec<NamedContext>,
    current_context: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NamedCluster {
    name: String,
    cluster: Cluster,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Cluster {
    server: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    certificate_authority_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    certificate_authority: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_server_name: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    extensions: Vec<Extension>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Extension {
    name: String,
    extension: Value,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NamedUser {
    name: String,
    user: User,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct User {
    #[serde(skip_serializing_if = "String::is_empty")]
    client_certificate_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_certificate: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_key_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token: String,
    #[serde(rename = "tokenFile", skip_serializing_if = "String::is_empty")]
    token_file: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    exec: Option<PluginConfig>,
    #[serde(flatten)]
    acts_as: Impersonation,
}

/// The user as whom another one acts.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Impersonation {
    #[serde(skip_serializing_if = "String::is_empty")]
    r#as: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    as_groups: Vec<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    as_uid: String,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct NamedContext {
    name: String,
    context: Context,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
}

/// Content of a kubeconfig's context.
#[derive(Debug, Clone)]
pub struct Access {
    /// Client configuration.
    pub config: ClientConfig,
    /// Default namespace. Empty if the context has none.
    pub namespace: String,
}

/// Error in a kubeconfig file.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// A file could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Reason.
        #[source]
        source: std::io::Error,
    },
    /// A file could not be written.
    #[error("cannot write {}", path.display())]
    Write {
        /// Path of the file.
        path: PathBuf,
        /// Reason.
        #[source]
        source: std::io::Error,
    },
    /// The file is larger than [`limits::KUBECONFIG_MAX_BYTES`].
    #[error("{} is larger than {} bytes", path.display(), limits::KUBECONFIG_MAX_BYTES)]
    TooLarge {
        /// Path of the file.
        path: PathBuf,
    },
    /// The file is not a kubeconfig.
    #[error("{} is not a kubeconfig file: {reason}", path.display())]
    Syntax {
        /// Path of the file.
        path: PathBuf,
        /// Reason, with line and column.
        reason: String,
    },
    /// A credential plugin gives no credentials.
    #[error("the credential plugin of the user {user:?} failed: {reason}")]
    Plugin {
        /// The user.
        user: String,
        /// Reason.
        reason: String,
    },
    /// Something that the file needs or refers to is missing.
    #[error("the kubeconfig {0}")]
    Missing(String),
}

impl Kubeconfig {
    /// Creates a kubeconfig with one cluster, one user and one context. Other programs use only the first server.
    #[must_use]
    pub fn new(cluster: &str, user: &str, servers: &[String], ca_pem: &str, identity: &Identity) -> Self {
        let servers_extension = Extension {
            name: SERVERS_EXTENSION.to_owned(),
            extension: serde_json::json!({ "servers": servers }),
        };
        Self {
            api_version: "v1".to_owned(),
            kind: "Config".to_owned(),
            clusters: vec![NamedCluster {
                name: cluster.to_owned(),
                cluster: Cluster {
                    server: servers.first().map(|s| format!("https://{s}")).unwrap_or_default(),
                    certificate_authority_data: STANDARD.encode(ca_pem),
                    extensions: vec![servers_extension],
                    ..Cluster::default()
                },
            }],
            users: vec![NamedUser {
                name: user.to_owned(),
                user: User {
                    client_certificate_data: STANDARD.encode(&identity.cert_pem),
                    client_key_data: key::key_data(&identity.key_pem),
                    ..User::default()
                },
            }],
            contexts: vec![NamedContext {
                name: cluster.to_owned(),
                context: Context {
                    cluster: cluster.to_owned(),
                    user: user.to_owned(),
                    namespace: String::new(),
                },
            }],
            current_context: cluster.to_owned(),
        }
    }

    /// Reads a file.
    ///
    /// # Errors
    /// [`KubeconfigError::Read`], [`KubeconfigError::TooLarge`], [`KubeconfigError::Syntax`].
    pub fn read(path: &Path) -> Result<Self, KubeconfigError> {
        let read = |source| KubeconfigError::Read {
            path: path.to_owned(),
            source,
        };
        if std::fs::metadata(path).map_err(read)?.len() > limits::KUBECONFIG_MAX_BYTES {
            return Err(KubeconfigError::TooLarge { path: path.to_owned() });
        }
        let text = std::fs::read_to_string(path).map_err(read)?;
        Self::parse(&text).map_err(|reason| KubeconfigError::Syntax {
            path: path.to_owned(),
            reason,
        })
    }

    /// Parses a kubeconfig.
    ///
    /// # Errors
    /// Fails with the position of the error.
    pub fn parse(text: &str) -> Result<Self, String> {
        let documents = yaml::read(text, &limits::KUBECONFIG_BOUNDS).map_err(|error| error.to_string())?;
        let value = documents.into_iter().next().map(|document| document.value);
        serde_json::from_value(without_nulls(value.unwrap_or_default())).map_err(|error| error.to_string())
    }

    /// Formats the file.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        let value = serde_json::to_value(self).expect("strings and lists always have a JSON form");
        yaml::to_string(&value)
    }

    /// Writes the file atomically, readable only by its owner.
    ///
    /// # Errors
    /// [`KubeconfigError::Write`].
    pub fn write(&self, path: &Path) -> Result<(), KubeconfigError> {
        let failed = |source| KubeconfigError::Write {
            path: path.to_owned(),
            source,
        };
        files::replace_file(path, self.to_yaml().as_bytes(), 0o600).map_err(failed)
    }

    /// Adds or replaces the list of all servers of the current context's cluster.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`] if the current context leads to no cluster.
    pub fn set_servers(&mut self, servers: &[String]) -> Result<(), KubeconfigError> {
        let name = self.context(None)?.cluster.clone();
        let cluster = self.clusters.iter_mut().find(|c| c.name == name);
        let cluster = &mut cluster.ok_or_else(|| missing("has no cluster", &name))?.cluster;
        if let Some(first) = servers.first() {
            cluster.server = format!("https://{first}");
        }
        cluster.extensions.retain(|e| e.name != SERVERS_EXTENSION);
        let extension = serde_json::json!({ "servers": servers });
        cluster.extensions.push(Extension {
            name: SERVERS_EXTENSION.to_owned(),
            extension,
        });
        Ok(())
    }

    /// Points other clients at a load balancer (`host:port`) of the current context's cluster. This client keeps using the listed
    /// servers, because it fails over by itself.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`] if the current context leads to no cluster.
    pub fn set_balancer(&mut self, address: &str) -> Result<(), KubeconfigError> {
        let name = self.context(None)?.cluster.clone();
        let cluster = self.clusters.iter_mut().find(|c| c.name == name);
        let cluster = &mut cluster.ok_or_else(|| missing("has no cluster", &name))?.cluster;
        cluster.server = format!("https://{address}");
        let extension = cluster.extensions.iter_mut().find(|e| e.name == SERVERS_EXTENSION);
        if let Some(fields) = extension.and_then(|e| e.extension.as_object_mut()) {
            fields.insert("balancer".to_owned(), address.into());
        }
        Ok(())
    }

    /// Replaces certificate and key of the current context's user.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`] if the current context leads to no user.
    pub fn set_identity(&mut self, identity: &Identity) -> Result<(), KubeconfigError> {
        let name = self.context(None)?.user.clone();
        let user = self.users.iter_mut().find(|user| user.name == name);
        user.ok_or_else(|| missing("has no user", &name))?.user = User {
            client_certificate_data: STANDARD.encode(&identity.cert_pem),
            client_key_data: key::key_data(&identity.key_pem),
            ..User::default()
        };
        Ok(())
    }

    /// Replaces the certificate authorities of the current context's cluster.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`] if the current context leads to no cluster.
    pub fn set_authorities(&mut self, ca_pem: &str) -> Result<(), KubeconfigError> {
        let name = self.context(None)?.cluster.clone();
        let cluster = self.clusters.iter_mut().find(|cluster| cluster.name == name);
        let cluster = &mut cluster.ok_or_else(|| missing("has no cluster", &name))?.cluster;
        cluster.certificate_authority_data = STANDARD.encode(ca_pem);
        cluster.certificate_authority.clear();
        Ok(())
    }

    /// Returns true if replacing this kubeconfig by `other` loses no access but that to the same cluster.
    #[must_use]
    pub fn is_replaced_by(&self, other: &Self) -> bool {
        // The names of all clusters are equal. A rotation changes the authority, and a move the addresses.
        let is_same = |own: &Cluster, new: &Cluster| {
            own.certificate_authority_data == new.certificate_authority_data
                || own.servers().iter().any(|server| new.servers().contains(server))
        };
        let is_known = |own: &NamedCluster| {
            other
                .clusters
                .iter()
                .any(|new| new.name == own.name && is_same(&own.cluster, &new.cluster))
        };
        self.clusters.iter().all(is_known) && self.users.len() <= 1 && self.contexts.len() <= 1
    }

    /// Returns a context, by default the current one. Relative paths in it start at `directory`.
    ///
    /// # Errors
    /// [`KubeconfigError::Missing`], [`KubeconfigError::Read`], [`KubeconfigError::Plugin`].
    pub fn access(&self, context: Option<&str>, directory: &Path) -> Result<Access, KubeconfigError> {
        let context = self.context(context)?;
        let cluster = self.cluster(context)?;
        let ca_pem = cluster
            .authorities(directory)?
            .ok_or_else(|| missing("has no certificate-authority-data for the cluster", &context.cluster))?;
        let (identity, bearer) = self.credentials(context, cluster, directory)?;
        let mut config = ClientConfig::new(cluster.servers(), ca_pem, identity);
        config.bearer = bearer;
        config.balancer = cluster.balancer().map(str::to_owned);
        let users = self.users.iter().filter(|user| user.name == context.user);
        if let Some(other) = users
            .map(|user| &user.user.acts_as)
            .find(|other| !other.r#as.is_empty())
        {
            let acts_as = crate::ActsAs::new(&other.r#as, &other.as_groups, &other.as_uid);
            config.acts_as = acts_as.map_err(|_| missing("has no valid `as` for the user", &context.user))?;
        }
        config.tls_server_name = Some(cluster.tls_server_name.clone()).filter(|name| !name.is_empty());
        Ok(Access {
            config,
            namespace: context.namespace.clone(),
        })
    }

    fn cluster(&self, context: &Context) -> Result<&Cluster, KubeconfigError> {
        let cluster = self.clusters.iter().find(|c| c.name == context.cluster);
        Ok(&cluster
            .ok_or_else(|| missing("has no cluster", &context.cluster))?
            .cluster)
    }

    /// Returns the certificate and the token of a context's user.
    fn credentials(
        &self,
        context: &Context,
        cluster: &Cluster,
        directory: &Path,
    ) -> Result<(Option<Identity>, Option<BearerToken>), KubeconfigError> {
        let user = self.users.iter().find(|u| u.name == context.user);
        let user = &user.ok_or_else(|| missing("has no user", &context.user))?.user;
        let cert = load(
            "client-certificate",
            &user.client_certificate_data,
            &user.client_certificate,
            directory,
        )?;
        let key = load("client-key", &user.client_key_data, &user.client_key, directory)?;
        let mut identity = match (cert, key) {
            (Some(cert_pem), Some(key_pem)) => Some(Identity { cert_pem, key_pem }),
            (None, None) => None,
            (Some(_), None) => return Err(missing("has a certificate but no key for the user", &context.user)),
            (None, Some(_)) => return Err(missing("has a key but no certificate for the user", &context.user)),
        };
        let mut bearer = None;
        if !user.token_file.is_empty() {
            let path = directory.join(&user.token_file);
            let token = BearerToken::from_file(&path);
            bearer = Some(token.map_err(|source| KubeconfigError::Read { path, source })?);
        } else if !user.token.is_empty() {
            bearer = Some(BearerToken::new(&user.token));
        } else if let Some(plugin) = user.exec.as_ref().filter(|_| identity.is_none()) {
            let failed = |reason| KubeconfigError::Plugin {
                user: context.user.clone(),
                reason,
            };
            let ca_pem = cluster.authorities(directory)?.unwrap_or_default();
            let plugin = Plugin::new(plugin, directory, || {
                serde_json::json!({
                    "server": cluster.server,
                    "certificate-authority-data": STANDARD.encode(&ca_pem),
                    "tls-server-name": cluster.tls_server_name,
                })
            });
            let credential = plugin.run().map_err(failed)?;
            identity = credential
                .certificate
                .map(|(cert_pem, key_pem)| Identity { cert_pem, key_pem });
            if !credential.token.is_empty() {
                let token = BearerToken::from_plugin(plugin, &credential.token, credential.expires_at);
                bearer = Some(token);
            }
        }
        Ok((identity, bearer))
    }

    fn context(&self, name: Option<&str>) -> Result<&Context, KubeconfigError> {
        let name = name.unwrap_or(&self.current_context);
        if name.is_empty() {
            return Err(KubeconfigError::Missing("names no current-context".to_owned()));
        }
        let found = self.contexts.iter().find(|c| c.name == name);
        Ok(&found.ok_or_else(|| missing("has no context", name))?.context)
    }
}

impl Cluster {
    /// Returns the certificate authorities in PEM.
    fn authorities(&self, directory: &Path) -> Result<Option<String>, KubeconfigError> {
        let data = &self.certificate_authority_data;
        load("certificate-authority", data, &self.certificate_authority, directory)
    }

    /// Returns the address of [`Kubeconfig::set_balancer`], unless `server` was changed since.
    fn balancer(&self) -> Option<&str> {
        let extension = self.extensions.iter().find(|e| e.name == SERVERS_EXTENSION)?;
        let address = extension.extension.get("balancer")?.as_str()?;
        (self.server.strip_prefix("https://") == Some(address)).then_some(address)
    }

    /// Returns the addresses of all servers. The one in `server` is first, unless it is their load balancer.
    fn servers(&self) -> Vec<String> {
        let first = self.server.trim_end_matches('/');
        let first = first.strip_prefix("https://").unwrap_or(first);
        let has_port = first
            .rsplit_once(':')
            .is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let first = if has_port {
            first.to_owned()
        } else {
            format!("{first}:443")
        };
        let extension = self.extensions.iter().find(|e| e.name == SERVERS_EXTENSION);
        let listed = extension
            .and_then(|e| e.extension.get("servers"))
            .and_then(Value::as_array);
        let others = listed.into_iter().flatten().filter_map(Value::as_str);
        let mut servers = Vec::from_iter(self.balancer().is_none().then_some(first));
        for other in others {
            if !servers.iter().any(|s| s == other) {
                servers.push(other.to_owned());
            }
        }
        servers
    }
}

/// Removes null fields, which mean the same as absent ones.
fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(map) => {
            let set = map.into_iter().filter(|(_, value)| !value.is_null());
            Value::Object(set.map(|(key, value)| (key, without_nulls(value))).collect())
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_nulls).collect()),
        Value::Null => Value::Object(serde_json::Map::new()),
        other => other,
    }
}

fn missing(what: &str, name: &str) -> KubeconfigError {
    KubeconfigError::Missing(format!("{what} {name:?}"))
}

/// Returns a PEM text from inline data or from a file, or `None` if neither is given.
fn load(field: &'static str, data: &str, file: &str, directory: &Path) -> Result<Option<String>, KubeconfigError> {
    if !data.is_empty() {
        let bytes = STANDARD
            .decode(data.trim())
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let bad = || KubeconfigError::Missing(format!("field {field}-data is not a PEM text in base64"));
        return bytes.ok_or_else(bad).map(Some);
    }
    if file.is_empty() {
        return Ok(None);
    }
    let path = directory.join(file);
    std::fs::read_to_string(&path)
        .map(Some)
        .map_err(|source| KubeconfigError::Read { path, source })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;
    use expect_test::expect;

    fn sample() -> Kubeconfig {
        let servers = ["127.0.0.1:6443", "127.0.0.1:6445"].map(str::to_owned);
        let identity = Identity {
            cert_pem: "cert".to_owned(),
            key_pem: "key".to_owned(),
        };
        Kubeconfig::new("trireme", "admin", &servers, "ca", &identity)
    }

    #[test]
    fn the_file_looks_as_others_expect() {
        expect![[r#"
            apiVersion: v1
            clusters:
            - cluster:
                certificate-authority-data: Y2E=
                extensions:
                - extension:
                    servers:
                    - 127.0.0.1:6443
                    - 127.0.0.1:6445
                  name: trireme.io/servers
                server: https://127.0.0.1:6443
              name: trireme
            contexts:
            - context:
                cluster: trireme
                user: admin
              name: trireme
            current-context: trireme
            kind: Config
            users:
            - name: admin
              user:
                client-certificate-data: Y2VydA==
                client-key-data: a2V5
        "#]]
        .assert_eq(&sample().to_yaml());
    }

    #[test]
    fn round_trip_keeps_all_servers() {
        let parsed = Kubeconfig::parse(&sample().to_yaml()).unwrap();
        assert_eq!(parsed, sample());
        let access = parsed.access(None, Path::new("/")).unwrap();
        assert_eq!(access.config.endpoints, ["127.0.0.1:6443", "127.0.0.1:6445"]);
        assert_eq!(access.config.ca_pem, "ca");
        let identity = access.config.identity.unwrap();
        assert_eq!((identity.cert_pem.as_str(), identity.key_pem.as_str()), ("cert", "key"));
    }

    #[test]
    fn written_for_the_owner_only() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("admin.kubeconfig");
        sample().write(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Kubeconfig::read(&path).unwrap(), sample());
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn reads_files_beside_it_and_unknown_fields() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("ca.crt"), "ca from file").unwrap();
        let text = "
apiVersion: v1
kind: Config
preferences: {colors: yes}
extensions:
clusters:
- name: a
  cluster: {server: 'https://api.example', certificate-authority: ca.crt, tls-server-name: trireme}
contexts:
- {name: a, context: {cluster: a, user: u, namespace: work}}
users:
- {name: u, user: {}}
current-context: a
";
        let access = Kubeconfig::parse(text).unwrap().access(None, directory.path()).unwrap();
        assert_eq!(access.config.endpoints, ["api.example:443"]);
        assert_eq!(access.config.ca_pem, "ca from file");
        assert_eq!(access.config.tls_server_name.as_deref(), Some("trireme"));
        assert_eq!(access.namespace, "work");
        assert!(access.config.identity.is_none());
    }

    #[test]
    fn a_user_can_have_a_token() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("token"), "from-file\n").unwrap();
        let output =
            r#"{"apiVersion": "client.authentication.k8s.io/v1", "kind": "ExecCredential", "status": {"token": "x"}}"#;
        let plugin = serde_json::json!({
            "apiVersion": "client.authentication.k8s.io/v1", "command": "echo", "args": [output],
        });
        for (user, expected) in [
            ("{token: fixed}".to_owned(), "Bearer fixed"),
            ("{token: fixed, tokenFile: token}".to_owned(), "Bearer from-file"),
            (format!("{{exec: {plugin}}}"), "Bearer x"),
        ] {
            let mut config = sample();
            let user: Value = yaml::read(&user, &limits::KUBECONFIG_BOUNDS).unwrap().remove(0).value;
            config.users[0].user = serde_json::from_value(user).unwrap();
            assert_eq!(Kubeconfig::parse(&config.to_yaml()).unwrap(), config);
            let access = config.access(None, directory.path()).unwrap();
            assert!(access.config.identity.is_none());
            assert_eq!(access.config.bearer.unwrap().header().unwrap(), expected);
        }
    }

    #[test]
    fn a_user_can_act_as_another() {
        let mut config = sample();
        config.users[0].user = serde_json::from_value(serde_json::json!({"token": "x", "as": "ann"})).unwrap();
        let copy = Kubeconfig::parse(&config.to_yaml()).unwrap();
        let access = copy.access(None, Path::new(".")).unwrap();
        assert!(format!("{:?}", access.config.acts_as).contains("ann"));
    }

    #[test]
    fn other_clusters_are_not_replaced() {
        let mut config = sample();
        assert!(config.is_replaced_by(&sample()));
        config.clusters.push(NamedCluster::default());
        assert!(!config.is_replaced_by(&sample()));
    }

    #[test]
    fn says_what_is_missing() {
        let check = |change: fn(&mut Kubeconfig), expected: &str| {
            let mut config = sample();
            change(&mut config);
            let error = config.access(None, Path::new("/")).unwrap_err();
            assert_eq!(error.to_string(), expected);
        };
        check(|c| c.current_context.clear(), "the kubeconfig names no current-context");
        check(
            |c| c.current_context = "x".to_owned(),
            "the kubeconfig has no context \"x\"",
        );
        check(|c| c.clusters.clear(), "the kubeconfig has no cluster \"trireme\"");
        check(|c| c.users.clear(), "the kubeconfig has no user \"admin\"");
        check(
            |c| c.users[0].user.client_key_data.clear(),
            "the kubeconfig has a certificate but no key for the user \"admin\"",
        );
        check(
            |c| c.clusters[0].cluster.certificate_authority_data = "!".to_owned(),
            "the kubeconfig field certificate-authority-data is not a PEM text in base64",
        );
    }
}
