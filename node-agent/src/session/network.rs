//! The stream of the cluster's network state.

use tokio::sync::watch;
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::WatchStream;
use trireme_network::state::SharedNetwork;
use trireme_node_client::connection::{CallError, Cluster};
use trireme_node_client::reconnect::Attempts;
use trireme_proto::v1;

/// Keeps `network` up to date for as long as the agent runs, while the node is registered.
pub(super) async fn run(cluster: Cluster, mut is_registered: watch::Receiver<bool>, network: SharedNetwork) {
    let mut attempts = Attempts::new("network");
    while is_registered.wait_for(|registered| *registered).await.is_ok() {
        let began = Instant::now();
        let Err(error) = one_stream(&cluster, &network).await;
        attempts.pause(began, &error).await;
    }
    // The session's task is gone: the agent ends.
}

async fn one_stream(cluster: &Cluster, network: &SharedNetwork) -> Result<std::convert::Infallible, CallError> {
    let (mut stub, link) = cluster.node_agent().await?;
    let outcome = async {
        let requests = WatchStream::new(network.wanted()).map(|revision| v1::NetworkRequest { revision });
        let mut stream = stub.network(requests).await?.into_inner();
        loop {
            let message = stream.message().await?.ok_or(CallError::Ended)?;
            let unreadable = network.receive(message);
            if unreadable > 0 {
                tracing::warn!(
                    unreadable,
                    "items of the network state cannot be read; is this agent too old?"
                );
            }
        }
    };
    let outcome: Result<std::convert::Infallible, CallError> = outcome.await;
    network.interrupted();
    if outcome.is_err() {
        cluster.abandon(&link);
    }
    outcome
}
