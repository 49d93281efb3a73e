//! `ConversionReview`: writes requests for the webhook that converts objects of a custom kind, and reads its responses.
//!
//! Messages for clients are those of Kubernetes (`k8s.io/apiextensions-apiserver/pkg/apiserver/conversion`).

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};
use trireme_apimachinery::{field_error::FieldErrors, kind_info::api_version};
use trireme_kinds::{
    custom::CustomKind,
    object::{KindOps, Object},
    validation::{labels, metadata},
};
use trireme_proto::api::meta::v1::{ObjectMeta, Status};

use super::ReviewVersion;

const GROUP: &str = "apiextensions.k8s.io";
const KIND: &str = "ConversionReview";
const SUCCESS: &str = "Success";

/// A request to convert objects.
#[derive(Debug, Clone, Copy)]
pub struct ConversionReview<'a> {
    /// Id of the review. The response must have it.
    pub uid: &'a str,
    /// Version of the review.
    pub version: ReviewVersion,
    /// Version that the objects get.
    pub desired: &'static CustomKind,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct ReviewEnvelope {
    api_version: String,
    kind: String,
    response: Option<Response>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Response {
    uid: String,
    converted_objects: Option<Vec<Value>>,
    result: Option<Status>,
}

/// Metadata that a webhook returns, as far as they matter.
#[derive(Deserialize, Default)]
#[serde(default)]
struct ReturnedMetadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
}

impl ConversionReview<'_> {
    fn api_version(&self) -> String {
        format!("{GROUP}/{}", self.version.as_str())
    }

    /// Encodes the request. `objects` are JSON texts.
    pub fn to_json(self, objects: &[Vec<u8>]) -> Vec<u8> {
        let head = json!({"kind": KIND, "apiVersion": self.api_version()}).to_string();
        let request = json!({"uid": self.uid, "desiredAPIVersion": api_version(self.desired.info())}).to_string();
        // Both end with a brace, before which the rest belongs.
        let mut text = format!(
            "{},\"request\":{},\"objects\":[",
            &head[..head.len() - 1],
            &request[..request.len() - 1]
        )
        .into_bytes();
        text.extend(objects.join(&b','));
        text.extend_from_slice(b"]}}");
        text
    }

    /// Reads the response, and returns the converted objects in the order of `originals`.
    ///
    /// # Errors
    /// The reason why the objects are not converted.
    pub fn read(&self, text: &[u8], originals: &[&dyn Object]) -> Result<Vec<Box<dyn Object>>, String> {
        let returned = self.returned(text).map_err(|why| format!("failed: {why}"))?;
        if returned.len() != originals.len() {
            return Err(format!(
                "returned {} objects, expected {}",
                returned.len(),
                originals.len()
            ));
        }
        let objects = originals.iter().zip(returned).enumerate();
        objects
            .map(|(index, (original, returned))| {
                let converted = accepted(*original, self.desired, returned);
                converted.map_err(|why| format!("returned invalid converted object at index {index}: {why}"))
            })
            .collect()
    }

    fn returned(&self, text: &[u8]) -> Result<Vec<Value>, String> {
        let answer: ReviewEnvelope = serde_json::from_slice(text).map_err(|error| error.to_string())?;
        // Webhooks for the older version often return neither a type nor an id.
        let is_strict = self.version == ReviewVersion::V1;
        if is_strict && (&answer.api_version, answer.kind.as_str()) != (&self.api_version(), KIND) {
            return Err(format!(
                "expected webhook response of {}, Kind={KIND}, got {}, Kind={}",
                self.api_version(),
                answer.api_version,
                answer.kind
            ));
        }
        let response = answer.response.ok_or("no response provided")?;
        if is_strict && response.uid != self.uid {
            return Err(format!("expected response.uid={:?}, got {:?}", self.uid, response.uid));
        }
        let result = response.result.unwrap_or_default();
        match (result.status.as_str(), result.message) {
            (SUCCESS, _) => Ok(response.converted_objects.unwrap_or_default()),
            (status, message) if message.is_empty() => {
                Err(format!("response.result.status was '{status}', not '{SUCCESS}'"))
            }
            (_, message) => Err(message),
        }
    }
}

/// Returns a converted object. Of its metadata, a webhook may change only labels and annotations.
fn accepted(original: &dyn Object, kind: &CustomKind, mut returned: Value) -> Result<Box<dyn Object>, String> {
    let text = |field: &str| returned.get(field).and_then(Value::as_str).unwrap_or_default();
    let wanted = api_version(kind.info());
    for (what, wanted, found) in [
        ("groupVersion", wanted.as_str(), text("apiVersion")),
        ("kind", kind.info().kind, text("kind")),
    ] {
        if wanted != found {
            return Err(format!("invalid {what} (expected {wanted}, received {found})"));
        }
    }
    let metadata = returned.as_object_mut().and_then(|fields| fields.remove("metadata"));
    let metadata = metadata.ok_or("missing metadata in converted object")?;
    if !metadata.is_object() {
        return Err("invalid metadata: it is no object".to_owned());
    }
    let metadata = serde_json::from_value(metadata).map_err(|error| format!("invalid metadata: {error}"))?;
    let metadata = merged(original.metadata(), metadata)?;
    let mut object = kind.from_json_value(returned).map_err(|error| error.to_string())?;
    *object.metadata_mut() = metadata;
    // This leaves the body as text, which can be a hundred times smaller.
    kind.from_protobuf(object.to_protobuf())
        .map_err(|error| error.to_string())
}

/// Returns the original metadata with the labels and annotations that a webhook returned.
fn merged(original: &ObjectMeta, returned: ReturnedMetadata) -> Result<ObjectMeta, String> {
    for (what, before, after) in [
        ("name", &original.name, returned.name),
        ("namespace", &original.namespace, returned.namespace),
        ("UID", &original.uid, returned.uid),
    ] {
        let after = after.unwrap_or_default();
        if *before != after {
            return Err(format!("must have the same {what}: {before} != {after}"));
        }
    }
    let merged = ObjectMeta {
        labels: returned.labels.unwrap_or_default(),
        annotations: returned.annotations.unwrap_or_default(),
        ..original.clone()
    };
    let mut errors = FieldErrors::default();
    // Those that were stored under other rules may stay.
    if merged.labels != original.labels {
        errors.field("metadata.labels", |errors| labels::labels(&merged.labels, errors));
    }
    if merged.annotations != original.annotations {
        errors.field("metadata.annotations", |errors| {
            metadata::annotations(&merged.annotations, errors);
        });
    }
    match errors.into_errors().first() {
        None => Ok(merged),
        Some(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{custom::requested, testing::custom_definition};

    use super::*;

    fn kind() -> &'static CustomKind {
        requested(&custom_definition("widgets.example.com", "Widget", &json!({}))).stored()
    }

    fn review(version: ReviewVersion) -> ConversionReview<'static> {
        ConversionReview {
            uid: "u1",
            version,
            desired: kind(),
        }
    }

    fn widget() -> Value {
        json!({"apiVersion": "example.com/v1", "kind": "Widget", "spec": {"size": 2}, "metadata": {
            "name": "one", "namespace": "shop", "uid": "7", "labels": {"a": "b"}, "finalizers": ["example.com/x"],
        }})
    }

    #[test]
    fn a_request_has_the_fields_of_kubernetes() {
        let text = review(ReviewVersion::V1).to_json(&[b"{\"a\":1}".to_vec(), b"{}".to_vec()]);
        let written: Value = serde_json::from_slice(&text).expect("JSON");
        let expected = json!({"kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1", "request": {
            "uid": "u1", "desiredAPIVersion": "example.com/v1", "objects": [{"a": 1}, {}],
        }});
        assert_eq!(written, expected);
    }

    /// Reads the response to a review of one widget.
    fn read(version: ReviewVersion, answer: &Value) -> Result<Value, String> {
        let original = kind().from_json_value(widget()).expect("an object");
        let converted = review(version).read(answer.to_string().as_bytes(), &[&*original])?;
        Ok(converted[0].to_json_value().expect("JSON"))
    }

    fn answer(response: &Value) -> Value {
        json!({"kind": "ConversionReview", "apiVersion": "apiextensions.k8s.io/v1", "response": response})
    }

    #[test]
    fn only_labels_and_annotations_of_the_metadata_change() {
        let returned = json!({"apiVersion": "example.com/v1", "kind": "Widget", "spec": {"color": "red"}, "metadata": {
            "name": "one", "namespace": "shop", "uid": "7", "annotations": {"old": "x"}, "labels": null,
            "ownerReferences": 1, "creationTimestamp": null,
        }});
        let result = json!({"status": "Success"});
        let response = json!({"uid": "u1", "result": result, "convertedObjects": [returned]});
        let expected = json!({
            "apiVersion": "example.com/v1", "kind": "Widget", "spec": {"color": "red", "size": 1}, "metadata": {
            "name": "one", "namespace": "shop", "uid": "7", "annotations": {"old": "x"}, "finalizers": ["example.com/x"],
        }});
        assert_eq!(read(ReviewVersion::V1, &answer(&response)), Ok(expected.clone()));
        // The older version has neither a type nor an id.
        let old = json!({"response": {"result": result, "convertedObjects": response["convertedObjects"]}});
        assert_eq!(read(ReviewVersion::V1Beta1, &old), Ok(expected));
    }

    #[test]
    fn responses_are_checked() {
        let done = |objects: Value| json!({"uid": "u1", "result": {"status": "Success"}, "convertedObjects": objects});
        let changed = |pointer: &str, value: Value| {
            let mut widget = widget();
            *widget.pointer_mut(pointer).expect("a value") = value;
            done(json!([widget]))
        };
        for (response, words) in [
            (json!(null), "failed: no response provided"),
            (json!({"uid": "u2"}), "failed: expected response.uid=\"u1\", got \"u2\""),
            (json!({"uid": "u1"}), "response.result.status was '', not 'Success'"),
            (
                json!({"uid": "u1", "result": {"status": "Failure", "message": "no such field"}}),
                "failed: no such field",
            ),
            (done(json!([])), "returned 0 objects, expected 1"),
            (
                changed("/apiVersion", json!("example.com/v2")),
                "object at index 0: invalid groupVersion (expected example.com/v1, received example.com/v2)",
            ),
            (changed("/kind", json!("Gadget")), "invalid kind"),
            (
                changed("/metadata/name", json!("two")),
                "must have the same name: one != two",
            ),
            (
                changed("/metadata/namespace", json!(null)),
                "must have the same namespace",
            ),
            (changed("/metadata/uid", json!("8")), "must have the same UID: 7 != 8"),
            (changed("/metadata/labels", json!({"a": 1})), "invalid metadata"),
            (changed("/metadata/labels", json!({"a/b/c": "d"})), "metadata.labels"),
            (changed("/metadata", json!([])), "invalid metadata"),
            (
                done(json!([{"apiVersion": "example.com/v1", "kind": "Widget"}])),
                "missing metadata",
            ),
            (done(json!([1])), "invalid groupVersion"),
        ] {
            let why = read(ReviewVersion::V1, &answer(&response)).expect_err("refused");
            assert!(why.contains(words), "{response}: {why}");
        }
        let other = json!({"kind": "Status", "apiVersion": "v1"});
        let why = read(ReviewVersion::V1, &other).expect_err("refused");
        assert!(why.contains("got v1, Kind=Status"), "{why}");
    }
}
