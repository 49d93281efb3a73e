//! Fast path for the most frequent calls: reads and writes of one key, and small transactions.
//!
//! The general service passes each call through routes, interceptors and message streams, which costs more than the
//! call itself. Here, a request with one complete message is handled at once. Requests with unusual options or errors
//! are left to the general service, so that their handling exists only once.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{BufMut, Bytes, BytesMut};
use http_body::{Body, Frame};
use prost::Message;
use tonic::codegen::http::{self, HeaderMap, HeaderValue, Method, Version, header, request};
use tonic::{Response, Status};
use trireme_kv::flow_control::Flow;
use trireme_proto::etcd::server as pb;

use super::encoded_response::PREFIX_BYTES;
use super::kv::KvService;
use super::{Etcd, NEEDS_LEADER, limits};

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_ENCODING: &str = "grpc-encoding";

/// Fast path of the KV service.
#[derive(Clone)]
pub struct FastPathKv(Arc<Etcd>);

/// Result of the fast path.
pub enum FastPath<B: Body> {
    /// The request was handled.
    Response(http::Response<FastPathBody>),
    /// The request is unchanged and must go to the general service.
    Passed(http::Request<ReplayedBody<B>>),
}

/// Supported call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Call {
    Range,
    Put,
    Txn,
}

/// First frame of a body.
type Seen<B> = Result<Frame<<B as Body>::Data>, <B as Body>::Error>;

/// Body whose first frame was read, and is delivered again.
pub struct ReplayedBody<B: Body> {
    first: Option<Seen<B>>,
    inner: B,
}

/// Body with one message and the trailers of a successful call.
#[derive(Debug)]
pub struct FastPathBody {
    message: Option<Bytes>,
    trailers: Option<HeaderMap>,
}

impl FastPathKv {
    pub(super) fn new(etcd: Arc<Etcd>) -> Self {
        Self(etcd)
    }

    /// Handles a request or returns it. The caller must have authenticated the client.
    pub async fn call<B>(&self, flow: Flow, request: http::Request<B>) -> FastPath<B>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let (head, mut body) = request.into_parts();
        let Some(call) = self.call_of(&head) else {
            return pass(head, None, body);
        };
        let first = std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let message = match &first {
            Some(Ok(frame)) => frame.data_ref().and_then(single_message),
            Some(Err(_)) | None => None,
        };
        let answer = match message.filter(|_| body.is_end_stream()) {
            Some(message) => self.answer(call, flow, message).await,
            None => None,
        };
        match answer {
            Some(Ok(answer)) => FastPath::Response(answered(answer)),
            Some(Err(status)) => FastPath::Response(refused(status)),
            None => pass(head, first, body),
        }
    }

    /// Returns the call of a request, if it has no unusual options.
    fn call_of(&self, head: &request::Parts) -> Option<Call> {
        let call = match head.uri.path() {
            "/etcdserverpb.KV/Range" => Call::Range,
            "/etcdserverpb.KV/Put" => Call::Put,
            "/etcdserverpb.KV/Txn" => Call::Txn,
            _ => return None,
        };
        let (name, wanted) = NEEDS_LEADER;
        let headers = &head.headers;
        let is_usual = head.method == Method::POST
            && head.version == Version::HTTP_2
            && headers.get(header::CONTENT_TYPE) == Some(&GRPC)
            && !headers.contains_key(GRPC_ENCODING)
            && (headers.get(name).is_none_or(|value| value != wanted) || self.0.has_leader());
        is_usual.then_some(call)
    }

    /// Returns the encoded response, or `None` if the general service must handle the message.
    async fn answer(&self, call: Call, flow: Flow, message: Bytes) -> Option<Result<Response<Bytes>, Status>> {
        let kv = KvService(Arc::clone(&self.0));
        let answer = match call {
            Call::Range => {
                let request = pb::RangeRequest::decode(message).ok()?;
                if !request.range_end.is_empty() {
                    return None;
                }
                let answer = kv.one_key(flow, request).await;
                answer.map(|answer| answer.map(|answer| framed(&answer)))
            }
            Call::Put => {
                let request = pb::PutRequest::decode(message).ok()?;
                let answer = kv.put_key(flow, request).await;
                answer.map(|answer| Response::new(framed(&answer)))
            }
            Call::Txn => {
                let request = pb::TxnRequest::decode(message).ok()?;
                let answer = kv.run_txn(flow, request).await;
                answer.map(|answer| Response::new(framed(&answer)))
            }
        };
        Some(answer)
    }
}

/// Returns the message if the frame has exactly one, uncompressed and within the size limit.
pub(super) fn single_message(frame: &Bytes) -> Option<Bytes> {
    let prefix = frame.first_chunk::<PREFIX_BYTES>()?;
    let [0, length @ ..] = prefix else { return None };
    let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
    let fits = length <= limits::MESSAGE_BYTES && frame.len() - PREFIX_BYTES == length;
    fits.then(|| frame.slice(PREFIX_BYTES..))
}

fn framed<M: Message>(message: &M) -> Bytes {
    let length = message.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_u8(0);
    out.put_u32(u32::try_from(length).expect("responses with single keys and transactions are far below 4 GiB"));
    message.encode_raw(&mut out);
    out.freeze()
}

fn pass<B: Body>(head: request::Parts, first: Option<Seen<B>>, inner: B) -> FastPath<B> {
    FastPath::Passed(http::Request::from_parts(head, ReplayedBody { first, inner }))
}

fn answered(answer: Response<Bytes>) -> http::Response<FastPathBody> {
    let (_, message, extensions) = answer.into_parts();
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let mut response = http::Response::new(FastPathBody {
        message: Some(message),
        trailers: Some(trailers),
    });
    *response.extensions_mut() = extensions;
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC);
    response
}

fn refused(status: Status) -> http::Response<FastPathBody> {
    status.into_http::<()>().map(|()| FastPathBody {
        message: None,
        trailers: None,
    })
}

impl Body for FastPathBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(message) = self.message.take() {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        Poll::Ready(self.trailers.take().map(|trailers| Ok(Frame::trailers(trailers))))
    }

    fn is_end_stream(&self) -> bool {
        self.message.is_none() && self.trailers.is_none()
    }
}

impl<B: Body<Data = Bytes, Error: Unpin> + Unpin> Body for ReplayedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Seen<B>>> {
        if let Some(first) = self.first.take() {
            return Poll::Ready(Some(first));
        }
        Pin::new(&mut self.inner).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.inner.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_frame_that_is_one_message_is_taken() {
        let frame = |bytes: &'static [u8]| single_message(&Bytes::from_static(bytes));
        assert_eq!(frame(b"\0\0\0\0\x02ab"), Some(Bytes::from_static(b"ab")));
        assert_eq!(frame(b"\0\0\0\0\0"), Some(Bytes::new()));
        for unusual in [
            &b""[..],
            b"\0\0\0\0",
            b"\x01\0\0\0\x02ab",
            b"\x02\0\0\0\x02ab",
            b"\0\0\0\0\x02a",
            b"\0\0\0\0\x02abc",
            b"\0\xff\xff\xff\xff",
        ] {
            assert_eq!(frame(unusual), None, "{}", unusual.escape_ascii());
        }
        let large = vec![0; limits::MESSAGE_BYTES + 1];
        let mut whole = BytesMut::from(&[0][..]);
        whole.put_u32(u32::try_from(large.len()).unwrap());
        whole.extend_from_slice(&large);
        assert_eq!(single_message(&whole.freeze()), None);
    }

    /// Body that fails at once.
    struct Failing(Option<&'static str>);

    impl Body for Failing {
        type Data = Bytes;
        type Error = &'static str;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Seen<Self>>> {
            Poll::Ready(self.0.take().map(Err))
        }
    }

    #[tokio::test]
    async fn what_was_seen_of_a_body_is_seen_again() {
        let next = async |body: &mut ReplayedBody<Failing>| {
            std::future::poll_fn(|context| Pin::new(&mut *body).poll_frame(context)).await
        };
        let head = http::Request::new(()).into_parts().0;
        let FastPath::Passed(request) = pass(head, Some(Err("broken")), Failing(None)) else {
            panic!("it is passed");
        };
        let mut body = request.into_body();
        assert!(!body.is_end_stream());
        assert!(matches!(next(&mut body).await, Some(Err("broken"))));
        assert!(next(&mut body).await.is_none());
    }
}
