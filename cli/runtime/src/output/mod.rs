//! Output formats: tables, YAML, JSON, JSON paths, descriptions.

pub(crate) mod columns;
pub mod describe;
pub mod neat;
pub mod table;
pub(crate) mod template;

use std::io::Write;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Result;
use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use serde_json::{Value, json};
use trireme_proto::yaml;
use trireme_schema::jsonpath::JsonPath;
use trireme_schema::text;

use crate::exit::{Exit, Failure, without_number};
use crate::object::Object;
use crate::output::columns::CustomColumns;
use crate::output::template::Template;
use crate::tell;

/// Output format of objects.
#[derive(Debug, Clone, PartialEq, Default)]
pub enum Format {
    /// The server's table.
    #[default]
    Table,
    /// The server's table with all columns.
    Wide,
    /// `-o yaml`.
    Yaml(ManagedFields),
    /// `-o json`.
    Json(ManagedFields),
    /// `kind/name`, one per line.
    Name,
    /// YAML that can be applied again.
    Manifest,
    /// `-o jsonpath=TEMPLATE`.
    JsonPath(JsonPath),
    /// The values that a path selects, as a JSON list.
    JsonPathAsJson(JsonPath),
    /// A template of Go.
    Template(Template),
    /// A table with custom columns.
    Columns(CustomColumns),
}

/// Treatment of `metadata.managedFields`, which are only for programs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ManagedFields {
    /// Omit them from the output.
    #[default]
    Hidden,
    /// Print them.
    Shown,
}

/// Returns the error for an unknown format.
fn unknown_format(name: &str) -> String {
    format!(
        "unable to match a printer suitable for the output format {name:?}, allowed formats are: \
         custom-columns,custom-columns-file,go-template,go-template-file,json,jsonpath,jsonpath-as-json,\
         jsonpath-file,manifest,name,template,templatefile,wide,yaml"
    )
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, argument) = text.split_once('=').map_or((text, None), |(n, a)| (n, Some(a)));
        let Some(argument) = argument.filter(|argument| !argument.is_empty()) else {
            return match name {
                "wide" => Ok(Self::Wide),
                "yaml" => Ok(Self::Yaml(ManagedFields::Hidden)),
                "json" => Ok(Self::Json(ManagedFields::Hidden)),
                "name" => Ok(Self::Name),
                "manifest" => Ok(Self::Manifest),
                "custom-columns" => Err("custom-columns format specified but no custom columns given".to_owned()),
                "jsonpath" | "jsonpath-as-json" | "jsonpath-file" | "go-template" | "go-template-file" | "template"
                | "templatefile" => Err("template format specified but no template given".to_owned()),
                _ => Err(unknown_format(name)),
            };
        };
        let file = || {
            let text = std::fs::read_to_string(argument);
            text.map_err(|error| {
                format!(
                    "error reading template {argument}: {}",
                    without_number(&error.to_string())
                )
            })
        };
        let path = |text: &str| {
            let path = text.parse::<JsonPath>();
            path.map_err(|reason| format!("error parsing jsonpath {text}, {reason}"))
        };
        let template = |text: &str| {
            let template = text.parse::<Template>();
            template.map_err(|reason| format!("error parsing template {text}, {reason}"))
        };
        match name {
            "jsonpath" => path(argument).map(Self::JsonPath),
            "jsonpath-file" => path(file()?.trim_end_matches('\n')).map(Self::JsonPath),
            "jsonpath-as-json" => path(argument).map(Self::JsonPathAsJson),
            "go-template" | "template" => template(argument).map(Self::Template),
            "go-template-file" | "templatefile" => template(&file()?).map(Self::Template),
            "custom-columns" => argument.parse().map(Self::Columns),
            "custom-columns-file" => CustomColumns::of_file(&file()?).map(Self::Columns),
            _ => Err(unknown_format(text)),
        }
    }
}

/// Flag for the output format.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct OutputArgs {
    /// Output format: wide, yaml, json, name, manifest, jsonpath=TEMPLATE, go-template=TEMPLATE, custom-columns=HEADING:PATH,...
    #[arg(short = 'o', long = "output", value_name = "FORMAT")]
    output: Option<Format>,
    /// Also show who manages which fields, in YAML and JSON
    #[arg(long, hide = true)]
    show_managed_fields: bool,
    /// A template may name fields that an object does not have
    #[arg(
        long,
        hide = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_name = "BOOL"
    )]
    allow_missing_template_keys: Option<bool>,
}

impl OutputArgs {
    /// Returns the format, or a table.
    pub fn format(&self) -> Format {
        self.chosen().unwrap_or_default()
    }

    /// Returns the format, if one was chosen.
    pub fn chosen(&self) -> Option<Format> {
        let is_strict = self.allow_missing_template_keys == Some(false);
        Some(match self.output.clone()? {
            Format::JsonPath(path) if is_strict => Format::JsonPath(path.strict()),
            Format::JsonPathAsJson(path) if is_strict => Format::JsonPathAsJson(path.strict()),
            Format::Template(template) if is_strict => Format::Template(template.strict()),
            Format::Yaml(_) if self.show_managed_fields => Format::Yaml(ManagedFields::Shown),
            Format::Json(_) if self.show_managed_fields => Format::Json(ManagedFields::Shown),
            format => format,
        })
    }
}

/// Formats JSON as `kubectl` does: four spaces a level, and HTML characters escaped.
pub fn pretty_json(value: &Value) -> String {
    let mut bytes = Vec::new();
    let indented = PrettyFormatter::with_indent(b"    ");
    // Writing a value to memory cannot fail.
    let _ = value.serialize(&mut Serializer::with_formatter(&mut bytes, indented));
    text::escape_html(String::from_utf8_lossy(&bytes).into_owned()) + "\n"
}

/// Prints objects in a format other than a table. A single named object is printed alone, others as a list.
pub fn print_objects(format: &Format, objects: &[Object], single: bool) -> Result<()> {
    match (format, objects) {
        (Format::Name, _) => print(&objects.iter().map(|o| o.title() + "\n").collect::<String>()),
        (Format::Manifest, _) => {
            let texts = objects
                .iter()
                .map(|object| yaml::to_string(&neat::manifest(object.value())));
            print(&texts.collect::<Vec<_>>().join("---\n"))
        }
        (Format::Columns(columns), _) => print_columns(columns, objects.iter().map(Object::value)),
        (_, [one]) if single => print_value(format, one.value().clone()),
        (_, several) => {
            let items: Vec<&Value> = several.iter().map(Object::value).collect();
            let list = json!({"apiVersion": "v1", "kind": "List", "items": items, "metadata": {"resourceVersion": ""}});
            print_value(format, list)
        }
    }
}

/// Prints a value that need not be an object.
pub fn print_value(format: &Format, value: Value) -> Result<()> {
    match format {
        Format::Yaml(managed) => print(&yaml::to_string(&managed.applied_to(value))),
        Format::Json(managed) => print(&pretty_json(&managed.applied_to(value))),
        Format::JsonPath(template) => print(&template.render(&value).map_err(|reason| no_fit(&reason))?),
        Format::JsonPathAsJson(path) => {
            let values = path.values(&value).map_err(|reason| no_fit(&reason))?;
            print(&pretty_json(&json!(values)))
        }
        Format::Template(template) => print(&template.render(&value).map_err(|reason| template_error(&reason))?),
        Format::Columns(columns) => print_columns(columns, [&value]),
        Format::Table | Format::Wide | Format::Name | Format::Manifest => {
            Err(Failure::usage("use -o json, yaml or jsonpath=TEMPLATE").into())
        }
    }
}

fn print_columns<'v>(columns: &CustomColumns, values: impl IntoIterator<Item = &'v Value>) -> Result<()> {
    print(&columns.render(values).map_err(|reason| no_fit(&reason))?)
}

/// Prints objects one after the other.
#[derive(Debug)]
pub struct Printer {
    format: Format,
    is_first: bool,
}

impl Printer {
    /// The format must be other than a table.
    pub fn new(format: Format) -> Self {
        Self { format, is_first: true }
    }

    /// Prints one object. Later objects are printed without headings.
    pub fn print(&mut self, object: &Object) -> Result<()> {
        self.separate()?;
        print_objects(&self.format, std::slice::from_ref(object), true)?;
        self.omit_headings();
        Ok(())
    }

    /// Prints an event of a watch, as the Kubernetes API sends it. Names are printed without it.
    pub fn print_event(&mut self, kind: &str, object: &Object) -> Result<()> {
        let managed = match &self.format {
            Format::Name | Format::Manifest => return self.print(object),
            Format::Json(managed) | Format::Yaml(managed) => *managed,
            _ => ManagedFields::Shown,
        };
        let event = json!({"type": kind, "object": managed.applied_to(object.value().clone())});
        if matches!(self.format, Format::Json(_)) {
            // Each event is on a line, for programs that read them one by one.
            return say(text::escape_html(event.to_string()));
        }
        self.separate()?;
        print_value(&self.format, event)?;
        self.omit_headings();
        Ok(())
    }

    /// Begins a new document, unless it is the first one.
    fn separate(&mut self) -> Result<()> {
        let is_first = std::mem::replace(&mut self.is_first, false);
        match self.format {
            Format::Yaml(_) | Format::Manifest if !is_first => print("---\n"),
            _ => Ok(()),
        }
    }

    fn omit_headings(&mut self) {
        if let Format::Columns(columns) = &mut self.format {
            columns.omit_headings();
        }
    }
}

/// Error for a template that does not match the objects.
fn no_fit(reason: &str) -> Failure {
    Failure::new(Exit::Other, format!("error executing jsonpath: {reason}"))
}

fn template_error(reason: &str) -> Failure {
    Failure::new(Exit::Other, format!("error executing template: {reason}"))
}

impl ManagedFields {
    /// Returns the value, without `managedFields` if they are hidden.
    pub fn applied_to(self, whole: Value) -> Value {
        match self {
            Self::Hidden => without_owners(whole),
            Self::Shown => whole,
        }
    }
}

/// Removes `managedFields` from an object or a list.
fn without_owners(mut whole: Value) -> Value {
    let hide = |object: &mut Value| {
        if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
            metadata.remove("managedFields");
        }
    };
    hide(&mut whole);
    let items = whole.get_mut("items").and_then(Value::as_array_mut);
    items.into_iter().flatten().for_each(hide);
    whole
}

/// Prints a report: text made for people, or its data in another format.
pub fn show(format: &Format, json: impl FnOnce() -> Value, text: impl FnOnce() -> String) -> Result<()> {
    match format {
        Format::Table | Format::Wide => print(&text()),
        format => print_value(format, json()),
    }
}

/// Writes to standard output. Exits quietly if the reader has closed the pipe (`| head`).
pub fn print(text: &str) -> Result<()> {
    print_bytes(text.as_bytes())
}

/// Like [`print()`], for data that may be no text.
pub fn print_bytes(bytes: &[u8]) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(bytes).and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => Ok(other?),
    }
}

/// Prints a line of progress or result.
pub fn say(line: impl AsRef<str>) -> Result<()> {
    print(&format!("{}\n", line.as_ref()))
}

/// Tells that a selection is empty, in a namespace or, if that is empty, in all of them.
pub fn tell_none_found(namespace: &str) {
    match namespace {
        "" => tell!("No resources found"),
        namespace => tell!("No resources found in {namespace} namespace."),
    }
}

/// Asks whether to continue.
pub fn is_confirmed() -> Result<bool> {
    print("Do you want to continue? (y/n): ")?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(answer.trim(), "y" | "Y" | "yes"))
}

/// Prints a note or warning to standard error.
pub fn warn(line: impl AsRef<str>) {
    tell!("Warning: {}", line.as_ref());
}

/// Number of warnings that servers have sent to this program.
static WARNINGS: AtomicUsize = AtomicUsize::new(0);

/// Prints the server's warnings.
pub fn warn_all(warnings: &[String]) {
    warnings.iter().for_each(warn);
    WARNINGS.fetch_add(warnings.len(), Ordering::Relaxed);
}

/// Fails if the server's warnings count as errors and there were some.
pub fn no_warnings(count_as_errors: bool) -> Result<()> {
    match WARNINGS.load(Ordering::Relaxed) {
        count if count_as_errors && count > 0 => {
            let message = format!("{} received", text::counted(count, "warning"));
            Err(Failure::new(Exit::Other, message).into())
        }
        _ => Ok(()),
    }
}

/// Formats a number of bytes for people.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["B", "KiB", "MiB", "GiB"];
    let mut value = bytes as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit + 1 < UNITS.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 {
        format!("{bytes} B")
    } else {
        format!("{value:.1} {}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_for_people() {
        for (bytes, expected) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_536, "1.5 KiB"),
            (5 << 20, "5.0 MiB"),
            (3 << 40, "3072.0 GiB"),
        ] {
            assert_eq!(size(bytes), expected);
        }
    }

    #[test]
    fn owners_are_not_shown() {
        let object = |meta: Value| json!({"kind": "ConfigMap", "metadata": meta});
        let (full, shown) = (
            object(json!({"name": "a", "managedFields": [{}]})),
            object(json!({"name": "a"})),
        );
        assert_eq!(without_owners(full.clone()), shown);
        let list = |item: &Value| json!({"kind": "List", "items": [item, item], "metadata": {}});
        assert_eq!(without_owners(list(&full)), list(&shown));
        assert_eq!(without_owners(json!({"items": 1})), json!({"items": 1}));
    }
}
