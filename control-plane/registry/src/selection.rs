//! Label and field selectors, checked against the kind that they select from.

use std::collections::{BTreeMap, btree_map::Entry};

use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::{limits::WATCH_SELECTOR_TERMS_MAX, status::ApiError};
use trireme_proto::selector::{FieldSelector, LabelSelector};

use super::{
    Stored,
    topics::{self, NODE},
};

const NAME: &str = "metadata.name";
const NAMESPACE: &str = "metadata.namespace";

/// Label and field selectors.
#[derive(Clone, Default)]
pub struct Selection {
    labels: LabelSelector,
    fields: FieldSelector,
}

impl Selection {
    /// Selects all objects.
    #[must_use]
    pub fn everything() -> Self {
        Self::default()
    }

    /// Parses the selectors of a request.
    ///
    /// # Errors
    /// `BadRequest` for an invalid selector, or for a field that the kind does not support.
    pub fn parse(info: &KindInfo, labels: &str, fields: &str) -> Result<Self, ApiError> {
        let labels = labels
            .parse()
            .map_err(|error| ApiError::bad_request(format!("unable to parse label selector: {error}")))?;
        let fields: FieldSelector = fields
            .parse()
            .map_err(|error| ApiError::bad_request(format!("unable to parse field selector: {error}")))?;
        for requirement in fields.requirements() {
            let path = requirement.path.as_str();
            if path != NAME && path != NAMESPACE && !info.selectable_fields.contains(&path) {
                let mut known = vec![NAME, NAMESPACE];
                known.extend(info.selectable_fields);
                return Err(ApiError::bad_request(format!(
                    "field label not supported for {}: {path}; supported are {}",
                    info.kind,
                    known.join(", ")
                )));
            }
        }
        Ok(Self { labels, fields })
    }

    /// Parses the selectors of a watch. Refuses too many terms first, because parsing them is the larger cost (invariant I9).
    ///
    /// # Errors
    /// `BadRequest`, also for more than [`WATCH_SELECTOR_TERMS_MAX`] terms.
    pub fn parse_for_watch(info: &KindInfo, labels: &str, fields: &str) -> Result<Self, ApiError> {
        let terms_of = |text: &str| text.split_terminator(',').count();
        let terms = terms_of(labels) + terms_of(fields);
        if terms > WATCH_SELECTOR_TERMS_MAX {
            return Err(ApiError::bad_request(format!(
                "the selectors have {terms} terms, and those of a watch may have {WATCH_SELECTOR_TERMS_MAX}; select by a \
                 label that the objects share"
            )));
        }
        Self::parse(info, labels, fields)
    }

    /// Returns true if all objects are selected.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }

    /// Returns the label selector.
    #[must_use]
    pub fn labels(&self) -> &LabelSelector {
        &self.labels
    }

    /// Returns the field selector.
    #[must_use]
    pub fn fields(&self) -> &FieldSelector {
        &self.fields
    }

    /// Returns the name, if the selector admits only one.
    pub(super) fn only_name(&self) -> Option<&str> {
        self.fields
            .required_value(NAME)
            .filter(|name| !name.is_empty() && !name.contains('/'))
    }

    /// Returns true if an object is selected. Decodes it only if necessary.
    ///
    /// # Errors
    /// `InternalError` if the object cannot be decoded.
    pub fn matches(&self, stored: &Stored) -> Result<bool, ApiError> {
        // A value can be large, and many terms can name it. It is copied once.
        let mut values: BTreeMap<&str, String> = BTreeMap::new();
        for requirement in self.fields.requirements() {
            let equal = match requirement.path.as_str() {
                NAME => stored.key().name == requirement.value,
                NAMESPACE => stored.key().namespace == requirement.value,
                NODE if topics::tells_nodes(stored.ops()) => topics::is_on_node(stored, &requirement.value),
                path => match values.entry(path) {
                    Entry::Occupied(known) => *known.get() == requirement.value,
                    Entry::Vacant(place) => {
                        let value = stored.object()?.selectable_field(path).unwrap_or_default();
                        *place.insert(value) == requirement.value
                    }
                },
            };
            if equal != requirement.equal {
                return Ok(false);
            }
        }
        Ok(self.labels.is_everything() || self.labels.matches(&stored.object()?.metadata().labels))
    }
}

impl std::fmt::Debug for Selection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{:?} {:?}", self.labels, self.fields)
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{
        kind::Kind,
        testing::{mk_node, mk_pod},
    };
    use trireme_proto::api::core::v1::{Node, Pod};

    use super::*;
    use crate::admission::ops_of;

    fn check<K: Kind>(labels: &str, fields: &str, object: &K, expected: bool) {
        let info = &K::INFO;
        let stored = Stored::made_up(Box::new(object.clone()), ops_of(info.group, info.plural), 7);
        let selection = Selection::parse(info, labels, fields).expect("a selector");
        assert_eq!(
            selection.matches(&stored).expect("an object"),
            expected,
            "{labels:?} {fields:?}"
        );
    }

    #[test]
    fn both_selectors_must_match() {
        let mut pod = mk_pod("shop", "web");
        pod.spec.get_or_insert_default().node_name = "n1".into();
        for (labels, fields, expected) in [
            ("", "", true),
            ("app=web", "spec.nodeName=n1", true),
            ("app in (web,db)", "metadata.name=web,metadata.namespace=shop", true),
            ("app!=web", "", false),
            ("app=web", "spec.nodeName!=n1", false),
            ("", "status.phase=Running", false),
            ("", "status.phase=Pending,spec.restartPolicy=Always", true),
        ] {
            check(labels, fields, &pod, expected);
        }
        check("", "spec.unschedulable=false", &mk_node("n1"), true);
    }

    #[test]
    fn a_watch_has_fewer_terms_than_a_list() {
        let values = format!("a in ({})", ["b"; WATCH_SELECTOR_TERMS_MAX].join(","));
        let requirements = ["!a"; WATCH_SELECTOR_TERMS_MAX].join(",");
        for labels in [values, requirements] {
            Selection::parse_for_watch(&Pod::INFO, &labels, "").expect("at the limit");
            Selection::parse_for_watch(&Pod::INFO, &labels, "metadata.name=a").expect_err("one term more");
            Selection::parse(&Pod::INFO, &labels, "metadata.name=a").expect("a list has no such limit");
        }
    }

    #[test]
    fn unknown_fields_are_named() {
        let error = Selection::parse(&Pod::INFO, "", "metadata.name=a,spec.colour=red").expect_err("not served");
        assert!(
            error
                .to_string()
                .contains("field label not supported for Pod: spec.colour"),
            "{error}"
        );
        Selection::parse(&Node::INFO, "", "spec.nodeName=a").expect_err("nodes have no such field");
    }
}
