//! `certificate` command: approves and denies certificate requests.

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::input::manifest;
use trireme_cli_runtime::input::manifest::FileArgs;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::outcomes::Outcomes;
use trireme_cli_runtime::output::{OutputArgs, Printer, say};
use trireme_cli_runtime::resolve::{qualified, reference};
use trireme_cli_runtime::resources::WriteOptions;
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::ResourceRef;

/// Flags of `certificate`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  trireme get certificatesigningrequests
  trireme certificate approve ann
  trireme certificate deny mallory")]
pub struct CertificateArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Approve requests, so that their signers issue certificates. Check first what a request asks for
    Approve(Requests),
    /// Deny requests for good
    Deny(Requests),
}

#[derive(Debug, Args)]
struct Requests {
    /// Names of certificate signing requests
    #[arg(required_unless_present_any = ["filename", "kustomize"])]
    names: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Decide again, even if the request has this decision
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// A decision about requests.
#[derive(Debug, Clone, Copy)]
struct Decision {
    /// Type of the condition.
    condition: &'static str,
    /// Type of the condition that excludes it.
    opposite: &'static str,
    reason: &'static str,
    /// Word for users.
    word: &'static str,
}

const APPROVED: Decision = Decision {
    condition: "Approved",
    opposite: "Denied",
    reason: "TriremeApprove",
    word: "approved",
};
const DENIED: Decision = Decision {
    condition: "Denied",
    opposite: "Approved",
    reason: "TriremeDeny",
    word: "denied",
};

/// Runs the command on each request.
pub async fn run(args: CertificateArgs, session: &Session) -> Result<()> {
    let (decision, requests) = match args.verb {
        Verb::Approve(requests) => (APPROVED, requests),
        Verb::Deny(requests) => (DENIED, requests),
    };
    let discovery = session.discovery().await?;
    let kind = discovery.resource("certificatesigningrequests")?;
    let resources = session.resources();
    let mut outcomes = Outcomes::default();
    let mut names = requests.names;
    if requests.files.is_given() {
        let documents = manifest::read_if_any(&requests.files).await?;
        names.extend(documents.iter().map(|document| document.object.name().to_owned()));
    }
    if names.is_empty() {
        return say("No resources found");
    }
    let mut printer = requests.output.chosen().map(Printer::new);
    for name in &names {
        let name = name.rsplit('/').next().unwrap_or(name);
        let place = ResourceRef {
            subresource: "approval".to_owned(),
            ..reference(kind, "", name)
        };
        let change = |live: &Object| decision.apply(live, requests.force);
        let changed = resources.change(&place, &WriteOptions::default(), change).await;
        if let Some(changed) = outcomes.note(changed)? {
            match &mut printer {
                Some(printer) => printer.print(&changed.object)?,
                None => say(format!("{}/{name} {}", qualified(kind), decision.word))?,
            }
        }
    }
    outcomes.finish()
}

impl Decision {
    /// Returns the request with the decision. A decision is final.
    fn apply(self, request: &Object, again: bool) -> Result<Value> {
        if request.condition(self.opposite).is_some() {
            let opposite = self.opposite.to_lowercase();
            let message = format!("certificate signing request {:?} is already {opposite}", request.name());
            let help = "create a new request";
            return Err(Failure::new(Exit::Conflict, message).help(help).into());
        }
        let mut wanted = request.value().clone();
        if again || request.condition(self.condition).is_none() {
            let mut conditions = request.list("/status/conditions").to_vec();
            conditions.retain(|condition| condition["type"] != self.condition);
            conditions.push(json!({
                "type": self.condition,
                "status": "True",
                "reason": self.reason,
                "message": format!("This request was {} by `trireme certificate`.", self.word),
            }));
            wanted["status"]["conditions"] = Value::Array(conditions);
        }
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn a_decision_is_final() {
        let request = |conditions: Value| {
            let json = json!({
                "apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
                "metadata": {"name": "ann"}, "status": {"conditions": conditions},
            });
            Object::new(json).unwrap()
        };
        let approved = APPROVED.apply(&request(json!([])), false).unwrap();
        assert_eq!(approved["status"]["conditions"][0]["type"], "Approved");
        let again = Object::new(approved.clone()).unwrap();
        assert_eq!(APPROVED.apply(&again, false).unwrap(), approved);
        let error = DENIED.apply(&again, false).unwrap_err().to_string();
        assert!(error.contains("already approved"), "{error}");
    }
}
