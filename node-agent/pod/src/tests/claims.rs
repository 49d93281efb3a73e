//! Scripts for pods with a claim.

use super::*;
use serde_json::json;
use trireme_proto::json::decode_value;

/// Returns a running pod with a local volume.
fn running() -> World {
    let pod = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {
        "containers": [{"name": "app", "image": "app:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }});
    let volume = json!({"metadata": {"annotations": {"pv.beta.kubernetes.io/gid": "7"}}, "spec": {
        "claimRef": {"namespace": "default", "name": "data"}, "local": {"path": "/disk"}, "mountOptions": ["ro"],
    }});
    let mut world = World::new(decode_value(&pod).unwrap().value);
    world
        .references
        .volumes
        .insert("disk".to_owned(), decode_value(&volume).unwrap().value);
    world.settle();
    world
}

#[test]
fn a_container_restarts_with_its_local_volume_and_that_volumes_group() {
    for is_sent in [true, false] {
        let mut world = running();
        world.references.volumes.retain(|_, _| is_sent);
        world.exit("app", 1);
        world.step();
        let Some(Operation::RunContainer { container, .. }) = world.plan().operation else {
            panic!("{}", world.summary());
        };
        assert_eq!(container.mounts[0].host_path, PathBuf::from("/disk"));
        assert!(container.mounts[0].read_only);
        assert_eq!(container.security.supplemental_groups, [7]);
    }
}
