//! Type-erased unary gRPC calls.
//!
//! tonic's framing is generic over the request and response types, about 40 KB of code for each method and side. The build script
//! routes unary methods through these functions, so that it is compiled once.

use std::any::Any;

use prost::Message;
use tonic::body::Body;
use tonic::client::GrpcService;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::codegen::{Body as HttpBody, BoxFuture, StdError, http};
use tonic::server::UnaryService;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

/// A message of any type, to be sent.
pub(crate) trait Encode: Send + Sync {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>);
}

impl<M: Message> Encode for M {
    fn encode_into(&self, buffer: &mut EncodeBuf<'_>) {
        self.encode_raw(buffer);
    }
}

fn erase<M: Message + 'static>(message: M) -> Box<dyn Encode> {
    Box::new(message)
}

/// A received message of any type.
type Decoded = Box<dyn Any + Send + Sync>;

fn decode<M: Message + Default + 'static>(buffer: &mut DecodeBuf<'_>) -> Result<Decoded, prost::DecodeError> {
    Ok(Box::new(M::decode(buffer)?))
}

fn downcast<M: 'static>(message: Decoded) -> M {
    *message.downcast().expect("the codec was made for this type")
}

/// Sends any message, and receives those of one type. It decodes at once, so a malformed message ends a call whose body stays open.
#[derive(Clone, Copy)]
pub(crate) struct ErasedCodec(fn(&mut DecodeBuf<'_>) -> Result<Decoded, prost::DecodeError>);

impl ErasedCodec {
    pub(crate) fn for_method<Q: Message + Default + 'static>(_: &impl UnaryService<Q>) -> Self {
        Self(decode::<Q>)
    }
}

impl Codec for ErasedCodec {
    type Encode = Box<dyn Encode>;
    type Decode = Decoded;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        *self
    }

    fn decoder(&mut self) -> Self {
        *self
    }
}

impl Encoder for ErasedCodec {
    type Item = Box<dyn Encode>;
    type Error = Status;

    fn encode(&mut self, message: Self::Item, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode_into(buffer);
        Ok(())
    }
}

impl Decoder for ErasedCodec {
    type Item = Decoded;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Decoded>, Status> {
        // gRPC reports a malformed message as `INTERNAL`.
        self.0(buffer)
            .map(Some)
            .map_err(|error| Status::internal(error.to_string()))
    }
}

/// Calls a unary method.
pub(crate) async fn call<T, Q: Message + 'static, R: Message + Default + 'static>(
    client: &mut tonic::client::Grpc<T>,
    request: Request<Q>,
    path: http::uri::PathAndQuery,
    _: ProstCodec<Q, R>,
) -> Result<Response<R>, Status>
where
    T: GrpcService<Body>,
    T::ResponseBody: Send + 'static,
    <T::ResponseBody as HttpBody>::Error: Into<StdError>,
{
    let response = client.unary(request.map(erase), path, ErasedCodec(decode::<R>)).await?;
    Ok(response.map(downcast))
}

type Reply = BoxFuture<Response<Box<dyn Encode>>, Status>;

/// The handler of a unary method.
pub(crate) struct Handler(Box<dyn FnMut(Request<Decoded>) -> Reply + Send>);

impl Handler {
    pub(crate) fn new<Q: 'static, R: Message + 'static>(
        mut method: impl UnaryService<Q, Response = R, Future = BoxFuture<Response<R>, Status>> + Send + 'static,
    ) -> Self {
        Self(Box::new(move |request| {
            let response = method.call(request.map(downcast));
            Box::pin(async { Ok(response.await?.map(erase)) })
        }))
    }
}

impl UnaryService<Decoded> for Handler {
    type Response = Box<dyn Encode>;
    type Future = Reply;

    fn call(&mut self, request: Request<Decoded>) -> Reply {
        self.0(request)
    }
}
