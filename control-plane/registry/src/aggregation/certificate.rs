//! The certificate by which this server names users to aggregated API servers.

use std::sync::{Arc, Mutex, PoisonError};

use trireme_base::environment::Environment;
use trireme_pki::{Authorities, CaDigest, CertificateSource, Profile, renewal_due};

/// Issues the certificate, again and again. It is never stored.
pub(super) struct FrontProxyCertificate {
    authorities: Arc<Authorities>,
    environment: Environment,
    issued: Mutex<Option<Issued>>,
}

struct Issued {
    source: Arc<CertificateSource>,
    issuer: CaDigest,
    certificate_pem: String,
}

impl FrontProxyCertificate {
    pub(super) fn new(authorities: Arc<Authorities>, environment: Environment) -> Self {
        Self {
            authorities,
            environment,
            issued: Mutex::default(),
        }
    }

    /// Returns a certificate of the present authority that is valid for a while.
    ///
    /// # Errors
    /// The reason why none can be issued.
    pub(super) fn current(&self) -> Result<Arc<CertificateSource>, String> {
        let (authority, now) = (self.authorities.issuer(), self.environment.timestamp());
        let mut issued = self.issued.lock().unwrap_or_else(PoisonError::into_inner);
        let is_good = |issued: &&Issued| {
            issued.issuer == authority.digest()
                && !renewal_due(&issued.certificate_pem, &authority, now).unwrap_or(true)
        };
        if let Some(issued) = issued.as_ref().filter(is_good) {
            return Ok(issued.source.clone());
        }
        let made = authority
            .issue_with_key(&Profile::front_proxy(), self.environment.bytes(), now)
            .map_err(|error| error.to_string())?;
        let source = CertificateSource::new(&made.certificate_pem, &made.key_pem).map_err(|error| error.to_string())?;
        *issued = Some(Issued {
            source: source.clone(),
            issuer: authority.digest(),
            certificate_pem: made.certificate_pem,
        });
        Ok(source)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use trireme_base::{environment::testing, limits::FRONT_PROXY_VALIDITY};
    use trireme_kinds::facts::certificates::FRONT_PROXY;
    use trireme_pki::{CertificateAuthority, details_of};

    use super::*;

    #[test]
    fn a_certificate_is_issued_before_the_last_one_expires_and_by_a_new_authority() {
        let (clock, environment) = testing::manual();
        let authority = || {
            let authority = CertificateAuthority::create("test", environment.timestamp());
            Arc::new(authority.expect("an authority"))
        };
        let authorities = Authorities::new(&authority(), None).expect("authorities");
        let certificate = FrontProxyCertificate::new(authorities.clone(), environment.clone());
        let current = || certificate.current().expect("issued").certificate();
        let first = current();
        assert_eq!(current(), first);
        let holder = details_of(&first).map(|details| details.holder);
        assert_eq!(holder.as_deref(), Some(FRONT_PROXY));
        let validity = i64::try_from(FRONT_PROXY_VALIDITY.as_secs()).expect("a small number");
        clock.0.fetch_add(validity - 1, Ordering::SeqCst);
        let second = current();
        assert_ne!(second, first);
        authorities.follow(&authority(), None).expect("followed");
        assert_ne!(current(), second);
    }
}
