//! Reads candidates from the cluster and the kubeconfig file. A read that times out gives no candidates.

use anyhow::Result;
use trireme_cli_runtime::resolve::{Discovery, reference};
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::{ConnectArgs, Session};
use trireme_cli_runtime::{limits, pods};
use trireme_kubectl::config;
use trireme_proto::v1::{ApiResource, View};

use super::{Candidate, Last, Wanted, files};
use crate::words::Line;

/// Returns the possible last words, sorted.
pub(crate) async fn candidates(line: &Line<'_>, last: &Last, connect: &ConnectArgs) -> Vec<Candidate> {
    let connect = connection(line, connect);
    let found = tokio::time::timeout(limits::COMPLETION_TIMEOUT, find(&last.wanted, &last.open, &connect)).await;
    let mut found = match found {
        Ok(Ok(found)) => found,
        _ if matches!(last.wanted, Wanted::Types(_)) => types(&Discovery::built_in(), ""),
        _ => Vec::new(),
    };
    found.retain(|candidate| candidate.value.starts_with(&last.open));
    found.sort();
    found.dedup_by(|one, other| one.value == other.value);
    for candidate in &mut found {
        candidate.value.insert_str(0, &last.fixed);
    }
    found
}

/// Returns the flags for the connection, with those on the line.
fn connection(line: &Line<'_>, own: &ConnectArgs) -> ConnectArgs {
    let value = |id: &str, own: &Option<String>| line.value(id).map(str::to_owned).or_else(|| own.clone());
    ConnectArgs {
        kubeconfig: value("kubeconfig", &own.kubeconfig),
        context: value("context", &own.context),
        namespace: value("namespace", &own.namespace),
        server: line
            .value("server")
            .map_or_else(|| own.server.clone(), |server| vec![server.to_owned()]),
        ..own.clone()
    }
}

/// Returns kinds among which is the named one. Asks the server only for a custom kind that no command has seen yet.
async fn kinds_with(kind: &str, session: &Session) -> Result<Discovery> {
    let known = session.offline_discovery();
    match known.resource(kind) {
        Ok(_) => Ok(known),
        Err(_) => session.discovery().await,
    }
}

fn types(discovery: &Discovery, end: &str) -> Vec<Candidate> {
    let candidate = |resource: &ApiResource| Candidate {
        value: format!("{}{end}", resource.plural),
        help: resource.short_names.join(", "),
    };
    discovery.resources().iter().map(candidate).collect()
}

async fn find(wanted: &Wanted, open: &str, connect: &ConnectArgs) -> Result<Vec<Candidate>> {
    Ok(match wanted {
        Wanted::Nothing => Vec::new(),
        Wanted::Words(words) => words.clone(),
        Wanted::Files => files::files(open),
        Wanted::Kubeconfig(list) => config::names_in(connect, list)?
            .into_iter()
            .map(Candidate::new)
            .collect(),
        Wanted::Types(end) => types(&Session::open(connect)?.cached_discovery().await?, end),
        Wanted::Names(kind, end) => {
            let session = Session::open(connect)?;
            // Of `pods,svc`, any will do.
            let kind = kind.split(',').next().unwrap_or(kind);
            let kinds = kinds_with(kind, &session).await?;
            let all = reference(kinds.resource(kind)?, &session.namespace, "");
            let list = session
                .resources()
                .list_items(&all, &Selection::default(), View::Table)
                .await?;
            let names = list.items.into_iter().map(|item| format!("{}{end}", item.name));
            names.map(Candidate::new).collect()
        }
        Wanted::Containers(pod) => {
            let session = Session::open(connect)?;
            let kind = pod.split_once('/').map_or("pods", |(kind, _)| kind);
            let kinds = kinds_with(kind, &session).await?;
            let pod = pods::find(pod, false, &kinds, &session).await?;
            let lists = ["containers", "initContainers", "ephemeralContainers"];
            let all = lists.iter().flat_map(|list| pod.list(&format!("/spec/{list}")));
            let names = all.filter_map(|container| container["name"].as_str());
            names.map(Candidate::new).collect()
        }
    })
}
