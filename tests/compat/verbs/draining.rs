//! Tests `drain` with a disruption budget.

use anyhow::{Result, ensure};
use trireme_tests::harness::workspace;

use crate::compat::kubectl::Kubectl;

/// First minor version of `kubectl` that creates budgets of `policy/v1`.
const BUDGETS_SINCE: u32 = 21;

pub(super) async fn drain(kubectl: &Kubectl) -> Result<()> {
    if !kubectl.is_since(BUDGETS_SINCE) {
        return Ok(());
    }
    // The scheduler avoids a node that still has the taint of its start.
    kubectl
        .says_soon("get nodes -o jsonpath={.items[*].spec.taints}", "")
        .await?;
    let hello = workspace().join("examples/hello.yaml").display().to_string();
    kubectl.ok(&format!("apply -f {hello}")).await?;
    kubectl.ok("rollout status deployment/hello --timeout=90s").await?;
    kubectl
        .says(
            "create pdb hello --selector=app=hello --min-available=3",
            "poddisruptionbudget.policy/hello created",
        )
        .await?;
    let counted = "wait --for=jsonpath={.status.currentHealthy}=3 pdb/hello --timeout=30s";
    kubectl.ok(counted).await?;
    kubectl
        .says(
            "get pdb hello",
            "NAME MIN AVAILABLE MAX UNAVAILABLE ALLOWED DISRUPTIONS AGE\nhello 3 N/A 0 *s",
        )
        .await?;
    let refused = kubectl.run("drain node-1 --timeout=3s", "").await?;
    ensure!(
        refused.code == 1 && refused.stderr.contains("would violate the pod's disruption budget"),
        "{}",
        refused.stderr
    );
    let here = "get pods -l app=hello --field-selector=spec.nodeName=node-1 -o name";
    ensure!(!kubectl.ok(here).await?.is_empty(), "nothing left node-1");
    kubectl
        .says(
            "patch pdb hello -p '{\"spec\":{\"minAvailable\":2}}'",
            "poddisruptionbudget.policy/hello patched",
        )
        .await?;
    // Pods are evicted one by one, each after the previous one was replaced.
    kubectl.ok("drain node-1 --timeout=90s").await?;
    let left = kubectl.ok(here).await?;
    ensure!(left.is_empty(), "a drained node has pods: {left}");
    kubectl.ok("rollout status deployment/hello --timeout=60s").await?;
    // An eviction lowers the allowed disruptions at once, and the number of healthy pods only later.
    kubectl
        .says_soon(
            "get pdb hello",
            "NAME MIN AVAILABLE MAX UNAVAILABLE ALLOWED DISRUPTIONS AGE\nhello 2 N/A 1 *",
        )
        .await?;
    kubectl.ok(counted).await?;
    Ok(())
}
