//! Tells load balancers whether this node has ready endpoints of a service, on the service's health-check port.

use std::collections::{BTreeMap, VecDeque};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use trireme_proto::v1::NetworkService;

use super::plan::services::LocalNodes;
use super::state::{Changes, Key, NetworkState};

/// Longest request head that is read.
const REQUEST_BYTES_MAX: usize = 8 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Requests to all ports that are answered at the same time. A further one ends the oldest, so that idle clients block no others.
const REQUESTS_MAX: usize = 256;
/// A port that another program uses is tried again after this time.
const BIND_RETRY_DELAY: Duration = Duration::from_secs(10);

/// Answers on the health-check ports of all services. Dropping it closes them.
#[derive(Debug, Default)]
pub(super) struct HealthChecks {
    servers: BTreeMap<(String, String), Server>,
    open: OpenRequests,
}

/// Requests under way, the oldest first. All ports share one limit, because a tenant can have thousands of ports.
#[derive(Clone, Debug, Default)]
struct OpenRequests(Arc<Mutex<VecDeque<AbortHandle>>>);

impl OpenRequests {
    fn add(&self, request: AbortHandle) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|known| !known.is_finished());
        if open.len() >= REQUESTS_MAX
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
        }
        open.push_back(request);
    }
}

#[derive(Debug)]
struct Server {
    port: u16,
    ready: watch::Sender<usize>,
    /// Ends with the server.
    _task: JoinSet<()>,
}

impl HealthChecks {
    /// Follows the services that changed.
    pub(super) fn update(&mut self, state: &NetworkState, changes: &Changes, local: &LocalNodes) {
        let concerns_all = |key: &Key| matches!(key, Key::Settings | Key::Node(_));
        if changes.all || changes.keys.iter().any(concerns_all) {
            self.servers.retain(|name, _| state.services.contains_key(name));
            for (name, service) in &state.services {
                self.set(name, Some(service), local);
            }
            return;
        }
        for key in &changes.keys {
            if let Key::Service(namespace, name) = key {
                let name = (namespace.clone(), name.clone());
                self.set(&name, state.services.get(&name), local);
            }
        }
    }

    fn set(&mut self, name: &(String, String), service: Option<&NetworkService>, local: &LocalNodes) {
        let service = service.filter(|service| service.is_proxied);
        let port = service.and_then(|service| u16::try_from(service.health_check_port).ok());
        let (Some(service), Some(port @ 1..)) = (service, port) else {
            self.servers.remove(name);
            return;
        };
        let ready = local.count_ready(service);
        if let Some(server) = self.servers.get(name).filter(|server| server.port == port) {
            server.ready.send_replace(ready);
            return;
        }
        // The old port is free before the new one is opened: two services may swap theirs.
        self.servers.remove(name);
        let (ready, receiver) = watch::channel(ready);
        let mut task = JoinSet::new();
        task.spawn(trireme_task::boxed(serve(
            port,
            name.clone(),
            receiver,
            self.open.clone(),
        )));
        let server = Server {
            port,
            ready,
            _task: task,
        };
        self.servers.insert(name.clone(), server);
    }
}

async fn serve(port: u16, service: (String, String), ready: watch::Receiver<usize>, open: OpenRequests) {
    let mut is_told = false;
    let listener = loop {
        // Without IPv6 the first address cannot be used.
        let addresses = [
            SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)),
            SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)),
        ];
        match TcpListener::bind(&addresses[..]).await {
            Ok(listener) => break listener,
            Err(error) if !is_told => {
                is_told = true;
                tracing::warn!(
                    port,
                    namespace = service.0,
                    service = service.1,
                    %error,
                    "cannot open the service's health-check port; stop the program that uses it"
                );
            }
            Err(_) => {}
        }
        tokio::time::sleep(BIND_RETRY_DELAY).await;
    };
    let mut requests = JoinSet::new();
    loop {
        while requests.try_join_next().is_some() {}
        let Ok((stream, _)) = listener.accept().await else {
            // Such as too many open files: others must end first.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let answer = answer(&service, *ready.borrow());
        open.add(requests.spawn(trireme_task::boxed(async move {
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, respond(stream, &answer)).await;
        })));
        // An aborted request closes its socket only when it runs.
        tokio::task::yield_now().await;
    }
}

/// The whole response for a service with this number of ready endpoints on this node.
fn answer((namespace, name): &(String, String), ready: usize) -> String {
    let status = if ready > 0 { "200 OK" } else { "503 Service Unavailable" };
    let body = serde_json::json!({
        "service": { "namespace": namespace, "name": name },
        "localEndpoints": ready,
        "serviceProxyHealthy": true,
    });
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nX-Content-Type-Options: nosniff\r\n\
         X-Load-Balancing-Endpoint-Weight: {ready}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    )
}

/// Reads one request, whatever it asks for, and answers it.
async fn respond(mut stream: TcpStream, answer: &str) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        let read = stream.read_buf(&mut request).await?;
        if read == 0 || request.len() > REQUEST_BYTES_MAX {
            return Ok(());
        }
    }
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::cases;

    async fn get(port: u16) -> String {
        loop {
            // The port is opened by a task.
            let Ok(mut stream) = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await else {
                tokio::task::yield_now().await;
                continue;
            };
            stream.write_all(b"GET /healthz HTTP/1.1\r\n\r\n").await.unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).await.unwrap();
            return answer;
        }
    }

    #[tokio::test]
    async fn load_balancers_hear_of_ready_endpoints_on_this_node() {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = free.local_addr().unwrap().port();
        drop(free);
        let state_with = |endpoints: &[&str]| {
            let mut service = cases::service(endpoints.iter().map(|address| cases::endpoint(address)));
            service.health_check_port = port.into();
            cases::state([service])
        };
        let local = LocalNodes {
            own_name: "here".to_owned(),
            ..LocalNodes::default()
        };
        let all = Changes {
            all: true,
            ..Changes::default()
        };
        let mut checks = HealthChecks::default();
        checks.update(&state_with(&[cases::A, cases::B, cases::C]), &all, &local);
        let answer = get(port).await;
        assert!(answer.starts_with("HTTP/1.1 200 OK\r\n"), "{answer}");
        assert!(
            answer.contains("\r\nX-Load-Balancing-Endpoint-Weight: 2\r\n") && answer.contains(r#""localEndpoints":2"#)
        );
        let mut idle = Vec::new();
        for _ in 0..=REQUESTS_MAX {
            idle.push(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.unwrap());
        }
        assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0, "the oldest is closed");
        checks.update(&state_with(&[cases::C]), &all, &local);
        assert!(get(port).await.starts_with("HTTP/1.1 503 "));
        // Connections still go to pods that end, but the load balancer must look for other nodes.
        let mut ending = state_with(&[cases::A]);
        let endpoints = ending.services.values_mut().flat_map(|service| &mut service.endpoints);
        endpoints.for_each(|endpoint| (endpoint.ready, endpoint.terminating) = (false, true));
        checks.update(&ending, &all, &local);
        assert!(get(port).await.starts_with("HTTP/1.1 503 "));
        checks.update(&state_with(&[]), &all, &local);
        assert!(get(port).await.starts_with("HTTP/1.1 503 "));
    }
}
