//! `debug network` command: explains which way a pod's connection takes, and what stops it.

mod path;

use std::collections::BTreeSet;
use std::net::IpAddr;

use anyhow::Result;
use clap::Args;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_apiserver::page::{ConnectionPath, MayList};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::output::print;
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::world::{WorldReader, by_field, by_labels};
use trireme_kinds::facts::endpoint_slices::SERVICE_NAME;
use trireme_kinds::kind::{Kind, metadata_of};
use trireme_kinds::object::ObjectKey;
use trireme_network::plan::Protocol;
use trireme_proto::api::core::v1::{ConfigMap, Namespace, Node, Pod, Service};
use trireme_proto::api::discovery::v1::EndpointSlice;
use trireme_proto::api::networking::v1::NetworkPolicy;
use trireme_world::World;

use self::path::{explain, render};

const TARGET_HELP: &str = "write for example hello:80, 10.96.0.10:53/UDP or pod/NAME";

/// Flags of `debug network`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme debug network client
  trireme debug network client hello
  trireme debug network client http://hello.shop/
  trireme debug network client 10.96.0.10:53/UDP
  trireme debug network client pod/hello-5d9c7:8080

The answer follows from the objects of the cluster, with the rules that the nodes use. No packet is sent, so it does not
show a failed cable or another program's firewall.")]
pub(super) struct NetworkArgs {
    /// The pod that connects
    pod: String,
    /// NAME, ADDRESS or pod/NAME, with :PORT and /PROTOCOL if needed; without it, show what policies say about the pod
    target: Option<String>,
}

/// Destination of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Target {
    host: Host,
    port: Option<u16>,
    protocol: Protocol,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    Name(String),
    /// A pod of the same namespace.
    Pod(String),
}

impl Target {
    fn parse(text: &str) -> Result<Self, Failure> {
        let refused = || Failure::usage(format!("{text:?} is not a target")).help(TARGET_HELP);
        let schemes = [("http://", 80), ("https://", 443)];
        let url = schemes
            .into_iter()
            .find_map(|(scheme, port)| Some((text.strip_prefix(scheme)?.split('/').next()?, port)));
        let (rest, scheme_port) = url.map_or((text, None), |(rest, port)| (rest, Some(port)));
        let (rest, protocol) = match rest.rsplit_once('/') {
            Some((before, name)) if Protocol::parse(&name.to_uppercase()).is_some() && !name.is_empty() => {
                (before, Protocol::parse(&name.to_uppercase()).unwrap_or(Protocol::Tcp))
            }
            _ => (rest, Protocol::Tcp),
        };
        let (host, port) = match (rest.parse::<IpAddr>(), rest.rsplit_once(':')) {
            (Ok(_), _) | (_, None) => (rest, None),
            (Err(_), Some((host, port))) => (host, Some(port.parse::<u16>().map_err(|_| refused())?)),
        };
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let host = match (host.parse(), host.split_once('/')) {
            (Ok(address), _) => Host::Address(address),
            (Err(_), Some(("pod" | "pods" | "po", name))) => Host::Pod(name.to_owned()),
            (Err(_), Some(("service" | "services" | "svc", name))) => Host::Name(name.to_owned()),
            (Err(_), None) if !host.is_empty() => Host::Name(host.to_owned()),
            _ => return Err(refused()),
        };
        Ok(Self {
            host,
            port: port.or(scheme_port),
            protocol,
        })
    }
}

pub(super) async fn run(args: &NetworkArgs, session: &Session) -> Result<()> {
    let target = args.target.as_deref().map(Target::parse).transpose()?;
    let (namespace, all) = (session.namespace.as_str(), Selection::default());
    let name = args.pod.strip_prefix("pod/").unwrap_or(&args.pod);
    let mut reader = WorldReader::new(session.resources());
    reader.read::<Pod>(namespace, &by_field("metadata.name", name)).await?;
    let Some(source) = reader.world.get::<Pod>(&ObjectKey::new(namespace, name)).cloned() else {
        let message = format!("there is no pod {name:?} in namespace {namespace:?}");
        return Err(Failure::new(Exit::NotFound, message)
            .help("see `trireme get pods -A`")
            .into());
    };
    let settings = by_field("metadata.name", trireme_admission::network_settings::NAME);
    reader
        .read_if_allowed::<ConfigMap>(trireme_admission::network_settings::NAMESPACE, &settings)
        .await?;
    reader.read_if_allowed::<Node>("", &all).await?;
    reader.read_if_allowed::<Namespace>("", &all).await?;
    reader.read_if_allowed::<Service>("", &all).await?;
    if !reader.may_list(&Service::INFO, "") {
        reader.read_if_allowed::<Service>(namespace, &all).await?;
    }
    if let Some(target) = &target {
        read_other_end(&mut reader, namespace, target).await?;
    }
    let namespace_of = |pod: &Pod| metadata_of(pod).namespace.clone();
    let namespaces: BTreeSet<String> = reader.world.list::<Pod>("").map(namespace_of).collect();
    // Only the policies in the namespaces of the two ends decide.
    for name in &namespaces {
        reader.read_if_allowed::<NetworkPolicy>(name, &all).await?;
    }
    let may_list = |info: &KindInfo, namespace: &str| reader.may_list(info, namespace);
    print(&render(&explain(&reader.world, &may_list, &source, target.as_ref())))
}

/// Explains a connection for a server's web page.
pub(in crate::command) fn explain_connection(
    world: &World,
    may_list: MayList<'_>,
    pod: &Pod,
    target: Option<&str>,
) -> Result<ConnectionPath, String> {
    let parse = |text: &str| Target::parse(text).map_err(|_| format!("{text:?} is not a target; {TARGET_HELP}"));
    Ok(explain(world, may_list, pod, target.map(parse).transpose()?.as_ref()))
}

/// Reads the endpoints and pods that a target can lead to.
async fn read_other_end(reader: &mut WorldReader, namespace: &str, target: &Target) -> Result<()> {
    match &target.host {
        Host::Pod(name) => {
            let pod = by_field("metadata.name", name);
            reader.read::<Pod>(namespace, &pod).await?;
        }
        Host::Address(address) => {
            let pod = by_field("status.podIP", &address.to_string());
            reader.read_if_allowed::<Pod>("", &pod).await?;
            if !reader.may_list(&Pod::INFO, "") {
                reader.read_if_allowed::<Pod>(namespace, &pod).await?;
            }
        }
        Host::Name(_) => {}
    }
    for service in candidates(&reader.world, namespace, target) {
        let slices = Selection {
            labels: format!("{SERVICE_NAME}={}", service.name),
            ..Selection::default()
        };
        reader
            .read_if_allowed::<EndpointSlice>(&service.namespace, &slices)
            .await?;
        let found = reader
            .world
            .get::<Service>(&service)
            .and_then(|found| found.spec.clone());
        let selector = found.unwrap_or_default().selector;
        if !selector.is_empty() {
            let pods = by_labels(selector.iter().map(|(key, value)| (key.as_str(), value.as_str())));
            reader.read_if_allowed::<Pod>(&service.namespace, &pods).await?;
        }
    }
    Ok(())
}

/// The services that a target can mean: more than it does, but never fewer.
fn candidates(world: &World, namespace: &str, target: &Target) -> BTreeSet<ObjectKey> {
    let mut words: BTreeSet<String> = [namespace.to_owned()].into();
    let mut address = String::new();
    match &target.host {
        Host::Name(name) => words.extend(name.to_lowercase().split('.').map(str::to_owned)),
        Host::Address(given) => address = given.to_string(),
        Host::Pod(_) => return BTreeSet::new(),
    }
    let mut found = BTreeSet::new();
    loop {
        let before = found.len();
        for service in world.list::<Service>("") {
            let (meta, spec) = (metadata_of(service), service.spec.clone().unwrap_or_default());
            let balancer = service.status.iter().filter_map(|status| status.load_balancer.as_ref());
            let mut balancer = balancer.flat_map(|status| &status.ingress);
            let is_named = words.contains(&meta.name) && words.contains(&meta.namespace);
            let is_addressed = !address.is_empty()
                && (spec.cluster_ips.contains(&address)
                    || spec.external_ips.contains(&address)
                    || balancer.any(|ingress| ingress.ip == address)
                    || spec
                        .ports
                        .iter()
                        .any(|port| port.node_port != 0 && u16::try_from(port.node_port).ok() == target.port));
            if is_named || is_addressed {
                // The service can be another name for a second one.
                words.extend(spec.external_name.to_lowercase().split('.').map(str::to_owned));
                found.insert(ObjectKey::new(meta.namespace.as_str(), meta.name.as_str()));
            }
        }
        if found.len() == before {
            return found;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets() {
        let address = |text: &str| Host::Address(text.parse().unwrap());
        let name = |text: &str| Host::Name(text.to_owned());
        for (text, host, port, protocol) in [
            ("hello", name("hello"), None, Protocol::Tcp),
            ("hello.shop:8080", name("hello.shop"), Some(8080), Protocol::Tcp),
            ("http://hello/a/b", name("hello"), Some(80), Protocol::Tcp),
            ("https://hello:8443/", name("hello"), Some(8443), Protocol::Tcp),
            ("10.96.0.10:53/UDP", address("10.96.0.10"), Some(53), Protocol::Udp),
            ("10.96.0.10/udp", address("10.96.0.10"), None, Protocol::Udp),
            ("fd00::7", address("fd00::7"), None, Protocol::Tcp),
            ("[fd00::7]:80", address("fd00::7"), Some(80), Protocol::Tcp),
            ("pod/web:80", Host::Pod("web".to_owned()), Some(80), Protocol::Tcp),
            ("svc/web", name("web"), None, Protocol::Tcp),
        ] {
            let expected = Target { host, port, protocol };
            assert_eq!(Target::parse(text), Ok(expected), "{text}");
        }
        for text in ["", "hello:http", "deploy/web", ":80"] {
            assert!(Target::parse(text).is_err(), "{text}");
        }
    }
}
