//! Reads the objects of `metrics.k8s.io`: the usage that the leader knows, with the names and labels of this server's world.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;
use trireme_apimachinery::kind_info::KindInfo;
use trireme_base::status::ApiError;
use trireme_kinds::object::{Object, ObjectKey};
use trireme_proto::{api::core::v1::Pod, v1::ReadUsageRequest};
use trireme_registry::world_cache::WorldCache;
use trireme_world::ReportedUsage;

use super::usage::UsageReports;
use crate::peers::ServerPeers;

/// Reads resource usage of the cluster.
#[async_trait]
pub trait ResourceMetrics: Send + Sync + 'static {
    /// Returns objects of a kind of `metrics.k8s.io`: one if `key` has a name, else all of its namespace or of the cluster.
    ///
    /// # Errors
    /// `ServiceUnavailable` if the leader does not answer.
    async fn metrics(&self, info: &'static KindInfo, key: &ObjectKey) -> Result<Vec<Box<dyn Object>>, ApiError>;
}

/// Reads resource usage on any server.
pub struct ResourceMetricsReader {
    /// Reports that this server knows. Those of the leader are complete.
    pub reports: Arc<UsageReports>,
    /// This server's view of the cluster.
    pub world: Arc<WorldCache>,
    /// The other servers.
    pub peers: Arc<ServerPeers>,
}

impl ResourceMetricsReader {
    /// Returns what is needed for the objects.
    fn request(&self, info: &KindInfo, key: &ObjectKey) -> ReadUsageRequest {
        let is_of_nodes = !info.namespaced;
        let node = if is_of_nodes || key.name.is_empty() {
            key.name.clone()
        } else {
            let node_of = |pod: &Pod| pod.spec.as_ref().map(|spec| spec.node_name.clone());
            self.world
                .read(|world| world.get(key).and_then(node_of))
                .unwrap_or_default()
        };
        ReadUsageRequest {
            node,
            without_pods: is_of_nodes,
            namespace: key.namespace.clone(),
        }
    }

    async fn usage(&self, request: ReadUsageRequest) -> Result<ReportedUsage, ApiError> {
        if self.peers.leads() {
            return Ok(self.reports.latest(Instant::now()));
        }
        let mut usage = ReportedUsage::default();
        for report in self.peers.read_usage(request).await? {
            usage.set(&report.node, report.usage.unwrap_or_default());
        }
        Ok(usage)
    }
}

#[async_trait]
impl ResourceMetrics for ResourceMetricsReader {
    async fn metrics(&self, info: &'static KindInfo, key: &ObjectKey) -> Result<Vec<Box<dyn Object>>, ApiError> {
        let usage = self.usage(self.request(info, key)).await?;
        Ok(self.world.read(|world| usage.objects(world, info, key)))
    }
}
