//! Tells of parts of the node's network that do not work: in the log, and as events of the node.

use trireme_node_base::events::PodEvent;
use trireme_node_client::event_recorder::EventRecorder;

/// Reason of the events.
pub(super) const REASON: &str = "PodNetworkDegraded";

/// Reports the failures of one part. An event tells of each once, however often the part is tried again. There are no events for
/// nodes whose pods do not need the part.
#[derive(Debug)]
pub(super) struct FailureReporter {
    /// Name of the part in messages, such as `services`.
    part: &'static str,
    events: Option<EventRecorder>,
    last: String,
}

impl FailureReporter {
    pub(super) fn new(part: &'static str, events: Option<EventRecorder>) -> Self {
        Self {
            part,
            events,
            last: String::new(),
        }
    }

    pub(super) fn tell(&mut self, error: &dyn std::error::Error) {
        let message = format!(
            "{} do not work on this node: {}",
            self.part,
            trireme_node_base::message::error_chain(error)
        );
        tracing::warn!("{message}");
        if let Some(events) = self.events.as_ref().filter(|_| self.last != message) {
            events.tell_of_node(PodEvent::warning(REASON, message.clone()));
            self.last = message;
        }
    }
}
