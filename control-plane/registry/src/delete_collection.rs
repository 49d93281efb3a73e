//! Deletes the objects of a range, slice by slice.
//!
//! The deletions are separate transactions. Objects that another client deletes meanwhile count as deleted. Objects
//! that are created after the first slice was read stay.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use trireme_auth::{Permit, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_kinds::object::KindOps;

use super::{DeleteOptions, ListRequest, ObjectList, ReadFrom, Registry, Stored, list::RetainedSlices};

impl Registry {
    /// Deletes the selected objects of a range, or marks them for deletion. Returns their list as it was before. The
    /// list reads the objects again, because they may be too many to keep in memory.
    ///
    /// # Errors
    /// The first error of a deletion. Objects that were deleted before stay deleted.
    pub async fn delete_collection(
        self: &Arc<Self>,
        permit: &Permit,
        ops: &'static dyn KindOps,
        request: &ListRequest,
        options: &DeleteOptions,
    ) -> Result<ObjectList, ApiError> {
        options.check()?;
        // The caller can have withheld its options. A later check would stop a pod that deletes itself among others.
        permit.identity().credentials().require_valid()?;
        let mut list = self.begin_list(permit, Verb::DeleteCollection, ops, request, RetainedSlices::Nothing)?;
        while list.end().is_none() {
            let objects = list.next().await?;
            stream::iter(objects)
                .map(|stored| self.delete_found(permit, stored, options))
                .buffer_unordered(limits::COLLECTION_DELETES_CONCURRENT)
                .try_collect::<()>()
                .await?;
        }
        let found = ListRequest {
            from: ReadFrom::Exactly(list.revision()),
            ..request.clone()
        };
        self.begin_list(permit, Verb::DeleteCollection, ops, &found, RetainedSlices::Nothing)
    }

    async fn delete_found(&self, permit: &Permit, stored: Stored, options: &DeleteOptions) -> Result<(), ApiError> {
        let uid = stored.metadata()?.uid;
        let deleted = self
            .delete_permitted(permit, stored.ops(), stored.key(), Some(&uid), options)
            .await;
        match deleted {
            Err(error) if error.reason() != Reason::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
