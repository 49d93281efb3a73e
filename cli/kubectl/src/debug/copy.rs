//! Pods for debugging: a copy of another pod, and one that sees a node's files and processes.

use anyhow::Result;
use clap::{ArgAction, Args};
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::object::Object;

/// Flags of `debug pod` for copies.
#[derive(Debug, Default, Args)]
pub(crate) struct CopyArgs {
    /// Leave the pod alone, and debug a copy with this name
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub(super) copy_to: String,
    /// With --copy-to: change images in the copy, as CONTAINER=IMAGE; `*` for all containers
    #[arg(long, value_name = "PAIRS", value_delimiter = ',', requires = "copy_to")]
    set_image: Vec<String>,
    /// With --copy-to: delete the pod
    #[arg(long, requires = "copy_to")]
    pub(super) replace: bool,
    /// With --copy-to: run the copy on the same node
    #[arg(long, requires = "copy_to")]
    same_node: bool,
    /// With --copy-to: all containers of the copy see each other's processes
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    share_processes: bool,
    /// With --copy-to: also copy the labels
    #[arg(long, requires = "copy_to")]
    keep_labels: bool,
    /// With --copy-to: also copy the annotations
    #[arg(long, requires = "copy_to")]
    keep_annotations: bool,
    /// With --copy-to: also copy the liveness probes
    #[arg(long, requires = "copy_to")]
    keep_liveness: bool,
    /// With --copy-to: also copy the readiness probes
    #[arg(long, requires = "copy_to")]
    keep_readiness: bool,
    /// With --copy-to: also copy the startup probes
    #[arg(long, requires = "copy_to")]
    keep_startup: bool,
    /// With --copy-to: also copy the init containers
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    keep_init_containers: bool,
}

impl CopyArgs {
    /// Returns a copy of the pod with a container for debugging. That one replaces fields of a container with the same name.
    pub(super) fn copy(&self, pod: &Object, debugger: Option<&Value>) -> Result<Object> {
        let mut metadata = json!({"name": self.copy_to, "namespace": pod.namespace()});
        for (field, is_kept) in [("labels", self.keep_labels), ("annotations", self.keep_annotations)] {
            if let Some(value) = pod.value().pointer(&format!("/metadata/{field}")).filter(|_| is_kept) {
                metadata[field] = value.clone();
            }
        }
        let mut spec = pod.value()["spec"].clone();
        let removed = [
            ("ephemeralContainers", true),
            ("nodeName", !self.same_node),
            ("initContainers", !self.keep_init_containers),
        ];
        if let Some(spec) = spec.as_object_mut() {
            spec.retain(|field, _| !removed.contains(&(field.as_str(), true)));
        }
        spec["shareProcessNamespace"] = Value::Bool(self.share_processes);
        let mut containers = pod.list("/spec/containers").to_vec();
        for container in &mut containers {
            self.change(container)?;
        }
        if let Some(debugger) = debugger {
            match containers.iter_mut().find(|known| known["name"] == debugger["name"]) {
                Some(known) => {
                    if let (Some(known), Some(_)) = (known.as_object_mut(), debugger.get("command")) {
                        // They belong to the old command.
                        known.remove("args");
                    }
                    json_fields(debugger).for_each(|(field, value)| known[field] = value.clone());
                }
                None => containers.push(debugger.clone()),
            }
        }
        spec["containers"] = Value::Array(containers);
        let copy = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        Ok(Object::new(copy)?)
    }

    /// Removes probes, and sets images.
    fn change(&self, container: &mut Value) -> Result<(), Failure> {
        let removed = [
            ("livenessProbe", !self.keep_liveness),
            ("readinessProbe", !self.keep_readiness),
            ("startupProbe", !self.keep_startup),
        ];
        if let Some(container) = container.as_object_mut() {
            container.retain(|field, _| !removed.contains(&(field.as_str(), true)));
        }
        for pair in &self.set_image {
            let (name, image) = pair
                .split_once('=')
                .ok_or_else(|| Failure::usage(format!("--set-image: {pair:?} is not CONTAINER=IMAGE")))?;
            if name == "*" || container["name"] == name {
                container["image"] = Value::from(image);
            }
        }
        Ok(())
    }
}

fn json_fields(value: &Value) -> impl Iterator<Item = (&str, &Value)> {
    value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(field, value)| (field.as_str(), value))
}

/// Returns a pod that runs on a node. With `sees_host`, it sees the node's files below /host, its processes and its network.
pub(crate) fn on_node(node: &str, namespace: &str, debugger: &Value, sees_host: bool) -> Result<Object> {
    let mut spec = json!({
        "containers": [debugger],
        "nodeName": node,
        "restartPolicy": "Never",
        "tolerations": [{"operator": "Exists"}],
    });
    if sees_host {
        for namespace in ["hostIPC", "hostNetwork", "hostPID"] {
            spec[namespace] = true.into();
        }
        spec["volumes"] = json!([{"name": "host-root", "hostPath": {"path": "/"}}]);
        spec["containers"][0]["volumeMounts"] = json!([{"name": "host-root", "mountPath": "/host"}]);
    }
    let metadata = json!({"generateName": format!("node-debugger-{node}-"), "namespace": namespace});
    Ok(Object::new(
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
    )?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_copy_has_what_is_kept() {
        let pod = Object::new(json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "web", "namespace": "shop", "uid": "u", "labels": {"a": "b"}},
            "spec": {"nodeName": "n", "containers": [{"name": "main", "image": "a", "args": ["x"], "livenessProbe": {}}]},
        }))
        .unwrap();
        let args = CopyArgs {
            copy_to: "copy".to_owned(),
            set_image: vec!["*=b".to_owned()],
            share_processes: true,
            ..CopyArgs::default()
        };
        let copied = |debugger: Value| args.copy(&pod, Some(&debugger)).unwrap().into_value();
        let tools = json!({"name": "tools", "image": "c"});
        assert_eq!(
            copied(tools.clone()),
            json!({
                "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "copy", "namespace": "shop"},
                "spec": {"shareProcessNamespace": true, "containers": [{"name": "main", "image": "b", "args": ["x"]}, tools]},
            })
        );
        let shell = copied(json!({"name": "main", "command": ["sh"]}));
        let expected = json!([{"name": "main", "image": "b", "command": ["sh"]}]);
        assert_eq!(shell["spec"]["containers"], expected);
    }
}
