//! Status of a server, with the state of its cluster key. That state travels in the response's metadata.

use tonic::{Response, metadata::MetadataValue};
use trireme_proto::v1::ServerStatusResponse;

const HAS_KEY: &str = "trireme-has-cluster-key";

/// Response to a status call.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ServerReport {
    pub(crate) status: ServerStatusResponse,
    /// True if the server has the cluster key in use. Quarantined servers and older versions do not say.
    pub(crate) has_key: Option<bool>,
}

impl ServerReport {
    pub(crate) fn response(status: ServerStatusResponse, has_key: bool) -> Response<ServerStatusResponse> {
        let mut response = Response::new(status);
        let value = MetadataValue::from_static(if has_key { "true" } else { "false" });
        response.metadata_mut().insert(HAS_KEY, value);
        response
    }

    pub(crate) fn read(response: Response<ServerStatusResponse>) -> Self {
        Self {
            has_key: response.metadata().get(HAS_KEY).map(|value| value == "true"),
            status: response.into_inner(),
        }
    }

    pub(crate) fn lacks_key(&self) -> bool {
        self.has_key == Some(false)
    }
}
