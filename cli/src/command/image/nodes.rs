//! `image ls` and `image rm` commands.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use clap::Args;
use futures::{StreamExt, stream};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::limits;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{print, say, size};
use trireme_cli_runtime::session::Session;
use trireme_image::{runtime_name, short_name};
use trireme_proto::v1::NodeImage;

use super::transfer::{self, ready_nodes};

/// Number of digits of an id that are shown.
const ID_DIGITS: usize = 12;
/// Largest number of nodes that are named.
const NODES_NAMED_MAX: usize = 3;

/// Flags of `image ls`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme image ls
  trireme image ls --node node-1")]
pub(crate) struct ListArgs {
    /// Show the images of this node only; repeatable
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
}

/// Flags of `image rm`.
#[derive(Debug, Args)]
#[command(after_help = "An image that a pod uses is not removed.

Examples:
  trireme image rm shop:1
  trireme image rm shop:1 shop:2 --node node-1")]
pub(crate) struct RemoveArgs {
    /// The images
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
    /// Remove from this node only; repeatable
    #[arg(long = "node", value_name = "NAME")]
    nodes: Vec<String>,
}

/// Images by node.
async fn read(session: &Session, nodes: &[String]) -> Result<Vec<(String, Vec<NodeImage>)>> {
    let asked = stream::iter(nodes.to_vec()).map(|node| async move {
        let images = transfer::list(session, &node).await?;
        anyhow::Ok((node, images))
    });
    let answers: Vec<Result<_>> = asked.buffered(limits::IMAGE_LISTS_MAX).collect().await;
    answers.into_iter().collect()
}

pub(super) async fn list(args: ListArgs, session: &Session) -> Result<()> {
    let nodes = ready_nodes(session, &args.nodes).await?;
    let found = read(session, &nodes).await?;
    print(&table(&found).render(!args.no_headers))
}

fn table(found: &[(String, Vec<NodeImage>)]) -> Table {
    let mut rows: BTreeMap<(&str, &str), (u64, BTreeSet<&str>)> = BTreeMap::new();
    for (node, images) in found {
        for image in images {
            let names = image.names.iter().map(|name| short_name(name));
            let unnamed = image.names.is_empty().then_some("<none>");
            for name in names.chain(unnamed) {
                let row = rows.entry((name, image.id.as_str())).or_default();
                row.0 = row.0.max(image.size_bytes);
                row.1.insert(node);
            }
        }
    }
    let mut table = Table::new(["image", "id", "size", "nodes"]);
    for ((name, id), (bytes, nodes)) in rows {
        let id = id.trim_start_matches("sha256:");
        let place = if nodes.len() == found.len() {
            "all".to_owned()
        } else if nodes.len() <= NODES_NAMED_MAX {
            nodes.into_iter().collect::<Vec<_>>().join(",")
        } else {
            format!("{} of {}", nodes.len(), found.len())
        };
        table.row([
            name.to_owned(),
            id.get(..ID_DIGITS).unwrap_or(id).to_owned(),
            size(bytes),
            place,
        ]);
    }
    table
}

pub(super) async fn remove(args: RemoveArgs, session: &Session) -> Result<()> {
    let nodes = ready_nodes(session, &args.nodes).await?;
    let found = read(session, &nodes).await?;
    let mut outcomes = Outcomes::default();
    for image in &args.images {
        if let Some(count) = outcomes.note(remove_one(session, image, &found).await)? {
            let place = if count == 1 { "node" } else { "nodes" };
            say(format!("image {image} removed from {count} {place}"))?;
        }
    }
    outcomes.finish()
}

/// Removes an image from all nodes that have it. Returns their number.
async fn remove_one(session: &Session, image: &str, found: &[(String, Vec<NodeImage>)]) -> Result<usize> {
    let name = runtime_name(image).map_err(|error| Failure::new(Exit::Invalid, error.to_string()))?;
    let mut count = 0;
    for (node, images) in found {
        let Some(stored) = images.iter().find_map(|known| stored_name(known, &name)) else {
            continue;
        };
        transfer::remove(session, node, stored).await?;
        count += 1;
    }
    if count == 0 {
        let failure = Failure::new(Exit::NotFound, format!("image {image} is on no node"));
        return Err(failure.help("`trireme image ls` shows all images").into());
    }
    Ok(count)
}

/// Returns the spelling of a [`runtime_name`] that an image has on its node.
pub(super) fn stored_name<'a>(image: &'a NodeImage, name: &str) -> Option<&'a str> {
    let mut names = image.names.iter().map(String::as_str);
    names.find(|stored| runtime_name(stored).is_ok_and(|stored| stored == name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_are_listed_once_with_their_nodes() {
        let image = |name: &str, id: &str| NodeImage {
            id: format!("sha256:{id}"),
            names: vec![name.to_owned()],
            size_bytes: 2 << 20,
        };
        let shop = image("docker.io/library/shop:1", "0123456789abcdef");
        let pause = image("trireme.local/pause:1", "ff");
        let found = [
            ("a".to_owned(), vec![shop, pause.clone()]),
            ("b".to_owned(), vec![pause]),
        ];
        let expected = "IMAGE                   ID             SIZE      NODES\n\
                        shop:1                  0123456789ab   2.0 MiB   a\n\
                        trireme.local/pause:1   ff             2.0 MiB   all\n";
        assert_eq!(table(&found).render(true), expected);
    }

    #[test]
    fn all_spellings_of_the_default_registry_name_one_image() {
        for stored in ["docker.io/library/shop:1", "docker.io/shop:1"] {
            let image = NodeImage {
                names: vec![stored.to_owned()],
                ..NodeImage::default()
            };
            let found = ["shop:1", "index.docker.io/shop:1", "shop:2"]
                .map(|name| stored_name(&image, &runtime_name(name).unwrap()));
            assert_eq!(found, [Some(stored), Some(stored), None]);
        }
    }
}
