//! Stores objects again that an older release stored in another form.

use futures::{StreamExt, stream};
use trireme_apimachinery::kind_info::KindInfo;
use trireme_auth::{Permit, Subresource, Verb};
use trireme_base::{
    limits,
    status::{ApiError, Reason},
};
use trireme_kinds::object::{Object, ObjectKey};
use trireme_kv::{Consistency, KeyRange, RangePages, Revision};

use super::{Registry, Stored, change::Attempts, stored::encode};
use crate::admission::admit::AdmittedChange;

impl Registry {
    /// Brings all objects of a kind into the form that this release stores, with the defaults that came later. Objects
    /// that have this form are not written. Returns the highest revision written; 0 if there is none.
    ///
    /// # Errors
    /// The first error. An object that cannot be migrated does not stop the others (D14).
    pub async fn migrate(&self, permit: &Permit, info: &KindInfo) -> Result<Revision, ApiError> {
        permit.require(&[Verb::Update], info, Subresource::None, &ObjectKey::default())?;
        let ops = trireme_kinds::ops_of(info)
            .ok_or_else(|| ApiError::internal("a kind without functions"))?
            .stored();
        let range = KeyRange::prefix(trireme_kinds::storage_prefix(info));
        let mut pages = RangePages::new(&*self.kv, range, Consistency::Linearizable);
        let (mut revision, mut failure) = (0, None);
        while let Some(page) = pages.next().await? {
            let mut outdated: Vec<Stored> = page.iter().filter_map(|kv| Stored::of_kind(ops, kv)).collect();
            outdated.retain(|stored| stored.is_outdated() || !has_present_form(stored));
            let migrated: Vec<_> = stream::iter(outdated)
                .map(|stored| self.migrate_one(permit, stored))
                .buffer_unordered(limits::LOOP_WRITES_CONCURRENT)
                .collect()
                .await;
            for result in migrated {
                match result {
                    Ok(written) => revision = revision.max(written),
                    Err(error) => failure = failure.or(Some(error)),
                }
            }
        }
        failure.map_or(Ok(revision), Err)
    }

    async fn migrate_one(&self, permit: &Permit, stored: Stored) -> Result<Revision, ApiError> {
        // An unreadable object stays so. The caller should report it and not try again.
        stored
            .object()
            .map_err(|error| ApiError::bad_request(error.message()))?;
        let (ops, key) = (stored.ops(), stored.key());
        let changed = self.change(permit, ops, key, Attempts::of_migration(), |current| {
            present_form(current).map(AdmittedChange::internal)
        });
        match changed.await {
            Err(error) if error.reason() == Reason::NotFound => Ok(0),
            other => other.map(|changed| changed.stored.revision()),
        }
    }
}

fn present_form(stored: &Stored) -> Result<Box<dyn Object>, ApiError> {
    let mut object = stored.decode()?;
    object.set_defaults();
    Ok(object)
}

fn has_present_form(stored: &Stored) -> bool {
    let encoded = present_form(stored).and_then(|mut object| encode(&mut *object));
    encoded.is_ok_and(|value| value == stored.value())
}
