//! Keeps the administrator's kubeconfig in the data directory up to date: server addresses and certificate.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use rustls_pki_types::{CertificateDer, pem::PemObject};
use trireme_base::environment::Environment;
use trireme_client::{Kubeconfig, KubeconfigError};
use trireme_pki::{Authorities, CaDigest, Profile, renewal_due};

use super::directory::{ServerDirectory, ServerDirectoryError};

/// The kubeconfig file, and the keys to renew its certificate.
pub(super) struct AdminAccess {
    /// Locked while the file is updated.
    path: Mutex<PathBuf>,
    authorities: Arc<Authorities>,
    environment: Environment,
}

impl AdminAccess {
    pub(super) fn new(server_dir: &ServerDirectory, authorities: Arc<Authorities>, environment: Environment) -> Self {
        Self {
            path: Mutex::new(server_dir.kubeconfig_path()),
            authorities,
            environment,
        }
    }

    /// Replaces the server addresses in the file.
    ///
    /// # Errors
    /// [`KubeconfigError`] if the file cannot be read or written.
    pub(super) fn set_servers(&self, servers: &[String]) -> Result<(), KubeconfigError> {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        update_kubeconfig(&path, servers)
    }

    /// Renews the certificate in the file if it is due, or if the authority is replaced. Returns true if it did. A removed file
    /// is not created again, and access to another cluster is not changed.
    ///
    /// # Errors
    /// [`ServerDirectoryError`] if the file cannot be read or written.
    pub(super) fn renew_if_due(&self) -> Result<bool, ServerDirectoryError> {
        let path = self.path.lock().unwrap_or_else(PoisonError::into_inner);
        if !path.exists() {
            return Ok(false);
        }
        let mut kubeconfig = Kubeconfig::read(&path)?;
        let access = kubeconfig.access(None, path.parent().unwrap_or(Path::new(".")))?;
        let now = self.environment.timestamp();
        let Some(identity) = access.config.identity else {
            return Ok(false);
        };
        let authorities = self.authorities.present();
        let known = CertificateDer::pem_slice_iter(access.config.ca_pem.as_bytes());
        let mut known = known.flatten().map(|der| CaDigest::of_der(&der));
        let is_own = known.any(|digest| authorities.trusts(digest));
        let is_current = access.config.ca_pem == authorities.trusted_pem;
        if !is_own || (is_current && !renewal_due(&identity.cert_pem, &authorities.issuer, now)?) {
            return Ok(false);
        }
        let issued = authorities
            .issuer
            .issue_with_key(&Profile::admin(), self.environment.bytes(), now)?;
        kubeconfig.set_authorities(&authorities.trusted_pem)?;
        kubeconfig.set_identity(&issued.into())?;
        kubeconfig.write(&path)?;
        Ok(true)
    }
}

/// Replaces the server addresses in a kubeconfig.
///
/// # Errors
/// [`KubeconfigError`] if the file cannot be read or written.
pub(super) fn update_kubeconfig(path: &Path, servers: &[String]) -> Result<(), KubeconfigError> {
    let mut kubeconfig = Kubeconfig::read(path)?;
    kubeconfig.set_servers(servers)?;
    kubeconfig.write(path)
}

/// Creates an administrator's kubeconfig from a server's data directory. The server may be running, and the old
/// certificate may have expired.
///
/// # Errors
/// [`ServerDirectoryError`] if the directory contains no server, or if its keys cannot be read.
pub fn new_admin_kubeconfig(data_dir: &Path) -> Result<Kubeconfig, ServerDirectoryError> {
    ServerDirectory::open(data_dir)?.new_admin_kubeconfig(&Environment::system())
}
