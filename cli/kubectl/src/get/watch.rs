//! Watches objects: `get --watch`. On a terminal, the table changes in place.

use std::collections::BTreeMap;

use anyhow::Result;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::output::{Format, Printer, print, warn};
use trireme_cli_runtime::resources::{Selection, object_of};
use trireme_cli_runtime::screen::Screen;
use trireme_cli_runtime::{duration, limits, signals};
use trireme_client::{ClientError, WatchItem};
use trireme_proto::v1::watch_event::Type;
use trireme_proto::v1::{Column, Item, ResourceRef, View, WatchEvent};

use super::rows::event_name;
use super::{Asked, Get};

impl Get<'_> {
    /// Prints the current objects, then each change. Starts again if the server has compacted the watch's revision.
    pub(super) async fn watch(&self, asked: &Asked) -> Result<()> {
        let mut selection = self.args.selection.selection();
        match asked.names.as_slice() {
            [] => {}
            [name] => {
                // Fail at once, with the server's message, if the object does not exist.
                self.resources.get_item(&self.place(asked, name), View::Table).await?;
                let by_name = format!("metadata.name={name}");
                selection.fields = if selection.fields.is_empty() {
                    by_name
                } else {
                    format!("{},{by_name}", selection.fields)
                };
            }
            _ => return Err(Failure::usage("--watch takes one name, or none").into()),
        }
        signals::end_watch()?;
        let place = self.place(asked, "");
        let format = self.format();
        let is_table = matches!(format, Format::Table | Format::Wide);
        let shows_events = self.args.output_watch_events || self.args.watch_only;
        if let Some(screen) = Screen::new().filter(|_| is_table && !shows_events) {
            return self.watch_in_place(asked, &place, &selection, screen).await;
        }
        let view = if is_table { self.view() } else { View::Object };
        let mut printer = Printer::new(format);
        loop {
            let list = self.resources.list_items(&place, &selection, view).await?;
            let mut shape = self.shape(&asked.resource, &list.columns, false);
            for item in list.items.iter().filter(|_| !self.args.watch_only) {
                if is_table {
                    shape.add(item, Type::Added)?;
                } else {
                    self.print_change(&mut printer, item, Type::Added)?;
                }
            }
            if is_table && !shape.table.is_empty() {
                print(&shape.table.render(!self.args.no_headers))?;
            }
            let mut watch = self.resources.watch(&place, &selection, view, list.revision).patient();
            while let Some(event) = next_event(watch.next().await)? {
                let Some(item) = event.item.as_ref().filter(|_| event.r#type() != Type::Bookmark) else {
                    continue;
                };
                if !is_table {
                    self.print_change(&mut printer, item, event.r#type())?;
                    continue;
                }
                let first = shape.table.is_empty();
                shape.add(item, event.r#type())?;
                let widths = shape.table.widths();
                print(&if first {
                    shape.table.render(!self.args.no_headers)
                } else {
                    shape.table.render_last(&widths)
                })?;
            }
            warn("the server no longer has the changes in between; the current state follows");
        }
    }

    /// Prints a changed object, or the event with it.
    fn print_change(&self, printer: &mut Printer, item: &Item, event: Type) -> Result<()> {
        let object = object_of(item)?;
        if self.args.output_watch_events {
            printer.print_event(event_name(event), &object)
        } else {
            printer.print(&object)
        }
    }

    /// Shows the current table, and replaces it when it changes or its ages do.
    async fn watch_in_place(
        &self,
        asked: &Asked,
        place: &ResourceRef,
        selection: &Selection,
        mut screen: Screen,
    ) -> Result<()> {
        loop {
            let list = self
                .resources
                .list_items(place, selection, View::ObjectAndTable)
                .await?;
            let key = |item: &Item| (item.namespace.clone(), item.name.clone());
            let mut items: BTreeMap<_, Item> = list.items.into_iter().map(|item| (key(&item), item)).collect();
            let mut watch = self
                .resources
                .watch(place, selection, View::ObjectAndTable, list.revision)
                .patient();
            let mut frames = tokio::time::interval(limits::SCREEN_PERIOD);
            loop {
                let event = tokio::select! {
                    event = watch.next() => event,
                    _ = frames.tick() => {
                        screen.show(&self.current_table(asked, &list.columns, items.values())?)?;
                        continue;
                    }
                };
                let Some(event) = next_event(event)? else {
                    break;
                };
                match (event.r#type(), event.item) {
                    (Type::Added | Type::Modified, Some(item)) => drop(items.insert(key(&item), item)),
                    (Type::Deleted, Some(item)) => drop(items.remove(&key(&item))),
                    _ => {}
                }
            }
        }
    }

    /// Returns the table of these items, with their present ages.
    fn current_table<'i>(
        &self,
        asked: &Asked,
        columns: &[Column],
        items: impl Iterator<Item = &'i Item>,
    ) -> Result<String> {
        let mut items: Vec<Item> = items.cloned().collect();
        if let Some(key) = self.sort_key() {
            // The field can be missing for a while.
            let _ = key.sort(&mut items, |item| Ok(object_of(item)?.into_value()));
        }
        let now = jiff::Timestamp::now();
        let age = columns.iter().position(|column| column.name == "Age");
        let mut shape = self.shape(&asked.resource, columns, false);
        for item in &mut items {
            let created = object_of(item)?.text("/metadata/creationTimestamp").to_owned();
            if let Some(cell) = age.and_then(|position| item.cells.get_mut(position)) {
                *cell = duration::age(&created, now);
            }
            shape.add(item, Type::Added)?;
        }
        if shape.table.is_empty() {
            return Ok("No resources found yet\n".to_owned());
        }
        Ok(shape.table.render(!self.args.no_headers))
    }
}

/// Returns the next event of a watch, or `None` if the watch must begin again with a list.
fn next_event(event: Result<WatchItem, ClientError>) -> Result<Option<WatchEvent>> {
    match event {
        Ok(WatchItem::Event(event)) => Ok(Some(*event)),
        Ok(WatchItem::Restarted) => Ok(None),
        Err(error) if error.is_gone() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
