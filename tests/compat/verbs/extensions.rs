//! Tests that extensions of the API which do not answer stop nothing else.

use anyhow::{Result, ensure};
use trireme_tests::harness::{PATIENCE, wait_until};

use crate::compat::kubectl::Kubectl;

/// A kind with two versions, and a webhook without a server that should convert them.
const KIND: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gates.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {plural: gates, singular: gate, kind: Gate}
  conversion:
    strategy: Webhook
    webhook:
      clientConfig: {url: 'https://127.0.0.1:1/'}
      conversionReviewVersions: [v1]
  versions:
  - name: v1
    served: true
    storage: false
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  - name: v2
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
";

/// An object in the version in which it is stored.
const OBJECT: &str = "
apiVersion: example.com/v2
kind: Gate
metadata:
  name: north
  namespace: shop
";

/// An API server whose service does not exist.
const API_SERVER: &str = "
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata:
  name: v1.fish.example.com
spec:
  group: fish.example.com
  version: v1
  groupPriorityMinimum: 100
  versionPriority: 100
  insecureSkipTLSVerify: true
  service: {namespace: shop, name: fish}
";

pub(super) async fn dead_extensions(kubectl: &Kubectl) -> Result<()> {
    kubectl.ok("create namespace shop").await?;
    kubectl.ok_with("create -f -", KIND).await?;
    kubectl
        .ok("wait --for=condition=established --timeout=60s crd/gates.example.com")
        .await?;
    kubectl.ok_with("create -f -", OBJECT).await?;
    let refused = kubectl.run("get gates.v1.example.com --namespace=shop", "").await?;
    let words = "conversion webhook for example.com/v2, Kind=Gate failed: Post";
    ensure!(
        refused.code != 0 && refused.stderr.contains(words),
        "{}",
        refused.stderr
    );

    kubectl.ok_with("create -f -", API_SERVER).await?;
    kubectl
        .ok("wait --for=condition=Available=False --timeout=60s apiservice/v1.fish.example.com")
        .await?;
    // A controller registers the local versions, and makes each available with a second write.
    wait_until("the rows of the API services", PATIENCE, || async {
        let listed = kubectl.ok("get apiservices").await?;
        for (name, rest) in [
            ("v1.fish.example.com", ["shop/fish", "False (ServiceNotFound)"]),
            ("v1.apps", ["Local", "True"]),
            ("v2.example.com", ["Local", "True"]),
        ] {
            let mut rows = listed.lines();
            let row = rows.find(|row| row.split(' ').next() == Some(name));
            ensure!(
                row.is_some_and(|row| rest.iter().all(|cell| row.contains(cell))),
                "{listed}"
            );
        }
        Ok(true)
    })
    .await?;

    kubectl.ok("delete namespace shop --timeout=60s").await?;
    kubectl.ok("delete apiservice v1.fish.example.com").await?;
    kubectl.ok("delete crd gates.example.com --timeout=60s").await?;
    Ok(())
}
