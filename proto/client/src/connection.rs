//! Connection to a cluster: a channel to one of its servers, which is replaced when that server fails.
//!
//! The configuration defines the order of the servers. After a failure, the next one is tried. A server that accepts
//! connections but does not respond (stopped, overloaded) costs only a short delay, because the next one is tried in
//! parallel.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::channel::Channel;
use crate::config::{ClientConfig, ConfigError, Identity, split_endpoint};
use crate::dial::{DialError, Tls, dial};
use crate::limits;
use crate::refusal::Refusal;

/// No server could be reached.
#[derive(Debug, Clone, thiserror::Error)]
#[error("no server can be reached ({})", attempts.join("; "))]
pub struct ConnectError {
    /// One error text per server.
    pub attempts: Vec<String>,
    /// True if a server was reached but one side does not trust the other. Retrying is then useless.
    pub untrusted: bool,
}

/// A channel and its server.
#[derive(Debug, Clone)]
pub struct Link {
    /// Channel to this server.
    pub channel: Channel,
    /// The server's address.
    pub endpoint: String,
    /// Number of the link, to distinguish old links from the current one.
    generation: u64,
    refusal: Refusal,
}

impl Link {
    /// Returns an error if the server refused our certificate, which shows only when the link is used. Then no request
    /// on it was executed, and retrying is useless.
    pub(crate) fn refused(&self) -> Option<ConnectError> {
        let reason = self.refusal.reason()?;
        Some(ConnectError {
            attempts: vec![format!("{}: {reason}", self.endpoint)],
            untrusted: true,
        })
    }
}

/// Connection to a cluster. Clones share the channel.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
}

struct Shared {
    config: ClientConfig,
    state: Mutex<State>,
    /// Held while connecting, so that concurrent callers wait for one attempt.
    dialling: tokio::sync::Mutex<()>,
}

struct State {
    endpoints: Vec<String>,
    /// Index of the endpoint to try first.
    next: usize,
    /// Certificates of the trusted authorities, PEM.
    ca_pem: String,
    tls: Tls,
    live: Option<Link>,
    generation: u64,
}

impl Connection {
    /// Checks the configuration. Connects when first used.
    ///
    /// # Errors
    /// Every [`ConfigError`] but `Read`.
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        let tls = Tls::new(
            &config.ca_pem,
            config.identity.as_ref(),
            config.tls_server_name.as_deref(),
        )?;
        Self::with_tls(config, tls)
    }

    pub(crate) fn with_tls(config: ClientConfig, tls: Tls) -> Result<Self, ConfigError> {
        if config.endpoints.is_empty() {
            return Err(ConfigError::NoEndpoints);
        }
        for endpoint in &config.endpoints {
            split_endpoint(endpoint)?;
        }
        let endpoints = config.endpoints.clone();
        let next = if config.spread {
            rand::random_range(0..endpoints.len())
        } else {
            0
        };
        let state = State {
            endpoints,
            next,
            ca_pem: config.ca_pem.clone(),
            tls,
            live: None,
            generation: 0,
        };
        let shared = Shared {
            config,
            state: Mutex::new(state),
            dialling: tokio::sync::Mutex::new(()),
        };
        Ok(Self {
            shared: Arc::new(shared),
        })
    }

    /// Returns the configuration.
    #[must_use]
    pub fn config(&self) -> &ClientConfig {
        &self.shared.config
    }

    /// Returns the known servers.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.state().endpoints.clone()
    }

    /// Replaces the list of servers. Ignores invalid addresses and an empty list. Keeps the current channel, even if
    /// its server is no longer listed.
    pub fn set_endpoints(&self, endpoints: &[String]) {
        let usable: Vec<String> = endpoints
            .iter()
            .filter(|e| split_endpoint(e).is_ok())
            .cloned()
            .collect();
        if usable.is_empty() {
            return;
        }
        let mut state = self.state();
        if state.endpoints != usable {
            let current = state.live.as_ref().map(|live| live.endpoint.clone());
            state.next = current.and_then(|c| usable.iter().position(|e| *e == c)).unwrap_or(0);
            state.endpoints = usable;
        }
    }

    /// Returns the certificates of the trusted authorities, PEM.
    #[must_use]
    pub fn authorities(&self) -> String {
        self.state().ca_pem.clone()
    }

    /// Uses a new certificate for new connections, and trusts these authorities.
    ///
    /// # Errors
    /// [`ConfigError::BadCa`], [`ConfigError::BadIdentity`].
    pub fn set_identity(&self, identity: &Identity, ca_pem: &str) -> Result<(), ConfigError> {
        let server_name = self.shared.config.tls_server_name.as_deref();
        let tls = Tls::new(ca_pem, Some(identity), server_name)?;
        let mut state = self.state();
        ca_pem.clone_into(&mut state.ca_pem);
        state.tls = tls;
        Ok(())
    }

    /// Returns the current channel, or a new one to the first server that responds.
    ///
    /// # Errors
    /// [`ConnectError`] once every server has been tried.
    pub async fn link(&self) -> Result<Link, ConnectError> {
        if let Some(live) = self.state().live.clone() {
            return Ok(live);
        }
        let _dialling = self.shared.dialling.lock().await;
        if let Some(live) = self.state().live.clone() {
            return Ok(live);
        }
        let (order, tls) = {
            let state = self.state();
            let count = state.endpoints.len();
            let order: Vec<String> = (0..count)
                .map(|i| state.endpoints[(state.next + i) % count].clone())
                .collect();
            (order, state.tls.clone())
        };
        let (endpoint, (channel, refusal)) = self.race(order, &tls, limits::KEEPALIVE_TIMEOUT).await?;
        let mut state = self.state();
        state.generation += 1;
        state.next = state.endpoints.iter().position(|e| *e == endpoint).unwrap_or(0);
        let link = Link {
            channel,
            endpoint,
            generation: state.generation,
            refusal,
        };
        state.live = Some(link.clone());
        tracing::debug!(server = %link.endpoint, "connected");
        Ok(link)
    }

    /// Opens another connection to one server, which closes when the channel is dropped. A stream on it does not hold up
    /// the calls on the shared link, even if its data is not read. A keep-alive probe waits behind all data that is not sent
    /// yet, so a caller that sends much needs a long `keepalive_timeout`.
    ///
    /// # Errors
    /// [`ConnectError`] if the server cannot be reached.
    pub async fn separate(&self, endpoint: &str, keepalive_timeout: Duration) -> Result<Channel, ConnectError> {
        let tls = self.state().tls.clone();
        let (_, (channel, _)) = self.race(vec![endpoint.to_owned()], &tls, keepalive_timeout).await?;
        Ok(channel)
    }

    /// Drops a failed link, so that the next call uses another server. Does nothing if the link was already replaced.
    pub fn abandon(&self, link: &Link) {
        let mut state = self.state();
        if state
            .live
            .as_ref()
            .is_some_and(|live| live.generation == link.generation)
        {
            tracing::debug!(server = %link.endpoint, "switching to another server");
            state.live = None;
            state.next = (state.next + 1) % state.endpoints.len();
        }
    }

    /// Connects to the servers in order, each [`limits::CONNECT_STAGGER`] after the previous one or as soon as that
    /// failed. Returns the first connection.
    async fn race(
        &self,
        order: Vec<String>,
        tls: &Tls,
        keepalive_timeout: Duration,
    ) -> Result<(String, (Channel, Refusal)), ConnectError> {
        let config = &self.shared.config;
        let mut waiting = order.into_iter();
        let mut running = FuturesUnordered::new();
        let mut attempts = Vec::new();
        let mut untrusted = false;
        let start = |endpoint: String| async move {
            let result = dial(&endpoint, tls, config, keepalive_timeout).await;
            (endpoint, result)
        };
        running.extend(waiting.next().map(&start));
        while !running.is_empty() {
            tokio::select! {
                biased;
                Some((endpoint, result)) = running.next() => match result {
                    Ok((channel, refusal)) => {
                        let channel = Channel::new(channel, config.request_headers());
                        return Ok((endpoint, (channel, refusal)));
                    }
                    Err(error) => {
                        tracing::debug!(%error, "cannot connect");
                        untrusted |= matches!(error, DialError::Tls { .. });
                        attempts.push(error.to_string());
                        running.extend(waiting.next().map(&start));
                    }
                },
                () = tokio::time::sleep(limits::CONNECT_STAGGER) => running.extend(waiting.next().map(&start)),
            }
        }
        Err(ConnectError { attempts, untrusted })
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        // No code panics while it holds this lock, so the state is consistent.
        self.shared.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection")
            .field("endpoints", &self.endpoints())
            .finish_non_exhaustive()
    }
}
