//! Serves `/debug/log`: the newest lines of this server's log, with those of level debug.

use std::sync::Arc;

use axum::{
    Router,
    extract::{Request, State},
    response::{IntoResponse, Response},
    routing::get,
};
use trireme_auth::Identity;
use trireme_base::recent_log::RecentLog;

use super::routes::refuse;

const PATH: &str = "/debug/log";

/// Creates the route, for administrators and for users with the permission for its path.
pub fn recent_log_router(log: Arc<RecentLog>) -> Router {
    Router::new().route(PATH, get(show).with_state(log))
}

async fn show(State(log): State<Arc<RecentLog>>, request: Request) -> Response {
    match Identity::of(request.extensions()).and_then(|identity| identity.require_path("get", PATH)) {
        Ok(()) => log.text().into_response(),
        Err(error) => refuse(&request, error),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt;
    use trireme_auth::Peer;
    use trireme_pki::Subject;

    use super::*;

    #[tokio::test]
    async fn strangers_nodes_and_users_are_refused() {
        let user = Subject::User {
            name: "ann".into(),
            groups: Vec::new(),
        };
        for (subject, is_allowed) in [
            (Some(Subject::Admin), true),
            (Some(user), false),
            (Some(Subject::Node("n".to_owned())), false),
            (None, false),
        ] {
            let mut request = Request::builder().uri(PATH).body(Body::empty()).expect("a request");
            request.extensions_mut().insert(Peer::for_tests(subject));
            let response = recent_log_router(Arc::default()).oneshot(request).await;
            assert_eq!(response.expect("a response").status().is_success(), is_allowed);
        }
    }
}
