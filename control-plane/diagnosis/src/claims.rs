//! Explains why a claim has no volume.

use trireme_apimachinery::limits::EXPLAINED_NAMES_MAX;
use trireme_kinds::{facts::pods, kind::metadata_of, object::ObjectKey};
use trireme_proto::api::{
    core::v1::{PersistentVolume, PersistentVolumeClaim, Pod},
    storage::v1::StorageClass,
};
use trireme_world::{World, storage::local_path};

use super::{Explanation, text};

/// Annotation of the class that claims without a class get.
const IS_DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

pub(super) fn why(world: &World, claim: &PersistentVolumeClaim) -> Explanation {
    let spec = claim.spec.clone().unwrap_or_default();
    let status = claim.status.clone().unwrap_or_default();
    match status.phase.as_str() {
        "Bound" => return Explanation::new(format!("is bound to volume {}", spec.volume_name)),
        "Lost" => {
            return Explanation::new(format!(
                "has lost its volume: {} does not exist any more",
                spec.volume_name
            ))
            .help("restore the data into a new claim");
        }
        _ => {}
    }
    if !spec.volume_name.is_empty() {
        return Explanation::new(format!("is pending: volume {} does not accept it", spec.volume_name));
    }
    let classes: Vec<&StorageClass> = world.list::<StorageClass>("").collect();
    let names: Vec<String> = classes.iter().map(|class| metadata_of(*class).name.clone()).collect();
    let known = if names.is_empty() {
        "the cluster has no storage classes".to_owned()
    } else {
        format!("the storage classes are {}", text::list(&names, EXPLAINED_NAMES_MAX))
    };
    let Some(class_name) = spec.storage_class_name.as_deref() else {
        let has_default = classes.iter().any(|class| {
            let annotation = metadata_of(*class).annotations.get(IS_DEFAULT);
            annotation.is_some_and(|value| value == "true")
        });
        return if has_default {
            Explanation::new("is pending: it gets the default storage class soon")
        } else {
            Explanation::new("is pending: it names no storage class, and no class is the default")
                .fact(known)
                .help("set spec.storageClassName")
        };
    };
    let class = world.get::<StorageClass>(&ObjectKey::new("", class_name));
    let Some(class) = class else {
        if class_name.is_empty() || has_volume_of(world, class_name) {
            return without_provisioner(world, claim, class_name);
        }
        return Explanation::new(format!("is pending: there is no storage class {class_name}")).fact(known);
    };
    if let Some(why) = local_path::refusal(claim, class).filter(|_| class.provisioner == local_path::PROVISIONER) {
        return Explanation::new(format!(
            "is pending: the storage class {class_name} cannot make its volume"
        ))
        .fact(why);
    }
    let waits = class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer");
    let users: Vec<&Pod> = world
        .list::<Pod>(&metadata_of(claim).namespace)
        .filter(|pod| pods::is_active(pod) && uses(pod, &metadata_of(claim).name))
        .collect();
    if waits && users.is_empty() {
        return Explanation::new("is pending: it gets its volume on the node of the first pod that uses it")
            .fact("no pod uses it yet");
    }
    if waits && users.iter().all(|pod| !pods::is_bound(pod)) {
        let pod = &metadata_of(users[0]).name;
        return Explanation::new(format!("is pending: pod {pod}, which uses it, has no node yet"))
            .help(format!("trireme why pod/{pod}"));
    }
    if class.provisioner == "kubernetes.io/no-provisioner" {
        return without_provisioner(world, claim, class_name);
    }
    Explanation::new(format!("is pending: {} has not made its volume yet", class.provisioner))
        .fact("check that this provisioner runs")
}

fn uses(pod: &Pod, claim: &str) -> bool {
    pods::spec(pod).volumes.iter().any(|volume| {
        let source = volume.volume_source.as_ref();
        let wanted = source.and_then(|source| source.persistent_volume_claim.as_ref());
        wanted.is_some_and(|wanted| wanted.claim_name == claim)
    })
}

fn has_volume_of(world: &World, class_name: &str) -> bool {
    let mut volumes = world.list::<PersistentVolume>("");
    volumes.any(|volume| class_of(volume) == class_name)
}

fn class_of(volume: &PersistentVolume) -> &str {
    volume.spec.as_ref().map_or("", |spec| &spec.storage_class_name)
}

/// Explains a claim that only an existing volume can serve.
fn without_provisioner(world: &World, claim: &PersistentVolumeClaim, class_name: &str) -> Explanation {
    let spec = claim.spec.clone().unwrap_or_default();
    let size = |list: &std::collections::BTreeMap<String, trireme_proto::api::meta::v1::Quantity>| {
        let quantity = list.get("storage").cloned().unwrap_or_default();
        quantity.amount().map_or(0, |amount| amount.value())
    };
    let asked = spec.resources.map_or(0, |resources| size(&resources.requests));
    let of_class = || {
        world
            .list::<PersistentVolume>("")
            .filter(|volume| class_of(volume) == class_name)
    };
    let is_free = |volume: &&PersistentVolume| volume.status.as_ref().is_some_and(|status| status.phase == "Available");
    let (all, free) = (of_class().count(), of_class().filter(is_free));
    let largest = free
        .map(|volume| size(&volume.spec.clone().unwrap_or_default().capacity))
        .max();
    let answer = match largest {
        None => Explanation::new(format!("is pending: none of {all} volumes of its class is free")),
        Some(largest) if largest < asked => Explanation::new(format!(
            "is pending: every free volume is too small (largest {} of {} asked)",
            text::bytes(largest),
            text::bytes(asked)
        )),
        Some(_) => Explanation::new("is pending: no free volume has its access modes, volume mode and labels"),
    };
    answer.help("create a PersistentVolume, or use a storage class that makes volumes")
}
