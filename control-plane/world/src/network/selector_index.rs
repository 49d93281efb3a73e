//! Matches labels against many selectors at once.
//!
//! This is the counting method (Yan and García-Molina, 1994). Each selector has a count of unmet requirements, and each label changes
//! the counts of the selectors that name it. So a label is looked up once, however many selectors there are.

use std::collections::{BTreeMap, BTreeSet};

use trireme_proto::api::meta::v1::LabelSelector;

/// The requirements of selectors, by the keys of their labels.
#[derive(Debug, Default)]
pub(super) struct SelectorIndex {
    /// Unmet requirements of each selector for an object without labels.
    unmet: Vec<i32>,
    keys: BTreeMap<String, Postings>,
}

#[derive(Debug, Default)]
struct Postings {
    any_value: Vec<Posting>,
    /// Sorted by value.
    by_value: Vec<(Box<str>, Posting)>,
}

#[derive(Clone, Copy, Debug)]
struct Posting {
    selector: u32,
    /// -1 if the label meets a requirement, and 1 if it violates one.
    change: i32,
}

impl SelectorIndex {
    pub(super) fn of<'a>(selectors: impl IntoIterator<Item = &'a LabelSelector>) -> Self {
        let mut index = Self::default();
        for (selector, requirements) in (0..).zip(selectors) {
            let labels = requirements.match_labels.iter();
            let labels = labels.map(|(key, value)| (key, "In", std::slice::from_ref(value)));
            let expressions = requirements.match_expressions.iter();
            let expressions = expressions.map(|term| (&term.key, term.operator.as_str(), term.values.as_slice()));
            let mut unmet = 0;
            for (key, operator, values) in labels.chain(expressions) {
                let is_negative = matches!(operator, "NotIn" | "DoesNotExist");
                unmet += i32::from(!is_negative);
                let change = if is_negative { 1 } else { -1 };
                let posting = Posting { selector, change };
                let postings = index.keys.entry(key.clone()).or_default();
                match operator {
                    "Exists" | "DoesNotExist" => postings.any_value.push(posting),
                    "In" | "NotIn" => {
                        let distinct: BTreeSet<&str> = values.iter().map(String::as_str).collect();
                        postings
                            .by_value
                            .extend(distinct.into_iter().map(|value| (value.into(), posting)));
                    }
                    _ => {}
                }
            }
            index.unmet.push(unmet);
        }
        for postings in index.keys.values_mut() {
            postings.by_value.sort_by(|a, b| a.0.cmp(&b.0));
        }
        index
    }

    /// Returns the result of [`matches`](trireme_kinds::facts::selectors::matches) for each selector, in their order.
    pub(super) fn matches(&self, labels: &BTreeMap<String, String>) -> impl Iterator<Item = bool> + use<> {
        let mut unmet = self.unmet.clone();
        let count = |(postings, value): (&Postings, &String)| {
            let start = postings.by_value.partition_point(|(known, _)| **known < **value);
            let end = postings.by_value.partition_point(|(known, _)| **known <= **value);
            let of_value = postings.by_value[start..end].iter().map(|(_, posting)| posting);
            for posting in postings.any_value.iter().chain(of_value) {
                unmet[posting.selector as usize] += posting.change;
            }
        };
        // The smaller side decides the cost, because the other one can belong to another tenant.
        if labels.len() < self.keys.len() {
            let shared = labels
                .iter()
                .filter_map(|(key, value)| Some((self.keys.get(key)?, value)));
            shared.for_each(count);
        } else {
            let shared = self
                .keys
                .iter()
                .filter_map(|(key, postings)| Some((postings, labels.get(key)?)));
            shared.for_each(count);
        }
        unmet.into_iter().map(|count| count == 0)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::{btree_map, vec},
        prelude::*,
    };
    use trireme_kinds::facts::selectors;
    use trireme_proto::api::meta::v1::LabelSelectorRequirement;

    use super::*;

    fn selector() -> impl Strategy<Value = LabelSelector> {
        let term = ("[a-c]", "In|NotIn|Exists|DoesNotExist|Other", vec("[xy]?", 0..4));
        let term = term.prop_map(|(key, operator, values)| LabelSelectorRequirement { key, operator, values });
        (btree_map("[a-c]", "[xy]?", 0..2), vec(term, 0..3)).prop_map(|(match_labels, match_expressions)| {
            LabelSelector {
                match_labels,
                match_expressions,
            }
        })
    }

    proptest! {
        #[test]
        fn the_index_agrees_with_single_selectors(all in vec(selector(), 0..20), labels in btree_map("[a-e]", "[xy]?", 0..5)) {
            let expected: Vec<bool> = all.iter().map(|selector| selectors::matches(selector, &labels)).collect();
            prop_assert_eq!(SelectorIndex::of(&all).matches(&labels).collect::<Vec<_>>(), expected);
        }
    }
}
