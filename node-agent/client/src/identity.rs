//! Stores and renews the node's certificate and key.

use super::connection::{Cluster, Credentials};
use std::io;
use std::path::{Path, PathBuf};
use trireme_client::Identity;
use trireme_node_base::limits;
use trireme_node_base::paths::{Layout, make_private_directory, replace_file};
use trireme_node_base::time::{Moment, wall_now};
use x509_parser::pem::parse_x509_pem;

const SECRET_MODE: u32 = 0o600;
const IDENTITY_FILE: &str = "node.pem";
const CA_FILE: &str = "ca.pem";
/// Authorities at the time of the join. They are not trusted; `trireme install` recognizes the join token by them.
const JOINED_CA_FILE: &str = "joined-ca.pem";
const SERVERS_FILE: &str = "servers.json";
/// Length of the secret that identifies this installation, in random bytes.
const INSTALLATION_BYTES: usize = 24;
/// A certificate is renewed when less than one in this many parts of its lifetime is left.
const RENEWAL_PART: u32 = 3;

/// Directory with certificate, key and servers.
#[derive(Clone, Debug)]
pub struct IdentityStore {
    directory: PathBuf,
    /// Outside the directory, so that an agent stays the same installation if its certificate is removed and it joins
    /// again.
    installation: PathBuf,
}

/// Validity of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// X.509 `notBefore`.
    pub from: Moment,
    /// X.509 `notAfter`.
    pub until: Moment,
}

impl Validity {
    /// Reads the validity of the first certificate in a PEM text.
    pub fn of(pem: &str) -> Option<Self> {
        let (_, pem) = parse_x509_pem(pem.as_bytes()).ok()?;
        let certificate = pem.parse_x509().ok()?;
        let validity = certificate.validity();
        Some(Self {
            from: Moment::from_seconds(validity.not_before.timestamp()),
            until: Moment::from_seconds(validity.not_after.timestamp()),
        })
    }

    /// True if the certificate has expired at `now`.
    pub fn has_ended(self, now: Moment) -> bool {
        now >= self.until
    }

    /// Returns true if less than a third of the lifetime is left.
    pub fn is_due(self, now: Moment) -> bool {
        self.until.since(now) < self.until.since(self.from) / RENEWAL_PART
    }
}

impl IdentityStore {
    /// Opens the store, and creates its private directory if needed.
    pub fn open(layout: &Layout) -> io::Result<Self> {
        let directory = layout.identity();
        make_private_directory(&directory)?;
        Ok(Self {
            directory,
            installation: layout.installation(),
        })
    }

    /// Loads the stored identity. Returns `None` before the first join.
    pub fn load(&self) -> io::Result<Option<Credentials>> {
        let read = |file: &str| match std::fs::read_to_string(self.directory.join(file)) {
            Ok(text) => Ok(Some(text)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        let (Some(identity), Some(ca_pem)) = (read(IDENTITY_FILE)?, read(CA_FILE)?) else {
            return Ok(None);
        };
        // Without a readable list, the agent starts with the addresses from `--join`.
        let servers = read(SERVERS_FILE)?
            .and_then(|text| serde_json::from_str(&text).ok())
            .unwrap_or_default();
        let Some(identity) = split_identity(&identity) else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the stored certificate is damaged",
            ));
        };
        Ok(Some(Credentials {
            identity,
            ca_pem,
            servers,
        }))
    }

    /// Returns the secret of this installation. It is created once and stored before its first use, so that a join can
    /// be repeated if its response was lost.
    pub fn installation(&self) -> io::Result<String> {
        match std::fs::read_to_string(&self.installation) {
            Ok(secret) if !secret.is_empty() => return Ok(secret),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(_) | Err(_) => {}
        }
        let secret = hex::encode(rand::random::<[u8; INSTALLATION_BYTES]>());
        replace_file(&self.installation, secret.as_bytes(), SECRET_MODE)?;
        Ok(secret)
    }

    /// Writes the CA certificates, the server addresses, and last the certificate and key.
    pub fn save(&self, credentials: &Credentials) -> io::Result<()> {
        self.write(JOINED_CA_FILE, credentials.ca_pem.as_bytes())?;
        self.save_authorities(&credentials.ca_pem)?;
        self.save_servers(&credentials.servers)?;
        self.save_identity(&credentials.identity)
    }

    /// Stores a renewed certificate, and then the authorities. An agent with the cluster's present authorities requests no
    /// certificate, so they must not be on disk before it.
    pub(crate) fn save_renewed(&self, identity: &Identity, ca_pem: &str) -> io::Result<()> {
        // Earlier versions joined without this file.
        if !self.directory.join(JOINED_CA_FILE).exists()
            && let Ok(former) = std::fs::read(self.directory.join(CA_FILE))
        {
            self.write(JOINED_CA_FILE, &former)?;
        }
        self.save_identity(identity)?;
        self.save_authorities(ca_pem)
    }

    fn save_authorities(&self, ca_pem: &str) -> io::Result<()> {
        self.write(CA_FILE, ca_pem.as_bytes())
    }

    /// Writes certificate and key into one file, so that they always match.
    pub(crate) fn save_identity(&self, identity: &Identity) -> io::Result<()> {
        let text = format!("{}\n{}", identity.cert_pem.trim_end(), identity.key_pem);
        self.write(IDENTITY_FILE, text.as_bytes())
    }

    pub(crate) fn save_servers(&self, servers: &[String]) -> io::Result<()> {
        self.write(SERVERS_FILE, &serde_json::to_vec(servers)?)
    }

    fn write(&self, file: &str, content: &[u8]) -> io::Result<()> {
        let path = self.directory.join(file);
        if std::fs::read(&path).is_ok_and(|present| present == content) {
            return Ok(());
        }
        replace_file(&path, content, SECRET_MODE)
    }
}

/// Returns the name under which the agent with this data directory has joined its cluster.
#[must_use]
pub fn joined_name(data_dir: &Path) -> Option<String> {
    let text = std::fs::read(Layout::new(data_dir.to_owned()).identity().join(IDENTITY_FILE)).ok()?;
    let (_, pem) = parse_x509_pem(&text).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let user = certificate.subject().iter_common_name().next()?.as_str().ok()?;
    user.strip_prefix("system:node:").map(str::to_owned)
}

/// Returns true if the agent with this data directory has a certificate that has expired. It needs a token to join again.
#[must_use]
pub fn has_expired(data_dir: &Path) -> bool {
    let text = std::fs::read_to_string(Layout::new(data_dir.to_owned()).identity().join(IDENTITY_FILE));
    let validity = text.ok().and_then(|text| Validity::of(&text));
    validity.is_some_and(|validity| validity.has_ended(wall_now()))
}

/// Splits the file. The key is its last block.
fn split_identity(text: &str) -> Option<Identity> {
    let at = text
        .match_indices("-----BEGIN")
        .find(|(at, _)| {
            text[*at..]
                .lines()
                .next()
                .is_some_and(|line| line.contains("PRIVATE KEY"))
        })?
        .0;
    let (cert_pem, key_pem) = text.split_at(at);
    (!cert_pem.trim().is_empty()).then(|| Identity {
        cert_pem: cert_pem.to_owned(),
        key_pem: key_pem.to_owned(),
    })
}

/// Renews the certificate before it expires, while the agent runs.
pub async fn renew_forever(cluster: Cluster) {
    loop {
        tokio::time::sleep(limits::CERTIFICATE_CHECK_PERIOD).await;
        let stored = cluster.store().and_then(|store| store.load().ok().flatten());
        let validity = stored.and_then(|stored| Validity::of(&stored.identity.cert_pem));
        if !validity.is_some_and(|validity| validity.is_due(wall_now())) {
            continue;
        }
        match cluster.renew().await {
            Ok(()) => {
                tracing::info!("the certificate was renewed");
                cluster.renewed.notify_one();
            }
            Err(error) => tracing::warn!(
                error = trireme_node_base::message::error_chain(&error),
                "the certificate was not renewed"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expired_certificate_is_told_from_a_valid_or_missing_one() {
        let directory = tempfile::tempdir().unwrap();
        assert!(!has_expired(directory.path()));
        let store = IdentityStore::open(&Layout::new(directory.path().to_owned())).unwrap();
        for (year, expected) in [(2001, true), (3001, false)] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 1, 1);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            store.write(IDENTITY_FILE, certificate.pem().as_bytes()).unwrap();
            assert_eq!(has_expired(directory.path()), expected);
        }
    }
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn renewal_is_due_in_the_last_third() {
        let validity = Validity {
            from: Moment::from_seconds(0),
            until: Moment::from_seconds(300),
        };
        let at = Moment::from_seconds;
        assert!(!validity.is_due(at(199)));
        assert!(!validity.is_due(at(200)));
        assert!(validity.is_due(at(201)));
        assert!(validity.has_ended(at(300)) && !validity.has_ended(at(299)));
    }

    #[test]
    fn an_identity_is_stored_privately_and_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(&Layout::new(directory.path().to_owned())).unwrap();
        assert!(store.load().unwrap().is_none());
        let installation = store.installation().unwrap();
        assert_eq!(store.installation().unwrap(), installation, "made once");
        assert_eq!(installation.len(), 2 * INSTALLATION_BYTES);
        let credentials = Credentials {
            identity: Identity {
                cert_pem: "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n".to_owned(),
                key_pem: "-----BEGIN PRIVATE KEY-----\nBB==\n-----END PRIVATE KEY-----\n".to_owned(),
            },
            ca_pem: "ca".to_owned(),
            servers: vec!["a:1".to_owned()],
        };
        store.save(&credentials).unwrap();
        let loaded = store.load().unwrap().unwrap();
        assert_eq!(loaded.identity.cert_pem, credentials.identity.cert_pem);
        assert_eq!(loaded.identity.key_pem, credentials.identity.key_pem);
        assert_eq!(loaded.servers, credentials.servers);
        let file = directory.path().join("identity").join(IDENTITY_FILE);
        assert_eq!(std::fs::metadata(file).unwrap().permissions().mode() & 0o777, 0o600);
        store.write(SERVERS_FILE, b"").unwrap();
        assert!(store.load().unwrap().unwrap().servers.is_empty());
    }

    #[test]
    fn new_authorities_are_not_stored_without_their_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(&Layout::new(directory.path().to_owned())).unwrap();
        store.save_authorities("old").unwrap();
        let identity = Identity {
            cert_pem: "certificate".to_owned(),
            key_pem: "key".to_owned(),
        };
        let authorities = || std::fs::read_to_string(store.directory.join(CA_FILE)).unwrap();
        let obstacle = store.directory.join(IDENTITY_FILE);
        std::fs::create_dir(&obstacle).unwrap();
        assert!(store.save_renewed(&identity, "new").is_err());
        assert_eq!(authorities(), "old");
        std::fs::remove_dir(&obstacle).unwrap();
        store.save_renewed(&identity, "new").unwrap();
        assert_eq!(authorities(), "new");
        store.save_renewed(&identity, "newer").unwrap();
        assert_eq!(std::fs::read(store.directory.join(JOINED_CA_FILE)).unwrap(), b"old");
    }

    #[test]
    fn the_certificate_has_the_name_of_the_node() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(joined_name(directory.path()), None);
        let mut params = rcgen::CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, "system:node:old-host");
        let key = rcgen::KeyPair::generate().unwrap();
        let identity = Identity {
            cert_pem: params.self_signed(&key).unwrap().pem(),
            key_pem: key.serialize_pem(),
        };
        let store = IdentityStore::open(&Layout::new(directory.path().to_owned())).unwrap();
        store.save_identity(&identity).unwrap();
        assert_eq!(joined_name(directory.path()).as_deref(), Some("old-host"));
    }
}
