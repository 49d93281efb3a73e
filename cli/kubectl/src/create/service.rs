//! Creates Services and Ingresses.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Value, json};
use trireme_cli_runtime::exit::Failure;
use trireme_cli_runtime::input::pair;

/// Flags of services for pods with the label `app`.
#[derive(Debug, Args)]
pub(super) struct ServiceArgs {
    /// Name, and the label `app` of its pods
    name: String,
    /// Ports of the service and of its pods; repeatable
    #[arg(long, value_delimiter = ',', value_name = "PORT[:TARGET]")]
    tcp: Vec<String>,
    /// Port on each node
    #[arg(long, value_name = "PORT")]
    node_port: Option<u16>,
    /// `None` for a service without an address
    #[arg(long = "clusterip", value_name = "ADDRESS")]
    cluster_ip: Option<String>,
}

/// Flags of names for hosts outside the cluster.
#[derive(Debug, Args)]
pub(super) struct ExternalNameArgs {
    /// Name
    name: String,
    /// Name of the host
    #[arg(long, value_name = "HOST")]
    external_name: String,
    /// Ports of the host; repeatable
    #[arg(long, value_delimiter = ',', value_name = "PORT[:TARGET]")]
    tcp: Vec<String>,
}

/// Flags of ingresses.
#[derive(Debug, Args)]
pub(super) struct IngressArgs {
    /// Name
    name: String,
    /// Class of the controller
    #[arg(long, value_name = "NAME")]
    class: Option<String>,
    /// HOST/PATH=SERVICE:PORT[,tls[=SECRET]]; a path that ends in `*` is a prefix; repeatable
    #[arg(long, value_name = "RULE")]
    rule: Vec<String>,
    /// Service for all other requests
    #[arg(long, value_name = "SERVICE:PORT")]
    default_backend: Option<String>,
    /// KEY=VALUE; repeatable
    #[arg(long, value_name = "KEY=VALUE")]
    annotation: Vec<String>,
}

/// Returns the ports of a service. `80:http` leads to a named port.
fn ports(texts: &[String]) -> Result<Vec<Value>, Failure> {
    let port = |text: &String| {
        let (port, target) = text.split_once(':').unwrap_or((text, text));
        let invalid = || Failure::usage(format!("{text:?} is not a port")).help("write --tcp 80 or --tcp 80:8080");
        let number: u16 = port.parse().map_err(|_| invalid())?;
        let target = target
            .parse::<u16>()
            .map_or_else(|_| json!(target), |target| json!(target));
        let name = text.replace(':', "-");
        Ok(json!({"name": name, "port": number, "protocol": "TCP", "targetPort": target}))
    };
    texts.iter().map(port).collect()
}

impl ServiceArgs {
    /// Returns a service of the given type.
    pub(super) fn object(&self, kind: &str) -> Result<Value, Failure> {
        let labels = json!({"app": self.name});
        let mut ports = ports(&self.tcp)?;
        let is_headless = self.cluster_ip.as_deref() == Some("None");
        if ports.is_empty() && !is_headless {
            return Err(Failure::usage("at least one tcp port specifier must be provided").help("pass --tcp PORT"));
        }
        if let (Some(node_port), Some(first)) = (self.node_port, ports.first_mut()) {
            first["nodePort"] = Value::from(node_port);
        }
        let mut spec = json!({"type": kind, "selector": labels});
        if !ports.is_empty() {
            spec["ports"] = Value::Array(ports);
        }
        if let Some(address) = &self.cluster_ip {
            spec["clusterIP"] = Value::from(address.as_str());
        }
        let metadata = json!({"name": self.name, "labels": labels});
        Ok(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    }
}

impl ExternalNameArgs {
    pub(super) fn object(&self) -> Result<Value, Failure> {
        let labels = json!({"app": self.name});
        let mut spec = json!({"type": "ExternalName", "externalName": self.external_name, "selector": labels});
        if !self.tcp.is_empty() {
            spec["ports"] = Value::Array(ports(&self.tcp)?);
        }
        let metadata = json!({"name": self.name, "labels": labels});
        Ok(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}))
    }
}

fn backend(text: &str) -> Result<Value, Failure> {
    let (name, port) = text
        .split_once(':')
        .ok_or_else(|| Failure::usage(format!("{text:?} is not SERVICE:PORT")))?;
    let port = port
        .parse::<u16>()
        .map_or_else(|_| json!({"name": port}), |number| json!({"number": number}));
    Ok(json!({"service": {"name": name, "port": port}}))
}

impl IngressArgs {
    pub(super) fn object(&self) -> Result<Value, Failure> {
        let mut hosts: Vec<(&str, Vec<Value>)> = Vec::new();
        let mut certificates: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for text in &self.rule {
            let mut parts = text.split(',');
            let rule = parts.next().unwrap_or_default();
            let parts_of_rule = rule.split_once('=').filter(|(address, service)| {
                let has_path = address.contains('/');
                has_path && service.contains(':')
            });
            let (address, service) = parts_of_rule.ok_or_else(|| {
                Failure::usage(format!(
                    "rule {text} is invalid and should be in format host/path=svcname:svcport[,tls[=secret]]"
                ))
            })?;
            let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
            let (path, kind) = match path.strip_suffix('*') {
                Some(prefix) => (prefix, "Prefix"),
                None => (path, "Exact"),
            };
            let path = if path.is_empty() { "/" } else { path };
            let path = json!({"path": path, "pathType": kind, "backend": backend(service)?});
            match hosts.iter_mut().find(|(known, _)| *known == host) {
                Some((_, paths)) => paths.push(path),
                None => hosts.push((host, vec![path])),
            }
            for option in parts {
                let Some(secret) = option.strip_prefix("tls") else {
                    return Err(Failure::usage(format!("{option:?} is not tls or tls=SECRET")));
                };
                certificates
                    .entry(secret.trim_start_matches('='))
                    .or_default()
                    .push(host);
            }
        }
        if hosts.is_empty() && self.default_backend.is_none() {
            let message = "not enough information provided: every ingress has to either specify a default-backend (which \
                           catches all traffic) or a list of rules (which catch specific paths)";
            return Err(Failure::usage(message).help("pass --rule HOST/PATH=SERVICE:PORT"));
        }
        let rule = |(host, paths): (&str, Vec<Value>)| {
            let mut rule = json!({"http": {"paths": paths}});
            if !host.is_empty() {
                rule["host"] = Value::from(host);
            }
            rule
        };
        let mut spec = json!({});
        if !hosts.is_empty() {
            spec["rules"] = Value::Array(hosts.into_iter().map(rule).collect());
        }
        if let Some(class) = &self.class {
            spec["ingressClassName"] = Value::from(class.as_str());
        }
        if let Some(service) = &self.default_backend {
            spec["defaultBackend"] = backend(service)?;
        }
        if !certificates.is_empty() {
            let entry = |(secret, hosts): (&str, Vec<&str>)| match secret {
                "" => json!({"hosts": hosts}),
                secret => json!({"hosts": hosts, "secretName": secret}),
            };
            spec["tls"] = Value::Array(certificates.into_iter().map(entry).collect());
        }
        let mut metadata = json!({"name": self.name});
        for annotation in &self.annotation {
            let (key, value) = pair(annotation)?;
            metadata["annotations"][key] = Value::from(value);
        }
        Ok(json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec}))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]
    use super::*;

    #[test]
    fn ports_lead_to_numbers_and_names() {
        let found = ports(&["80".to_owned(), "443:https".to_owned()]).unwrap();
        assert_eq!(
            found[0],
            json!({"name": "80", "port": 80, "protocol": "TCP", "targetPort": 80})
        );
        assert_eq!(
            found[1],
            json!({"name": "443-https", "port": 443, "protocol": "TCP", "targetPort": "https"})
        );
        assert!(ports(&["http".to_owned()]).is_err());
    }

    #[test]
    fn rules_of_one_host_stand_together() {
        let ingress = |rules: &[&str]| {
            let args = IngressArgs {
                name: "a".to_owned(),
                class: None,
                rule: rules.iter().map(|&rule| rule.to_owned()).collect(),
                default_backend: None,
                annotation: Vec::new(),
            };
            args.object().map(|ingress| ingress["spec"].clone())
        };
        let spec = ingress(&["a.example/x=one:80,tls=cert", "a.example/y*=two:web"]).unwrap();
        assert_eq!(spec["rules"].as_array().unwrap().len(), 1);
        let paths = &spec["rules"][0]["http"]["paths"];
        assert_eq!(
            (&paths[0]["pathType"], &paths[1]["pathType"]),
            (&json!("Exact"), &json!("Prefix"))
        );
        assert_eq!(paths[1]["backend"]["service"]["port"], json!({"name": "web"}));
        assert_eq!(spec["tls"], json!([{"hosts": ["a.example"], "secretName": "cert"}]));
        assert!(ingress(&["a.example/x"]).is_err());
        assert!(ingress(&[]).is_err());
    }
}
