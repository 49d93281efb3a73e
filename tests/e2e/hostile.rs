//! Tests of hostile clients. A client gets a clear refusal or is disconnected, the server's memory stays limited, and
//! another client is served all the time.

mod bodies;
mod frames;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use trireme_client::Api;
use trireme_pki::{CertificateSource, client_config};
use trireme_proto::api::core::v1::ConfigMap;
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, etcd::Usage, wait_until};

use self::frames::{ENHANCE_YOUR_CALM, Http2};

/// Maximum growth of the server's memory during an attack, in bytes. Includes what the allocator keeps after the
/// largest requests.
const GROWTH_BYTES: u64 = 384 << 20;
/// Number of stalled connections of each type.
const SLOW_CONNECTIONS: usize = 50;
/// Number of streams in a flood. Far above any limit.
const STREAMS: u32 = 20_000;
/// Number of opened and reset streams in one TLS record, which the server reads at once. More than it allows to wait.
const STREAMS_A_RECORD: u32 = 580;
/// Time for which a client tries to write if the server does not read.
const WRITING: Duration = Duration::from_secs(5);

/// Address and credentials of the server.
struct ServerAccess {
    address: String,
    tls: TlsConnector,
    process: u32,
}

impl ServerAccess {
    fn of(cluster: &Cluster) -> Result<Self> {
        let config = cluster.client_config()?;
        let identity = config.identity.context("an admin has an identity")?;
        let source = CertificateSource::new(&identity.cert_pem, &identity.key_pem)?;
        Ok(Self {
            address: config.endpoints.first().context("a server")?.clone(),
            tls: TlsConnector::from(client_config(source, &config.ca_pem)?),
            process: u32::try_from(cluster.process_id("server-1")?)?,
        })
    }

    async fn tcp(&self) -> Result<TcpStream> {
        Ok(TcpStream::connect(&self.address).await?)
    }

    async fn connect(&self) -> Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from("localhost")?;
        Ok(self.tls.connect(name, self.tcp().await?).await?)
    }

    fn resident_bytes(&self) -> Result<u64> {
        Ok(Usage::of(self.process).context("the server runs")?.rss_bytes)
    }
}

/// Another client, which must not be affected.
struct Neighbour {
    stop: Arc<AtomicBool>,
    rounds: JoinHandle<Result<usize>>,
}

impl Neighbour {
    async fn begin(cluster: &Cluster) -> Result<Self> {
        let api: Api<ConfigMap> = Api::namespaced(&cluster.client()?, "default");
        let mut mine = ConfigMap::default();
        mine.metadata.get_or_insert_default().name = "neighbour".to_owned();
        let mut mine = api.create(&mine).await?;
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let rounds = trireme_task::spawn(async move {
            let mut rounds = 0;
            while !stopped.load(Ordering::Relaxed) {
                rounds += 1;
                mine.data.insert("round".to_owned(), rounds.to_string());
                mine = api.update(&mine).await.context("a neighbour's write")?;
                let read = api.get("neighbour").await.context("a neighbour's read")?;
                ensure!(
                    read.data == mine.data,
                    "another client read something different from what it wrote"
                );
            }
            Ok(rounds)
        });
        Ok(Self { stop, rounds })
    }

    /// Stops it. It must have completed at least one round.
    async fn end(self) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let rounds = tokio::time::timeout(PATIENCE, self.rounds)
            .await
            .context("another client got no response")???;
        ensure!(rounds > 0, "another client was never served");
        Ok(())
    }
}

/// Runs an attack on a server beside another client. Checks that the client is served and that the server's memory
/// stays limited.
async fn attacked<F>(attack: impl FnOnce(Arc<ServerAccess>) -> F) -> Result<()>
where
    F: Future<Output = Result<()>>,
{
    let options = ClusterOptions {
        servers: 1,
        agents: 0,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::start(options).await?;
    let check = async {
        let access = Arc::new(ServerAccess::of(&cluster)?);
        let neighbour = Neighbour::begin(&cluster).await?;
        let before = access.resident_bytes()?;
        attack(access.clone()).await?;
        neighbour.end().await?;
        let after = access.resident_bytes()?;
        let growth = after.saturating_sub(before);
        ensure!(
            growth < GROWTH_BYTES,
            "the server has grown by {growth} bytes, from {before}"
        );
        Ok(())
    };
    let outcome = check.await;
    cluster.with_logs(outcome)
}

#[tokio::test]
async fn hostile_bodies_are_refused_with_a_status() -> Result<()> {
    attacked(|access| async move {
        bodies::prepare(&access).await?;
        for case in bodies::cases() {
            let name = case.name;
            bodies::refused(&access, case).await.with_context(|| name.to_owned())?;
        }
        // Many concurrent requests stay within the limit too.
        let at_once = bodies::cases().into_iter().chain(bodies::cases());
        try_join_all(at_once.map(|case| bodies::refused(&access, case))).await?;
        Ok(())
    })
    .await
}

/// CVE-2023-44487 and similar: streams that are opened and reset, by the client, or by the server after an error.
#[tokio::test]
async fn streams_that_are_reset_end_the_connection() -> Result<()> {
    attacked(|access| async move {
        for flood in [Http2::request_and_reset, Http2::request_in_error] {
            let mut http2 = Http2::begin(access.connect().await?).await?;
            for index in 0..STREAMS {
                flood(&mut http2, 2 * index + 1);
                if index % STREAMS_A_RECORD == 0 && http2.send().await.is_err() {
                    break;
                }
            }
            is_cut_off(http2).await?;
        }
        Ok(())
    })
    .await
}

/// CVE-2024-27316 and similar: endless headers, with and without content.
#[tokio::test]
async fn headers_without_an_end_end_the_connection() -> Result<()> {
    attacked(|access| async move {
        for fill in [0, 1, 16_000] {
            let mut http2 = Http2::begin(access.connect().await?).await?;
            http2.unfinished_request(1);
            for _ in 0..STREAMS {
                http2.continuation(1, fill);
                if http2.queued() > 1 << 20 && http2.send().await.is_err() {
                    break;
                }
            }
            is_cut_off(http2).await?;
        }
        Ok(())
    })
    .await
}

/// CVE-2019-9512, CVE-2019-9515 and similar: frames that need a response, from a client that does not read.
#[tokio::test]
async fn questions_whose_answers_are_not_taken_fill_no_memory() -> Result<()> {
    attacked(|access| async move {
        for question in [Http2::ping, Http2::settings, Http2::priority] {
            let mut http2 = Http2::begin(access.connect().await?).await?;
            for _ in 0..STREAMS * 10 {
                question(&mut http2);
            }
            // The server may accept everything, or stop reading. In both cases its memory stays limited.
            let _ = tokio::time::timeout(WRITING, http2.send()).await;
        }
        Ok(())
    })
    .await
}

/// Slow clients ("slowloris") are disconnected, and delay no other client.
#[tokio::test]
async fn slow_clients_are_let_go() -> Result<()> {
    attacked(|access| async move {
        let body =
            b"POST /api/v1/namespaces/default/configmaps HTTP/1.1\r\nhost: localhost\r\ncontent-length: 100\r\n\r\n{";
        let mut slow: Vec<JoinHandle<Result<Vec<u8>>>> = Vec::new();
        // The timeouts of such clients are too long for a test, so only check that other clients are served.
        let mut held = Vec::new();
        for _ in 0..SLOW_CONNECTIONS {
            for begun in [&b""[..], b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"] {
                let mut stream = access.tcp().await?;
                stream.write_all(begun).await?;
                slow.push(trireme_task::spawn(async move { rest_of(&mut stream).await }));
            }
            let mut stream = access.connect().await?;
            stream.write_all(body).await?;
            held.push(stream);
            for begun in [
                &b"GET /version HTTP/1.1\r\nhost: localhost\r\nx-slow: "[..],
                b"PRI * HT",
            ] {
                let mut stream = access.connect().await?;
                stream.write_all(begun).await?;
                slow.push(trireme_task::spawn(async move { rest_of(&mut stream).await }));
            }
            let mut http2 = Http2::begin(access.connect().await?).await?;
            http2.unfinished_request(1);
            http2.send().await?;
            slow.push(trireme_task::spawn(
                async move { http2.closed().await.map(|_| Vec::new()) },
            ));
        }
        for connection in slow {
            let said = connection.await?.context("a slow connection stays open")?;
            let said = String::from_utf8_lossy(&said).into_owned();
            ensure!(said.is_empty() || said.starts_with("HTTP/1.1 408 "), "{said}");
        }
        ensure!(held.len() == SLOW_CONNECTIONS);
        Ok(())
    })
    .await
}

/// Reads until the peer closes or resets the connection.
async fn rest_of(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> Result<Vec<u8>> {
    let mut rest = Vec::new();
    let _ = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut rest)).await?;
    Ok(rest)
}

/// Checks that the server closed the connection, with the error ENHANCE_YOUR_CALM if it sent one.
async fn is_cut_off(http2: Http2) -> Result<()> {
    let why = http2.closed().await?;
    ensure!(
        why.is_none_or(|code| code == ENHANCE_YOUR_CALM),
        "the connection ended with {why:?}"
    );
    Ok(())
}

/// The port still accepts connections afterwards.
#[tokio::test]
async fn more_connections_than_anybody_needs_keep_nobody_out() -> Result<()> {
    attacked(|access| async move {
        let idle = try_join_all((0..SLOW_CONNECTIONS * 10).map(|_| access.connect())).await?;
        wait_until("another connection to be accepted", PATIENCE, || async {
            let (code, _) = bodies::ask(&access, "GET", "/version", "", b"").await?;
            Ok(code == 200)
        })
        .await?;
        drop(idle);
        Ok(())
    })
    .await
}
