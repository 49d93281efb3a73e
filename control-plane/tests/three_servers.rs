//! Three servers in one process over loopback: founding, joining, writing through any of them, the leader's loops.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::Mutex,
    time::Duration,
};

use tempfile::TempDir;
use tokio::{task::JoinHandle, time::Instant};
use tokio_util::sync::CancellationToken;
use trireme_base::environment::Environment;
use trireme_client::{Api, Client, ClientConfig, ClientError, Kubeconfig, Link, token::Token};
use trireme_control_plane::{ServerConfig, ServerError, Start, run_server};
use trireme_pki::encryption::RecoveryKey;
use trireme_proto::{
    api::{
        apps::v1::{Deployment, DeploymentSpec},
        core::v1::{Container, Namespace, Pod, PodSpec, PodTemplateSpec},
        meta::v1::{LabelSelector, ObjectMeta},
    },
    v1::{
        AuthorityAction, CreateTokenRequest, JoinRole, RotateAuthorityRequest, RotateAuthorityResponse,
        RotateClusterKeyRequest, TransferLeadershipRequest, keys_client::KeysClient,
    },
};
use trireme_store::Timings;

const PATIENCE: Duration = Duration::from_secs(60);

struct Running {
    shutdown: CancellationToken,
    server: JoinHandle<Result<(), ServerError>>,
}

/// Returns each port only once. The kernel can offer a port again until its server listens there.
fn free_port() -> u16 {
    static USED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let port = listener.local_addr().expect("an address").port();
        if USED.lock().expect("no panic with the lock").insert(port) {
            return port;
        }
    }
}

fn start(directory: &Path, name: &str, start: Start) -> Running {
    let local = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let config = ServerConfig {
        name: name.to_owned(),
        data_dir: directory.join(name),
        start,
        listen: local(free_port()),
        peer_listen: local(free_port()),
        etcd_listen: None,
        advertise_host: "127.0.0.1".to_owned(),
        subject_alt_names: Vec::new(),
        timings: Timings::default(),
        settings: Default::default(),
        recent_log: Default::default(),
        leader: Default::default(),
        network: Default::default(),
        audit_policy: Default::default(),
        authentication: Default::default(),
        virtual_ip: Default::default(),
        explain_connection: None,
        switcher: Default::default(),
        #[cfg(any(debug_assertions, feature = "faults"))]
        faults: Default::default(),
    };
    let shutdown = CancellationToken::new();
    Running {
        server: trireme_task::spawn(run_server(config, shutdown.clone())),
        shutdown,
    }
}

async fn until<T, F, Fut>(what: &str, mut look: F) -> T
where
    F: FnMut() -> Fut,
    Fut: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(value) = look().await {
            return value;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a client that knows all servers, as of a server's kubeconfig.
async fn client_of_all(directory: &Path, name: &str) -> Client {
    Client::new(access_of(directory, name).await).expect("a client")
}

/// Returns a client of one server.
async fn client_of(directory: &Path, name: &str) -> Client {
    let config = access_of(directory, name).await;
    let own = ClientConfig {
        endpoints: vec![config.endpoints[0].clone()],
        ..config
    };
    Client::new(own).expect("a client")
}

async fn access_of(directory: &Path, name: &str) -> ClientConfig {
    let home = directory.join(name);
    let path = home.join("admin.kubeconfig");
    until("the kubeconfig", || async {
        Kubeconfig::read(&path)
            .ok()
            .map(|file| file.access(None, &home).expect("a context").config)
    })
    .await
}

async fn server_token(client: &Client) -> Token {
    let answer = until("a token", || async {
        let request = CreateTokenRequest {
            role: JoinRole::Server as i32,
            ..CreateTokenRequest::default()
        };
        let (mut cluster, _) = client.cluster().await.ok()?;
        cluster.create_token(request).await.ok()
    })
    .await;
    answer.into_inner().token.parse().expect("a token")
}

fn deployment(replicas: i32) -> Deployment {
    let labels = BTreeMap::from([("app".to_owned(), "web".to_owned())]);
    let container = Container {
        name: "main".to_owned(),
        image: "trireme.local/hello:1".to_owned(),
        ..Container::default()
    };
    Deployment {
        metadata: Some(ObjectMeta {
            name: "web".to_owned(),
            namespace: "default".to_owned(),
            ..ObjectMeta::default()
        }),
        spec: Some(DeploymentSpec {
            replicas: Some(replicas),
            selector: Some(LabelSelector {
                match_labels: labels.clone(),
                ..LabelSelector::default()
            }),
            template: Some(PodTemplateSpec {
                metadata: Some(ObjectMeta {
                    labels,
                    ..ObjectMeta::default()
                }),
                spec: Some(PodSpec {
                    containers: vec![container],
                    ..PodSpec::default()
                }),
            }),
            ..DeploymentSpec::default()
        }),
        ..Deployment::default()
    }
}

/// Starts a cluster. Also returns a client of the first server.
async fn start_three(directory: &Path) -> (Client, [Running; 3]) {
    let first = start(directory, "s1", Start::ClusterInit);
    let client = client_of(directory, "s1").await;
    let token = server_token(&client).await;
    let address = client.connection().config().endpoints[0].clone();
    let join = || Start::Join {
        servers: vec![address.clone()],
        token: token.clone(),
        replaces: String::new(),
    };
    let second = start(directory, "s2", join());
    let third = start(directory, "s3", join());

    three_are_healthy(&client).await;
    (client, [first, second, third])
}

async fn three_are_healthy(client: &Client) {
    until("three healthy servers", || async {
        let members = client.cluster_status().await.ok()?.members;
        let healthy = members
            .iter()
            .filter(|member| member.health == "Healthy" && member.role != "Learner")
            .count();
        (healthy == 3).then_some(())
    })
    .await;
}

impl Running {
    async fn stop(self) {
        self.shutdown.cancel();
        self.server.await.expect("no panic").expect("a clean end");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn servers_join_vote_and_serve_and_the_leader_runs_its_loops() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let (client, servers) = start_three(directory).await;

    let follower = client_of(directory, "s3").await;
    let namespaces: Api<Namespace> = Api::all(&follower);
    until("the default namespace", || async {
        namespaces.get_opt("default").await.ok()?
    })
    .await;
    let deployments: Api<Deployment> = Api::namespaced(&follower, "default");
    let stored = deployments
        .create(&deployment(3))
        .await
        .expect("a follower takes writes");
    assert_ne!(stored.metadata.expect("metadata").resource_version, "");

    let pods: Api<Pod> = Api::namespaced(&client, "default");
    let names = until("three pods", || async {
        let pods = pods.list("app=web", "").await.ok()?.items;
        (pods.len() == 3).then(|| {
            pods.into_iter()
                .map(|pod| pod.metadata.unwrap_or_default().name)
                .collect::<Vec<_>>()
        })
    })
    .await;
    assert!(names.iter().all(|name| name.starts_with("web-")), "{names:?}");
    until("a reason why they are pending", || async {
        let pods = pods.list("app=web", "").await.ok()?.items;
        let told = pods
            .iter()
            .filter_map(|pod| pod.status.as_ref())
            .flat_map(|status| &status.conditions);
        told.filter(|condition| condition.r#type == "PodScheduled" && condition.message.contains("no nodes available"))
            .nth(2)
            .map(drop)
    })
    .await;

    for running in servers.into_iter().rev() {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_the_cluster_key_is_shown_and_does_not_stay_the_leader() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let (client, [first, second, third]) = start_three(directory).await;
    let present_key_id = until("a recovery key", || async {
        Some(client.cluster_status().await.ok()?.unfetched_recovery_key).filter(|id| !id.is_empty())
    })
    .await;
    let new_key = RecoveryKey::random(&Environment::system()).to_string();
    let request = &RotateClusterKeyRequest {
        present_key_id,
        new_key,
    };
    let call = |link: Link| async move { KeysClient::new(link.channel).rotate_cluster_key(request.clone()).await };
    client.read(call).await.expect("replaced");
    third.stop().await;
    std::fs::remove_file(directory.join("s3/pki/cluster.key")).expect("removed");
    let third = start(directory, "s3", Start::Resume);

    let to = until("the server without the key to lead", || async {
        let members = client.cluster_status().await.ok()?.members;
        let to = members.iter().find(|member| member.health == "MissingKey")?.id;
        let (mut cluster, _) = client.cluster().await.ok()?;
        cluster
            .transfer_leadership(TransferLeadershipRequest { to })
            .await
            .ok()?;
        Some(to)
    })
    .await;
    until("another leader", || async {
        let leader = client.cluster_status().await.ok()?.leader_id;
        (leader != 0 && leader != to).then_some(())
    })
    .await;
    for running in [third, second, first] {
        running.stop().await;
    }
}

async fn rotate(client: &Client, action: AuthorityAction) -> Result<RotateAuthorityResponse, ClientError> {
    let call = |link: Link| async move {
        let request = RotateAuthorityRequest { action: action.into() };
        KeysClient::new(link.channel).rotate_authority(request).await
    };
    client.read(call).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_authority_is_replaced_although_a_server_restarts() {
    let directory = TempDir::new().expect("a directory");
    let directory = directory.path();
    let (client, [first, second, third]) = start_three(directory).await;
    let authority_of = |name: &str| std::fs::read_to_string(directory.join(name).join("pki/ca.crt")).expect("a CA");
    let old = authority_of("s1");
    rotate(&client, AuthorityAction::Finish)
        .await
        .expect_err("there is no replacement");

    rotate(&client, AuthorityAction::Begin).await.expect("begun");
    // It has founded the cluster, so it leads.
    first.stop().await;
    let first = start(directory, "s1", Start::Resume);
    let renewed = until("the new authority to sign certificates", || async {
        let client = client_of(directory, "s2").await;
        let progress = rotate(&client, AuthorityAction::Begin).await.ok()?;
        let is_ready = progress.step == 2 && progress.waiting_for.is_empty();
        let knows_both = client.connection().authorities() == progress.certificate_authorities;
        (is_ready && knows_both).then_some(client)
    })
    .await;
    assert_eq!(authority_of("s2"), old);

    until("the old authority to be dropped", || async {
        rotate(&renewed, AuthorityAction::Finish).await.ok()
    })
    .await;
    until("all servers to have only the new authority", || async {
        let is_new = |name: &&str| {
            let is_done = !directory.join(name).join("pki/rotation.json").exists();
            is_done && authority_of(name) != old
        };
        ["s1", "s2", "s3"].iter().all(is_new).then_some(())
    })
    .await;
    let new = authority_of("s1");
    until("the end", || async {
        let client = client_of(directory, "s3").await;
        let progress = rotate(&client, AuthorityAction::Show).await.ok()?;
        (progress.step == 0 && client.connection().authorities() == new).then_some(())
    })
    .await;
    let late = ClientConfig {
        endpoints: renewed.connection().endpoints(),
        ..client.connection().config().clone()
    };
    let late = Client::new(late).expect("a client");
    late.discover()
        .await
        .expect_err("the old authority is not trusted any more");

    // A server that starts with the new authority alone finds the others.
    first.stop().await;
    let first = start(directory, "s1", Start::Resume);
    three_are_healthy(&client_of_all(directory, "s2").await).await;
    for running in [first, second, third] {
        running.stop().await;
    }
}
