//! Follows one object or a selection with a watch that reconnects to other servers.

use std::collections::BTreeMap;

use anyhow::Result;
use trireme_client::{Watch, WatchItem};
use trireme_proto::v1::watch_event::Type;
use trireme_proto::v1::{ApiResource, View};

use crate::object::Object;
use crate::resolve::reference;
use crate::resources::{Resources, Selection, object_of};

/// Current state of a selection, updated by a watch.
#[derive(Debug)]
pub struct Follow {
    watch: Watch,
    objects: BTreeMap<(String, String), Object>,
    complete: bool,
}

impl Follow {
    /// Follows the objects of a selection.
    pub fn selection(resources: &Resources, resource: &ApiResource, namespace: &str, selection: &Selection) -> Self {
        let watch = resources.watch(&reference(resource, namespace, ""), selection, View::Object, 0);
        Self {
            watch,
            objects: BTreeMap::new(),
            complete: false,
        }
    }

    /// Follows one object.
    pub fn object(resources: &Resources, resource: &ApiResource, namespace: &str, name: &str) -> Self {
        let selection = Selection {
            fields: format!("metadata.name={name}"),
            ..Default::default()
        };
        Self::selection(resources, resource, namespace, &selection)
    }

    /// Waits for a change; the first call waits until the initial state is complete. Cancel safe.
    pub async fn changed(&mut self) -> Result<()> {
        loop {
            let event = match self.watch.next().await? {
                WatchItem::Restarted => {
                    self.objects.clear();
                    self.complete = false;
                    continue;
                }
                WatchItem::Event(event) => event,
            };
            match event.r#type() {
                Type::Bookmark if event.initial_events_end => {
                    self.complete = true;
                    return Ok(());
                }
                Type::Bookmark | Type::Unspecified => continue,
                kind @ (Type::Added | Type::Modified | Type::Deleted) => {
                    let item = event.item.unwrap_or_default();
                    let object = object_of(&item)?;
                    let key = (object.namespace().to_owned(), object.name().to_owned());
                    if kind == Type::Deleted {
                        self.objects.remove(&key);
                    } else {
                        self.objects.insert(key, object);
                    }
                }
            }
            if self.complete {
                return Ok(());
            }
        }
    }

    /// Returns the objects, sorted by namespace and name.
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    /// Returns the first object.
    pub fn first(&self) -> Option<&Object> {
        self.objects.values().next()
    }

    /// Calls `done` with the current state and after each change, until it returns a value.
    pub async fn until<T>(&mut self, mut done: impl FnMut(&Self) -> Result<Option<T>>) -> Result<T> {
        if !self.complete {
            self.changed().await?;
        }
        loop {
            if let Some(outcome) = done(self)? {
                return Ok(outcome);
            }
            self.changed().await?;
        }
    }
}
