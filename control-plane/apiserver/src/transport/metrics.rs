//! Serves pages of metrics in Prometheus' format. Each page has its own path, and needs the permission for that path.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse, Response},
    routing::get,
};
use futures::{StreamExt, future::BoxFuture, stream};
use http::{StatusCode, header};
use tokio::sync::Semaphore;
use trireme_auth::{Identity, Role};
use trireme_base::{limits::STATE_METRICS_READERS_MAX, status::ApiError};
use trireme_kv::metrics::Page;
use trireme_world::state_metrics::StateMetrics;

use super::held_body::HeldBody;

/// Produces a page.
pub type MetricsSource = Arc<dyn Fn() -> BoxFuture<'static, Page> + Send + Sync>;

/// Produces the page of kube-state-metrics; `None` unless this server leads.
pub type StateMetricsSource = Arc<dyn Fn() -> Option<StateMetrics> + Send + Sync>;

/// Clients that may read the metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MetricsReaders {
    /// All clients that reach the port. Only for a loopback address.
    Anyone,
    /// Administrators, and users with the permission for this path.
    Permitted,
}

/// Creates the route of a page.
pub fn metrics_router(path: &str, source: MetricsSource, readers: MetricsReaders) -> Router {
    Router::new().route(path, get(show).with_state((source, readers)))
}

/// Creates the route of the page of kube-state-metrics.
pub fn state_metrics_router(path: &str, source: StateMetricsSource) -> Router {
    let places = Arc::new(Semaphore::new(STATE_METRICS_READERS_MAX));
    Router::new().route(path, get(show_state).with_state((source, places)))
}

async fn show(State((source, readers)): State<(MetricsSource, MetricsReaders)>, request: Request) -> Response {
    if readers == MetricsReaders::Permitted
        && let Err(error) = check_permission(&request)
    {
        return refusal(error);
    }
    let page = source().await;
    match trireme_task::spawn_blocking(move || page.to_text()).await {
        Ok(text) => page_of(Body::from(text)),
        Err(_) => refusal(ApiError::unavailable("the server is stopping")),
    }
}

/// Makes each piece only when the client has taken the one before, and lets other tasks run in between.
async fn show_state(
    State((source, places)): State<(StateMetricsSource, Arc<Semaphore>)>,
    request: Request,
) -> Response {
    if let Err(error) = check_permission(&request) {
        return refusal(error);
    }
    let Ok(place) = places.try_acquire_owned() else {
        let message = format!("{STATE_METRICS_READERS_MAX} clients are reading this page already; retry in 1 s");
        return refusal(ApiError::too_many_requests(message, Duration::from_secs(1)));
    };
    let Some(pieces) = source() else {
        return page_of(Body::from("# Only the leader has these metrics.\n"));
    };
    let pieces = stream::iter(pieces).filter_map(|piece| async move {
        tokio::task::yield_now().await;
        (!piece.is_empty()).then_some(Ok::<String, Infallible>(piece))
    });
    page_of(Body::new(HeldBody::new(Body::from_stream(pieces), place)))
}

fn page_of(body: Body) -> Response {
    ([(header::CONTENT_TYPE, Page::CONTENT_TYPE)], body).into_response()
}

fn refusal(error: ApiError) -> Response {
    let status = StatusCode::from_u16(error.reason().http_code()).unwrap_or(StatusCode::FORBIDDEN);
    let mut response = (status, format!("{}\n", error.message())).into_response();
    response.extensions_mut().insert(error);
    response
}

fn check_permission(request: &Request) -> Result<(), ApiError> {
    let identity = Identity::of(request.extensions())?;
    let permitted = identity.require_path("get", request.uri().path());
    if permitted.is_err() && identity.role() == Role::Anonymous {
        return Err(ApiError::unauthorized(
            "metrics need a client certificate, or the token of an account that may get this path",
        ));
    }
    permitted
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use http_body_util::BodyExt;
    use tower::ServiceExt;
    use trireme_auth::Peer;
    use trireme_pki::Subject;
    use trireme_world::World;

    use super::*;

    async fn send(router: &Router, subject: Option<Subject>) -> Response {
        let mut request = Request::builder()
            .uri("/metrics")
            .body(Body::empty())
            .expect("a request");
        request.extensions_mut().insert(Peer::for_tests(subject));
        router.clone().oneshot(request).await.expect("an answer")
    }

    async fn read(answer: Response) -> (u16, String) {
        let (parts, body) = answer.into_parts();
        let body = body.collect().await.expect("a body").to_bytes();
        (parts.status.as_u16(), String::from_utf8_lossy(&body).into_owned())
    }

    async fn ask(readers: MetricsReaders, subject: Option<Subject>) -> (u16, String) {
        let source: MetricsSource = Arc::new(|| async { Page::default() }.boxed());
        read(send(&metrics_router("/metrics", source, readers), subject).await).await
    }

    #[tokio::test]
    async fn only_administrators_read_it_where_they_can_be_told() {
        use MetricsReaders::{Anyone, Permitted};
        assert_eq!(ask(Permitted, Some(Subject::Admin)).await, (200, String::new()));
        let (status, why) = ask(Permitted, None).await;
        assert_eq!(status, 401);
        assert!(why.contains("client certificate"), "{why}");
        assert_eq!(ask(Permitted, Some(Subject::Node("n".to_owned()))).await.0, 403);
        assert_eq!(ask(Anyone, None).await.0, 200);
    }

    #[tokio::test]
    async fn few_permitted_clients_read_the_state_at_a_time() {
        let router = state_metrics_router("/metrics", Arc::new(|| Some(StateMetrics::of(&World::new()))));
        let mut unread = Vec::new();
        for _ in 0..STATE_METRICS_READERS_MAX {
            unread.push(send(&router, Some(Subject::Admin)).await);
        }
        assert_eq!(send(&router, None).await.status(), 401);
        assert_eq!(send(&router, Some(Subject::Node("n".to_owned()))).await.status(), 403);
        assert_eq!(send(&router, Some(Subject::Admin)).await.status(), 429);
        let (status, text) = read(unread.pop().expect("a response")).await;
        assert!(status == 200 && text.contains("# TYPE kube_pod_info gauge"), "{text}");
        assert_eq!(send(&router, Some(Subject::Admin)).await.status(), 200);
    }
}
