//! Collects the results of a command on several objects. A failure does not stop the others; all failures are reported
//! at the end.

use anyhow::Result;

use crate::exit::{Exit, Failure};

/// Counts the objects of one command and keeps their failures.
#[derive(Debug, Default)]
pub struct Outcomes {
    objects: usize,
    failures: Vec<Failure>,
}

/// The failures of a command on several objects.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.iter().map(|failure| failure.message.as_str()).collect::<Vec<_>>().join("; "))]
pub(crate) struct Failures(Vec<Failure>);

impl Outcomes {
    /// Records the result for one object and returns the value of a success. If the cluster is unavailable, it returns
    /// the error, because all further objects would fail in the same way.
    pub fn note<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        self.objects += 1;
        self.also(result)
    }

    /// Records a later step of an object that was already counted.
    pub fn also<T>(&mut self, result: Result<T>) -> Result<Option<T>> {
        let error = match result {
            Ok(value) => return Ok(Some(value)),
            Err(error) => error,
        };
        let failure = Failure::of(&error);
        let ends = failure.exit == Exit::Unavailable;
        self.failures.push(failure);
        if ends {
            std::mem::take(self).finish()?;
        }
        Ok(None)
    }

    /// True if at least one failure was recorded.
    pub fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Returns the result of the command. The failure of a single object keeps its exit code.
    pub fn finish(mut self) -> Result<()> {
        match (self.objects, self.failures.len()) {
            (_, 0) => Ok(()),
            (1, _) => Err(self.failures.remove(0).into()),
            _ => Err(Failures(self.failures).into()),
        }
    }
}

/// Returns the failures to print, and the exit code.
pub fn report(error: &anyhow::Error) -> (Vec<Failure>, Exit) {
    match error.downcast_ref::<Failures>() {
        Some(Failures(failures)) => (failures.clone(), Exit::Other),
        None => {
            let failure = Failure::of(error);
            let exit = failure.exit;
            (vec![failure], exit)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(results: &[Result<u8, Exit>]) -> (Vec<u8>, Vec<Exit>, Option<Exit>) {
        let mut outcomes = Outcomes::default();
        let mut done = Vec::new();
        let mut all = || {
            for result in results {
                let result = result.map_err(|exit| Failure::new(exit, "x").into());
                done.extend(outcomes.note(result)?);
            }
            std::mem::take(&mut outcomes).finish()
        };
        match all() {
            Ok(()) => (done, Vec::new(), None),
            Err(error) => {
                let (failures, exit) = report(&error);
                (done, failures.iter().map(|failure| failure.exit).collect(), Some(exit))
            }
        }
    }

    #[test]
    fn the_rest_is_done_and_every_failure_is_told() {
        use Exit::{Conflict, NotFound, Other, Unavailable};
        for (results, expected) in [
            (&[Ok(1), Ok(2)][..], (vec![1, 2], vec![], None)),
            (&[Err(NotFound)], (vec![], vec![NotFound], Some(NotFound))),
            (&[Err(NotFound), Ok(2)], (vec![2], vec![NotFound], Some(Other))),
            (
                &[Err(NotFound), Ok(2), Err(Conflict), Ok(4)],
                (vec![2, 4], vec![NotFound, Conflict], Some(Other)),
            ),
            // All further objects would fail in the same way.
            (
                &[Ok(1), Err(Unavailable), Ok(3)],
                (vec![1], vec![Unavailable], Some(Other)),
            ),
            (&[], (vec![], vec![], None)),
        ] {
            assert_eq!(run(results), expected, "{results:?}");
        }
    }
}
