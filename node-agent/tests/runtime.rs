//! The conformance suite of the `Runtime` trait on each of its implementations.
use crate::support::eventually;
use crate::support::suite::{self, Subject};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use trireme_image::build::{Build, BuildRequest};
use trireme_image::pack::HELLO_IMAGE;
use trireme_network::pods::{NodeNetwork, PodNetwork};
use trireme_node_base::pod_spec::PodIdentity;
use trireme_runtime::cni::PluginDirectories;
use trireme_runtime::containerd::{Containerd, ContainerdConfig, is_installed};
use trireme_runtime::fake::FakeRuntime;
use trireme_runtime::pod_cidr::PodCidr;
use trireme_runtime::process::{ProcessRuntime, ShimCommand};
use trireme_runtime::{ContainerConfig, ContainerState, Runtime, SandboxConfig};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fake_runtime() {
    let runtime = Arc::new(FakeRuntime::with_images(&[HELLO_IMAGE]));
    let again = Arc::clone(&runtime);
    let subject = Subject {
        runtime,
        reopen: Box::new(move || Arc::clone(&again) as Arc<dyn Runtime>),
        logs: None,
        has_mounts: false,
    };
    suite::run(&subject).await;
}

fn open_process_runtime(directory: &Path) -> Arc<dyn Runtime> {
    let shim = ShimCommand {
        program: PathBuf::from(env!("CARGO_BIN_EXE_trireme-shim")),
        arguments: Vec::<OsString>::new(),
    };
    let addresses = PodCidr::for_loopback(&directory.display().to_string());
    Arc::new(ProcessRuntime::open(directory, addresses, shim).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn process_runtime() {
    let directory = tempfile::tempdir().unwrap();
    let place = directory.path().join("process");
    let runtime = open_process_runtime(&place);
    let archive = crate::support::pack_hello(directory.path());
    runtime.import_image(&archive).await.unwrap();
    let subject = Subject {
        runtime,
        reopen: Box::new(move || open_process_runtime(&place)),
        logs: Some(directory.path().join("logs")),
        has_mounts: false,
    };
    suite::run(&subject).await;
}

/// True if a containerd of its own can run here. Fails if it must and cannot.
fn containerd_is_available() -> bool {
    trireme_require::root() && trireme_require::has(is_installed(), "containerd and runc")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn containerd_runtime() {
    if !containerd_is_available() {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let node = format!("test-{}", std::process::id());
    let config = ContainerdConfig {
        directory: directory.path().join("containerd"),
        run_directory: directory.path().join("run"),
        plugins: PluginDirectories::below(directory.path()),
        node,
    };
    let network_file = directory.path().join("network.json");
    let program = Path::new(env!("CARGO_BIN_EXE_trireme-shim"));
    PodNetwork::install(&config.plugins, program, &config.node, &network_file).unwrap();
    let network = NodeNetwork {
        ranges: vec![format!("10.201.{}.0/24", std::process::id() % 256).parse().unwrap()],
        mtu: 1500,
        ..NodeNetwork::default()
    };
    network.write(&network_file).unwrap();
    let node = config.node.clone();
    let containerd = Containerd::start(config.clone()).await.unwrap();
    // Whatever the suite finds, the processes and the network are taken down.
    let outcome = trireme_task::spawn(check_containerd(config, directory.path().to_owned())).await;
    for sandbox in containerd.runtime().inventory().await.unwrap().sandboxes {
        containerd.runtime().remove_sandbox(&sandbox.id).await.unwrap();
    }
    containerd.stop().await.unwrap();
    containerd.remove_run_directory();
    PodNetwork::remove(&node).unwrap();
    outcome.unwrap();
}

async fn check_containerd(config: ContainerdConfig, directory: PathBuf) {
    // A second start finds the first one's containerd.
    let containerd = Containerd::start(config).await.unwrap();
    let runtime: Arc<dyn Runtime> = Arc::new(containerd.runtime());
    let archive = crate::support::pack_hello(&directory);
    runtime.import_image(&archive).await.unwrap();
    let subject = Subject {
        runtime,
        reopen: Box::new(move || Arc::new(containerd.runtime())),
        logs: Some(directory.join("logs")),
        has_mounts: true,
    };
    suite::run(&subject).await;
    interfaces_name_their_sandboxes(subject.runtime.as_ref(), &directory).await;
    creations_that_were_cut_off_are_repeated(subject.runtime.as_ref(), &directory).await;
    an_image_with_a_huge_group_file_is_refused(subject.runtime.as_ref(), &directory).await;
    a_replaced_image_is_usable(subject.runtime.as_ref(), &directory).await;
}

/// The file is too large for the agent, and for a containerd that has its own limit (CVE-2026-47262).
async fn an_image_with_a_huge_group_file_is_refused(runtime: &dyn Runtime, directory: &Path) {
    let (context, archive) = (directory.join("huge"), directory.join("huge.tar"));
    std::fs::create_dir(&context).unwrap();
    std::fs::write(context.join("passwd"), "root:x:0:0::/:/\n").unwrap();
    std::fs::write(context.join("group"), "group:x:1:user\n".repeat(800_000)).unwrap();
    let statements = "FROM scratch\nCOPY passwd group /etc/\nCMD [\"/none\"]\n";
    std::fs::write(context.join("Containerfile"), statements).unwrap();
    let build = Build::read(BuildRequest {
        context,
        ..BuildRequest::default()
    });
    let image = build
        .unwrap()
        .run(&BTreeMap::new(), &archive, &mut |_| {})
        .unwrap()
        .name;
    runtime.import_image(&archive).await.unwrap();
    let listed = eventually("the image is listed", || async { runtime.image(&image).await.unwrap() }).await;

    let sandbox = sandbox_config("huge", directory);
    let sandbox_id = runtime.run_sandbox(&sandbox).await.unwrap();
    let container = ContainerConfig {
        name: "huge".to_owned(),
        image,
        image_id: Some(listed.id),
        ..ContainerConfig::default()
    };
    let refusal = runtime
        .create_container(&sandbox_id, &sandbox, &container)
        .await
        .unwrap_err();
    assert!(refusal.to_string().contains("etc/group"), "{refusal}");
    let left = std::fs::read_dir(directory.join("run/image-checks"));
    assert_eq!(left.into_iter().flatten().count(), 0);
    runtime.remove_sandbox(&sandbox_id).await.unwrap();
}

async fn a_replaced_image_is_usable(runtime: &dyn Runtime, directory: &Path) {
    const IMAGE: &str = "docker.io/library/replaced:1";
    let context = directory.join("replaced");
    std::fs::create_dir(&context).unwrap();
    let statements = "FROM scratch\nCOPY version /\nCMD [\"/none\"]\n";
    std::fs::write(context.join("Containerfile"), statements).unwrap();
    let mut id = String::new();
    for version in ["1", "short", "2"] {
        std::fs::write(context.join("version"), version).unwrap();
        let archive = directory.join(format!("replaced-{version}.tar"));
        let build = Build::read(BuildRequest {
            context: context.clone(),
            name: Some(IMAGE.to_owned()),
            ..BuildRequest::default()
        });
        build.unwrap().run(&BTreeMap::new(), &archive, &mut |_| {}).unwrap();
        if version == "short" {
            // skopeo writes the name as its user spells it. The padding keeps the size of the index.
            let script = r#"s|"docker.io/library/replaced|                  "replaced|g"#;
            let edit = std::process::Command::new("sed")
                .args(["-i", script])
                .arg(&archive)
                .status();
            assert!(edit.unwrap().success());
        }
        runtime.import_image(&archive).await.unwrap();
        let newer = || async { runtime.image(IMAGE).await.unwrap().filter(|found| found.id != id) };
        let listed = eventually("the image is listed", newer).await;
        id = listed.id;
    }
    let sandbox = sandbox_config("replaced", directory);
    let sandbox_id = runtime.run_sandbox(&sandbox).await.unwrap();
    let container = ContainerConfig {
        name: "replaced".to_owned(),
        image: IMAGE.to_owned(),
        image_id: Some(id),
        ..ContainerConfig::default()
    };
    runtime
        .create_container(&sandbox_id, &sandbox, &container)
        .await
        .unwrap();
    runtime.remove_sandbox(&sandbox_id).await.unwrap();
}

fn sandbox_config(name: &str, directory: &Path) -> SandboxConfig {
    SandboxConfig {
        pod: PodIdentity {
            namespace: "default".to_owned(),
            name: name.to_owned(),
            uid: format!("uid-of-{name}"),
        },
        hostname: name.to_owned(),
        log_directory: directory.join("logs").join(name),
        ..SandboxConfig::default()
    }
}

/// A call that is cut off goes on in containerd, or leaves the container's name taken. The next call makes one that runs alone.
async fn creations_that_were_cut_off_are_repeated(runtime: &dyn Runtime, directory: &Path) {
    let sandbox = sandbox_config("cut", directory);
    let sandbox_id = runtime.run_sandbox(&sandbox).await.unwrap();
    for millis in [1, 2, 3, 5, 8, 12] {
        let container = ContainerConfig {
            name: format!("cut-{millis}"),
            image: HELLO_IMAGE.to_owned(),
            args: vec!["pause".to_owned()],
            ..ContainerConfig::default()
        };
        let creation = runtime.create_container(&sandbox_id, &sandbox, &container);
        let _ = tokio::time::timeout(Duration::from_millis(millis), creation).await;
        let id = runtime
            .create_container(&sandbox_id, &sandbox, &container)
            .await
            .unwrap();
        runtime.start_container(&id).await.unwrap();
        let found = runtime.inventory().await.unwrap().containers;
        let own = found.iter().filter(|found| found.name == container.name);
        let running: Vec<_> = own.filter(|found| found.state == ContainerState::Running).collect();
        assert_eq!(running.len(), 1, "{running:?}");
        assert_eq!(running[0].attempt, 0);
    }
    runtime.remove_sandbox(&sandbox_id).await.unwrap();
}

/// An agent removes interfaces that name a sandbox which the runtime does not list.
async fn interfaces_name_their_sandboxes(runtime: &dyn Runtime, directory: &Path) {
    let config = sandbox_config("named", directory);
    let sandbox_id = runtime.run_sandbox(&config).await.unwrap();
    let named = || {
        let mut interfaces = std::fs::read_dir("/sys/class/net").unwrap();
        interfaces.any(|interface| {
            // Another test may remove its interfaces meanwhile.
            let alias = std::fs::read_to_string(interface.unwrap().path().join("ifalias"));
            alias.is_ok_and(|alias| alias.contains(&sandbox_id))
        })
    };
    assert!(named());
    runtime.remove_sandbox(&sandbox_id).await.unwrap();
    assert!(!named());
}
