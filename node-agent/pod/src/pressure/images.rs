//! Chooses images to remove: the longest unused ones first. Pure.

use std::collections::BTreeMap;
use trireme_image::{ImageInfo, PAUSE_IMAGE, repository_of};
use trireme_node_base::limits;
use trireme_node_base::time::Tick;
use trireme_runtime::ContainerInfo;

/// Repositories of the images that hold a pod's namespaces, beside the agent's own. A part of a name is not enough, because any
/// user can choose it for a large image. The runtime pulls other such images again.
const PAUSE_REPOSITORIES: [&str; 2] = ["registry.k8s.io/pause", "k8s.gcr.io/pause"];

/// Remembers when each image was first seen and last used.
#[derive(Debug, Default)]
pub struct ImageBook {
    records: BTreeMap<String, Record>,
}

#[derive(Clone, Copy, Debug)]
struct Record {
    first_seen: Tick,
    last_used: Tick,
    is_used: bool,
}

fn is_image_of(container: &ContainerInfo, image: &ImageInfo) -> bool {
    let mut names = image.names.iter().chain(&image.digests).chain([&image.id]);
    names.any(|name| *name == container.image_id || *name == container.image)
}

/// Returns true for an image that a registry can provide again. An imported name has no digest, even if a pull has brought the same
/// content from another repository.
fn is_replaceable(image: &ImageInfo) -> bool {
    let mut names = image.names.iter().chain(&image.digests);
    let is_pause = names.any(|name| name == PAUSE_IMAGE || PAUSE_REPOSITORIES.contains(&repository_of(name)));
    let is_pulled = |name: &String| {
        let mut digests = image.digests.iter();
        digests.any(|digest| repository_of(digest) == repository_of(name))
    };
    !image.is_pinned && !is_pause && !image.digests.is_empty() && image.names.iter().all(is_pulled)
}

impl ImageBook {
    /// Records the images on the node, and which of them containers use.
    pub fn update(&mut self, images: &[ImageInfo], containers: &[ContainerInfo], now: Tick) {
        self.records.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in images {
            let record = self.records.entry(image.id.clone()).or_insert(Record {
                first_seen: now,
                last_used: Tick::default(),
                is_used: false,
            });
            record.is_used = containers.iter().any(|container| is_image_of(container, image));
            if record.is_used {
                record.last_used = now;
            }
        }
    }

    /// Returns unused images in the order of their removal, until they free `wanted_bytes`. An image that is new on the node
    /// is kept: a pod may be about to use it.
    pub fn removable<'a>(&self, images: &'a [ImageInfo], wanted_bytes: u64, now: Tick) -> Vec<&'a ImageInfo> {
        let known = images
            .iter()
            .filter_map(|image| Some((self.records.get(&image.id)?, image)));
        let mut unused: Vec<(&Record, &ImageInfo)> = known
            .filter(|(record, image)| {
                let is_new = now.since(record.first_seen) < limits::IMAGE_AGE_MIN;
                !record.is_used && !is_new && is_replaceable(image)
            })
            .collect();
        unused.sort_by_key(|(record, image)| (record.last_used, record.first_seen, image.id.clone()));
        let mut freed_bytes = 0_u64;
        let mut chosen = Vec::new();
        for (_, image) in unused {
            if freed_bytes >= wanted_bytes {
                break;
            }
            freed_bytes = freed_bytes.saturating_add(image.size_bytes);
            chosen.push(image);
        }
        chosen
    }
}

/// Returns how much to free on a file system: nothing up to the upper limit, and then down to the lower one.
pub fn surplus_bytes(capacity: i64, available: i64, (low, high): (u8, u8)) -> u64 {
    let percent = |percent: u8| i128::from(capacity) * i128::from(percent) / 100;
    let used = i128::from(capacity) - i128::from(available);
    if high >= 100 || used < percent(high) {
        return 0;
    }
    u64::try_from(used - percent(low)).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use trireme_image::ImageUser;
    use trireme_node_base::pod_spec::PodIdentity;
    use trireme_node_base::time::Moment;
    use trireme_runtime::ContainerState;

    fn image(id: &str) -> ImageInfo {
        ImageInfo {
            id: id.to_owned(),
            names: vec![format!("example.com/{id}:1")],
            digests: vec![format!("example.com/{id}@sha256:1")],
            user: ImageUser::Id(0),
            size_bytes: 100,
            is_pinned: false,
        }
    }

    fn container(image: &str) -> ContainerInfo {
        ContainerInfo {
            id: String::new(),
            sandbox_id: String::new(),
            pod: PodIdentity::default(),
            name: String::new(),
            attempt: 0,
            state: ContainerState::Running,
            image: format!("example.com/{image}:1"),
            image_id: String::new(),
            user: None,
            created_at: Moment::default(),
            started_at: Moment::default(),
            finished_at: Moment::default(),
            exit_code: 0,
            reason: String::new(),
            message: String::new(),
        }
    }

    #[test]
    fn the_longest_unused_image_goes_first() {
        let imported = ImageInfo {
            digests: Vec::new(),
            ..image("imported")
        };
        let pinned = ImageInfo {
            is_pinned: true,
            ..image("pinned")
        };
        let pause = ImageInfo {
            names: vec!["registry.k8s.io/pause:3.10".to_owned()],
            ..image("p")
        };
        let images = [
            image("new"),
            image("old"),
            image("recent"),
            image("used"),
            imported,
            pinned,
            pause,
        ];
        let mut book = ImageBook::default();
        let at = |seconds| Tick::default().plus(Duration::from_secs(seconds));
        book.update(&images[1..], &[container("old"), container("recent")], at(1_000));
        book.update(&images[1..], &[container("recent"), container("used")], at(2_000));
        book.update(&images, &[container("used")], at(3_000));
        let removable = |wanted| -> Vec<&str> {
            let chosen = book.removable(&images, wanted, at(3_000));
            chosen.into_iter().map(|image| image.id.as_str()).collect()
        };
        assert_eq!(removable(u64::MAX), ["old", "recent"]);
        assert_eq!(removable(100), ["old"]);
        assert_eq!(removable(0), [""; 0]);
    }

    #[test]
    fn a_name_does_not_keep_the_image_of_a_user() {
        assert!(is_replaceable(&image("pause")));
        let own = ImageInfo {
            names: vec![PAUSE_IMAGE.to_owned()],
            ..image("copy")
        };
        assert!(!is_replaceable(&own));
    }

    #[test]
    fn a_pulled_copy_does_not_make_an_imported_image_removable() {
        let mut both = image("copy");
        both.names.push("trireme.local/shop:1".to_owned());
        assert!(!is_replaceable(&both));
    }

    #[test]
    fn space_is_freed_between_two_limits() {
        for (available, limits, expected) in [
            (16, (80, 85), 0),
            (15, (80, 85), 5),
            (0, (80, 85), 20),
            (0, (80, 100), 0),
        ] {
            assert_eq!(surplus_bytes(100, available, limits), expected);
        }
    }
}
