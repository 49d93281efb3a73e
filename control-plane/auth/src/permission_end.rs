//! Ends logs, streams into pods and proxied requests with the permission that opened them.

use std::future::pending;

use futures::{
    FutureExt, Stream, StreamExt,
    future::{BoxFuture, Shared},
    stream::{self, BoxStream},
};
use trireme_base::status::ApiError;

/// End of the caller's permission for a long request. Clones end together.
#[derive(Clone)]
pub struct PermissionEnd(Shared<BoxFuture<'static, ApiError>>);

impl PermissionEnd {
    /// Creates the end that comes when `lost` completes.
    pub(super) fn at(lost: BoxFuture<'static, ApiError>) -> Self {
        Self(lost.shared())
    }

    /// Creates the end of a request that needs none: a short one, or one of another server.
    pub fn never() -> Self {
        Self::at(pending().boxed())
    }

    /// Waits for the end. Returns the reason.
    pub async fn reached(self) -> ApiError {
        self.0.await
    }

    /// Passes items on until the end. Then `last` makes the last item of the reason.
    pub fn limit<T: Send + 'static>(
        self,
        items: impl Stream<Item = T> + Send + 'static,
        last: fn(ApiError) -> T,
    ) -> BoxStream<'static, T> {
        let limited = stream::unfold(Some((items.boxed(), self.0)), move |state| async move {
            let (mut items, mut end) = state?;
            let next = tokio::select! {
                biased;
                error = &mut end => Err(error),
                item = items.next() => Ok(item),
            };
            match next {
                Ok(item) => item.map(|item| (item, Some((items, end)))),
                Err(error) => Some((last(error), None)),
            }
        });
        limited.boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_busy_stream_ends_with_the_reason() {
        let (take_away, taken) = oneshot::channel();
        let end = PermissionEnd::at(taken.map(|error| error.expect("a reason")).boxed());
        let mut items = end.clone().limit(stream::repeat(Ok(1)), Err);
        assert!(matches!(items.next().await, Some(Ok(1))));
        assert!(take_away.send(ApiError::forbidden("no more")).is_ok());
        assert!(matches!(items.next().await, Some(Err(error)) if error.message() == "no more"));
        assert!(items.next().await.is_none());
        assert_eq!(end.reached().await.message(), "no more");
    }
}
