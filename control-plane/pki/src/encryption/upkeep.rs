//! Work of the leader on encrypted data: encrypts existing Secrets with the newest key, and removes old keys.

use std::{convert::Infallible, sync::Arc};

use tokio::sync::watch;
use trireme_base::limits::{DATA_KEY_RETRY_PAUSE, OLD_DATA_KEY_CHECK_PERIOD};
use trireme_kv::{
    Compare, CompareResult, CompareTarget, Consistency, KeyRange, KeyValue, KvError, Leadership, Op, RangePages,
    RangeRequest, Revision, Txn,
};

use super::{
    DataKeys, Recovery,
    data_key::{DataKey, key_id_of},
    data_keys::{DATA_KEYS_PREFIX, Listed, is_newest},
    encrypted_kv::SECRETS,
};

/// Runs while the store runs, and works while this server leads.
pub async fn run(keys: Arc<DataKeys>, recovery: Arc<Recovery>, mut leadership: watch::Receiver<Option<Leadership>>) {
    loop {
        let present = *leadership.borrow_and_update();
        let work = async {
            match present {
                Some(leadership) => lead(&keys, &recovery, leadership).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            changed = leadership.changed() => if changed.is_err() { return },
            never = work => match never {}
        }
    }
}

async fn lead(keys: &DataKeys, recovery: &Recovery, leadership: Leadership) -> Infallible {
    let mut newest = keys.newest();
    loop {
        newest.borrow_and_update();
        let encrypted = async {
            recovery.ensure().await?;
            keys.encrypt_all(leadership).await
        };
        let done = match encrypted.await {
            Ok(done) => done,
            Err(error) => {
                tracing::warn!(%error, "cannot encrypt all Secrets with the newest key; trying again");
                tokio::time::sleep(DATA_KEY_RETRY_PAUSE).await;
                continue;
            }
        };
        loop {
            tokio::select! {
                // The sender is in `keys`, so it is never gone.
                _ = newest.changed() => break,
                () = tokio::time::sleep(OLD_DATA_KEY_CHECK_PERIOD) => {}
            }
            if let Some(done) = &done
                && let Err(error) = keys.remove_old(done, leadership).await
            {
                tracing::warn!(%error, "cannot remove old encryption keys; trying again");
            }
        }
    }
}

/// Result of encrypting all Secrets.
pub(super) struct Encrypted {
    key: Listed,
    /// Revision from which on all readable Secrets are encrypted with this key.
    revision: Revision,
    /// Number of Secrets that cannot be decrypted.
    pub(super) unreadable: usize,
}

impl DataKeys {
    /// Encrypts all Secrets with the newest key that are not yet. `None` if the cluster has neither Secrets nor keys.
    pub(super) async fn encrypt_all(&self, leadership: Leadership) -> Result<Option<Encrypted>, KvError> {
        self.read(Consistency::Linearizable).await?;
        if self.current().listed.is_empty() && !self.has_keys(SECRETS, 0).await? {
            return Ok(None);
        }
        let (key, listed) = self.active().await?;
        let mut done = Encrypted {
            key: listed,
            revision: 0,
            unreadable: 0,
        };
        let mut changed = 0;
        let mut pages = RangePages::new(&*self.kv, KeyRange::prefix(SECRETS), Consistency::Linearizable);
        while let Some(page) = pages.next().await? {
            for mut kv in page {
                if key_id_of(&kv.value) == Some(done.key.id.as_str()) {
                    continue;
                }
                let unknown = self.unknown([&kv.value].into_iter());
                if !unknown.is_empty() {
                    self.search(unknown, Consistency::Linearizable).await?;
                }
                self.current().decrypt(&mut kv);
                if key_id_of(&kv.value).is_some() {
                    done.unreadable += 1;
                    continue;
                }
                self.encrypt_again(&kv, (&*key, &done.key), leadership).await?;
                changed += 1;
            }
        }
        done.revision = self.kv.applied_revision().max(pages.revision());
        if changed > 0 {
            tracing::info!(
                key = done.key.id,
                secrets = changed,
                "encrypted all Secrets with the newest key"
            );
        }
        Ok(Some(done))
    }

    /// Replaces a value by itself with another encryption. If it has changed meanwhile, that write used the newest key.
    async fn encrypt_again(
        &self,
        plain: &KeyValue,
        (key, listed): (&DataKey, &Listed),
        leadership: Leadership,
    ) -> Result<(), KvError> {
        let unchanged = Compare {
            range: KeyRange::key(plain.key.clone()),
            result: CompareResult::Equal,
            target: CompareTarget::ModRevision(plain.mod_revision),
        };
        let put = Op::Put {
            key: plain.key.clone(),
            value: key.encrypt(&plain.key, &plain.value, self.environment.bytes()),
            lease: 0,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: true,
        };
        let txn = Txn {
            compares: vec![unchanged, is_newest(listed)],
            success: vec![put],
            failure: Vec::new(),
        };
        self.kv.txn(txn, Some(leadership)).await.map(drop)
    }

    /// Removes the older keys, once no readable revision contains a value of theirs.
    pub(super) async fn remove_old(&self, done: &Encrypted, leadership: Leadership) -> Result<(), KvError> {
        let ring = self.current();
        let old = ring.listed.iter().filter(|key| key.revision < done.key.revision);
        let old: Vec<Op> = old
            .map(|key| Op::Delete {
                range: KeyRange::key(format!("{DATA_KEYS_PREFIX}{}", key.id)),
                prev_kv: false,
            })
            .collect();
        if old.is_empty() || done.unreadable > 0 || self.is_readable(done.revision).await? {
            return Ok(());
        }
        let removed = old.len();
        let txn = Txn {
            compares: vec![is_newest(&done.key)],
            success: old,
            failure: Vec::new(),
        };
        if self.kv.txn(txn, Some(leadership)).await?.succeeded {
            tracing::info!(keys = removed, "removed old encryption keys");
        }
        Ok(())
    }

    async fn is_readable(&self, revision: Revision) -> Result<bool, KvError> {
        match self.has_keys(DATA_KEYS_PREFIX, revision).await {
            Ok(_) => Ok(true),
            Err(KvError::Compacted { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Returns true if the store has keys with this prefix at a revision; 0 for the latest one.
    async fn has_keys(&self, prefix: &'static str, revision: Revision) -> Result<bool, KvError> {
        let request = RangeRequest {
            revision,
            limit: 1,
            keys_only: true,
            ..RangeRequest::latest(KeyRange::prefix(prefix))
        };
        let response = self.kv.range(request, Consistency::Serializable).await?;
        Ok(!response.kvs.is_empty())
    }
}
