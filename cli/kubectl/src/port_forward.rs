//! `port-forward` command: forwards local ports to a pod.

use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use trireme_cli_runtime::exit::{Exit, Failure, without_number};
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::say;
use trireme_cli_runtime::pod_stream::{end_of_input, input, is_disconnected, open};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{limits, pods, signals, tell};
use trireme_client::ClientError;
use trireme_proto::v1::stream_target::Action;
use trireme_proto::v1::{PortAction, ResourceRef};

/// Flags of `port-forward`.
#[derive(Debug, Args)]
#[command(
    after_help = "Ports are PORT, LOCAL:REMOTE, or :REMOTE for any free local port. REMOTE can be a name.

Examples:
  trireme port-forward hello-5d9c7 8080
  trireme port-forward deploy/hello 5000:8080
  trireme port-forward service/hello :http --address 0.0.0.0"
)]
pub struct PortForwardArgs {
    /// POD, or TYPE/NAME of an object with pods
    target: String,
    /// The ports
    #[arg(required = true, value_name = "[LOCAL:]REMOTE")]
    ports: Vec<String>,
    /// Local addresses to listen on
    #[arg(long, value_delimiter = ',', default_value = "localhost", value_name = "ADDRESS")]
    address: Vec<String>,
}

/// A local port and the port in the pod that it leads to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Forwarded {
    /// 0 for any.
    local: u16,
    remote: u16,
}

/// Runs `trireme port-forward`.
pub async fn run(args: PortForwardArgs, session: &Session) -> Result<()> {
    let discovery = session.discovery().await?;
    let service = match args.target.split_once('/') {
        Some((kind, name)) if discovery.resource(kind)?.kind == "Service" => {
            let wanted = reference(discovery.resource(kind)?, &session.namespace, name);
            Some(session.resources().get(&wanted).await?)
        }
        _ => None,
    };
    let pod = pods::find(&args.target, false, &discovery, session).await?;
    if pod.has_finished() {
        let message = format!("{} has finished; name a running pod", pod.title());
        return Err(Failure::new(Exit::Other, message).into());
    }
    let place = reference(discovery.resource("pods")?, pod.namespace(), pod.name());
    let ports: Result<Vec<Forwarded>, Failure> = args
        .ports
        .iter()
        .map(|text| parse(text, &pod, service.as_ref()))
        .collect();
    signals::succeed_on_interrupt()?;
    let mut listeners = JoinSet::new();
    for mut port in ports? {
        for address in addresses(&args.address)? {
            // This machine may lack one of the two addresses of `localhost`.
            let is_optional = address.is_ipv6() && args.address.iter().any(|text| text == "localhost");
            let listener = match TcpListener::bind((address, port.local)).await {
                Err(_) if is_optional => continue,
                outcome => outcome.map_err(|error| {
                    let (error, port) = (error.to_string(), port.local);
                    let message = format!("cannot listen on {address}, port {port}: {}", without_number(&error));
                    Failure::new(Exit::Local, message).help("choose another local port: LOCAL:REMOTE")
                })?,
            };
            let local = listener.local_addr()?;
            // All addresses have the same port, even if any would do.
            port.local = local.port();
            say(format!("Forwarding from {local} -> {}", port.remote))?;
            listeners.spawn(trireme_task::boxed(serve(
                session.clone(),
                pod.clone(),
                place.clone(),
                listener,
                local.port(),
                port.remote,
            )));
        }
    }
    while let Some(ended) = listeners.join_next().await {
        ended??;
    }
    Ok(())
}

/// Accepts connections until one fails because the pod is gone or has finished.
async fn serve(
    session: Session,
    pod: Object,
    place: ResourceRef,
    listener: TcpListener,
    local: u16,
    remote: u16,
) -> Result<()> {
    let mut connections = JoinSet::new();
    loop {
        let connection = tokio::select! {
            Some(ended) = connections.join_next() => {
                ended??;
                continue;
            }
            accepted = listener.accept() => accepted?.0,
        };
        let _ = say(format!("Handling connection for {local}"));
        let (session, pod, place) = (session.clone(), pod.clone(), place.clone());
        connections.spawn(trireme_task::boxed(async move {
            let Err(error) = forward(&session, &pod, connection, remote).await else {
                return Ok(());
            };
            if !client_error(&error).is_some_and(ClientError::is_not_found) {
                let message = Failure::of(&error).message;
                tell!("error: forwarding {local} -> {remote} failed: {message}");
                if !session
                    .resources()
                    .get(&place)
                    .await
                    .is_ok_and(|pod| pod.has_finished())
                {
                    return Ok(());
                }
            }
            // Scripts start the command again, which then finds another pod.
            Err(Failure::new(Exit::Other, "lost connection to pod"))
        }));
    }
}

fn client_error(error: &anyhow::Error) -> Option<&ClientError> {
    error.downcast_ref()
}

/// Carries the data of one connection.
async fn forward(session: &Session, pod: &Object, connection: TcpStream, port: u16) -> Result<()> {
    let action = Action::Port(PortAction { port: port.into() });
    let mut stream = match open(session, pod, action.clone()).await {
        // The pod has received nothing yet, so another server can open it again.
        Err(error) if client_error(&error).is_some_and(is_disconnected) => open(session, pod, action).await?,
        opened => opened?,
    };
    let (mut read, mut write) = connection.into_split();
    let sender = stream.sender.clone();
    let up = async {
        let mut piece = vec![0; limits::STREAM_PIECE_BYTES];
        while let Ok(count @ 1..) = read.read(&mut piece).await {
            if sender.send(input(&piece[..count])).await.is_err() {
                break;
            }
        }
        let _ = sender.send(end_of_input()).await;
        std::future::pending::<Result<()>>().await
    };
    let down = async {
        loop {
            match stream.next().await? {
                Ok((_, data)) => write.write_all(&data).await?,
                Err(outcome) if outcome.error.is_empty() => return Ok(()),
                Err(outcome) => return Err(Failure::new(Exit::Other, outcome.error).into()),
            }
        }
    };
    tokio::select! {
        outcome = down => outcome,
        outcome = up => outcome,
    }
}

/// Returns the addresses to listen on.
fn addresses(texts: &[String]) -> Result<Vec<IpAddr>, Failure> {
    let mut all = Vec::new();
    for text in texts {
        if text == "localhost" {
            all.extend([IpAddr::from([127, 0, 0, 1]), IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1_u16])]);
            continue;
        }
        let address = text.parse();
        all.push(address.map_err(|_| Failure::usage(format!("{text:?} is neither an address nor localhost")))?);
    }
    Ok(all)
}

/// Parses `[LOCAL:]REMOTE`. A service's port leads to the port of its pods.
fn parse(text: &str, pod: &Object, service: Option<&Object>) -> Result<Forwarded, Failure> {
    let (local, remote) = match text.split_once(':') {
        Some((local, remote)) => (Some(local), remote),
        None => (None, text),
    };
    let unknown = || Failure::usage(format!("{remote:?} is not a port of {}", service.unwrap_or(pod).name()));
    let target = match service {
        Some(service) => target_port(service, remote).ok_or_else(unknown)?,
        None => Value::from(remote),
    };
    let target = port_of(pod, &target).ok_or_else(unknown)?;
    let local = match local {
        // Any free port.
        Some("") => 0,
        Some(local) => local
            .parse()
            .map_err(|_| Failure::usage(format!("{local:?} is not a local port")))?,
        // A name has no number here, so its port is used.
        None => remote.parse().unwrap_or(target),
    };
    Ok(Forwarded { local, remote: target })
}

/// Returns the port, or its name, to which a service's port leads.
fn target_port(service: &Object, wanted: &str) -> Option<Value> {
    let port = service.list("/spec/ports").iter().find(|port| {
        let number = port
            .get("port")
            .and_then(Value::as_u64)
            .map(|number| number.to_string());
        number.as_deref() == Some(wanted) || port.get("name").and_then(Value::as_str) == Some(wanted)
    })?;
    let target = port.get("targetPort").filter(|target| target.as_u64() != Some(0));
    target.or(port.get("port")).cloned()
}

/// Returns the number of a pod's port, which may have a name.
fn port_of(pod: &Object, wanted: &Value) -> Option<u16> {
    let number = wanted.as_u64().and_then(|number| u16::try_from(number).ok());
    let text = wanted.as_str().unwrap_or_default();
    let named = || {
        let containers = pod.list("/spec/containers").iter();
        let mut ports =
            containers.flat_map(|container| container.get("ports").and_then(Value::as_array).into_iter().flatten());
        let port = ports.find(|port| port.get("name").and_then(Value::as_str) == Some(text))?;
        u16::try_from(port.get("containerPort")?.as_u64()?).ok()
    };
    number
        .or_else(|| text.parse().ok())
        .or_else(named)
        .filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn ports_lead_to_the_pod() {
        let object = |kind: &str, spec: Value| {
            let metadata = json!({"name": "web"});
            Object::new(json!({"apiVersion": "v1", "kind": kind, "metadata": metadata, "spec": spec})).unwrap()
        };
        let ports = json!([{"name": "http", "containerPort": 8080}]);
        let pod = object("Pod", json!({"containers": [{"name": "main", "ports": ports}]}));
        let ports = json!([{"name": "web", "port": 80, "targetPort": "http"}, {"port": 443}]);
        let service = object("Service", json!({"ports": ports}));
        for (text, service, expected) in [
            ("8080", None, Some((8080, 8080))),
            ("5000:8080", None, Some((5000, 8080))),
            (":8080", None, Some((0, 8080))),
            ("http", None, Some((8080, 8080))),
            ("80", Some(&service), Some((80, 8080))),
            (":web", Some(&service), Some((0, 8080))),
            ("443", Some(&service), Some((443, 443))),
            ("8080", Some(&service), None),
            ("https", None, None),
            ("0", None, None),
            ("x:80", None, None),
            ("70000", None, None),
        ] {
            let expected = expected.map(|(local, remote)| Forwarded { local, remote });
            assert_eq!(parse(text, &pod, service).ok(), expected, "{text}");
        }
    }

    #[test]
    fn localhost_has_two_addresses() {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        assert_eq!(addresses(&texts(&["localhost", "10.0.0.1"])).unwrap().len(), 3);
        assert!(addresses(&texts(&["web"])).is_err());
    }
}
