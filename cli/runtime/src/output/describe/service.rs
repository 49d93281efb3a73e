//! Formats the description of a service: where it answers, which pods do, and why others do not.

use jiff::Timestamp;
use serde_json::Value;
use trireme_diagnosis::services::{EndpointState, PolicyState};

use super::{events_section, head, joined, section, text_of};
use crate::object::Object;
use crate::output::table::Table;

/// Details that the description shows beside the object.
#[derive(Debug, Default)]
pub struct ServiceDetails {
    /// Endpoints, and selected pods that are not endpoints.
    pub endpoints: Vec<EndpointState>,
    /// NetworkPolicies that apply to the Service's pods.
    pub policies: Vec<PolicyState>,
}

/// Fields that are shown only if they differ from these usual values.
const UNUSUAL: [(&str, &str, &str); 8] = [
    ("Session Affinity", "/spec/sessionAffinity", "None"),
    ("Internal Traffic Policy", "/spec/internalTrafficPolicy", "Cluster"),
    ("External Traffic Policy", "/spec/externalTrafficPolicy", "Cluster"),
    ("Traffic Distribution", "/spec/trafficDistribution", ""),
    ("IP Family Policy", "/spec/ipFamilyPolicy", "SingleStack"),
    ("Health Check Node Port", "/spec/healthCheckNodePort", "0"),
    ("Publish Not Ready Addresses", "/spec/publishNotReadyAddresses", "false"),
    ("Load Balancer Class", "/spec/loadBalancerClass", ""),
];

/// Formats the `describe` output for a Service.
pub fn describe_service(service: &Object, details: &ServiceDetails, events: &[Object], now: Timestamp) -> String {
    let mut lines = head(service);
    lines.texts("Selector", service.texts("/spec/selector").into_iter());
    lines.pair(0, "Type", service.text("/spec/type"));
    for (label, pointer) in [
        ("External Name", "/spec/externalName"),
        ("Cluster IPs", "/spec/clusterIPs"),
        ("External IPs", "/spec/externalIPs"),
        ("Client Ranges", "/spec/loadBalancerSourceRanges"),
    ] {
        let text = service.value().pointer(pointer).map(joined).unwrap_or_default();
        if !text.is_empty() {
            lines.pair(0, label, &text);
        }
    }
    if service.text("/spec/type") == "LoadBalancer" {
        let ingress = service.list("/status/loadBalancer/ingress").iter();
        let addresses = ingress.filter_map(|entry| entry.get("ip").or_else(|| entry.get("hostname")));
        let addresses: Vec<String> = addresses.map(text_of).collect();
        lines.pair(0, "Load Balancer", &addresses.join(", "));
    }
    for (label, pointer, usual) in UNUSUAL {
        let text = service.value().pointer(pointer).map(text_of).unwrap_or_default();
        if !text.is_empty() && text != usual {
            lines.pair(0, label, &text);
        }
    }
    let mut text = lines.render();
    text.push_str(&section("Ports", &ports(service.list("/spec/ports"))));
    let has_endpoints = service.text("/spec/type") != "ExternalName";
    if has_endpoints && details.endpoints.is_empty() && !service.texts("/spec/selector").is_empty() {
        text.push_str(
            "Endpoints:  <none>: the selector matches no pod; compare it with `trireme get pods --show-labels`\n",
        );
    } else if has_endpoints {
        text.push_str(&section(
            &endpoints_title(&details.endpoints),
            &endpoints(&details.endpoints),
        ));
    }
    if !details.policies.is_empty() {
        text.push_str(&section("Network Policies", &policies(&details.policies)));
    }
    text.push_str(&events_section(events, now));
    text
}

fn ports(ports: &[Value]) -> Table {
    let mut table = Table::new(["Name", "Port", "Target", "Node-Port"]);
    for port in ports {
        let field = |name: &str| port.get(name).map(text_of).filter(|text| text != "0");
        let or_dash = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".to_owned());
        let protocol = field("protocol").unwrap_or_else(|| "TCP".to_owned());
        table.row([
            or_dash(field("name")),
            format!("{}/{protocol}", field("port").unwrap_or_default()),
            or_dash(field("targetPort")),
            or_dash(field("nodePort")),
        ]);
    }
    table
}

fn endpoints_title(endpoints: &[EndpointState]) -> String {
    let ready = endpoints.iter().filter(|endpoint| endpoint.is_ready).count();
    if endpoints.is_empty() {
        return "Endpoints".to_owned();
    }
    format!("Endpoints ({ready} of {} ready)", endpoints.len())
}

fn endpoints(endpoints: &[EndpointState]) -> Table {
    let mut table = Table::new(["Node", "Pod", "Address", "State"]);
    for endpoint in endpoints {
        let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
        table.row([
            or_dash(&endpoint.node),
            or_dash(&endpoint.pod),
            or_dash(&endpoint.address),
            endpoint.state.clone(),
        ]);
    }
    table
}

fn policies(policies: &[PolicyState]) -> Table {
    let mut table = Table::new(["Name", "Isolates", "Pods"]);
    for policy in policies {
        table.row([
            policy.name.clone(),
            policy.directions.join(", "),
            policy.pods.to_string(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use expect_test::expect;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_service_with_a_pod_that_is_missing() {
        let service = Object::new(json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}},
            "spec": {
                "type": "NodePort", "selector": {"app": "web"}, "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"],
                "sessionAffinity": "ClientIP", "internalTrafficPolicy": "Cluster", "ipFamilyPolicy": "SingleStack",
                "ports": [{"name": "http", "port": 80, "protocol": "TCP", "targetPort": "http", "nodePort": 30080}],
            },
        }))
        .unwrap();
        let endpoint = |node: &str, pod: &str, address: &str, state: &str| EndpointState {
            node: node.into(),
            pod: pod.into(),
            address: address.into(),
            is_ready: state == "ready",
            state: state.into(),
        };
        let details = ServiceDetails {
            endpoints: vec![
                endpoint("", "web-3", "", "missing: the pod has no address"),
                endpoint("node-1", "web-1", "10.128.1.7:8080", "ready"),
            ],
            policies: vec![PolicyState {
                name: "deny".into(),
                directions: vec!["Ingress".into()],
                pods: 2,
            }],
        };
        let now = "2026-01-01T00:01:00Z".parse().unwrap();
        expect![[r#"
            Name:              web
            Namespace:         shop
            Labels:            app=web
            Annotations:       <none>
            Selector:          app=web
            Type:              NodePort
            Cluster IPs:       10.96.0.7
            Session Affinity:  ClientIP
            Ports:
              NAME   PORT     TARGET   NODE-PORT
              http   80/TCP   http     30080
            Endpoints (1 of 2 ready):
              NODE     POD     ADDRESS           STATE
              -        web-3   -                 missing: the pod has no address
              node-1   web-1   10.128.1.7:8080   ready
            Network Policies:
              NAME   ISOLATES   PODS
              deny   Ingress    2
            Events:  <none>
        "#]]
        .assert_eq(&describe_service(&service, &details, &[], now));
        let without_pods = describe_service(&service, &ServiceDetails::default(), &[], now);
        assert!(without_pods.contains("the selector matches no pod"), "{without_pods}");
    }
}
