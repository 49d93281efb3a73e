//! Pods with volumes that show the files of an image.

use super::{World, failure, mk_container, mk_pod};
use crate::ImageObservation;
use trireme_proto::api::core::v1::{ImageVolumeSource, Volume, VolumeMount, VolumeSource};

fn world() -> World {
    let mut container = mk_container("a");
    container.volume_mounts = vec![VolumeMount {
        name: "data".to_owned(),
        mount_path: "/data".to_owned(),
        ..VolumeMount::default()
    }];
    let mut pod = mk_pod("Always", vec![container]);
    pod.spec.as_mut().unwrap().volumes = vec![Volume {
        name: "data".to_owned(),
        volume_source: Some(VolumeSource {
            image: Some(Box::new(ImageVolumeSource {
                reference: "shop/data:1".to_owned(),
                pull_policy: "Always".to_owned(),
            })),
            ..VolumeSource::default()
        }),
    }];
    World::new(pod)
}

#[test]
fn the_image_is_pulled_once_before_the_volume_is_made() {
    let mut world = world();
    let steps = world.settle();
    assert_eq!(
        steps,
        ["image Always", "volumes", "sandbox 0", "image IfNotPresent", "run a 0"]
    );
    // A new agent does not know what is mounted.
    world.observed.volumes = crate::VolumeObservation::Unprepared;
    world.exit("a", 1);
    assert_eq!(world.settle(), ["volumes", "image IfNotPresent", "run a 1"]);
}

#[test]
fn all_containers_wait_for_an_image_that_cannot_be_pulled() {
    let mut world = world();
    let failed = ImageObservation::Failed(failure(&world, "ErrImagePull", 2));
    world.observed.images.insert("shop/data:1".to_owned(), failed);
    assert_eq!(world.step(), "nothing");
    assert_eq!(world.summary(), "Pending, a:ImagePullBackOff x0");
}
