//! `audit` command: shows who did what, from the audit records of all servers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use jiff::Timestamp;
use serde_json::{Value, json};
use tonic::Response;
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::limits::{AUDIT_OVERLAP_US, AUDIT_POLL_PERIOD};
use trireme_cli_runtime::output::table::Table;
use trireme_cli_runtime::output::{OutputArgs, print, show, warn};
use trireme_cli_runtime::resolve::Discovery;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::{duration, signals};
use trireme_client::Link;
use trireme_proto::v1::cluster_client::ClusterClient;
use trireme_proto::v1::{AuditRecord, ReadAuditRequest, ReadAuditResponse};

/// Flags of `audit`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme audit --since 10m
  trireme audit --user ann --verb create,delete
  trireme audit --resource secrets -n shop --since 1d -o json
  trireme audit --refused --follow

Only administrators can read the audit records. Verbs are those of roles, such as get, list, create, update,
patch and delete. With -o json, the records have the format of Kubernetes (audit.k8s.io/v1).")]
pub struct AuditArgs {
    /// Show only requests that this user sent, or that were made as this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Show only these verbs
    #[arg(long, value_delimiter = ',', value_name = "VERB")]
    verb: Vec<String>,
    /// Show only requests for this resource, such as deploy or pods/exec
    #[arg(long, value_name = "TYPE[/SUBRESOURCE]")]
    resource: Option<String>,
    /// Show only requests for objects with this name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Show only requests that were refused
    #[arg(long)]
    refused: bool,
    /// Show the records of this time until now
    #[arg(long, default_value = "1h", value_parser = duration::parse, value_name = "DURATION")]
    since: Duration,
    /// Maximum number of records; the newest are shown
    #[arg(long, default_value_t = 1_000, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Continue with new records
    #[arg(short = 'f', long)]
    follow: bool,
    /// Omit the headings
    #[arg(long)]
    no_headers: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs `trireme audit`.
pub async fn run(args: AuditArgs, session: &Session) -> Result<()> {
    if args.follow && args.output.chosen().is_some() {
        return Err(Failure::usage("--follow supports only the table; omit --output").into());
    }
    let mut request = args.request(session).await?;
    let found = read(&request, session).await?;
    for server in &found.missing_servers {
        warn(format!("server {server} does not answer; its records are missing"));
    }
    if found.truncated {
        warn("there are older records; raise --limit to see them");
    }
    let events = events_of(&found.records);
    if !args.follow {
        let text = || {
            let mut table = new_table();
            for event in last_of_each(&events) {
                table.row(row_of(event));
            }
            table.render(!args.no_headers)
        };
        return show(&args.output.format(), || json!(events), text);
    }
    signals::end_watch()?;
    let mut table = new_table();
    let mut seen = BTreeMap::new();
    let mut records = found.records;
    loop {
        for (record, event) in records.iter().zip(events_of(&records)) {
            if seen.insert(id_of(&event).to_owned(), record.time_us).is_none() {
                let is_first = table.is_empty();
                table.row(row_of(&event));
                let widths = table.widths();
                print(&if is_first {
                    table.render(!args.no_headers)
                } else {
                    table.render_last(&widths)
                })?;
            }
            // Another server may still add records of this time.
            request.since_us = request.since_us.max(record.time_us - AUDIT_OVERLAP_US);
        }
        seen.retain(|_, time_us| *time_us >= request.since_us);
        tokio::time::sleep(AUDIT_POLL_PERIOD).await;
        records = read(&request, session).await?.records;
    }
}

impl AuditArgs {
    async fn request(&self, session: &Session) -> Result<ReadAuditRequest> {
        let resource = match &self.resource {
            Some(resource) => full_name(resource, &session.discovery().await?),
            None => String::new(),
        };
        let since = i64::try_from(self.since.as_micros()).unwrap_or(i64::MAX);
        let namespace = Some(&session.namespace).filter(|_| session.namespace_is_explicit);
        Ok(ReadAuditRequest {
            user: self.user.clone().unwrap_or_default(),
            verbs: self.verb.clone(),
            resource,
            namespace: namespace.cloned().unwrap_or_default(),
            name: self.name.clone().unwrap_or_default(),
            refused: self.refused,
            since_us: Timestamp::now().as_microsecond().saturating_sub(since).max(0),
            limit: self.limit,
        })
    }
}

pub(crate) async fn read(request: &ReadAuditRequest, session: &Session) -> Result<ReadAuditResponse> {
    let call = |link: Link| {
        let request = request.clone();
        async move {
            let mut stream = ClusterClient::new(link.channel).read_audit(request).await?.into_inner();
            let mut all = ReadAuditResponse::default();
            while let Some(message) = stream.message().await? {
                all.records.extend(message.records);
                all.truncated |= message.truncated;
                all.missing_servers.extend(message.missing_servers);
            }
            Ok(Response::new(all))
        }
    };
    Ok(session.client.read(call).await?)
}

/// Returns the name of a resource in the records. Resources that this cluster does not serve keep their name.
fn full_name(text: &str, discovery: &Discovery) -> String {
    let (name, subresource) = text.split_once('/').unwrap_or((text, ""));
    let mut full = match discovery.resource(name) {
        Ok(kind) if kind.group.is_empty() => kind.plural.clone(),
        Ok(kind) => format!("{}.{}", kind.plural, kind.group),
        Err(_) => name.to_owned(),
    };
    if !subresource.is_empty() {
        full = format!("{full}/{subresource}");
    }
    full
}

pub(crate) fn events_of(records: &[AuditRecord]) -> Vec<Value> {
    let parse = |record: &AuditRecord| serde_json::from_slice(&record.event).unwrap_or_default();
    records.iter().map(parse).collect()
}

fn id_of(event: &Value) -> &str {
    event["auditID"].as_str().unwrap_or_default()
}

/// Returns one record of each request. A long request has one from its start and one from its end.
fn last_of_each(events: &[Value]) -> impl Iterator<Item = &Value> {
    let last: BTreeMap<&str, usize> = events.iter().map(id_of).zip(0..).collect();
    let is_last = move |(index, event): &(usize, &Value)| last.get(id_of(event)) == Some(index);
    events.iter().enumerate().filter(is_last).map(|(_, event)| event)
}

fn new_table() -> Table {
    Table::new(["Time", "User", "Verb", "Resource", "Object", "Code", "From"])
}

/// Returns the user of a record, with the impersonated one.
pub(crate) fn user_of(event: &Value) -> String {
    let name = |field: &str| event[field]["username"].as_str().unwrap_or_default();
    match (name("user"), name("impersonatedUser")) {
        ("", _) => "<unknown>".to_owned(),
        (user, "") => user.to_owned(),
        (user, other) => format!("{user} as {other}"),
    }
}

fn row_of(event: &Value) -> [String; 7] {
    let text = |path: &str| event.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let joined = |parts: [&str; 2], separator: &str| {
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        parts.join(separator)
    };
    let user = user_of(event);
    let resource = match text("/objectRef/resource") {
        "" => text("/requestURI").to_owned(),
        resource => {
            let resource = joined([resource, text("/objectRef/apiGroup")], ".");
            joined([&resource, text("/objectRef/subresource")], "/")
        }
    };
    let time = text("/stageTimestamp").split('.').next().unwrap_or_default();
    [
        format!("{}Z", time.trim_end_matches('Z')),
        user,
        text("/verb").to_owned(),
        resource,
        joined([text("/objectRef/namespace"), text("/objectRef/name")], "/"),
        event["responseStatus"]["code"].to_string(),
        text("/sourceIPs/0").to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: &str, stage: &str) -> Value {
        json!({
            "auditID": id, "stage": stage, "verb": "watch", "requestURI": "/apis/apps/v1/deployments?watch=1",
            "user": {"username": "ann"}, "sourceIPs": ["10.0.0.1"], "responseStatus": {"metadata": {}, "code": 200},
            "objectRef": {"resource": "deployments", "apiGroup": "apps", "namespace": "shop", "name": "web",
                "subresource": "scale"},
            "stageTimestamp": "2026-01-02T03:04:05.000001Z",
        })
    }

    #[test]
    fn a_row_says_who_did_what() {
        let mut event = event("a", "ResponseComplete");
        assert_eq!(
            row_of(&event),
            [
                "2026-01-02T03:04:05Z",
                "ann",
                "watch",
                "deployments.apps/scale",
                "shop/web",
                "200",
                "10.0.0.1"
            ]
        );
        event["impersonatedUser"] = json!({"username": "bob"});
        event["objectRef"] = json!({"resource": "nodes", "name": "n1"});
        let row = row_of(&event);
        assert_eq!([&row[1], &row[3], &row[4]], ["ann as bob", "nodes", "n1"]);
        event["objectRef"] = Value::Null;
        event["user"] = json!({});
        let row = row_of(&event);
        assert_eq!(
            [&row[1], &row[3], &row[4]],
            ["<unknown>", "/apis/apps/v1/deployments?watch=1", ""]
        );
    }

    #[test]
    fn a_long_request_has_one_row() {
        let events = [
            event("a", "ResponseStarted"),
            event("b", "ResponseComplete"),
            event("a", "ResponseComplete"),
            event("c", "ResponseStarted"),
        ];
        let shown: Vec<&str> = last_of_each(&events).map(id_of).collect();
        assert_eq!(shown, ["b", "a", "c"]);
    }
}
