//! Configuration of a client: servers' addresses, certificate authority, identity.

use std::path::PathBuf;
use std::time::Duration;

use crate::bearer::BearerToken;
use crate::headers::{ActsAs, RequestHeaders};
use crate::limits;

/// A certificate and its private key.
#[derive(Clone)]
pub struct Identity {
    /// The certificate chain, PEM, leaf first.
    pub cert_pem: String,
    /// The private key, PEM.
    pub key_pem: String,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Identity(..)")
    }
}

/// Configuration of a client.
#[derive(Debug, Clone)]
pub struct ClientConfig {
    /// API addresses (`host:port`) of the servers, at least one.
    pub endpoints: Vec<String>,
    /// Address of the servers' load balancer, for new kubeconfigs. This client does not connect to it.
    pub balancer: Option<String>,
    /// The cluster's CA certificate, PEM.
    pub ca_pem: String,
    /// Certificate and key. `None` only for calls that need no certificate, and for clients with a token.
    pub identity: Option<Identity>,
    /// Bearer token. Servers prefer a certificate.
    pub bearer: Option<BearerToken>,
    /// User that the requests act as, instead of the client's own.
    pub acts_as: ActsAs,
    /// Name in the servers' certificates, if it is not the host of the address.
    pub tls_server_name: Option<String>,
    /// Start with a random server instead of the first, to spread many clients.
    pub spread: bool,
    /// See [`limits::CONNECT_TIMEOUT`].
    pub connect_timeout: Duration,
    /// See [`limits::HANDSHAKE_TIMEOUT`].
    pub handshake_timeout: Duration,
    /// See [`limits::KEEPALIVE_INTERVAL`].
    pub keepalive_interval: Duration,
    /// See [`limits::REQUEST_TIMEOUT`].
    pub request_timeout: Duration,
    /// See [`limits::RETRY_FOR`].
    pub retry_for: Duration,
    /// See [`limits::RETRY_WHILE_UNREACHABLE`].
    pub retry_while_unreachable: Duration,
    /// Fail as soon as the servers report that they have no quorum, instead of retrying. For interactive use.
    pub give_up_without_quorum: bool,
    /// Sent as `user-agent`.
    pub user_agent: String,
}

impl ClientConfig {
    /// Creates a configuration with default timeouts.
    #[must_use]
    pub fn new(endpoints: Vec<String>, ca_pem: impl Into<String>, identity: Option<Identity>) -> Self {
        Self {
            endpoints,
            balancer: None,
            ca_pem: ca_pem.into(),
            identity,
            bearer: None,
            acts_as: ActsAs::default(),
            tls_server_name: None,
            spread: false,
            connect_timeout: limits::CONNECT_TIMEOUT,
            handshake_timeout: limits::HANDSHAKE_TIMEOUT,
            keepalive_interval: limits::KEEPALIVE_INTERVAL,
            request_timeout: limits::REQUEST_TIMEOUT,
            retry_for: limits::RETRY_FOR,
            retry_while_unreachable: limits::RETRY_WHILE_UNREACHABLE,
            give_up_without_quorum: false,
            user_agent: concat!("trireme/", env!("CARGO_PKG_VERSION")).to_owned(),
        }
    }

    /// Returns the headers that every request needs.
    #[must_use]
    pub fn request_headers(&self) -> RequestHeaders {
        RequestHeaders {
            bearer: self.bearer.clone(),
            acts_as: self.acts_as.clone(),
        }
    }
}

/// Error in a [`ClientConfig`].
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The list of servers is empty.
    #[error("no server address is given")]
    NoEndpoints,
    /// An address is not `host:port`.
    #[error("the server address {address:?} is not host:port")]
    BadEndpoint {
        /// The invalid address.
        address: String,
    },
    /// The CA certificate is invalid.
    #[error("the CA certificate is not usable: {reason}")]
    BadCa {
        /// Reason.
        reason: String,
    },
    /// The client certificate or key is invalid.
    #[error("the client certificate or its key is not usable: {reason}")]
    BadIdentity {
        /// Reason.
        reason: String,
    },
    /// A user or group to act as has a name that cannot be sent.
    #[error("{name:?} is not the name of a user or group")]
    BadUser {
        /// The invalid name.
        name: String,
    },
    /// A file could not be read.
    #[error("cannot read {}", path.display())]
    Read {
        /// Path of the file.
        path: PathBuf,
        /// Reason.
        #[source]
        source: std::io::Error,
    },
}

/// Splits `host:port` or `[v6]:port`. Returns the host without brackets.
pub(crate) fn split_endpoint(address: &str) -> Result<(String, u16), ConfigError> {
    let bad = || ConfigError::BadEndpoint {
        address: address.to_owned(),
    };
    let (host, port) = address.rsplit_once(':').ok_or_else(bad)?;
    let port: u16 = port.parse().map_err(|_| bad())?;
    let bracketed = host.strip_prefix('[').and_then(|h| h.strip_suffix(']'));
    let host = bracketed.unwrap_or(host);
    if host.is_empty() || port == 0 || (bracketed.is_none() && host.contains(':')) {
        return Err(bad());
    }
    Ok((host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_are_host_and_port() {
        for (address, expected) in [
            ("127.0.0.1:6443", Some(("127.0.0.1", 6443))),
            ("[::1]:6443", Some(("::1", 6443))),
            ("server-1.example:1", Some(("server-1.example", 1))),
            ("::1:6443", None),
            ("host", None),
            (":6443", None),
            ("host:0", None),
            ("host:70000", None),
            ("https://host:6443", None),
        ] {
            let got = split_endpoint(address).ok();
            let got = got.as_ref().map(|(host, port)| (host.as_str(), *port));
            assert_eq!(got, expected, "{address}");
        }
    }
}
