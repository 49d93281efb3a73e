//! Kubernetes' conformance specs of [sig-apps] and [sig-scheduling] about the API alone. No controller runs here.

use super::*;

const MERGE: &str = "application/merge-patch+json";

/// A kind with a spec and a status that clients may write.
struct Sample {
    /// Path of its API version.
    version: &'static str,
    plural: &'static str,
    /// Fields besides the metadata.
    fields: Value,
    status: Value,
}

impl Sample {
    /// Path of its objects in the namespace `default`.
    fn path(&self) -> String {
        format!("{}/namespaces/default/{}", self.version, self.plural)
    }

    async fn create(&self, admin: &Http<'_>, name: &str) -> Value {
        let mut object = self.fields.clone();
        object["metadata"] = json!({"name": name, "labels": {"team": "red"}});
        admin.post(&self.path(), &object).await.good().json()
    }
}

/// All workloads, and what limits them.
fn samples() -> Vec<Sample> {
    let pods = json!({"metadata": {"labels": {"app": "web"}}, "spec": pod("web")["spec"]});
    let selector = json!({"matchLabels": {"app": "web"}});
    let mut once = pods.clone();
    once["spec"]["restartPolicy"] = json!("Never");
    let job = json!({"suspend": true, "template": once});
    let condition = json!({"conditions": [{"type": "StatusPatched", "status": "True"}]});
    let workload = |plural, spec: Value| Sample {
        version: "/apis/apps/v1",
        plural,
        fields: json!({"spec": spec}),
        status: condition.clone(),
    };
    let other = |version, plural, fields, status| Sample {
        version,
        plural,
        fields,
        status,
    };
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    vec![
        workload("deployments", json!({"selector": selector, "template": pods})),
        workload("replicasets", json!({"selector": selector, "template": pods})),
        workload("daemonsets", json!({"selector": selector, "template": pods})),
        workload(
            "statefulsets",
            json!({"selector": selector, "template": pods, "serviceName": "web"}),
        ),
        other("/apis/batch/v1", "jobs", json!({"spec": job}), condition.clone()),
        other(
            "/apis/batch/v1",
            "cronjobs",
            json!({"spec": {"schedule": "*/1 * * * *", "jobTemplate": {"spec": job}}}),
            json!({"lastScheduleTime": "2030-01-01T00:00:00Z"}),
        ),
        other(
            "/api/v1",
            "replicationcontrollers",
            json!({"spec": {"selector": {"app": "web"}, "template": pods}}),
            condition.clone(),
        ),
        other(
            "/apis/policy/v1",
            "poddisruptionbudgets",
            json!({"spec": {"selector": selector, "minAvailable": 1}}),
            json!({"disruptedPods": {"web-1": "2030-01-01T00:00:00Z"}}),
        ),
        other(
            "/apis/autoscaling/v2",
            "horizontalpodautoscalers",
            json!({"spec": {"scaleTargetRef": target, "maxReplicas": 3}}),
            json!({"desiredReplicas": 2}),
        ),
        other(
            "/apis/apps/v1",
            "controllerrevisions",
            json!({"data": {"spec": {}}, "revision": 1}),
            Value::Null,
        ),
        other(
            "/api/v1",
            "limitranges",
            json!({"spec": {"limits": [{"type": "Container", "default": {"cpu": "1"}}]}}),
            Value::Null,
        ),
    ]
}

/// - Conformance: ControllerRevision should manage the lifecycle of a ControllerRevision.
/// - Conformance: CronJob should support CronJob API operations.
/// - Conformance: Daemon set should list and delete a collection of DaemonSets.
/// - Conformance: Deployment should run the lifecycle of a Deployment.
/// - Conformance: DisruptionController should create a PodDisruptionBudget, and should list and delete a collection of
///   PodDisruptionBudgets.
/// - Conformance: Job should manage the lifecycle of a job.
/// - Conformance: LimitRange should list, patch and delete a LimitRange by collection.
/// - Conformance: ReplicaSet should list and delete a collection of ReplicaSets; ReplicaSet Replace and Patch tests.
/// - Conformance: ReplicationController should test the lifecycle of a ReplicationController.
/// - Conformance: StatefulSet should list, patch and delete a collection of StatefulSets.
#[tokio::test]
async fn workloads_are_listed_changed_and_deleted_by_selector() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    for sample in samples() {
        let (plural, path) = (sample.plural, sample.path());
        let count = async |selector: &str| {
            let everywhere = format!("{}/{plural}?labelSelector={selector}", sample.version);
            let list = admin.get(&everywhere).await.good().json();
            list["items"].as_array().map_or(0, Vec::len)
        };
        for name in ["a", "b"] {
            sample.create(&admin, name).await;
        }
        assert_eq!(count("team%3Dred").await, 2, "{plural}");

        let one = format!("{path}/a");
        let patch = r#"{"metadata":{"labels":{"patched":"true"}}}"#;
        let mut changed = admin.send(Method::PATCH, &one, MERGE, patch).await.good().json();
        assert_eq!(changed["metadata"]["labels"]["patched"], "true", "{plural}");
        changed["metadata"]["annotations"] = json!({"updated": "true"});
        let updated = admin.send(Method::PUT, &one, JSON, changed.to_string()).await.good();
        assert_eq!(updated.json()["metadata"]["annotations"]["updated"], "true", "{plural}");

        let background = "propagationPolicy=Background";
        let selected = format!("{path}?labelSelector=patched%3Dtrue&{background}");
        admin.delete(&selected).await.good();
        assert_eq!((count("patched").await, count("team%3Dred").await), (0, 1), "{plural}");
        admin.delete(&format!("{path}/b?{background}")).await.good();
        assert_eq!(admin.get(&format!("{path}/b")).await.code, 404, "{plural}");
    }
}

/// - Conformance: CronJob should support CronJob API operations.
/// - Conformance: Daemon set should verify changes to a daemon set status.
/// - Conformance: Deployment should validate Deployment Status endpoints.
/// - Conformance: DisruptionController should update/patch PodDisruptionBudget status.
/// - Conformance: Job should apply changes to a job status.
/// - Conformance: ReplicaSet should validate Replicaset Status endpoints.
/// - Conformance: StatefulSet should validate Statefulset Status endpoints.
#[tokio::test]
async fn the_status_of_workloads_is_read_patched_and_replaced() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    for sample in samples().iter().filter(|sample| !sample.status.is_null()) {
        let plural = sample.plural;
        let created = sample.create(&admin, "web").await;
        let target = format!("{}/web/status", sample.path());
        let read = admin.get(&target).await.good().json();
        assert_eq!(read["metadata"]["uid"], created["metadata"]["uid"], "{plural}");

        let patch = json!({"metadata": {"annotations": {"patchedstatus": "true"}}, "status": sample.status});
        let patched = admin.send(Method::PATCH, &target, MERGE, patch.to_string()).await;
        let mut patched = patched.good().json();
        assert_eq!(patched["metadata"]["annotations"]["patchedstatus"], "true", "{plural}");
        let (field, value) = sample
            .status
            .as_object()
            .and_then(|fields| fields.iter().next())
            .expect("a field");
        let is_there = |object: &Value| match value.as_array() {
            // The server adds times.
            Some(conditions) => object["status"][field][0]["type"] == conditions[0]["type"],
            None => object["status"][field] == *value,
        };
        assert!(is_there(&patched), "{plural}: {patched}");

        // Neither the spec nor labels are part of the status.
        patched["metadata"]["annotations"]["patchedstatus"] = json!("again");
        patched["metadata"]["labels"]["team"] = json!("blue");
        patched["spec"] = json!({});
        let replaced = admin.send(Method::PUT, &target, JSON, patched.to_string()).await.good();
        let seen = admin.get(&format!("{}/web", sample.path())).await.good().json();
        assert_eq!(replaced.json(), seen, "{plural}");
        assert!(is_there(&seen), "{plural}: {seen}");
        assert_eq!(
            (
                &seen["metadata"]["annotations"]["patchedstatus"],
                &seen["metadata"]["labels"]["team"],
                &seen["spec"]
            ),
            (&json!("again"), &json!("red"), &created["spec"]),
            "{plural}"
        );
    }
}

/// - Conformance: Deployment should have a working scale subresource.
/// - Conformance: ReplicaSet should have a working scale subresource.
/// - Conformance: ReplicationController should get and update a ReplicationController scale.
/// - Conformance: StatefulSet should have a working scale subresource.
#[tokio::test]
async fn workloads_have_a_working_scale_subresource() {
    let server = TestServer::start().await;
    let admin = Http::admin(&server);
    let scalable = ["deployments", "replicasets", "replicationcontrollers", "statefulsets"];
    for sample in samples().iter().filter(|sample| scalable.contains(&sample.plural)) {
        let plural = sample.plural;
        sample.create(&admin, "web").await;
        let target = format!("{}/web/scale", sample.path());
        let mut scale = admin.get(&target).await.good().json();
        assert_eq!(
            (&scale["kind"], &scale["spec"]["replicas"]),
            (&json!("Scale"), &json!(1)),
            "{plural}"
        );
        scale["spec"]["replicas"] = json!(2);
        let updated = admin.send(Method::PUT, &target, JSON, scale.to_string()).await.good();
        assert_eq!(updated.json()["spec"]["replicas"], 2, "{plural}");
        let (strategic, patch) = ("application/strategic-merge-patch+json", r#"{"spec":{"replicas":4}}"#);
        admin.send(Method::PATCH, &target, strategic, patch).await.good();
        let object = admin.get(&format!("{}/web", sample.path())).await.good().json();
        assert_eq!(object["spec"]["replicas"], 4, "{plural}");
    }
}
