//! `./x bench extension`: measures custom resources beside a built-in kind, definitions, rules in CEL, and admission.
//!
//! The custom objects have the same fields and values as the PodTemplates with which they are compared. Each kind gets
//! a cluster of its own.

use std::{ops::Range, path::PathBuf, time::Duration};

use anyhow::{Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use http_body_util::BodyExt;
use prost::Message as _;
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use trireme_client::Channel;
use trireme_proto::{api::meta::v1::ObjectMeta, json::decode_value};
use trireme_tests::harness::{Cluster, condition, poll_until};

use super::{
    NAMESPACE, PATIENCE, READERS, SETTLE, clients, creates::CLIENTS, lists::Asked, resident, rest, revision,
    servers_cpu, start, tell,
};
use crate::report::{Figure, percentile};

/// Group of the custom kinds.
const GROUP: &str = "bench.trireme.io";
/// Path of the definitions.
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
/// Path of the configurations of validating webhooks.
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
/// Number of definitions that are created one after the other.
const SINGLE_DEFINITIONS: usize = 20;
/// Number of definitions that are created at once.
const MANY_DEFINITIONS: usize = 300;
/// Rules like those of popular operators.
const RULES: [&str; 4] = [
    "!has(self.nodeName) || !has(self.schedulerName)",
    "self.containers.all(c, c.image.startsWith('trireme.local/'))",
    "self.containers.exists_one(c, c.name.matches('^[a-z][a-z0-9-]*$'))",
    "size(self.containers) > 0 && self.terminationGracePeriodSeconds <= 3600",
];
/// Number of rules of one kind. The cost of a single one is below the noise of a request.
const MANY_RULES: usize = 100;
/// Number of webhooks for other kinds.
const OTHER_WEBHOOKS: usize = 20;
/// Largest cost of a custom object, as a multiple of that of a built-in one.
const COST_RATIO_MAX: f64 = 1.5;

/// Options of the benchmark.
#[derive(Debug, Clone)]
pub struct ExtensionOptions {
    trireme: PathBuf,
    /// Number of stored objects of each kind.
    objects: usize,
    /// Number of creates that are not stored, for each cost of admission.
    dry_runs: usize,
}

impl ExtensionOptions {
    /// Returns the sizes for docs/BENCHMARKS.md, or smaller ones.
    pub fn new(trireme: PathBuf, quick: bool) -> Self {
        let (objects, dry_runs) = if quick { (20_000, 5_000) } else { (100_000, 20_000) };
        Self {
            trireme,
            objects,
            dry_runs,
        }
    }
}

/// A kind of version `v1`.
#[derive(Debug, Clone)]
struct Kind {
    group: &'static str,
    name: String,
}

/// Costs of one object: CPU time of all servers in microseconds, and memory of one server in bytes.
#[derive(Debug, Clone, Copy)]
struct Costs {
    create: f64,
    list: f64,
    watch: f64,
    stored_bytes: f64,
    resident_bytes: f64,
    /// Memory of each further object, when the objects are doubled. Caches of a fixed size are full by then. Only for custom objects.
    further_bytes: f64,
}

/// A cluster with a connection to each server.
struct Bench {
    cluster: Cluster,
    channels: Vec<Channel>,
}

/// Runs all benchmarks one after the other.
pub async fn run(options: &ExtensionOptions) -> Result<Vec<Figure>> {
    tell("creating, listing and watching built-in objects");
    let built_in = costs(options, &Kind::built_in()).await?;
    tell("creating, listing and watching custom objects");
    let custom = costs(options, &Kind::custom("Widget")).await?;
    let mut figures = cost_figures(options.objects, custom, built_in);
    let bench = Bench::start(options).await?;
    tell("admitting objects");
    figures.push(rule_figure(&bench, options.dry_runs).await?);
    figures.push(webhook_figure(&bench, options.dry_runs).await?);
    tell("defining kinds");
    figures.extend(definition_figures(&bench).await?);
    Ok(figures)
}

async fn costs(options: &ExtensionOptions, kind: &Kind) -> Result<Costs> {
    let (bench, count) = (Bench::start(options).await?, options.objects);
    if kind.group == GROUP {
        bench.define(kind, 0).await?;
    }
    let watch = format!(
        "{}?watch=true&resourceVersion={}",
        kind.path(),
        revision(&bench.cluster).await?
    );
    let before = bench.resident_bytes().await?;
    let (create, ()) = tokio::try_join!(bench.create(kind, "", 0..count), bench.watch(&watch, count))?;
    let resident_bytes = (bench.resident_bytes().await? - before) / count as f64;
    let asked = Asked::connect(&bench.cluster, &bench.cluster.leader().await?).await?;
    let listed = asked.list(&kind.path(), READERS).await?;
    ensure!(listed.objects == count, "{} of {count} objects", listed.objects);
    let cpu_before = servers_cpu(&bench.cluster).await?;
    for _ in 0..READERS {
        bench.watch(&watch, count).await?;
    }
    let watched = servers_cpu(&bench.cluster).await?.saturating_sub(cpu_before);
    let mut further_bytes = 0.0;
    if kind.group == GROUP {
        let before = bench.resident_bytes().await?;
        bench.create(kind, "", count..2 * count).await?;
        further_bytes = (bench.resident_bytes().await? - before) / count as f64;
    }
    Ok(Costs {
        create,
        list: micros_each(listed.cpu, count * READERS),
        watch: micros_each(watched, count * READERS),
        stored_bytes: bench.stored_bytes(kind).await? as f64,
        resident_bytes,
        further_bytes,
    })
}

fn cost_figures(count: usize, custom: Costs, built_in: Costs) -> Vec<Figure> {
    let cpu = |verb: &str, custom: f64, built_in: f64| Figure {
        name: format!("CPU time to {verb} one of {count} custom objects [PodTemplate {built_in:.1} µs]"),
        value: format!("{custom:.1} µs, {:.2}x", custom / built_in),
        target: format!("at most {COST_RATIO_MAX}x"),
        reached: Some(custom <= COST_RATIO_MAX * built_in),
    };
    let memory = |name: String, bytes: f64| Figure {
        name,
        value: format!("{bytes:.0} bytes"),
        target: "at most 1 KB".to_owned(),
        reached: Some(bytes <= 1_024.0),
    };
    vec![
        cpu("create", custom.create, built_in.create),
        cpu("list", custom.list, built_in.list),
        cpu("watch", custom.watch, built_in.watch),
        memory(
            format!(
                "memory of a server per custom object, beside its {:.0} stored bytes [PodTemplate {:.0} in all]",
                custom.stored_bytes, built_in.resident_bytes
            ),
            custom.resident_bytes - custom.stored_bytes,
        ),
        memory(
            format!("the same for each of {count} further objects"),
            custom.further_bytes - custom.stored_bytes,
        ),
    ]
}

async fn rule_figure(bench: &Bench, count: usize) -> Result<Figure> {
    let (plain, ruled) = (Kind::custom("Plain"), Kind::custom("Ruled"));
    bench.define(&plain, 0).await?;
    bench.define(&ruled, MANY_RULES).await?;
    let added = bench.dry_run(&ruled, count).await? - bench.dry_run(&plain, count).await?;
    let each = added / MANY_RULES as f64;
    Ok(Figure {
        name: format!("CPU time of one rule in CEL, mean of {MANY_RULES}"),
        value: format!("{each:.1} µs"),
        target: "at most 20 µs".to_owned(),
        reached: Some(each <= 20.0),
    })
}

async fn webhook_figure(bench: &Bench, count: usize) -> Result<Figure> {
    let without = bench.dry_run(&Kind::built_in(), count).await?;
    for number in 0..OTHER_WEBHOOKS {
        let configuration = json!({
            "apiVersion": "admissionregistration.k8s.io/v1",
            "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": format!("other-{number}")},
            "webhooks": [{
                "name": format!("other-{number}.{GROUP}"),
                "clientConfig": {"service": {"namespace": NAMESPACE, "name": "absent"}},
                "rules": [{"apiGroups": ["other.example"], "apiVersions": ["*"], "resources": ["*"], "operations": ["*"]}],
                "sideEffects": "None",
                "admissionReviewVersions": ["v1"],
            }],
        });
        bench.post(number, WEBHOOKS, &configuration).await?;
    }
    let with = bench.dry_run(&Kind::built_in(), count).await?;
    Ok(Figure {
        name: format!(
            "CPU time of a create that is not stored, with {OTHER_WEBHOOKS} webhooks for other kinds [none: {without:.0} µs]"
        ),
        value: format!("{with:.0} µs"),
        target: "at most 10 % more".to_owned(),
        reached: Some(with <= 1.1 * without),
    })
}

async fn definition_figures(bench: &Bench) -> Result<Vec<Figure>> {
    let mut times = Vec::new();
    for number in 0..SINGLE_DEFINITIONS {
        let (kind, started) = (Kind::custom(&format!("Single{number}")), Instant::now());
        bench.define(&kind, RULES.len()).await?;
        times.push(started.elapsed());
    }
    times.sort();
    let (started, cpu_before) = (Instant::now(), servers_cpu(&bench.cluster).await?);
    let kind = |number| Kind::custom(&format!("Many{number}"));
    stream::iter(0..MANY_DEFINITIONS)
        .map(|number| async move {
            bench
                .post(number, DEFINITIONS, &kind(number).definition(RULES.len()))
                .await
        })
        .buffer_unordered(MANY_DEFINITIONS)
        .try_collect::<Vec<()>>()
        .await?;
    // One after the other, because a connection may have only 256 lists in its queue.
    for number in 0..MANY_DEFINITIONS {
        bench.await_served(&kind(number)).await?;
    }
    let elapsed = started.elapsed();
    let cpu = servers_cpu(&bench.cluster).await?.saturating_sub(cpu_before);
    Ok(vec![
        Figure::millis(
            format!(
                "from the create of a CRD until all servers serve it, slowest of {SINGLE_DEFINITIONS} (p50 {} ms)",
                percentile(&times, 50).as_millis()
            ),
            percentile(&times, 100),
            500,
        ),
        Figure::plain(
            format!("{MANY_DEFINITIONS} CRDs created at once until all servers serve them"),
            format!("{:.2} s, CPU time {:.2} s", elapsed.as_secs_f64(), cpu.as_secs_f64()),
        ),
    ])
}

impl Bench {
    async fn start(options: &ExtensionOptions) -> Result<Self> {
        let cluster = start(&options.trireme).await?;
        let mut channels = Vec::new();
        for client in clients(&cluster, cluster.members().await?.len()).await? {
            channels.push(client.connection().link().await?.channel);
        }
        Ok(Self { cluster, channels })
    }

    /// Creates an object. The servers take turns by `number`.
    async fn post(&self, number: usize, path: &str, object: &Value) -> Result<()> {
        let channel = &self.channels[number % self.channels.len()];
        rest::create(channel, path, serde_json::to_vec(object)?).await?;
        Ok(())
    }

    /// Defines a kind with `rules` rules, and waits until it is served.
    async fn define(&self, kind: &Kind, rules: usize) -> Result<()> {
        self.post(0, DEFINITIONS, &kind.definition(rules)).await?;
        self.await_served(kind).await
    }

    /// Waits until a definition is established. Every server must serve its kind then.
    async fn await_served(&self, kind: &Kind) -> Result<()> {
        let path = format!("{DEFINITIONS}/{}.{GROUP}", kind.plural());
        poll_until("a definition to be established", PATIENCE, || async {
            let is_established = condition(&self.get(&path).await?, "Established") == "True";
            Ok(is_established.then_some(()))
        })
        .await?;
        for channel in &self.channels {
            let response = rest::get(channel, &kind.path(), rest::JSON).await?;
            response.into_body().collect().await?;
        }
        Ok(())
    }

    /// Returns the mean memory of the servers, when they have come to rest.
    async fn resident_bytes(&self) -> Result<f64> {
        tokio::time::sleep(SETTLE).await;
        let bytes: u64 = resident(&self.cluster).await?.iter().sum();
        Ok(bytes as f64 / self.channels.len() as f64)
    }

    /// Creates the objects with these numbers. Returns the CPU time for each, in microseconds.
    async fn create(&self, kind: &Kind, query: &str, numbers: Range<usize>) -> Result<f64> {
        let (path, count) = (&format!("{}{query}", kind.path()), numbers.len());
        let cpu_before = servers_cpu(&self.cluster).await?;
        stream::iter(numbers)
            .map(|number| async move { self.post(number, path, &kind.object(number)).await })
            .buffer_unordered(CLIENTS)
            .try_collect::<Vec<()>>()
            .await?;
        let cpu = servers_cpu(&self.cluster).await?.saturating_sub(cpu_before);
        Ok(micros_each(cpu, count))
    }

    /// Creates objects without storing them. Returns the CPU time for each in the better of two rounds.
    async fn dry_run(&self, kind: &Kind, count: usize) -> Result<f64> {
        let first = self.create(kind, "?dryRun=All", 0..count).await?;
        Ok(first.min(self.create(kind, "?dryRun=All", 0..count).await?))
    }

    /// Reads a watch until it has delivered `count` events.
    async fn watch(&self, path: &str, count: usize) -> Result<()> {
        let mut body = rest::get(&self.channels[0], path, rest::JSON).await?.into_body();
        let mut events = 0;
        while events < count {
            let frame = tokio::time::timeout(PATIENCE, body.frame()).await;
            let Ok(Some(frame)) = frame else {
                bail!("{path} gave {events} of {count} events");
            };
            if let Ok(data) = frame?.into_data() {
                events += memchr::memchr_iter(b'\n', &data).count();
            }
        }
        Ok(())
    }

    /// Returns the size of one object as a custom kind stores it: metadata in protobuf, and the rest in JSON.
    async fn stored_bytes(&self, kind: &Kind) -> Result<usize> {
        let list = self.get(&format!("{}?limit=1", kind.path())).await?;
        let metadata: ObjectMeta = decode_value(&list["items"][0]["metadata"])?.value;
        Ok(metadata.encoded_len() + list["items"][0]["template"].to_string().len())
    }

    async fn get(&self, path: &str) -> Result<Value> {
        let response = rest::get(&self.channels[0], path, rest::JSON).await?;
        Ok(serde_json::from_slice(
            &response.into_body().collect().await?.to_bytes(),
        )?)
    }
}

impl Kind {
    fn built_in() -> Self {
        Self {
            group: "",
            name: "PodTemplate".to_owned(),
        }
    }

    fn custom(name: &str) -> Self {
        Self {
            group: GROUP,
            name: name.to_owned(),
        }
    }

    fn plural(&self) -> String {
        format!("{}s", self.name.to_lowercase())
    }

    fn api_version(&self) -> String {
        format!("{}/v1", self.group).trim_start_matches('/').to_owned()
    }

    fn path(&self) -> String {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        format!(
            "/{root}/{}/namespaces/{NAMESPACE}/{}",
            self.api_version(),
            self.plural()
        )
    }

    fn object(&self, number: usize) -> Value {
        json!({
            "apiVersion": self.api_version(),
            "kind": self.name,
            "metadata": {"name": format!("object-{number:06}"), "labels": {"app": "bench"}},
            "template": template(),
        })
    }

    fn definition(&self, rules: usize) -> Value {
        let mut template = schema_of(&template());
        let spec = &mut template["properties"]["spec"];
        spec["properties"]["nodeName"] = json!({"type": "string"});
        let rules = RULES.iter().cycle().take(rules);
        spec["x-kubernetes-validations"] = rules.map(|rule| json!({"rule": rule})).collect();
        json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{}.{GROUP}", self.plural())},
            "spec": {
                "group": GROUP,
                "scope": "Namespaced",
                "names": {"kind": self.name, "plural": self.plural()},
                "versions": [{
                    "name": "v1",
                    "served": true,
                    "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object", "properties": {"template": template}}},
                }],
            },
        })
    }
}

/// Returns the content of every object. It names the defaults of a PodTemplate, so that both kinds store the same.
fn template() -> Value {
    json!({
        "metadata": {"labels": {"app": "bench"}},
        "spec": {
            "containers": [{
                "name": "main",
                "image": "trireme.local/hello:1",
                "imagePullPolicy": "IfNotPresent",
                "env": [{"name": "MODE", "value": "fast"}, {"name": "REGION", "value": "north"}],
                "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
                "terminationMessagePath": "/dev/termination-log",
                "terminationMessagePolicy": "File",
            }],
            "dnsPolicy": "ClusterFirst",
            "restartPolicy": "Always",
            "schedulerName": "default-scheduler",
            "terminationGracePeriodSeconds": 30,
        },
    })
}

/// Returns a schema that declares all fields of a value.
fn schema_of(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let properties = fields.iter().map(|(name, field)| (name.clone(), schema_of(field)));
            json!({"type": "object", "properties": properties.collect::<Map<String, Value>>()})
        }
        Value::Array(items) => json!({"type": "array", "maxItems": 16, "items": schema_of(&items[0])}),
        Value::Number(_) => json!({"type": "integer"}),
        Value::Bool(_) => json!({"type": "boolean"}),
        Value::String(_) | Value::Null => json!({"type": "string", "maxLength": 253}),
    }
}

fn micros_each(cpu: Duration, count: usize) -> f64 {
    cpu.as_secs_f64() * 1e6 / count as f64
}
