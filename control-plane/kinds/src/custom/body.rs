//! The fields of a custom object beside its metadata, as JSON.

use std::{borrow::Cow, collections::BTreeMap, sync::OnceLock};

use bytes::Bytes;
use serde_json::{Map, Value};
use trireme_schema::SelectableFields;

/// An object's fields without `apiVersion`, `kind` and `metadata`. The text and the fields are made from each other when
/// they are needed.
#[derive(Debug, Clone)]
pub(super) struct Body {
    text: OnceLock<Bytes>,
    fields: OnceLock<Map<String, Value>>,
    /// Values of the selectable fields. Each watch asks for them.
    selectable: OnceLock<BTreeMap<String, String>>,
}

impl Body {
    pub(super) fn of_text(text: Bytes) -> Self {
        Self {
            text: OnceLock::from(text),
            fields: OnceLock::new(),
            selectable: OnceLock::new(),
        }
    }

    pub(super) fn of_fields(fields: Map<String, Value>) -> Self {
        Self {
            text: OnceLock::new(),
            fields: OnceLock::from(fields),
            selectable: OnceLock::new(),
        }
    }

    /// Returns the JSON object as text.
    pub(super) fn text(&self) -> &Bytes {
        self.text.get_or_init(|| {
            let text = serde_json::to_vec(self.fields()).expect("JSON values have a text");
            text.into()
        })
    }

    /// Returns the fields. Text that is no object, which only a broken store can contain, has none.
    pub(super) fn fields(&self) -> &Map<String, Value> {
        self.fields.get_or_init(|| self.parse())
    }

    /// Returns the fields without keeping them. Lists and watches hold many objects, and count only the size of their text.
    pub(super) fn peek(&self) -> Cow<'_, Map<String, Value>> {
        self.fields
            .get()
            .map_or_else(|| Cow::Owned(self.parse()), Cow::Borrowed)
    }

    /// Returns the value of a selectable field of the object's kind, or `None` for another name.
    pub(super) fn selectable(&self, of_kind: &SelectableFields, name: &str) -> Option<String> {
        let values = self.selectable.get_or_init(|| {
            let fields = self.peek();
            let named = |known: &str| Some((known.to_owned(), of_kind.value(known, &fields)?));
            of_kind.names().filter_map(named).collect()
        });
        values.get(name).cloned()
    }

    fn parse(&self) -> Map<String, Value> {
        let text = self.text.get().map_or(&[][..], |text| text);
        serde_json::from_slice(text).unwrap_or_default()
    }

    /// Returns the fields for changes.
    pub(super) fn fields_mut(&mut self) -> &mut Map<String, Value> {
        self.fields();
        self.text = OnceLock::new();
        self.selectable = OnceLock::new();
        self.fields.get_mut().expect("they were read just now")
    }
}

impl PartialEq for Body {
    fn eq(&self, other: &Self) -> bool {
        let texts = (self.text.get(), other.text.get());
        matches!(texts, (Some(one), Some(two)) if one == two) || self.fields() == other.fields()
    }
}
