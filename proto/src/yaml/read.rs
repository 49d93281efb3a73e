//! Parses YAML documents into JSON values, within limits.

use std::collections::{BTreeSet, HashMap};

use granit_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput};
use serde_json::{Map, Value};

use super::bounds::{Bounds, Extent};
use super::resolve::{self, Tag};

/// Namespace of YAML's standard tags.
const YAML_TAGS: &str = "tag:yaml.org,2002:";

/// A YAML document.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Document {
    /// Number of the document, from 1.
    pub number: usize,
    /// Content.
    pub value: Value,
    /// Duplicate keys. The last value counts.
    pub duplicates: Vec<Duplicate>,
}

/// A duplicate key in a map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duplicate {
    /// The key.
    pub key: String,
    /// Line of the second occurrence, from 1.
    pub line: usize,
}

impl std::fmt::Display for Duplicate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {}: key {:?} already set in map", self.line, self.key)
    }
}

/// Error in a YAML text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", place(*document, *position))]
pub struct YamlError {
    /// Number of the document, from 1.
    pub document: usize,
    /// Line and column, from 1.
    pub position: Option<(usize, usize)>,
    /// Message in one line.
    pub reason: String,
}

fn place(document: usize, position: Option<(usize, usize)>) -> String {
    match position {
        Some((line, column)) => format!("line {line}, column {column} (document {document}): "),
        None => format!("document {document}: "),
    }
}

/// Parses all documents of a text. Skips empty ones.
///
/// # Errors
/// Fails if the text is not YAML, has no JSON form, or exceeds a limit.
pub fn read(text: &str, bounds: &Bounds) -> Result<Vec<Document>, YamlError> {
    read_all(text, bounds, false)
}

/// Does the same as [`read`], but reads only `true` and `false` as booleans, as YAML 1.2 and `kustomize` do.
///
/// # Errors
/// Those of [`read`].
pub fn read_with_two_booleans(text: &str, bounds: &Bounds) -> Result<Vec<Document>, YamlError> {
    read_all(text, bounds, true)
}

fn read_all(text: &str, bounds: &Bounds, has_two_booleans: bool) -> Result<Vec<Document>, YamlError> {
    // Some editors write a byte order mark. It is not part of the first key.
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut reader = Reader::new(text, bounds);
    reader.has_two_booleans = has_two_booleans;
    if text.len() > bounds.bytes {
        return Err(reader.error(None, format!("larger than {} bytes", bounds.bytes)));
    }
    let mut documents = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::DocumentStart(..), _) => documents.extend(reader.document()?),
            _ => {}
        }
    }
}

/// A parsed part of a document.
struct Node {
    value: Value,
    extent: Extent,
}

struct Reader<'t> {
    parser: Parser<'t, StrInput<'t>>,
    bounds: &'t Bounds,
    /// `yes`, `no`, `on`, `off`, `y` and `n` are texts.
    has_two_booleans: bool,
    /// Number of the current document.
    number: usize,
    /// Anchored nodes of the current document.
    anchors: HashMap<usize, (Value, Extent)>,
    /// Size of the values in `anchors`. An anchor inside another one is copied for both.
    anchored: Extent,
    aliases: usize,
    /// Size of the current document so far.
    used: Extent,
    duplicates: Vec<Duplicate>,
}

type Next<'t> = (Event<'t>, Span);

impl<'t> Reader<'t> {
    fn new(text: &'t str, bounds: &'t Bounds) -> Self {
        let options = granit_parser::options! {
            emit_comments: false,
            block_scalar_eof_without_line_feed: true,
            // One more level, so that the error names our limit.
            flow_nesting_limit: bounds.depth + 1,
            block_nesting_limit: bounds.depth + 1,
        };
        Self {
            parser: Parser::new_from_str_with_options(text, options),
            bounds,
            has_two_booleans: false,
            number: 1,
            anchors: HashMap::new(),
            anchored: Extent::default(),
            aliases: 0,
            used: Extent::default(),
            duplicates: Vec::new(),
        }
    }

    fn error(&self, at: Option<&Span>, reason: impl Into<String>) -> YamlError {
        YamlError {
            document: self.number,
            position: at.map(|span| (span.start.line(), span.start.col() + 1)),
            reason: reason.into(),
        }
    }

    fn next(&mut self) -> Result<Next<'t>, YamlError> {
        match self.parser.next_event() {
            Some(Ok(next)) => Ok(next),
            Some(Err(error)) => Err(self.syntax(&error)),
            None => Err(self.error(None, "the text ends too early")),
        }
    }

    fn syntax(&self, error: &ScanError) -> YamlError {
        let info = error.info();
        YamlError {
            document: self.number,
            position: Some((error.marker().line(), error.marker().col() + 1)).filter(|(line, _)| *line > 0),
            reason: info.lines().next().unwrap_or_default().to_owned(),
        }
    }

    /// Parses a document up to its end. Returns `None` if it is empty.
    fn document(&mut self) -> Result<Option<Document>, YamlError> {
        if self.number > self.bounds.documents {
            let most = self.bounds.documents;
            return Err(self.error(None, format!("there are more than {most} documents")));
        }
        self.anchors.clear();
        self.anchored = Extent::default();
        (self.aliases, self.used) = (0, Extent::default());
        let first = self.next()?;
        let node = self.node(first, 0)?;
        while !matches!(self.next()?.0, Event::DocumentEnd) {}
        let document = Document {
            number: self.number,
            value: node.value,
            duplicates: std::mem::take(&mut self.duplicates),
        };
        self.number += 1;
        Ok((!document.value.is_null()).then_some(document))
    }

    /// Counts a node. Fails above a limit.
    fn count(&mut self, taken: Extent, level: usize, at: &Span) -> Result<(), YamlError> {
        self.used.nodes += taken.nodes;
        self.used.bytes += taken.bytes;
        self.used.depth = level + taken.depth;
        self.bounds
            .check(&self.used)
            .map_err(|reason| self.error(Some(at), reason))
    }

    /// Parses a node from its first event.
    fn node(&mut self, (event, span): Next<'t>, level: usize) -> Result<Node, YamlError> {
        let anchor = event.anchor_id();
        if anchor.is_some_and(|_| self.anchors.len() >= self.bounds.aliases) {
            let most = self.bounds.aliases;
            return Err(self.error(Some(&span), format!("it has more than {most} anchors")));
        }
        let node = match event {
            Event::Alias(id) => return self.alias(id, level, &span),
            Event::Scalar(text, style, _, tag) => {
                let extent = Extent {
                    nodes: 1,
                    bytes: text.len(),
                    depth: 0,
                };
                self.count(extent, level, &span)?;
                let tag = tag.map(|tag| match tag.suffix_in_namespace(YAML_TAGS) {
                    Some(name) => Tag::named(&name),
                    None => Tag::Text,
                });
                let value = match (tag, style) {
                    (Some(tag), _) => resolve::tagged(&text, tag),
                    (None, ScalarStyle::Plain) if self.has_two_booleans && resolve::is_old_boolean(&text) => {
                        Ok(Value::from(&*text))
                    }
                    (None, ScalarStyle::Plain) => resolve::plain(&text),
                    (None, _) => Ok(Value::from(text.into_owned())),
                };
                let value = value.map_err(|reason| self.error(Some(&span), reason))?;
                Node { value, extent }
            }
            Event::SequenceStart(..) => self.list(level, &span)?,
            Event::MappingStart(..) => self.map(level, &span)?,
            _ => return Err(self.error(Some(&span), "a value is expected here")),
        };
        if let Some(id) = anchor {
            self.anchored.nodes += node.extent.nodes;
            self.anchored.bytes += node.extent.bytes;
            if self.bounds.check(&self.anchored).is_err() {
                return Err(self.error(Some(&span), "its nested anchors are too large"));
            }
            self.anchors.insert(id, (node.value.clone(), node.extent));
        }
        Ok(node)
    }

    fn alias(&mut self, id: usize, level: usize, at: &Span) -> Result<Node, YamlError> {
        self.aliases += 1;
        if self.aliases > self.bounds.aliases {
            let most = self.bounds.aliases;
            return Err(self.error(Some(at), format!("it has more than {most} aliases")));
        }
        let Some(extent) = self.anchors.get(&id).map(|(_, extent)| *extent) else {
            return Err(self.error(Some(at), "the alias names a value that contains it"));
        };
        // Check the limits before copying the value.
        self.count(extent, level, at)?;
        let value = self
            .anchors
            .get(&id)
            .map(|(value, _)| value.clone())
            .unwrap_or_default();
        Ok(Node { value, extent })
    }

    /// Starts a list or map.
    fn begin(&mut self, level: usize, at: &Span) -> Result<Extent, YamlError> {
        let own = Extent {
            nodes: 1,
            bytes: 0,
            depth: 1,
        };
        self.count(own, level, at)?;
        Ok(own)
    }

    fn list(&mut self, level: usize, at: &Span) -> Result<Node, YamlError> {
        let mut extent = self.begin(level, at)?;
        let mut items = Vec::new();
        loop {
            let next = self.next()?;
            if matches!(next.0, Event::SequenceEnd) {
                let value = Value::Array(items);
                return Ok(Node { value, extent });
            }
            let item = self.node(next, level + 1)?;
            extent.add(&item.extent);
            items.push(item.value);
        }
    }

    fn map(&mut self, level: usize, at: &Span) -> Result<Node, YamlError> {
        let mut extent = self.begin(level, at)?;
        let mut map = Map::new();
        let mut named = BTreeSet::new();
        loop {
            let next = self.next()?;
            if matches!(next.0, Event::MappingEnd) {
                let value = Value::Object(map);
                return Ok(Node { value, extent });
            }
            let span = next.1;
            let merges = matches!(&next.0, Event::Scalar(text, ScalarStyle::Plain, _, None) if text == "<<");
            let key = self.node(next, level + 1)?;
            let value = self.next()?;
            let value = self.node(value, level + 1)?;
            extent.add(&key.extent);
            extent.add(&value.extent);
            if merges {
                merge(&mut map, value.value).map_err(|reason| self.error(Some(&span), reason))?;
                continue;
            }
            let key = key_text(key.value).map_err(|reason| self.error(Some(&span), reason))?;
            if !named.insert(key.clone()) {
                self.duplicates.push(Duplicate {
                    key: key.clone(),
                    line: span.start.line(),
                });
            }
            map.insert(key, value.value);
        }
    }
}

impl Extent {
    /// Adds the size of an item to its list or map.
    fn add(&mut self, item: &Self) {
        self.nodes += item.nodes;
        self.bytes += item.bytes;
        self.depth = self.depth.max(item.depth + 1);
    }
}

/// Converts a key to a string, because JSON has only string keys.
fn key_text(key: Value) -> Result<String, String> {
    match key {
        Value::String(text) => Ok(text),
        Value::Bool(value) => Ok(value.to_string()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => {
            Err("a key must be a text, a number or a boolean".to_owned())
        }
    }
}

/// Applies a merge key. It replaces earlier keys in the map. If several maps are merged, the first one has priority.
fn merge(into: &mut Map<String, Value>, value: Value) -> Result<(), String> {
    let maps = match value {
        Value::Array(items) => items,
        one => vec![one],
    };
    for map in maps.into_iter().rev() {
        let Value::Object(map) = map else {
            return Err("map merge requires map or sequence of maps as the value".to_owned());
        };
        into.extend(map);
    }
    Ok(())
}

#[cfg(test)]
pub(super) mod tests;
