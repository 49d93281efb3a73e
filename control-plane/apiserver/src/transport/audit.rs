//! Records requests in the audit log and in the metrics, and names the flow schema and the priority level of each in its response.
//!
//! The layer is around all others, so that requests without valid credentials are recorded, too.

use std::{
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use http::{HeaderName, HeaderValue, Method, Uri, header};
use jiff::Timestamp;
use tokio::time::Instant;
use tonic::Code;
use trireme_auth::{
    Authorizer, Peer, RequestNotes, Subresource, Verb,
    audit::{AuditLog, Served, verb_of},
};
use trireme_base::{environment::Environment, status::ApiError};
use trireme_policy::audit::{AuditStage, Target};

use super::{
    headers::check_delimiters,
    held_body::HeldBody,
    request_metrics::{ABANDONED, EndedRequest, RequestMetrics},
    request_span::id_of,
    rest,
    routes::{is_grpc, refuse},
};

const FLOW_SCHEMA: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
const PRIORITY_LEVEL: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// Beginning of the content types of a server-side apply.
const APPLY: &[u8] = b"application/apply-patch";

/// Records the requests of a router.
pub struct Recorder {
    /// This server's audit log.
    pub log: Arc<AuditLog>,
    /// Permissions and priorities of all users.
    pub authorizer: Arc<Authorizer>,
    /// The clock and the random source.
    pub environment: Environment,
    /// Request metrics.
    pub requests: Arc<RequestMetrics>,
}

/// Records the requests of a router.
pub fn audited(router: Router, recorder: Arc<Recorder>) -> Router {
    router.layer(middleware::from_fn_with_state(recorder, observe))
}

async fn observe(State(recorder): State<Arc<Recorder>>, mut request: Request, next: Next) -> Response {
    // A record would parse the head, too.
    if let Err(error) = check_delimiters(request.uri(), request.headers()) {
        return refuse(&request, error);
    }
    let _unanswered = recorder.requests.unanswered.token();
    let mut current = CurrentRequest::begin(recorder, &mut request);
    let mut response = next.run(request).await;
    current.outcome = Outcome::of(&response, current.is_grpc);
    if !current.is_grpc {
        current.name_flow(&mut response);
    }
    if current.outcome.code == 200 && current.is_long() {
        current.record(AuditStage::ResponseStarted);
        // The record is made when the response ends.
        return response.map(|body| Body::new(HeldBody::new(body, current)));
    }
    response
}

/// A request that is being served. Its record is made when it is dropped, also if the client did not wait for the response.
struct CurrentRequest {
    recorder: Arc<Recorder>,
    notes: Arc<RequestNotes>,
    method: Method,
    uri: Uri,
    user_agent: Option<HeaderValue>,
    source: IpAddr,
    received: Timestamp,
    began: Instant,
    is_grpc: bool,
    is_apply: bool,
    /// Expiry of the client's certificate in seconds since 1970, if the metrics count it.
    certificate_end_seconds: Option<i64>,
    outcome: Outcome,
}

/// Outcome of a request. A success has neither reason nor message.
struct Outcome {
    code: u16,
    reason: String,
    message: String,
}

impl CurrentRequest {
    fn begin(recorder: Arc<Recorder>, request: &mut Request) -> Self {
        let id = id_of(request.headers(), &recorder.environment);
        let notes = RequestNotes::new(id, Some(&recorder.log.policy()));
        request.extensions_mut().insert(notes.clone());
        let peer = request.extensions().get::<Peer>();
        let content_type = request.headers().get(header::CONTENT_TYPE);
        Self {
            notes,
            method: request.method().clone(),
            uri: request.uri().clone(),
            user_agent: request.headers().get(header::USER_AGENT).cloned(),
            source: peer.map_or(Ipv4Addr::UNSPECIFIED.into(), |peer| peer.address().ip()),
            received: recorder.environment.timestamp(),
            began: Instant::now(),
            is_grpc: is_grpc(request.headers()),
            is_apply: content_type.is_some_and(|value| value.as_bytes().starts_with(APPLY)),
            certificate_end_seconds: peer.and_then(Peer::watched_end_seconds),
            outcome: Outcome {
                code: ABANDONED,
                reason: String::new(),
                message: "the client did not wait for the response".to_owned(),
            },
            recorder,
        }
    }

    /// Returns true if the response lasts until the client or the server ends it.
    fn is_long(&self) -> bool {
        self.notes.request().is_some_and(|request| {
            let part = request.subresource();
            request.verb() == Verb::Watch || part == Subresource::Log || part.is_connection()
        })
    }

    /// Adds the headers with the uids of flow schema and priority level.
    fn name_flow(&self, response: &mut Response) {
        let request = self.notes.request();
        let target = request.map_or_else(
            || Target::Path {
                verb: verb_of(&self.method),
                path: self.uri.path(),
            },
            |request| Target::Resource(request.access(None)),
        );
        let found = || self.recorder.authorizer.flow_of(self.notes.user()?, target);
        let Some(flow) = self.notes.flow().cloned().or_else(found) else {
            return;
        };
        for (name, uid) in [(FLOW_SCHEMA, flow.schema), (PRIORITY_LEVEL, flow.level)] {
            if let Ok(uid) = HeaderValue::from_maybe_shared(uid) {
                response.headers_mut().insert(name, uid);
            }
        }
    }

    /// Counts the request, unless it is one of Trireme's own calls: these have no counterpart in Kubernetes' metrics.
    fn count(&self) {
        let info = self.notes.request().map(|request| &**request);
        if self.is_grpc && info.is_none() {
            return;
        }
        let (end, query) = (self.certificate_end_seconds, self.uri.query().unwrap_or_default());
        self.recorder.requests.observe(&EndedRequest {
            method: &self.method,
            info,
            is_permitted: self.notes.is_allowed(),
            is_apply: self.is_apply,
            is_dry_run: query.split('&').any(|parameter| parameter == "dryRun=All"),
            code: self.outcome.code,
            duration: (!self.is_long()).then(|| self.began.elapsed()),
            certificate_left_seconds: end.map(|end| u64::try_from(end - self.received.as_second()).unwrap_or(0)),
        });
    }

    fn record(&self, stage: AuditStage) {
        if self.notes.request().is_none()
            && !self.is_grpc
            && self.outcome.code >= 400
            && let Some(request) = rest::request_of(&self.method, &self.uri, &self.recorder.authorizer.kinds())
        {
            // The request was refused before its names were parsed.
            self.notes.set_request(&Arc::new(request));
        }
        self.recorder.log.record(&Served {
            stage,
            method: &self.method,
            uri: &self.uri,
            user_agent: self.user_agent.as_ref(),
            source: self.source,
            notes: &self.notes,
            received: self.received,
            now: self.recorder.environment.timestamp(),
            code: self.outcome.code,
            reason: &self.outcome.reason,
            message: &self.outcome.message,
        });
    }
}

impl Drop for CurrentRequest {
    fn drop(&mut self) {
        self.record(AuditStage::ResponseComplete);
        self.count();
    }
}

impl Outcome {
    fn of(response: &Response, is_grpc: bool) -> Self {
        let code = response.status().as_u16();
        if let Some(error) = response.extensions().get::<ApiError>() {
            return Self {
                code,
                reason: error.reason().as_str().to_owned(),
                message: error.message().to_owned(),
            };
        }
        // A gRPC response has its status in the headers only if it is an error.
        let status = is_grpc
            .then(|| tonic::Status::from_header_map(response.headers()))
            .flatten();
        match status.filter(|status| status.code() != Code::Ok) {
            Some(status) => {
                let error = trireme_client::ApiError::from_status(&status);
                let code = u16::try_from(error.http_code).ok().filter(|code| *code > 0);
                Self {
                    code: code.unwrap_or_else(|| http_code(status.code())),
                    reason: error.reason,
                    message: error.message,
                }
            }
            None => Self {
                code,
                reason: String::new(),
                message: String::new(),
            },
        }
    }
}

/// Returns the HTTP code that corresponds to a gRPC code.
fn http_code(code: Code) -> u16 {
    match code {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => ABANDONED,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    }
}
