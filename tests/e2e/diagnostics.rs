//! Traces and CPU profiles of a real server.

use anyhow::{Context, Result, ensure};
use prost::Message;
use serde_json::Value;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
    time::timeout,
};
use trireme_proto::{
    api::{core::v1::ConfigMap, meta::v1::ObjectMeta},
    v1::{CreateRequest, ResourceRef},
};
use trireme_tests::harness::{Cluster, ClusterOptions, PATIENCE, poll_until, text};

use crate::e2e::damage::servers_only;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const CALLER: &str = "b7ad6b7169203331";

#[tokio::test]
async fn a_server_exports_traces_and_takes_profiles() -> Result<()> {
    let collector = TcpListener::bind("127.0.0.1:0").await?;
    let environment = [
        ("TRIREME_OTLP_ENDPOINT", format!("http://{}", collector.local_addr()?)),
        ("TRIREME_TRACES_PER_MILLION", "0".to_owned()),
    ];
    let cluster = Cluster::start(ClusterOptions {
        environment: environment.map(|(name, value)| (name.to_owned(), value)).to_vec(),
        ..servers_only(1)
    })
    .await?;
    let all = async {
        a_write_continues_its_callers_trace(&cluster, &collector).await?;
        a_profile_names_functions(&cluster).await
    };
    cluster.with_logs(all.await)
}

async fn a_write_continues_its_callers_trace(cluster: &Cluster, collector: &TcpListener) -> Result<()> {
    cluster.ok(&["create", "namespace", "shop"]).await?;
    let map = ConfigMap {
        metadata: Some(ObjectMeta {
            name: "traced".to_owned(),
            ..ObjectMeta::default()
        }),
        ..ConfigMap::default()
    };
    let mut request = tonic::Request::new(CreateRequest {
        resource: Some(ResourceRef {
            version: "v1".to_owned(),
            resource: "configmaps".to_owned(),
            namespace: "shop".to_owned(),
            ..ResourceRef::default()
        }),
        object: map.encode_to_vec().into(),
        ..CreateRequest::default()
    });
    let parent = format!("00-{TRACE}-{CALLER}-01").parse()?;
    request.metadata_mut().insert("traceparent", parent);
    cluster.client()?.resources().await?.0.create(request).await?;

    let mut spans: Vec<Value> = Vec::new();
    while !spans.iter().any(|span| span["name"] == "commit") {
        let document = timeout(PATIENCE, receive(collector)).await??;
        let received = document.pointer("/resourceSpans/0/scopeSpans/0/spans");
        spans.extend_from_slice(received.and_then(Value::as_array).context("spans")?);
    }
    ensure!(spans.iter().all(|span| span["traceId"] == TRACE), "{spans:#?}");
    let (request, steps) = spans.split_first().context("a span")?;
    ensure!(text(request, "/name") == "create configmaps", "{request:#}");
    ensure!(request["parentSpanId"] == CALLER, "{request:#}");
    let are_inside = steps.iter().all(|step| step["parentSpanId"] == request["spanId"]);
    ensure!(are_inside, "{spans:#?}");
    Ok(())
}

/// Accepts one export, and returns its document.
async fn receive(collector: &TcpListener) -> Result<Value> {
    let mut stream = BufReader::new(collector.accept().await?.0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0, "{head}");
    }
    ensure!(head.starts_with("POST /v1/traces "), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.context("a length")?.parse()?];
    stream.read_exact(&mut body).await?;
    stream
        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")
        .await?;
    Ok(serde_json::from_slice(&body)?)
}

async fn a_profile_names_functions(cluster: &Cluster) -> Result<()> {
    let profile = poll_until("a profile with samples", PATIENCE, || async {
        let path = "/debug/pprof/profile?seconds=2&format=folded";
        let lines = cluster.ok(&["get", "--raw", path]).await?;
        Ok(lines.contains("trireme_apiserver::").then_some(()))
    });
    tokio::select! {
        outcome = profile => outcome,
        outcome = keep_busy(cluster) => outcome,
    }
}

/// Sends requests until one fails. An idle server has no samples.
async fn keep_busy(cluster: &Cluster) -> Result<()> {
    let client = cluster.client()?;
    loop {
        client.discover().await?;
    }
}
