//! Hands the fields of client-side apply over to a manager that applies through the server.
//!
//! Client-side apply owns fields by updates. While it does, fields that a user removes from the configuration stay in the
//! object. So after a server-side apply, `kubectl` makes the new manager their owner, and applies again.

use trireme_apimachinery::fields::field_set::FieldSet;
use trireme_proto::api::meta::v1::ManagedFieldsEntry;

use super::{
    client_side::{APPLIER, CLIENT_SIDE_APPLIER, RECORD},
    managers::{Managed, ManagerId, Managers, Operation},
};

/// Owner of the annotation of client-side apply, which no configuration has.
const RECORD_KEEPER: &str = "kubectl-last-applied";
/// Manager of all commands of `trireme` until December 2026. Since then they have the managers of `kubectl`.
const FORMER_MANAGER: &str = "trireme";

/// Returns the owners after `applier` has taken over the fields of client-side apply. `api_version` is that of its
/// configuration. Returns `None` if there is nothing to take over.
pub fn take_over(entries: &[ManagedFieldsEntry], api_version: &str, applier: &str) -> Option<Vec<ManagedFieldsEntry>> {
    let mut managers = Managers::decode(entries).ok()?;
    let is_taken = |id: &ManagerId, managed: &Managed| match id.operation {
        Operation::Update => id.name == CLIENT_SIDE_APPLIER || managed.fields.has(&RECORD),
        Operation::Apply => id.name == FORMER_MANAGER && applier == APPLIER,
    };
    let taken = managers.entries.iter();
    let taken = taken.filter(|(id, managed)| id.subresource.is_empty() && is_taken(id, managed));
    let taken: Vec<ManagerId> = taken.map(|(id, _)| id.clone()).collect();
    if taken.is_empty() {
        return None;
    }
    let mut own = managers.entries.remove(&of_apply(applier)).unwrap_or_else(|| Managed {
        fields: FieldSet::default(),
        api_version: api_version.to_owned(),
        time: None,
    });
    let record = FieldSet::of_paths(&[&RECORD]);
    let mut has_record = false;
    for id in taken {
        let Some(mut managed) = managers.entries.remove(&id) else {
            continue;
        };
        has_record |= managed.fields.has(&RECORD);
        if id.name == FORMER_MANAGER && id.operation == Operation::Update {
            // It also owns what `label`, `scale` and others have set. These fields must stay.
            managed.fields.subtract(&own.fields.union(&record));
            managers.entries.insert(id, managed);
        } else if managed.api_version == own.api_version {
            own.fields.add(&managed.fields);
        }
    }
    if has_record && applier == APPLIER {
        own.fields.subtract(&record);
        let kept = Managed {
            fields: record,
            ..own.clone()
        };
        managers.win(of_apply(RECORD_KEEPER), kept);
    } else if has_record {
        // The server updates the annotation only for `kubectl`. The next apply of this manager removes it.
        own.fields.add(&record);
    }
    managers.entries.insert(of_apply(applier), own);
    Some(managers.encode())
}

fn of_apply(manager: &str) -> ManagerId {
    ManagerId {
        name: manager.to_owned(),
        operation: Operation::Apply,
        api_version: String::new(),
        subresource: String::new(),
    }
}
