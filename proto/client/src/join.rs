//! Joins a cluster with a token, and renews certificates.
//!
//! The joining program trusts only the digest in its token. It sends the secret only to a server whose chain contains
//! the CA certificate with this digest.

use std::collections::BTreeMap;
use std::time::Duration;

use rcgen::{CertificateParams, KeyPair};
use trireme_proto::v1;
use trireme_proto::v1::cluster_client::ClusterClient;

use crate::client::Client;
use crate::config::{ClientConfig, ConfigError, Identity};
use crate::connection::{ConnectError, Connection};
use crate::dial::Tls;
use crate::error::ClientError;
use crate::token::{CaDigest, Token, TokenRole};

/// Parameters of a join.
#[derive(Debug, Clone)]
pub struct JoinParams {
    /// API addresses (`host:port`) of servers, tried in order.
    pub servers: Vec<String>,
    /// The token.
    pub token: Token,
    /// Role of this program. A token with another role is refused before anything is sent.
    pub role: TokenRole,
    /// Requested name of the node or server.
    pub name: String,
    /// For a server: the API address at which others reach it. Empty for a node.
    pub api_address: String,
    /// For a server: the peer address at which others reach it. Empty for a node.
    pub peer_address: String,
    /// Additional names and addresses for the certificate.
    pub subject_alt_names: Vec<String>,
    /// For a node: the secret of this installation of the agent; empty for a server.
    pub installation: String,
}

/// Result of a join.
#[derive(Debug, Clone)]
pub struct Joined {
    /// Certificate and key. The key was generated here and was never sent.
    pub identity: Identity,
    /// The cluster's CA certificate, PEM. For a node, two while the authority is replaced.
    pub ca_pem: String,
    /// API addresses of all servers.
    pub servers: Vec<String>,
    /// The cluster's id.
    pub cluster_id: String,
    /// For a server: the CA's private key, PEM; empty for a node.
    pub ca_key_pem: String,
    /// For a server: its id in Raft; 0 for a node.
    pub server_id: u64,
    /// For a server: the key that seals the keys in the store; empty for a node.
    pub cluster_key: String,
}

/// Error while joining.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is for the other role.
    #[error("this token lets a {token} join, and this is a {wanted}")]
    WrongRole {
        /// The token's role.
        token: TokenRole,
        /// The role asked for.
        wanted: TokenRole,
    },
    /// The server belongs to another cluster than the token.
    #[error("the server's CA certificate has the digest {server}, but the token was made for {token}")]
    WrongCluster {
        /// Digest of the server's CA.
        server: CaDigest,
        /// Digest in the token.
        token: CaDigest,
    },
    /// The addresses are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The key or the certificate request could not be created.
    #[error("cannot make a certificate request: {0}")]
    Request(String),
    /// The servers could not be reached, or refused.
    #[error(transparent)]
    Call(#[from] ClientError),
}

/// Joins the cluster.
///
/// # Errors
/// See [`JoinError`]; a refused token is a [`ClientError::Api`] with reason `Unauthorized` or `Forbidden`.
pub async fn join(params: JoinParams) -> Result<Joined, JoinError> {
    join_in_place_of(params, String::new(), BTreeMap::new()).await
}

/// Joins the cluster and replaces a dead server, given by its name or id. That server is removed for good. With an
/// empty `replaces`, no server is replaced. The cluster refuses a server whose `settings` differ from its own.
///
/// # Errors
/// As [`join`].
pub async fn join_in_place_of(
    params: JoinParams,
    replaces: String,
    settings: BTreeMap<String, String>,
) -> Result<Joined, JoinError> {
    let token = &params.token;
    if token.role != params.role {
        return Err(JoinError::WrongRole {
            token: token.role,
            wanted: params.role,
        });
    }
    let (key_pem, csr_pem) = certificate_request()?;
    let (tls, seen) = Tls::pinned(token.ca_digest)?;
    let client = Client::over(Connection::with_tls(
        ClientConfig::new(params.servers.clone(), "", None),
        tls,
    )?);
    let request = v1::JoinRequest {
        token: token.to_string(),
        csr_pem,
        name: params.name.clone(),
        api_address: params.api_address.clone(),
        peer_address: params.peer_address.clone(),
        subject_alt_names: params.subject_alt_names.clone(),
        replaces,
        installation: params.installation.clone(),
        release: Some(trireme_proto::release::own().clone()),
        settings,
    };
    // A repeated join is harmless for a node, and costs one unused Raft id for a server. The caller decides, so a lost
    // response is reported as an unknown outcome.
    let call = |link: crate::Link| {
        let request = request.clone();
        async move { ClusterClient::new(link.channel).join(request).await }
    };
    let answer = client.write(call).await.map_err(|error| match (error, seen.ca()) {
        (ClientError::Connect(ConnectError { untrusted: true, .. }), Some(server)) => JoinError::WrongCluster {
            server,
            token: token.ca_digest,
        },
        (error, _) => JoinError::Call(error),
    })?;
    Ok(Joined {
        identity: Identity {
            cert_pem: answer.certificate_pem,
            key_pem,
        },
        ca_pem: answer.ca_certificate_pem,
        servers: answer.servers,
        cluster_id: answer.cluster_id,
        ca_key_pem: answer.ca_key_pem,
        server_id: answer.server_id,
        cluster_key: answer.cluster_key,
    })
}

/// A new certificate for the same identity.
#[derive(Debug, Clone)]
pub struct Renewed {
    /// Certificate and key.
    pub identity: Identity,
    /// Certificates of the authorities to trust from now on, PEM.
    pub ca_pem: String,
}

/// Requests a new certificate with a new key for the client's current identity. The caller stores it and passes it to
/// [`Connection::set_identity`].
///
/// # Errors
/// [`JoinError::Request`] and [`JoinError::Call`].
pub async fn renew(client: &Client) -> Result<Renewed, JoinError> {
    let (key_pem, csr_pem) = certificate_request()?;
    let call = |link: crate::Link| {
        let request = v1::RenewCertificateRequest {
            csr_pem: csr_pem.clone(),
        };
        async move { ClusterClient::new(link.channel).renew_certificate(request).await }
    };
    // Signing changes nothing in the cluster, so retry it like a read.
    let answer = client.read(call).await?;
    Ok(Renewed {
        identity: Identity {
            cert_pem: answer.certificate_pem,
            key_pem,
        },
        ca_pem: or_known(answer.certificate_authorities, client),
    })
}

/// Returns the authorities from a response. An older server sends none, and has only one.
fn or_known(ca_pem: String, client: &Client) -> String {
    if ca_pem.is_empty() {
        client.connection().authorities()
    } else {
        ca_pem
    }
}

/// Credentials of a person.
#[derive(Debug)]
pub struct UserCredentials {
    /// Certificate and key.
    pub identity: Identity,
    /// Expiry of the certificate, in seconds since 1970.
    pub expires_at_seconds: i64,
    /// API addresses of all servers.
    pub servers: Vec<String>,
    /// Certificates of the authorities to trust, PEM.
    pub ca_pem: String,
}

/// Creates a key and a certificate for a person with these groups. Only administrators may do so. The validity is the
/// server's default if `ttl` is zero.
///
/// # Errors
/// [`JoinError::Request`] and [`JoinError::Call`].
pub async fn create_user(
    client: &Client,
    user: &str,
    groups: &[String],
    ttl: Duration,
) -> Result<UserCredentials, JoinError> {
    let (key_pem, csr_pem) = certificate_request()?;
    let request = v1::CreateUserCertificateRequest {
        csr_pem,
        user: user.to_owned(),
        groups: groups.to_vec(),
        ttl_seconds: ttl.as_secs(),
    };
    let call = |link: crate::Link| {
        let request = request.clone();
        async move { ClusterClient::new(link.channel).create_user_certificate(request).await }
    };
    // Signing changes nothing in the cluster, so retry it like a read.
    let answer = client.read(call).await?;
    Ok(UserCredentials {
        identity: Identity {
            cert_pem: answer.certificate_pem,
            key_pem,
        },
        expires_at_seconds: answer.expires_at_seconds,
        servers: answer.servers,
        ca_pem: or_known(answer.certificate_authorities, client),
    })
}

/// Creates a new key and a certificate request. The server decides on the subject.
fn certificate_request() -> Result<(String, String), JoinError> {
    let failed = |e: rcgen::Error| JoinError::Request(e.to_string());
    let key = KeyPair::generate().map_err(failed)?;
    let request = CertificateParams::default().serialize_request(&key).map_err(failed)?;
    Ok((key.serialize_pem(), request.pem().map_err(failed)?))
}
