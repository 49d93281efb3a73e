//! Runs a probe: a command in the container, an HTTP request, a TCP connection, or a gRPC health check.
//!
//! It returns the error text for the pod's events. The pod machine decides what a failure means for the container.

mod grpc;
pub(crate) mod http;
mod response;
pub(crate) mod tls;
mod url;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::net::TcpStream;
use trireme_node_base::limits;
use trireme_pod::env::{Budget, ConfigProblem, expand_all};
use trireme_pod::probe::timeout;
use trireme_proto::api::core::v1::{Container, Probe};
use trireme_proto::api::meta::v1::IntOrString;
use trireme_runtime::{ExecOutcome, Runtime, RuntimeError};

/// Maximum size of a command's output in an event, in bytes.
const OUTPUT_MAX_BYTES: usize = 1024;

/// Text that says why a probe failed.
type Failure = String;

/// Reason why a probe did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The container is unwell.
    Failed(Failure),
    /// The probe could not run, which says nothing about the container.
    NotRun(String),
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// Success of a probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pass {
    /// Text for users about something unusual.
    pub(crate) warning: Option<String>,
}

/// Runs the probe. `address` is the pod's address.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    container: &Container,
    container_id: &str,
    address: Option<IpAddr>,
    probe: &Probe,
) -> Result<Pass, Problem> {
    let patience = timeout(probe);
    let handler = probe.handler.clone().unwrap_or_default();
    if let Some(exec) = &handler.exec {
        let command = expanded(container, &exec.command).map_err(|problem| Problem::NotRun(problem.0))?;
        return run_command(runtime, container_id, &command, patience).await;
    }
    let attempt = async {
        if let Some(request) = &handler.http_get {
            return Ok(http::probe(container, request, address).await?);
        }
        if let Some(tcp) = &handler.tcp_socket {
            let host = host_of(&tcp.host, address)?;
            let port = port_number(container, tcp.port.as_ref())?;
            connect(&host, port).await?;
            return Ok(Pass::default());
        }
        if let Some(check) = &handler.grpc {
            grpc::check(check, address).await?;
            return Ok(Pass::default());
        }
        // The API refuses probes with other handlers.
        Err(Problem::Failed("the probe has no supported handler".to_owned()))
    };
    match tokio::time::timeout(patience, attempt).await {
        Ok(outcome) => outcome,
        Err(_) => Err(no_answer(patience)),
    }
}

fn no_answer(patience: Duration) -> Problem {
    Problem::Failed(format!("no answer within {}s", patience.as_secs()))
}

/// Expands references to the container's variables. As in Kubernetes, only values that are written in the object count.
fn expanded(container: &Container, command: &[String]) -> Result<Vec<String>, ConfigProblem> {
    let variables = container.env.iter();
    let known: BTreeMap<String, String> = variables
        .map(|variable| (variable.name.clone(), variable.value.clone()))
        .collect();
    // The agent keeps the command while the probe waits and runs, outside the pod's limit.
    let written_bytes: usize = command.iter().chain(known.values()).map(String::len).sum();
    let mut budget = Budget::new("the words", written_bytes + limits::PROBE_GROWTH_MAX_BYTES);
    expand_all(command, &known, &mut budget)
        .map_err(|_| ConfigProblem("the expanded command is too large; let a shell expand its variables".to_owned()))
}

/// Runs the command of a probe. While the runtime restarts, it runs none, and containers must not end for that.
async fn run_command(
    runtime: &dyn Runtime,
    container_id: &str,
    command: &[String],
    patience: Duration,
) -> Result<Pass, Problem> {
    let mut attempts = 1;
    loop {
        let answer = runtime.probe(container_id, command, patience).await;
        match answer.ok_or_else(|| no_answer(patience))? {
            Err(error) if !matches!(error, RuntimeError::TimedOut { .. }) => {
                if attempts >= limits::PROBE_ATTEMPTS_MAX {
                    return Err(Problem::NotRun(error.one_line()));
                }
                attempts += 1;
            }
            outcome => {
                judge_command(outcome)?;
                return Ok(Pass::default());
            }
        }
    }
}

/// Evaluates the result of a command in the container.
pub(crate) fn judge_command(outcome: Result<ExecOutcome, RuntimeError>) -> Result<(), Failure> {
    let outcome = outcome.map_err(|error| error.one_line())?;
    if outcome.exit_code == 0 {
        return Ok(());
    }
    let end = outcome.output.len().min(OUTPUT_MAX_BYTES);
    let said = String::from_utf8_lossy(&outcome.output[..end]).trim().to_owned();
    Err(if said.is_empty() {
        format!("command exited with code {}", outcome.exit_code)
    } else {
        said
    })
}

fn host_of(host: &str, address: Option<IpAddr>) -> Result<String, Failure> {
    if host.is_empty() {
        address
            .map(|address| address.to_string())
            .ok_or_else(|| "the pod has no address yet".to_owned())
    } else {
        Ok(host.to_owned())
    }
}

/// Resolves a port number or the name of a container port.
fn port_number(container: &Container, port: Option<&IntOrString>) -> Result<u16, Failure> {
    let unknown = || "the probe's port is not one of the container's".to_owned();
    let port = port.ok_or_else(unknown)?;
    if port.str_val.is_empty() {
        return u16::try_from(port.int_val).map_err(|_| unknown());
    }
    let named = container.ports.iter().find(|candidate| candidate.name == port.str_val);
    match named {
        Some(named) => u16::try_from(named.container_port).map_err(|_| unknown()),
        None => port.str_val.parse().map_err(|_| unknown()),
    }
}

/// Formats host and port for URLs and headers, with brackets around an IPv6 address.
fn authority(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

pub(crate) async fn connect(host: &str, port: u16) -> Result<TcpStream, Failure> {
    let connected = TcpStream::connect((host, port)).await;
    connected.map_err(|error| format!("dial tcp {}: {error}", authority(host, port)))
}

#[cfg(test)]
mod tests;
