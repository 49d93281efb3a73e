//! Works around CVE-2025-64329: containerd keeps 0.7 MB for each attach whose client hangs up, even after the container's end.
//!
//! With these versions the agent does not hang up. It ends standard input, and drops the output until containerd ends the attach:
//! at once if the user had the container's standard input, else when the container ends.

use super::super::stream::{Frame, StreamEnds, StreamRun, detached};
use super::super::{RuntimeError, RuntimeVersion};
use super::slots::Slot;
use tokio::sync::mpsc;
use trireme_node_base::limits;
use trireme_proto::v1::StreamChannel;

/// Returns true if the runtime has the fault.
pub(super) fn leaks(runtime: &RuntimeVersion) -> bool {
    runtime.lacks_containerd_fix(&[[1, 7, 29], [2, 0, 7], [2, 1, 5]])
}

/// The error for a namespace that has no free slot.
pub(super) fn too_many(runtime: &RuntimeVersion) -> RuntimeError {
    RuntimeError::Failed {
        operation: "attaching to a container",
        message: format!(
            "this namespace has {} attaches on the node, and containerd {} keeps ended ones until their container ends \
             (CVE-2025-64329); restart the pods that were attached to, or upgrade containerd to 1.7.29, 2.0.7, 2.1.5 or later",
            limits::ATTACHES_PER_NAMESPACE_MAX,
            runtime.version
        ),
    }
}

/// Returns the ends for a session with the runtime, and their counterparts for `outlast`.
pub(super) fn pipe() -> (StreamEnds, StreamEnds) {
    let (to_runtime, input) = mpsc::channel(1);
    let (output, from_runtime) = mpsc::channel(1);
    let counterparts = StreamEnds {
        input: from_runtime,
        output: to_runtime,
    };
    (StreamEnds { input, output }, counterparts)
}

/// Connects a user to `run`. When the user has gone, `run` goes on and keeps the slot.
pub(super) fn outlast(run: StreamRun, mut runtime: StreamEnds, mut user: StreamEnds, slot: Slot) -> StreamRun {
    detached(move |gone| async move {
        let _slot = slot;
        let input = async {
            tokio::select! {
                () = forward(&mut user.input, &runtime.output) => gone.cancelled().await,
                () = gone.cancelled() => {}
            }
            let _ = runtime.output.send(Frame::End(StreamChannel::Stdin.into())).await;
            std::future::pending().await
        };
        let output = async {
            tokio::select! {
                () = forward(&mut runtime.input, &user.output) => {}
                () = gone.cancelled() => {}
            }
            while runtime.input.recv().await.is_some() {}
        };
        tokio::select! {
            (outcome, ()) = futures::future::join(run, output) => outcome,
            never = input => never,
        }
    })
}

/// Passes frames on until one side has closed.
async fn forward(from: &mut mpsc::Receiver<Frame>, to: &mpsc::Sender<Frame>) {
    while let Some(frame) = from.recv().await {
        if to.send(frame).await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::stream::{data, exited, is_end_of_input};
    use super::super::slots::Slots;
    use super::*;
    use futures::FutureExt as _;

    #[test]
    fn versions_with_the_fault_are_known() {
        let leaks_in = |name: &str, version: &str| {
            leaks(&RuntimeVersion {
                name: name.to_owned(),
                version: version.to_owned(),
            })
        };
        for version in ["1.6.20~ds1", "v1.7.28", "2.0.6", "v2.1.4-k3s1", ""] {
            assert!(leaks_in("containerd", version), "{version}");
        }
        for version in ["v1.7.29", "2.0.7", "2.1.5+unknown", "2.2.0", "3.0.0"] {
            assert!(!leaks_in("containerd", version), "{version}");
        }
        assert!(!leaks_in("cri-o", "1.30.0"));
    }

    #[tokio::test]
    async fn an_attach_keeps_its_slot_until_the_runtime_ends_it() {
        let slots = Slots::new(1);
        let (mut session, counterparts) = pipe();
        let (user, mut client) = pipe();
        let (end, ended) = tokio::sync::oneshot::channel::<()>();
        let run = ended.map(|_| exited(0)).boxed();
        let attached = outlast(run, counterparts, user, slots.take("a").unwrap());
        let line = || data(StreamChannel::Stdout, "hi");
        session.output.send(line()).await.unwrap();
        assert_eq!(client.input.recv().await, Some(line()));

        drop(attached);
        assert!(is_end_of_input(&session.input.recv().await.unwrap()));
        for _ in 0..10 {
            session.output.send(line()).await.unwrap();
        }
        assert!(slots.take("a").is_none());

        drop((end, session));
        assert!(slots.wait("a").await.is_some());
    }
}
