//! Tests the calls of node agents: joining, registering, losing their node.

use bytes::Bytes;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};
use trireme_client::{Api, DeleteOptions, JoinError, Joined, join};
use trireme_proto::{
    api::{
        core::v1::{Container, Node, Pod, PodSpec, PodStatus},
        meta::v1::ObjectMeta,
    },
    v1::{
        AssignmentsMessage, AssignmentsRequest, CreatePodTokenRequest, Hello, JoinRole, PodStatusReport,
        ReportStatusRequest, RevokeTokenRequest, SessionRequest, SessionResponse, session_request,
    },
};

use super::{
    joining::{make_token, params, refusal},
    *,
};

/// Time limit of each condition.
const DEADLINE: Duration = Duration::from_secs(30);

/// An agent that has joined.
struct Agent {
    name: String,
    client: Client,
}

/// Session. Dropping it ends the session.
struct Session {
    _requests: mpsc::Sender<SessionRequest>,
    responses: Streaming<SessionResponse>,
}

impl Agent {
    async fn join(server: &TestServer, name: &str, installation: &str) -> Result<Self, JoinError> {
        let joined: Joined = join(server.agent_params(name, installation).await).await?;
        Ok(Self {
            name: name.to_owned(),
            client: server.client_as(&joined.ca_pem, Some(joined.identity)),
        })
    }

    async fn register(&self) -> Result<Session, Status> {
        let node = Node {
            metadata: Some(ObjectMeta {
                name: self.name.clone(),
                ..ObjectMeta::default()
            }),
            ..Node::default()
        };
        let hello = Hello {
            node: node.encode_to_vec().into(),
            ..Hello::default()
        };
        let (requests, queue) = mpsc::channel(4);
        let hello = SessionRequest {
            message: Some(session_request::Message::Hello(hello)),
        };
        requests.send(hello).await.expect("there is room");
        let (mut stub, _) = self.client.node_agent().await.expect("connected");
        let responses = stub.session(ReceiverStream::new(queue)).await?.into_inner();
        Ok(Session {
            _requests: requests,
            responses,
        })
    }

    async fn assignments(&self) -> Result<Streaming<AssignmentsMessage>, Status> {
        let (mut stub, _) = self.client.node_agent().await.expect("connected");
        Ok(stub.assignments(AssignmentsRequest {}).await?.into_inner())
    }
}

impl TestServer {
    async fn agent_params(&self, name: &str, installation: &str) -> trireme_client::JoinParams {
        let token = make_token(self, JoinRole::Node).await;
        trireme_client::JoinParams {
            installation: installation.to_owned(),
            ..params(self, token, name)
        }
    }
}

fn pods_of(message: &AssignmentsMessage) -> Vec<Pod> {
    let decode = |object: Bytes| Pod::decode(object).expect("a pod");
    message.upserts.iter().map(|pod| decode(pod.object.clone())).collect()
}

async fn next<T>(stream: &mut Streaming<T>) -> Option<T> {
    let message = tokio::time::timeout(DEADLINE, stream.message()).await;
    message.expect("it comes in time").expect("no failure")
}

#[tokio::test]
async fn a_second_machine_cannot_take_the_name_of_a_node() {
    let server = TestServer::start().await;
    let first = Agent::join(&server, "n1", "first").await.expect("joined");
    // No agent has registered yet, so both may try. The name belongs to the first.
    let second = Agent::join(&server, "n1", "second").await.expect("joined");
    let _session = first.register().await.expect("registered");
    let refused = second.register().await.err().expect("refused");
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("trireme delete node n1"), "{refused}");
    let refused = second.assignments().await.expect_err("refused");
    assert_eq!(
        refused.code(),
        Code::PermissionDenied,
        "it gets no pods, and no secrets"
    );

    let error = refusal(join(server.agent_params("n1", "third").await).await);
    assert_eq!(error.reason, "Forbidden");
    assert!(error.message.contains("belongs to another installation"), "{error}");
    let again = Agent::join(&server, "n1", "first").await.expect("its own name");
    let _again = again.register().await.expect("registered");
}

#[tokio::test]
async fn an_agent_whose_node_is_deleted_ends_its_pods_and_registers_again() {
    let server = TestServer::start().await;
    let agent = Agent::join(&server, "n1", "first").await.expect("joined");
    let mut session = agent.register().await.expect("registered");
    let mut assignments = agent.assignments().await.expect("told");
    assert!(next(&mut assignments).await.expect("a set").complete);
    let admin = server.admin();
    let (nodes, pods) = (Api::<Node>::all(&admin), Api::<Pod>::namespaced(&admin, "default"));
    let pod = pods.create(&mk_bound_pod("web", "n1")).await.expect("created");
    let uid = pod.metadata.expect("present").uid;
    assert_eq!(pods_of(&next(&mut assignments).await.expect("a pod")).len(), 1);

    assert!(nodes.delete("n1", &DeleteOptions::default()).await.expect("deleted"));
    // The name is free, but the pods still belong to the first agent.
    let stranger = Agent::join(&server, "n1", "second").await.expect("joined");
    let set = next(&mut stranger.assignments().await.expect("a stream"))
        .await
        .expect("a set");
    assert!(set.complete && set.upserts.is_empty(), "{set:?}");
    let refusal = stranger.register().await.err().expect("not yet");
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(refusal.metadata().contains_key(trireme_proto::NODE_DELETED_METADATA));

    // A ReplicaSet that names the node makes such pods for ever. The first agent does not get it, and no agent waits for it.
    pods.create(&mk_bound_pod("late", "n1")).await.expect("created");

    // The node life cycle's controller does this for a living agent.
    let at_once = DeleteOptions {
        grace_period_seconds: Some(1),
        ..DeleteOptions::default()
    };
    pods.delete("web", &at_once).await.expect("marked");
    let told = pods_of(&next(&mut assignments).await.expect("the pod's end"));
    assert_eq!(told.len(), 1);
    let meta = told[0].metadata.as_ref().expect("present");
    assert_eq!(meta.deletion_grace_period_seconds, Some(1));
    let report = PodStatusReport {
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        uid,
        status: PodStatus::default().encode_to_vec().into(),
        terminated: true,
    };
    let (mut stub, _) = agent.client.node_agent().await.expect("connected");
    let request = ReportStatusRequest {
        pods: vec![report],
        ..ReportStatusRequest::default()
    };
    stub.report_status(request).await.expect("stored");

    // The session ends once nothing is left to end, and the agent registers again.
    while next(&mut session.responses).await.is_some() {}
    let _session = agent.register().await.expect("registered again");
    nodes.get("n1").await.expect("there again");
    let mut assignments = agent.assignments().await.expect("told");
    assert_eq!(pods_of(&next(&mut assignments).await.expect("the late pod")).len(), 1);
}

fn mk_bound_pod(name: &str, node: &str) -> Pod {
    let container = Container {
        name: "main".to_owned(),
        image: "hello:1".to_owned(),
        ..Container::default()
    };
    Pod {
        metadata: Some(ObjectMeta {
            name: name.to_owned(),
            namespace: "default".to_owned(),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            node_name: node.to_owned(),
            containers: vec![container],
            ..PodSpec::default()
        }),
        ..Pod::default()
    }
}

#[tokio::test]
async fn agents_are_sent_away_while_the_leader_hears_nothing_from_their_server() {
    let server = TestServer::start().await;
    let agent = Agent::join(&server, "n1", "first").await.expect("joined");
    let mut session = agent.register().await.expect("registered");
    let mut assignments = agent.assignments().await.expect("assigned");
    assert!(next(&mut assignments).await.is_some_and(|first| first.complete));
    assert!(next(&mut session.responses).await.is_some(), "it is welcomed");
    server.leader_contact.set_lost(true);
    assert!(next(&mut session.responses).await.is_none(), "the session ends");
    let ended = tokio::time::timeout(DEADLINE, assignments.message()).await;
    assert_eq!(ended.expect("in time").expect_err("an error").code(), Code::Unavailable);
}

async fn revoke(server: &TestServer, token_id: &str) {
    let admin = server.admin();
    let (mut stub, _) = admin.cluster().await.expect("connected");
    let request = RevokeTokenRequest {
        id: token_id.to_owned(),
    };
    stub.revoke_token(request).await.expect("revoked");
}

#[tokio::test]
async fn a_revoked_token_stops_only_the_agents_that_have_not_registered() {
    let server = TestServer::start().await;
    let token = make_token(&server, JoinRole::Node).await;
    let mut agents = Vec::new();
    for name in ["early", "late"] {
        let joined = join(params(&server, token.clone(), name)).await.expect("joined");
        agents.push(Agent {
            name: name.to_owned(),
            client: server.client_as(&joined.ca_pem, Some(joined.identity)),
        });
    }
    let _session = agents[0].register().await.expect("registered");
    revoke(&server, &token.id).await;
    let _again = agents[0].register().await.expect("registered");
    let refused = agents[1].register().await.err().expect("refused");
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("was revoked"), "{refused}");
}

#[tokio::test]
async fn names_that_have_not_registered_count_as_nodes() {
    let server = TestServer::start().await;
    let first = make_token(&server, JoinRole::Node).await;
    let second = make_token(&server, JoinRole::Node).await;
    let registered = Agent::join(&server, "n0", "n0").await.expect("joined");
    let _session = registered.register().await.expect("registered");
    let registry = Registry::start(server.kv.clone(), server.environment.clone());
    let most = Some(3);
    for (name, fits) in [("n1", true), ("n2", true), ("n3", false), ("n1", true)] {
        let outcome = registry.enrol_node(name, Some(name), &first.id, most).await;
        assert_eq!(outcome.is_ok(), fits, "{name}");
    }
    assert!(registry.enrol_node("n3", None, &second.id, most).await.is_err());
    revoke(&server, &first.id).await;
    assert!(registry.enrol_node("n3", None, &second.id, most).await.is_ok());
}

#[tokio::test]
async fn the_pods_of_a_prepared_node_go_only_to_an_agent_that_has_registered() {
    let server = TestServer::start().await;
    let admin = server.admin();
    let mut node = Node::default();
    node.metadata.get_or_insert_default().name = "n1".to_owned();
    Api::<Node>::all(&admin).create(&node).await.expect("created");
    let pods = |client| Api::<Pod>::namespaced(client, "default");
    pods(&admin).create(&mk_bound_pod("web", "n1")).await.expect("created");
    let agent = Agent::join(&server, "n1", "first").await.expect("joined");
    let mut assignments = agent.assignments().await.expect("a stream");
    assert_eq!(pods_of(&next(&mut assignments).await.expect("a set")), []);
    pods(&agent.client).get("web").await.expect_err("refused");
    let _session = agent.register().await.expect("registered");
    assert_eq!(pods_of(&next(&mut assignments).await.expect("the pod")).len(), 1);
    pods(&agent.client).get("web").await.expect("its own");
}

#[tokio::test]
async fn an_agent_acts_for_its_node_only_after_it_has_registered() {
    for is_prepared in [true, false] {
        let server = TestServer::start().await;
        let admin = server.admin();
        let agent = Agent::join(&server, "n1", "first").await.expect("joined");
        if is_prepared {
            let mut node = Node::default();
            node.metadata.get_or_insert_default().name = "n1".to_owned();
            Api::<Node>::all(&admin).create(&node).await.expect("created");
        }
        let pods = |client| Api::<Pod>::namespaced(client, "default");
        let pod = pods(&admin).create(&mk_bound_pod("web", "n1")).await.expect("created");
        let token = CreatePodTokenRequest {
            namespace: "default".to_owned(),
            pod: "web".to_owned(),
            pod_uid: pod.metadata.expect("present").uid,
            ..CreatePodTokenRequest::default()
        };
        let mut mirror = mk_bound_pod("static", "n1");
        let annotations = &mut mirror.metadata.get_or_insert_default().annotations;
        annotations.insert("kubernetes.io/config.mirror".to_owned(), "1".to_owned());
        let (mut stub, _) = agent.client.node_agent().await.expect("connected");
        let refusals = [
            stub.create_pod_token(token).await.expect_err("no token").to_string(),
            stub.report_status(ReportStatusRequest::default())
                .await
                .expect_err("no status")
                .to_string(),
            pods(&agent.client)
                .create(&mirror)
                .await
                .expect_err("no mirror pod")
                .to_string(),
        ];
        for refusal in refusals {
            assert!(refusal.contains("is not registered"), "{refusal}");
        }
        let _session = agent.register().await.expect("registered");
        stub.report_status(ReportStatusRequest::default())
            .await
            .expect("stored");
        pods(&agent.client).create(&mirror).await.expect("created");
        let mut long = ReportStatusRequest::default();
        long.expanded_claims
            .resize_with(trireme_base::limits::REPORTED_VOLUMES_MAX + 1, Default::default);
        let refused = stub.report_status(long).await.expect_err("too many");
        assert!(refused.message().contains("at most"), "{refused}");
    }
}

#[tokio::test]
async fn an_administrator_takes_the_name_from_a_stolen_node() {
    let server = TestServer::start().await;
    let thief = Agent::join(&server, "n1", "first").await.expect("joined");
    let mut session = thief.register().await.expect("registered");
    let nodes = Api::<Node>::all(&server.admin());
    let mut node = nodes.get("n1").await.expect("registered");
    let annotations = &mut node.metadata.get_or_insert_default().annotations;
    annotations.insert("trireme.io/installation".to_owned(), "stolen".to_owned());
    nodes.update(&node).await.expect("changed");
    while next(&mut session.responses).await.is_some() {}
    let refused = thief.register().await.err().expect("refused");
    assert_eq!(refused.code(), Code::PermissionDenied);
    thief.assignments().await.expect_err("refused");
}
