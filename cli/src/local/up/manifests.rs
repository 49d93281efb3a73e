//! Applies the manifests given to `up` and waits until their pods are running.

use anyhow::Result;
use trireme_admission::apply::CLIENT_SIDE_APPLIER;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::input::manifest::Document;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::Selection;
use trireme_cli_runtime::session::Session;
use trireme_cli_runtime::write_args::WriteArgs;
use trireme_cli_runtime::{limits, rollout};
use trireme_client::{Client, Kubeconfig};
use trireme_kubectl::apply::Applier;

use super::{Up, is_ready};

impl Up {
    /// Applies manifests and waits until their pods are running.
    pub(crate) async fn apply(&mut self, documents: &[Document]) -> Result<()> {
        if documents.is_empty() {
            return Ok(());
        }
        let session = self.session()?;
        let mut applier = Applier::new(&session, WriteArgs::default()).await?;
        let mut applied = Vec::new();
        for document in documents {
            applier.await_kind(document).await?;
            let done = applier.apply(document).await?;
            applier.new_kinds.add(&done.object);
            let name = done.object.title();
            self.progress.step(format!("{name} {}", done.outcome.as_str()));
            applied.push(done.object);
        }
        for object in applied {
            let wait = self.wait_until_it_runs(&applier, &object);
            tokio::time::timeout(limits::UP_PODS_TIMEOUT, wait)
                .await
                .unwrap_or_else(|_| {
                    let title = object.title();
                    let help = format!("see `trireme describe {title}` and `trireme events`; the cluster itself is up");
                    Err(Failure::new(Exit::Timeout, format!("{title} is not running yet"))
                        .help(help)
                        .into())
                })?;
        }
        Ok(())
    }

    async fn wait_until_it_runs(&self, applier: &Applier<'_>, object: &Object) -> Result<()> {
        if !matches!(object.kind(), "Deployment" | "Pod") {
            return Ok(());
        }
        let resource = applier.discovery.of_object(object)?;
        let mut follow = Follow::object(&applier.resources, resource, object.namespace(), object.name());
        let mut last = String::new();
        let mut step = |now: &Follow| {
            let Some(object) = now.first() else {
                return Err(Failure::new(Exit::NotFound, format!("{} was deleted", object.name())).into());
            };
            let progress = match object.kind() {
                "Deployment" => rollout::progress(object),
                _ if is_ready(object) => rollout::Progress::Done(format!("pod {:?} runs", object.name())),
                _ => rollout::Progress::Waiting(format!("Waiting for pod {:?} to run...", object.name())),
            };
            match progress {
                rollout::Progress::Waiting(text) => {
                    if text != last {
                        self.progress.step(&text);
                        last = text;
                    }
                    Ok(None)
                }
                rollout::Progress::Done(text) => {
                    self.progress.step(text);
                    Ok(Some(()))
                }
                rollout::Progress::Failed(text) => Err(Failure::new(Exit::Other, text).into()),
            }
        };
        loop {
            tokio::select! {
                outcome = follow.until(&mut step) => return outcome,
                () = tokio::time::sleep(limits::UP_STALL) => {
                    if let Some(reason) = why_not(applier, object.namespace()).await {
                        self.progress.waits_for(&reason);
                    }
                }
            }
        }
    }

    fn session(&self) -> Result<Session> {
        let mut config = Kubeconfig::read(&self.layout.kubeconfig())?
            .access(None, self.layout.root())?
            .config;
        config.retry_for = limits::RETRY_FOR;
        Ok(Session::over(Client::new(config)?).managed_by(CLIENT_SIDE_APPLIER))
    }
}

/// Returns why a pod of the namespace is not running, from its status or its events.
async fn why_not(applier: &Applier<'_>, namespace: &str) -> Option<String> {
    let kind = applier.discovery.resource("pods").ok()?;
    let pods = applier
        .resources
        .list(&reference(kind, namespace, ""), &Selection::default())
        .await
        .ok()?;
    pods.iter().filter(|pod| !is_ready(pod)).find_map(|pod| {
        let reason = reason_of(pod)?;
        Some(format!("pod {:?}: {reason}", pod.name()))
    })
}

/// Returns the reason in a pod's status.
fn reason_of(pod: &Object) -> Option<String> {
    if let Some(("False", reason, message)) = pod.condition("PodScheduled") {
        return Some(format!("{reason}: {message}"));
    }
    pod.list("/status/containerStatuses").iter().find_map(|status| {
        let waiting = status.pointer("/state/waiting")?;
        let field = |name: &str| {
            waiting
                .get(name)
                .and_then(serde_json::Value::as_str)
                .unwrap_or_default()
        };
        Some(format!("{}: {}", field("reason"), field("message"))).filter(|text| text != ": ")
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use serde_json::json;

    use super::*;

    #[test]
    fn pods_say_why_they_do_not_run() {
        let check = |status: serde_json::Value, expected: Option<&str>| {
            let pod = Object::new(json!({"apiVersion": "v1", "kind": "Pod", "status": status})).unwrap();
            assert_eq!(reason_of(&pod).as_deref(), expected);
        };
        let condition =
            json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "0/2 nodes fit"});
        check(json!({"conditions": [condition]}), Some("Unschedulable: 0/2 nodes fit"));
        let waiting = json!({"state": {"waiting": {"reason": "ErrImagePull", "message": "no such image"}}});
        check(
            json!({"containerStatuses": [{"state": {"running": {}}}, waiting]}),
            Some("ErrImagePull: no such image"),
        );
        check(json!({}), None);
    }
}
