//! Finds the mutating webhooks that must get the object again.

use std::collections::BTreeSet;

/// Calls of one request. A webhook is known by its position in the list.
#[derive(Debug, Default)]
pub struct Reinvocations {
    /// Webhooks that have seen the latest object, and want to see later changes.
    up_to_date: BTreeSet<usize>,
    /// Webhooks that want to see the object again.
    again: BTreeSet<usize>,
}

impl Reinvocations {
    /// Notes the answer of a webhook.
    pub fn called(&mut self, webhook: usize, is_reinvoked: bool, has_changed: bool) {
        if has_changed {
            self.changed();
        }
        if is_reinvoked {
            self.up_to_date.insert(webhook);
        }
    }

    /// Notes that something else than a webhook changed the object.
    pub fn changed(&mut self) {
        self.again.append(&mut self.up_to_date);
    }

    /// True if the webhook must get the object again.
    pub fn is_due(&self, webhook: usize) -> bool {
        self.again.contains(&webhook)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_sees_what_later_ones_changed_if_it_wants_to() {
        let mut calls = Reinvocations::default();
        calls.called(0, true, true);
        calls.called(1, false, false);
        assert!(!calls.is_due(0), "nothing changed since");
        calls.called(2, true, true);
        calls.called(3, true, false);
        let due = |calls: &Reinvocations| (0..4).filter(|webhook| calls.is_due(*webhook)).collect::<Vec<_>>();
        assert_eq!(due(&calls), [0]);
        calls.changed();
        assert_eq!(due(&calls), [0, 2, 3]);
    }
}
