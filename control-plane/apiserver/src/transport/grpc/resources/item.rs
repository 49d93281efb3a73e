//! Encodes stored objects as items of gRPC responses.

use bytes::Bytes;
use prost::Message;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{environment::Environment, status::ApiError};
use trireme_kinds::object::Object;
use trireme_proto::{
    api::autoscaling::v1::Scale,
    v1::{Column, Encoding, Item, View, WatchEvent, watch_event::Type},
};
use trireme_registry::{ApiKind, EncodingKey, Stored, WatchObject};

use super::watch_wire::frame;
use crate::handlers::verbs::{Outcome, metadata_of};

/// Version of `meta.k8s.io` for metadata without object.
const META_VERSION: &str = "v1";

/// Requested format of a response.
#[derive(Debug, Clone)]
pub(super) struct ItemFormat {
    encoding: Encoding,
    view: View,
    /// Clock for ages. It is read for each row, because a watch lasts long.
    environment: Environment,
}

/// Returns an item that only names an object.
pub(super) fn without_object(stored: &Stored) -> Item {
    Item {
        namespace: stored.key().namespace.clone(),
        name: stored.key().name.clone(),
        revision: stored.revision(),
        ..Item::default()
    }
}

impl ItemFormat {
    pub(super) fn new(encoding: i32, view: i32, environment: &Environment) -> Result<Self, ApiError> {
        Ok(Self {
            encoding: Encoding::try_from(encoding).map_err(|_| super::unknown("encoding", encoding))?,
            view: View::try_from(view).map_err(|_| super::unknown("view", view))?,
            environment: environment.clone(),
        })
    }

    pub(super) fn encoding(&self) -> Encoding {
        self.encoding
    }

    fn is_table(&self) -> bool {
        matches!(self.view, View::Table | View::ObjectAndTable)
    }

    /// Encodes one object of a list.
    pub(super) fn item(&self, stored: &Stored) -> Result<Item, ApiError> {
        self.with_object(stored, self.object(stored)?)
    }

    /// Returns the frame of an event. Watches with the same format share its bytes, except for tables, whose columns
    /// and ages depend on the watch.
    pub(super) fn event(&self, happened: Type, told: &WatchObject, columns: Vec<Column>) -> Result<Bytes, ApiError> {
        let make = |stored: &Stored| {
            let event = WatchEvent {
                r#type: happened as i32,
                revision: stored.revision(),
                item: Some(self.item(stored)?),
                initial_events_end: false,
                columns,
            };
            frame(&event)
        };
        if self.is_table() {
            return make(told);
        }
        let form = EncodingKey {
            api: ApiKind::Grpc,
            event: happened.as_str_name(),
            encoding: self.encoding,
            metadata: (self.view == View::Metadata).then_some(META_VERSION),
        };
        told.in_form(form, make)
    }

    fn object(&self, stored: &Stored) -> Result<Bytes, ApiError> {
        match self.view {
            View::Object | View::ObjectAndTable => self.encode_object(stored),
            View::Metadata => self.encode_metadata(stored),
            View::Table => Ok(Bytes::new()),
        }
    }

    fn with_object(&self, stored: &Stored, object: Bytes) -> Result<Item, ApiError> {
        let cells = if self.is_table() {
            stored.peek()?.cells(self.environment.now())
        } else {
            Vec::new()
        };
        Ok(Item {
            object,
            cells,
            namespace: stored.key().namespace.clone(),
            name: stored.key().name.clone(),
            revision: stored.revision(),
            warnings: Vec::new(),
            columns: Vec::new(),
        })
    }

    /// Encodes the result of a read or write.
    pub(super) fn outcome(&self, outcome: &Outcome, warnings: Vec<String>) -> Result<Item, ApiError> {
        match outcome {
            Outcome::Object(stored) => self.single(stored, warnings),
            Outcome::Scale(scale, stored) => self.scale(scale, stored),
        }
    }

    /// Encodes an object that is the only one in its response.
    fn single(&self, stored: &Stored, warnings: Vec<String>) -> Result<Item, ApiError> {
        Ok(Item {
            warnings,
            columns: self.columns(stored.kind()),
            ..self.item(stored)?
        })
    }

    /// Encodes an answer that is not stored.
    pub(super) fn unstored(&self, object: &dyn Object, warnings: Vec<String>) -> Result<Item, ApiError> {
        let encoded = match self.encoding {
            Encoding::Protobuf => object.to_protobuf(),
            Encoding::Json => object.to_json().map_err(no_json)?.into(),
        };
        Ok(Item {
            object: encoded,
            namespace: object.metadata().namespace.clone(),
            name: object.metadata().name.clone(),
            warnings,
            ..Item::default()
        })
    }

    /// Encodes a scale.
    fn scale(&self, scale: &Scale, stored: &Stored) -> Result<Item, ApiError> {
        let object = match self.encoding {
            Encoding::Protobuf => scale.encode_to_vec(),
            Encoding::Json => serde_json::to_vec(scale).map_err(no_json)?,
        };
        Ok(Item {
            object: object.into(),
            namespace: stored.key().namespace.clone(),
            name: stored.key().name.clone(),
            revision: stored.revision(),
            ..Item::default()
        })
    }

    /// Returns the columns, if the response is a table.
    pub(super) fn columns(&self, info: &KindInfo) -> Vec<Column> {
        if !self.is_table() {
            return Vec::new();
        }
        let columns = info.columns.iter().map(|column| Column {
            name: column.name.to_owned(),
            priority: column.priority,
            description: column.description.to_owned(),
        });
        columns.collect()
    }

    fn encode_object(&self, stored: &Stored) -> Result<Bytes, ApiError> {
        match self.encoding {
            Encoding::Protobuf => stored.to_protobuf(),
            Encoding::Json => Ok(stored.to_json()?.into()),
        }
    }

    fn encode_metadata(&self, stored: &Stored) -> Result<Bytes, ApiError> {
        let metadata = metadata_of(stored)?;
        match self.encoding {
            Encoding::Protobuf => Ok(metadata.encode_to_vec().into()),
            Encoding::Json => Ok(serde_json::to_vec(&metadata).map_err(no_json)?.into()),
        }
    }
}

fn no_json(error: serde_json::Error) -> ApiError {
    ApiError::internal("an answer has no JSON").context(error)
}

#[cfg(test)]
mod tests {
    use trireme_base::environment::testing::manual;
    use trireme_kinds::testing::mk_pod;
    use trireme_registry::{admission::ops_of, shared_for_tests};

    use super::*;

    /// In every form, what a watch tells is the item of a list, and shared but for tables.
    #[test]
    fn what_is_told_is_the_item_of_a_list() {
        let stored = Stored::made_up(Box::new(mk_pod("shop", "web")), ops_of("", "pods"), 7);
        let told = shared_for_tests(&stored);
        let mut frames = Vec::new();
        for encoding in [Encoding::Protobuf, Encoding::Json] {
            for view in [View::Object, View::Metadata, View::Table, View::ObjectAndTable] {
                let answer = ItemFormat::new(encoding as i32, view as i32, &manual().1).expect("a form");
                for happened in [Type::Added, Type::Modified, Type::Deleted] {
                    let what = format!("{encoding:?} {view:?} {happened:?}");
                    let columns = answer.columns(stored.kind());
                    let told = || answer.event(happened, &told, columns.clone()).expect("told");
                    let expected = WatchEvent {
                        r#type: happened as i32,
                        revision: 7,
                        item: Some(answer.item(&stored).expect("listed")),
                        columns: columns.clone(),
                        ..WatchEvent::default()
                    };
                    let first = told();
                    assert_eq!(first, frame(&expected).expect("framed"), "{what}");
                    assert_eq!(first.as_ptr() == told().as_ptr(), !answer.is_table(), "{what}");
                    frames.push(first);
                }
            }
        }
        frames.sort();
        frames.dedup();
        assert_eq!(frames.len(), 21, "a table has no encoding");
    }
}
