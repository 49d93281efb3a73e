//! Registry of the components that have metrics.

use std::sync::{Arc, Mutex, PoisonError};

use super::page::Page;

/// Component with metrics.
pub trait Collect: Send + Sync {
    /// Adds the component's metrics, always the same ones. May block for a moment.
    fn collect(&self, page: &mut Page);
}

/// Registered components.
#[derive(Default)]
pub struct Registry {
    components: Mutex<Vec<Arc<dyn Collect>>>,
}

impl Registry {
    /// Registers a component.
    pub fn register(&self, component: Arc<dyn Collect>) {
        self.lock().push(component);
    }

    /// Collects all metrics. Blocking.
    pub fn page(&self) -> Page {
        let components = self.lock().clone();
        let mut page = Page::default();
        for component in components {
            component.collect(&mut page);
        }
        page
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Arc<dyn Collect>>> {
        self.components.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
