//! Pulls images before containers start, and imports the operator's archives.

mod pulls;

use std::convert::Infallible;

pub(crate) use pulls::Pulls;
use tokio::time::Instant;
use trireme_image::credentials::{Keyring, RegistryCredentials};
use trireme_image::pull_records::{PullRecords, Tags};
use trireme_node_base::events::PodEvent;
use trireme_node_base::limits;
use trireme_node_base::pod_spec::spec_of;
use trireme_pod::spec::image_volumes;
use trireme_pod::{PullPolicy, References};
use trireme_proto::api::core::v1::LocalObjectReference;
use trireme_runtime::Runtime;
use trireme_volume::image::ImageVolume;

use super::{OperationContext, Order, OrderFailure, failure, of_runtime};

impl OperationContext {
    /// Pulls an image if needed, and creates events about it.
    pub(super) async fn ensure_image(
        &self,
        order: &Order,
        image: &str,
        policy: PullPolicy,
    ) -> Result<(), OrderFailure> {
        let outcome = self.fetch_image(order, image, policy).await;
        if let Err(failure) = &outcome {
            // Reasons and words are Kubernetes' own.
            let (reason, message) = match failure.reason {
                "InvalidImageName" | "ImageInspectError" => ("InspectFailed", failure.message.clone()),
                "ErrImageNeverPull" => ("ErrImageNeverPull", failure.message.clone()),
                _ => ("Failed", format!("Failed to pull image {image:?}: {}", failure.message)),
            };
            self.tell_of_image(order, image, PodEvent::warning(reason, message));
            let word = format!("Error: {}", failure.reason);
            self.tell_of_image(order, image, PodEvent::warning("Failed", word));
        }
        outcome
    }

    async fn fetch_image(&self, order: &Order, image: &str, policy: PullPolicy) -> Result<(), OrderFailure> {
        if let Err(error) = trireme_image::normalise(image) {
            let message = format!("Failed to apply default image tag {image:?}: {error}");
            return Err(failure("InvalidImageName", message));
        }
        let credentials = self.credentials(order, image).await?;
        let secrets = Vec::from_iter(&credentials);
        if policy != PullPolicy::Always {
            let found = self.runtime.image(image).await;
            let found = found.map_err(of_runtime("ImageInspectError"))?;
            let records = &self.pulls.records;
            let may_use = |id: &str| records.is_open(id, image) || records.allows(id, image, &secrets);
            if found.as_ref().is_some_and(|found| may_use(&found.id)) {
                let message =
                    format!("Container image {image:?} already present on machine and can be accessed by the pod");
                self.tell_of_image(order, image, PodEvent::normal("Pulled", message));
                return Ok(());
            }
            if policy == PullPolicy::Never {
                // One text for both cases: runtimes find images by the first digits of their ids, so two would reveal private ones.
                let message = format!("Container image {image:?} is not present with pull policy of Never");
                return Err(failure("ErrImageNeverPull", message));
            }
        }
        let began = Instant::now();
        let message = format!("Pulling image {image:?}");
        self.tell_of_image(order, image, PodEvent::normal("Pulling", message));
        let namespace = &order.identity.namespace;
        let pulled = tokio::select! {
            pulled = self.pulls.pull(&self.runtime, &self.permits, namespace, image, &secrets) => pulled,
            never = self.tell_progress(order, image) => match never {},
        };
        self.counts.ended("pull_image", began.elapsed(), pulled.is_ok());
        let seconds = began.elapsed().as_secs_f64();
        let bytes = pulled?.map_or(0, |pulled| pulled.size_bytes);
        let size = if bytes > 0 {
            format!(". Image size: {bytes} bytes.")
        } else {
            String::new()
        };
        let message = format!("Successfully pulled image {image:?} in {seconds:.3}s{size}");
        self.tell_of_image(order, image, PodEvent::normal("Pulled", message));
        Ok(())
    }

    /// Creates events about a long pull. They get rarer, because a pod has only a few.
    async fn tell_progress(&self, order: &Order, image: &str) -> Infallible {
        let began = Instant::now();
        loop {
            tokio::time::sleep(began.elapsed().max(limits::PULL_PROGRESS_DELAY)).await;
            let layers = self.runtime.downloads().await;
            let mut message = format!("Still pulling image {image:?} after {}s", began.elapsed().as_secs());
            if !layers.is_empty() {
                let (count, bytes) = (layers.len(), layers.iter().sum::<u64>());
                message.push_str(&format!(
                    "; unfinished layers on the node: {count}, with {bytes} bytes so far"
                ));
            }
            self.tell_of_image(order, image, PodEvent::normal("Pulling", message));
        }
    }

    /// Mounts the images of the pod's volumes that are not mounted yet.
    pub(in crate::operations) async fn mount_images(&self, order: &Order) -> Result<(), OrderFailure> {
        let Some(pod) = &order.pod else { return Ok(()) };
        for (name, source) in image_volumes(spec_of(pod)) {
            let failed = |error: std::io::Error| failure("FailedMount", format!("volume {name:?}: {error}"));
            let volume = ImageVolume::of(&self.layout, &order.identity.uid, name).map_err(failed)?;
            if !volume.begin().map_err(failed)? {
                continue;
            }
            let image = source.reference.as_str();
            // After a reboot, the image may have been removed.
            let found = self.runtime.image(image).await.map_err(of_runtime("FailedMount"))?;
            if found.is_none() {
                self.fetch_image(order, image, PullPolicy::IfNotPresent).await?;
            }
            let mounted = self.runtime.mount_image(image, &volume.place).await;
            mounted.map_err(of_runtime("FailedMount"))?;
            volume.finish().map_err(failed)?;
        }
        Ok(())
    }

    /// Returns the credentials for an image from the pod's pull secrets. Creates an event for unusable secrets.
    async fn credentials(&self, order: &Order, image: &str) -> Result<Vec<RegistryCredentials>, OrderFailure> {
        let Some(pod) = order
            .pod
            .clone()
            .filter(|pod| !spec_of(pod).image_pull_secrets.is_empty())
        else {
            return Ok(Vec::new());
        };
        let (own, image) = (order.clone(), image.to_owned());
        let found = self.permits.compute(&order.identity.namespace, move || {
            let secrets = &spec_of(&pod).image_pull_secrets;
            let (keyring, unusable) = read_secrets(&own.references(), &own.identity.namespace, secrets);
            (credentials_to_try(&keyring, &image), unusable.join(", "))
        });
        let (credentials, unusable) = found
            .await
            .map_err(|error| failure("ErrImagePull", error.to_string()))?;
        if !unusable.is_empty() {
            let message = format!(
                "Unable to retrieve some image pull secrets ({unusable}); attempting to pull the image may not succeed."
            );
            let event = PodEvent::warning("FailedToRetrieveImagePullSecret", message);
            self.events.tell(&order.identity, event);
        }
        Ok(credentials)
    }

    /// Creates an event about an image, attached to the first container that uses it.
    fn tell_of_image(&self, order: &Order, image: &str, event: PodEvent) {
        let container = order.pod.as_deref().and_then(|pod| {
            let spec = spec_of(pod);
            let mut all = spec.init_containers.iter().chain(&spec.containers);
            all.find(|container| container.image == image)
        });
        let event = match container {
            Some(container) => event.about(order.pod.as_deref(), &container.name),
            None => event,
        };
        self.events.tell(&order.identity, event);
    }
}

/// Returns the first credentials for an image, as far as they fit the limits.
fn credentials_to_try(keyring: &Keyring, image: &str) -> Vec<RegistryCredentials> {
    let mut bytes_left = limits::PULL_CREDENTIALS_MAX_BYTES;
    let fits = |found: &&RegistryCredentials| {
        let rest = bytes_left.checked_sub(found.username.len() + found.password.len());
        bytes_left = rest.unwrap_or(bytes_left);
        rest.is_some()
    };
    let first = keyring.of_image(image).into_iter().take(limits::PULL_CREDENTIALS_MAX);
    first.filter(fits).cloned().collect()
}

/// Returns the credentials of pull secrets, and the names of the unusable ones.
fn read_secrets<'a>(
    references: &References,
    namespace: &str,
    secrets: &'a [LocalObjectReference],
) -> (Keyring, Vec<&'a str>) {
    let mut keyring = Keyring::default();
    let mut unusable = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    let (mut size_bytes, mut entries) = (0, 0);
    for LocalObjectReference { name } in secrets {
        // A pod can name one large secret thousands of times.
        if !seen.insert(name) {
            continue;
        }
        let secret = references.secret(namespace, name).ok().flatten();
        let values = secret.into_iter().flat_map(|secret| secret.data.values());
        size_bytes += values.clone().map(bytes::Bytes::len).sum::<usize>();
        let is_too_large = size_bytes > limits::PULL_SECRETS_MAX_BYTES;
        if !is_too_large {
            entries += values.flatten().filter(|byte| matches!(byte, b'{' | b'[')).count();
        }
        let is_too_much = is_too_large || entries > limits::PULL_SECRETS_ENTRIES_MAX;
        if is_too_much || secret.is_none_or(|secret| keyring.add(secret).is_err()) {
            unusable.push(name.as_str());
        }
    }
    (keyring, unusable)
}

/// Imports the archives of a directory in the order of their names. Logs and skips those that fail.
///
/// An unchanged archive is imported again only if one of its names is missing, so it takes no name back from a later import.
pub(crate) async fn import_images(runtime: &dyn Runtime, records: &PullRecords, directory: &std::path::Path) {
    let entries = match std::fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) => {
            tracing::warn!(directory = %directory.display(), %error, "cannot read the image directory");
            return;
        }
    };
    let mut archives: Vec<std::path::PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    archives.retain(|path| path.extension().is_some_and(|extension| extension == "tar"));
    archives.sort();
    let mut imported_now: Vec<String> = Vec::new();
    for archive in archives {
        let tags = tags_of(&archive).await;
        let mut earlier = records.archive(&archive);
        // The last archive with a name keeps that name.
        earlier.retain(|name, _| !imported_now.contains(name));
        let is_done = match &tags {
            Some(tags) => is_imported(runtime, tags, &earlier).await,
            // The import reports the error.
            None => false,
        };
        if !is_done {
            let names = match runtime.import_image(&archive).await {
                Ok(names) => names,
                Err(error) => {
                    tracing::warn!(archive = %archive.display(), error = error.one_line(), "cannot import an image");
                    continue;
                }
            };
            tracing::info!(?names, "images imported");
            for name in &names {
                if let Ok(Some(found)) = runtime.image(name).await {
                    records.note_import(&found.id, name);
                }
            }
            imported_now.extend(names);
        }
        records.note_archive(&archive, tags.unwrap_or_default());
    }
}

/// Returns `None` if the archive cannot be read.
async fn tags_of(archive: &std::path::Path) -> Option<Tags> {
    let path = archive.to_owned();
    let read = trireme_task::spawn_blocking(move || trireme_image::Archive::open(&path)?.images()).await;
    let mut tags = Tags::new();
    for image in read.ok()?.ok()? {
        for name in &image.names {
            tags.insert(name.clone(), format!("sha256:{}", image.id));
        }
    }
    Some(tags)
}

/// Returns true if the runtime has every name of an archive. The content of a name may differ only if the archive's is as in `earlier`.
async fn is_imported(runtime: &dyn Runtime, tags: &Tags, earlier: &Tags) -> bool {
    for (name, id) in tags {
        let found = runtime.image(name).await.ok().flatten();
        if found.is_none_or(|found| found.id != *id && earlier.get(name) != Some(id)) {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::Secret;
    use trireme_runtime::fake::FakeRuntime;

    use super::*;

    #[tokio::test]
    async fn an_unchanged_archive_takes_no_name_back() {
        let directory = tempfile::tempdir().unwrap();
        let (file, archive) = (directory.path().join("records"), directory.path().join("web.tar"));
        let tags = |id: &str| Tags::from([("shop/web:1".to_owned(), id.to_owned())]);
        PullRecords::open(file.clone()).note_archive(&archive, tags("old"));
        let earlier = PullRecords::open(file).archive(&archive);
        // A later import has given the name to another image.
        let runtime = FakeRuntime::with_images(&["shop/web:1"]);
        assert!(is_imported(&runtime, &tags("old"), &earlier).await);
        assert!(!is_imported(&runtime, &tags("changed"), &earlier).await);
        assert!(!is_imported(&runtime, &tags("old"), &Tags::new()).await);
        runtime.remove_image("shop/web:1").await.unwrap();
        assert!(!is_imported(&runtime, &tags("old"), &earlier).await);
    }

    #[test]
    fn pull_secrets_count_once_and_are_limited() {
        let text = format!("{{}}{}", " ".repeat(limits::PULL_SECRETS_MAX_BYTES / 2 - 2));
        let mut secret = Secret::default();
        secret.data.insert(".dockerconfigjson".to_owned(), text.into());
        let mut references = References::default();
        for name in ["a", "b", "c"] {
            references
                .secrets
                .insert(("shop".to_owned(), name.to_owned()), secret.clone().into());
        }
        let named = ["a", "a", "b", "c"].map(|name| LocalObjectReference { name: name.to_owned() });
        assert_eq!(read_secrets(&references, "shop", &named).1, ["c"]);
    }

    #[test]
    fn a_pull_keeps_few_and_small_credentials() {
        for (count, password_bytes, expected) in [
            (limits::PULL_SECRETS_ENTRIES_MAX - 1, 1, limits::PULL_CREDENTIALS_MAX),
            (limits::PULL_SECRETS_ENTRIES_MAX, 1, 0),
            (3, limits::PULL_CREDENTIALS_MAX_BYTES / 2, 2),
        ] {
            // The first hundred entries match the image.
            let entry = |number: usize| {
                let path = if number < 100 {
                    "a".repeat(number)
                } else {
                    number.to_string()
                };
                format!(
                    r#""reg.example/{path}":{{"password":"{}"}}"#,
                    "x".repeat(password_bytes)
                )
            };
            let text = format!("{{{}}}", Vec::from_iter((0..count).map(entry)).join(","));
            let mut secret = Secret::default();
            secret.data.insert(".dockercfg".to_owned(), text.into());
            let mut references = References::default();
            references.secrets.insert(Default::default(), secret.into());
            let (keyring, _) = read_secrets(&references, "", &[LocalObjectReference::default()]);
            let image = format!("reg.example/{}:1", "a".repeat(100));
            assert_eq!(credentials_to_try(&keyring, &image).len(), expected, "{count}");
        }
    }
}
