//! Opens a stream to the images of a node.

use trireme_auth::{RequestPermit, Subresource, Verb};
use trireme_base::{environment::Environment, status::ApiError};
use trireme_cluster::nodes::{NodeAccess, NodeStream};
use trireme_proto::v1::{ImageAction, ImageOperation, StreamRequest, StreamTarget, stream_target::Action};

/// Returns the permission on `nodes` that an operation needs.
///
/// An import changes what all pods of the node run, and an export returns images that others have pulled. In Kubernetes,
/// `nodes/proxy` gives such power over a node. `update` does not: autoscalers and network plugins have it.
pub(crate) fn access_to_images(action: &ImageAction) -> (Verb, Subresource) {
    match action.operation() {
        ImageOperation::List => (Verb::Get, Subresource::None),
        ImageOperation::Import | ImageOperation::Remove | ImageOperation::Export => (Verb::Create, Subresource::Proxy),
    }
}

/// Opens a stream to the images of the node that the permit names.
///
/// # Errors
/// `BadRequest` if the action names no image although it needs one, and the errors of the node.
pub(crate) async fn open_images(
    nodes: &dyn NodeAccess,
    environment: &Environment,
    permit: &RequestPermit,
    action: ImageAction,
) -> Result<NodeStream, ApiError> {
    let node = permit.request().key().name.clone();
    if matches!(action.operation(), ImageOperation::Remove | ImageOperation::Export) && action.image.is_empty() {
        return Err(ApiError::bad_request("the name of the image must be given"));
    }
    let target = StreamTarget {
        action: Some(Action::Image(action)),
        ..StreamTarget::default()
    };
    let request = StreamRequest {
        request_id: environment.uid(),
        node,
        pod_uid: String::new(),
        target: Some(target),
    };
    nodes.open_stream(request).await
}
