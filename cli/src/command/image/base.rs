//! Gets the images that a build starts with from the nodes. No single node decides about their content, because the result runs on
//! all others (I6).

use std::path::Path;

use anyhow::{Result, bail, ensure};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::session::Session;
use trireme_image::{Archive, ArchiveImage, runtime_name};

use super::transfer;

const REMEDY: &str = "pin the image with @sha256:, or name a node that you trust with --base-node";

/// Writes an image to `archive`. Any node can provide one with a digest in its name. About others, all `nodes` must agree.
pub(super) async fn fetch(session: &Session, nodes: &[String], name: &str, archive: &Path) -> Result<()> {
    if let Some((_, digest)) = name.split_once('@') {
        let mut outcome = Ok(());
        for node in nodes {
            let image = export(session, node, name, archive).await;
            outcome = image.and_then(|image| require_digest(&image, digest, node));
            if outcome.is_ok() {
                break;
            }
        }
        return outcome;
    }
    let Some((first, others)) = nodes.split_first() else {
        bail!("there is no node to get it from");
    };
    let unconfirmed = |error: anyhow::Error| {
        if others.is_empty() {
            return error;
        }
        Failure::new(Exit::Other, format!("{error:#}")).help(REMEDY).into()
    };
    let image = export(session, first, name, archive).await.map_err(unconfirmed)?;
    for node in others {
        let id = id_on(session, node, name, &archive.with_extension("other")).await;
        if id.map_err(unconfirmed)? != image.id {
            let message = format!("the nodes {first} and {node} have different content under this name");
            return Err(Failure::new(Exit::Conflict, message).help(REMEDY).into());
        }
    }
    Ok(())
}

/// Returns the id of a node's image. A node that lacks the image pulls it, and sends it to `scratch`.
async fn id_on(session: &Session, node: &str, name: &str, scratch: &Path) -> Result<String> {
    let full_name = runtime_name(name)?;
    let mut images = transfer::list(session, node).await?.into_iter();
    match images.find(|image| super::nodes::stored_name(image, &full_name).is_some()) {
        Some(image) => Ok(image.id.trim_start_matches("sha256:").to_owned()),
        None => Ok(export(session, node, name, scratch).await?.id),
    }
}

async fn export(session: &Session, node: &str, name: &str, archive: &Path) -> Result<ArchiveImage> {
    transfer::export(session, node, name, archive).await?;
    match <[ArchiveImage; 1]>::try_from(Archive::open(archive)?.images()?) {
        Ok([image]) => Ok(image),
        Err(images) => bail!("node {node} sent {} images instead of one", images.len()),
    }
}

fn require_digest(image: &ArchiveImage, digest: &str, node: &str) -> Result<()> {
    ensure!(
        image.digest.as_deref() == Some(digest),
        "node {node} sent content with another digest"
    );
    Ok(())
}
