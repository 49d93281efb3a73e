//! Client with typed stubs for every service, and the retry loop for calls.

use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;
use tonic::{Response, Status};
use trireme_proto::v1;
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::node_agent_client::NodeAgentClient;
use trireme_proto::v1::resources_client::ResourcesClient;
use trireme_proto::v1::server_internal_client::ServerInternalClient;

use crate::channel::Channel;
use crate::config::{ClientConfig, ConfigError};
use crate::connection::{ConnectError, Connection, Link};
use crate::error::ClientError;
use crate::limits;
use crate::outcome::{Repeat, Verdict, judge, may_be_own_echo};
use crate::quorum::{self, NoQuorum};

/// A client of a cluster. Clones share its connection.
#[derive(Debug, Clone)]
pub struct Client {
    connection: Connection,
}

/// Returns the resources service on a link.
#[must_use]
pub(crate) fn resources_on(link: &Link) -> ResourcesClient<Channel> {
    ResourcesClient::new(link.channel.clone())
        .max_decoding_message_size(limits::RESPONSE_MAX_BYTES)
        .max_encoding_message_size(limits::RESPONSE_MAX_BYTES)
}

impl Client {
    /// Creates a client. It connects when first used.
    ///
    /// # Errors
    /// See [`Connection::new`].
    pub fn new(config: ClientConfig) -> Result<Self, ConfigError> {
        Ok(Self {
            connection: Connection::new(config)?,
        })
    }

    /// Creates a client with an existing connection.
    #[must_use]
    pub fn over(connection: Connection) -> Self {
        Self { connection }
    }

    /// Returns the connection.
    #[must_use]
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    /// Returns the resources service on the current server, for streams and for callers with their own retry rules.
    /// They should report failures to [`Connection::abandon`].
    ///
    /// # Errors
    /// [`ConnectError`] if no server can be reached.
    pub async fn resources(&self) -> Result<(ResourcesClient<Channel>, Link), ConnectError> {
        let link = self.connection.link().await?;
        Ok((resources_on(&link), link))
    }

    /// Returns the cluster service on the current server. See [`Client::resources`].
    ///
    /// # Errors
    /// [`ConnectError`] if no server can be reached.
    pub async fn cluster(&self) -> Result<(ClusterClient<Channel>, Link), ConnectError> {
        let link = self.connection.link().await?;
        Ok((ClusterClient::new(link.channel.clone()), link))
    }

    /// Returns the node agents' service on the current server. See [`Client::resources`].
    ///
    /// # Errors
    /// [`ConnectError`] if no server can be reached.
    pub async fn node_agent(&self) -> Result<(NodeAgentClient<Channel>, Link), ConnectError> {
        let link = self.connection.link().await?;
        let stub = NodeAgentClient::new(link.channel.clone())
            .max_decoding_message_size(limits::RESPONSE_MAX_BYTES)
            .max_encoding_message_size(limits::RESPONSE_MAX_BYTES);
        Ok((stub, link))
    }

    /// Returns the servers' internal service on the current server. See [`Client::resources`].
    ///
    /// # Errors
    /// [`ConnectError`] if no server can be reached.
    pub async fn server_internal(&self) -> Result<(ServerInternalClient<Channel>, Link), ConnectError> {
        let link = self.connection.link().await?;
        Ok((ServerInternalClient::new(link.channel.clone()), link))
    }

    /// Makes a call that changes nothing. Retries it on other servers.
    ///
    /// # Errors
    /// Every [`ClientError`] but `UnknownOutcome`.
    pub async fn read<T, F, Fut>(&self, call: F) -> Result<T, ClientError>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(Repeat::Read, call).await
    }

    /// Makes a call that changes something. Retries it only if it was certainly not executed.
    pub async fn write<T, F, Fut>(&self, call: F) -> Result<T, ClientError>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(Repeat::Write, call).await
    }

    /// Makes a call that changes something and cannot be executed twice, because it has a precondition (a resource
    /// version, a uid, or a name that must be free). Retries it until a server responds. If a retry is refused in a way
    /// that a lost first attempt may have caused, the outcome is unknown.
    pub async fn write_preconditioned<T, F, Fut>(&self, call: F) -> Result<T, ClientError>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.repeat(Repeat::Preconditioned, call).await
    }

    /// Lists the kinds.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub async fn discover(&self) -> Result<v1::DiscoverResponse, ClientError> {
        self.read(|link| async move { resources_on(&link).discover(v1::DiscoverRequest {}).await })
            .await
    }

    /// Reads the servers' status. If the responding server has no quorum, the others are asked too, because it may be
    /// cut off while they work.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub async fn cluster_status(&self) -> Result<v1::StatusResponse, ClientError> {
        let read = self.read(|link| async move { ClusterClient::new(link.channel).status(v1::StatusRequest {}).await });
        // A server that waits for unreachable ones responds late, so ask the others at the same time.
        let ask_others = async {
            tokio::time::sleep(limits::QUORUM_LOOK_AFTER).await;
            quorum::ask_all(&self.connection).await
        };
        tokio::pin!(read, ask_others);
        let sees_quorum = |status: &v1::StatusResponse| NoQuorum::of(status).is_none();
        let (status, others) = tokio::select! {
            biased;
            status = &mut read => {
                let status = status?;
                if sees_quorum(&status) {
                    return Ok(status);
                }
                (status, ask_others.await)
            }
            others = &mut ask_others => match others.into_iter().find(sees_quorum) {
                Some(status) => return Ok(status),
                None => (read.await?, Vec::new()),
            },
        };
        Ok(others.into_iter().find(sees_quorum).unwrap_or(status))
    }

    async fn repeat<T, F, Fut>(&self, repeat: Repeat, call: F) -> Result<T, ClientError>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = self.repeat_until_answered(repeat, call);
        if !self.connection.config().give_up_without_quorum {
            return answer.await;
        }
        tokio::select! {
            biased;
            answer = answer => answer,
            lost = quorum::lost(&self.connection) => Err(match repeat {
                Repeat::Read => ClientError::NoQuorum(lost),
                // A request in flight may still be executed.
                Repeat::Write | Repeat::Preconditioned => ClientError::UnknownOutcome { message: lost.to_string() },
            }),
        }
    }

    async fn repeat_until_answered<T, F, Fut>(&self, repeat: Repeat, call: F) -> Result<T, ClientError>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let config = self.connection.config();
        let started = Instant::now();
        let mut pause = limits::RETRY_PAUSE_MIN;
        let mut unknown_before: Option<String> = None;
        loop {
            let (error, wait) = match self.attempt(&call).await {
                Ok(answer) => return Ok(answer),
                Err(Attempt::Connect(error)) => {
                    let retry = !error.untrusted && started.elapsed() < config.retry_while_unreachable;
                    (ClientError::Connect(error), retry.then(|| jittered(pause)))
                }
                Err(Attempt::Called(Verdict::Refused(error))) => {
                    return Err(match unknown_before {
                        Some(message) if may_be_own_echo(&error) => ClientError::UnknownOutcome { message },
                        _ => ClientError::Api(error),
                    });
                }
                Err(Attempt::Called(Verdict::NotCarriedOut {
                    message, retry_after, ..
                })) => {
                    let error = ClientError::Unavailable { message };
                    (error, Some(retry_after.map_or_else(|| jittered(pause), hinted)))
                }
                Err(Attempt::Called(Verdict::Unknown { message })) => match repeat {
                    Repeat::Read => (ClientError::Unavailable { message }, Some(jittered(pause))),
                    Repeat::Write => return Err(ClientError::UnknownOutcome { message }),
                    Repeat::Preconditioned => {
                        unknown_before = Some(message.clone());
                        (ClientError::UnknownOutcome { message }, Some(jittered(pause)))
                    }
                },
            };
            match wait {
                Some(wait) if started.elapsed() + wait < config.retry_for => {
                    tracing::debug!(%error, ?wait, "trying again");
                    tokio::time::sleep(wait).await;
                }
                _ => {
                    return Err(match unknown_before {
                        Some(message) => ClientError::UnknownOutcome { message },
                        None => error,
                    });
                }
            }
            pause = (pause * 2).min(limits::RETRY_PAUSE_MAX);
        }
    }

    /// Makes one attempt on one server. Switches servers after a failure.
    async fn attempt<T, F, Fut>(&self, call: &F) -> Result<T, Attempt>
    where
        F: Fn(Link) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let link = self.connection.link().await.map_err(Attempt::Connect)?;
        let timeout = self.connection.config().request_timeout;
        let verdict = match tokio::time::timeout(timeout, call(link.clone())).await {
            Ok(Ok(response)) => return Ok(response.into_inner()),
            Ok(Err(status)) => match link.refused() {
                Some(refused) => {
                    self.connection.abandon(&link);
                    return Err(Attempt::Connect(refused));
                }
                None => judge(&status),
            },
            Err(_) => Verdict::Unknown {
                message: format!("{} did not respond within {} s", link.endpoint, timeout.as_secs()),
            },
        };
        let move_on = match &verdict {
            Verdict::Refused(_) => false,
            Verdict::NotCarriedOut { move_on, .. } => *move_on,
            Verdict::Unknown { .. } => true,
        };
        if move_on {
            self.connection.abandon(&link);
        }
        Err(Attempt::Called(verdict))
    }
}

/// Result of a failed attempt.
enum Attempt {
    Connect(ConnectError),
    Called(Verdict),
}

/// Returns a pause of 100 to 150 % of a server's hint, so that clients do not come back too early or all at once. The
/// hint has a maximum.
pub(crate) fn hinted(hint: Duration) -> Duration {
    hint.min(limits::RETRY_HINT_MAX).mul_f64(rand::random_range(1.0..=1.5))
}

/// Returns 50 to 100 % of a pause, so that clients do not retry all at once.
pub(crate) fn jittered(pause: Duration) -> Duration {
    pause.mul_f64(rand::random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hint_is_followed_but_not_for_ever() {
        for _ in 0..100 {
            let pause = hinted(Duration::from_millis(100));
            assert!((100..=150).contains(&pause.as_millis()), "{pause:?}");
            let pause = hinted(Duration::from_secs(3_600));
            assert!(
                pause >= limits::RETRY_HINT_MAX && pause <= limits::RETRY_HINT_MAX * 2,
                "{pause:?}"
            );
        }
    }
}
