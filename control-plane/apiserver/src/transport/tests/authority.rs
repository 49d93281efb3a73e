//! Tests clients during a replacement of the certificate authority.

use http_body_util::BodyExt;
use rustls_pki_types::ServerName;
use serde_json::json;
use tokio_rustls::TlsConnector;
use trireme_client::{join, join::renew};
use trireme_pki::{Rotation, RotationStep, TrustedRoots, client_config_with};
use trireme_proto::v1::JoinRole;

use super::{
    attackers::Caller,
    joining::{make_token, params},
    long_requests::expect_head,
    *,
};

const PATIENCE: Duration = Duration::from_secs(20);

#[tokio::test]
async fn a_server_resumes_no_session_with_a_server_of_a_dropped_authority() {
    let server = TestServer::start().await;
    let roots = TrustedRoots::new(server.authority.certificate_pem()).expect("a CA");
    let config = client_config_with(server.certificates.clone(), roots.clone()).expect("TLS");
    let connect = async || {
        let tcp = TcpStream::connect(&server.address).await.expect("connected");
        let name = ServerName::try_from("localhost").expect("a name");
        TlsConnector::from(config.clone()).connect(name, tcp).await
    };
    let mut first = connect().await.expect("trusted");
    // The ticket of a session comes before the first response.
    let request = b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n";
    first.write_all(request).await.expect("sent");
    first.read_u8().await.expect("a response");
    let other = CertificateAuthority::create_next("test-cluster", server.environment.timestamp()).expect("a CA");
    roots.replace(other.certificate_pem()).expect("replaced");
    assert!(connect().await.is_err());
}

#[tokio::test]
async fn clients_follow_a_new_authority() {
    let server = TestServer::start().await;
    let now = server.environment.timestamp();
    let mut rotation = Rotation {
        step: RotationStep::Trust,
        old: server.authority.clone(),
        new: Arc::new(CertificateAuthority::create_next("test-cluster", now).expect("a CA")),
    };
    let new = rotation.new.clone();
    let mut step_to = |step| {
        rotation.step = step;
        let own = if step == RotationStep::Done {
            &rotation.new
        } else {
            &rotation.old
        };
        server.authorities.follow(own, Some(&rotation)).expect("followed");
    };
    let works = async |ca_pem: &str, identity: &Identity| {
        let client = server.client_as(ca_pem, Some(identity.clone()));
        client.discover().await.map(drop)
    };
    let (old_ca, old_admin) = (server.authority.certificate_pem(), server.admin());
    let old_identity = old_admin.connection().config().identity.clone().expect("a certificate");
    let line = "GET /api/v1/namespaces?watch=1";
    let old_watch = Caller::certified(Profile::admin())
        .send(&server, line, &json!({}))
        .await;
    assert_eq!(old_watch.status(), 200);

    step_to(RotationStep::Trust);
    let both = renew(&old_admin).await.expect("renewed");
    assert!(both.ca_pem.starts_with(old_ca) && both.ca_pem.ends_with(new.certificate_pem()));

    step_to(RotationStep::Issue);
    let renewed = renew(&old_admin).await.expect("renewed");
    assert!(renewed.identity.cert_pem.ends_with(new.certificate_pem()));
    works(old_ca, &renewed.identity)
        .await
        .expect("the server's certificate is still the old one");
    let token = make_token(&server, JoinRole::Node).await;
    let joined = join(params(&server, token.clone(), "n1")).await.expect("joined");
    assert_eq!(joined.ca_pem, renewed.ca_pem);

    step_to(RotationStep::Present);
    let own = issue(&new, &server.environment, &Profile::server("s1", 1, []));
    server
        .certificates
        .replace(&own.certificate_pem, &own.key_pem)
        .expect("replaced");
    works(&renewed.ca_pem, &old_identity).await.expect("both are trusted");
    works(old_ca, &old_identity)
        .await
        .expect_err("this client does not know the new authority");
    join(params(&server, token, "n2"))
        .await
        .expect_err("the token names the old authority");
    let token = {
        let client = server.client_as(&renewed.ca_pem, Some(renewed.identity.clone()));
        let (mut cluster, _) = client.cluster().await.expect("connected");
        let request = trireme_proto::v1::CreateTokenRequest {
            role: JoinRole::Node as i32,
            ..Default::default()
        };
        let made = cluster.create_token(request).await.expect("made").into_inner();
        made.token.parse().expect("a token")
    };
    join(params(&server, token, "n2")).await.expect("joined");

    let mut watch = old_watch.into_body();
    old_admin.discover().await.expect("open connections go on");

    step_to(RotationStep::Done);
    works(new.certificate_pem(), &renewed.identity)
        .await
        .expect("only the new one is left");
    works(new.certificate_pem(), &old_identity)
        .await
        .expect_err("the old one is not trusted any more");
    let ended = async { while let Some(Ok(_)) = watch.frame().await {} };
    tokio::time::timeout(PATIENCE, ended).await.expect("open requests end");
    let refused = async { while old_admin.discover().await.is_ok() {} };
    tokio::time::timeout(PATIENCE, refused)
        .await
        .expect("open connections end");
}

#[tokio::test]
async fn a_withheld_request_ends_with_its_authority() {
    let server = TestServer::start().await;
    let mut stream = access::connect(&server, Some(&Profile::admin())).await;
    let head = "POST /api/v1/namespaces HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\n\
                content-type: application/json\r\ncontent-length: 2\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("sent");
    expect_head(&mut stream, "the head", 100).await;
    let new = CertificateAuthority::create_next("test-cluster", server.environment.timestamp()).expect("a CA");
    let rotation = Rotation {
        step: RotationStep::Done,
        old: server.authority.clone(),
        new: Arc::new(new),
    };
    server
        .authorities
        .follow(&rotation.new, Some(&rotation))
        .expect("followed");
    // The connection can be closed already.
    let _ = stream.write_all(b"{}").await;
    stream.read_u8().await.expect_err("no response");
}
