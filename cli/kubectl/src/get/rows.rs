//! Layout of the tables that `get` prints: the server's columns, and those that flags add.

use anyhow::Result;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::resources::object_of;
use trireme_proto::v1::watch_event::Type;
use trireme_proto::v1::{Column, Item};

/// Returns the name that the Kubernetes API gives to an event of a watch.
pub(super) fn event_name(event: Type) -> &'static str {
    match event {
        Type::Added => "ADDED",
        Type::Modified => "MODIFIED",
        Type::Deleted => "DELETED",
        Type::Bookmark => "BOOKMARK",
        Type::Unspecified => "",
    }
}

/// Layout of a table.
pub(super) struct Shape {
    pub(super) table: Table,
    /// Indexes of the visible cells.
    shown: Vec<usize>,
    /// Index of the server's name cell, if there is one.
    name_cell: Option<usize>,
    namespaces: bool,
    labels: bool,
    label_columns: Vec<String>,
    events: bool,
    prefix: String,
}

pub(super) struct ShapeOptions<'c> {
    pub(super) columns: &'c [Column],
    pub(super) wide: bool,
    pub(super) namespaces: bool,
    pub(super) labels: bool,
    pub(super) label_columns: &'c [String],
    pub(super) events: bool,
    pub(super) prefix: String,
}

impl Shape {
    pub(super) fn new(options: ShapeOptions<'_>) -> Self {
        let ShapeOptions {
            columns,
            wide,
            namespaces,
            labels,
            label_columns,
            events,
            prefix,
        } = options;
        let name_cell = columns.iter().position(|c| c.name.eq_ignore_ascii_case("name"));
        let shown: Vec<usize> = (0..columns.len())
            .filter(|&i| wide || columns[i].priority == 0)
            .collect();
        let mut header: Vec<&str> = Vec::new();
        if events {
            header.push("event");
        }
        if namespaces {
            header.push("namespace");
        }
        if name_cell.is_none() {
            header.push("name");
        }
        header.extend(shown.iter().map(|&i| columns[i].name.as_str()));
        header.extend(label_columns.iter().map(|key| key.rsplit('/').next().unwrap_or(key)));
        if labels {
            header.push("labels");
        }
        Self {
            table: Table::new(header),
            shown,
            name_cell,
            namespaces,
            labels,
            label_columns: label_columns.to_vec(),
            events,
            prefix,
        }
    }

    /// Adds a row. `event` is shown if the events of a watch were requested.
    pub(super) fn add(&mut self, item: &Item, event: Type) -> Result<()> {
        let mut cells = Vec::new();
        if self.events {
            cells.push(event_name(event).to_owned());
        }
        if self.namespaces {
            cells.push(item.namespace.clone());
        }
        if self.name_cell.is_none() {
            cells.push(format!("{}{}", self.prefix, item.name));
        }
        for &position in &self.shown {
            let cell = item.cells.get(position).cloned().unwrap_or_default();
            let is_name = self.name_cell == Some(position);
            cells.push(if is_name {
                format!("{}{cell}", self.prefix)
            } else {
                cell
            });
        }
        if !self.label_columns.is_empty() {
            let object = object_of(item)?;
            let labels = object.texts("/metadata/labels");
            let value = |key: &String| labels.get(key.as_str()).copied().unwrap_or_default().to_owned();
            cells.extend(self.label_columns.iter().map(value));
        }
        if self.labels {
            let object = object_of(item)?;
            let labels: Vec<String> = object
                .texts("/metadata/labels")
                .iter()
                .map(|(k, v)| format!("{k}={v}"))
                .collect();
            cells.push(if labels.is_empty() {
                "<none>".to_owned()
            } else {
                labels.join(",")
            });
        }
        self.table.row(cells);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;

    use super::*;

    fn column(name: &str, priority: i32) -> Column {
        Column {
            name: name.to_owned(),
            priority,
            ..Default::default()
        }
    }

    fn item(cells: &[&str]) -> Item {
        let object = br#"{"apiVersion":"v1","kind":"Pod","metadata":{"labels":{"a":"b"}}}"#;
        Item {
            cells: cells.iter().map(|&c| c.to_owned()).collect(),
            namespace: "shop".to_owned(),
            name: "hello".to_owned(),
            object: object.to_vec().into(),
            ..Default::default()
        }
    }

    #[test]
    fn columns_follow_the_server() {
        let columns = [column("Ready", 0), column("Node", 1), column("Age", 0)];
        let render = |wide, namespaces, labels, prefix: &str, columns: &[Column], cells: &[&str]| {
            let options = ShapeOptions {
                columns,
                wide,
                namespaces,
                labels,
                label_columns: &[],
                events: false,
                prefix: prefix.to_owned(),
            };
            let mut shape = Shape::new(options);
            shape.add(&item(cells), Type::Added).unwrap();
            shape.table.render(true)
        };
        let cells = ["1/1", "node-1", "3s"];
        let mut all = render(false, false, false, "", &columns, &cells);
        all += &render(true, true, true, "pod/", &columns, &cells);
        all += &render(
            false,
            false,
            false,
            "pod/",
            &[column("Name", 0), column("Age", 0)],
            &["hello", "3s"],
        );
        // Some kinds have the name in a later column.
        all += &render(
            false,
            false,
            false,
            "",
            &[column("Reason", 0), column("Name", 1)],
            &["Started", "hello.1"],
        );
        expect![[r#"
            NAME    READY   AGE
            hello   1/1     3s
            NAMESPACE   NAME        READY   NODE     AGE   LABELS
            shop        pod/hello   1/1     node-1   3s    a=b
            NAME        AGE
            pod/hello   3s
            REASON
            Started
        "#]]
        .assert_eq(&all);
    }
}
