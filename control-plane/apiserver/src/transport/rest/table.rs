//! The columns and cells of tables, as Kubernetes' own printers give them. Pure.

use serde_json::{Value, json};
use trireme_apimachinery::kind_info::{CellType, ColumnDefinition};
use trireme_kinds::human::duration_between;
use trireme_proto::api::{autoscaling::v1::Scale, meta::v1::Time};

const NAME: &str = "Name";
/// Cell of a custom kind whose field is missing.
const NO_VALUE: &str = "<none>";
const NAME_DESCRIPTION: &str = "Name, unique among the objects of a kind in a namespace.";

/// The columns of a scale, without its name.
pub(super) const SCALE_COLUMNS: &[ColumnDefinition] = &[
    ColumnDefinition {
        name: "Desired",
        priority: 0,
        description: "Desired number of pods.",
        cell_type: CellType::Integer,
    },
    ColumnDefinition {
        name: "Available",
        priority: 0,
        description: "Current number of pods.",
        cell_type: CellType::Integer,
    },
    ColumnDefinition {
        name: "Age",
        priority: 0,
        description: "Time since the object was created.",
        cell_type: CellType::Text,
    },
];

/// The definitions of a kind's columns: its name first, unless it has a column for that.
pub(super) fn definitions(columns: &[ColumnDefinition]) -> Value {
    let mut all = Vec::new();
    if needs_name(columns) {
        all.push(definition((NAME, "string", "name"), 0, NAME_DESCRIPTION));
    }
    all.extend(columns.iter().map(|column| {
        let (type_name, format) = match column.cell_type {
            CellType::Integer => ("integer", ""),
            CellType::Boolean => ("boolean", ""),
            CellType::IntegerInText | CellType::Text if column.name == NAME => ("string", "name"),
            CellType::IntegerInText | CellType::Text => ("string", ""),
            CellType::Declared { type_name, format } => (type_name, format),
        };
        definition((column.name, type_name, format), column.priority, column.description)
    }));
    Value::Array(all)
}

fn definition((name, type_name, format): (&str, &str, &str), priority: i32, description: &str) -> Value {
    json!({"name": name, "type": type_name, "format": format, "description": description, "priority": priority})
}

/// The cells of an object, each of the type that its column has.
pub(super) fn cells(columns: &[ColumnDefinition], name: &str, cells: Vec<String>) -> Vec<Value> {
    let mut all = Vec::with_capacity(cells.len() + 1);
    if needs_name(columns) {
        all.push(Value::from(name));
    }
    for (column, cell) in columns.iter().zip(cells) {
        all.push(typed(column.cell_type, cell));
    }
    all
}

/// The cells of a scale.
pub(super) fn scale_cells(scale: &Scale, now: Time) -> Vec<Value> {
    let meta = scale.metadata.clone().unwrap_or_default();
    let age = meta
        .creation_timestamp
        .map_or_else(|| "<unknown>".to_owned(), |then| duration_between(then, now));
    let wanted = scale.spec.as_ref().map_or(0, |spec| spec.replicas);
    let present = scale.status.as_ref().map_or(0, |status| status.replicas);
    vec![
        Value::from(meta.name),
        Value::from(wanted),
        Value::from(present),
        Value::from(age),
    ]
}

fn needs_name(columns: &[ColumnDefinition]) -> bool {
    let names_object = |column: &ColumnDefinition| {
        // A custom kind can have such a column beside the name.
        column.name == NAME && !matches!(column.cell_type, CellType::Declared { .. })
    };
    !columns.iter().any(names_object)
}

fn typed(cell_type: CellType, cell: String) -> Value {
    match cell_type {
        CellType::Integer | CellType::IntegerInText => cell.parse::<i64>().map_or(Value::String(cell), Value::from),
        CellType::Boolean => cell.parse::<bool>().map_or(Value::String(cell), Value::from),
        CellType::Text => Value::String(cell),
        CellType::Declared { .. } if cell == NO_VALUE => Value::Null,
        CellType::Declared { type_name, .. } => match type_name {
            "integer" | "number" | "boolean" => cell.parse::<Value>().unwrap_or(Value::String(cell)),
            _ => Value::String(cell),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_first_and_numbers_are_numbers() {
        let info = trireme_registry::admission::ops_of("apps", "deployments").info();
        let definitions = definitions(info.columns);
        assert_eq!(
            definitions[0],
            json!({"name": "Name", "type": "string", "format": "name", "description": NAME_DESCRIPTION, "priority": 0})
        );
        let up_to_date = definitions
            .as_array()
            .expect("a list")
            .iter()
            .find(|column| column["name"] == "Up-to-date");
        assert_eq!(up_to_date.expect("a column")["type"], "integer");
        let columns = [
            ColumnDefinition {
                name: "Ready",
                priority: 0,
                description: "",
                cell_type: CellType::Text,
            },
            ColumnDefinition {
                name: "Available",
                priority: 0,
                description: "",
                cell_type: CellType::Integer,
            },
        ];
        let cells = cells(&columns, "web", vec!["1/2".to_owned(), "1".to_owned()]);
        assert_eq!(cells, [json!("web"), json!("1/2"), json!(1)]);
    }

    #[test]
    fn events_have_their_name_where_they_say() {
        let info = trireme_registry::admission::ops_of("", "events").info();
        let definitions = definitions(info.columns);
        let names: Vec<&Value> = definitions
            .as_array()
            .expect("a list")
            .iter()
            .map(|column| &column["name"])
            .collect();
        assert_eq!(names.iter().filter(|name| **name == "Name").count(), 1);
        assert_ne!(names[0], "Name");
    }

    #[test]
    fn what_is_no_number_stays_text() {
        assert_eq!(typed(CellType::Integer, "<unknown>".to_owned()), json!("<unknown>"));
        assert_eq!(typed(CellType::Boolean, "true".to_owned()), json!(true));
        assert_eq!(typed(CellType::Text, "7".to_owned()), json!("7"));
    }
}
