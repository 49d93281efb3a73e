//! Services: a stable name and address for a changing set of pods.
//!
//! The registry allocates the cluster IP, not this file. An empty address stays empty, and `None` means a headless
//! Service.

mod addresses;
mod update;
mod validate;
mod warnings;

use trireme_apimachinery::{
    field_error::FieldErrors,
    kind_info::{KindInfo, NameRule},
};
use trireme_proto::api::{
    core::v1::{
        ClientIpConfig, LoadBalancerStatus, Service, ServicePort, ServiceSpec, ServiceStatus, SessionAffinityConfig,
    },
    meta::v1::Time,
};

use super::columns::{AGE, NONE, age, column, or_none, wide};
use crate::{
    human::joined_or,
    kind::{Kind, metadata_of},
    validation::{AsJson, IMMUTABLE, int_or_string, labels},
};

/// Service types with special fields.
const EXTERNAL_NAME: &str = "ExternalName";
const LOAD_BALANCER: &str = "LoadBalancer";
/// Cluster IP of a headless Service.
const HEADLESS: &str = "None";
/// Default duration of client affinity in seconds.
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;

impl Kind for Service {
    const INFO: KindInfo = KindInfo {
        group: "",
        version: "v1",
        kind: "Service",
        plural: "services",
        singular: "service",
        short_names: &["svc"],
        categories: &["all"],
        namespaced: true,
        subresources: &["status", "proxy"],
        columns: &[
            column("Type", "Type of the service."),
            column("Cluster-IP", "Its address inside the cluster."),
            column("External-IP", "Its addresses for others."),
            column("Port(s)", "Its ports."),
            AGE,
            wide("Selector", "Selector of the service's pods."),
        ],
        selectable_fields: &["spec.clusterIP", "spec.type"],
        name_rule: NameRule::DnsLabel,
    };

    fn inherit(&mut self, old: &Self) {
        if let (Some(spec), Some(old)) = (&mut self.spec, &old.spec)
            && spec.r#type != EXTERNAL_NAME
            && spec.ip_family_policy.is_none()
        {
            spec.ip_family_policy.clone_from(&old.ip_family_policy);
        }
    }

    fn set_defaults(&mut self) {
        let status = self.status.get_or_insert_default();
        let balancer = status.load_balancer.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        if spec.r#type.is_empty() {
            spec.r#type = "ClusterIP".into();
        }
        affinity_defaults(spec);
        for port in &mut spec.ports {
            port_defaults(port);
        }
        let external = is_external(spec);
        if external && spec.external_traffic_policy.is_empty() {
            spec.external_traffic_policy = "Cluster".into();
        }
        if spec.r#type != "ExternalName" {
            spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".into());
            family_defaults(spec);
        }
        if spec.r#type == "LoadBalancer" {
            spec.allocate_load_balancer_node_ports.get_or_insert(true);
            for ingress in balancer.ingress.iter_mut().filter(|ingress| !ingress.ip.is_empty()) {
                ingress.ip_mode.get_or_insert_with(|| "VIP".into());
            }
        }
    }

    fn prepare_create(&mut self) {
        self.status = Some(ServiceStatus {
            load_balancer: Some(LoadBalancerStatus::default()),
            ..ServiceStatus::default()
        });
    }

    fn prepare_update(&mut self, old: &Self) {
        update::prepare(self, old);
    }

    fn prepare_status_update(&mut self, old: &Self) {
        self.spec.clone_from(&old.spec);
    }

    fn validate(&self, errors: &mut FieldErrors) {
        let spec = self.spec.clone().unwrap_or_default();
        validate::validate(metadata_of(self), &spec, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut FieldErrors) {
        let (new, old) = (
            self.spec.clone().unwrap_or_default(),
            old.spec.clone().unwrap_or_default(),
        );
        let had_address = old.r#type != "ExternalName" && !old.cluster_ip.is_empty();
        if had_address && new.r#type != "ExternalName" && new.cluster_ip != old.cluster_ip {
            errors.field("spec.clusterIP", |errors| errors.invalid(&new.cluster_ip, IMMUTABLE));
        }
        let stays_balancer = old.r#type == LOAD_BALANCER && new.r#type == LOAD_BALANCER;
        if stays_balancer && new.load_balancer_class != old.load_balancer_class {
            errors.field("spec.loadBalancerClass", |errors| {
                errors.invalid(AsJson(&new.load_balancer_class), "may not change once set");
            });
        }
    }

    fn validate_status_update(&self, _old: &Self, errors: &mut FieldErrors) {
        addresses::validate_status(self, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        warnings::warnings(metadata_of(self), &self.spec.clone().unwrap_or_default())
    }

    fn cells(&self, now: Time) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let address = match spec.cluster_ips.first() {
            Some(address) => address.clone(),
            None => or_none(&spec.cluster_ip),
        };
        vec![
            spec.r#type.clone(),
            address,
            external_cell(self, &spec),
            joined_or(spec.ports.iter().map(port_cell), NONE),
            age(metadata_of(self), now),
            or_none(&labels::map_text(&spec.selector)),
        ]
    }

    fn selectable_field(&self, path: &str) -> Option<String> {
        let spec = self.spec.as_ref();
        match path {
            "spec.clusterIP" => Some(spec.map(|spec| spec.cluster_ip.clone()).unwrap_or_default()),
            "spec.type" => Some(spec.map(|spec| spec.r#type.clone()).unwrap_or_default()),
            _ => None,
        }
    }
}

fn affinity_defaults(spec: &mut ServiceSpec) {
    if spec.session_affinity.is_empty() {
        spec.session_affinity = "None".into();
    }
    match spec.session_affinity.as_str() {
        "None" => spec.session_affinity_config = None,
        "ClientIP" => {
            let config = spec
                .session_affinity_config
                .get_or_insert_with(SessionAffinityConfig::default);
            let client = config.client_ip.get_or_insert_with(ClientIpConfig::default);
            client.timeout_seconds.get_or_insert(DEFAULT_AFFINITY_SECONDS);
        }
        _ => {}
    }
}

fn port_defaults(port: &mut ServicePort) {
    if port.protocol.is_empty() {
        port.protocol = "TCP".into();
    }
    if matches!(int_or_string(port.target_port.as_ref()), Ok(0) | Err("")) {
        port.target_port = Some(port.port.into());
    }
}

/// Sets the IP family: that of the address if there is one, else IPv4. A headless Service whose endpoints users write can have
/// those of both families, on every cluster.
fn family_defaults(spec: &mut ServiceSpec) {
    let has_own_endpoints = spec.cluster_ip == HEADLESS && spec.selector.is_empty();
    let default = if has_own_endpoints {
        "RequireDualStack"
    } else {
        "SingleStack"
    };
    let policy = spec.ip_family_policy.get_or_insert_with(|| default.into());
    if spec.cluster_ips.is_empty() && !spec.cluster_ip.is_empty() {
        spec.cluster_ips.push(spec.cluster_ip.clone());
    }
    if spec.ip_families.is_empty() {
        let family = if spec.cluster_ip.contains(':') { "IPv6" } else { "IPv4" };
        spec.ip_families.push(family.into());
    }
    if has_own_endpoints && policy != "SingleStack" && spec.ip_families.len() == 1 {
        let other = if spec.ip_families[0] == "IPv4" { "IPv6" } else { "IPv4" };
        spec.ip_families.push(other.into());
    }
}

fn is_external(spec: &ServiceSpec) -> bool {
    matches!(spec.r#type.as_str(), "NodePort" | "LoadBalancer")
        || (spec.r#type == "ClusterIP" && !spec.external_ips.is_empty())
}

fn external_cell(service: &Service, spec: &ServiceSpec) -> String {
    match spec.r#type.as_str() {
        "ExternalName" => or_none(&spec.external_name),
        "LoadBalancer" => {
            let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
            let given = balancer.iter().flat_map(|balancer| &balancer.ingress).map(|ingress| {
                if ingress.ip.is_empty() {
                    ingress.hostname.as_str()
                } else {
                    ingress.ip.as_str()
                }
            });
            joined_or(given.chain(spec.external_ips.iter().map(String::as_str)), "<pending>")
        }
        _ => joined_or(&spec.external_ips, NONE),
    }
}

fn port_cell(port: &ServicePort) -> String {
    match port.node_port {
        0 => format!("{}/{}", port.port, port.protocol),
        node_port => format!("{}:{node_port}/{}", port.port, port.protocol),
    }
}
