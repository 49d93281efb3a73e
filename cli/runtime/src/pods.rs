//! Finds the pod and the container that a command means.

use anyhow::Result;
use serde_json::Value;

use crate::exit::{Exit, Failure};
use crate::follow::Follow;
use crate::input::manifest::{self, FileArgs};
use crate::object::Object;
use crate::resolve::{Discovery, qualified, reference};
use crate::resources::Selection;
use crate::session::Session;
use crate::tell;

/// Annotation with the container that commands use if none is named.
const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";

/// Returns the named target, or that of the only manifest.
pub async fn target(named: Option<&str>, files: &FileArgs) -> Result<String> {
    if let Some(named) = named {
        return Ok(named.to_owned());
    }
    match manifest::read_named(files).await?.as_slice() {
        [only] => Ok(only.object.title()),
        _ => Err(Failure::usage("exactly one object with pods is expected").into()),
    }
}

/// Returns the named pod, or one of the pods that the named object selects.
///
/// If the object has no pods yet, waits for one, or fails.
pub async fn find(target: &str, waits: bool, discovery: &Discovery, session: &Session) -> Result<Object> {
    let pods_kind = discovery.resource("pods")?;
    let resources = &session.resources();
    let Some((kind, name)) = target.split_once('/') else {
        return resources.get(&reference(pods_kind, &session.namespace, target)).await;
    };
    let resource = discovery.resource(kind)?;
    let object = resources.get(&reference(resource, &session.namespace, name)).await?;
    if resource == pods_kind {
        return Ok(object);
    }
    let title = format!("{}/{name}", qualified(resource));
    let labels = selector_of(&object).ok_or_else(|| {
        Failure::usage(format!("{title} selects no pods")).help("name a pod, or an object with a selector")
    })?;
    let selection = Selection {
        labels,
        ..Default::default()
    };
    let mut pods = resources
        .list(&reference(pods_kind, &session.namespace, ""), &selection)
        .await?;
    if pods.is_empty() && waits {
        tell!("{title} has no pods yet; waiting for one");
        let mut follow = Follow::selection(resources, pods_kind, &session.namespace, &selection);
        pods.push(follow.until(|now| Ok(now.first().cloned())).await?);
    }
    pods.sort_by_key(|pod| {
        (
            rank(pod),
            std::cmp::Reverse(pod.text("/metadata/creationTimestamp").to_owned()),
            pod.name().to_owned(),
        )
    });
    let count = pods.len();
    match pods.into_iter().next() {
        Some(pod) => {
            if count > 1 {
                tell!("Found {count} pods, using pod/{}", pod.name());
            }
            Ok(pod)
        }
        None => Err(Failure::new(Exit::NotFound, format!("{title} has no pods"))
            .help(format!("see `trireme describe {title}`"))
            .into()),
    }
}

/// Returns the label selector of an object's pods.
pub async fn selector(target: &str, discovery: &Discovery, session: &Session) -> Result<String> {
    let (resource, name) = discovery.one(&[target.to_owned()])?;
    let object = session
        .resources()
        .get(&reference(&resource, &session.namespace, &name))
        .await?;
    let labels = selector_of(&object).ok_or_else(|| {
        Failure::usage(format!("{target} selects no pods")).help("name an object with a selector, such as deploy/hello")
    });
    Ok(labels?)
}

/// Order in which pods are preferred: running ones first, then finished ones.
fn rank(pod: &Object) -> u8 {
    let ready = pod.condition("Ready").is_some_and(|(status, _, _)| status == "True");
    match (pod.text("/status/phase"), ready) {
        ("Running", true) => 0,
        ("Running", false) => 1,
        ("Succeeded" | "Failed", _) => 2,
        _ => 3,
    }
}

/// Returns the label selector of an object's pods as text. Kubernetes has two forms of selectors.
fn selector_of(object: &Object) -> Option<String> {
    let selector = object.value().pointer("/spec/selector")?.as_object()?;
    let is_structured = selector.contains_key("matchLabels") || selector.contains_key("matchExpressions");
    let pointer = if is_structured {
        "/spec/selector/matchLabels"
    } else {
        "/spec/selector"
    };
    let mut parts: Vec<String> = object.texts(pointer).iter().map(|(k, v)| format!("{k}={v}")).collect();
    for expression in object.list("/spec/selector/matchExpressions") {
        let key = expression.get("key")?.as_str()?;
        let values: Vec<&str> = expression
            .get("values")
            .and_then(|v| v.as_array())
            .into_iter()
            .flatten()
            .filter_map(|v| v.as_str())
            .collect();
        let values = values.join(",");
        parts.push(match expression.get("operator")?.as_str()? {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.to_owned(),
            "DoesNotExist" => format!("!{key}"),
            _ => return None,
        });
    }
    (!parts.is_empty()).then(|| parts.join(","))
}

/// Returns the named container, or the one to use by default, with a note for the user if that was a choice.
pub fn container(pod: &Object, named: &str) -> Result<(String, Option<String>), Failure> {
    let names = |pointer: &str| -> Vec<String> {
        let name = |container: &Value| Some(container.get("name")?.as_str()?.to_owned());
        pod.list(pointer).iter().filter_map(name).collect()
    };
    let (main, first, debug) = (
        names("/spec/containers"),
        names("/spec/initContainers"),
        names("/spec/ephemeralContainers"),
    );
    let title = format!("pod/{}", pod.name());
    if !named.is_empty() {
        let is_known = main.iter().chain(&first).chain(&debug).any(|name| name == named);
        return if is_known {
            Ok((named.to_owned(), None))
        } else {
            let all: Vec<_> = main.into_iter().chain(first).chain(debug).collect();
            let message = format!("container {named} is not valid for pod {}", pod.name());
            let failure = Failure::new(Exit::NotFound, message);
            Err(failure.help(format!("it has {}", all.join(", "))))
        };
    }
    let chosen = pod
        .annotation(DEFAULT_CONTAINER)
        .filter(|name| main.iter().any(|known| known == name));
    match (chosen, main.as_slice()) {
        (Some(name), _) => Ok((name.to_owned(), None)),
        (None, []) => Err(Failure::new(Exit::Invalid, format!("{title} has no containers"))),
        (None, [only]) if first.is_empty() && debug.is_empty() => Ok((only.clone(), None)),
        (None, [name, ..]) => {
            let first = first.iter().map(|name| format!("{name} (init)"));
            let debug = debug.iter().map(|name| format!("{name} (ephem)"));
            let all: Vec<_> = main.iter().cloned().chain(first).chain(debug).collect();
            let note = format!("Defaulted container {name:?} out of: {}", all.join(", "));
            Ok((name.clone(), Some(note)))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn the_first_container_is_the_default() {
        let pod = |containers: &[&str], annotations: Value| {
            let containers: Vec<_> = containers.iter().map(|name| json!({"name": name})).collect();
            let metadata = json!({"name": "web", "annotations": annotations});
            Object::new(
                json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers}}),
            )
            .unwrap()
        };
        let found = |name: &str, note: Option<&str>| Ok((name.to_owned(), note.map(str::to_owned)));
        let two = pod(&["a", "b"], json!({}));
        assert_eq!(container(&pod(&["a"], json!({})), ""), found("a", None));
        assert_eq!(
            container(&two, ""),
            found("a", Some("Defaulted container \"a\" out of: a, b"))
        );
        assert_eq!(container(&two, "b"), found("b", None));
        assert_eq!(
            container(&pod(&["a", "b"], json!({ (DEFAULT_CONTAINER): "b" })), ""),
            found("b", None)
        );
        assert_eq!(container(&two, "c").unwrap_err().exit, Exit::NotFound);
    }

    #[test]
    fn selectors_of_both_forms() {
        let check = |selector: Value, expected: Option<&str>| {
            let object = Object::new(json!({"apiVersion": "v1", "kind": "X", "spec": {"selector": selector}})).unwrap();
            assert_eq!(selector_of(&object).as_deref(), expected);
        };
        check(json!({"app": "a", "b": "c"}), Some("app=a,b=c"));
        check(json!({"matchLabels": {"app": "a"}}), Some("app=a"));
        let expressions =
            json!([{"key": "k", "operator": "In", "values": ["x", "y"]}, {"key": "z", "operator": "DoesNotExist"}]);
        check(json!({"matchExpressions": expressions}), Some("k in (x,y),!z"));
        check(json!({}), None);
    }
}
