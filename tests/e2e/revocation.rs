//! Tests that a server which has missed a revocation does not honour the old credentials.

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;
use trireme_client::{Api, BearerToken, Client, ClientConfig, ClientError};
use trireme_proto::api::core::v1::Secret;
use trireme_tests::harness::{Cluster, PATIENCE, poll_until};

use super::damage::servers_only;

#[tokio::test]
async fn a_returning_server_refuses_a_revoked_token() -> Result<()> {
    let cluster = Cluster::start(servers_only(3)).await?;
    cluster.with_logs(revoke_while_a_server_is_down(&cluster).await)
}

async fn revoke_while_a_server_is_down(cluster: &Cluster) -> Result<()> {
    let run = async |line: &str| cluster.ok(&line.split(' ').collect::<Vec<_>>()).await;
    run("create serviceaccount thief").await?;
    run("create clusterrolebinding thief --clusterrole edit --serviceaccount default:thief").await?;
    let (token, server) = (run("create token thief").await?, cluster.leader().await?);
    let config = ClientConfig {
        endpoints: vec![server.api_address.clone()],
        identity: None,
        bearer: Some(BearerToken::new(token.trim())),
        ..cluster.client_config()?
    };
    let read = async || {
        let secrets = Api::<Secret>::namespaced(&Client::new(config.clone())?, "default");
        anyhow::Ok(secrets.get_opt("later").await)
    };
    poll_until("the token to work", PATIENCE, || async { Ok(Some(read().await??)) }).await?;

    let mut others = cluster.members().await?;
    others.retain(|other| other.id != server.id);
    // A killed server could return with a state from before the token.
    cluster.signal(&server, Signal::SIGTERM)?;
    poll_until("the server to stop", PATIENCE, || async {
        Ok(cluster.signal(&server, Signal::SIGCONT).err())
    })
    .await?;
    cluster.leader_other_than(server.id).await?;
    run("auth rotate-keys --revoke").await?;
    run("create secret generic later --from-literal a=b").await?;

    // The server cannot catch up before the request arrives.
    let signal_others = |signal| others.iter().try_for_each(|other| cluster.signal(other, signal));
    signal_others(Signal::SIGSTOP)?;
    let resumed = async {
        // The status waits for the paused servers.
        poll_until("the server's status", PATIENCE, || async {
            Ok(Some(cluster.client_of(&server)?.cluster_status().await?))
        })
        .await?;
        signal_others(Signal::SIGCONT)
    };
    let is_refused = poll_until("the server to respond", PATIENCE, || async {
        match read().await? {
            Ok(_) => Ok(Some(false)),
            Err(ClientError::Api(error)) if error.code == tonic::Code::Unauthenticated => Ok(Some(true)),
            Err(error) => Err(error.into()),
        }
    });
    let (is_refused, (), _) = tokio::try_join!(is_refused, resumed, cluster.up())?;
    ensure!(is_refused, "the revoked token has read the Secret");
    Ok(())
}
