//! Measures the streams into pods: commands, logs, forwarded connections and copied files.

use std::{path::Path, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::Child,
    time::Instant,
};
use trireme_tests::harness::{PATIENCE, text};

use super::{Bench, IMAGE, NODE, NodeOptions, manifest, median, millis, tell};
use crate::report::{Figure, percentile};

/// Time that a command may take longer than by a plain call to containerd.
const COMMAND_MARGIN: Duration = Duration::from_millis(50);
/// Most time from a line's output until a client that follows the log has it, in milliseconds.
const LOG_DELAY_MAX_MS: u64 = 50;
/// Longest wait for the agent that is no pause.
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Image with the program `tar`.
const TOOLS: &str = "trireme.local/bench-tools:1";
const TOOLS_RECIPE: &str = "FROM debian-packages tar coreutils\n";
/// Time for the largest transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(600);
const COMMAND: [&str; 3] = ["/hello", "exit", "0"];

pub(super) async fn measure(bench: &Bench<'_>, options: &NodeOptions) -> Result<Vec<Figure>> {
    let server = bench
        .ready_pod(&manifest("server", "server", IMAGE, &["serve"]))
        .await?;
    tell(&format!("running {} commands", options.commands));
    let id = text(&server, "/status/containerStatuses/0/containerID");
    let id = id.strip_prefix("containerd://").context("the container has an id")?;
    let mut figures = vec![commands(bench, id, options.commands).await?];
    tell(&format!("following {} lines of a log", options.commands));
    let address = format!("{}:8080", text(&server, "/status/podIP"));
    figures.push(log_delay(bench, &address, options.commands).await?);
    tell(&format!("sending {} MiB through port-forward", options.sent_mib));
    let sent = undisturbed(bench, forwarded(bench, options.sent_mib)).await?;
    figures.extend(of_transfer("port-forward", options.sent_mib, &sent));
    tell(&format!("copying {} MiB into a pod and back", options.sent_mib));
    prepare_tools(bench).await?;
    // Without holes, so that as much is sent as is read. Writing it blocks this task, so it must not count as a wait for the agent.
    let file = bench.cluster.data_dir().join("there");
    std::fs::write(&file, vec![1; options.sent_mib << 20])?;
    let sent = undisturbed(bench, copied(bench, &file)).await?;
    figures.extend(of_transfer("cp into a pod and back", 2 * options.sent_mib, &sent));
    Ok(figures)
}

async fn commands(bench: &Bench<'_>, container_id: &str, count: usize) -> Result<Figure> {
    let (mut ours, mut plain) = (Vec::new(), Vec::new());
    for _ in 0..count {
        plain.push(bench.containerd.exec(container_id, &COMMAND).await?);
        let began = Instant::now();
        bench
            .cluster
            .ok(&[&["exec", "server", "--"], &COMMAND[..]].concat())
            .await?;
        ours.push(began.elapsed());
    }
    let (ours, plain) = (median(ours), median(plain));
    Ok(Figure {
        name: format!(
            "`trireme exec` of a small command, median of {count} [containerd alone {}]",
            millis(plain)
        ),
        value: millis(ours),
        target: format!("at most {}", millis(plain + COMMAND_MARGIN)),
        reached: Some(ours <= plain + COMMAND_MARGIN),
    })
}

/// Requests a page. Returns the size of the response in bytes.
async fn request(address: &str, path: &str) -> Result<usize> {
    let mut stream = TcpStream::connect(address).await?;
    let head = format!("GET {path} HTTP/1.1\r\nHost: pod\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await?;
    let (mut buffer, mut size) = (vec![0; 1 << 16], 0);
    loop {
        match stream.read(&mut buffer).await? {
            0 => return Ok(size),
            count => size += count,
        }
    }
}

/// The server in the pod writes a line for each request.
async fn log_delay(bench: &Bench<'_>, address: &str, count: usize) -> Result<Figure> {
    let mut follow = bench.cluster.command();
    follow.args(["logs", "-f", "server"]).stdout(Stdio::piped());
    let mut follow = follow.spawn()?;
    let mut lines = BufReader::new(follow.stdout.take().context("standard output was asked for")?).lines();
    let mut delays = Vec::new();
    for number in 0..=count {
        let path = format!("/line-{number}");
        request(address, &path).await?;
        let written = Instant::now();
        let arrival = async {
            while let Some(line) = lines.next_line().await? {
                if line.contains(&path) {
                    return Ok(written.elapsed());
                }
            }
            anyhow::bail!("the log ended")
        };
        let delay = tokio::time::timeout(PATIENCE, arrival).await??;
        // The first one also waits for the client to connect.
        if number > 0 {
            delays.push(delay);
        }
    }
    delays.sort();
    let name = format!(
        "`logs -f`: delay of a line, p99 of {count} (p50 {:.1} ms)",
        percentile(&delays, 50).as_secs_f64() * 1e3
    );
    Ok(Figure::millis(name, percentile(&delays, 99), LOG_DELAY_MAX_MS))
}

/// Result of a transfer.
struct Sent {
    took: Duration,
    /// Longest wait for an answer of the agent meanwhile.
    longest_wait: Duration,
}

/// Measures a transfer, and how long the agent lets others wait during it.
async fn undisturbed(bench: &Bench<'_>, transfer: impl Future<Output = Result<()>>) -> Result<Sent> {
    let mut longest_wait = Duration::ZERO;
    let began = Instant::now();
    tokio::select! {
        outcome = transfer => outcome?,
        failed = keep_asking(bench, &mut longest_wait) => failed?,
    }
    Ok(Sent {
        took: began.elapsed(),
        longest_wait,
    })
}

/// Asks the agent for its health again and again.
async fn keep_asking(bench: &Bench<'_>, longest_wait: &mut Duration) -> Result<()> {
    let path = format!("/api/v1/nodes/{NODE}/proxy/healthz");
    loop {
        let asked = Instant::now();
        bench.cluster.ok(&["get", "--raw", &path]).await?;
        *longest_wait = asked.elapsed().max(*longest_wait);
    }
}

fn of_transfer(name: &str, mebibytes: usize, sent: &Sent) -> [Figure; 2] {
    let rate = mebibytes as f64 / sent.took.as_secs_f64();
    [
        Figure::plain(format!("{mebibytes} MiB through `{name}`"), format!("{rate:.0} MiB/s")),
        Figure::at_most(
            "longest wait for an answer of the agent during this",
            sent.longest_wait,
            PAUSE_MIN,
        ),
    ]
}

/// Receives data from the pod through a forwarded port.
async fn forwarded(bench: &Bench<'_>, mebibytes: usize) -> Result<()> {
    let mut command = bench.cluster.command();
    command.args(["port-forward", "server", ":8080"]).stdout(Stdio::piped());
    let mut forward: Child = command.spawn()?;
    let mut lines = BufReader::new(forward.stdout.take().context("standard output was asked for")?).lines();
    let first = tokio::time::timeout(PATIENCE, lines.next_line()).await??;
    let first = first.context("port-forward ended")?;
    let address = first
        .strip_prefix("Forwarding from ")
        .and_then(|rest| rest.split(" -> ").next());
    let path = format!("/zeros/{mebibytes}");
    let received = request(address.with_context(|| first.clone())?, &path);
    let size = tokio::time::timeout(TRANSFER_TIMEOUT, received).await??;
    ensure!(size > mebibytes << 20, "only {size} bytes arrived");
    forward.kill().await?;
    Ok(())
}

/// Starts a pod with the program `tar`, which `cp` needs.
async fn prepare_tools(bench: &Bench<'_>) -> Result<()> {
    let directory = bench.cluster.data_dir().join("tools");
    std::fs::create_dir_all(&directory)?;
    std::fs::write(directory.join("Containerfile"), TOOLS_RECIPE)?;
    let place = directory.display().to_string();
    let build = bench
        .cluster
        .ok(&["image", "build", &place, "--tag", TOOLS, "--quiet"])
        .await;
    build.context("making an image from Debian's packages")?;
    let mut pod = manifest("tools", "tools", TOOLS, &[]);
    pod["spec"]["containers"][0]["command"] = json!(["sleep", "3600"]);
    bench.ready_pod(&pod).await.map(drop)
}

async fn copied(bench: &Bench<'_>, there: &Path) -> Result<()> {
    let back = there.with_file_name("back");
    let place = |path: &Path| path.display().to_string();
    bench.cluster.ok(&["cp", &place(there), "tools:/copy"]).await?;
    bench.cluster.ok(&["cp", "tools:/copy", &place(&back)]).await?;
    let size = std::fs::metadata(&back)?.len();
    ensure!(size == std::fs::metadata(there)?.len(), "only {size} bytes came back");
    Ok(())
}
