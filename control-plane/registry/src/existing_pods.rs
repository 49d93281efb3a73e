//! Checks the pods of a namespace that begins to enforce a Pod Security Standard. They go on running, so its writer is warned.

use trireme_admission::PodSecurityStandard;
use trireme_base::limits::POD_SECURITY_CHECKED_PODS_MAX;
use trireme_kv::{Consistency, KeyRange, KvError, RangePages};
use trireme_proto::api::core::v1::Pod;

use super::{Registry, Stored};
use crate::admission::ops_of;

impl Registry {
    /// Returns warnings about the pods of a namespace that break a standard.
    pub async fn warnings_about_pods(&self, namespace: &str, standard: PodSecurityStandard) -> Vec<String> {
        let Ok(stored) = self.first_pods(namespace).await else {
            return vec!["failed to list pods while checking new PodSecurity enforce level".to_owned()];
        };
        let checked = stored.iter().take(POD_SECURITY_CHECKED_PODS_MAX);
        let pods = checked.filter_map(|pod| pod.peek().ok()?.downcast_ref::<Pod>().cloned());
        let mut warnings = standard.warnings_about(namespace, pods);
        if stored.len() > POD_SECURITY_CHECKED_PODS_MAX {
            let limit = POD_SECURITY_CHECKED_PODS_MAX;
            warnings.push(format!(
                "new PodSecurity enforce level only checked against the first {limit} pods"
            ));
        }
        warnings
    }

    /// Reads the pods of a namespace, until there are more than are checked.
    async fn first_pods(&self, namespace: &str) -> Result<Vec<Stored>, KvError> {
        let ops = ops_of("", "pods");
        let range = KeyRange::prefix(trireme_kinds::namespace_prefix(ops.info(), namespace));
        let mut pages = RangePages::new(&*self.kv, range, Consistency::Linearizable);
        let mut pods = Vec::new();
        while pods.len() <= POD_SECURITY_CHECKED_PODS_MAX
            && let Some(page) = pages.next().await?
        {
            pods.extend(page.iter().filter_map(|kv| Stored::of_kind(ops, kv)));
        }
        Ok(pods)
    }
}
