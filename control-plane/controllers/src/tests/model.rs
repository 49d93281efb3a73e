//! Model check: all controllers and the scheduler work on random small clusters, while random things happen to these.
//!
//! A pod gets one node and its phase only moves forwards (I4). A pod of a StatefulSet vanishes only after its end, or with
//! its node (I7). Some time after the last event nothing changes any more, and nothing is missing (I8). So controllers that
//! undo each other's work are found, also in combinations that no other test has. Equal seeds give equal runs.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::Arc,
};

use serde_json::{Value, json};
use trireme_admission::network_settings::{NAMESPACE, POOL_NAME};
use trireme_kinds::{
    facts::{owners, pods},
    kind::{Kind, metadata_of},
    object::{Object, ObjectKey},
    testing::mk_namespace,
};
use trireme_proto::{
    api::{
        apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet},
        autoscaling::v2::HorizontalPodAutoscaler,
        batch::v1::Job,
        core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service},
        discovery::v1::EndpointSlice,
        networking::v1::IpAddress,
        policy::v1::PodDisruptionBudget,
        scheduling::v1alpha2::PodGroup,
    },
    json::decode_value,
};
use trireme_world::{World, storage::local_path};

use crate::{harness::Harness, rebalancing::MAY_MOVE};

/// Number of clusters.
const CLUSTERS: u64 = 24;
/// Number of events in each of them.
const EVENTS: usize = 30;
/// Seconds after the last event in which everything must come to rest. All delays but those of failed jobs are shorter.
const REST_SECONDS: i64 = 700;
/// Steps that all loops together may take after an event until nothing is left to do at that time.
const STEPS: usize = 20_000;

/// Facts about a pod since it was first seen.
struct Known {
    key: ObjectKey,
    node: String,
    phase: usize,
    is_of_set: bool,
}

/// Nodes whose agents are cut off, shared with the check.
type Lost = Rc<RefCell<BTreeSet<String>>>;

struct Model {
    harness: Harness,
    lost: Lost,
    random: u64,
    /// Number of objects and changes so far, for new names and images.
    count: usize,
}

fn decoded<K: Kind>(json: &Value) -> K {
    decode_value(json).expect("an object").value
}

/// Returns the check of I4 and I7 for every state of the store.
fn invariants(lost: Lost) -> impl Fn(&World) {
    let known: RefCell<BTreeMap<String, Known>> = RefCell::default();
    move |world| {
        let mut known = known.borrow_mut();
        for pod in world.list::<Pod>("") {
            let rank = ["", "Pending", "Running", "Succeeded", "Failed"];
            let phase = rank.iter().position(|phase| *phase == pods::status(pod).phase).unwrap();
            let before = known.entry(owners::uid_of(pod).to_owned()).or_insert_with(|| Known {
                key: owners::key_of(pod),
                node: String::new(),
                phase: 0,
                is_of_set: owners::controller_named::<StatefulSet>(metadata_of(pod)).is_some(),
            });
            let node = &pods::spec(pod).node_name;
            assert!(
                before.node.is_empty() || before.node == *node,
                "I4: {} moved",
                before.key
            );
            assert!(before.phase.min(3) <= phase.min(3), "I4: {} went back", before.key);
            node.clone_into(&mut before.node);
            before.phase = phase;
        }
        known.retain(|uid, pod| {
            let exists = world.get::<Pod>(&pod.key).is_some_and(|now| owners::uid_of(now) == uid);
            let may_run = pod.phase < 3 && lost.borrow().contains(&pod.node);
            let has_node = world.get::<Node>(&ObjectKey::new("", pod.node.as_str())).is_some();
            let is_safe = exists || !pod.is_of_set || !may_run || !has_node;
            assert!(is_safe, "I7: {} may still run on {}", pod.key, pod.node);
            exists
        });
    }
}

impl Model {
    fn new(seed: u64) -> Self {
        let lost = Lost::default();
        let mut harness = Harness::new(3, seed);
        harness.lags = seed % 2 == 1;
        harness.stumbles = seed % 3 == 1;
        harness.always(invariants(Rc::clone(&lost)));
        harness.run_program(|pod| {
            let is_of_job = owners::controller_named::<Job>(metadata_of(pod)).is_some();
            is_of_job.then(|| i32::from(metadata_of(pod).name.contains("fails")))
        });
        harness.create(mk_namespace(NAMESPACE));
        harness.create(local_path::storage_class());
        Self {
            harness,
            lost,
            random: trireme_apimachinery::hash::mix(seed),
            count: 0,
        }
    }

    fn pick(&mut self, count: usize) -> usize {
        self.random = trireme_apimachinery::hash::mix(self.random);
        usize::try_from(self.random >> 32).unwrap() % count
    }

    fn name(&mut self, prefix: &str) -> String {
        self.count += 1;
        format!("{prefix}-{}", self.count)
    }

    /// Returns the key of some object of a kind that is not being deleted.
    fn some<K: Kind>(&mut self) -> Option<ObjectKey> {
        let all = self.harness.list::<K>().into_iter();
        let keys: Vec<ObjectKey> = all
            .filter(|object| !owners::is_terminating(*object))
            .map(owners::key_of)
            .collect();
        (!keys.is_empty()).then(|| keys[self.pick(keys.len())].clone())
    }

    fn change<K: Kind>(&mut self, change: impl FnOnce(&mut K)) {
        if let Some(key) = self.some::<K>() {
            self.harness.change::<K>(&key.namespace, &key.name, change);
        }
    }

    fn delete<K: Kind>(&mut self) {
        if let Some(key) = self.some::<K>() {
            self.harness.delete::<K>(&key.namespace, &key.name, None);
        }
    }

    /// The template of pods with a label.
    fn template(&mut self, app: &str) -> Value {
        let mut labels = json!({"app": app});
        if self.pick(2) == 0 {
            labels[MAY_MOVE] = "true".into();
        }
        let cpu = ["50m", "200m"][self.pick(2)];
        let requests = json!({ "cpu": cpu });
        json!({"metadata": {"labels": labels}, "spec": {"containers": [
            {"name": "main", "image": "hello:1", "resources": {"requests": requests}},
        ]}})
    }

    fn event(&mut self) {
        match self.pick(24) {
            0 | 1 => self.create_deployment(),
            2 => {
                let replicas = i32::try_from(self.pick(5)).unwrap();
                self.change::<Deployment>(|it| it.spec.as_mut().unwrap().replicas = Some(replicas));
            }
            3 => {
                let image = self.name("hello:next");
                self.change::<Deployment>(|it| {
                    let template = it.spec.as_mut().unwrap().template.as_mut().unwrap();
                    template.spec.as_mut().unwrap().containers[0].image = image;
                });
            }
            4 => self.create_stateful_set(),
            5 => {
                let replicas = i32::try_from(self.pick(4)).unwrap();
                self.change::<StatefulSet>(|it| it.spec.as_mut().unwrap().replicas = Some(replicas));
            }
            6 => self.create_daemon_set(),
            7 => self.create_job(),
            8 => self.create_service(),
            9 => {
                let kind = ["ClusterIP", "NodePort", "LoadBalancer"][self.pick(3)];
                self.change::<Service>(|it| it.spec.as_mut().unwrap().r#type = kind.into());
            }
            10 => self.create_rules(),
            11 => self.set_pool(),
            12 => self.delete::<Pod>(),
            13 => match self.pick(5) {
                0 => self.delete::<Deployment>(),
                1 => self.delete::<StatefulSet>(),
                2 => self.delete::<DaemonSet>(),
                3 => self.delete::<Job>(),
                _ => self.delete::<Service>(),
            },
            14 => match self.pick(4) {
                0 => self.delete::<ReplicaSet>(),
                1 => self.delete::<EndpointSlice>(),
                2 => self.delete::<IpAddress>(),
                _ => self.delete::<PersistentVolumeClaim>(),
            },
            15 => {
                let name = self.name("node");
                self.harness.add_node(&name);
            }
            16 | 17 => self.lose_node(),
            18 | 19 => self.find_node(),
            20 => {
                let is_closed = self.pick(2) == 0;
                self.change::<Node>(|it| it.spec.get_or_insert_default().unschedulable = is_closed);
            }
            21 => {
                let zone = self.name("zone");
                self.change::<Node>(|it| {
                    let labels = &mut it.metadata.as_mut().unwrap().labels;
                    labels.insert("topology.kubernetes.io/zone".into(), zone);
                });
            }
            22 => self.harness.new_leader(),
            _ => {
                let seconds = i64::try_from(self.pick(60)).unwrap();
                self.harness.pass_seconds(seconds);
            }
        }
    }

    fn create_deployment(&mut self) {
        let name = self.name("web");
        let (replicas, template) = (self.pick(5), self.template(&name));
        self.harness.create(decoded::<Deployment>(&json!({
            "metadata": {"namespace": "default", "name": name, "labels": {"app": name}},
            "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template},
        })));
    }

    fn create_stateful_set(&mut self) {
        let name = self.name("set");
        let (replicas, template) = (self.pick(4), self.template(&name));
        let management = ["OrderedReady", "Parallel"][self.pick(2)];
        let mut spec = json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template,
            "serviceName": name, "podManagementPolicy": management});
        if self.pick(2) == 0 {
            let claim = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": local_path::CLASS,
                "resources": {"requests": {"storage": "1Gi"}}});
            spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim}]);
            let policy = ["Retain", "Delete"][self.pick(2)];
            spec["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": policy, "whenScaled": policy});
        }
        self.harness.create(decoded::<StatefulSet>(
            &json!({"metadata": {"namespace": "default", "name": name}, "spec": spec}),
        ));
    }

    fn create_daemon_set(&mut self) {
        let name = self.name("agent");
        let template = self.template(&name);
        self.harness.create(decoded::<DaemonSet>(&json!({
            "metadata": {"namespace": "default", "name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": template},
        })));
    }

    /// Creates a Job. Some fail, and some are gangs.
    fn create_job(&mut self) {
        let kind = ["works", "fails"][self.pick(2)];
        let (name, count) = (self.name(kind), 1 + self.pick(3));
        let mut template = self.template(&name);
        template["spec"]["restartPolicy"] = "Never".into();
        if self.pick(2) == 0 {
            template["spec"]["schedulingGroup"] = json!({"podGroupName": name});
            self.harness.create(decoded::<PodGroup>(&json!({
                "metadata": {"namespace": "default", "name": name},
                "spec": {"schedulingPolicy": {"gang": {"minCount": count}}},
            })));
        }
        self.harness.create(decoded::<Job>(&json!({
            "metadata": {"namespace": "default", "name": name},
            "spec": {"completions": count, "parallelism": count, "backoffLimit": 1, "template": template},
        })));
    }

    fn create_service(&mut self) {
        let app = self
            .some::<Deployment>()
            .map_or_else(|| "none".to_owned(), |key| key.name);
        let name = self.name("front");
        let kind = ["ClusterIP", "NodePort", "LoadBalancer"][self.pick(3)];
        self.harness.create(decoded::<Service>(&json!({
            "metadata": {"namespace": "default", "name": name},
            "spec": {"type": kind, "selector": {"app": app}, "ports": [{"port": 80}],
                "trafficDistribution": "PreferSameZone"},
        })));
    }

    /// Creates a disruption budget and an autoscaler for a Deployment. There can be several for the same.
    fn create_rules(&mut self) {
        let Some(target) = self.some::<Deployment>() else {
            return;
        };
        let (name, app) = (self.name("rules"), &target.name);
        let metadata = json!({"namespace": "default", "name": name});
        let least = 1 + self.pick(3);
        self.harness
            .create(decoded::<PodDisruptionBudget>(&json!({"metadata": metadata,
            "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": app}}}})));
        self.harness.create(decoded::<HorizontalPodAutoscaler>(
            &json!({"metadata": metadata, "spec": {
                "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": app},
                "minReplicas": least, "maxReplicas": least + 2,
                "metrics": [{"type": "Resource", "resource": {
                    "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}],
            }}),
        ));
    }

    /// Gives load balancers a pool of a few addresses.
    fn set_pool(&mut self) {
        let last = 1 + self.pick(4);
        let pool = json!({"metadata": {"namespace": NAMESPACE, "name": POOL_NAME},
            "data": {"addresses": format!("192.0.2.1-192.0.2.{last}")}});
        let pool: ConfigMap = decoded(&pool);
        if self
            .harness
            .list::<ConfigMap>()
            .iter()
            .any(|map| metadata_of(*map).name == POOL_NAME)
        {
            self.harness
                .change::<ConfigMap>(NAMESPACE, POOL_NAME, |map| map.data = pool.data);
        } else {
            self.harness.create(pool);
        }
    }

    /// Cuts off a node, or deletes one.
    fn lose_node(&mut self) {
        let Some(key) = self.some::<Node>() else { return };
        if self.pick(4) == 0 {
            self.harness.delete::<Node>("", &key.name, None);
        }
        self.harness.alive.remove(&key.name);
        self.lost.borrow_mut().insert(key.name);
    }

    /// Lets a node come back that is cut off.
    fn find_node(&mut self) {
        let lost: Vec<String> = self.lost.borrow().iter().cloned().collect();
        if !lost.is_empty() {
            let name = &lost[self.pick(lost.len())];
            self.lost.borrow_mut().remove(name);
            let exists = self
                .harness
                .list::<Node>()
                .iter()
                .any(|node| metadata_of(*node).name == *name);
            if exists {
                self.harness.alive.insert(name.clone());
            } else {
                self.harness.add_node(name);
            }
        }
    }

    /// Checks that nothing changes any more, and that every Deployment has its pods.
    fn check_rest(&mut self, seed: u64) {
        self.harness.lags = false;
        self.harness.stumbles = false;
        self.harness.full_pass();
        self.harness.settle_within(STEPS);
        self.harness.pass_seconds(REST_SECONDS);
        let revision = self.harness.store.revision();
        self.harness.full_pass();
        self.harness.settle_within(STEPS);
        let version = |object: &Arc<dyn Object>| object.metadata().resource_version.parse::<i64>().unwrap();
        let all = self.harness.store.tables().flat_map(|table| table.list(""));
        let changed = all.filter(|object| version(object) > revision);
        let changed: Vec<String> = changed
            .map(|object| format!("{} {}", object.info().kind, object.key()))
            .collect();
        let later = self.harness.store.revision();
        assert_eq!(
            later, revision,
            "seed {seed}: controllers still change something: {changed:?}"
        );

        let usable = self.harness.list::<Node>().into_iter().filter(|node| {
            let is_open = !node.spec.as_ref().is_some_and(|spec| spec.unschedulable);
            is_open && self.harness.alive.contains(&metadata_of(*node).name)
        });
        let has_room = usable.count() > 1;
        for deployment in self.harness.list::<Deployment>() {
            let app = &metadata_of(deployment).name;
            let active = self.harness.active_pods().into_iter();
            let own: Vec<&Pod> = active
                .filter(|pod| metadata_of(*pod).labels.get("app") == Some(app))
                .collect();
            let wanted = deployment.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1);
            let wanted = usize::try_from(wanted).unwrap();
            // A rollout whose new pods cannot get ready keeps old pods, and a quarter more in all.
            let surge = if own.iter().all(|pod| pods::is_ready(pod)) {
                0
            } else {
                wanted.div_ceil(4)
            };
            assert!(
                (wanted..=wanted + surge).contains(&own.len()),
                "seed {seed}: {} pods of {app} instead of {wanted}",
                own.len()
            );
            let waits = own.iter().any(|pod| !pods::is_bound(pod));
            assert!(!has_room || !waits, "seed {seed}: pods of {app} have no node");
        }
    }
}

#[test]
fn random_clusters_come_to_rest() {
    for seed in 0..CLUSTERS {
        let mut model = Model::new(seed);
        for _ in 0..EVENTS {
            model.event();
            let steps = model.pick(60);
            model.harness.steps(steps);
        }
        model.check_rest(seed);
    }
}
