//! Follows a server's order to run another program.

use futures::TryStreamExt as _;
use trireme_client::programs::ProgramError;
use trireme_node_client::connection::Cluster;
use trireme_proto::v1::{ProgramOrder, ProgramRequest};

/// Fetches the program from the server that has sent the order, and passes the order on.
pub(super) async fn follow(cluster: Cluster, server: String, order: ProgramOrder) {
    let switcher = cluster.switcher();
    let fetch = async {
        let stub = cluster.upgrades_stub(&server).await;
        let mut stub = stub.map_err(|error| ProgramError::Transfer(error.to_string()))?;
        let sha256 = order.sha256.clone();
        let chunks = stub.fetch_program(ProgramRequest { sha256 }).await?.into_inner();
        let chunks = chunks.map_ok(|chunk| chunk.data);
        switcher.programs().receive(&order.sha256, chunks).await
    };
    switcher.follow(&order, fetch).await;
}
