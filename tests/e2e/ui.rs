//! Tests the port of `trireme ui` without a browser. `tests/page/` has the tests with one.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use trireme_tests::harness::{Cluster, PATIENCE};

use super::damage::servers_only;

const SIGN_IN: &str = "POST /ui/local/session";
const READ: &str = "GET /api/v1/namespaces";

#[tokio::test]
async fn the_pages_port_serves_only_its_session() -> Result<()> {
    let cluster = Cluster::start(servers_only(1)).await?;
    cluster.with_logs(sign_in_and_out(&cluster).await)
}

async fn sign_in_and_out(cluster: &Cluster) -> Result<()> {
    let mut command = cluster.command();
    let mut ui = command.args(["ui", "--no-browser"]).stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(ui.stdout.take().context("standard output was asked for")?).lines();
    let first = timeout(PATIENCE, lines.next_line()).await??.context("ui ended")?;
    let link = first.strip_prefix("The page is at http://");
    let (address, code) = link
        .and_then(|link| link.split_once("/ui/#code="))
        .with_context(|| first.clone())?;

    ask(address, READ, address, "", 401).await?;
    ask(address, READ, address, code, 401).await?;
    ask(address, SIGN_IN, "evil.example", code, 403).await?;
    let signed_in = ask(address, SIGN_IN, address, code, 200).await?;
    let secret = signed_in.rsplit('"').nth(1).with_context(|| signed_in.clone())?;
    ask(address, SIGN_IN, address, code, 401).await?;

    let namespaces = ask(address, READ, address, secret, 200).await?;
    ensure!(namespaces.contains("NamespaceList"), "{namespaces}");
    ask(address, READ, "evil.example", secret, 403).await?;
    ask(address, "DELETE /ui/local/session", address, secret, 200).await?;
    ask(address, READ, address, secret, 401).await?;
    Ok(ui.kill().await?)
}

/// Sends a request, and returns the whole response. It must have the status `expected`.
async fn ask(address: &str, request: &str, host: &str, secret: &str, expected: u16) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("{request} HTTP/1.1\r\nhost: {host}\r\nx-trireme-page: {secret}\r\nconnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let mut response = String::new();
    timeout(PATIENCE, stream.read_to_string(&mut response)).await??;
    ensure!(
        response.starts_with(&format!("HTTP/1.1 {expected} ")),
        "{request} for {host}: {response}"
    );
    Ok(response)
}
