//! Requests tokens of service accounts.

use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use serde_json::json;
use trireme_cli_runtime::duration;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{OutputArgs, print_objects, say};
use trireme_cli_runtime::resources::{WriteOptions, object_of};
use trireme_cli_runtime::session::Session;
use trireme_proto::v1::ResourceRef;

/// Flags of tokens.
#[derive(Debug, Args)]
pub(super) struct TokenArgs {
    /// Name of the service account
    account: String,
    /// Validity of the token (default: one hour)
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    duration: Option<Duration>,
    /// Recipient that may accept the token (default: the API server); repeatable
    #[arg(long, value_name = "NAME")]
    audience: Vec<String>,
    /// Kind of an object with which the token ends: `Pod`, `Secret` or `Node`
    #[arg(long, value_name = "KIND", requires = "bound_object_name")]
    bound_object_kind: Option<String>,
    /// Name of the object with which the token ends
    #[arg(long, value_name = "NAME", requires = "bound_object_kind")]
    bound_object_name: Option<String>,
    /// UID of the object with which the token ends
    #[arg(long, value_name = "UID", requires = "bound_object_kind")]
    bound_object_uid: Option<String>,
    #[command(flatten)]
    output: OutputArgs,
}

impl TokenArgs {
    /// Requests a token and prints it.
    pub(super) async fn run(&self, session: &Session) -> Result<()> {
        let account = ResourceRef {
            resource: "serviceaccounts".to_owned(),
            namespace: session.namespace.clone(),
            name: self.account.clone(),
            subresource: "token".to_owned(),
            ..ResourceRef::default()
        };
        let mut spec = json!({"audiences": self.audience});
        if let Some(duration) = self.duration {
            spec["expirationSeconds"] = duration.as_secs().into();
        }
        if let Some(kind) = &self.bound_object_kind {
            let mut bound = json!({"apiVersion": "v1", "kind": kind, "name": self.bound_object_name});
            if let Some(uid) = &self.bound_object_uid {
                bound["uid"] = uid.as_str().into();
            }
            spec["boundObjectRef"] = bound;
        }
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
        let request = Object::new(request).context("a generated object is well-formed")?;
        let resources = session.resources();
        let item = resources.create(&account, &request, &WriteOptions::default()).await?;
        let answer = object_of(&item)?;
        match self.output.chosen() {
            Some(format) => print_objects(&format, &[answer], true),
            None => say(answer.text("/status/token")),
        }
    }
}
