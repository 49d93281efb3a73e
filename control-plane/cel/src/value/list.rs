//! Lists: JSON arrays, and those that an evaluation made.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value as Json;

use super::{EvaluationError, Outcome, Value};
use crate::data_type::{DataType, ListType, Shape};
use crate::work::{ITEM_BYTES, Work};

/// List of values.
#[derive(Clone, Debug)]
pub struct List<'a>(Items<'a>);

#[derive(Clone, Debug)]
enum Items<'a> {
    /// JSON array with its type.
    Json(&'a [Json], &'a DataType),
    Owned(Arc<Vec<Value<'a>>>, &'a ListType),
}

impl<'a> List<'a> {
    /// Creates a list of its own.
    pub fn new(items: Vec<Value<'a>>) -> Self {
        Self(Items::Owned(Arc::new(items), &ListType::Atomic))
    }

    pub(super) fn from_json(items: &'a [Json], data_type: &'a DataType) -> Self {
        Self(Items::Json(items, data_type))
    }

    /// Returns the number of items.
    pub fn len(&self) -> usize {
        match &self.0 {
            Items::Json(items, _) => items.len(),
            Items::Owned(items, _) => items.len(),
        }
    }

    /// Returns true if the list has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns an item. Returns `None` if the index is too large.
    ///
    /// # Errors
    /// Fails for JSON that does not conform to its type.
    pub fn get(&self, index: usize) -> Option<Outcome<'a>> {
        match &self.0 {
            Items::Json(items, data_type) => {
                // The type of data without a schema is that of its parts, too.
                let items_type = data_type.element().unwrap_or(data_type);
                items.get(index).map(|item| Value::from_json(item, items_type))
            }
            Items::Owned(items, _) => items.get(index).cloned().map(Ok),
        }
    }

    /// Returns all items in turn.
    pub fn iter(&self) -> impl Iterator<Item = Outcome<'a>> + '_ {
        (0..self.len()).filter_map(|index| self.get(index))
    }

    pub(super) fn list_type(&self) -> &'a ListType {
        match &self.0 {
            Items::Json(_, data_type) => match data_type.shape() {
                Shape::List { list_type, .. } => list_type,
                _ => &ListType::Atomic,
            },
            Items::Owned(_, list_type) => list_type,
        }
    }

    /// Returns a text for each item that identifies it in a set or map. Returns `None` for a list with an order.
    pub(super) fn identities(&self, list_type: &ListType, work: &Work) -> Result<Option<Vec<String>>, EvaluationError> {
        if *list_type == ListType::Atomic {
            return Ok(None);
        }
        work.spend(self.len() as u64)?;
        let identity = |item: &Json| match list_type {
            ListType::Map(keys) => {
                let values = keys.iter().map(|key| item.get(&**key).cloned().unwrap_or(Json::Null));
                Json::from_iter(values).to_string()
            }
            _ => item.to_string(),
        };
        let identities = match &self.0 {
            Items::Json(items, _) => items.iter().map(identity).collect(),
            Items::Owned(items, _) => {
                items.iter().try_for_each(|item| work.unfold(item))?;
                let items = items.iter().map(|item| item.to_json().map(|item| identity(&item)));
                items.collect::<Result<_, _>>().map_err(EvaluationError::Failed)?
            }
        };
        Ok(Some(identities))
    }

    /// Returns this list followed by the items of another. In a set, items that exist are left out; in a map, they
    /// replace the existing ones.
    pub(crate) fn concat(self, other: &Self, work: &Work) -> Result<Self, EvaluationError> {
        let list_type = self.list_type();
        let own = self.identities(list_type, work)?;
        let others = other.identities(list_type, work)?;
        work.create(other.len() as u64 * ITEM_BYTES)?;
        let mut items = self.into_items(work)?;
        let target = Arc::make_mut(&mut items);
        match (own, others) {
            (Some(own), Some(others)) => {
                let mut places: BTreeMap<String, usize> = own
                    .into_iter()
                    .enumerate()
                    .map(|(place, identity)| (identity, place))
                    .collect();
                for (item, identity) in other.iter().zip(others) {
                    match places.get(&identity) {
                        Some(place) if *list_type != ListType::Set => target[*place] = item?,
                        Some(_) => {}
                        None => {
                            places.insert(identity, target.len());
                            target.push(item?);
                        }
                    }
                }
            }
            _ => {
                for item in other.iter() {
                    target.push(item?);
                }
            }
        }
        Ok(Self(Items::Owned(items, list_type)))
    }

    /// Returns the items as values. Without other owners of the list, nothing is copied.
    fn into_items(self, work: &Work) -> Result<Arc<Vec<Value<'a>>>, EvaluationError> {
        match self.0 {
            Items::Owned(items, _) => {
                if Arc::strong_count(&items) > 1 {
                    work.spend(items.len() as u64 * ITEM_BYTES)?;
                }
                Ok(items)
            }
            Items::Json(..) => {
                work.spend(self.len() as u64 * ITEM_BYTES)?;
                self.iter().collect::<Result<_, _>>().map(Arc::new)
            }
        }
    }
}
