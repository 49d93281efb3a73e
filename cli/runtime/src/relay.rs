//! Passes HTTP requests of local programs to an API server, with the user's credentials. `proxy` and `ui` use it.

use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use anyhow::Result;
use futures::StreamExt;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::io::copy_bidirectional;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::exit::{Exit, Failure, without_number};
use crate::http::{Body, Connector, body, live_server};
use crate::limits::{RELAY_IDLE_MAX, RELAY_PROBE_PERIOD};
use crate::session::Session;

/// A connection, and the address of its server.
type Upstream = (String, SendRequest<Body>);

/// Connections to the cluster.
pub struct Relay {
    session: Session,
    connector: Connector,
    /// Connections that may be free.
    idle: Mutex<Vec<Upstream>>,
}

/// Listens on the port that the flag `--port` names.
pub async fn listen(address: IpAddr, port: u16) -> Result<TcpListener, Failure> {
    TcpListener::bind((address, port)).await.map_err(|error| {
        let error = error.to_string();
        let message = format!("cannot listen on {address}, port {port}: {}", without_number(&error));
        Failure::new(Exit::Local, message).help("choose another port with --port; 0 takes any free one")
    })
}

impl Relay {
    /// Creates a relay to the session's cluster.
    pub fn new(session: &Session) -> Result<Self> {
        Ok(Self {
            connector: Connector::to_cluster(session)?,
            session: session.clone(),
            idle: Mutex::default(),
        })
    }

    /// Sends a request to `path` of an API server. An upgraded connection, such as a WebSocket, is passed on as it is.
    /// `end` closes it, and ends a response of unknown length.
    pub async fn forward(
        &self,
        mut request: Request<Incoming>,
        path: &str,
        end: CancellationToken,
    ) -> Result<Response<Body>> {
        let is_upgrade = request.headers().contains_key(header::UPGRADE);
        let client = is_upgrade.then(|| hyper::upgrade::on(&mut request));
        let query = request
            .uri()
            .query()
            .map_or_else(String::new, |query| format!("?{query}"));
        *request.uri_mut() = format!("{path}{query}").parse()?;
        let (mut response, upstream) = self.send(request.map(BodyExt::boxed)).await?;
        if let Some(client) = client.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            let server = hyper::upgrade::on(&mut response);
            let end = end.clone();
            trireme_task::spawn(async move {
                if let (Ok(client), Ok(server)) = tokio::join!(client, server) {
                    let (mut client, mut server) = (TokioIo::new(client), TokioIo::new(server));
                    tokio::select! {
                        _ = copy_bidirectional(&mut client, &mut server) => {}
                        () = end.cancelled() => {}
                    }
                }
                drop(upstream);
            });
        } else {
            self.keep(upstream);
        }
        if response.body().size_hint().exact().is_some() {
            return Ok(response.map(BodyExt::boxed));
        }
        let (head, content) = response.into_parts();
        let frames = BodyStream::new(content).take_until(end.cancelled_owned());
        Ok(Response::from_parts(head, Body::new(StreamBody::new(frames))))
    }

    /// Changes the server whenever the present one is silent or not ready. Never returns.
    pub async fn avoid_unready_servers(&self) {
        let connection = self.session.client.connection();
        loop {
            sleep(RELAY_PROBE_PERIOD).await;
            let Ok(link) = connection.link().await else {
                continue;
            };
            if !matches!(timeout(RELAY_PROBE_PERIOD, self.is_ready()).await, Ok(Ok(true))) {
                connection.abandon(&link);
            }
        }
    }

    async fn is_ready(&self) -> Result<bool> {
        let (response, upstream) = self.send(Request::get("/readyz").body(body(""))?).await?;
        let is_ready = !response.status().is_server_error();
        response.into_body().collect().await?;
        self.keep(upstream);
        Ok(is_ready)
    }

    async fn send(&self, mut request: Request<Body>) -> Result<(Response<Incoming>, Upstream)> {
        let address = live_server(&self.session).await?;
        let mut upstream = match self.take_idle(&address) {
            Some(idle) => idle,
            None => self.connect().await?,
        };
        let config = self.session.client.connection().config();
        config.request_headers().add_to(request.headers_mut());
        let host = HeaderValue::from_str(&upstream.0)?;
        request.headers_mut().insert(header::HOST, host);
        let mut error = match upstream.1.try_send_request(request).await {
            Ok(response) => return Ok((response, upstream)),
            Err(error) => error,
        };
        // The request comes back if the server had closed the connection before it was sent.
        let Some(request) = error.take_message() else {
            return Err(error.into_error().into());
        };
        let mut upstream = self.connect().await?;
        let response = upstream.1.send_request(request).await?;
        Ok((response, upstream))
    }

    /// Connects to the present server, or to another one if that fails.
    async fn connect(&self) -> Result<Upstream> {
        let connection = self.session.client.connection();
        let link = connection.link().await?;
        if let Ok(sender) = self.connector.connect(&link.endpoint, true).await {
            return Ok((link.endpoint, sender));
        }
        connection.abandon(&link);
        let address = live_server(&self.session).await?;
        let sender = self.connector.connect(&address, true).await?;
        Ok((address, sender))
    }

    fn keep(&self, upstream: Upstream) {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(upstream);
    }

    /// Takes a connection to `address` whose last response is complete.
    fn take_idle(&self, address: &str) -> Option<Upstream> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        // Connections in use also live without a sender, until their response was read.
        idle.retain(|(server, sender)| server == address && !sender.is_closed());
        let position = idle.iter().position(|(_, sender)| sender.is_ready())?;
        let taken = idle.swap_remove(position);
        idle.truncate(RELAY_IDLE_MAX);
        Some(taken)
    }
}
