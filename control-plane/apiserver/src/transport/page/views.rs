//! Serves the stream and the explanations of the web page.

use std::{
    io::{self, Write as _},
    sync::Arc,
};

use axum::{
    body::{Body, HttpBody as _},
    extract::{Request, State},
    response::{IntoResponse, Response},
};
use flate2::{Compression, write::GzEncoder};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use http::{HeaderValue, header, request::Parts};
use serde_json::Value;
use trireme_auth::{Identity, RawRequest, RequestPermit, Verb, Viewer};
use trireme_base::{limits::MAP_OPEN_MAX, status::ApiError};
use trireme_kv::flow_control::attach_reservation_http;
use trireme_proto::v1::ResourceRef;

use super::{json_response, query_of};
use crate::{
    page::{ConnectionQuery, PageService, StreamQuery},
    transport::rest::accepts_gzip,
};

pub(super) async fn stream(State(page): State<Arc<PageService>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    match open_stream(&page, &parts).await {
        Ok(frames) => lines(frames, accepts_gzip(&parts.headers)),
        Err(error) => json_response(&parts, Err(error)),
    }
}

pub(super) async fn why(State(page): State<Arc<PageService>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let answer = async {
        let (viewer, query) = (viewer_of(&parts)?, query_of(&parts)?);
        let permit = permit_to_get(&page, &viewer, query.get("object")).await?;
        page.why(viewer, &permit).await
    };
    let answer = answer.await;
    reserved_response(&page, &parts, answer)
}

pub(super) async fn connection(State(page): State<Arc<PageService>>, request: Request) -> Response {
    let (parts, _) = request.into_parts();
    let answer = async {
        let (viewer, query) = (viewer_of(&parts)?, query_of(&parts)?);
        let id = format!("/pods/{}/{}", query.get("namespace"), query.get("pod"));
        let pod = permit_to_get(&page, &viewer, &id).await?;
        let target = query.find("target").filter(|text| !text.is_empty()).map(str::to_owned);
        page.connection(viewer, ConnectionQuery { pod, target }).await
    };
    let answer = answer.await;
    reserved_response(&page, &parts, answer)
}

/// Returns a response whose memory is reserved until the client has read it.
fn reserved_response(page: &PageService, parts: &Parts, answer: Result<Value, ApiError>) -> Response {
    let reserve = |value| {
        let mut response = json_response(parts, Ok(value));
        let bytes = usize::try_from(response.body().size_hint().lower()).unwrap_or(usize::MAX);
        if let Some(room) = page
            .registry()
            .room_of_caller(Identity::of(&parts.extensions)?, bytes)?
        {
            attach_reservation_http(&mut response, room);
        }
        Ok(response)
    };
    answer
        .and_then(reserve)
        .unwrap_or_else(|error| json_response(parts, Err(error)))
}

fn viewer_of(parts: &Parts) -> Result<Viewer, ApiError> {
    Viewer::authorize(Identity::of(&parts.extensions)?, parts.uri.path())
}

/// Authorizes reading the object `GROUP/RESOURCE/NAMESPACE/NAME`.
async fn permit_to_get(page: &PageService, viewer: &Viewer, id: &str) -> Result<RequestPermit, ApiError> {
    let names: Vec<&str> = id.splitn(4, '/').collect();
    let [group, resource, namespace, name] = names[..] else {
        return Err(ApiError::bad_request(format!(
            "{id:?} names no object; write GROUP/RESOURCE/NAMESPACE/NAME, such as apps/deployments/shop/web"
        )));
    };
    let resource = ResourceRef {
        group: group.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..ResourceRef::default()
    };
    let raw = RawRequest {
        identity: viewer.identity(),
        verb: Verb::Get,
        resource: &resource,
        field_selector: "",
    };
    RequestPermit::authorize_at(&raw, page.registry().applied_revision()).await
}

async fn open_stream(page: &Arc<PageService>, parts: &Parts) -> Result<BoxStream<'static, String>, ApiError> {
    let (viewer, query) = (viewer_of(parts)?, query_of(parts)?);
    if query.all("open").len() > MAP_OPEN_MAX {
        return Err(ApiError::bad_request(format!(
            "at most {MAP_OPEN_MAX} groups can be open; close one"
        )));
    }
    let map = match query.find("map") {
        Some(id) => Some(permit_to_get(page, &viewer, id).await?),
        None => None,
    };
    let wanted = StreamQuery {
        namespace: query.get("namespace").to_owned(),
        overview: query.boolean("overview").unwrap_or(false),
        find: query.find("find").map(str::to_owned),
        map,
        open: query.all("open").to_vec(),
    };
    page.stream(viewer, wanted).await
}

/// Builds a response with one frame in each line.
fn lines(frames: BoxStream<'static, String>, is_gzip: bool) -> Response {
    let lines = frames.map(|frame| frame + "\n");
    let body = if is_gzip {
        let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
        let lines = lines.map(Some).chain(stream::iter([None]));
        Body::from_stream(lines.map(move |line| -> io::Result<Vec<u8>> {
            match line {
                // Without a flush the client would wait for the frame.
                Some(line) => gzip.write_all(line.as_bytes()).and_then(|()| gzip.flush())?,
                None => gzip.try_finish()?,
            }
            Ok(std::mem::take(gzip.get_mut()))
        }))
    } else {
        Body::from_stream(lines.map(Ok::<_, io::Error>))
    };
    let headers = [
        (header::CONTENT_TYPE, "application/x-ndjson"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let mut response = (headers, body).into_response();
    if is_gzip {
        let coding = HeaderValue::from_static("gzip");
        response.headers_mut().insert(header::CONTENT_ENCODING, coding);
    }
    response
}
