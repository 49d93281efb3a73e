//! Documents of a node that this server has: its pods, and their logs.

use axum::response::Response;
use http::{Method, request::Parts};
use trireme_auth::{Permit, RequestPermit, Subresource};
use trireme_base::status::ApiError;
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::api::core::v1::Pod;
use trireme_registry::{ListRequest, ReadFrom, Selection, admission::ops_of};

use crate::{
    handlers::PodOnNode,
    transport::rest::{
        RestService,
        answer::ResponseOptions,
        form::{Form, Include},
        list::Listing,
        logs::{log_answer, log_pieces},
        negotiate::{Accepted, Format, Shape},
        path::ProxiedPath,
        query::Query,
    },
};

/// Paths of an agent's pages of metrics.
const METRICS_PAGES: [&str; 4] = [
    "/metrics",
    "/metrics/cadvisor",
    "/metrics/kube-proxy",
    "/metrics/resource",
];

/// Returns true for a request that reads a page of a node's metrics, and nothing else.
pub(super) fn reads_metrics(method: &Method, path: &ProxiedPath<'_>) -> bool {
    let is_node = path.resource.group.is_empty() && path.resource.resource == "nodes";
    *method == Method::GET && is_node && METRICS_PAGES.contains(&path.rest)
}

impl RestService {
    /// Returns the kubelet's document at `path`; `None` if the node's agent must answer.
    pub(super) async fn document_of_node(
        &self,
        node: &str,
        caller: &RequestPermit,
        parts: &Parts,
        path: &str,
    ) -> Option<Result<Response, ApiError>> {
        let permit = Permit::system("proxy", None);
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
        match segments.as_slice() {
            ["pods"] => Some(self.pods_of_node(node, &permit, caller, parts).await),
            ["containerLogs", namespace, pod, container] => {
                let key = ObjectKey::new(*namespace, *pod);
                Some(self.log_of_node(node, &permit, &key, container, parts).await)
            }
            _ => None,
        }
    }

    async fn pods_of_node(
        &self,
        node: &str,
        permit: &Permit,
        caller: &RequestPermit,
        parts: &Parts,
    ) -> Result<Response, ApiError> {
        let request = ListRequest {
            namespace: String::new(),
            selection: Selection::parse(&Pod::INFO, "", &format!("spec.nodeName={node}"))?,
            limit: 0,
            continue_token: String::new(),
            from: ReadFrom::Anything,
        };
        let list = self.registry.list_in_slices(permit, ops_of("", "pods"), &request)?;
        let form = Form {
            accepted: Accepted {
                format: Format::Json,
                shape: Shape::Object,
            },
            include: Include::None,
            environment: self.environment().clone(),
        };
        let listing = Listing {
            registry: &self.registry,
            permit: caller,
            info: ops_of("", "pods").info(),
            form,
            options: ResponseOptions::of(parts, &Query::default()),
        };
        listing.of_stored(list.counted_for(caller)).await
    }

    async fn log_of_node(
        &self,
        node: &str,
        permit: &Permit,
        key: &ObjectKey,
        container: &str,
        parts: &Parts,
    ) -> Result<Response, ApiError> {
        let pod = PodOnNode::find(&self.registry, permit, Subresource::None, key).await?;
        if pod.node() != node {
            return Err(ApiError::not_found_other(format!("pod {key} is not on node {node:?}")));
        }
        let query = Query::parse(parts.uri.query().unwrap_or_default())?;
        let pieces = log_pieces(&self.registry, &*self.nodes, permit, (key, container), &query);
        Ok(log_answer(pieces.await?))
    }
}
