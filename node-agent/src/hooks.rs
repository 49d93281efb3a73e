//! Runs one lifecycle hook of a container: a command, an HTTP request, or a sleep.

use crate::prober::{http, judge_command};
use std::net::IpAddr;
use std::time::Duration;
use trireme_node_base::limits;
use trireme_proto::api::core::v1::{Container, LifecycleHandler};
use trireme_runtime::Runtime;

/// Runs the hook for at most `patience`. `address` is the pod's.
pub(crate) async fn run(
    runtime: &dyn Runtime,
    container: &Container,
    container_id: &str,
    address: Option<IpAddr>,
    handler: &LifecycleHandler,
    patience: Duration,
) -> Result<(), String> {
    let work = async {
        if let Some(exec) = &handler.exec {
            return judge_command(runtime.exec(container_id, &exec.command, patience).await);
        }
        if let Some(request) = &handler.http_get {
            return http::notify(container, request, address).await;
        }
        if let Some(sleep) = &handler.sleep {
            let pause = Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0));
            let _ = tokio::time::timeout(pause, ended(runtime, container_id)).await;
            return Ok(());
        }
        // Kubernetes accepts TCP hooks for compatibility but does not run them.
        Ok(())
    };
    match tokio::time::timeout(patience, work).await {
        Ok(outcome) => outcome,
        Err(_) => Err(format!("not finished within {}s", patience.as_secs())),
    }
}

/// Waits until a container has ended. Then nothing is left to sleep for.
async fn ended(runtime: &dyn Runtime, container_id: &str) {
    loop {
        tokio::time::sleep(limits::RELIST_PERIOD).await;
        if matches!(runtime.has_ended(container_id).await, Ok(true)) {
            return;
        }
    }
}
