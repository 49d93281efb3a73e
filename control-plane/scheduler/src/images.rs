//! Images that nodes report, with the number of nodes that have each.
//!
//! A large image that many nodes have is worth more than one that only few have: else all pods would go to these few.

use std::collections::HashMap;

use trireme_kinds::facts::pods;
use trireme_proto::api::core::v1::{ContainerImage, Node, Pod};

/// An image counts in steps of this size in bytes, so that pods keep their shape while it reaches more nodes. It is a
/// hundredth of the size above which an image gets the best score.
const STEP_BYTES: i64 = 10 << 20;

/// All images on nodes, by name.
#[derive(Debug, Default)]
pub(super) struct Images(HashMap<String, Image>);

#[derive(Debug, Default)]
struct Image {
    size_bytes: i64,
    nodes: usize,
}

/// An image that a pod needs and some nodes have.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeededImage {
    /// Name, with a tag or digest.
    pub name: String,
    /// Size in bytes, multiplied by the share of the nodes that have it.
    pub worth_bytes: i64,
}

impl Images {
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds the images of a node.
    pub(super) fn add(&mut self, node: &Node) {
        for image in images_of(node) {
            for name in &image.names {
                let known = self.0.entry(name.clone()).or_default();
                known.size_bytes = image.size_bytes;
                known.nodes += 1;
            }
        }
    }

    /// Removes the images of a node.
    pub(super) fn remove(&mut self, node: &Node) {
        for name in images_of(node).iter().flat_map(|image| &image.names) {
            if let Some(known) = self.0.get_mut(name) {
                known.nodes -= 1;
                if known.nodes == 0 {
                    self.0.remove(name);
                }
            }
        }
    }

    /// Returns the images of a pod that make a difference between nodes. `nodes` is the number of nodes.
    pub(super) fn needed_by(&self, pod: &Pod, nodes: usize) -> Vec<NeededImage> {
        if self.0.is_empty() {
            return Vec::new();
        }
        let spec = pods::spec(pod);
        let containers = spec.init_containers.iter().chain(&spec.containers);
        let needed = containers.filter_map(|container| {
            let name = full_name(&container.image);
            let image = self.0.get(&name)?;
            let share = image.nodes as f64 / nodes.max(1) as f64;
            let worth = (image.size_bytes as f64 * share) as i64;
            let worth_bytes = worth / STEP_BYTES * STEP_BYTES;
            (worth_bytes > 0).then_some(NeededImage { name, worth_bytes })
        });
        let mut needed: Vec<NeededImage> = needed.collect();
        needed.sort();
        needed
    }
}

/// Returns the images that a node reports.
pub(super) fn images_of(node: &Node) -> &[ContainerImage] {
    node.status.as_ref().map_or(&[], |status| &status.images)
}

/// Returns the full name of an image, as nodes report it: `docker.io/library/web:latest` for `web`.
fn full_name(name: &str) -> String {
    let registry = match name.split_once('/') {
        None => "docker.io/library/",
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => "",
        Some(_) => "docker.io/",
    };
    let last = name.rsplit('/').next().unwrap_or(name);
    let tag = if last.contains([':', '@']) { "" } else { ":latest" };
    format!("{registry}{name}{tag}")
}
