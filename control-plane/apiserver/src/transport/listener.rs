//! Accepts connections on one port, and serves HTTP/2 and HTTP/1.1 over TLS.
//!
//! Every quantity that a client controls has a limit here (invariant I9).

use std::{
    collections::BTreeSet,
    convert::Infallible,
    future::pending,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use axum::body::Body;
use futures::FutureExt;
use http::{Request, Response, Version};
use hyper::body::Incoming;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use rustix::process::{Resource, getrlimit};
use rustls_pki_types::UnixTime;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::Instant,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tower::ServiceExt;
use trireme_auth::{Budget, Credentials, Identity, Peer, Role};
use trireme_base::{limits, limits::scaled::NODE_WINDOW_BYTES};
use trireme_cluster::peers::{Partition, PartitionedStream};
use trireme_etcd::FastPath;
use trireme_kv::flow_control;
use trireme_pki::TrustedRoots;

use super::{
    allowance::Allowance,
    authority::Lenient,
    body::{BodySender, Budgets, Paced, PortBudgets},
    coalescing_stream::coalesce,
    connections::{CountedConnection, PortConnections, origin_of},
    etcd::EtcdDirect,
    handover::Handover,
    heads::{CountedHead, QueuedRequests},
    held_body::HeldBody,
    intake::{Intake, LimitedStream, PollBytes},
    unsent::{BodyMemory, UnsentResponses},
};

/// Calls of nodes whose data waits for a user. It counts only as growth, or the user could make the server close the connection.
const PACED_BY_USERS: [&str; 2] = ["/trireme.v1.NodeAgent/SendLogs", "/trireme.v1.NodeAgent/ServeStream"];

/// Clients that may connect to a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AllowedClients {
    /// All clients. Each request is authorized separately.
    Anyone,
    /// Holders of a server's certificate.
    ServersOnly,
    /// Clients of etcd's API. Each request is authorized separately.
    EtcdClients,
}

impl AllowedClients {
    /// Returns the identity for which a connection counts. Callers that cannot use etcd's API are strangers on its port.
    fn counted_identity(self, peer: &Peer) -> Option<&Identity> {
        let is_served = |role: Role| self != Self::EtcdClients || role == Role::Admin;
        peer.identity().ok().filter(|identity| is_served(identity.role()))
    }
}

/// Error while a port is opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another process uses the port.
    #[error("the address {address} is in use by another process; stop it, or listen on another port")]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// Any other error.
    #[error("cannot listen on {address}")]
    Bind {
        /// The address.
        address: SocketAddr,
        /// Error of the operating system.
        #[source]
        source: io::Error,
    },
}

/// Limits on connections, times and unfinished data. Their defaults are in [`limits`]; tests use smaller ones.
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) connections: usize,
    pub(super) pool_bytes: usize,
    pub(super) handshake: Duration,
    pub(super) headers: Duration,
    pub(super) first_request: Duration,
    pub(super) idle: Duration,
    pub(super) message: Duration,
    pub(super) connection_bytes: usize,
    pub(super) port_bytes: usize,
}

/// Returns the size of the pool of connections for this limit of open files.
fn pool_bytes_within(files: u64) -> usize {
    let pooled = usize::try_from(files).unwrap_or(usize::MAX) / limits::CONNECTION_POOL_FILES_SHARE;
    limits::CONNECTION_POOL_BYTES.min(pooled.saturating_mul(limits::CONNECTION_BYTES))
}

impl Default for Bounds {
    fn default() -> Self {
        // The program raises its limit to this maximum when it starts.
        let files = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
        Self {
            connections: limits::CONNECTIONS_MAX,
            pool_bytes: pool_bytes_within(files),
            handshake: limits::TLS_HANDSHAKE_TIMEOUT,
            headers: limits::HEADER_READ_TIMEOUT,
            first_request: limits::FIRST_REQUEST_TIMEOUT,
            idle: limits::CONNECTION_IDLE_TIMEOUT,
            message: limits::MESSAGE_READ_TIMEOUT,
            connection_bytes: limits::CONNECTION_UNFINISHED_BYTES,
            port_bytes: limits::PORT_UNFINISHED_BYTES,
        }
    }
}

/// An open port that is not served yet.
pub struct BoundListener {
    tcp: TcpListener,
    address: SocketAddr,
    bounds: Bounds,
    /// Authorities of the port's TLS, if they can be replaced.
    roots: Option<Arc<TrustedRoots>>,
    /// Switch that stops the connections of other servers.
    partition: Option<Arc<Partition>>,
    /// Virtual IPs that this server holds.
    virtual_ips: Option<watch::Receiver<BTreeSet<IpAddr>>>,
}

/// State that all connections of a port share.
struct Shared {
    /// `None` for a port without TLS.
    acceptor: Option<TlsAcceptor>,
    roots: Option<Arc<TrustedRoots>>,
    partition: Option<Arc<Partition>>,
    router: axum::Router,
    allowed: AllowedClients,
    /// Fast path in front of the router.
    direct: Option<EtcdDirect>,
    bounds: Bounds,
    /// Bytes of unfinished messages on all connections.
    unfinished: Arc<PortBudgets>,
    /// Requests of users and nodes with a certificate.
    queued: Arc<QueuedRequests>,
    queued_without_certificate: Arc<QueuedRequests>,
    shutdown: CancellationToken,
}

impl BoundListener {
    /// Opens a port. Call it on the runtime that will serve the port. Waits up to [`limits::PORT_RELEASE_TIMEOUT`] for
    /// a port in use, because a killed process can hold it for a moment.
    ///
    /// # Errors
    /// [`ListenError`] with the address.
    pub async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        let failed = |source: io::Error| match source.kind() {
            io::ErrorKind::AddrInUse => ListenError::InUse { address },
            _ => ListenError::Bind { address, source },
        };
        let deadline = Instant::now() + limits::PORT_RELEASE_TIMEOUT;
        let tcp = loop {
            match TcpListener::bind(address).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                    tokio::time::sleep(limits::PORT_RETRY_PERIOD).await;
                }
                outcome => break outcome.map_err(failed)?,
            }
        };
        let address = tcp.local_addr().map_err(failed)?;
        let bounds = Bounds::default();
        Ok(Self {
            tcp,
            address,
            bounds,
            roots: None,
            partition: None,
            virtual_ips: None,
        })
    }

    /// Closes the connections of clients whose authority `roots` drop.
    #[must_use]
    pub fn following(mut self, roots: Arc<TrustedRoots>) -> Self {
        self.roots = Some(roots);
        self
    }

    /// Stops the connections of other servers while `partition` is active.
    #[must_use]
    pub fn stopped_by(mut self, partition: Arc<Partition>) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Closes the connections to a virtual IP when it leaves `held`. Idle watches would otherwise hang until a ping fails.
    #[must_use]
    pub fn with_virtual_ips(mut self, held: watch::Receiver<BTreeSet<IpAddr>>) -> Self {
        self.virtual_ips = Some(held);
        self
    }

    /// Completes when the virtual IP that `stream` is connected to leaves this server; never for other addresses.
    fn address_moved(&self, stream: &TcpStream) -> impl Future<Output = ()> + use<> {
        let (held, local) = (self.virtual_ips.clone(), stream.local_addr());
        let watched = held.zip(local.ok().map(|local| local.ip().to_canonical()));
        let watched = watched.filter(|(held, local)| held.borrow().contains(local));
        async move {
            match watched {
                Some((mut held, local)) => drop(held.wait_for(|held| !held.contains(&local)).await),
                None => pending().await,
            }
        }
    }

    /// Sets other limits.
    #[cfg(test)]
    pub(super) fn within(mut self, bounds: Bounds) -> Self {
        self.bounds = bounds;
        self
    }

    /// Returns the address, with the port that the system chose if none was given.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Serves until `shutdown`, then waits up to [`limits::SHUTDOWN_GRACE`] for open requests.
    pub async fn serve(
        self,
        tls: Arc<rustls::ServerConfig>,
        router: axum::Router,
        allowed: AllowedClients,
        shutdown: CancellationToken,
    ) {
        self.serve_with(Some(TlsAcceptor::from(tls)), router, allowed, None, shutdown)
            .await;
    }

    /// Serves clients of etcd's API. Accepts the malformed authority of old clients. TLS is optional on a loopback
    /// address.
    pub async fn serve_etcd(
        self,
        tls: Option<Arc<rustls::ServerConfig>>,
        router: axum::Router,
        direct: EtcdDirect,
        shutdown: CancellationToken,
    ) {
        let acceptor = tls.map(TlsAcceptor::from);
        self.serve_with(acceptor, router, AllowedClients::EtcdClients, Some(direct), shutdown)
            .await;
    }

    async fn serve_with(
        self,
        acceptor: Option<TlsAcceptor>,
        router: axum::Router,
        allowed: AllowedClients,
        direct: Option<EtcdDirect>,
        shutdown: CancellationToken,
    ) {
        let shared = Arc::new(Shared {
            acceptor,
            roots: self.roots.clone(),
            partition: self.partition.clone(),
            // Convert the router once, instead of in each clone.
            router: router.with_state(()),
            allowed,
            direct,
            bounds: self.bounds,
            unfinished: PortBudgets::new(self.bounds.port_bytes),
            queued: Arc::default(),
            queued_without_certificate: Arc::default(),
            shutdown: shutdown.clone(),
        });
        let room = Arc::new(Semaphore::new(self.bounds.connections));
        let port = match allowed {
            AllowedClients::Anyone | AllowedClients::ServersOnly => PortConnections::new(self.bounds.pool_bytes),
            AllowedClients::EtcdClients => PortConnections::of_etcd(self.bounds.pool_bytes),
        };
        let connections = TaskTracker::new();
        while let Some((stream, address, permit)) = self.next_connection(&room, &shutdown).await {
            if port.is_full() {
                // Accepting is faster than a handshake. It must not displace connections that have not run yet.
                tokio::task::yield_now().await;
            }
            let counted = port.add(address.ip());
            connections.spawn(trireme_task::boxed(serve_until_displaced(
                shared.clone(),
                self.address_moved(&stream),
                stream,
                address,
                counted,
                permit,
            )));
        }
        drop(self.tcp);
        connections.close();
        connections.wait().await;
    }

    /// Accepts the next connection, once there are fewer than the maximum; `None` at shutdown.
    async fn next_connection(
        &self,
        room: &Arc<Semaphore>,
        shutdown: &CancellationToken,
    ) -> Option<(TcpStream, SocketAddr, OwnedSemaphorePermit)> {
        let accept = async {
            let permit = room.clone().acquire_owned().await.ok()?;
            loop {
                match self.tcp.accept().await {
                    Ok((stream, address)) => return Some((stream, address, permit)),
                    Err(error) => {
                        tracing::warn!(%error, address = %self.address, "cannot accept a connection");
                        tokio::time::sleep(limits::ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = shutdown.cancelled() => None,
            accepted = accept => accepted,
        }
    }
}

/// Returns the settings for a connection whose certificate has this role.
fn http_builder(headers: Duration, role: Role) -> auto::Builder<TokioExecutor> {
    let (streams, window_bytes) = match role {
        Role::Anonymous => (limits::STREAMS_WITHOUT_CERTIFICATE_MAX, limits::STREAM_WINDOW_BYTES),
        Role::Node => (
            limits::STREAMS_MAX,
            u32::try_from(NODE_WINDOW_BYTES.now()).unwrap_or(limits::STREAM_WINDOW_BYTES),
        ),
        Role::Admin | Role::Server | Role::System | Role::User => (limits::STREAMS_MAX, limits::STREAM_WINDOW_BYTES),
    };
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(headers)
        .max_headers(limits::HEADERS_MAX)
        .max_buf_size(limits::HTTP1_BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(streams)
        .initial_stream_window_size(window_bytes)
        .initial_connection_window_size(limits::CONNECTION_WINDOW_BYTES)
        .max_send_buf_size(limits::SEND_BUFFER_BYTES)
        .max_header_list_size(limits::HEADERS_MAX_BYTES)
        .max_pending_accept_reset_streams(limits::PENDING_RESET_STREAMS_MAX)
        .max_local_error_reset_streams(limits::LOCAL_RESET_STREAMS_MAX)
        .keep_alive_interval(limits::KEEPALIVE_PERIOD)
        .keep_alive_timeout(limits::KEEPALIVE_TIMEOUT);
    builder
}

async fn serve_until_displaced(
    shared: Arc<Shared>,
    address_moved: impl Future<Output = ()>,
    stream: TcpStream,
    address: SocketAddr,
    counted: CountedConnection,
    _permit: OwnedSemaphorePermit,
) {
    let closing = shared.shutdown.child_token();
    tokio::select! {
        biased;
        () = counted.displaced() => {
            tracing::debug!(%address, "closed connection: the port is full, and its address or user has the most");
            // A session after a handover has a task of its own.
            closing.cancel();
        }
        () = address_moved => closing.cancel(),
        () = Box::pin(serve_connection(shared, stream, address, counted.clone(), closing.clone())) => {}
    }
}

async fn serve_connection(
    shared: Arc<Shared>,
    stream: TcpStream,
    address: SocketAddr,
    counted: CountedConnection,
    closing: CancellationToken,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, %address, "cannot set TCP_NODELAY");
    }
    let Some(acceptor) = &shared.acceptor else {
        // A port without TLS is on a loopback address, and never identifies its clients.
        counted.exempt();
        return serve_http(&shared, stream, Peer::authenticate(None, address), &counted, &closing).await;
    };
    let handshake = tokio::time::timeout(shared.bounds.handshake, acceptor.accept(stream));
    let stream = tokio::select! {
        biased;
        () = shared.shutdown.cancelled() => return,
        outcome = handshake => match outcome {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => return tracing::debug!(%error, %address, "TLS handshake failed"),
            Err(_) => return tracing::debug!(%address, "TLS handshake timed out"),
        },
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let mut distrust = pin!(async {
        match (&shared.roots, chain.split_first()) {
            (Some(roots), Some((own, intermediates))) => roots.distrust(own, intermediates).await,
            _ => pending().await,
        }
    });
    if distrust.as_mut().now_or_never().is_some() {
        return tracing::debug!(%address, "refused connection: the client certificate is not trusted any more");
    }
    let peer = Peer::authenticate(chain.first(), address);
    if shared.allowed == AllowedClients::ServersOnly
        && !peer.identity().is_ok_and(|identity| identity.role() == Role::Server)
    {
        return tracing::warn!(%address, identity = ?peer.identity().ok(), "refused connection: the client is not a server");
    }
    if let Some(identity) = shared.allowed.counted_identity(&peer) {
        counted.identify(identity);
    }
    // People learn with each request that their certificate has expired. Nodes and servers connect again with their new one. The
    // port of etcd's API has a fast path without checks.
    let credentials = match (shared.allowed, peer.identity()) {
        (AllowedClients::EtcdClients, Ok(identity)) => identity.credentials().clone(),
        (_, Ok(identity)) if matches!(identity.role(), Role::Node | Role::Server) => identity.credentials().clone(),
        _ => Credentials::default(),
    };
    let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
    let is_server = peer.identity().is_ok_and(|identity| identity.role() == Role::Server);
    let stream = PartitionedStream::new(stream, shared.partition.clone().filter(|_| is_server));
    let served = pin!(serve_http(&shared, stream, peer, &counted, &closing));
    let mut served = pin!(credentials.while_valid(now, served));
    let outcome = tokio::select! {
        biased;
        () = distrust => {
            tracing::info!(%address, "closing connection: the client certificate is not trusted any more");
            closing.cancel();
            // A withheld request could get a certificate of the new authority. Only the writes that servers forward may end.
            if shared.allowed != AllowedClients::ServersOnly {
                return;
            }
            served.await
        }
        outcome = served.as_mut() => outcome,
    };
    if outcome.is_none() {
        tracing::info!(%address, "closed connection: the client certificate has expired");
    }
}

/// Serves a connection. After `closing`, its open requests have [`limits::SHUTDOWN_GRACE`] to end.
async fn serve_http(
    shared: &Shared,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    counted: &CountedConnection,
    closing: &CancellationToken,
) {
    match shared.allowed {
        AllowedClients::EtcdClients => serve_requests(shared, Lenient::new(stream), peer, counted, closing).await,
        AllowedClients::Anyone | AllowedClients::ServersOnly => {
            serve_requests(shared, stream, peer, counted, closing).await;
        }
    }
}

/// Returns the memory reservation of a response when the client has received it.
fn release_room(mut response: Response<Body>, stalled: &CancellationToken) -> Response<Body> {
    if flow_control::has_reservation(&response) {
        response.extensions_mut().insert(BodyMemory::Covered);
        flow_control::into_reserved(response, stalled).map(Body::new)
    } else {
        response
    }
}

async fn route(
    router: axum::Router,
    mut request: Request<Body>,
    (peer, handover): (Peer, Handover),
    stalled: &CancellationToken,
) -> Result<Response<Body>, Infallible> {
    request.extensions_mut().insert(peer.flow());
    request.extensions_mut().insert(peer);
    request.extensions_mut().insert(handover);
    let answer = router.oneshot(request).await?;
    Ok(release_room(answer, stalled))
}

async fn serve_requests(
    shared: &Shared,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    peer: Peer,
    counted: &CountedConnection,
    closing: &CancellationToken,
) {
    let (router, address) = (shared.router.clone(), peer.address());
    let direct = shared.direct.as_ref().and_then(|direct| direct.for_peer(&peer));
    let stalled = CancellationToken::new();
    let on_stall = stalled.clone();
    let bounds = shared.bounds;
    let activity = counted.activity();
    counted.begin_serving();
    let handover = Handover::new(closing.clone());
    let offered = handover.clone();
    let port = &shared.unfinished;
    // Trust follows the certificate. Only a loopback port lacks TLS, or opens its fast path to all clients.
    let (role, own) = match shared.allowed.counted_identity(&peer) {
        _ if shared.acceptor.is_none() || direct.is_some() => (Role::Admin, Some(Arc::clone(&port.trusted))),
        Some(identity) => (identity.role(), port.of(identity)),
        None => (Role::Anonymous, None),
    };
    let builder = http_builder(bounds.headers, role);
    // Without a certificate, each request chooses its limit of the port.
    let (queue, unidentified) = if own.is_some() {
        (Arc::clone(&shared.queued), None)
    } else {
        let sender = BodySender::new(Arc::clone(port), origin_of(address.ip()));
        (
            Arc::clone(&shared.queued_without_certificate),
            Some((sender, counted.clone())),
        )
    };
    let is_trusted = own.as_ref().is_some_and(|own| Arc::ptr_eq(own, &port.trusted));
    let allowance = (!is_trusted).then(|| Allowance::new(own.clone(), stalled.clone()));
    let unsent = allowance.clone().map(UnsentResponses::new);
    let read = PollBytes::default();
    let intake = allowance.clone().map(|allowance| {
        let sender = unidentified.as_ref().map(|(sender, _)| sender.clone());
        Intake::new(read.clone(), Arc::clone(&queue), allowance, sender, counted.clone())
    });
    let backlog = intake.as_ref().map(Intake::backlog);
    let paced_backlog = intake.as_ref().map(Intake::paced_backlog);
    let stream = LimitedStream { inner: stream, intake };
    let budgets = Budgets([
        Budget::new(bounds.connection_bytes),
        own.unwrap_or_else(|| Arc::clone(&port.trusted)),
    ]);
    let requests = activity.clone();
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let open = requests.begin();
        let (mut head, body) = request.into_parts();
        if let Some((sender, counted)) = &unidentified {
            head.extensions.insert(sender.of_request());
            head.extensions.insert(counted.clone());
        }
        if role == Role::Node {
            head.extensions.insert(budgets.clone());
        }
        let counted_head = allowance
            .clone()
            .map(|allowance| CountedHead::new(&mut head, &queue, allowance));
        let mut body = Paced::new(body, &head, budgets.clone(), bounds.message);
        let receipt = (!is_trusted).then(|| body.receipt(&head));
        let (unsent, version) = (unsent.clone(), head.version);
        let is_paced = role == Role::Node && PACED_BY_USERS.contains(&head.uri.path());
        let backlog = if is_paced { &paced_backlog } else { &backlog };
        let backlog = backlog.clone().filter(|_| head.version == Version::HTTP_2);
        let sender = head.extensions.get::<BodySender>().cloned();
        let request = Request::from_parts(head, body);
        let (router, direct, stalled) = (router.clone(), direct.clone(), on_stall.clone());
        let connection = (peer.clone(), offered.clone());
        async move {
            let answer = match direct {
                Some(direct) => match direct.call(connection.0.flow(), request).await {
                    FastPath::Response(answer) => Ok(release_room(answer.map(Body::new), &stalled)),
                    FastPath::Passed(request) => route(router, request.map(Body::new), connection, &stalled).await,
                },
                None => {
                    let request = request.map(|body| match backlog {
                        Some(backlog) => backlog.count(Body::new(body), sender.clone()),
                        None => Body::new(body),
                    });
                    let handler = pin!(route(router, request, connection, &stalled));
                    match counted_head {
                        Some(head) => head.serve(handler).await,
                        None => handler.await,
                    }
                }
            };
            drop(receipt);
            let answer = match unsent {
                Some(unsent) => answer.map(|answer| unsent.count(answer, version, sender.as_ref())),
                None => answer,
            };
            answer.map(|answer| answer.map(|body| HeldBody::new(body, open)))
        }
    });
    let (stream, sender) = coalesce(stream);
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let mut connection = Box::pin(connection);
    // Consensus traffic is never delayed.
    let several_open = || shared.allowed != AllowedClients::ServersOnly && activity.open() > 1;
    let over = async {
        tokio::select! {
            () = closing.cancelled() => {}
            () = activity.ceases(bounds.first_request, bounds.idle) => {}
        }
    };
    let outcome = tokio::select! {
        biased;
        outcome = sender.drive(read.run(connection.as_mut()), several_open) => outcome,
        () = stalled.cancelled() => {
            tracing::info!(%address, "closed connection: client stopped reading the response, or holds too much memory");
            return;
        }
        () = over => {
            connection.as_mut().graceful_shutdown();
            let rest = sender.drive(read.run(connection.as_mut()), several_open);
            match tokio::time::timeout(limits::SHUTDOWN_GRACE, rest).await {
                Ok(outcome) => outcome,
                Err(_) => Ok(()),
            }
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, %address, "connection failed");
    }
    if handover.is_taken() {
        // Tells the handler if the connection ended before the protocol changed.
        drop(connection);
        sender.release();
        handover.release().await;
    }
}

#[cfg(test)]
mod tests {
    use trireme_pki::Subject;

    use super::*;

    #[test]
    fn the_pool_leaves_files_for_the_store() {
        assert_eq!(pool_bytes_within(1_024), 256 * limits::CONNECTION_BYTES);
        assert_eq!(pool_bytes_within(u64::MAX), limits::CONNECTION_POOL_BYTES);
    }

    #[test]
    fn only_administrators_are_no_strangers_on_the_port_of_etcd() {
        for (subject, counts) in [(Subject::Admin, true), (Subject::Node("n1".into()), false)] {
            let peer = Peer::for_tests(Some(subject));
            assert_eq!(AllowedClients::EtcdClients.counted_identity(&peer).is_some(), counts);
            assert!(AllowedClients::Anyone.counted_identity(&peer).is_some());
        }
    }
}
