//! Counts how the scheduler's filters reduce all nodes to none.

/// The nodes that each reason excludes for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Funnel {
    /// Number of all nodes.
    pub nodes: usize,
    /// One step for each reason; never empty.
    pub steps: Vec<FunnelStep>,
}

/// One reason that excludes nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FunnelStep {
    /// The reason, to be read after the number: `lack memory`.
    pub text: String,
    /// Number of nodes with this reason. A node that lacks several resources counts in several steps.
    pub excluded: usize,
    /// Number of nodes that the steps so far leave at least.
    pub remaining: usize,
}

impl Funnel {
    /// Makes a funnel of reasons with their numbers of nodes; `None` without reasons.
    pub(super) fn new(nodes: usize, reasons: impl Iterator<Item = (String, usize)>) -> Option<Self> {
        let mut remaining = nodes;
        let steps = reasons.map(|(text, excluded)| {
            remaining = remaining.saturating_sub(excluded);
            FunnelStep {
                text,
                excluded,
                remaining,
            }
        });
        let steps: Vec<FunnelStep> = steps.collect();
        (!steps.is_empty()).then_some(Self { nodes, steps })
    }

    /// Reads the scheduler's message in a pod's status: `0/3 nodes are available: 1 node(s) were not ready, 2 Insufficient cpu.`
    /// It serves users who may not read the nodes.
    pub(super) fn of_message(message: &str) -> Option<Self> {
        let (nodes, reasons) = message.strip_prefix("0/")?.split_once(" nodes are available: ")?;
        // A sentence about preemption can follow.
        let reasons = reasons.split(". ").next()?.trim_end_matches('.');
        let reasons = reasons.split(", ").filter_map(|reason| {
            let (count, text) = reason.split_once(' ')?;
            let text = match (text.strip_prefix("node(s) "), text.strip_prefix("Insufficient ")) {
                (Some(text), _) => text.to_owned(),
                (None, Some(resource)) => format!("had too little {resource}"),
                (None, None) => format!("reported: {text}"),
            };
            Some((text, count.parse().ok()?))
        });
        Self::new(nodes.parse().ok()?, reasons).filter(Self::excludes_all)
    }

    pub(super) fn excludes_all(&self) -> bool {
        self.steps.last().is_some_and(|step| step.remaining == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(message: &str) -> Vec<String> {
        let steps = Funnel::of_message(message).into_iter().flat_map(|funnel| funnel.steps);
        let lines = steps.map(|step| format!("{} {} -> {}", step.excluded, step.text, step.remaining));
        lines.collect()
    }

    #[test]
    fn the_message_of_the_scheduler_is_a_funnel() {
        let message = "0/5 nodes are available: 1 node(s) had untolerated taint {a.io/gpu: yes}, 3 Insufficient cpu, \
                       4 Insufficient memory. preemption: 0/5 nodes are available: 5 No victims.";
        let expected = [
            "1 had untolerated taint {a.io/gpu: yes} -> 4",
            "3 had too little cpu -> 1",
            "4 had too little memory -> 0",
        ];
        assert_eq!(steps(message), expected);
        for other in [
            "no nodes available to schedule pods",
            "0/5 nodes are available: claim data is not bound.",
            "0/5 nodes are available: 2 Insufficient cpu.",
        ] {
            assert_eq!(steps(other), [""; 0], "{other}");
        }
    }
}
