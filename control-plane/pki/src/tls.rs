//! TLS configuration for servers and clients. Both sides present a certificate, which can be replaced while connections
//! are open.

use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::{
    DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme,
    client::{
        ResolvesClientCert, Resumption, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::CryptoProvider,
    server::{
        ClientHello, ResolvesServerCert, ServerSessionMemoryCache, StoresServerSessions, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
    sign::CertifiedKey,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject};
use tokio_util::sync::CancellationToken;
use trireme_base::limits::{INTERMEDIATES_MAX, TLS_SESSIONS_MAX};

use super::subject_of;
use crate::Subject;

/// Files with the certificate authorities that a machine trusts, by distribution.
const SYSTEM_AUTHORITIES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// Error in the TLS configuration.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A PEM text is invalid.
    #[error("{what} is not usable: {reason}")]
    Pem {
        /// The text.
        what: &'static str,
        /// Reason.
        reason: String,
    },
    /// Certificate, key and authority do not match.
    #[error("TLS cannot be set up")]
    Setup(#[source] rustls::Error),
}

/// This server's certificate and key. Renewal replaces them while the server runs.
#[derive(Debug)]
pub struct CertificateSource(ArcSwap<CertifiedKey>);

/// Returns the cryptography provider. It prefers AES-128 to AES-256, as Go's servers do: it is secure enough and takes
/// a quarter less time.
pub(super) fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    let is_preferred = |suite: &rustls::SupportedCipherSuite| {
        let name = suite.suite().as_str();
        name.is_some_and(|name| name.contains("AES_128_GCM"))
    };
    provider.cipher_suites.sort_by_key(|suite| !is_preferred(suite));
    Arc::new(provider)
}

/// Functions that verify the signatures of a handshake, for verifiers of certificates.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = provider().signature_verification_algorithms;
            rustls::crypto::verify_tls12_signature(message, certificate, signature, &algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, rustls::Error> {
            let algorithms = provider().signature_verification_algorithms;
            rustls::crypto::verify_tls13_signature(message, certificate, signature, &algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}
pub(super) use verify_signatures;

/// Returns the first `most` intermediate certificates. A verifier tries them in every order, so a stranger's long chain is costly.
pub(super) fn first_of<'a, 'b>(intermediates: &'a [CertificateDer<'b>], most: usize) -> &'a [CertificateDer<'b>] {
    intermediates.get(..most).unwrap_or(intermediates)
}

pub(super) fn certificates(pem: &str, what: &'static str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let unusable = |reason: String| TlsError::Pem { what, reason };
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|error| unusable(error.to_string()))?;
    if all.is_empty() {
        Err(unusable("it holds no PEM certificate".to_owned()))
    } else {
        Ok(all)
    }
}

fn certified(certificate_pem: &str, key_pem: &str) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(certificate_pem, "the certificate")?;
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).map_err(|error| TlsError::Pem {
        what: "the private key",
        reason: error.to_string(),
    })?;
    CertifiedKey::from_der(chain, key, &provider()).map_err(TlsError::Setup)
}

pub(super) fn roots(ca_pem: &str) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(ca_pem, "the CA certificate")? {
        roots.add(certificate).map_err(TlsError::Setup)?;
    }
    Ok(Arc::new(roots))
}

/// Returns the configuration of clients of public servers. `ca_pem` has their authorities; if it is empty, those that this machine
/// trusts count.
pub(super) fn public_client_config(ca_pem: &str) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    let roots = if ca_pem.is_empty() {
        let read = |path: &&str| std::fs::read_to_string(path).ok();
        let trusted = SYSTEM_AUTHORITIES.iter().find_map(read).unwrap_or_default();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&trusted, "the machine's list of certificate authorities")?);
        Arc::new(roots)
    } else {
        roots(ca_pem)?
    };
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

impl CertificateSource {
    /// Creates the source with a certificate chain and its key. The chain must include the CA's certificate, because
    /// joining clients compare its digest.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate or key.
    pub fn new(certificate_pem: &str, key_pem: &str) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self(ArcSwap::from_pointee(certified(
            certificate_pem,
            key_pem,
        )?))))
    }

    /// Returns the certificate of the authority that signed the current one.
    #[must_use]
    pub fn authority(&self) -> Option<CertificateDer<'static>> {
        self.0.load().cert.get(1).cloned()
    }

    /// Returns the current certificate.
    #[must_use]
    pub fn certificate(&self) -> CertificateDer<'static> {
        let current = self.0.load();
        current
            .cert
            .first()
            .cloned()
            .expect("a certified key has a certificate")
    }

    /// Replaces certificate and key for all later handshakes.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate or key. The current ones then stay.
    pub fn replace(&self, certificate_pem: &str, key_pem: &str) -> Result<(), TlsError> {
        self.0.store(Arc::new(certified(certificate_pem, key_pem)?));
        Ok(())
    }
}

impl ResolvesServerCert for CertificateSource {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.load_full())
    }
}

impl ResolvesClientCert for CertificateSource {
    fn resolve(&self, _root_hint_subjects: &[&[u8]], schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let current = self.0.load_full();
        current.key.choose_scheme(schemes).is_some().then_some(current)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Certificate authorities that connections accept. They can be replaced while connections are open.
#[derive(Debug)]
pub struct TrustedRoots(ArcSwap<Trust>);

#[derive(Debug)]
struct Trust {
    clients: Arc<dyn ClientCertVerifier>,
    /// Names of the authorities, by which browsers and programs in Go choose a certificate. They are never freed, because the
    /// verifier lends them without a lock. There are only a few in the life of a server.
    names: &'static [DistinguishedName],
    servers: Arc<WebPkiServerVerifier>,
    /// Sessions that clients can resume. Their certificates are not verified again.
    sessions: Arc<ServerSessionMemoryCache>,
    /// False for the first authorities of this process. No handshake or session can stem from others then.
    is_replacement: bool,
    /// Other authorities have taken the place of these.
    replaced: CancellationToken,
}

impl TrustedRoots {
    /// Trusts the authorities in a PEM text.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate.
    pub fn new(ca_pem: &str) -> Result<Arc<Self>, TlsError> {
        Ok(Arc::new(Self(ArcSwap::from_pointee(Trust::of(ca_pem)?))))
    }

    /// Trusts other authorities from now on.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate. The present ones then stay.
    pub fn replace(&self, ca_pem: &str) -> Result<(), TlsError> {
        let next = Trust {
            is_replacement: true,
            ..Trust::of(ca_pem)?
        };
        self.0.swap(Arc::new(next)).replaced.cancel();
        Ok(())
    }

    /// Waits until the certificates that a handshake has accepted from a client are not trusted any more. That can be so at once: a
    /// client can draw its handshake out over a replacement, and resume the session later.
    pub async fn distrust(&self, own: &CertificateDer<'_>, intermediates: &[CertificateDer<'_>]) {
        loop {
            let trust = self.0.load_full();
            if trust.is_replacement && trust.verify_client(own, intermediates, UnixTime::now()).is_err() {
                return;
            }
            trust.replaced.cancelled().await;
        }
    }
}

impl Trust {
    fn verify_client(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let intermediates = first_of(intermediates, INTERMEDIATES_MAX);
        self.clients.verify_client_cert(own, intermediates, now)
    }

    fn of(ca_pem: &str) -> Result<Self, TlsError> {
        let roots = roots(ca_pem)?;
        let unusable = |error: rustls::server::VerifierBuilderError| TlsError::Pem {
            what: "the CA certificate",
            reason: error.to_string(),
        };
        Ok(Self {
            names: Box::leak(roots.subjects().into_boxed_slice()),
            clients: WebPkiClientVerifier::builder_with_provider(roots.clone(), provider())
                .allow_unauthenticated()
                .build()
                .map_err(unusable)?,
            servers: WebPkiServerVerifier::builder_with_provider(roots, provider())
                .build()
                .map_err(unusable)?,
            sessions: ServerSessionMemoryCache::new(TLS_SESSIONS_MAX),
            is_replacement: false,
            replaced: CancellationToken::new(),
        })
    }
}

impl ClientCertVerifier for TrustedRoots {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.load().names
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.0.load().verify_client(end_entity, intermediates, now)
    }

    verify_signatures!();
}

impl StoresServerSessions for TrustedRoots {
    fn put(&self, key: Vec<u8>, value: Vec<u8>) -> bool {
        self.0.load().sessions.put(key, value)
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.load().sessions.get(key)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.load().sessions.take(key)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

/// Returns the configuration of listeners: HTTP/2 and HTTP/1.1, with an optional client certificate.
///
/// # Errors
/// [`TlsError`] for an unusable CA certificate.
pub fn server_config(source: Arc<CertificateSource>, ca_pem: &str) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    server_config_with(source, TrustedRoots::new(ca_pem)?)
}

/// Does the same for authorities that can be replaced.
///
/// # Errors
/// [`TlsError::Setup`].
pub fn server_config_with(
    source: Arc<CertificateSource>,
    roots: Arc<TrustedRoots>,
) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?
        .with_client_cert_verifier(roots.clone())
        .with_cert_resolver(source);
    config.session_storage = roots;
    config.ignore_client_order = true;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Returns the configuration of connections to other servers. They present this server's certificate, and accept only
/// servers.
///
/// # Errors
/// [`TlsError`] for an unusable CA certificate.
pub fn client_config(source: Arc<CertificateSource>, ca_pem: &str) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    client_config_with(source, TrustedRoots::new(ca_pem)?)
}

/// Does the same for authorities that can be replaced.
///
/// # Errors
/// [`TlsError::Setup`].
pub fn client_config_with(
    source: Arc<CertificateSource>,
    roots: Arc<TrustedRoots>,
) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(ServersOnly(roots)))
        .with_client_cert_resolver(source);
    // A resumed session would not be verified against the present authorities.
    config.resumption = Resumption::disabled();
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(Arc::new(config))
}

/// Verifies a certificate as usual, and that it belongs to a server.
#[derive(Debug)]
struct ServersOnly(Arc<TrustedRoots>);

impl ServerCertVerifier for ServersOnly {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (trust, intermediates) = (self.0.0.load(), first_of(intermediates, INTERMEDIATES_MAX));
        let verified = trust
            .servers
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)?;
        match subject_of(end_entity) {
            Some(Subject::Server(_)) => Ok(verified),
            _ => Err(rustls::Error::General(
                "the peer's certificate is not that of a server".to_owned(),
            )),
        }
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

    use super::*;

    #[test]
    fn only_the_first_intermediate_certificates_count() {
        let key = || KeyPair::generate().expect("a key");
        let authority = |name: &str| {
            let mut params = CertificateParams::default();
            params.distinguished_name.push(DnType::CommonName, name);
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params
        };
        let root = CertifiedIssuer::self_signed(authority("root"), key()).expect("a root");
        let middle = CertifiedIssuer::signed_by(authority("middle"), key(), &root).expect("an authority");
        let own = CertificateParams::default()
            .signed_by(&key(), &middle)
            .expect("a certificate");
        let roots = TrustedRoots::new(&root.pem()).expect("roots");
        for (before, is_accepted) in [(INTERMEDIATES_MAX - 1, true), (INTERMEDIATES_MAX, false)] {
            let mut chain = vec![root.der().clone(); before];
            chain.push(middle.der().clone());
            let verified = roots.verify_client_cert(own.der(), &chain, UnixTime::now());
            assert_eq!(verified.is_ok(), is_accepted, "{before}");
        }
    }
}
