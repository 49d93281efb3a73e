//! Decides which pods a drain removes from a node.

use jiff::Timestamp;
use serde_json::Value;
use trireme_cli_runtime::object::Object;

use super::DrainArgs;

/// Decision about one pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Evict it, with an optional remark.
    Evict(Option<&'static str>),
    /// Keep it, with an optional remark.
    Leave(Option<&'static str>),
    /// Refuse to drain the node, unless a flag allows it.
    Refuse(Refusal),
}

/// Reason why a node cannot be drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Refusal {
    /// A DaemonSet would create the pod again at once.
    DaemonSet,
    /// The pod's local data would be lost.
    LocalData,
    /// Nothing would replace the pod.
    Bare,
}

impl Refusal {
    /// The text is `kubectl`'s.
    pub(super) fn sentence(self) -> &'static str {
        match self {
            Self::DaemonSet => "cannot delete DaemonSet-managed Pods",
            Self::LocalData => "cannot delete Pods with local storage",
            Self::Bare => "cannot delete Pods that declare no controller",
        }
    }

    /// Flag that allows it.
    pub(super) fn flag(self) -> &'static str {
        match self {
            Self::DaemonSet => "--ignore-daemonsets",
            Self::LocalData => "--delete-emptydir-data",
            Self::Bare => "--force",
        }
    }
}

pub(super) fn judge(pod: &Object, args: &DrainArgs, now: Timestamp) -> Verdict {
    if skips_at(pod, args).is_some_and(|time| time <= now) {
        return Verdict::Leave(None);
    }
    let is_finished = pod.has_finished();
    let mut owners = pod.list("/metadata/ownerReferences").iter();
    let controller = owners
        .find(|owner| owner.get("controller").and_then(Value::as_bool) == Some(true))
        .and_then(|owner| owner.get("kind").and_then(Value::as_str));
    if controller == Some("DaemonSet") && !is_finished {
        return if args.ignore_daemonsets {
            Verdict::Leave(Some("ignoring DaemonSet-managed Pods"))
        } else {
            Verdict::Refuse(Refusal::DaemonSet)
        };
    }
    if pod.annotation("kubernetes.io/config.mirror").is_some() {
        // A mirror pod belongs to the node.
        return Verdict::Leave(None);
    }
    if is_finished {
        return Verdict::Evict(None);
    }
    let mut volumes = pod.list("/spec/volumes").iter();
    let has_local_data = volumes.any(|volume| volume.get("emptyDir").is_some());
    match (has_local_data, controller.is_none()) {
        (true, _) if !args.delete_emptydir_data => Verdict::Refuse(Refusal::LocalData),
        (_, true) if !args.force => Verdict::Refuse(Refusal::Bare),
        (_, true) => Verdict::Evict(Some("deleting Pods that declare no controller")),
        (true, false) => Verdict::Evict(Some("deleting Pods with local storage")),
        (false, false) => Verdict::Evict(None),
    }
}

/// Time at which the drain stops waiting for a pod that is being deleted; `None` to wait until it is gone.
pub(super) fn skips_at(pod: &Object, args: &DrainArgs) -> Option<Timestamp> {
    let patience = i64::from(args.skip_wait_for_delete_timeout);
    let deleted: Timestamp = pod.text("/metadata/deletionTimestamp").parse().ok()?;
    (patience > 0).then(|| deleted.saturating_add(jiff::SignedDuration::from_secs(patience)).ok())?
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        args: DrainArgs,
    }

    fn check(flags: &str, pod: &Value) -> String {
        let words = ["drain", "node-1"].into_iter().chain(flags.split_whitespace());
        let args = Line::parse_from(words).args;
        let mut whole = json!({"apiVersion": "v1", "kind": "Pod"});
        json_patch::merge(&mut whole, pod);
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        match judge(&Object::new(whole).unwrap(), &args, now) {
            Verdict::Evict(_) => "evict".to_owned(),
            Verdict::Leave(_) => "leave".to_owned(),
            Verdict::Refuse(refusal) => refusal.flag().to_owned(),
        }
    }

    #[test]
    fn pods_are_judged_as_kubectl_does() {
        let owned = |kind: &str| json!({"metadata": {"ownerReferences": [{"kind": kind, "controller": true}]}});
        let with = |mut pod: Value, more: Value| {
            json_patch::merge(&mut pod, &more);
            pod
        };
        let replicated = || owned("ReplicaSet");
        let local = || json!({"spec": {"volumes": [{"name": "x", "emptyDir": {}}]}});
        let finished = || json!({"status": {"phase": "Succeeded"}});
        let ending = || json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:30Z"}});
        for (flags, pod, expected) in [
            ("", replicated(), "evict"),
            ("", json!({}), "--force"),
            ("--force", json!({}), "evict"),
            ("", finished(), "evict"),
            ("", owned("DaemonSet"), "--ignore-daemonsets"),
            ("--force", owned("DaemonSet"), "--ignore-daemonsets"),
            ("--ignore-daemonsets", owned("DaemonSet"), "leave"),
            ("", with(owned("DaemonSet"), finished()), "evict"),
            ("", with(replicated(), local()), "--delete-emptydir-data"),
            ("--delete-emptydir-data", with(replicated(), local()), "evict"),
            ("--delete-emptydir-data", local(), "--force"),
            ("", with(local(), finished()), "evict"),
            (
                "",
                json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": "x"}}}),
                "leave",
            ),
            ("", with(replicated(), ending()), "evict"),
            (
                "--skip-wait-for-delete-timeout 20",
                with(replicated(), ending()),
                "leave",
            ),
            (
                "--skip-wait-for-delete-timeout 40",
                with(replicated(), ending()),
                "evict",
            ),
        ] {
            assert_eq!(check(flags, &pod), expected, "{flags}: {pod}");
        }
    }
}
