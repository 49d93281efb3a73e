//! Asks webhooks about connections into pods, with the options that Kubernetes shows them.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use trireme_admission::Operation;
use trireme_auth::RequestPermit;
use trireme_base::status::ApiError;
use trireme_proto::v1::{StandardStreams, stream_target::Action};
use trireme_registry::Registry;

/// Asks whether a command may run in a container, or its main process or a port be connected.
///
/// # Errors
/// [`Denied`](trireme_base::status::Reason::Denied), or [`WebhookFailed`](trireme_base::status::Reason::WebhookFailed).
pub(crate) async fn review_connection(
    registry: &Registry,
    permit: &RequestPermit,
    action: &Action,
) -> Result<(), ApiError> {
    let Some((kind, options)) = options_of(action) else {
        return Ok(());
    };
    let reviewed = registry.review_order(permit, Operation::Connect, ("", "v1", kind), options, false);
    reviewed.await.map(drop)
}

/// Asks whether a request for `path` may go to a pod, a service or a node. Fails like [`review_connection`].
pub(crate) async fn review_proxy(registry: &Registry, permit: &RequestPermit, path: &str) -> Result<(), ApiError> {
    let kind = match permit.request().kind().plural {
        "pods" => "PodProxyOptions",
        "services" => "ServiceProxyOptions",
        _ => "NodeProxyOptions",
    };
    // The target decodes the path, so a rule must see it decoded.
    let options = json!({"path": percent_decode_str(path).decode_utf8_lossy()});
    let reviewed = registry.review_order(permit, Operation::Connect, ("", "v1", kind), options, false);
    reviewed.await.map(drop)
}

/// Returns the kind and the JSON of a connection's options.
fn options_of(action: &Action) -> Option<(&'static str, Value)> {
    Some(match action {
        Action::Exec(exec) => {
            let mut options = streams(exec.streams.as_ref(), &exec.container);
            options["command"] = json!(exec.command);
            ("PodExecOptions", options)
        }
        Action::Attach(attach) => ("PodAttachOptions", streams(attach.streams.as_ref(), &attach.container)),
        Action::Port(port) => ("PodPortForwardOptions", json!({"ports": [port.port]})),
        Action::Proxy(_) | Action::Image(_) | Action::Document(_) => return None,
    })
}

fn streams(streams: Option<&StandardStreams>, container: &str) -> Value {
    let mut options = json!({});
    let streams = streams.copied().unwrap_or_default();
    for (name, is_set) in [
        ("stdin", streams.stdin),
        ("stdout", streams.stdout),
        ("stderr", streams.stderr),
        ("tty", streams.tty),
    ] {
        if is_set {
            options[name] = true.into();
        }
    }
    if !container.is_empty() {
        options["container"] = container.into();
    }
    options
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::{ExecAction, PortAction};

    use super::*;

    #[test]
    fn webhooks_see_the_options_of_kubernetes() {
        let exec = Action::Exec(ExecAction {
            container: "main".to_owned(),
            command: vec!["ls".to_owned(), "-l".to_owned()],
            streams: Some(StandardStreams {
                stdout: true,
                ..StandardStreams::default()
            }),
        });
        let options = json!({"stdout": true, "container": "main", "command": ["ls", "-l"]});
        assert_eq!(options_of(&exec), Some(("PodExecOptions", options)));
        let port = Action::Port(PortAction { port: 80 });
        assert_eq!(
            options_of(&port),
            Some(("PodPortForwardOptions", json!({"ports": [80]})))
        );
    }
}
