//! A family of metrics about one kind of object, and the writer of its samples.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use trireme_proto::{
    api::meta::v1::{ObjectMeta, Quantity, Time},
    prometheus::{labels, push_labels},
};

/// A metric with samples for each object of kind `K`.
pub(super) struct Family<K> {
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// Adds the samples of one object.
    pub(super) add: fn(&K, &mut Samples),
}

pub(super) const fn family<K>(name: &'static str, help: &'static str, add: fn(&K, &mut Samples)) -> Family<K> {
    Family { name, help, add }
}

/// Text of one family.
pub(super) struct Samples {
    name: &'static str,
    text: String,
    /// Labels that name the current object.
    identity: String,
    /// Further labels of the current object's samples. Lists in objects can repeat an entry, but a page must not repeat a series.
    written: BTreeSet<String>,
}

impl Samples {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            name,
            text: String::new(),
            identity: String::new(),
            written: BTreeSet::new(),
        }
    }

    /// Adds the comments that come before the first sample.
    pub(super) fn announce(&mut self, help: &str) {
        let name = self.name;
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        // Writing to a string does not fail.
        let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// Makes the following samples those of this object. `label` is the label with its name.
    pub(super) fn begin_object(&mut self, label: &str, meta: &ObjectMeta) {
        self.written.clear();
        self.identity.clear();
        let all = [
            ("namespace", meta.namespace.as_str()),
            (label, meta.name.as_str()),
            ("uid", meta.uid.as_str()),
        ];
        // As in kube-state-metrics, only pods have their uid.
        let end = if label == "pod" { 3 } else { 2 };
        push_labels(&mut self.identity, &all[usize::from(meta.namespace.is_empty())..end]);
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.text.len()
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }

    /// Adds a sample with further labels, unless the object has one with the same.
    pub(super) fn add(&mut self, more: &[(&str, &str)], value: impl Into<f64>) {
        let more = labels(more);
        if self.written.contains(&more) {
            return;
        }
        let comma = if more.is_empty() { "" } else { "," };
        let value: f64 = value.into();
        let _ = writeln!(self.text, "{}{{{}{comma}{more}}} {value}", self.name, self.identity);
        self.written.insert(more);
    }

    /// Adds the object's only sample, if it has the value.
    pub(super) fn number(&mut self, value: Option<impl Into<i64>>) {
        if let Some(value) = value {
            let value: i64 = value.into();
            self.add(&[], value as f64);
        }
    }

    /// Adds a time in seconds since 1970, if the object has it.
    pub(super) fn time(&mut self, time: Option<Time>) {
        self.number(time.map(|time| time.seconds));
    }

    /// Adds a quantity in its base unit, if the object has it.
    pub(super) fn quantity(&mut self, more: &[(&str, &str)], quantity: Option<&Quantity>) {
        if let Some(amount) = quantity.and_then(|quantity| quantity.amount().ok()) {
            self.add(more, amount.as_f64());
        }
    }

    /// Adds a sample for each possible value of a label: 1 for the present value, else 0.
    pub(super) fn one_of(&mut self, label: &str, all: &[&str], present: &str) {
        for value in all.iter().copied() {
            self.add(&[(label, value)], value == present);
        }
    }

    /// Adds a sample for each status that a condition can have, in the label `label`.
    pub(super) fn condition(&mut self, more: &[(&str, &str)], label: &str, status: &str) {
        for value in ["true", "false", "unknown"] {
            let mut all = more.to_vec();
            all.push((label, value));
            self.add(&all, status.eq_ignore_ascii_case(value));
        }
    }

    /// Adds a sample for each resource, with the labels `resource` and `unit`.
    pub(super) fn resources(&mut self, more: &[(&str, &str)], resources: &BTreeMap<String, Quantity>) {
        for (name, quantity) in resources {
            let unit = match name.as_str() {
                "cpu" => "core",
                "memory" | "storage" | "ephemeral-storage" => "byte",
                other if other.starts_with("hugepages-") => "byte",
                _ => "integer",
            };
            let resource = name.replace(|character: char| !character.is_ascii_alphanumeric(), "_");
            let mut all = more.to_vec();
            all.extend([("resource", resource.as_str()), ("unit", unit)]);
            self.quantity(&all, Some(quantity));
        }
    }

    /// Adds a sample for each owner, or one with empty labels if there is none.
    pub(super) fn owners(&mut self, meta: &ObjectMeta) {
        let mut add_owner = |kind: &str, name: &str, is_controller: &str| {
            let owner = [
                ("owner_kind", kind),
                ("owner_name", name),
                ("owner_is_controller", is_controller),
            ];
            self.add(&owner, 1);
        };
        if meta.owner_references.is_empty() {
            add_owner("", "", "");
        }
        for owner in &meta.owner_references {
            add_owner(&owner.kind, &owner.name, text_of(owner.controller == Some(true)));
        }
    }
}

/// Returns a truth value as the value of a label.
pub(super) fn text_of(value: bool) -> &'static str {
    if value { "true" } else { "false" }
}
