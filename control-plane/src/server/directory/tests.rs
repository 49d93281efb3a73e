//! Tests a server's directory over restarts with other flags, and over years.

use std::{net::Ipv4Addr, sync::atomic::Ordering};

use trireme_base::environment::testing::manual;
use trireme_pki::{Authorities, certificate_expiry, renewal_due};
use trireme_store::Timings;

use super::*;
use crate::server::admin_access::{AdminAccess, new_admin_kubeconfig};

const DAY_SECONDS: i64 = 86_400;

fn config(directory: &Path, host: &str, alt_names: &[&str]) -> ServerConfig {
    ServerConfig {
        name: "s1".to_owned(),
        data_dir: directory.join("data"),
        start: Start::ClusterInit,
        listen: (Ipv4Addr::LOCALHOST, 6443).into(),
        peer_listen: (Ipv4Addr::LOCALHOST, 6444).into(),
        etcd_listen: None,
        advertise_host: host.to_owned(),
        subject_alt_names: alt_names.iter().map(|name| (*name).to_owned()).collect(),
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
    }
}

/// Returns those of a few DNS names that are in a certificate.
fn names_in(certificate_pem: &str) -> Vec<&'static str> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate_pem.as_bytes()).expect("PEM");
    let certificate = pem.parse_x509().expect("a certificate");
    let names = certificate
        .subject_alternative_name()
        .expect("extension")
        .expect("present");
    let has = |wanted: &&&str| {
        let mut names = names.value.general_names.iter();
        names.any(|name| matches!(name, x509_parser::prelude::GeneralName::DNSName(name) if *name == **wanted))
    };
    ["s1", "host-1", "host-2", "lb.example", "other.example"]
        .iter()
        .filter(has)
        .copied()
        .collect()
}

#[tokio::test]
async fn a_certificate_has_the_names_of_the_flags() {
    let directory = tempfile::tempdir().expect("directory");
    let (_, environment) = manual();
    for (host, alt_names, expected) in [
        ("host-1", &["lb.example"][..], &["s1", "host-1", "lb.example"][..]),
        ("host-1", &[], &["s1", "host-1", "lb.example"]),
        ("host-1", &["other.example"], &["s1", "host-1", "other.example"]),
        ("host-2", &[], &["s1", "host-2", "other.example"]),
    ] {
        let config = config(directory.path(), host, alt_names);
        let server_dir = ServerDirectory::open_or_found(&config, 6443, &environment)
            .await
            .expect("opened");
        assert_eq!(names_in(&server_dir.certificate_pem), expected, "{host} {alt_names:?}");
        let renewed = server_dir
            .authority
            .issue_with_key(&server_dir.identity.profile(), [1; 16], environment.timestamp())
            .expect("issued");
        assert_eq!(
            names_in(&renewed.certificate_pem),
            expected,
            "renewed: {host} {alt_names:?}"
        );
        let stored = ServerDirectory::open(&config.data_dir).expect("opened");
        assert_eq!(stored.certificate_pem, server_dir.certificate_pem);
        assert_eq!(stored.identity, server_dir.identity);
    }
    let config = config(directory.path(), "host-2", &["other.example"]);
    let before = ServerDirectory::open(&config.data_dir).expect("opened").certificate_pem;
    let after = ServerDirectory::open_or_found(&config, 6443, &environment)
        .await
        .expect("opened");
    assert_eq!(after.certificate_pem, before, "the same flags change nothing");
}

#[tokio::test]
async fn a_server_starts_after_half_a_renewal() {
    let directory = tempfile::tempdir().expect("directory");
    let (_, environment) = manual();
    let config = config(directory.path(), "host-1", &["lb.example"]);
    let start = || ServerDirectory::open_or_found(&config, 6443, &environment);
    let founded = start().await.expect("founded");
    let new_key = rcgen::KeyPair::generate().expect("a key").serialize_pem();
    std::fs::write(founded.pki_dir().join(KEY_FILE), &new_key).expect("written");
    assert!(CertificateSource::new(&founded.certificate_pem, &new_key).is_err());

    let restarted = start().await.expect("restarted");
    let stored = ServerDirectory::open(&config.data_dir).expect("opened");
    for server_dir in [restarted, stored] {
        CertificateSource::new(&server_dir.certificate_pem, &server_dir.key_pem).expect("a pair");
        assert_eq!(names_in(&server_dir.certificate_pem), ["s1", "host-1", "lb.example"]);
    }
}

#[tokio::test]
async fn an_admins_certificate_is_renewed_long_before_it_ends() {
    let directory = tempfile::tempdir().expect("directory");
    let (clock, environment) = manual();
    let config = config(directory.path(), "host-1", &[]);
    let server_dir = ServerDirectory::open_or_found(&config, 6443, &environment)
        .await
        .expect("founded");
    let authorities = Authorities::new(&server_dir.authority, None).expect("authorities");
    let access = AdminAccess::new(&server_dir, authorities, environment.clone());
    let servers = ["a:1".to_owned(), "b:1".to_owned()];
    access.set_servers(&servers).expect("written");
    let read = || {
        let kubeconfig = Kubeconfig::read(&server_dir.kubeconfig_path()).expect("there");
        kubeconfig
            .access(None, &server_dir.directory)
            .expect("an admin's")
            .config
    };
    let first = read().identity.expect("a certificate").cert_pem;
    for (days, renewed) in [(200, false), (250, true), (251, false)] {
        let now = trireme_base::environment::testing::START_SECONDS + days * DAY_SECONDS;
        clock.0.store(now, Ordering::SeqCst);
        assert_eq!(access.renew_if_due().expect("no failure"), renewed, "day {days}");
    }
    let config = read();
    let second = config.identity.expect("a certificate").cert_pem;
    assert_eq!(config.endpoints, servers);
    let end = |pem: &str| certificate_expiry(pem).expect("dates").1;
    assert!(end(&second) > end(&first));
    assert!(!renewal_due(&second, &server_dir.authority, environment.timestamp()).expect("dates"));

    let made = new_admin_kubeconfig(&server_dir.directory).expect("made");
    let made = made.access(None, &server_dir.directory).expect("an admin's").config;
    assert_eq!(made.endpoints, servers);
    assert_ne!(made.identity.expect("a certificate").cert_pem, second);
    std::fs::remove_file(server_dir.kubeconfig_path()).expect("removed");
    assert!(!access.renew_if_due().expect("no failure"), "it stays away");
}

#[tokio::test]
async fn a_second_server_changes_nothing_in_the_directory() {
    let directory = tempfile::tempdir().expect("directory");
    let (_, environment) = manual();
    let config = config(directory.path(), "host-1", &[]);
    let contents = || {
        let names = [IDENTITY_FILE, "admin.kubeconfig", "pki/server.crt", "pki/server.key"];
        names.map(|name| std::fs::read(config.data_dir.join(name)).expect("read"))
    };
    let first = ServerDirectory::take(&config, 6443, &environment)
        .await
        .expect("founded");
    let before = contents();
    let second = ServerDirectory::take(&config, 7443, &environment).await;
    assert!(matches!(second, Err(ServerDirectoryError::InUse { .. })));
    assert_eq!(contents(), before);

    drop(first);
    let (moved, _lock) = ServerDirectory::take(&config, 7443, &environment)
        .await
        .expect("opened");
    assert_eq!(moved.identity.api_address, "host-1:7443");
}

#[tokio::test]
async fn a_server_restarts_with_its_token_of_a_former_authority() {
    let directory = tempfile::tempdir().expect("directory");
    let (_, environment) = manual();
    let with_token = |authority: &[u8]| ServerConfig {
        start: Start::Join {
            servers: Vec::new(),
            token: Token {
                ca_digest: CaDigest::of_der(authority),
                role: TokenRole::Server,
                id: "id".to_owned(),
                secret: "secret".to_owned(),
            },
            replaces: String::new(),
        },
        ..config(directory.path(), "host-1", &[])
    };
    let joined = with_token(b"former");
    // The new directory has another authority than the token, as after a rotation.
    ServerDirectory::found(&joined, &Addresses::of(&joined, 6443), &environment).expect("founded");
    let restarted = ServerDirectory::open_or_found(&joined, 6443, &environment).await;
    assert!(restarted.is_ok());
    let foreign = ServerDirectory::open_or_found(&with_token(b"foreign"), 6443, &environment).await;
    assert!(matches!(foreign, Err(ServerDirectoryError::OtherCluster { .. })));
}

#[tokio::test]
async fn a_server_does_not_start_without_the_replica_that_it_had() {
    let directory = tempfile::tempdir().expect("directory");
    let ((_, environment), config) = (manual(), config(directory.path(), "host-1", &[]));
    let open = || ServerDirectory::open_or_found(&config, 6443, &environment);
    open().await.expect("founded");
    let mut server_dir = open().await.expect("the first start may have ended before the store's");
    server_dir.note_replica().expect("saved");
    // The mount point of a missing disk.
    std::fs::create_dir(server_dir.store_dir()).expect("made");
    assert!(matches!(open().await, Err(ServerDirectoryError::LostReplica { .. })));
}
