//! Serves `/debug/pprof/profile`: samples the stacks of this process for some seconds.
//!
//! No sample is taken, and no memory is used, until a caller with the permission for this path asks.

mod encode;

use std::time::Duration;

use axum::{
    Router,
    extract::Request,
    response::{IntoResponse, Response},
    routing::get,
};
use http::header;
use tokio::sync::Notify;
use trireme_auth::{Identity, Role};
use trireme_base::{limits, status::ApiError};

use self::encode::{Frame, Stack};
use super::documents::refusal;
use crate::handlers::PROFILER;

/// Libraries in which no sample is taken. Unwinding a stack from there can deadlock.
const UNSAFE_LIBRARIES: [&str; 5] = ["libc.so", "libgcc_s.so", "libpthread.so", "ld-linux", "vdso"];

/// Ends the present profile early.
static STOPPING: Notify = Notify::const_new();

/// Parameters of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Options {
    duration: Duration,
    /// True for lines of text, as flame graph tools read them, instead of pprof's format.
    is_folded: bool,
}

pub(super) fn router() -> Router {
    Router::new().route("/debug/pprof/profile", get(serve))
}

/// Ends the present profile, and waits until its timer is off. The timer would outlive the `exec` of an upgrade, and its signal
/// would end the next program.
pub async fn stop_profile() {
    STOPPING.notify_waiters();
    drop(PROFILER.lock().await);
}

async fn serve(request: Request) -> Response {
    let options = check_permission(&request).and_then(|()| parse(request.uri().query().unwrap_or_default()));
    let profile = match options {
        Ok(options) => profile(options).await,
        Err(error) => Err(error),
    };
    profile.unwrap_or_else(|error| refusal(&error))
}

fn check_permission(request: &Request) -> Result<(), ApiError> {
    let identity = Identity::of(request.extensions())?;
    let permitted = identity.require_path("get", request.uri().path());
    if permitted.is_err() && identity.role() == Role::Anonymous {
        return Err(ApiError::unauthorized("profiles need an administrator's credentials"));
    }
    permitted
}

fn parse(query: &str) -> Result<Options, ApiError> {
    let mut options = Options {
        duration: limits::PROFILE_DEFAULT,
        is_folded: false,
    };
    let seconds_max = limits::PROFILE_MAX.as_secs();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        match (name, value) {
            ("seconds", _) => {
                let seconds = value.parse::<u64>().ok();
                let seconds = seconds.filter(|seconds| (1..=seconds_max).contains(seconds));
                let invalid = || ApiError::bad_request(format!("seconds must be a number from 1 to {seconds_max}"));
                options.duration = Duration::from_secs(seconds.ok_or_else(invalid)?);
            }
            ("format", "pprof" | "folded") => options.is_folded = value == "folded",
            ("format", _) => return Err(ApiError::bad_request("format must be pprof or folded")),
            // Clients add parameters of their own, such as `timeout`.
            _ => {}
        }
    }
    Ok(options)
}

async fn profile(options: Options) -> Result<Response, ApiError> {
    let stopping = STOPPING.notified();
    let only_one = PROFILER
        .try_lock()
        .map_err(|_| ApiError::conflict_other("this server is taking a profile already; try again when it is done"))?;
    tracing::info!(seconds = options.duration.as_secs(), "taking a CPU profile");
    // The sender is used when the time is over. It is dropped if the client has left, or if the server stops.
    let (running, ended) = tokio::sync::oneshot::channel::<()>();
    let (starting, started) = tokio::sync::oneshot::channel::<()>();
    // Starting the profiler and resolving symbols take seconds of CPU time.
    let sampled = trireme_task::spawn_blocking(move || {
        let _only_one = only_one;
        let builder = pprof::ProfilerGuardBuilder::default().frequency(limits::PROFILE_SAMPLES_PER_SECOND);
        let profiler = builder.blocklist(&UNSAFE_LIBRARIES).build()?;
        drop(starting);
        if ended.blocking_recv().is_err() {
            return Ok(Vec::new());
        }
        profiler.report().build().map(|report| stacks(&report))
    });
    let _ = started.await;
    let failed = |why: String| ApiError::internal(format!("cannot take a profile: {why}"));
    if tokio::time::timeout(options.duration, stopping).await.is_ok() {
        return Err(failed("the server is stopping".to_owned()));
    }
    let _ = running.send(());
    let stacks = sampled.await.map_err(|error| failed(error.to_string()))?;
    let stacks = stacks.map_err(|error| failed(error.to_string()))?;
    Ok(if options.is_folded {
        encode::folded(&stacks).into_response()
    } else {
        let profile = encode::pprof(&stacks, options.duration);
        ([(header::CONTENT_TYPE, "application/octet-stream")], profile).into_response()
    })
}

fn stacks(report: &pprof::Report) -> Vec<Stack> {
    let frame = |symbol: &pprof::Symbol| Frame {
        function: symbol.name(),
        file: symbol.filename().into_owned(),
        line: symbol.lineno(),
    };
    let stack = |(frames, samples): (&pprof::Frames, &isize)| Stack {
        thread: frames.thread_name_or_id(),
        frames: frames.frames.iter().flatten().map(frame).collect(),
        samples: i64::try_from(*samples).unwrap_or_default(),
    };
    report.data.iter().map(stack).collect()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use tower::ServiceExt;
    use trireme_auth::Peer;
    use trireme_pki::Subject;

    use super::*;

    #[test]
    fn the_duration_is_limited() {
        let duration = |query: &str| parse(query).ok().map(|options| options.duration);
        let most = limits::PROFILE_MAX.as_secs();
        assert_eq!(duration("timeout=1s"), Some(limits::PROFILE_DEFAULT));
        assert_eq!(duration(&format!("seconds={most}")), Some(limits::PROFILE_MAX));
        let longer = format!("seconds={}", most + 1);
        for query in [longer.as_str(), "seconds=0", "seconds=x", "format=svg"] {
            assert_eq!(duration(query), None, "{query}");
        }
    }

    #[tokio::test]
    async fn a_profile_ends_when_the_server_stops() {
        let options = Options {
            duration: limits::PROFILE_MAX,
            is_folded: true,
        };
        let (taken, ()) = tokio::join!(profile(options), stop_profile());
        assert!(taken.is_err());
        assert!(PROFILER.try_lock().is_ok());
    }

    #[tokio::test]
    async fn strangers_nodes_and_users_get_no_profile() {
        let user = Subject::User {
            name: "ann".into(),
            groups: Vec::new(),
        };
        for (subject, expected) in [
            (None, 401),
            (Some(Subject::Node("n".into())), 403),
            (Some(user), 403),
            (Some(Subject::Admin), 400),
        ] {
            let request = Request::builder().uri("/debug/pprof/profile?seconds=0");
            let mut request = request.body(Body::empty()).expect("a request");
            request.extensions_mut().insert(Peer::for_tests(subject));
            let response = router().oneshot(request).await.expect("a router never fails");
            assert_eq!(response.status().as_u16(), expected);
        }
    }
}
