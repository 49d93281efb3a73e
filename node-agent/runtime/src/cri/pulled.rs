//! Ends pulls that stall. Removes pulled images whose configuration is too large, and keeps the others removable.
//!
//! The runtime keeps each configuration in memory, outside the limits of pods. Its list of images contains their users, so a few long
//! ones would break the list, and with it the removal of unused images.

use super::super::{ImageDetails, RuntimeError, json_bytes};
use super::{call, is_too_large, messages, run_tool};
use std::ffi::OsStr;
use std::path::PathBuf;
use tonic::transport::Channel;
use trireme_image::repository_of;
use trireme_node_base::limits::{IMAGE_CONFIGURATION_MAX_BYTES, IMAGE_PULL_STALL_TIMEOUT, IMAGE_USER_MAX_BYTES};
use trireme_proto::cri::v1 as cri;
use trireme_proto::cri::v1::image_service_client::ImageServiceClient;

const OPERATION: &str = "checking a pulled image";

/// Returns when the sizes of the node's unfinished layers have not changed for [`IMAGE_PULL_STALL_TIMEOUT`].
pub(super) async fn stall<F: Future<Output = Vec<u64>>>(downloads: impl Fn() -> F) -> RuntimeError {
    let mut before = Vec::new();
    loop {
        tokio::time::sleep(IMAGE_PULL_STALL_TIMEOUT).await;
        let mut sizes = downloads().await;
        sizes.sort_unstable();
        if sizes == before {
            return RuntimeError::TimedOut {
                operation: "pulling an image",
                message: format!("no progress for {} s", IMAGE_PULL_STALL_TIMEOUT.as_secs()),
            };
        }
        before = sizes;
    }
}

/// Removes the image with this id and fails, if it is too large. Else makes sure that the pulled name has a digest. Goes on if the
/// caller stops waiting.
pub(super) async fn check(
    mut images: ImageServiceClient<Channel>,
    socket: PathBuf,
    name: &str,
    id: String,
) -> Result<(), RuntimeError> {
    let name = trireme_image::runtime_name(name)?;
    let check = trireme_task::spawn(async move {
        let image = Some(messages::image_spec(&id));
        let request = cri::ImageStatusRequest {
            image: image.clone(),
            verbose: true,
        };
        let status = call(OPERATION, images.image_status(request)).await;
        let missing = status
            .as_ref()
            .ok()
            .and_then(|status| missing_digest(status.image.as_ref()?, &name));
        let is_refused = status.map_or_else(|error| is_too_large(&error), |status| is_oversized(&status));
        if is_refused {
            let _ = call(OPERATION, images.remove_image(cri::RemoveImageRequest { image })).await;
        } else if let Some(name) = missing {
            let arguments = ["images", "tag", "--force", id.as_str(), name.as_str()].map(OsStr::new);
            if let Err(error) = run_tool(&socket, OPERATION, &arguments).await {
                tracing::warn!(id, error = error.one_line(), "cannot mark a pulled image as removable");
            }
        }
        is_refused
    });
    if !check.await.unwrap_or(false) {
        return Ok(());
    }
    Err(RuntimeError::Failed {
        operation: OPERATION,
        message: format!(
            "the image's configuration has more than {IMAGE_CONFIGURATION_MAX_BYTES} bytes, or its user more than \
             {IMAGE_USER_MAX_BYTES}; build it with a smaller one"
        ),
    })
}

/// Returns a name with a digest if the image has none in the repository of `name`. containerd 1 records none for Docker's schema 1, so
/// the image would count as imported and stay for ever.
fn missing_digest(image: &cri::Image, name: &str) -> Option<String> {
    let repository = repository_of(name);
    let mut digests = image.repo_digests.iter();
    (!digests.any(|digest| repository_of(digest) == repository)).then(|| format!("{repository}@{}", image.id))
}

/// Reads the configuration in the verbose status of an image.
pub(super) fn details(status: &cri::ImageStatusResponse) -> ImageDetails {
    let info = status.info.get("info").and_then(|text| serde_json::from_str(text).ok());
    let info: serde_json::Value = info.unwrap_or_default();
    let configuration = &info["imageSpec"]["config"];
    let lists = ["Env", "Entrypoint", "Cmd"].map(|name| configuration[name].as_array());
    let words = lists.into_iter().flatten().flatten();
    ImageDetails {
        words_bytes: words.filter_map(serde_json::Value::as_str).map(json_bytes).sum(),
        user: configuration["User"].as_str().unwrap_or_default().to_owned(),
    }
}

fn is_oversized(status: &cri::ImageStatusResponse) -> bool {
    let user_bytes = status.image.as_ref().map_or(0, |image| image.username.len());
    let configuration_bytes: usize = status.info.values().map(String::len).sum();
    user_bytes > IMAGE_USER_MAX_BYTES || configuration_bytes > IMAGE_CONFIGURATION_MAX_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_and_the_configuration_have_limits() {
        for (user_bytes, configuration_bytes, expected) in [
            (IMAGE_USER_MAX_BYTES, IMAGE_CONFIGURATION_MAX_BYTES, false),
            (IMAGE_USER_MAX_BYTES + 1, 0, true),
            (0, IMAGE_CONFIGURATION_MAX_BYTES + 1, true),
        ] {
            let mut status = cri::ImageStatusResponse::default();
            status.image.get_or_insert_default().username = "u".repeat(user_bytes);
            status.info.insert("info".to_owned(), "c".repeat(configuration_bytes));
            assert_eq!(is_oversized(&status), expected, "{user_bytes}, {configuration_bytes}");
        }
    }

    #[test]
    fn an_image_without_a_digest_gets_one() {
        let mut image = cri::Image {
            id: "sha256:1f".to_owned(),
            repo_tags: vec!["a.b:5000/old:1".to_owned()],
            ..Default::default()
        };
        image.repo_digests = missing_digest(&image, "a.b:5000/old:1").into_iter().collect();
        assert_eq!(image.repo_digests, ["a.b:5000/old@sha256:1f"]);
        assert_eq!(missing_digest(&image, "a.b:5000/old:2"), None);
        assert_eq!(missing_digest(&image, "a.b/copy:1").unwrap(), "a.b/copy@sha256:1f");
    }

    #[test]
    fn variables_and_command_count_but_the_history_does_not() {
        let mut status = cri::ImageStatusResponse::default();
        assert_eq!(details(&status), ImageDetails::default());
        let info = r#"{"imageSpec":{"config":{"Env":["A=<"],"Cmd":["run"]},"history":[{"comment":"long"}]}}"#;
        status.info.insert("info".to_owned(), info.to_owned());
        assert_eq!(details(&status).words_bytes, json_bytes("A=<") + json_bytes("run"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_pull_goes_on_while_its_layers_grow() {
        for (grows_for, periods) in [(0, 1), (5, 6)] {
            let start = tokio::time::Instant::now();
            let elapsed = || start.elapsed().as_secs() / IMAGE_PULL_STALL_TIMEOUT.as_secs();
            stall(|| std::future::ready(Vec::from_iter(0..elapsed().min(grows_for)))).await;
            assert_eq!(elapsed(), periods);
        }
    }
}
