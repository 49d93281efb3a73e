//! Finds the target of a proxied request: a pod, a ready pod of a service, or the agent of a node.
//!
//! A request names an object, never an address. The pod's agent connects to the address that it has given to the pod, so that
//! changing a status or an endpoint does not lead anywhere else.

use trireme_auth::{Permit, RequestInfo, Subresource};
use trireme_base::{
    environment::Environment,
    limits::PROXY_ENDPOINTS_TRIED_MAX,
    status::{ApiError, Reason},
};
use trireme_cluster::nodes::{NodeAccess, NodeConnection};
use trireme_kinds::{kind::Kind, object::ObjectKey};
use trireme_proto::{
    api::core::v1::{EndpointAddress, Endpoints, Node, Service},
    v1::{DocumentAction, ProxyAction, StreamRequest, StreamTarget, stream_target::Action},
};
use trireme_registry::{ReadFrom, Registry, admission::ops_of};

use super::PodOnNode;

/// Port of a kubelet. Clients may name it to reach a node's agent.
const KUBELET_PORT: &str = "10250";

/// Target of a proxied request.
#[derive(Debug)]
pub(crate) enum ProxyTarget {
    /// A port of a pod.
    Pod(Box<PodOnNode>, ProxyAction),
    /// The agent of the named node.
    Agent(String),
}

/// The name in the path of a proxied request: `NAME`, `NAME:PORT` or `SCHEME:NAME:PORT`.
#[derive(Debug, PartialEq, Eq)]
struct ProxyName<'a> {
    tls: bool,
    name: &'a str,
    /// Number or name; empty for the default.
    port: &'a str,
}

impl<'a> ProxyName<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let (scheme, name, port) = match parts.as_slice() {
            [name] => ("", *name, ""),
            [name, port] => ("", *name, *port),
            [scheme @ ("http" | "https"), name, port] => (*scheme, *name, *port),
            _ => return None,
        };
        (!name.is_empty()).then_some(Self {
            tls: scheme == "https",
            name,
            port,
        })
    }

    /// Returns the port of the scheme.
    fn default_port(&self) -> i32 {
        if self.tls { 443 } else { 80 }
    }
}

impl ProxyTarget {
    /// Finds the target of an authorized request.
    ///
    /// # Errors
    /// `NotFound`; `BadRequest` for an invalid name or port; `ServiceUnavailable` for a service without a ready pod.
    pub(crate) async fn find(registry: &Registry, request: &RequestInfo) -> Result<Self, ApiError> {
        let (kind, key) = (request.kind(), request.key());
        let name = ProxyName::parse(&key.name)
            .ok_or_else(|| ApiError::bad_request(format!("invalid {} request {:?}", kind.singular, key.name)))?;
        // The request was authorized with the scheme and port in its name, so its permit does not cover the object.
        let finder = Finder {
            registry,
            permit: Permit::system("proxy", None),
        };
        let own_key = ObjectKey::new(key.namespace.as_str(), name.name);
        match kind.plural {
            "pods" => finder.pod(&own_key, &name).await,
            "services" => finder.service(&own_key, &name, &key.name).await,
            _ => finder.node(&own_key, &name).await,
        }
    }

    /// Returns host and port as the target's own links name them, if it has an address.
    pub(crate) fn authority(&self) -> Option<String> {
        let Self::Pod(pod, action) = self else { return None };
        let address = pod.addresses().first()?;
        Some(if address.contains(':') {
            format!("[{address}]:{}", action.port)
        } else {
            format!("{address}:{}", action.port)
        })
    }

    /// Connects to the target.
    ///
    /// # Errors
    /// `ServiceUnavailable`.
    pub(crate) async fn connect(
        self,
        nodes: &dyn NodeAccess,
        environment: &Environment,
    ) -> Result<NodeConnection, ApiError> {
        let opened = match self {
            Self::Pod(pod, action) => pod.open(nodes, environment, Action::Proxy(action)).await,
            Self::Agent(node) => {
                let target = StreamTarget {
                    action: Some(Action::Document(DocumentAction {})),
                    ..StreamTarget::default()
                };
                let request = StreamRequest {
                    request_id: environment.uid(),
                    node,
                    target: Some(target),
                    ..StreamRequest::default()
                };
                nodes.open_stream(request).await
            }
        };
        match opened {
            Ok(stream) => Ok(stream.into()),
            // The node's own reason.
            Err(error) if error.reason() == Reason::BadRequest => Err(unreachable(error.message())),
            Err(error) => Err(error),
        }
    }
}

/// An endpoint of a service.
#[derive(Debug)]
pub(crate) enum ServiceEndpoint {
    /// A port of a pod.
    Pod(ProxyTarget),
    /// A host and port outside the pods' network.
    Address(String, u16),
}

impl ServiceEndpoint {
    /// Finds any ready endpoint of a service's port.
    ///
    /// # Errors
    /// `NotFound`; `ServiceUnavailable` without such an endpoint.
    pub(crate) async fn find(registry: &Registry, key: &ObjectKey, port: i32) -> Result<Self, ApiError> {
        let finder = Finder {
            registry,
            permit: Permit::system("webhooks", None),
        };
        let number = |port: i32| u16::try_from(port).unwrap_or(0);
        let (name, text) = (key.name.clone(), port.to_string());
        let take = move |service: &Service| -> Result<_, ApiError> {
            let external = service.spec.as_ref().filter(|spec| spec.r#type == "ExternalName");
            let host = external.map(|spec| spec.external_name.clone());
            Ok((host, port_name(service, &name, &text)))
        };
        let (host, named) = finder.read(key, take).await?;
        if let Some(host) = host {
            return Ok(Self::Address(host, number(port)));
        }
        for (address, port) in finder.some_endpoints(key, named?).await? {
            if address.target_ref.is_none() {
                return Ok(Self::Address(address.ip, number(port)));
            }
            if let Some(pod) = finder.pod_behind(key, &address).await? {
                return Ok(Self::Pod(target(pod, port, false)));
            }
        }
        Err(no_endpoints(&key.name))
    }
}

fn no_endpoints(service: &str) -> ApiError {
    ApiError::unavailable(format!("no endpoints available for service {service:?}"))
}

/// Returns the error for a target that does not answer.
pub(crate) fn unreachable(why: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(format!("error trying to reach service: {why}"))
}

struct Finder<'a> {
    registry: &'a Registry,
    permit: Permit,
}

impl Finder<'_> {
    async fn read<K: Kind, T: Send + 'static>(
        &self,
        key: &ObjectKey,
        take: impl FnOnce(&K) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let ops = ops_of(K::INFO.group, K::INFO.plural);
        let stored = self.registry.get(&self.permit, ops, key, ReadFrom::Latest).await?;
        self.registry.excerpt(stored, take).await
    }

    async fn pod(&self, key: &ObjectKey, name: &ProxyName<'_>) -> Result<ProxyTarget, ApiError> {
        let pod = PodOnNode::find(self.registry, &self.permit, Subresource::None, key).await?;
        let port = match name.port {
            "" => pod.first_port().unwrap_or(name.default_port()),
            port => port
                .parse()
                .map_err(|_| ApiError::bad_request(format!("{port:?} is not a port number")))?,
        };
        Ok(target(pod, port, name.tls))
    }

    async fn service(&self, key: &ObjectKey, name: &ProxyName<'_>, asked: &str) -> Result<ProxyTarget, ApiError> {
        let (own_name, text) = (key.name.clone(), name.port.to_owned());
        let take = move |service: &Service| port_name(service, &own_name, &text);
        let port = self.read(key, take).await?;
        for (address, port) in self.some_endpoints(key, port).await? {
            if let Some(pod) = self.pod_behind(key, &address).await? {
                return Ok(target(pod, port, name.tls));
            }
        }
        Err(no_endpoints(asked))
    }

    /// Returns some ready addresses with the named port, and its number. EndpointSlices count if the Endpoints have none.
    async fn some_endpoints(&self, service: &ObjectKey, port: String) -> Result<Vec<(EndpointAddress, i32)>, ApiError> {
        let (seed, name) = (self.registry.environment().seed(), port.clone());
        let take = move |endpoints: &Endpoints| -> Result<Vec<_>, ApiError> {
            let mut addresses = addresses_of(endpoints, &port);
            if !addresses.is_empty() {
                // Begin anywhere, so that requests go to all pods.
                let first = seed % addresses.len() as u64;
                addresses.rotate_left(usize::try_from(first).unwrap_or(0));
            }
            let tried = addresses.into_iter().take(PROXY_ENDPOINTS_TRIED_MAX);
            Ok(tried.map(|(address, number)| (address.clone(), number)).collect())
        };
        match self.read(service, take).await {
            Ok(found) if !found.is_empty() => Ok(found),
            Err(error) if error.reason() != Reason::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(self.registry.addresses_in_slices(service, &name)),
        }
    }

    /// Returns the pod of an endpoint. As in Kubernetes, it must be in the service's namespace and have the address. The
    /// reference's kind and uid do not count.
    async fn pod_behind(&self, service: &ObjectKey, address: &EndpointAddress) -> Result<Option<PodOnNode>, ApiError> {
        let Some(reference) = &address.target_ref else {
            return Ok(None);
        };
        if reference.namespace != service.namespace {
            return Ok(None);
        }
        let key = ObjectKey::new(service.namespace.as_str(), reference.name.as_str());
        match PodOnNode::find(self.registry, &self.permit, Subresource::None, &key).await {
            Ok(pod) if pod.addresses().contains(&address.ip) => Ok(Some(pod)),
            Ok(_) => Ok(None),
            Err(error) if matches!(error.reason(), Reason::NotFound | Reason::BadRequest) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn node(&self, key: &ObjectKey, name: &ProxyName<'_>) -> Result<ProxyTarget, ApiError> {
        self.read(key, |_: &Node| Ok(())).await?;
        if !matches!(name.port, "" | KUBELET_PORT) {
            return Err(ApiError::bad_request(format!(
                "port {} of node {:?} cannot be reached: only its agent answers, at {KUBELET_PORT}",
                name.port, name.name
            )));
        }
        Ok(ProxyTarget::Agent(name.name.to_owned()))
    }
}

/// Makes a target. An impossible port is refused when the connection is opened.
fn target(pod: PodOnNode, port: i32, tls: bool) -> ProxyTarget {
    let port = u32::try_from(port).unwrap_or(0);
    ProxyTarget::Pod(Box::new(pod), ProxyAction { port, tls })
}

/// Returns the name of a service's port, which may be given by number.
fn port_name(service: &Service, name: &str, port: &str) -> Result<String, ApiError> {
    let Ok(number) = port.parse::<i32>() else {
        return Ok(port.to_owned());
    };
    let mut ports = service.spec.iter().flat_map(|spec| &spec.ports);
    let found = ports.find(|port| port.port == number);
    found
        .map(|port| port.name.clone())
        .ok_or_else(|| ApiError::unavailable(format!("no service port {number} found for service {name:?}")))
}

/// Returns the ready addresses with the named port, and its number.
fn addresses_of<'a>(endpoints: &'a Endpoints, port_name: &str) -> Vec<(&'a EndpointAddress, i32)> {
    let with_port = endpoints.subsets.iter().filter_map(|subset| {
        let port = subset.ports.iter().find(|port| port.name == port_name)?;
        Some((subset, port.port))
    });
    with_port
        .flat_map(|(subset, port)| subset.addresses.iter().map(move |address| (address, port)))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_can_have_a_scheme_and_a_port() {
        let name = |tls, name, port| Some(ProxyName { tls, name, port });
        for (text, expected) in [
            ("web", name(false, "web", "")),
            ("web:80", name(false, "web", "80")),
            ("http:web:metrics", name(false, "web", "metrics")),
            ("https:web:", name(true, "web", "")),
            ("ftp:web:21", None),
            (":80", None),
            ("https::443", None),
            ("a:b:c:d", None),
        ] {
            assert_eq!(ProxyName::parse(text), expected, "{text}");
        }
    }

    #[test]
    fn a_services_port_is_found_by_number_and_by_name() {
        let service: Service = serde_json::from_value(json!({
            "spec": {"ports": [{"name": "http", "port": 80}, {"name": "metrics", "port": 9090}]},
        }))
        .expect("a service");
        assert_eq!(port_name(&service, "web", "9090").expect("found"), "metrics");
        assert_eq!(port_name(&service, "web", "http").expect("found"), "http");
        let error = port_name(&service, "web", "81").expect_err("none");
        assert_eq!(error.message(), "no service port 81 found for service \"web\"");
    }

    #[test]
    fn only_ready_addresses_with_the_port_count() {
        let endpoints: Endpoints = serde_json::from_value(json!({"subsets": [
            {"addresses": [{"ip": "10.0.0.1"}], "notReadyAddresses": [{"ip": "10.0.0.2"}],
             "ports": [{"name": "http", "port": 8080}]},
            {"addresses": [{"ip": "10.0.0.3"}], "ports": [{"name": "http", "port": 8081}, {"name": "x", "port": 1}]},
        ]}))
        .expect("endpoints");
        let found = |port: &str| -> Vec<(String, i32)> {
            let found = addresses_of(&endpoints, port).into_iter();
            found.map(|(address, port)| (address.ip.clone(), port)).collect()
        };
        assert_eq!(
            found("http"),
            [("10.0.0.1".to_owned(), 8080), ("10.0.0.3".to_owned(), 8081)]
        );
        assert_eq!(found("x"), [("10.0.0.3".to_owned(), 1)]);
        assert!(found("").is_empty());
    }
}
