//! Values that the users of one namespace share, such as its limits.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// One value for each namespace. It exists only while it is in use.
#[derive(Debug)]
pub struct PerNamespace<T>(Mutex<BTreeMap<String, Weak<T>>>);

impl<T> Default for PerNamespace<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerNamespace<T> {
    /// Returns the value of a namespace. Calls `make` if nobody uses one.
    pub fn get_or_make(&self, namespace: &str, make: impl FnOnce() -> T) -> Arc<T> {
        // No code panics while it holds this lock.
        let mut values = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = values.get(namespace).and_then(Weak::upgrade) {
            return known;
        }
        values.retain(|_, value| value.strong_count() > 0);
        let fresh = Arc::new(make());
        values.insert(namespace.to_owned(), Arc::downgrade(&fresh));
        fresh
    }
}
