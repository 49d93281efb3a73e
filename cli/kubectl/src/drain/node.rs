//! Evicts the pods of one node and waits until they are gone.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use jiff::Timestamp;
use tokio::time::Instant;
use trireme_cli_runtime::exit::{Exit, Failure};
use trireme_cli_runtime::follow::Follow;
use trireme_cli_runtime::limits;
use trireme_cli_runtime::object::Object;
use trireme_cli_runtime::output::{say, warn};
use trireme_cli_runtime::resolve::reference;
use trireme_cli_runtime::resources::{Resources, Selection};
use trireme_cli_runtime::write_args::DryRun;
use trireme_client::ClientError;
use trireme_proto::v1::{ApiResource, DeleteRequest};

use super::DrainArgs;
use super::judge::{Refusal, Verdict, judge, skips_at};

/// State of one node's drain.
pub(super) struct Drain<'a> {
    args: &'a DrainArgs,
    resources: &'a Resources,
    kind: &'a ApiResource,
    node: &'a str,
    /// Time of the next attempt for each pod, by uid; `None` once the eviction was accepted.
    asked: BTreeMap<String, Option<Instant>>,
    /// Names of pods whose eviction was accepted, by uid.
    going: BTreeMap<String, String>,
    /// Remarks that were already printed.
    told: BTreeSet<String>,
}

impl<'a> Drain<'a> {
    /// The node must be cordoned.
    pub(super) fn new(args: &'a DrainArgs, resources: &'a Resources, kind: &'a ApiResource, node: &'a str) -> Self {
        Self {
            args,
            resources,
            kind,
            node,
            asked: BTreeMap::new(),
            going: BTreeMap::new(),
            told: BTreeSet::new(),
        }
    }

    /// Runs until no pod is left to evict.
    pub(super) async fn run(mut self) -> Result<()> {
        let selection = Selection {
            labels: self.args.pod_selector.clone(),
            fields: format!("spec.nodeName={}", self.node),
        };
        let mut follow = Follow::selection(self.resources, self.kind, "", &selection);
        follow.changed().await?;
        // A replacement that tolerates the cordon can come back, and would be evicted without end.
        let first: BTreeSet<String> = follow.objects().map(|pod| pod.uid().to_owned()).collect();
        loop {
            let pods: Vec<Object> = follow
                .objects()
                .filter(|pod| first.contains(pod.uid()))
                .cloned()
                .collect();
            let to_go = self.choose(&pods)?;
            self.tell_gone(&pods)?;
            if to_go.is_empty() {
                return Ok(());
            }
            if self.args.chosen.dry_run != DryRun::None {
                let suffix = self.args.chosen.dry_run.suffix();
                let line = |pod: &&Object| say(format!("evicting pod {}/{}{suffix}", pod.namespace(), pod.name()));
                return to_go.iter().try_for_each(line);
            }
            for pod in &to_go {
                self.ask(pod).await?;
            }
            let skips = to_go.iter().filter_map(|pod| skips_at(pod, self.args)).min();
            let retries = to_go.iter().filter_map(|pod| *self.asked.get(pod.uid())?).min();
            let wakes = [retries, skips.map(instant_of)];
            match wakes.into_iter().flatten().min() {
                None => follow.changed().await?,
                Some(time) => tokio::select! {
                    changed = follow.changed() => changed?,
                    () = tokio::time::sleep_until(time) => {}
                },
            }
        }
    }

    /// Returns the pods to evict. Fails if one of them must not be evicted.
    fn choose<'p>(&mut self, pods: &'p [Object]) -> Result<Vec<&'p Object>> {
        let mut to_go = Vec::new();
        let mut refused: BTreeMap<Refusal, Vec<String>> = BTreeMap::new();
        let mut remarks: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for pod in pods {
            let title = format!("{}/{}", pod.namespace(), pod.name());
            let remark = match judge(pod, self.args, Timestamp::now()) {
                Verdict::Evict(remark) => {
                    to_go.push(pod);
                    remark
                }
                Verdict::Leave(remark) => remark,
                Verdict::Refuse(refusal) => {
                    refused.entry(refusal).or_default().push(title);
                    continue;
                }
            };
            if let Some(remark) = remark.filter(|_| self.told.insert(pod.uid().to_owned())) {
                remarks.entry(remark).or_default().push(title);
            }
        }
        if !refused.is_empty() {
            return Err(self.refuse(&refused).into());
        }
        for (remark, titles) in remarks {
            warn(format!("{remark}: {}", titles.join(", ")));
        }
        Ok(to_go)
    }

    fn refuse(&self, refused: &BTreeMap<Refusal, Vec<String>>) -> Failure {
        let reasons = refused.iter();
        let reasons: Vec<String> = reasons
            .map(|(refusal, pods)| format!("{} (use {}): {}", refusal.sentence(), refusal.flag(), pods.join(", ")))
            .collect();
        let message = format!("unable to drain node {:?}: {}", self.node, reasons.join("; "));
        let flags: Vec<&str> = refused.keys().map(|refusal| refusal.flag()).collect();
        let (flags, node) = (flags.join(" "), self.node);
        Failure::new(Exit::Conflict, message).help(format!("pass {flags}, or `trireme uncordon {node}` to give up"))
    }

    /// Prints the pods that are gone since the last call.
    fn tell_gone(&mut self, pods: &[Object]) -> Result<()> {
        let done = if self.args.disable_eviction {
            "deleted"
        } else {
            "evicted"
        };
        let is_here = |uid: &String| pods.iter().any(|pod| pod.uid() == uid);
        let gone: Vec<String> = self.going.keys().filter(|uid| !is_here(uid)).cloned().collect();
        for uid in gone {
            if let Some(name) = self.going.remove(&uid) {
                say(format!("pod/{name} {done}"))?;
            }
        }
        Ok(())
    }

    /// Evicts a pod, unless that was accepted already or the next attempt is not due.
    async fn ask(&mut self, pod: &Object) -> Result<()> {
        match self.asked.get(pod.uid()) {
            Some(None) => return Ok(()),
            Some(Some(again)) if *again > Instant::now() => return Ok(()),
            Some(Some(_)) | None => {}
        }
        let (name, namespace) = (pod.name(), pod.namespace());
        let verb = if self.args.disable_eviction {
            "deleting"
        } else {
            "evicting"
        };
        say(format!("{verb} pod {namespace}/{name}"))?;
        let again = match self.end(pod).await {
            Ok(()) => None,
            // The pod is gone or was replaced by one with the same name. The watch reports the rest.
            Err(error) if error.is_not_found() || error.is_conflict() => None,
            Err(error) if may_pass(&error) => {
                let seconds = limits::EVICTION_RETRY.as_secs();
                warn(format!(
                    "cannot evict pod {namespace}/{name} (will retry after {seconds}s): {error}"
                ));
                Some(Instant::now() + limits::EVICTION_RETRY)
            }
            Err(error) => return Err(error.into()),
        };
        self.asked.insert(pod.uid().to_owned(), again);
        if again.is_none() {
            self.going.insert(pod.uid().to_owned(), name.to_owned());
        }
        Ok(())
    }

    async fn end(&self, pod: &Object) -> Result<(), ClientError> {
        let place = reference(self.kind, pod.namespace(), pod.name());
        let grace_period_seconds = Some(self.args.grace_period).filter(|seconds| *seconds >= 0);
        if !self.args.disable_eviction {
            return self.resources.evict(&place, pod.uid(), grace_period_seconds).await;
        }
        let request = DeleteRequest {
            resource: Some(place),
            grace_period_seconds,
            precondition_uid: pod.uid().to_owned(),
            ..Default::default()
        };
        self.resources.delete(request).await.map(drop)
    }
}

/// Returns true if a later eviction can succeed: the budget allows none now, or the outcome is unknown. The uid in the
/// request makes it safe to repeat.
fn may_pass(error: &ClientError) -> bool {
    let too_many = error.api().is_some_and(|error| error.reason == "TooManyRequests");
    too_many
        || matches!(
            error,
            ClientError::Unavailable { .. } | ClientError::UnknownOutcome { .. }
        )
}

/// Converts a wall-clock time to an instant to wait for.
fn instant_of(time: Timestamp) -> Instant {
    let left = time.duration_since(Timestamp::now());
    Instant::now() + std::time::Duration::try_from(left).unwrap_or_default()
}
