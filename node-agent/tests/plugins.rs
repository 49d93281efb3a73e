//! Storage drivers and device plugins, with the whole agent and a real container runtime.
use crate::agent::{Agent, is_ready, log_of, main_container, pod, reported};
use crate::resources::on_containerd;
use crate::support::cluster::TestCluster;
use crate::support::eventually;
use prost::Message;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::Request;
use trireme_node_agent::AgentConfig;
use trireme_node_base::mounts::below as mounts_below;
use trireme_proto::api::core::v1::{Container, PersistentVolume, PersistentVolumeClaim, Pod, PodSpec, PodStatus};
use trireme_proto::api::storage::v1::{CsiDriver, VolumeAttachment};
use trireme_proto::json::{JsonMessage, decode_value};
use trireme_proto::plugins::csi::CreateVolumeRequest;
use trireme_proto::plugins::csi::controller_server::Controller;
use trireme_proto::v1::{self, AssignedKind};
use trireme_test_plugins::devices::{FakeDevices, VARIABLE};
use trireme_test_plugins::registrar::Registrar;
use trireme_test_plugins::storage::{Settings, StorageDriver};

const DRIVER: &str = "disks.example.com";
const NODE_ID: &str = "disk-node";
const GPU: &str = "example.com/gpu";

fn decoded<T: JsonMessage>(value: &Value) -> T {
    decode_value(value).unwrap().value
}

/// Runs a storage driver in this process, so it sees the paths of the machine.
fn start_driver(config: &AgentConfig, tasks: &mut JoinSet<()>) -> StorageDriver {
    let kubelet = config.data_dir.join("kubelet");
    let driver = StorageDriver::new(Settings {
        name: DRIVER.to_owned(),
        node_id: NODE_ID.to_owned(),
        data: config.data_dir.with_file_name("disks"),
    });
    let endpoint = kubelet.join("plugins/disks/csi.sock");
    let registrar = Registrar {
        driver: DRIVER.to_owned(),
        endpoint: endpoint.clone(),
    };
    let served = driver.clone();
    tasks.spawn(trireme_task::boxed(async move { served.run(&endpoint).await.unwrap() }));
    tasks.spawn(trireme_task::boxed(async move {
        registrar.run(&kubelet.join("plugins_registry")).await.unwrap();
    }));
    driver
}

/// Makes a volume with a claim, which is not attached yet.
async fn make_volume(cluster: &TestCluster, driver: &StorageDriver, mode: &str) {
    let request = CreateVolumeRequest {
        name: "v1".to_owned(),
        ..CreateVolumeRequest::default()
    };
    driver.create_volume(Request::new(request)).await.unwrap();
    let properties = json!({
        "metadata": {"name": DRIVER},
        "spec": {"attachRequired": true, "podInfoOnMount": true, "fsGroupPolicy": "File",
            "tokenRequests": [{"audience": "vault"}]},
    });
    let properties: CsiDriver = decoded(&properties);
    cluster.put_object(AssignedKind::CsiDriver, DRIVER, properties.encode_to_vec());
    put_volume(cluster, "1Gi", mode);
    let claim = json!({"metadata": {"name": "data", "namespace": "default", "uid": "claim"},
        "status": {"capacity": {"storage": "1Gi"}}});
    let claim: PersistentVolumeClaim = decoded(&claim);
    cluster.put_object(AssignedKind::PersistentVolumeClaim, "data", claim.encode_to_vec());
}

fn put_volume(cluster: &TestCluster, size: &str, mode: &str) {
    let volume: PersistentVolume = decoded(&json!({
        "metadata": {"name": "pvc-1"},
        "spec": {
            "capacity": {"storage": size}, "accessModes": ["ReadWriteOnce"], "volumeMode": mode,
            "claimRef": {"namespace": "default", "name": "data"},
            "csi": {"driver": DRIVER, "volumeHandle": "v1"},
        },
    }));
    cluster.put_volume(AssignedKind::PersistentVolume, &volume);
}

fn attach(cluster: &TestCluster) {
    let attachment: VolumeAttachment = decoded(&json!({
        "metadata": {"name": "csi-1"},
        "spec": {"attacher": DRIVER, "nodeName": "n", "source": {"persistentVolumeName": "pvc-1"}},
        "status": {"attached": true, "attachmentMetadata": {"attached-to": NODE_ID}},
    }));
    cluster.put_object(AssignedKind::VolumeAttachment, "csi-1", attachment.encode_to_vec());
}

/// Adds fields to the pod's specification, and to its container.
fn with(mut pod: Pod, spec: &Value, container: &Value) -> Pod {
    let own = pod.spec.as_mut().unwrap();
    let more = decoded::<PodSpec>(spec).encode_to_vec();
    own.merge(more.as_slice()).unwrap();
    let more = decoded::<Container>(container).encode_to_vec();
    own.containers[0].merge(more.as_slice()).unwrap();
    pod
}

fn with_claim(pod: Pod) -> Pod {
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    let spec = json!({"volumes": volumes, "securityContext": {"fsGroup": 1001}});
    with(
        pod,
        &spec,
        &json!({"volumeMounts": [{"name": "data", "mountPath": "/data"}]}),
    )
}

fn has_phase(phase: &str) -> impl Fn(&PodStatus) -> bool {
    move |status| status.phase == phase
}

fn volumes_in_use(cluster: &TestCluster) -> Vec<String> {
    let status = cluster.node().and_then(|node| node.status);
    status.unwrap_or_default().volumes_in_use
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_storage_driver_keeps_the_data_of_pods() {
    on_containerd(|cluster, config| async move {
        let mut tasks = JoinSet::new();
        let driver = start_driver(&config, &mut tasks);
        let agent = Agent::start(&config);
        let registered = eventually("the driver is registered", || async {
            let drivers = cluster.drivers()?.spec?.drivers;
            drivers.into_iter().next()
        })
        .await;
        assert_eq!(
            (registered.name.as_str(), registered.node_id.as_str()),
            (DRIVER, NODE_ID)
        );
        assert_eq!(registered.allocatable.unwrap().count, Some(8));

        make_volume(&cluster, &driver, "Filesystem").await;
        let writer = pod("writer", "Never", &["write", "/data/file", "kept"]);
        cluster.put_pod(&with_claim(writer));
        let waiting = reported(&cluster, "uid-writer", |status| {
            let state = status.container_statuses.first().and_then(|one| one.state.as_ref());
            let waiting = state.and_then(|state| state.waiting.as_ref());
            waiting.is_some_and(|waiting| waiting.message.contains("not attached"))
        });
        waiting.await;
        assert!(driver.calls().iter().all(|(call, _)| *call == "CreateVolume"));
        eventually("the volume is in use before it is mounted", || async {
            (volumes_in_use(&cluster) == [format!("kubernetes.io/csi/{DRIVER}^v1")]).then_some(())
        })
        .await;
        attach(&cluster);
        reported(&cluster, "uid-writer", has_phase("Succeeded")).await;
        let context = driver.context_of("v1");
        assert_eq!(context["csi.storage.k8s.io/pod.name"], "writer");
        assert!(context["csi.storage.k8s.io/serviceAccount.tokens"].contains("token for vault"));
        let kubelet = config.data_dir.join("kubelet");
        eventually("a finished pod gives its volume back", || async {
            (mounts_below(&kubelet).unwrap().is_empty() && volumes_in_use(&cluster).is_empty()).then_some(())
        })
        .await;

        // The next pod has the data, whatever happens to the agent.
        let reader = pod("reader", "Always", &["sleep", "3600"]);
        cluster.put_pod(&with_claim(reader));
        eventually("the volume is about to be mounted", || async {
            let staged = driver
                .calls()
                .iter()
                .filter(|(call, _)| *call == "NodeStageVolume")
                .count();
            (staged > 1).then_some(())
        })
        .await;
        agent.kill().await;
        let agent = Agent::start(&config);
        reported(&cluster, "uid-reader", is_ready).await;
        assert_eq!(
            mounts_below(&kubelet).unwrap().len(),
            2,
            "for the node, and for the pod"
        );
        let cat = pod("cat", "Never", &["cat", "/data/file"]);
        cluster.put_pod(&with_claim(cat));
        reported(&cluster, "uid-cat", has_phase("Succeeded")).await;
        let (log, _) = log_of(&cluster, "cat", "uid-cat", v1::LogsRequest::default()).await;
        assert_eq!(log.trim_end(), "kept");

        put_volume(&cluster, "2Gi", "Filesystem");
        let expanded = eventually("the file system grows", || async { cluster.expanded_claims().pop() }).await;
        assert_eq!((expanded.name.as_str(), expanded.capacity.as_str()), ("data", "2Gi"));
        // The driver refuses this size while the volume is mounted.
        put_volume(&cluster, "2Ti", "Filesystem");
        cluster.put_pod(&with_claim(pod("late", "Never", &["cat", "/data/file"])));
        reported(&cluster, "uid-late", has_phase("Succeeded")).await;

        agent.kill().await;
        cluster.delete_pod("uid-reader", 1);
        let agent = Agent::start(&config);
        eventually("nothing is left of the pods", || async {
            let has_ended = !cluster.has_pod("uid-reader") && mounts_below(&kubelet).unwrap().is_empty();
            has_ended.then_some(())
        })
        .await;
        let file = config.data_dir.with_file_name("disks").join("v1/file");
        assert_eq!(std::fs::read_to_string(file).unwrap(), "kept");
        agent.stop().await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_volume_can_be_a_block_device_or_live_with_its_pod() {
    on_containerd(|cluster, config| async move {
        let mut tasks = JoinSet::new();
        let driver = start_driver(&config, &mut tasks);
        make_volume(&cluster, &driver, "Block").await;
        attach(&cluster);
        let described: CsiDriver = decoded(&json!({
            "metadata": {"name": DRIVER},
            "spec": {"podInfoOnMount": true, "volumeLifecycleModes": ["Persistent", "Ephemeral"]},
        }));
        cluster.put_object(AssignedKind::CsiDriver, DRIVER, described.encode_to_vec());
        let agent = Agent::start(&config);
        let spec = json!({"volumes": [
            {"name": "disk", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "scratch", "csi": {"driver": DRIVER}},
        ]});
        let container = json!({
            "volumeDevices": [{"name": "disk", "devicePath": "/dev/disk"}],
            "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        });
        let device = pod("device", "Never", &["exists", "/dev/disk"]);
        cluster.put_pod(&with(device, &spec, &container));
        reported(&cluster, "uid-device", has_phase("Succeeded")).await;
        let scratch = pod("scratch", "Never", &["write", "/scratch/file", "x"]);
        cluster.put_pod(&with(scratch, &spec, &container));
        reported(&cluster, "uid-scratch", has_phase("Succeeded")).await;
        let disks = config.data_dir.with_file_name("disks");
        eventually("the volumes of the pods are gone", || async {
            let names = std::fs::read_dir(&disks).unwrap().count();
            (names == 1 && mounts_below(&config.data_dir.join("kubelet")).unwrap().is_empty()).then_some(())
        })
        .await;
        agent.stop().await;
    })
    .await;
}

fn with_device(pod: Pod) -> Pod {
    with(pod, &json!({}), &json!({"resources": {"limits": {GPU: "1"}}}))
}

/// Waits until the node has these numbers of usable and of all devices.
async fn await_devices(cluster: &TestCluster, numbers: &str) {
    eventually(&format!("the node has {numbers} devices"), || async {
        let status = cluster.node()?.status?;
        let found = format!("{}/{}", status.allocatable.get(GPU)?, status.capacity.get(GPU)?);
        (found == numbers).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_device_plugin_gives_each_container_its_own() {
    on_containerd(|cluster, config| async move {
        let mut tasks = JoinSet::new();
        let plugin = FakeDevices::new(GPU, &["gpu-0", "gpu-1"]);
        let directory = config.data_dir.join("kubelet/device-plugins");
        let served = plugin.clone();
        tasks.spawn(trireme_task::boxed(
            async move { served.run(&directory).await.unwrap() },
        ));
        let agent = Agent::start(&config);
        await_devices(&cluster, "2/2").await;
        cluster.put_pod(&with_device(pod("one", "Always", &[])));
        reported(&cluster, "uid-one", is_ready).await;
        agent.kill().await;
        let agent = Agent::start(&config);
        await_devices(&cluster, "2/2").await;
        // The plugin prefers the last one, which the first pod has.
        cluster.put_pod(&with_device(pod("two", "Never", &["env"])));
        reported(&cluster, "uid-two", has_phase("Succeeded")).await;
        let (log, _) = log_of(&cluster, "env", "uid-two", v1::LogsRequest::default()).await;
        assert!(log.contains(&format!("{VARIABLE}=gpu-0\n")), "{log}");
        let file = pod("three", "Never", &["exists", "/dev/gpu-0"]);
        cluster.put_pod(&with_device(file));
        reported(&cluster, "uid-three", has_phase("Succeeded")).await;

        plugin.fail("gpu-0");
        await_devices(&cluster, "1/2").await;
        cluster.put_pod(&with_device(pod("late", "Always", &[])));
        let refused = reported(&cluster, "uid-late", has_phase("Failed")).await;
        assert_eq!(refused.reason, format!("OutOf{GPU}"));
        let running = cluster.status("uid-one").unwrap();
        assert_eq!(main_container(&running).restart_count, 0, "it keeps its device");
        agent.stop().await;
    })
    .await;
}
