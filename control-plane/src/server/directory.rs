//! Files in a server's data directory, except the replica's.
//!
//! ```text
//! DIR/server.json        identity; written last, so it exists only if all other files do
//! DIR/pki/               certificate authority (ca.crt, ca.key) and this server's certificate (server.crt, server.key);
//!                        the cluster key (cluster.key), unless it is derived from ca.key; both authorities while one is replaced
//!                        (rotation.json)
//! DIR/admin.kubeconfig   an administrator's access to this cluster
//! DIR/store/             the replica
//! ```

use std::{
    fs::{File, TryLockError},
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};
use trireme_base::environment::Environment;
use trireme_client::{
    JoinError, JoinParams, Kubeconfig, KubeconfigError,
    join::join_in_place_of,
    token::{CaDigest, Token, TokenRole},
};
use trireme_pki::{
    CertificateAuthority, CertificateSource, PkiError, Present, Profile, Rotation, admin_kubeconfig,
    encryption::ClusterKeys, files,
};
use trireme_store::lock_in_time;

use super::{ServerConfig, Start, admin_access::update_kubeconfig};

/// The replica's directory, in that of its server.
pub(crate) const STORE_DIR: &str = "store";
/// The file whose presence makes a directory that of a server.
pub(super) const IDENTITY_FILE: &str = "server.json";
const CERTIFICATE_FILE: &str = "server.crt";
const KEY_FILE: &str = "server.key";
/// Default address of a server's API.
const USUAL_ADDRESS: &str = "127.0.0.1:6443";
/// Raft id of a cluster's first server.
const FOUNDER_ID: u64 = 1;

/// Identity of a server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerIdentity {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Raft id.
    pub server_id: u64,
    /// Name.
    pub name: String,
    /// Address for clients.
    pub api_address: String,
    /// Address for the other servers.
    pub peer_address: String,
    /// Further host names and addresses in the certificate.
    #[serde(default)]
    pub subject_alt_names: Vec<String>,
    /// True if this server created the cluster.
    pub founder: bool,
    /// True once the replica exists. Without it, a founder would create its cluster again, and another server could vote twice (I1).
    #[serde(default)]
    pub has_replica: bool,
    /// Digest of the authority in the token with which this server joined. Its flags keep that token after a rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub joined_authority: Option<String>,
}

impl ServerIdentity {
    /// Returns the contents of this server's certificate. All its certificates use this profile, so that no name is
    /// lost.
    pub(super) fn profile(&self) -> Profile {
        let own = [&self.name, &self.api_address, &self.peer_address];
        let names = own.into_iter().chain(&self.subject_alt_names).cloned();
        Profile::server(&*self.name, self.server_id, names)
    }
}

/// An opened data directory.
pub(super) struct ServerDirectory {
    directory: PathBuf,
    /// Identity of the server.
    pub identity: ServerIdentity,
    /// The cluster's certificate authority.
    pub authority: Arc<CertificateAuthority>,
    /// Replacement of the authority that is under way.
    pub rotation: Option<Rotation>,
    /// The key that seals keys in the store.
    pub cluster_keys: ClusterKeys,
    /// The server's certificate, followed by the CA's, PEM.
    pub certificate_pem: String,
    /// The server's private key, PEM.
    pub key_pem: String,
}

/// Error about a server's data directory.
#[derive(Debug, thiserror::Error)]
pub enum ServerDirectoryError {
    /// The directory contains no server, and none was to be created.
    #[error(
        "{} holds no server; start a new cluster with --cluster-init, or join one with --join ADDR --token TOKEN",
        directory.display()
    )]
    Empty {
        /// The directory.
        directory: PathBuf,
    },
    /// The directory belongs to a server of another cluster.
    #[error(
        "{} belongs to cluster {cluster_id} (CA {found}), but the token is of another (CA {wanted}); \
         give this server a folder of its own, or delete that one if its cluster is gone",
        directory.display()
    )]
    OtherCluster {
        /// The directory.
        directory: PathBuf,
        /// Id of that cluster.
        cluster_id: String,
        /// CA digest of that cluster.
        found: CaDigest,
        /// CA digest in the token.
        wanted: CaDigest,
    },
    /// The directory belongs to another server of this cluster.
    #[error("{} belongs to server {found:?}, not to {wanted:?}; give each server a folder of its own", directory.display())]
    OtherServer {
        /// The directory.
        directory: PathBuf,
        /// Name of that server.
        found: String,
        /// Configured name.
        wanted: String,
    },
    /// The server has lost its replica.
    #[error(
        "{} is missing or empty, although server {name:?} has stored data there; mount its disk. If the data is lost, move the \
         whole data directory aside, because it holds backups and their keys. Then run `trireme cluster replace {name}`, or \
         `trireme cluster restore OLD/backups --pki-dir OLD/pki`",
        store_dir.display()
    )]
    LostReplica {
        /// The replica's directory.
        store_dir: PathBuf,
        /// Name of the server.
        name: String,
    },
    /// The directory has a replica, but no identity.
    #[error(
        "{} has a server's data, but no {IDENTITY_FILE}; put that file back. If it is lost, move the whole directory aside, because it \
         holds backups and their keys. Then join again, or run `trireme cluster restore OLD/backups --pki-dir OLD/pki`",
        directory.display()
    )]
    LostIdentity {
        /// The directory.
        directory: PathBuf,
    },
    /// Another server runs in the directory.
    #[error("the data directory is in use: another server runs in {}; stop that one first", directory.display())]
    InUse {
        /// The directory.
        directory: PathBuf,
    },
    /// The identity file is damaged.
    #[error("{} is damaged: {reason}", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// Reason.
        reason: String,
    },
    /// Joining the cluster failed.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// Error about keys, certificates or their files.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The administrator's kubeconfig cannot be written.
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
}

impl ServerDirectory {
    /// Locks the data directory, then opens it like [`Self::open_or_found`]. The returned file holds the lock.
    ///
    /// # Errors
    /// [`ServerDirectoryError::InUse`] if another server runs there. Nothing was written then.
    pub(super) async fn take(
        config: &ServerConfig,
        api_port: u16,
        environment: &Environment,
    ) -> Result<(Self, Option<File>), ServerDirectoryError> {
        let mut held = lock(&config.data_dir).await?;
        let server_dir = Self::open_or_found(config, api_port, environment).await?;
        if held.is_none() {
            // A new server's directory exists only now.
            held = lock(&config.data_dir).await?;
        }
        Ok((server_dir, held))
    }

    /// Opens the server in the data directory. If there is none, creates a cluster or joins one, as configured.
    ///
    /// # Errors
    /// [`ServerDirectoryError`] with the reason. A failed join can be repeated.
    pub(super) async fn open_or_found(
        config: &ServerConfig,
        api_port: u16,
        environment: &Environment,
    ) -> Result<Self, ServerDirectoryError> {
        if config.data_dir.join(IDENTITY_FILE).exists() {
            let mut server_dir = Self::open(&config.data_dir)?;
            server_dir.check(config)?;
            server_dir.require_replica()?;
            server_dir.follow_flags(config, &Addresses::of(config, api_port), environment)?;
            // A crash or a full disk between the two files of a renewal leaves a key that does not fit the certificate.
            if let Err(error) = CertificateSource::new(&server_dir.certificate_pem, &server_dir.key_pem) {
                tracing::warn!(%error, "this server's certificate is unusable; issuing a new one");
                server_dir.renew_certificate(environment)?;
            }
            return Ok(server_dir);
        }
        // A new identity would replace the keys of that replica and of its backups.
        if !matches!(
            trireme_store::Identity::read(&config.data_dir.join(STORE_DIR)),
            Ok(None)
        ) {
            let directory = config.data_dir.clone();
            return Err(ServerDirectoryError::LostIdentity { directory });
        }
        let addresses = Addresses::of(config, api_port);
        match &config.start {
            Start::ClusterInit => Self::found(config, &addresses, environment),
            Start::Join {
                servers,
                token,
                replaces,
            } => Self::join(config, &addresses, (servers, token, replaces), environment).await,
            Start::Resume => Err(ServerDirectoryError::Empty {
                directory: config.data_dir.clone(),
            }),
        }
    }

    /// Adopts changed addresses and host names from the flags, with a new certificate. Without host names in the flags,
    /// the known ones stay. The other servers learn the addresses once the replica runs.
    fn follow_flags(
        &mut self,
        config: &ServerConfig,
        addresses: &Addresses,
        environment: &Environment,
    ) -> Result<(), ServerDirectoryError> {
        let has_moved = self.identity.api_address != addresses.api || self.identity.peer_address != addresses.peer;
        let wanted = &config.subject_alt_names;
        let has_new_names = !wanted.is_empty() && self.identity.subject_alt_names != *wanted;
        if !has_moved && !has_new_names {
            return Ok(());
        }
        if has_new_names {
            self.identity.subject_alt_names.clone_from(wanted);
        }
        if has_moved {
            tracing::info!(
                from = self.identity.peer_address,
                to = addresses.peer,
                "server address changed"
            );
            self.identity.api_address.clone_from(&addresses.api);
            self.identity.peer_address.clone_from(&addresses.peer);
            // The addresses of the other servers are added once the members are known.
            if let Err(error) = update_kubeconfig(&self.kubeconfig_path(), std::slice::from_ref(&addresses.api)) {
                tracing::warn!(%error, "cannot write the new address to admin.kubeconfig");
            }
        }
        self.renew_certificate(environment)?;
        self.save_identity()
    }

    /// Issues and saves a new certificate and key.
    fn renew_certificate(&mut self, environment: &Environment) -> Result<(), ServerDirectoryError> {
        let profile = self.identity.profile();
        let authority = self.authorities().presented;
        let issued = authority.issue_with_key(&profile, environment.bytes(), environment.timestamp())?;
        (self.certificate_pem, self.key_pem) = (issued.certificate_pem, issued.key_pem);
        Ok(self.save_certificate(&self.certificate_pem, &self.key_pem)?)
    }

    /// Gives a stopped server a new identity: another cluster and id.
    pub(super) fn become_another(
        &mut self,
        cluster_id: String,
        server_id: u64,
        environment: &Environment,
    ) -> Result<(), ServerDirectoryError> {
        self.identity.cluster_id = cluster_id;
        self.identity.server_id = server_id;
        self.identity.founder = false;
        self.renew_certificate(environment)?;
        self.save_identity()
    }

    /// Creates the data directory of a server whose replica exists already. The server gets its addresses when it
    /// starts.
    pub(super) fn make(
        directory: PathBuf,
        identity: ServerIdentity,
        (authority, cluster_keys): (CertificateAuthority, ClusterKeys),
        environment: &Environment,
    ) -> Result<Self, ServerDirectoryError> {
        let issued = authority.issue_with_key(&identity.profile(), environment.bytes(), environment.timestamp())?;
        let server_dir = Self {
            directory,
            identity,
            authority: Arc::new(authority),
            rotation: None,
            cluster_keys,
            certificate_pem: issued.certificate_pem,
            key_pem: issued.key_pem,
        };
        server_dir.save(environment)?;
        Ok(server_dir)
    }

    /// Opens the server in the data directory.
    ///
    /// # Errors
    /// [`ServerDirectoryError`] if a file is missing or damaged.
    pub(super) fn open(directory: &Path) -> Result<Self, ServerDirectoryError> {
        let path = directory.join(IDENTITY_FILE);
        let identity =
            serde_json::from_str(&files::read_text(&path)?).map_err(|error| ServerDirectoryError::Identity {
                path,
                reason: error.to_string(),
            })?;
        let pki = pki_dir(directory);
        // This can finish a replacement, so it comes first.
        let rotation = Rotation::load(&pki)?;
        let authority = CertificateAuthority::load(&pki)?;
        Ok(Self {
            directory: directory.to_owned(),
            identity,
            cluster_keys: ClusterKeys::load(&pki, &authority)?,
            authority: Arc::new(authority),
            rotation,
            certificate_pem: files::read_text(&pki.join(CERTIFICATE_FILE))?,
            key_pem: files::read_text(&pki.join(KEY_FILE))?,
        })
    }

    /// Records that the replica exists.
    pub(super) fn note_replica(&mut self) -> Result<(), ServerDirectoryError> {
        if std::mem::replace(&mut self.identity.has_replica, true) {
            return Ok(());
        }
        self.save_identity()
    }

    /// Refuses a server whose replica is gone. The store reports a damaged one.
    fn require_replica(&self) -> Result<(), ServerDirectoryError> {
        let store_dir = self.store_dir();
        if self.identity.has_replica && matches!(trireme_store::Identity::read(&store_dir), Ok(None)) {
            let name = self.identity.name.clone();
            return Err(ServerDirectoryError::LostReplica { store_dir, name });
        }
        Ok(())
    }

    /// Refuses a directory of another server or another cluster.
    fn check(&self, config: &ServerConfig) -> Result<(), ServerDirectoryError> {
        if self.identity.name != config.name {
            return Err(ServerDirectoryError::OtherServer {
                directory: self.directory.clone(),
                found: self.identity.name.clone(),
                wanted: config.name.clone(),
            });
        }
        if let Start::Join { token, .. } = &config.start
            && !self.authorities().trusts(token.ca_digest)
            && self.identity.joined_authority != Some(token.ca_digest.to_string())
        {
            return Err(ServerDirectoryError::OtherCluster {
                directory: self.directory.clone(),
                cluster_id: self.identity.cluster_id.clone(),
                found: self.authority.digest(),
                wanted: token.ca_digest,
            });
        }
        Ok(())
    }

    fn found(
        config: &ServerConfig,
        addresses: &Addresses,
        environment: &Environment,
    ) -> Result<Self, ServerDirectoryError> {
        let cluster_id = environment.uid();
        let authority = CertificateAuthority::create(&cluster_id, environment.timestamp())?;
        let identity = addresses.identity(config, cluster_id, FOUNDER_ID, true);
        let issued = authority.issue_with_key(&identity.profile(), environment.bytes(), environment.timestamp())?;
        let server_dir = Self {
            directory: config.data_dir.clone(),
            identity,
            cluster_keys: ClusterKeys::of(&authority),
            authority: Arc::new(authority),
            rotation: None,
            certificate_pem: issued.certificate_pem,
            key_pem: issued.key_pem,
        };
        server_dir.save(environment)?;
        Ok(server_dir)
    }

    async fn join(
        config: &ServerConfig,
        addresses: &Addresses,
        (servers, token, replaces): (&[String], &Token, &str),
        environment: &Environment,
    ) -> Result<Self, ServerDirectoryError> {
        let params = JoinParams {
            servers: servers.to_vec(),
            token: token.clone(),
            role: TokenRole::Server,
            name: config.name.clone(),
            api_address: addresses.api.clone(),
            peer_address: addresses.peer.clone(),
            subject_alt_names: config.subject_alt_names.clone(),
            installation: String::new(),
        };
        let joined = join_in_place_of(params, replaces.to_owned(), config.settings.to_data()).await?;
        let authority = CertificateAuthority::from_pem(&joined.ca_pem, &joined.ca_key_pem)?;
        let server_dir = Self {
            directory: config.data_dir.clone(),
            identity: addresses.identity(config, joined.cluster_id, joined.server_id, false),
            // A server of an older version sends none.
            cluster_keys: ClusterKeys::parse(&joined.cluster_key).unwrap_or_else(|| ClusterKeys::of(&authority)),
            authority: Arc::new(authority),
            rotation: None,
            certificate_pem: joined.identity.cert_pem,
            key_pem: joined.identity.key_pem,
        };
        server_dir.save(environment)?;
        Ok(server_dir)
    }

    fn save(&self, environment: &Environment) -> Result<(), ServerDirectoryError> {
        files::create_private_directory(&self.directory)?;
        let pki = pki_dir(&self.directory);
        self.authority.save(&pki)?;
        self.cluster_keys.save(&pki, &self.authority)?;
        self.save_certificate(&self.certificate_pem, &self.key_pem)?;
        self.new_admin_kubeconfig(environment)?.write(&self.kubeconfig_path())?;
        self.save_identity()
    }

    /// Creates an administrator's kubeconfig with the server addresses of the stored one.
    pub(super) fn new_admin_kubeconfig(&self, environment: &Environment) -> Result<Kubeconfig, ServerDirectoryError> {
        let authorities = self.authorities();
        let issuer = &authorities.issuer;
        let admin = issuer.issue_with_key(&Profile::admin(), environment.bytes(), environment.timestamp())?;
        let stored = Kubeconfig::read(&self.kubeconfig_path()).and_then(|stored| stored.access(None, &self.directory));
        let servers = match stored {
            Ok(access) => access.config.endpoints,
            // A restored server has no address before its first start, so use the default.
            Err(_) if self.identity.api_address.is_empty() => vec![USUAL_ADDRESS.to_owned()],
            Err(_) => vec![self.identity.api_address.clone()],
        };
        Ok(admin_kubeconfig(&servers, &authorities.trusted_pem, &admin))
    }

    fn save_identity(&self) -> Result<(), ServerDirectoryError> {
        let identity = serde_json::to_vec_pretty(&self.identity).map_err(|error| ServerDirectoryError::Identity {
            path: self.directory.join(IDENTITY_FILE),
            reason: error.to_string(),
        })?;
        files::write_private(&self.directory.join(IDENTITY_FILE), &identity)?;
        Ok(())
    }

    /// Writes the server's certificate and key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub(super) fn save_certificate(&self, certificate_pem: &str, key_pem: &str) -> Result<(), PkiError> {
        save_certificate(&self.directory, certificate_pem, key_pem)
    }

    /// Returns the certificate authorities at the start of the server.
    pub(super) fn authorities(&self) -> Present {
        Present::of(&self.authority, self.rotation.as_ref())
    }

    /// Returns the directory of the certificate authority.
    pub(super) fn pki_dir(&self) -> PathBuf {
        pki_dir(&self.directory)
    }

    /// Returns the directory of the replica.
    pub(super) fn store_dir(&self) -> PathBuf {
        self.directory.join(STORE_DIR)
    }

    /// Returns the path of the administrator's kubeconfig.
    pub(super) fn kubeconfig_path(&self) -> PathBuf {
        self.directory.join("admin.kubeconfig")
    }

    /// Returns the path of the data directory.
    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }
}

/// Writes certificate and key of the server in `directory`.
///
/// # Errors
/// [`PkiError::File`].
pub(super) fn save_certificate(directory: &Path, certificate_pem: &str, key_pem: &str) -> Result<(), PkiError> {
    let pki = pki_dir(directory);
    files::create_private_directory(&pki)?;
    files::write_private(&pki.join(KEY_FILE), key_pem.as_bytes())?;
    files::write_private(&pki.join(CERTIFICATE_FILE), certificate_pem.as_bytes())
}

/// Locks a data directory. Waits for a server that is ending, as long as the store does.
///
/// Returns `None` if the directory is missing, or its file system cannot lock directories. The replica has its own lock.
async fn lock(directory: &Path) -> Result<Option<File>, ServerDirectoryError> {
    let Ok(file) = File::open(directory) else {
        return Ok(None);
    };
    let locked = trireme_task::spawn_blocking(move || lock_in_time(file)).await;
    match locked.unwrap_or(Err(TryLockError::WouldBlock)) {
        Ok(file) => Ok(Some(file)),
        Err(TryLockError::Error(_)) => Ok(None),
        Err(TryLockError::WouldBlock) => Err(ServerDirectoryError::InUse {
            directory: directory.to_owned(),
        }),
    }
}

fn pki_dir(directory: &Path) -> PathBuf {
    directory.join("pki")
}

/// Addresses under which others reach a server.
struct Addresses {
    api: String,
    peer: String,
}

impl Addresses {
    fn of(config: &ServerConfig, api_port: u16) -> Self {
        let host = match config.advertise_host.parse() {
            Ok(std::net::IpAddr::V6(address)) => format!("[{address}]"),
            _ => config.advertise_host.clone(),
        };
        Self {
            api: format!("{host}:{api_port}"),
            peer: format!("{host}:{}", config.peer_listen.port()),
        }
    }

    fn identity(&self, config: &ServerConfig, cluster_id: String, server_id: u64, founder: bool) -> ServerIdentity {
        ServerIdentity {
            cluster_id,
            server_id,
            name: config.name.clone(),
            api_address: self.api.clone(),
            peer_address: self.peer.clone(),
            subject_alt_names: config.subject_alt_names.clone(),
            founder,
            has_replica: false,
            joined_authority: match &config.start {
                Start::Join { token, .. } => Some(token.ca_digest.to_string()),
                Start::ClusterInit | Start::Resume => None,
            },
        }
    }
}

#[cfg(test)]
mod tests;
