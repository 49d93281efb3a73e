//! Tests of `taint`, `drain`, `auth`, `events`, `certificate`, `create token`, `debug` and storage migrations.

use anyhow::{Result, ensure};

use crate::compat::kubectl::Kubectl;

/// Certificate signing request of a user.
const REQUEST: &str = "
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata:
  name: jane
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlIS01IRUNBUUF3RHpFTk1Bc0dBMVVFQXd3RWFtRnVaVEJaTUJNR0J5cUdTTTQ5QWdFR0NDcUdTTTQ5QXdFSApBMElBQkZONHBMRWlmREJFcUs5RDZ2M3p0ajNzY3dFekxTN2VnVWZ6enFUQWI2b0hlUGxzTDdyRWhNb1dVZEk2CkRsd1p4Y3FtaXJ3UTd2aU9FMXlWckwyYXhmZWdBREFLQmdncWhrak9QUVFEQWdOSkFEQkdBaUVBODZFS1U3TFkKQ0hBVHVUS2w3UHlxbG9SZWpKOXZQYjk3dzZOZ0ZpK2JDUUVDSVFDQVFsazJTa1VuQjNjOHVsSGJjQTE3ZDIwcgptVnM2UmV5RWxYSmRCcnYrZ3c9PQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
";

pub(super) async fn nodes(kubectl: &Kubectl) -> Result<()> {
    kubectl
        .says("taint node node-1 only=some:NoSchedule", "node/node-1 tainted")
        .await?;
    kubectl.says("taint node node-1 only-", "node/node-1 untainted").await?;
    kubectl.ok("create namespace emptied").await?;
    kubectl
        .ok("create deployment web --image=trireme.local/hello:1 -n emptied")
        .await?;
    kubectl
        .ok("rollout status deployment/web --timeout=90s -n emptied")
        .await?;
    let drained = kubectl
        .ok("drain node-1 --force --ignore-daemonsets --delete-emptydir-data --grace-period=1 --timeout=90s")
        .await?;
    let last = kubectl.words("node/node-1 evicted", 23, "node/node-1 drained");
    ensure!(drained.lines().any(|line| line == last), "{drained}");
    ensure!(drained.contains("pod/web-"), "{drained}");
    kubectl.ok("uncordon node-1").await?;
    kubectl
        .ok("rollout status deployment/web --timeout=90s -n emptied")
        .await?;
    access(kubectl).await?;
    certificates(kubectl).await?;
    migration(kubectl).await?;
    tokens_and_debuggers(kubectl).await?;
    kubectl.ok("delete namespace emptied --timeout=90s").await?;
    Ok(())
}

/// Stores all secrets again.
async fn migration(kubectl: &Kubectl) -> Result<()> {
    let migration = "apiVersion: storagemigration.k8s.io/v1beta1\nkind: StorageVersionMigration\nmetadata: {name: secrets}\n\
                     spec: {resource: {group: '', resource: secrets}}\n";
    kubectl.ok_with("create -f -", migration).await?;
    kubectl
        .ok("wait --for=condition=Succeeded storageversionmigration/secrets --timeout=30s")
        .await?;
    kubectl
        .says("get storageversionmigrations", "NAME RESOURCE\nsecrets secrets")
        .await?;
    kubectl.ok("delete storageversionmigration secrets").await?;
    Ok(())
}

/// Tests `auth`.
async fn access(kubectl: &Kubectl) -> Result<()> {
    kubectl.says("auth can-i create pods", "yes").await?;
    kubectl.says("auth can-i '*' '*' --all-namespaces", "yes").await?;
    let list = kubectl.ok("auth can-i --list").await?;
    ensure!(list.contains("[*]"), "{list}");
    if kubectl.is_since(28) {
        let whoami = kubectl.ok("auth whoami").await?;
        ensure!(whoami.contains("Username"), "{whoami}");
    }
    let role =
        "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\nmetadata: {name: r, namespace: emptied}\nrules: []\n";
    let reconciled = kubectl.ok_with("auth reconcile -f -", role).await?;
    ensure!(
        reconciled.contains("role.rbac.authorization.k8s.io/r reconciled"),
        "{reconciled}"
    );
    if kubectl.is_since(26) {
        let events = "events -n emptied --for=deployment/web";
        kubectl.shows_soon(events, "ScalingReplicaSet").await?;
    }
    let info = kubectl.ok("cluster-info").await?;
    ensure!(info.contains("is running at"), "{info}");
    Ok(())
}

async fn certificates(kubectl: &Kubectl) -> Result<()> {
    kubectl.ok_with("create -f -", REQUEST).await?;
    let approved = kubectl.ok("certificate approve jane").await?;
    ensure!(
        approved.contains("certificatesigningrequest.certificates.k8s.io/jane approved"),
        "{approved}"
    );
    kubectl
        .says(
            "get csr jane",
            "NAME AGE SIGNERNAME REQUESTOR REQUESTEDDURATION CONDITION
             jane *s kubernetes.io/kube-apiserver-client * <none> Approved*",
        )
        .await?;
    kubectl.ok("delete csr jane").await?;
    Ok(())
}

/// Tests `create token` and `debug`.
async fn tokens_and_debuggers(kubectl: &Kubectl) -> Result<()> {
    let pod = kubectl
        .shows_soon("get pods -n emptied -o jsonpath={.items[0].metadata.name}", "web-")
        .await?;
    if kubectl.is_since(24) {
        let token = kubectl.ok("create token default -n emptied").await?;
        ensure!(token.trim().split('.').count() == 3, "this is no token: {token}");
    }
    // Older versions use a kind that Kubernetes has removed.
    if kubectl.is_since(22) {
        kubectl
            .ok(&format!("debug {pod} -n emptied --image=trireme.local/hello:1 -- true"))
            .await?;
        let debuggers = kubectl
            .ok(&format!(
                "get pod {pod} -n emptied -o jsonpath={{.spec.ephemeralContainers[*].image}}"
            ))
            .await?;
        ensure!(debuggers == "trireme.local/hello:1", "{debuggers}");
    }
    Ok(())
}
