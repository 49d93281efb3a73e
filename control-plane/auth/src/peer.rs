//! The client end of a connection, authenticated once when the connection is accepted.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use rustls_pki_types::CertificateDer;
use trireme_base::{limits::WATCHED_VALIDITY_MIN, status::ApiError};
use trireme_kv::flow_control::Flow;
use trireme_pki::{Subject, expiry_of, installation_of, issuer_of, subject_of, validity_of};

use super::{Credentials, Identity};

/// The client end of a connection. The listener makes it, after TLS has verified the certificate against the cluster's CA, and
/// attaches it to each request.
#[derive(Debug, Clone)]
pub struct Peer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// `None` if the certificate names no known identity.
    identity: Option<Identity>,
    address: SocketAddr,
    flow: Flow,
    /// Expiry of the certificate, in seconds since 1970; 0 if the client presented none.
    certificate_end_seconds: i64,
    /// True for a certificate that is valid for at least [`WATCHED_VALIDITY_MIN`].
    is_long_lived: bool,
    /// Name of the authority that signed the certificate; empty if the client presented none.
    certificate_issuer: String,
}

/// Number of connections accepted so far, over all ports.
static CONNECTIONS: AtomicU64 = AtomicU64::new(0);

impl Peer {
    /// Authenticates a connection. `certificate` must have been verified; `None` if the client presented none.
    pub fn authenticate(certificate: Option<&CertificateDer<'_>>, address: SocketAddr) -> Self {
        let flow = Flow(CONNECTIONS.fetch_add(1, Ordering::Relaxed));
        let identity = match certificate {
            None => Some(Identity::of_certificate(None, None, flow)),
            Some(certificate) => subject_of(certificate).map(|subject| {
                Identity::of_certificate(Some(subject), installation_of(certificate), flow)
                    .proven_by(Credentials::until(expiry_of(certificate)))
            }),
        };
        Self(Arc::new(Inner {
            identity,
            address,
            flow,
            certificate_end_seconds: certificate.and_then(expiry_of).unwrap_or_default(),
            is_long_lived: certificate.and_then(validity_of) >= Some(WATCHED_VALIDITY_MIN),
            certificate_issuer: certificate.and_then(issuer_of).unwrap_or_default(),
        }))
    }

    /// Returns a peer without verification, for tests and simulation.
    #[must_use]
    pub fn for_tests(subject: Option<Subject>) -> Self {
        Self::of_installation_for_tests(subject, None)
    }

    /// Returns the agent of an installation without verification.
    #[must_use]
    pub fn of_installation_for_tests(subject: Option<Subject>, installation: Option<&str>) -> Self {
        let flow = Flow::default();
        let installation = installation.map(str::to_owned);
        Self(Arc::new(Inner {
            identity: Some(Identity::of_certificate(subject, installation, flow)),
            address: SocketAddr::from(([127, 0, 0, 1], 1)),
            flow,
            certificate_end_seconds: 0,
            is_long_lived: false,
            certificate_issuer: String::new(),
        }))
    }

    /// Returns the identity that the connection's certificate proves.
    ///
    /// # Errors
    /// [`Unauthorized`](trireme_base::status::Reason::Unauthorized) if the certificate names no known identity.
    pub fn identity(&self) -> Result<&Identity, ApiError> {
        self.0.identity.as_ref().ok_or_else(|| {
            ApiError::unauthorized(
                "the client certificate names neither an admin, nor a server, nor a node of this cluster",
            )
        })
    }

    /// Returns the connection's flow, by which queues share their places among connections.
    #[must_use]
    pub fn flow(&self) -> Flow {
        self.0.flow
    }

    /// Returns the expiry of the connection's certificate, in seconds since 1970; 0 if there is none.
    #[must_use]
    pub fn certificate_end_seconds(&self) -> i64 {
        self.0.certificate_end_seconds
    }

    /// Returns the same expiry for the metrics; `None` without a certificate, and for one that is meant to expire soon.
    pub fn watched_end_seconds(&self) -> Option<i64> {
        self.0.is_long_lived.then_some(self.0.certificate_end_seconds)
    }

    /// Returns the name of the authority that signed the connection's certificate; empty if there is none.
    #[must_use]
    pub fn certificate_issuer(&self) -> &str {
        &self.0.certificate_issuer
    }

    /// Returns the address that the connection comes from.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.0.address
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jiff::Timestamp;
    use rustls_pki_types::pem::PemObject;
    use trireme_base::limits::{CLOCK_SKEW, USER_VALIDITY_DEFAULT};
    use trireme_pki::{CertificateAuthority, Profile};

    use super::*;

    /// Short-lived certificates keep the stock alert firing: kubevirt/kubevirt#13548.
    #[test]
    fn only_the_expiry_of_long_lived_certificates_is_watched() {
        let now = Timestamp::from_second(1_800_000_000).expect("in range");
        let authority = CertificateAuthority::create("c1", now).expect("an authority");
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        let shortest = WATCHED_VALIDITY_MIN.saturating_sub(CLOCK_SKEW);
        for (validity, is_watched) in [
            (USER_VALIDITY_DEFAULT, false),
            (shortest.saturating_sub(Duration::from_secs(1)), false),
            (shortest, true),
        ] {
            let profile = Profile::user("ann", &[], validity).expect("a profile");
            let issued = authority.issue_with_key(&profile, [7; 16], now).expect("issued");
            let certificate = CertificateDer::from_pem_slice(issued.certificate_pem.as_bytes()).expect("PEM");
            let peer = Peer::authenticate(Some(&certificate), address);
            assert_eq!(peer.watched_end_seconds().is_some(), is_watched, "{validity:?}");
        }
        assert_eq!(Peer::authenticate(None, address).watched_end_seconds(), None);
    }
}
