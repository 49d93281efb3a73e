//! CA, certificates, TLS configuration, join tokens (D9), token signing keys, OIDC providers and encryption at rest.
//!
//! The server decides the subject of the certificates of servers, nodes and administrators. Only `requested` signs what a
//! request asks for, after its approval.

mod authorities;
mod authority;
mod der;
pub mod encryption;
pub mod files;
mod holder;
mod issued;
mod key_set;
mod kubeconfig;
mod lenient_close;
mod profile;
pub mod remote;
mod requested;
mod status;
mod subject_name;
mod tls;
mod token_issuers;
mod token_keys;
mod token_memory;
mod token_webhook;
mod tokens;
mod webhook_tls;

use std::path::PathBuf;

pub use authorities::{Authorities, Present, Rotation, RotationStep};
pub use authority::{CertificateAuthority, IssuedIdentity, certificate_expiry, has_names, renewal_due};
pub use holder::{
    CertificateDetails, details_of, details_of_pem, expiry_of, installation_of, issuer_of, subject_of, validity_of,
};
pub use issued::{IssuedCertificate, IssuedCertificates};
pub use kubeconfig::admin_kubeconfig;
pub use lenient_close::LenientClose;
pub use profile::{
    GROUP_ADMINS, GROUP_NODES, GROUP_SERVERS, NODE_PREFIX, Profile, SERVER_PREFIX, Subject, TLS_SERVER_NAME,
    server_tls_name,
};
pub use tls::{
    CertificateSource, TlsError, TrustedRoots, client_config, client_config_with, server_config, server_config_with,
};
pub use token_issuers::{InvalidIssuedToken, LoginCode, LoginError, TokenIssuers};
pub use token_keys::{InvalidToken, SealingSecrets, TOKEN_KEYS_PREFIX, TokenKeyError, TokenKeys};
pub use token_webhook::{TokenWebhook, TokenWebhookConfig, TokenWebhookError};
pub use tokens::{NewToken, TokenError, TokenStore, TokenSummary, token_expiry};
pub use trireme_client::token::{CaDigest, Token, TokenRole};
pub use webhook_tls::{aggregated_client_config, failure_of_tls, webhook_client_config};

/// Error about keys, certificates or their files.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// A key or certificate cannot be generated.
    #[error("cannot make a certificate")]
    Generate(#[source] rcgen::Error),
    /// A certificate request is invalid.
    #[error("the certificate request is not usable: {reason}")]
    Request {
        /// Reason.
        reason: String,
    },
    /// A stored certificate or key is invalid.
    #[error("{what} is not usable: {reason}")]
    Parse {
        /// The certificate or key.
        what: String,
        /// Reason.
        reason: String,
    },
    /// Key and certificate do not match.
    #[error("the CA's key does not belong to its certificate")]
    KeyMismatch,
    /// A name is not allowed in a certificate.
    #[error("{name:?} cannot stand in a certificate: {reason}")]
    Name {
        /// The name.
        name: String,
        /// Reason.
        reason: String,
    },
    /// A file cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    File {
        /// The failed operation, such as `read`.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// Error of the operating system.
        #[source]
        source: std::io::Error,
    },
}
