//! Opens streams into pods, and to the images of nodes.

use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};
use trireme_auth::{Identity, RawRequest, RequestPermit, Subresource, Verb, caller_of};
use trireme_base::status::ApiError;
use trireme_cluster::nodes::NodeAccess;
use trireme_kinds::object::ObjectKey;
use trireme_proto::v1::{
    ImageAction, ResourceRef, StreamFrame, StreamTarget, stream_frame::Frame, stream_target::Action,
};
use trireme_registry::Registry;

use crate::{
    handlers::{PodOnNode, access_to_images, open_images, review_connection, review_proxy},
    transport::grpc::splice::splice,
};

/// Reads the target from the first frame, and connects the caller to it.
pub(super) async fn open(
    registry: &Registry,
    nodes: &dyn NodeAccess,
    request: Request<Streaming<StreamFrame>>,
) -> Result<Response<BoxStream<'static, Result<StreamFrame, Status>>>, Status> {
    let identity = caller_of(&request)?.clone();
    let mut frames = request.into_inner();
    let Some(StreamFrame {
        frame:
            Some(Frame::Target(StreamTarget {
                namespace,
                pod,
                action: Some(action),
            })),
    }) = frames.message().await?
    else {
        return Err(ApiError::bad_request("the first frame of a stream must name its target").into());
    };
    let part = match action {
        Action::Exec(_) => Subresource::Exec,
        Action::Attach(_) => Subresource::Attach,
        Action::Port(_) => Subresource::PortForward,
        Action::Image(action) => {
            let permit = permit_for_images(&identity, &action)?;
            registry.contact().confirm(&permit).await?;
            if permit.request().subresource() == Subresource::Proxy {
                review_proxy(registry, &permit, "/images").await?;
            }
            let node = open_images(nodes, registry.environment(), &permit, action).await?;
            return Ok(splice(frames, node, permit.end(registry.environment().now())));
        }
        Action::Proxy(_) | Action::Document(_) => {
            return Err(ApiError::bad_request("requests are proxied over HTTP, at the subresource `proxy`").into());
        }
    };
    let key = ObjectKey::new(namespace.as_str(), pod.as_str());
    let resource = ResourceRef {
        resource: "pods".to_owned(),
        subresource: part.as_str().to_owned(),
        namespace,
        name: pod,
        ..ResourceRef::default()
    };
    let raw = RawRequest {
        identity: &identity,
        verb: Verb::Create,
        resource: &resource,
        field_selector: "",
    };
    let permit = RequestPermit::authorize_at(&raw, registry.applied_revision()).await?;
    let pod = PodOnNode::find(registry, &permit, part, &key).await?;
    review_connection(registry, &permit, &action).await?;
    let node = pod.open(nodes, registry.environment(), action).await?;
    Ok(splice(frames, node, permit.end(registry.environment().now())))
}

fn permit_for_images(identity: &Identity, action: &ImageAction) -> Result<RequestPermit, ApiError> {
    let (verb, part) = access_to_images(action);
    let node = ResourceRef {
        subresource: part.as_str().to_owned(),
        resource: "nodes".to_owned(),
        name: action.node.clone(),
        ..ResourceRef::default()
    };
    RequestPermit::authorize(&RawRequest {
        identity,
        verb,
        resource: &node,
        field_selector: "",
    })
}
