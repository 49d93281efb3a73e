//! An object with the names that it had before, so that references to them can follow.

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use trireme_schema::text::escape_html;

use super::fields::at;
use super::file::SortOptions;
use super::invalid;
use crate::exit::Failure;

/// Kinds without a namespace that this program does not know otherwise.
const CLUSTER_SCOPED: [&str; 10] = [
    "APIService",
    "CustomResourceDefinition",
    "DeviceClass",
    "FlowSchema",
    "MutatingAdmissionPolicy",
    "MutatingWebhookConfiguration",
    "PriorityLevelConfiguration",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
    "ValidatingWebhookConfiguration",
];

/// Kinds whose names get no prefix or suffix.
const FIXED_NAMES: [&str; 3] = ["APIService", "CustomResourceDefinition", "Namespace"];

/// Identity of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Id {
    pub(super) group: String,
    pub(super) version: String,
    pub(super) kind: String,
    pub(super) namespace: String,
    pub(super) name: String,
}

/// An object in a kustomization.
#[derive(Debug, Clone)]
pub(super) struct Resource {
    pub(super) value: Value,
    /// Earlier identities, the original one first.
    pub(super) former: Vec<Id>,
    pub(super) prefixes: Vec<String>,
    pub(super) suffixes: Vec<String>,
    /// The name ends with a hash of the content.
    pub(super) needs_hash: bool,
}

impl Id {
    /// Returns the identity of an object. No namespace means `default`.
    pub(super) fn of(value: &Value) -> Self {
        let (group, version) = at(value, &["apiVersion"])
            .split_once('/')
            .unwrap_or(("", at(value, &["apiVersion"])));
        let namespace = match at(value, &["metadata", "namespace"]) {
            "default" => "",
            namespace => namespace,
        };
        Self {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: at(value, &["kind"]).to_owned(),
            namespace: namespace.to_owned(),
            name: at(value, &["metadata", "name"]).to_owned(),
        }
    }
}

impl std::fmt::Display for Id {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.kind, self.name)?;
        if self.namespace.is_empty() {
            return Ok(());
        }
        write!(f, " in namespace {:?}", self.namespace)
    }
}

impl Resource {
    pub(super) fn new(value: Value) -> Self {
        Self {
            value,
            former: Vec::new(),
            prefixes: Vec::new(),
            suffixes: Vec::new(),
            needs_hash: false,
        }
    }

    pub(super) fn id(&self) -> Id {
        Id::of(&self.value)
    }

    /// Returns the identity that the object had in its manifest.
    pub(super) fn original(&self) -> Id {
        self.former.first().cloned().unwrap_or_else(|| self.id())
    }

    pub(super) fn kind(&self) -> &str {
        at(&self.value, &["kind"])
    }

    pub(super) fn name(&self) -> &str {
        at(&self.value, &["metadata", "name"])
    }

    /// Returns true if the object has or had this name.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.name() == name || self.former.iter().any(|id| id.name == name)
    }

    /// Returns true if the object has or had this identity.
    pub(super) fn has_id(&self, id: &Id) -> bool {
        self.id() == *id || self.former.contains(id)
    }

    pub(super) fn is_namespaced(&self) -> bool {
        match trireme_kinds::by_api_version(at(&self.value, &["apiVersion"]), self.kind()) {
            Some(kind) => kind.info().namespaced,
            None => !CLUSTER_SCOPED.contains(&self.kind()),
        }
    }

    /// Remembers the present identity, which is about to change.
    pub(super) fn remember(&mut self) {
        let id = self.id();
        if self.former.last() != Some(&id) {
            self.former.push(id);
        }
    }

    fn rename(&mut self, name: &str) {
        self.remember();
        self.value["metadata"]["name"] = json!(name);
    }

    pub(super) fn add_prefix(&mut self, prefix: &str) {
        if !prefix.is_empty() && !FIXED_NAMES.contains(&self.original().kind.as_str()) {
            self.prefixes.push(prefix.to_owned());
            self.rename(&format!("{prefix}{}", self.name()));
        }
    }

    pub(super) fn add_suffix(&mut self, suffix: &str) {
        if !suffix.is_empty() && !FIXED_NAMES.contains(&self.original().kind.as_str()) {
            self.suffixes.push(suffix.to_owned());
            self.rename(&format!("{}{suffix}", self.name()));
        }
    }

    /// Adds the hash to the name of a generated object. Pods that use the object are then replaced when it changes.
    pub(super) fn add_hash(&mut self) {
        if self.needs_hash {
            self.rename(&format!("{}-{}", self.name(), hash(&self.value, "")));
        }
    }
}

/// Adds an object, unless there is one with the same identity.
pub(super) fn add(all: &mut Vec<Resource>, resource: Resource) -> Result<(), Failure> {
    let id = resource.id();
    if all.iter().any(|known| known.id() == id) {
        return Err(invalid(format!("{id} is there twice")));
    }
    all.push(resource);
    Ok(())
}

/// Returns the hash of a ConfigMap or Secret as `kustomize` computes it, without a name, or as `kubectl create` does, with it.
pub fn hash(object: &Value, name: &str) -> String {
    let field = |name: &str| object.get(name).cloned().unwrap_or_else(|| json!(""));
    let mut content = json!({"kind": object["kind"], "name": name, "data": field("data")});
    let more = if object["kind"] == "Secret" {
        content["type"] = field("type");
        "stringData"
    } else {
        "binaryData"
    };
    if let Some(values) = object.get(more).filter(|values| values.is_object()) {
        content[more] = values.clone();
    }
    let digest = Sha256::digest(escape_html(content.to_string()).as_bytes());
    let hex: String = digest.iter().take(5).map(|byte| format!("{byte:02x}")).collect();
    // Without vowels and digits that look like them, no word can appear.
    let safe = |character| match character {
        '0' => 'g',
        '1' => 'h',
        '3' => 'k',
        'a' => 'm',
        'e' => 't',
        other => other,
    };
    hex.chars().map(safe).collect()
}

/// Kinds that come first, because others need them.
const ORDER_FIRST: [&str; 22] = [
    "Namespace",
    "ResourceQuota",
    "StorageClass",
    "CustomResourceDefinition",
    "ServiceAccount",
    "PodSecurityPolicy",
    "Role",
    "ClusterRole",
    "RoleBinding",
    "ClusterRoleBinding",
    "ConfigMap",
    "Secret",
    "Endpoints",
    "Service",
    "LimitRange",
    "PriorityClass",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Deployment",
    "StatefulSet",
    "CronJob",
    "PodDisruptionBudget",
];

/// Kinds that come last, because they can refuse others.
const ORDER_LAST: [&str; 2] = ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"];

/// Sorts objects by kind, unless the file wants them in the order of its resources.
pub(super) fn sort(all: &mut [Resource], options: Option<&SortOptions>) -> Result<(), Failure> {
    let legacy = options.and_then(|options| options.legacy_sort_options.as_ref());
    match options.map(|options| options.order.as_str()) {
        Some("fifo") if legacy.is_none() => return Ok(()),
        None | Some("legacy") => {}
        Some(order) => return Err(invalid(format!("sortOptions.order: {order:?} must be fifo or legacy"))),
    }
    let (first, last): (Vec<&str>, Vec<&str>) = match legacy {
        Some(own) => (
            own.order_first.iter().map(String::as_str).collect(),
            own.order_last.iter().map(String::as_str).collect(),
        ),
        None => (ORDER_FIRST.to_vec(), ORDER_LAST.to_vec()),
    };
    let or = |text: &str, other: &str| {
        if text.is_empty() {
            other.to_owned()
        } else {
            text.to_owned()
        }
    };
    all.sort_by_cached_key(|resource| {
        let id = resource.id();
        let place = match first.iter().position(|kind| *kind == id.kind) {
            Some(position) => position,
            None => {
                first.len()
                    + last
                        .iter()
                        .position(|kind| *kind == id.kind)
                        .map_or(0, |place| place + 1)
            }
        };
        let namespace = at(&resource.value, &["metadata", "namespace"]);
        // Empty parts are sorted as if they had these names.
        let kind = format!("{}_{}_{}", or(&id.group, "~G"), or(&id.version, "~V"), id.kind);
        (place, kind, or(namespace, "~X"), id.name)
    });
    Ok(())
}
