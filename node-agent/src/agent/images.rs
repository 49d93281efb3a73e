//! Lists the node's images in its status. The scheduler prefers nodes that have a pod's images.

use std::cmp::Reverse;
use std::sync::Arc;
use tokio::sync::watch;
use trireme_image::ImageInfo;
use trireme_node_base::limits;
use trireme_proto::api::core::v1::{ContainerImage, Node};
use trireme_runtime::Runtime;

/// Returns the largest images as the kubelet lists them, with the names that have a digest first.
pub(super) fn listed(mut images: Vec<ImageInfo>) -> Vec<ContainerImage> {
    // Without a name, no pod can ask for the image.
    images.retain(|image| !image.names.is_empty() || !image.digests.is_empty());
    images.sort_by(|one, other| (Reverse(one.size_bytes), &one.id).cmp(&(Reverse(other.size_bytes), &other.id)));
    let largest = images.into_iter().take(limits::NODE_IMAGES_MAX);
    let entry = |image: ImageInfo| ContainerImage {
        names: image
            .digests
            .into_iter()
            .chain(image.names)
            .take(limits::NODE_IMAGE_NAMES_MAX)
            .collect(),
        size_bytes: i64::try_from(image.size_bytes).unwrap_or(i64::MAX),
    };
    largest.map(entry).collect()
}

/// Keeps the list up to date while the agent runs. A change is a write to the cluster's store, so there is one in each
/// [`limits::NODE_IMAGES_PERIOD`] at most.
pub(super) async fn keep_listed(runtime: Arc<dyn Runtime>, node: watch::Sender<Node>) {
    loop {
        tokio::time::sleep(limits::NODE_IMAGES_PERIOD).await;
        // The driver reports a runtime that fails.
        let Ok(images) = runtime.images().await else {
            continue;
        };
        let images = listed(images);
        node.send_if_modified(|node| {
            let status = node.status.get_or_insert_default();
            let is_changed = status.images != images;
            status.images = images;
            is_changed
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use trireme_image::ImageUser;
    use trireme_runtime::fake::FakeRuntime;

    fn image(id: &str, size_bytes: u64, names: usize) -> ImageInfo {
        ImageInfo {
            id: id.to_owned(),
            names: (0..names).map(|tag| format!("example.com/{id}:{tag}")).collect(),
            digests: vec![format!("example.com/{id}@sha256:1")],
            user: ImageUser::Id(0),
            size_bytes,
            is_pinned: false,
        }
    }

    #[test]
    fn the_largest_images_are_listed_with_some_of_their_names() {
        let nameless = ImageInfo {
            digests: Vec::new(),
            ..image("nameless", 900, 0)
        };
        let images = listed(vec![image("small", 1, 1), image("large", 700, 9), nameless]);
        let first = &images[0];
        assert_eq!((images.len(), first.size_bytes), (2, 700));
        assert_eq!(first.names.len(), limits::NODE_IMAGE_NAMES_MAX);
        assert_eq!(first.names[..2], ["example.com/large@sha256:1", "example.com/large:0"]);
        let many = (0..=limits::NODE_IMAGES_MAX).map(|number| image(&number.to_string(), 1, 1));
        assert_eq!(listed(many.collect()).len(), limits::NODE_IMAGES_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_change_is_told() {
        let runtime = Arc::new(FakeRuntime::with_images(&["shop/web:1"]));
        let (sender, mut node) = watch::channel(Node::default());
        let task = trireme_task::spawn(keep_listed(Arc::clone(&runtime) as _, sender));
        node.changed().await.unwrap();
        let images = node.borrow_and_update().status.clone().unwrap().images;
        assert_eq!(images[0].names, ["shop/web:1"]);
        tokio::time::sleep(limits::NODE_IMAGES_PERIOD * 3).await;
        assert!(!node.has_changed().unwrap());
        runtime.remove_image("shop/web:1").await.unwrap();
        node.changed().await.unwrap();
        assert!(node.borrow().status.clone().unwrap().images.is_empty());
        task.abort();
    }
}
