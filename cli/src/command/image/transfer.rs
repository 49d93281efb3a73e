//! Operations on the images of one node, over a stream.

use std::path::Path;

use anyhow::{Context, Result};
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::output::warn;
use trireme_cli_runtime::pod_stream::{PodStream, end_of_input, input, open_target, result_of};
use trireme_cli_runtime::session::Session;
use trireme_client::Api;
use trireme_proto::TypedObject;
use trireme_proto::api::core::v1::Node;
use trireme_proto::v1::stream_target::Action;
use trireme_proto::v1::{ImageAction, ImageOperation, NodeImage, NodeImages, StreamTarget};

/// Returns the names of the given nodes, or of all. Leaves out nodes that are not ready, with a warning.
pub(super) async fn ready_nodes(session: &Session, wanted: &[String]) -> Result<Vec<String>> {
    let nodes = Api::<Node>::all(&session.client).list("", "").await?.items;
    if let Some(unknown) = wanted
        .iter()
        .find(|name| nodes.iter().all(|node| node.name() != **name))
    {
        return Err(Failure::new(Exit::NotFound, format!("nodes \"{unknown}\" not found")).into());
    }
    let is_wanted = |node: &&Node| wanted.is_empty() || wanted.iter().any(|name| name == node.name());
    let (ready, others): (Vec<&Node>, Vec<&Node>) = nodes.iter().filter(is_wanted).partition(|node| is_ready(node));
    for node in others {
        warn(format!("node {} is not ready, and is left out", node.name()));
    }
    if ready.is_empty() {
        let failure = Failure::new(Exit::Unavailable, "the cluster has no ready node");
        return Err(failure.help("see `trireme get nodes`").into());
    }
    Ok(ready.iter().map(|node| node.name().to_owned()).collect())
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.iter().flat_map(|status| &status.conditions);
    let mut ready = conditions.filter(|condition| condition.r#type == "Ready");
    ready.any(|condition| condition.status == "True")
}

/// Starts an operation. `image` is empty if it needs no name.
async fn start(session: &Session, node: &str, operation: ImageOperation, image: &str) -> Result<PodStream> {
    let action = ImageAction {
        node: node.to_owned(),
        operation: operation.into(),
        image: image.to_owned(),
    };
    let target = StreamTarget {
        action: Some(Action::Image(action)),
        ..StreamTarget::default()
    };
    let stream = open_target(session, target).await;
    stream.with_context(|| format!("node {node}"))
}

/// Passes the results of an operation on until it ends.
async fn finish(stream: &mut PodStream, node: &str, mut take: impl AsyncFnMut(&[u8]) -> Result<()>) -> Result<()> {
    loop {
        match stream.next().await.with_context(|| format!("node {node}"))? {
            Ok((_, data)) => take(&data).await?,
            Err(outcome) => return result_of(&outcome).with_context(|| format!("node {node}")),
        }
    }
}

async fn images(stream: &mut PodStream, node: &str) -> Result<Vec<NodeImage>> {
    let mut encoded = Vec::new();
    finish(stream, node, async |data| {
        encoded.extend_from_slice(data);
        anyhow::ensure!(
            encoded.len() <= limits::IMAGE_LIST_MAX_BYTES,
            "node {node} sends a list of images without end"
        );
        Ok(())
    })
    .await?;
    Ok(NodeImages::decode(encoded.as_slice())?.images)
}

/// Lists the images of a node.
pub(super) async fn list(session: &Session, node: &str) -> Result<Vec<NodeImage>> {
    let mut stream = start(session, node, ImageOperation::List, "").await?;
    let listed = tokio::time::timeout(limits::IMAGE_LIST_TIMEOUT, images(&mut stream, node)).await;
    listed.with_context(|| format!("node {node} does not list its images; name the others with --node"))?
}

/// Removes an image from a node.
pub(super) async fn remove(session: &Session, node: &str, image: &str) -> Result<()> {
    let mut stream = start(session, node, ImageOperation::Remove, image).await?;
    finish(&mut stream, node, async |_| Ok(())).await
}

/// Writes an image of a node to a file. The node pulls the image if it is missing.
pub(super) async fn export(session: &Session, node: &str, image: &str, file: &Path) -> Result<()> {
    let mut stream = start(session, node, ImageOperation::Export, image).await?;
    let mut file = tokio::fs::File::create(file).await?;
    finish(&mut stream, node, async |data| Ok(file.write_all(data).await?)).await?;
    Ok(file.flush().await?)
}

/// Sends an archive to a node, which imports it. `sent` is told about each piece.
pub(super) async fn import(session: &Session, node: &str, archive: &Path, sent: impl Fn(usize)) -> Result<()> {
    let mut stream = start(session, node, ImageOperation::Import, "").await?;
    // It stays open until the node has answered: its end would mean that this program has gone.
    let sender = stream.sender.clone();
    let send = async {
        let mut file = tokio::fs::File::open(archive).await?;
        let mut piece = vec![0; limits::STREAM_PIECE_BYTES];
        loop {
            let count = file.read(&mut piece).await?;
            let frame = if count == 0 {
                end_of_input()
            } else {
                input(&piece[..count])
            };
            // A node that takes no more says why in its outcome.
            if sender.send(frame).await.is_err() || count == 0 {
                return anyhow::Ok(());
            }
            sent(count);
        }
    };
    let answer = images(&mut stream, node);
    tokio::pin!(send, answer);
    tokio::select! {
        sent = &mut send => sent?,
        answered = &mut answer => return answered.map(drop),
    }
    answer.await.map(drop)
}
