//! TLS configuration for calls to webhooks and aggregated API servers, which trusts only the certificates that a configuration lists.
//!
//! A listed certificate can be the webhook's own. OpenSSL makes those as certificate authorities, which rustls does not accept for
//! a server, but Kubernetes does.

use std::{io, sync::Arc};

use rustls::{
    CertificateError, DigitallySignedStruct, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use trireme_base::limits::WEBHOOK_INTERMEDIATES_MAX;
use x509_parser::{certificate::X509Certificate, prelude::FromDer};

use super::{
    CertificateSource,
    tls::{TlsError, certificates, first_of, provider, public_client_config, roots, verify_signatures},
};

/// Returns the configuration of clients of one webhook. `ca_pem` lists what is trusted; if it is empty, what this machine trusts.
///
/// # Errors
/// [`TlsError`] for an unusable list.
pub fn webhook_client_config(ca_pem: &str) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    if ca_pem.trim().is_empty() {
        return public_client_config("");
    }
    let inner = WebPkiServerVerifier::builder_with_provider(roots(ca_pem)?, provider())
        .build()
        .map_err(|error| TlsError::Pem {
            what: "the CA bundle",
            reason: error.to_string(),
        })?;
    let verifier = Listed {
        inner,
        listed: certificates(ca_pem, "the CA bundle")?,
    };
    let mut config = rustls::ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(TlsError::Setup)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// Returns the configuration of connections to an aggregated API server, which present a certificate. Unless `is_verified`, every
/// server is accepted.
///
/// # Errors
/// As [`webhook_client_config`].
pub fn aggregated_client_config(
    ca_pem: &str,
    is_verified: bool,
    source: Arc<CertificateSource>,
) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    let mut config = if is_verified {
        (*webhook_client_config(ca_pem)?).clone()
    } else {
        let mut config = rustls::ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Setup)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(Unverified))
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config
    };
    config.client_auth_cert_resolver = source;
    Ok(Arc::new(config))
}

/// Accepts every certificate, for users who ask for that.
#[derive(Debug)]
struct Unverified;

impl ServerCertVerifier for Unverified {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!();
}

/// Explains why a connection failed, in Kubernetes' words if the certificate is the reason: people search for them.
pub fn failure_of_tls(error: &io::Error) -> String {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    let x509 = match cause {
        // The signature is bad if another authority has the same name.
        Some(rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature)) => {
            "certificate signed by unknown authority".to_owned()
        }
        Some(rustls::Error::InvalidCertificate(error)) => error.to_string(),
        _ => return error.to_string(),
    };
    format!("tls: failed to verify certificate: x509: {x509}")
}

/// Verifies a certificate as usual, or that it is listed itself.
#[derive(Debug)]
struct Listed {
    inner: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl Listed {
    /// Returns true if the certificate is listed, valid now, and has the name.
    fn has(&self, certificate: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> bool {
        let is_valid = |(_, parsed): (_, X509Certificate<'_>)| {
            let seconds = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
            let validity = parsed.validity();
            (validity.not_before.timestamp()..=validity.not_after.timestamp()).contains(&seconds)
        };
        self.listed.iter().any(|listed| listed == certificate)
            && X509Certificate::from_der(certificate).is_ok_and(is_valid)
            && ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, name).is_ok())
    }
}

impl ServerCertVerifier for Listed {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let intermediates = first_of(intermediates, WEBHOOK_INTERMEDIATES_MAX);
        let verified = self
            .inner
            .verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now);
        match verified {
            Err(_) if self.has(end_entity, server_name, now) => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    verify_signatures!();
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    fn own_certificate(names: &[&str]) -> (CertificateDer<'static>, String) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        let made = params.self_signed(&key).expect("a certificate");
        (made.der().clone(), made.pem())
    }

    #[test]
    fn a_webhooks_own_certificate_can_be_listed_for_its_names_and_time() {
        let (certificate, pem) = own_certificate(&["hook.shop.svc"]);
        let (other, _) = own_certificate(&["hook.shop.svc"]);
        let verifier = Listed {
            inner: WebPkiServerVerifier::builder_with_provider(roots(&pem).expect("roots"), provider())
                .build()
                .expect("a verifier"),
            listed: vec![certificate.clone()],
        };
        // Made by rcgen to be valid from 1975 to 4096.
        let [now, long_ago] =
            [1_800_000_000, 1].map(|seconds| UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds)));
        for (certificate, name, time, is_good) in [
            (&certificate, "hook.shop.svc", now, true),
            (&certificate, "other.shop.svc", now, false),
            (&certificate, "hook.shop.svc", long_ago, false),
            (&other, "hook.shop.svc", now, false),
        ] {
            let name = ServerName::try_from(name).expect("a name");
            let verified = verifier.verify_server_cert(certificate, &[], &name, &[], time);
            assert_eq!(verified.is_ok(), is_good, "{name:?} {time:?}");
        }
    }

    #[test]
    fn an_unusable_list_is_refused() {
        assert!(webhook_client_config("no PEM").is_err());
        let (_, pem) = own_certificate(&["a"]);
        assert!(webhook_client_config(&pem).is_ok());
    }
}
