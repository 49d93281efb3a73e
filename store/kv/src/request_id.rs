//! Identifier of the API request that a task works for.
//!
//! The server that receives a request runs it within [`scope`], if requests are traced. Calls to other servers carry the identifier
//! in their metadata, so that the leader's log names the same request.

use std::{future::Future, sync::Arc};

use tonic::metadata::{AsciiMetadataValue, MetadataMap};

/// Name of the header and of the metadata entry, as in Kubernetes.
pub const HEADER: &str = "audit-id";

/// Target of the log entries and spans about requests, by which log filters name them.
pub const LOG_TARGET: &str = "trireme::request";

/// Identifiers that one call carries at most. A batch can hold the commands of more requests.
const CARRIED_MAX: usize = 64;

tokio::task_local! {
    static CURRENT: Arc<str>;
}

/// Runs `work` as part of the request `id`.
pub async fn scope<F: Future>(id: Arc<str>, work: F) -> F::Output {
    CURRENT.scope(id, work).await
}

/// Returns the identifier of the request that this task works for, if requests are traced.
#[must_use]
pub fn current() -> Option<Arc<str>> {
    CURRENT.try_with(Arc::clone).ok()
}

/// Adds identifiers to the metadata of a call.
pub fn attach<'a>(metadata: &mut MetadataMap, ids: impl IntoIterator<Item = &'a Arc<str>>) {
    for id in ids.into_iter().take(CARRIED_MAX) {
        if let Ok(value) = AsciiMetadataValue::try_from(&**id) {
            metadata.append(HEADER, value);
        }
    }
}

/// Returns the identifiers in the metadata of a call, separated by spaces.
#[must_use]
pub fn attached(metadata: &MetadataMap) -> String {
    let ids = metadata.get_all(HEADER).into_iter();
    ids.filter_map(|id| id.to_str().ok()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_call_carries_the_ids_of_its_requests() {
        assert_eq!(current(), None);
        let id = scope("one".into(), async { current() }).await.expect("in a request");
        let mut metadata = MetadataMap::new();
        attach(&mut metadata, [&id, &"two".into()]);
        assert_eq!(attached(&metadata), "one two");
        let many = vec![id; CARRIED_MAX + 1];
        attach(&mut metadata, &many);
        assert_eq!(metadata.len(), CARRIED_MAX + 2);
    }
}
