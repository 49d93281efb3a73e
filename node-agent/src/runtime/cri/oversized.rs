//! Removes pulled images whose configuration is too large.
//!
//! The runtime keeps each configuration in memory, outside the limits of pods. Its list of images contains their users, so a few long
//! ones would break the list, and with it the removal of unused images.

use super::super::RuntimeError;
use super::{call, is_too_large, messages};
use crate::limits::{IMAGE_CONFIGURATION_MAX_BYTES, IMAGE_USER_MAX_BYTES};
use tonic::transport::Channel;
use trireme_proto::cri::v1 as cri;
use trireme_proto::cri::v1::image_service_client::ImageServiceClient;

const OPERATION: &str = "checking a pulled image";

/// Removes the image with this id and fails, if it is too large. Goes on if the caller stops waiting.
pub(super) async fn remove_if_oversized(
    mut images: ImageServiceClient<Channel>,
    id: String,
) -> Result<(), RuntimeError> {
    let check = tokio::spawn(async move {
        let image = Some(messages::image_spec(&id));
        let request = cri::ImageStatusRequest {
            image: image.clone(),
            verbose: true,
        };
        let status = call(OPERATION, images.image_status(request)).await;
        let is_refused = status.map_or_else(|error| is_too_large(&error), |status| is_oversized(&status));
        if is_refused {
            let _ = call(OPERATION, images.remove_image(cri::RemoveImageRequest { image })).await;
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
}
