//! Tests of commands and forwarded ports, for which the crate speaks WebSocket.

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, api::AttachParams};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Port on which the example's image serves.
const PORT: u16 = 8080;

/// Reaches into a pod of the example's image that serves.
pub(super) async fn reach(pods: &Api<Pod>, name: &str) -> Result<()> {
    let with_input = AttachParams::default().stdin(true).stderr(false);
    let mut echo = pods.exec(name, ["/hello", "cat", "/dev/stdin"], &with_input).await?;
    let mut input = echo.stdin().context("standard input was asked for")?;
    input.write_all(b"there and back").await?;
    input.shutdown().await?;
    let mut text = String::new();
    let mut output = echo.stdout().context("standard output was asked for")?;
    output.read_to_string(&mut text).await?;
    ensure!(text == "there and back", "{text:?}");

    let mut failing = pods
        .exec(name, ["/hello", "exit", "3"], &AttachParams::default())
        .await?;
    let status = failing.take_status().context("the status is taken once")?.await;
    let reason = status.and_then(|status| status.reason);
    ensure!(reason.as_deref() == Some("NonZeroExitCode"), "{reason:?}");

    let mut forward = pods.portforward(name, &[PORT]).await?;
    let mut stream = forward.take_stream(PORT).context("the port was asked for")?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").await?;
    let mut answer = [0; 12];
    stream.read_exact(&mut answer).await?;
    ensure!(&answer == b"HTTP/1.1 200", "{answer:?}");
    Ok(())
}
