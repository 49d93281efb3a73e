//! Limits the memory of writes that reconciles have decided and not yet stored. Pure.
//!
//! Many owners of one large template would otherwise hold their copies at the same time.

use trireme_base::limits;
use trireme_registry::footprint;
use trireme_world::controller::Write;

/// Footprint of the large writes of running reconciles, in bytes.
#[derive(Debug, Default)]
pub(super) struct HeldWrites(usize);

impl HeldWrites {
    /// Counts the writes of a reconcile, and returns the bytes to release afterwards. Returns `None` if it must be repeated later.
    pub(super) fn hold(&mut self, writes: &[Write]) -> Option<usize> {
        let objects = writes.iter().filter_map(Write::object);
        let bytes = objects
            .map(|object| footprint(object.ops(), &object.to_protobuf()))
            .sum();
        if bytes <= limits::SMALL_RECONCILE_BYTES {
            return Some(0);
        }
        (self.0 < limits::scaled::HELD_WRITES_BYTES.now()).then(|| {
            self.0 += bytes;
            bytes
        })
    }

    pub(super) fn release(&mut self, bytes: usize) {
        self.0 -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use trireme_proto::api::core::v1::ConfigMap;

    use super::*;

    fn creates(value_bytes: usize) -> [Write; 1] {
        [Write::Create(Box::new(ConfigMap {
            data: [("key".to_owned(), "x".repeat(value_bytes))].into(),
            ..ConfigMap::default()
        }))]
    }

    #[test]
    fn large_writes_wait_for_room_and_small_ones_do_not() {
        let (mut held, large) = (HeldWrites::default(), creates(limits::SMALL_RECONCILE_BYTES));
        let first = held
            .hold(&creates(limits::scaled::HELD_WRITES_BYTES.now()))
            .expect("one always fits");
        assert_eq!(held.hold(&large), None);
        assert_eq!(held.hold(&creates(100)), Some(0));
        held.release(first);
        assert!(held.hold(&large).is_some());
    }
}
