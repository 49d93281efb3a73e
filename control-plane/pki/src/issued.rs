//! Record of the certificates that were issued to people. Servers and nodes are asked for theirs instead.

use std::sync::Arc;

use prost::Message;
use trireme_base::{environment::Environment, limits::EXPIRED_CERTIFICATES_REMOVED};
use trireme_kv::{Consistency, KeyRange, Kv, KvError, Op, RangePages, Txn};

const PREFIX: &str = "/trireme/issued-certificates/";

/// A certificate of a person.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IssuedCertificate {
    /// Name of the person.
    #[prost(string, tag = "1")]
    pub holder: String,
    /// Expiry, in seconds since 1970.
    #[prost(int64, tag = "2")]
    pub expires_at_seconds: i64,
    /// True if it gives all permissions.
    #[prost(bool, tag = "3")]
    pub is_admin: bool,
    /// Name of the authority that signed it; empty if an older version recorded it.
    #[prost(string, tag = "4")]
    pub issuer: String,
}

/// The record, which the store contains.
pub struct IssuedCertificates {
    kv: Arc<dyn Kv>,
    environment: Environment,
}

impl IssuedCertificates {
    /// Uses the record in `kv`.
    #[must_use]
    pub fn new(kv: Arc<dyn Kv>, environment: Environment) -> Self {
        Self { kv, environment }
    }

    /// Adds a certificate, and removes some that have expired.
    pub async fn add(&self, certificate: &IssuedCertificate) -> Result<(), KvError> {
        let now = self.environment.timestamp().as_second();
        let expired = self
            .read()
            .await?
            .into_iter()
            .filter(|(_, old)| old.expires_at_seconds <= now);
        let remove = |(key, _)| Op::Delete {
            range: KeyRange::key(key),
            prev_kv: false,
        };
        let mut changes: Vec<Op> = expired.take(EXPIRED_CERTIFICATES_REMOVED).map(remove).collect();
        let id = hex::encode(self.environment.bytes::<8>());
        changes.push(Op::put(format!("{PREFIX}{id}"), certificate.encode_to_vec()));
        let txn = Txn {
            success: changes,
            ..Txn::default()
        };
        self.kv.txn(txn, None).await.map(drop)
    }

    /// Returns the certificates that are still valid.
    pub async fn list(&self) -> Result<Vec<IssuedCertificate>, KvError> {
        let now = self.environment.timestamp().as_second();
        let all = self.read().await?.into_iter().map(|(_, certificate)| certificate);
        Ok(all.filter(|certificate| certificate.expires_at_seconds > now).collect())
    }

    async fn read(&self) -> Result<Vec<(bytes::Bytes, IssuedCertificate)>, KvError> {
        let mut found = Vec::new();
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(PREFIX), Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            let decoded = |kv: trireme_kv::KeyValue| {
                let certificate = IssuedCertificate::decode(kv.value).ok()?;
                Some((kv.key, certificate))
            };
            found.extend(page.into_iter().filter_map(decoded));
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering;

    use trireme_base::environment::testing::{START_SECONDS, manual};
    use trireme_engine::local::LocalKv;

    use super::*;

    #[tokio::test]
    async fn expired_certificates_are_forgotten() {
        let (clock, environment) = manual();
        let issued = IssuedCertificates::new(Arc::new(LocalKv::new()), environment);
        let certificate = |holder: &str, seconds| IssuedCertificate {
            holder: holder.to_owned(),
            expires_at_seconds: START_SECONDS + seconds,
            is_admin: false,
            issuer: String::new(),
        };
        let (ann, bob) = (certificate("ann", 10), certificate("bob", 100));
        issued.add(&ann).await.expect("added");
        assert_eq!(issued.list().await.expect("listed"), [ann]);
        clock.0.store(START_SECONDS + 10, Ordering::SeqCst);
        assert_eq!(issued.list().await.expect("listed"), []);
        issued.add(&bob).await.expect("added");
        assert_eq!(issued.read().await.expect("read").len(), 1);
        assert_eq!(issued.list().await.expect("listed"), [bob]);
    }
}
