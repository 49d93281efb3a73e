//! `version` command: shows the versions of this program and of the servers.

use anyhow::Result;
use clap::Args;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use trireme_cli_runtime::http::{Method, request};
use trireme_cli_runtime::output::{OutputArgs, show};
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_proto::release::{KUBERNETES_MINOR, kubernetes_version};

/// Flags of `version`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme version
  trireme version --client -o json")]
pub struct VersionArgs {
    /// Show only this program's version; contacts no server
    #[arg(long)]
    client: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints what is known, and fails if no server responds.
pub async fn run(args: VersionArgs, connect: &ConnectArgs) -> Result<()> {
    let mut versions = json!({"clientVersion": client()});
    let server = if args.client { None } else { Some(ask(connect).await) };
    if let Some(Ok(server)) = &server {
        versions["serverVersion"] = server.clone();
    }
    show(&args.output.format(), || versions.clone(), || text(&versions))?;
    match server {
        Some(Err(error)) => Err(error),
        _ => Ok(()),
    }
}

/// Returns this program's version in the form of Kubernetes.
fn client() -> Value {
    json!({
        "major": "1",
        "minor": KUBERNETES_MINOR,
        "gitVersion": kubernetes_version(env!("CARGO_PKG_VERSION")),
        "platform": format!("{}/{}", std::env::consts::OS, std::env::consts::ARCH),
    })
}

fn text(versions: &Value) -> String {
    let sides = [("Client", "clientVersion"), ("Server", "serverVersion")];
    let line =
        |(side, field): (&str, &str)| Some(format!("{side} Version: {}\n", versions[field]["gitVersion"].as_str()?));
    sides.into_iter().filter_map(line).collect()
}

async fn ask(connect: &ConnectArgs) -> Result<Value> {
    let session = Session::open(connect)?;
    let response = request(&session, Method::GET, "/version", "").await?;
    let content = response.into_body().collect().await?.to_bytes();
    Ok(serde_json::from_slice(&content)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_look_as_in_kubectl() {
        let versions = json!({"clientVersion": client(), "serverVersion": {"gitVersion": "v1.36.0"}});
        let text = text(&versions);
        assert!(text.starts_with("Client Version: v1.36.0+trireme-"), "{text}");
        assert!(text.ends_with("\nServer Version: v1.36.0\n"), "{text}");
    }
}
