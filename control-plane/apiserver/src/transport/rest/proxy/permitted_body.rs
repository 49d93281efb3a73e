//! Body of a proxied request or response, which breaks off when the caller's permission ends.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use axum::body::Body;
use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, Fuse},
};
use hyper::body::{Frame, SizeHint};
use trireme_auth::PermissionEnd;
use trireme_base::status::ApiError;

struct PermittedBody {
    body: Body,
    end: Fuse<BoxFuture<'static, ApiError>>,
}

/// Returns the same body, which fails at `end`.
pub(super) fn until(body: Body, end: &PermissionEnd) -> Body {
    let end = end.clone().reached().boxed().fuse();
    Body::new(PermittedBody { body, end })
}

impl hyper::body::Body for PermittedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Poll::Ready(error) = self.end.poll_unpin(context) {
            self.body = Body::empty();
            return Poll::Ready(Some(Err(axum::Error::new(error))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
