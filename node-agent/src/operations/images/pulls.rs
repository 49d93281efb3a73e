//! Pulls images, each once for all pods of a namespace that wait for it with the same credentials.

use crate::operations::{OrderFailure, Permits, failure};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared, WeakShared};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use trireme_image::provider::CredentialProviders;
use trireme_image::pull_records::{PullRecords, Tried};
use trireme_image::{ImageInfo, RegistryCredentials};
use trireme_runtime::{Runtime, RuntimeError};

/// Beginning of a runtime's message if it cannot reach the registry, as the CRI defines it.
const REGISTRY_UNAVAILABLE: &str = "RegistryUnavailable";
/// Beginning of a runtime's message if an image has no valid signature.
const SIGNATURE_INVALID: &str = "SignatureValidationFailed";
/// Part of containerd's message if an image does not exist for the node's platform.
const NO_PLATFORM: &str = "no match for platform in manifest";

type Pulled = Result<Option<ImageInfo>, OrderFailure>;
type Running = Shared<BoxFuture<'static, Pulled>>;

/// A pull that pods can share.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct PullKey {
    /// A pull waits for a permit of its namespace, so other namespaces do not share it.
    namespace: String,
    image: String,
    secrets: Vec<(String, String)>,
}

/// State of the node's pulls. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Pulls {
    pub(crate) records: PullRecords,
    providers: Arc<CredentialProviders>,
    running: Arc<Mutex<BTreeMap<PullKey, WeakShared<BoxFuture<'static, Pulled>>>>>,
}

impl Pulls {
    pub(crate) fn new(records: PullRecords, providers: CredentialProviders) -> Self {
        Self {
            records,
            providers: Arc::new(providers),
            running: Arc::default(),
        }
    }

    /// Pulls an image, or waits for a pull that is running. `secrets` are tried in order, then the node's own credentials.
    pub(super) async fn pull(
        &self,
        runtime: &Arc<dyn Runtime>,
        permits: &Permits,
        namespace: &str,
        image: &str,
        secrets: &[&RegistryCredentials],
    ) -> Pulled {
        let key = PullKey {
            namespace: namespace.to_owned(),
            image: image.to_owned(),
            secrets: secrets
                .iter()
                .map(|known| (known.username.clone(), known.password.clone()))
                .collect(),
        };
        let pull = self.join(key, runtime, permits, secrets);
        pull.await
    }

    fn join(
        &self,
        key: PullKey,
        runtime: &Arc<dyn Runtime>,
        permits: &Permits,
        secrets: &[&RegistryCredentials],
    ) -> Running {
        // No code panics while it holds this lock.
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        running.retain(|_, pull| pull.upgrade().is_some_and(|pull| pull.peek().is_none()));
        if let Some(pull) = running.get(&key).and_then(WeakShared::upgrade) {
            return pull;
        }
        let pull = Pull {
            image: key.image.clone(),
            secrets: secrets.iter().map(|known| (*known).clone()).collect(),
            runtime: Arc::clone(runtime),
            records: self.records.clone(),
            providers: Arc::clone(&self.providers),
        };
        let pull = pull.run(permits.clone(), key.namespace.clone()).boxed().shared();
        // It ends when no pod waits for it any more.
        running.extend(pull.downgrade().map(|weak| (key, weak)));
        pull
    }
}

/// One pull.
struct Pull {
    image: String,
    secrets: Vec<RegistryCredentials>,
    runtime: Arc<dyn Runtime>,
    records: PullRecords,
    providers: Arc<CredentialProviders>,
}

impl Pull {
    async fn run(self, permits: Permits, namespace: String) -> Pulled {
        let _permit = permits.for_pull(&namespace).await;
        let failed = |error| reason_of(&self.image, &error);
        let mut private = None;
        if !self.secrets.is_empty() {
            if let Some(found) = self.runtime.image(&self.image).await.map_err(failed)? {
                self.records.keep_open(&found.id, &found.names, &self.image);
            }
            let unsaved = |error| {
                failure(
                    "ErrImagePull",
                    format!("cannot record the pull of a private image: {error}"),
                )
            };
            private = Some(self.records.begin(&self.image).map_err(unsaved)?);
        }
        let tried = self.attempts().await;
        if tried.is_err() && private.is_none() {
            return tried.map(|_| None).map_err(failed);
        }
        // Also after a failure: an interrupted pull with other credentials may have brought the image.
        let found = self.runtime.image(&self.image).await;
        drop(private);
        match &found {
            Ok(Some(found)) => {
                let tried = tried.as_ref().unwrap_or(&Tried::InVain);
                self.records.finish(&found.id, &found.names, &self.image, tried);
            }
            Ok(None) => self.records.abandon(&self.image),
            Err(_) => {}
        }
        tried.and(found).map_err(failed)
    }

    /// Tries the credentials in order, and returns those that succeed. Without any, the pull is anonymous.
    async fn attempts(&self) -> Result<Tried<'_>, RuntimeError> {
        let mut refused = None;
        for credentials in &self.secrets {
            match self.runtime.pull_image(&self.image, Some(credentials)).await {
                Ok(()) => return Ok(Tried::BySecret(credentials)),
                Err(error) => refused = Some(error),
            }
        }
        for credentials in self.providers.of_image(&self.image).await {
            match self.runtime.pull_image(&self.image, Some(&credentials)).await {
                Ok(()) => return Ok(Tried::ByAnyone),
                Err(error) => refused = Some(error),
            }
        }
        if let Some(error) = refused {
            return Err(error);
        }
        self.runtime.pull_image(&self.image, None).await?;
        Ok(Tried::ByAnyone)
    }
}

/// Returns Kubernetes' reason for a failed pull, with its wording.
fn reason_of(image: &str, error: &RuntimeError) -> OrderFailure {
    let message = match error {
        RuntimeError::Pull { message, .. } => message.clone(),
        other => other.one_line(),
    };
    if let Some(rest) = message.strip_prefix(REGISTRY_UNAVAILABLE) {
        let text = format!("image pull failed for {image} because the registry is unavailable{rest}");
        return failure(REGISTRY_UNAVAILABLE, text);
    }
    if let Some(rest) = message.strip_prefix(SIGNATURE_INVALID) {
        let text = format!("image pull failed for {image} because the signature validation failed{rest}");
        return failure(SIGNATURE_INVALID, text);
    }
    if message.contains(NO_PLATFORM) {
        let own = trireme_image::oci_architecture();
        let text = format!("{message}; the image does not exist for this node's processor, linux/{own}");
        return failure("ErrImagePull", text);
    }
    failure("ErrImagePull", message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_runtime::fake::FakeRuntime;

    #[test]
    fn reasons_are_kubernetes_own() {
        let pull = |message: &str| RuntimeError::Pull {
            image: "x".to_owned(),
            message: message.to_owned(),
        };
        for (message, reason, text) in [
            ("not found", "ErrImagePull", "not found"),
            (
                "RegistryUnavailable: refused",
                "RegistryUnavailable",
                "image pull failed for x because the registry is unavailable: refused",
            ),
            (
                "SignatureValidationFailed",
                "SignatureValidationFailed",
                "image pull failed for x because the signature validation failed",
            ),
            (
                "no match for platform in manifest: not found",
                "ErrImagePull",
                "no match for platform in manifest: not found; the image does not exist for this node's processor, linux/",
            ),
        ] {
            let found = reason_of("x", &pull(message));
            assert_eq!(found.reason, reason, "{message}");
            assert!(found.message.starts_with(text), "{}", found.message);
        }
    }

    #[tokio::test]
    async fn a_cancelled_pull_takes_no_image_from_other_pods() {
        let image = "trireme.local/web:1";
        let runtime: Arc<dyn Runtime> = Arc::new(FakeRuntime::with_images(&[image]));
        let (pulls, permits) = (Pulls::default(), Permits::default());
        let ann = RegistryCredentials {
            username: "ann".to_owned(),
            password: String::new(),
        };
        let secrets = [&ann];
        // The fake yields once during a pull.
        assert!(
            pulls
                .pull(&runtime, &permits, "shop", image, &secrets)
                .now_or_never()
                .is_none()
        );
        let found = runtime.image(image).await.unwrap().unwrap();
        assert!(pulls.records.is_open(&found.id, image));
    }

    #[tokio::test]
    async fn pods_with_the_same_credentials_share_a_pull() {
        let fake = Arc::new(FakeRuntime::with_images(&["shop/web:1"]));
        let runtime: Arc<dyn Runtime> = Arc::clone(&fake) as _;
        let (pulls, permits) = (Pulls::default(), Permits::default());
        let ann = RegistryCredentials {
            username: "ann".to_owned(),
            password: String::new(),
        };
        let anonymous = || pulls.pull(&runtime, &permits, "shop", "shop/web:1", &[]);
        let secrets = [&ann];
        let with_secret = pulls.pull(&runtime, &permits, "shop", "shop/web:1", &secrets);
        let (first, second, third) = futures::join!(anonymous(), anonymous(), with_secret);
        assert!(first.is_ok() && second.is_ok() && third.is_ok());
        let mut users = fake.pulled_as();
        users.sort();
        assert_eq!(users, [None, Some("ann".to_owned())]);
        // A finished pull is not shared: the image may have changed.
        anonymous().await.unwrap();
        assert_eq!(fake.pulled_as().len(), 3);
    }

    #[tokio::test]
    async fn a_refused_pull_does_not_open_the_image_of_an_interrupted_one() {
        let image = "a.b/private:1";
        let fake = Arc::new(FakeRuntime::with_images(&[image]));
        fake.refuse_user("eve");
        let runtime: Arc<dyn Runtime> = fake;
        let (pulls, permits) = (Pulls::default(), Permits::default());
        pulls.records.begin(image).unwrap();
        let eve = RegistryCredentials {
            username: "eve".to_owned(),
            password: String::new(),
        };
        let secrets = [&eve];
        pulls
            .pull(&runtime, &permits, "other", image, &secrets)
            .await
            .unwrap_err();
        let id = runtime.image(image).await.unwrap().unwrap().id;
        assert!(!pulls.records.is_open(&id, image) && !pulls.records.allows(&id, image, &secrets));
    }
}
