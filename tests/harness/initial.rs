//! Waits for the objects that a new cluster creates by itself. `trireme up` can return before they exist.

use anyhow::{Context, Result, ensure};
use trireme_client::{Api, Client};
use trireme_proto::{
    TypedObject,
    api::{
        core::v1::{ConfigMap, Endpoints, ServiceAccount},
        flowcontrol::v1::FlowSchema,
        rbac::v1::ClusterRole,
    },
};

use super::{look::PATIENCE, wait::wait_until};

/// Namespaces of a new cluster.
const NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// Waits until a new cluster has its namespaces, default permissions, services and recovery key.
pub(super) async fn wait_for_initial_objects(client: &Client) -> Result<()> {
    // The leader creates these endpoints after the services, and the services after the network settings. The first server
    // stores those settings after the namespaces and the classes.
    wait_for::<Endpoints>(client, "default", "kubernetes").await?;
    // The last of the default roles, bindings, priority levels and flow schemas.
    wait_for::<FlowSchema>(client, "", "catch-all").await?;
    for namespace in NAMESPACES {
        wait_for::<ServiceAccount>(client, namespace, "default").await?;
        wait_for::<ConfigMap>(client, namespace, "kube-root-ca.crt").await?;
    }
    wait_for::<ConfigMap>(client, "kube-system", "extension-apiserver-authentication").await?;
    let roles = Api::<ClusterRole>::all(client);
    wait_until("the aggregated roles to have rules", PATIENCE, || async {
        for name in ["view", "edit", "admin"] {
            ensure!(!roles.get(name).await?.rules.is_empty(), "{name} has none");
        }
        Ok(true)
    })
    .await?;
    wait_until("the recovery key", PATIENCE, || async {
        Ok(!client.cluster_status().await?.unfetched_recovery_key.is_empty())
    })
    .await
}

/// Waits until an object exists. `namespace` is empty for a cluster-scoped kind.
async fn wait_for<K: TypedObject>(client: &Client, namespace: &str, name: &str) -> Result<()> {
    let api = Api::<K>::namespaced(client, namespace);
    let what = format!("{} {namespace}/{name}", <K as TypedObject>::KIND);
    wait_until(&what, PATIENCE, || async { Ok(api.get_opt(name).await?.is_some()) })
        .await
        .context("a new cluster lacks one of its initial objects")
}
