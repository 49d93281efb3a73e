//! Takes the few fields that a request needs from a stored object.
//!
//! A request without a body can name a huge object. It must neither decode that on a worker thread, nor keep it while it waits.

use trireme_apimachinery::limits::STRUCTURE_BYTES_A_BYTE;
use trireme_base::{limits::LARGE_OBJECT_BYTES, status::ApiError};
use trireme_kinds::kind::Kind;
use trireme_kv::flow_control::{PriorityLevel, Requester};

use super::{
    Registry, Stored,
    footprint::footprint,
    large_objects::{self, Effort},
    working_memory::flow_of_namespace,
};

impl Registry {
    /// Returns what `take` makes of an object. Large objects take turns by namespace.
    ///
    /// # Errors
    /// Those of `take`, and `TooManyRequests` if too many large objects wait.
    pub async fn excerpt<K: Kind, T: Send + 'static>(
        &self,
        stored: Stored,
        take: impl FnOnce(&K) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let (level, flow) = (PriorityLevel::Users, flow_of_namespace(&stored.key().namespace));
        let effort = Effort { flow, is_slow: false };
        let mut bytes = stored.size_bytes();
        if bytes < LARGE_OBJECT_BYTES {
            bytes = footprint(stored.ops(), stored.value()) / STRUCTURE_BYTES_A_BYTE;
        }
        let _room = if effort.stays_on_worker(bytes) {
            None
        } else {
            self.room_for(Requester { level, flow }, stored.size_bytes())?
        };
        let work = move || {
            let object = stored.object()?.downcast_ref::<K>();
            take(object.ok_or_else(|| ApiError::internal(format!("a {} has another kind", K::INFO.kind)))?)
        };
        large_objects::encode(effort, bytes, work).await
    }
}
