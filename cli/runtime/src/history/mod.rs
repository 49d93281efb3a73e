//! Reads the history of one object from the store, and turns its versions into changes.

pub mod changes;

use anyhow::{Context, Result};
use trireme_proto::v1::watch_event::Type;
use trireme_proto::v1::{ObjectVersion, ResourceRef};

use self::changes::{Version, changes};
use crate::error_id::ErrorId;
use crate::exit::{Exit, Failure};
use crate::limits::HISTORY_PAGES_MAX;
use crate::object::Object;
use crate::resources::Resources;

/// Reads versions, newest first, until they contain `wanted` complete changes or the store has no more.
pub async fn read(resources: &Resources, place: &ResourceRef, wanted: usize) -> Result<Vec<Version>> {
    let (mut versions, mut revision) = (Vec::new(), 0);
    for _ in 0..HISTORY_PAGES_MAX {
        let page = resources.history(place, revision).await?;
        for version in &page.versions {
            versions.push(decode(version)?);
        }
        revision = page.next_revision;
        // The oldest change lacks the version before it.
        if revision == 0 || changes(&versions).len() > wanted {
            break;
        }
    }
    if versions.is_empty() {
        let message = format!(
            "{} {:?} does not exist, and the history has no trace of it",
            place.resource, place.name
        );
        return Err(no_history(message).into());
    }
    Ok(versions)
}

/// Reads an object as it was at a revision.
pub async fn object_at(resources: &Resources, place: &ResourceRef, revision: i64) -> Result<Object> {
    let page = resources.history(place, revision).await?;
    let version = page.versions.first().map(decode).transpose()?;
    let found = version.as_ref().and_then(Version::living).cloned();
    let message = || {
        format!(
            "the history has no {} {:?} at revision {revision}",
            place.resource, place.name
        )
    };
    Ok(found.ok_or_else(|| no_history(message()))?)
}

/// Returns the error for a version that the store does not have.
pub fn no_history(message: String) -> Failure {
    let help = "check the name and the namespace; older versions are only in backups";
    Failure::new(Exit::NotFound, message).id(ErrorId::NoHistory).help(help)
}

fn decode(version: &ObjectVersion) -> Result<Version> {
    let object = if version.r#type() == Type::Deleted {
        None
    } else {
        let value = serde_json::from_slice(&version.object).context("the server's answer is not JSON")?;
        Some(Object::new(value)?)
    };
    Ok(Version {
        revision: version.revision,
        is_first: version.r#type() == Type::Added,
        object,
    })
}
