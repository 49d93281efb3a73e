//! The cluster's certificate authority, and a second one while it is replaced.
//!
//! A replacement has [steps](RotationStep). Each begins when all servers have taken the one before it, so two servers are never
//! more than one step apart, and always trust each other. A server keeps the replacement in a file beside its authority, because it
//! needs both to reach the others when it starts.

use std::{path::Path, sync::Arc};

use rustls_pki_types::CertificateDer;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use trireme_client::token::CaDigest;

use super::{CertificateAuthority, PkiError, TlsError, TrustedRoots, files};

/// File with a replacement that is under way.
const ROTATION_FILE: &str = "rotation.json";

/// Step of a replacement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RotationStep {
    /// Both authorities are trusted.
    Trust = 1,
    /// The new one signs the certificates of clients. Servers still present those of the old one, because some clients trust only
    /// that.
    Issue = 2,
    /// Servers present certificates of the new one.
    Present = 3,
    /// Only the new one is trusted.
    Done = 4,
}

impl RotationStep {
    /// Returns the step with this number.
    #[must_use]
    pub fn of_number(number: u32) -> Option<Self> {
        [Self::Trust, Self::Issue, Self::Present, Self::Done]
            .into_iter()
            .find(|step| *step as u32 == number)
    }

    /// Returns the number, by which servers tell each other the step.
    #[must_use]
    pub fn number(self) -> u32 {
        self as u32
    }
}

/// A replacement that is under way.
#[derive(Debug, Clone)]
pub struct Rotation {
    /// Step.
    pub step: RotationStep,
    /// The authority that is replaced.
    pub old: Arc<CertificateAuthority>,
    /// The authority that takes its place.
    pub new: Arc<CertificateAuthority>,
}

/// The file.
#[derive(Serialize, Deserialize)]
struct StoredRotation {
    step: RotationStep,
    /// Certificate and key, PEM.
    old: [String; 2],
    new: [String; 2],
}

impl Rotation {
    /// Reads the replacement in `directory`. Finishes one whose last step a crash has interrupted.
    ///
    /// # Errors
    /// [`PkiError`] if the file is damaged or cannot be read.
    pub fn load(directory: &Path) -> Result<Option<Self>, PkiError> {
        let path = directory.join(ROTATION_FILE);
        if !path.exists() {
            return Ok(None);
        }
        let stored: StoredRotation =
            serde_json::from_str(&files::read_text(&path)?).map_err(|error| PkiError::Parse {
                what: path.display().to_string(),
                reason: error.to_string(),
            })?;
        let [old, new] =
            [&stored.old, &stored.new].map(|[certificate, key]| CertificateAuthority::from_pem(certificate, key));
        let rotation = Self {
            step: stored.step,
            old: Arc::new(old?),
            new: Arc::new(new?),
        };
        if rotation.step < RotationStep::Done {
            return Ok(Some(rotation));
        }
        rotation.finish(directory)?;
        Ok(None)
    }

    /// Returns true if `directory` has an unfinished replacement.
    pub fn is_in(directory: &Path) -> bool {
        directory.join(ROTATION_FILE).exists()
    }

    /// Returns true if it replaces the authority with this digest, or has done so.
    #[must_use]
    pub fn concerns(&self, authority: CaDigest) -> bool {
        [self.old.digest(), self.new.digest()].contains(&authority)
    }

    /// Writes the replacement beside the authority.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save(&self, directory: &Path) -> Result<(), PkiError> {
        let texts =
            |authority: &CertificateAuthority| [authority.certificate_pem().to_owned(), authority.key_pem().to_owned()];
        let stored = StoredRotation {
            step: self.step,
            old: texts(&self.old),
            new: texts(&self.new),
        };
        let text = serde_json::to_string(&stored).map_err(|error| PkiError::Parse {
            what: ROTATION_FILE.to_owned(),
            reason: error.to_string(),
        })?;
        files::write_private(&directory.join(ROTATION_FILE), text.as_bytes())?;
        if self.step == RotationStep::Done {
            self.finish(directory)?;
        }
        Ok(())
    }

    /// Puts the new authority in the place of the old one. Can be repeated.
    fn finish(&self, directory: &Path) -> Result<(), PkiError> {
        self.new.save(directory)?;
        files::remove(&directory.join(ROTATION_FILE))
    }
}

/// The authorities of a running server.
pub struct Authorities {
    present: watch::Sender<Arc<Present>>,
    roots: Arc<TrustedRoots>,
}

/// State of the authorities.
#[derive(Debug)]
pub struct Present {
    /// Signs the certificates of clients.
    pub issuer: Arc<CertificateAuthority>,
    /// Signs the certificates that servers present, and is named in join tokens.
    pub presented: Arc<CertificateAuthority>,
    /// Certificates of all trusted authorities, PEM. That of the issuer is the first.
    pub trusted_pem: String,
    /// Step of a replacement, with the digest of the new authority.
    pub rotation: Option<(RotationStep, CaDigest)>,
    trusted: Vec<Arc<CertificateAuthority>>,
}

impl Present {
    /// Returns the state of a server with this authority, and perhaps a replacement that is under way.
    #[must_use]
    pub fn of(authority: &Arc<CertificateAuthority>, rotation: Option<&Rotation>) -> Self {
        let is_under_way =
            |rotation: &&Rotation| rotation.step < RotationStep::Done && rotation.concerns(authority.digest());
        let Some(rotation) = rotation.filter(is_under_way) else {
            return Self {
                issuer: authority.clone(),
                presented: authority.clone(),
                trusted_pem: authority.certificate_pem().to_owned(),
                rotation: None,
                trusted: vec![authority.clone()],
            };
        };
        let Rotation { step, old, new } = rotation;
        let issuer = if *step < RotationStep::Issue { old } else { new };
        let presented = if *step < RotationStep::Present { old } else { new };
        let other = if *step < RotationStep::Issue { new } else { old };
        Self {
            issuer: issuer.clone(),
            presented: presented.clone(),
            trusted_pem: format!("{}{}", issuer.certificate_pem(), other.certificate_pem()),
            rotation: Some((*step, new.digest())),
            trusted: vec![issuer.clone(), other.clone()],
        }
    }

    /// Returns true if certificates of the authority with this digest are accepted.
    #[must_use]
    pub fn trusts(&self, digest: CaDigest) -> bool {
        self.trusted.iter().any(|authority| authority.digest() == digest)
    }

    /// Returns all trusted authorities. The issuer is the first.
    #[must_use]
    pub fn all(&self) -> &[Arc<CertificateAuthority>] {
        &self.trusted
    }
}

impl Authorities {
    /// Creates them for a server with this authority, and perhaps a replacement that is under way.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate.
    pub fn new(authority: &Arc<CertificateAuthority>, rotation: Option<&Rotation>) -> Result<Arc<Self>, TlsError> {
        let present = Present::of(authority, rotation);
        Ok(Arc::new(Self {
            roots: TrustedRoots::new(&present.trusted_pem)?,
            present: watch::Sender::new(Arc::new(present)),
        }))
    }

    /// Returns the present state.
    #[must_use]
    pub fn present(&self) -> Arc<Present> {
        self.present.borrow().clone()
    }

    /// Returns the authority that signs the certificates of clients.
    #[must_use]
    pub fn issuer(&self) -> Arc<CertificateAuthority> {
        self.present().issuer.clone()
    }

    /// Returns the authorities that connections accept.
    #[must_use]
    pub fn roots(&self) -> &Arc<TrustedRoots> {
        &self.roots
    }

    /// Returns a receiver for changes.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Present>> {
        self.present.subscribe()
    }

    /// Takes a step of a replacement. `None` stands for the end: then only `authority` is trusted.
    ///
    /// # Errors
    /// [`TlsError`] for an unusable certificate.
    pub fn follow(&self, authority: &Arc<CertificateAuthority>, rotation: Option<&Rotation>) -> Result<(), TlsError> {
        let present = Present::of(authority, rotation);
        self.roots.replace(&present.trusted_pem)?;
        self.present.send_replace(Arc::new(present));
        Ok(())
    }

    /// Returns the step that this server has taken, with the digest of the new authority. `presented` is the certificate of the
    /// authority that signed the server's own.
    #[must_use]
    pub fn taken(&self, presented: Option<&CertificateDer<'_>>) -> Option<(RotationStep, CaDigest)> {
        let present = self.present();
        let (step, new) = present.rotation?;
        let is_presented = presented.is_some_and(|der| CaDigest::of_der(der) == present.presented.digest());
        // The certificate is replaced after the step.
        let taken = if is_presented {
            step
        } else {
            RotationStep::Issue.min(step)
        };
        Some((taken, new))
    }
}

impl std::fmt::Debug for Authorities {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_tuple("Authorities").field(&self.present()).finish()
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    fn create(name: &str) -> Arc<CertificateAuthority> {
        let now = Timestamp::from_second(1_800_000_000).expect("in range");
        Arc::new(CertificateAuthority::create(name, now).expect("CA"))
    }

    #[test]
    fn two_servers_one_step_apart_accept_each_other() {
        let (old, new) = (create("a"), create("b"));
        let at = |step: Option<RotationStep>, authority: &Arc<CertificateAuthority>| {
            let rotation = step.map(|step| Rotation {
                step,
                old: old.clone(),
                new: new.clone(),
            });
            Authorities::new(authority, rotation.as_ref())
                .expect("authorities")
                .present()
        };
        let steps = [
            at(None, &old),
            at(Some(RotationStep::Trust), &old),
            at(Some(RotationStep::Issue), &old),
            at(Some(RotationStep::Present), &old),
            at(None, &new),
        ];
        for pair in steps.windows(2) {
            for (one, other) in [(&pair[0], &pair[1]), (&pair[1], &pair[0])] {
                assert!(one.trusts(other.presented.digest()), "{:?}", one.rotation);
                assert!(one.trusts(other.issuer.digest()), "{:?}", one.rotation);
            }
        }
        assert_eq!(steps[2].issuer.digest(), new.digest());
        assert_eq!(steps[2].presented.digest(), old.digest());
        assert!(steps[2].trusted_pem.starts_with(new.certificate_pem()));
        assert!(!steps[4].trusts(old.digest()));
        // A replacement of other authorities, as in a restored backup, has no effect.
        assert!(at(Some(RotationStep::Issue), &create("c")).rotation.is_none());
    }

    #[test]
    fn the_last_step_survives_a_crash() {
        let directory = tempfile::tempdir().expect("directory");
        let path = directory.path().join("pki");
        let (old, new) = (create("a"), create("b"));
        old.save(&path).expect("saved");
        let digest = || CertificateAuthority::load(&path).expect("loaded").digest();
        let mut rotation = Rotation {
            step: RotationStep::Present,
            old: old.clone(),
            new: new.clone(),
        };
        rotation.save(&path).expect("saved");
        assert_eq!(digest(), old.digest());
        assert_eq!(
            Rotation::load(&path).expect("read").expect("there").step,
            RotationStep::Present
        );
        // The server ended after it had written the file, and before it replaced the authority.
        let text = files::read_text(&path.join(ROTATION_FILE)).expect("read");
        let text = text.replace("\"Present\"", "\"Done\"");
        files::write_private(&path.join(ROTATION_FILE), text.as_bytes()).expect("written");
        assert!(Rotation::load(&path).expect("finished").is_none());
        assert_eq!(digest(), new.digest());
        old.save(&path).expect("saved");
        rotation.step = RotationStep::Done;
        rotation.save(&path).expect("saved");
        assert_eq!(digest(), new.digest());
        assert!(Rotation::load(&path).expect("read").is_none());
    }
}
