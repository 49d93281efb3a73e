//! Splits the writes of a reconcile into batches. The writes of one batch can execute at the same time.
//!
//! Creates of one kind go out in batches of 1, 2, 4 and so on, and the first batch with a failure ends the rest. If a
//! quota permits none of 500 pods, only one is attempted.

use super::Write;

/// Splits `writes` into batches, in order.
pub fn batches(writes: Vec<Write>) -> Vec<Vec<Write>> {
    let mut batches: Vec<Vec<Write>> = Vec::new();
    let mut size = 1;
    for write in writes {
        match batches.last_mut() {
            Some(batch) if follows(batch, &write) && batch.len() < size => batch.push(write),
            Some(batch) if follows(batch, &write) => {
                size *= 2;
                batches.push(vec![write]);
            }
            Some(_) | None => {
                size = if matches!(write, Write::Create(_)) {
                    1
                } else {
                    usize::MAX
                };
                batches.push(vec![write]);
            }
        }
    }
    batches
}

/// True if the write does not depend on those of the batch. Objects of different kinds are created in order, because
/// pods refer to others. Updates of one part are of different objects, because a second one would name an old version.
fn follows(batch: &[Write], write: &Write) -> bool {
    match (batch.last(), write) {
        (Some(Write::Create(last)), Write::Create(next)) => last.info().kind == next.info().kind,
        (Some(Write::Delete { .. }), Write::Delete { .. })
        | (Some(Write::Disrupt { .. }), Write::Disrupt { .. })
        | (Some(Write::Bind { .. }), Write::Bind { .. })
        | (Some(Write::UpdateStatus(_)), Write::UpdateStatus(_))
        | (Some(Write::UpdateMetadata(_)), Write::UpdateMetadata(_)) => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use trireme_kinds::{
        facts::owners,
        kind::Kind,
        testing::{mk_pod, mk_service},
    };
    use trireme_proto::api::core::v1::Pod;

    use super::*;

    fn sizes(writes: Vec<Write>) -> Vec<usize> {
        batches(writes).iter().map(Vec::len).collect()
    }

    fn create(count: usize) -> impl Iterator<Item = Write> {
        (0..count).map(|index| Write::Create(Box::new(mk_pod("default", &format!("p{index}")))))
    }

    #[test]
    fn creates_go_in_growing_batches_and_others_together() {
        assert_eq!(sizes(create(10).collect()), [1, 2, 4, 3]);
        let pod = mk_pod("default", "old");
        let delete = || Write::Delete {
            info: &Pod::INFO,
            key: owners::key_of(&pod),
            uid: String::new(),
            resource_version: String::new(),
            grace_period_seconds: None,
        };
        let status = Write::UpdateStatus(Box::new(pod.clone()));
        let service = Write::Create(Box::new(mk_service("default", "web")));
        let writes = create(2).chain([service]).chain(create(3));
        let writes = writes.chain((0..9).map(|_| delete())).chain([status]).collect();
        assert_eq!(sizes(writes), [1, 1, 1, 1, 2, 9, 1]);
    }
}
