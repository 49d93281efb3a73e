//! Nodes with a network of their own each, and addresses of both families: what depends on where pods and callers are, and faults.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    process::{Child, Stdio},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use trireme_bench::{
    network::{self, NetworkOptions},
    report::markdown,
};
use trireme_tests::harness::{
    ClusterOptions, Machine, PATIENCE, Site, condition, number, poll_until, text, wait_until,
};

use crate::e2e::{
    cri::{in_containers, possible},
    manifests::IMAGE,
};

/// Last parts of the addresses of a machine outside the cluster, and of the load balancer.
const OUTSIDE: u8 = 100;
const BALANCER: u8 = 240;
/// Number of nodes, each with a pod of the service.
const NODES: usize = 3;
/// Services that are made while the leader is killed.
const SERVICES: usize = 100;
/// Pods that a policy stops, and as many that one lets through.
const CALLERS: usize = 6;

#[tokio::test]
async fn services_outlive_faults() -> Result<()> {
    if !possible() {
        return Ok(());
    }
    let mut site = Site::start(ClusterOptions {
        agents: NODES,
        ..in_containers()
    })
    .await?;
    let outside = site.plug("outside", OUTSIDE)?;
    let result = async {
        start_pods(&site).await?;
        every_pod_answers_everywhere(&site, &outside).await?;
        policies_hold_from_the_first_packet(&site).await?;
        no_request_fails_while_an_agent_restarts(&mut site).await?;
        services_are_complete_after_a_failover(&site).await?;
        addresses_move_when_their_node_fails(&mut site, &outside).await?;
        the_network_can_be_measured(&mut site).await
    };
    let result = result.await;
    site.cluster.with_logs(result)
}

/// The service `hello` has a pod on each node. The pod `front` is on the first node and asks the service by its name.
async fn start_pods(site: &Site) -> Result<()> {
    let container = |arguments: &[&str]| json!({"name": "main", "image": IMAGE, "imagePullPolicy": "IfNotPresent", "args": arguments});
    let spread = json!({"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "hello"}}});
    let balanced = json!({"type": "LoadBalancer", "ipFamilyPolicy": "RequireDualStack"});
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "load-balancer-addresses", "namespace": "kube-system"},
            "data": {"addresses": site.addresses(BALANCER).join(",")}},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "hello", "namespace": "default"},
            "spec": {"replicas": NODES, "selector": {"matchLabels": {"app": "hello"}}, "template": {
                "metadata": {"labels": {"app": "hello"}},
                "spec": {"containers": [container(&["serve"])], "topologySpreadConstraints": [spread]}}}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "front", "namespace": "default", "labels": {"app": "front"}},
            "spec": {"nodeName": site.machines[0].name, "containers": [container(&["relay", "hello:80"])]}},
        service("hello", "hello", &balanced),
        service("front", "front", &json!({})),
    ]});
    site.cluster.apply(&objects.to_string()).await?;
    let has_all = |deployment: &Value| number(deployment, "/status/readyReplicas") == NODES as i64;
    site.cluster
        .until("all pods to be ready", &["deployment/hello"], has_all)
        .await?;
    let is_ready = |pod: &Value| condition(pod, "Ready") == "True";
    site.cluster
        .until("the front to be ready", &["pod/front"], is_ready)
        .await
        .map(drop)
}

fn service(name: &str, app: &str, more: &Value) -> Value {
    let mut spec = json!({"selector": {"app": app}, "ports": [{"port": 80, "targetPort": 8080}]});
    for (key, value) in more.as_object().into_iter().flatten() {
        spec[key] = value.clone();
    }
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"}, "spec": spec})
}

/// The URL of an address and port.
fn url(address: &str, port: i64) -> String {
    let host = if address.contains(':') {
        format!("[{address}]")
    } else {
        address.to_owned()
    };
    format!("http://{host}:{port}/")
}

/// Starts a request to each URL in turn. It fails if one of them has no good answer.
fn request(from: &Machine, urls: &[String], seconds: &str) -> Result<Child> {
    let mut curl = from.namespace.command("curl");
    curl.args([
        "--silent",
        "--show-error",
        "--globoff",
        "--fail-early",
        "--fail",
        "--max-time",
        seconds,
    ]);
    Ok(curl.args(urls).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

/// The answers to a request to each URL; `None` if one of them has no good answer.
fn fetch(from: &Machine, urls: &[String]) -> Option<String> {
    let output = request(from, urls, "2").ok()?.wait_with_output().ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Waits until every pod has answered a machine at an address.
async fn all_answer(site: &Site, from: &Machine, url: String) -> Result<()> {
    let pods = site.cluster.items(&["pods", "-l", "app=hello"]).await?;
    let names: BTreeSet<&str> = pods.iter().map(|pod| text(pod, "/metadata/name")).collect();
    let (missing, urls) = (RefCell::new(names), [url]);
    wait_until(
        &format!("every pod to answer {} at {}", from.name, urls[0]),
        PATIENCE,
        || async {
            if let Some(answer) = fetch(from, &urls) {
                missing.borrow_mut().retain(|name| !answer.contains(*name));
            }
            Ok(missing.borrow().is_empty())
        },
    )
    .await
}

async fn every_pod_answers_everywhere(site: &Site, outside: &Machine) -> Result<()> {
    let service = site.cluster.json(&["get", "service/hello"]).await?;
    let node_port = number(&service, "/spec/ports/0/nodePort");
    for family in 0..2 {
        let cluster_ip = text(&service, &format!("/spec/clusterIPs/{family}"));
        for machine in &site.machines {
            all_answer(site, machine, url(cluster_ip, 80)).await?;
        }
        all_answer(site, outside, url(&site.machines[0].addresses[family], node_port)).await?;
        all_answer(site, outside, url(&site.addresses(BALANCER)[family], 80)).await?;
    }
    Ok(())
}

/// Pods call the service as the first thing that they do. A policy stops some, and another one lets others through.
async fn policies_hold_from_the_first_packet(site: &Site) -> Result<()> {
    let policy = |name: &str, rules: &Value| {
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"podSelector": {"matchLabels": {"access": name}}, "policyTypes": ["Egress"], "egress": rules}})
    };
    let to_hello = json!([{"to": [{"podSelector": {"matchLabels": {"app": "hello"}}}], "ports": [{"port": 8080}]}]);
    let caller = |access: &str, path: &str, number: usize| {
        let node = &site.machines[number % NODES].name;
        let container = json!({"name": "main", "image": IMAGE, "imagePullPolicy": "IfNotPresent",
            "args": ["fetch", format!("http://hello/{path}")]});
        json!({"apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": format!("{access}-{number}"), "namespace": "default", "labels": {"access": access}},
            "spec": {"nodeName": node, "restartPolicy": "Never", "containers": [container]}})
    };
    let policies = [policy("nothing", &json!([])), policy("hello", &to_hello)];
    // The server has no such page, but its log names what was asked for.
    let stopped = (0..CALLERS).map(|number| caller("nothing", "stopped", number));
    let allowed = (0..CALLERS).map(|number| caller("hello", "", number));
    let all: Vec<Value> = policies.into_iter().chain(stopped).chain(allowed).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": all});
    site.cluster.apply(&list.to_string()).await?;
    let all_are = async |access: &str, phase: &str| {
        let selector = format!("access={access}");
        wait_until(&format!("the pods with {selector} to be {phase}"), PATIENCE, || async {
            let pods = site.cluster.items(&["pods", "-l", &selector]).await?;
            Ok(pods.iter().all(|pod| text(pod, "/status/phase") == phase))
        })
        .await
    };
    all_are("nothing", "Running").await?;
    all_are("hello", "Succeeded").await?;
    let log = site.cluster.ok(&["logs", "-l", "app=hello", "--tail=-1"]).await?;
    ensure!(!log.contains("/stopped"), "a packet passed the policy:\n{log}");

    // Their packets get through once the policy is gone, so they really were on their way.
    site.cluster.ok(&["delete", "networkpolicy/nothing"]).await?;
    all_are("nothing", "Failed").await?;
    let log = site.cluster.ok(&["logs", "nothing-0"]).await?;
    ensure!(log.contains("404"), "{log}");
    site.cluster
        .ok(&["delete", "pods", "-l", "access", "--timeout", "60s"])
        .await
        .map(drop)
}

/// Each request passes the first node's service proxy, its DNS server and the network of its pod.
async fn no_request_fails_while_an_agent_restarts(site: &mut Site) -> Result<()> {
    const REQUESTS: usize = 400;
    let front = site.cluster.json(&["get", "service/front"]).await?;
    let front = url(text(&front, "/spec/clusterIP"), 80);
    let caller = &site.machines[1];
    wait_until("the front to answer", PATIENCE, || async {
        Ok(fetch(caller, std::slice::from_ref(&front)).is_some())
    })
    .await?;
    let all: Vec<String> = std::iter::repeat_n(front.clone(), REQUESTS).collect();
    let requests = request(caller, &all, "60")?;
    site.machines[0].kill_agent()?;
    let caller = &site.machines[1];
    wait_until("the front to answer without its agent", PATIENCE, || async {
        Ok(fetch(caller, std::slice::from_ref(&front)).is_some())
    })
    .await?;
    site.start_agent(0)?;
    let requests = trireme_task::spawn_blocking(|| requests.wait_with_output()).await??;
    let errors = String::from_utf8_lossy(&requests.stderr);
    ensure!(requests.status.success(), "a request failed: {errors}");
    // The new agent works: it restores what another program removes.
    site.machines[0].namespace.run("nft flush ruleset")?;
    let hello = site.cluster.json(&["get", "service/hello"]).await?;
    all_answer(site, &site.machines[0], url(text(&hello, "/spec/clusterIP"), 80)).await
}

/// Makes many services and nodes while the leader is killed. Every node then serves all services, and each has pod ranges of its
/// own.
async fn services_are_complete_after_a_failover(site: &Site) -> Result<()> {
    let items = (0..SERVICES).flat_map(|number| {
        let node = json!({"apiVersion": "v1", "kind": "Node", "spec": {"unschedulable": true},
            "metadata": {"name": format!("joining-{number}"), "labels": {"joining": "yes"}}});
        let is_joining = number % 2 == 0;
        [service(&format!("many-{number}"), "hello", &json!({}))]
            .into_iter()
            .chain(is_joining.then_some(node))
    });
    let items: Vec<Value> = items.collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    let leader = site.cluster.leader().await?;
    let kill = async {
        wait_until("the first services to exist", PATIENCE, || async {
            Ok(site.cluster.items(&["services"]).await?.len() > SERVICES / 4)
        })
        .await?;
        site.cluster.signal(&leader, Signal::SIGKILL)
    };
    let apply = async {
        // A request to the leader may have an unknown outcome. Applying again settles it.
        if site.cluster.apply(&list).await.is_err() {
            site.cluster.apply(&list).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(apply, kill)?;
    // The service of the API leads to the living servers only. Each has a port of its own here.
    let servers = |endpoints: &Value| endpoints["subsets"].as_array().map_or(0, Vec::len);
    site.cluster
        .until(
            "the dead server to be left out",
            &["endpoints/kubernetes"],
            |endpoints| servers(endpoints) == 2,
        )
        .await?;
    let made = site.cluster.items(&["services"]).await?;
    let made = made
        .iter()
        .filter(|service| text(service, "/metadata/name").starts_with("many-"));
    let urls: Vec<String> = made.map(|service| url(text(service, "/spec/clusterIP"), 80)).collect();
    ensure!(urls.iter().collect::<BTreeSet<_>>().len() == SERVICES, "{urls:?}");
    for machine in &site.machines {
        wait_until(&format!("{} to serve all services", machine.name), PATIENCE, || async {
            Ok(fetch(machine, &urls).is_some())
        })
        .await?;
    }
    wait_until("every node to have ranges of its own", PATIENCE, || async {
        let nodes = site.cluster.items(&["nodes"]).await?;
        let ranges = nodes.iter().filter_map(|node| node["spec"]["podCIDRs"].as_array());
        let ranges: BTreeSet<&str> = ranges.flatten().filter_map(Value::as_str).collect();
        // One of each address family.
        ensure!(ranges.len() == 2 * nodes.len(), "nodes share ranges: {nodes:#?}");
        Ok(true)
    })
    .await?;
    site.cluster.ok(&["delete", "nodes", "-l", "joining"]).await.map(drop)
}

/// One node answers for the addresses of a load balancer. If it fails, another one does.
async fn addresses_move_when_their_node_fails(site: &mut Site, outside: &Machine) -> Result<()> {
    let addresses = site.addresses(BALANCER);
    let holders = |site: &Site, address: &str| -> Result<Vec<usize>> {
        let mut holders = Vec::new();
        for (index, machine) in site.machines.iter().enumerate() {
            let known = machine.namespace.run("ip -o address")?;
            holders.extend(known.contains(&format!(" {address}/")).then_some(index));
        }
        Ok(holders)
    };
    // The address may still be moving after the earlier faults.
    let failed = poll_until("exactly one node to have the address", PATIENCE, || async {
        let holders = holders(site, &addresses[0])?;
        ensure!(holders.len() == 1, "{holders:?} have {}", addresses[0]);
        Ok(holders.first().copied())
    })
    .await?;
    site.machines[failed].kill_agent()?;
    site.set_link(&site.machines[failed], false)?;
    let urls = addresses.each_ref().map(|address| url(address, 80));
    wait_until("another node to answer", PATIENCE, || async {
        Ok(fetch(outside, &urls).is_some())
    })
    .await?;

    // The node comes back and gives up the address.
    site.set_link(&site.machines[failed], true)?;
    site.start_agent(failed)?;
    wait_until("one node to have each address", PATIENCE, || async {
        let counts = addresses.iter().map(|address| Ok(holders(site, address)?.len()));
        Ok(counts.collect::<Result<Vec<usize>>>()? == [1, 1])
    })
    .await?;
    let [first, _] = urls;
    all_answer(site, outside, first)
        .await
        .context("after the node came back")
}

/// The benchmark of the network works. Its sizes are too small here to say anything about speed.
async fn the_network_can_be_measured(site: &mut Site) -> Result<()> {
    let options = NetworkOptions {
        services: 50,
        services_max: 100,
        changes: 5,
        settle: Duration::from_secs(1),
        ..NetworkOptions::new(ClusterOptions::default().trireme, true)
    };
    let figures = network::measure(site, &options).await?;
    println!("{}", markdown(&figures));
    for part in [
        "killed",
        "memory",
        "DNS",
        "processor time",
        "an agent starts",
        "declared dead",
    ] {
        ensure!(
            figures.iter().any(|figure| figure.name.contains(part)),
            "{part}: {figures:#?}"
        );
    }
    Ok(())
}
