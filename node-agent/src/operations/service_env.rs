//! Environment variables that tell containers where services are. Pure.
//!
//! Names are those of Kubernetes: `WEB_SERVICE_HOST` and the older ones of Docker's links, such as `WEB_PORT_80_TCP_ADDR`.

use trireme_network::state::NetworkState;
use trireme_node_base::limits;
use trireme_pod::env::VARIABLE_BYTES;
use trireme_proto::v1::NetworkService;

/// Namespace and name of the service of the API servers, which every container is told.
const API_SERVICE: (&str, &str) = ("default", "kubernetes");

/// The variables of a container in `namespace`; with `links` those of all services there.
pub(crate) fn variables(state: &NetworkState, namespace: &str, links: bool) -> Vec<(String, String)> {
    let (api_namespace, api_name) = API_SERVICE;
    let api_key = (api_namespace.to_owned(), api_name.to_owned());
    let first = (namespace.to_owned(), String::new());
    let own = state
        .services
        .range(first..)
        .take_while(|((found, _), _)| found == namespace);
    let own = own
        .filter(|(key, _)| links && **key != api_key)
        .map(|(_, service)| service);
    let services = state.services.get(&api_key).into_iter().chain(own);
    // So many are refused anyway. A namespace can have millions of ports.
    let too_many = limits::EXPANDED_WORDS_MAX_BYTES / VARIABLE_BYTES + 1;
    services.flat_map(of_service).take(too_many).collect()
}

fn of_service(service: &NetworkService) -> Vec<(String, String)> {
    let (Some(address), Some(first)) = (service.cluster_ips.first(), service.ports.first()) else {
        return Vec::new();
    };
    let prefix = variable_name(&service.name);
    let host = if address.contains(':') {
        format!("[{address}]")
    } else {
        address.clone()
    };
    let url = |protocol: &str, port: u32| format!("{}://{host}:{port}", protocol.to_lowercase());
    let mut variables = vec![
        (format!("{prefix}_SERVICE_HOST"), address.clone()),
        (format!("{prefix}_SERVICE_PORT"), first.port.to_string()),
    ];
    for port in service.ports.iter().filter(|port| !port.name.is_empty()) {
        let name = format!("{prefix}_SERVICE_PORT_{}", variable_name(&port.name));
        variables.push((name, port.port.to_string()));
    }
    variables.push((format!("{prefix}_PORT"), url(&first.protocol, first.port)));
    for port in &service.ports {
        let prefix = format!("{prefix}_PORT_{}_{}", port.port, port.protocol);
        variables.push((prefix.clone(), url(&port.protocol, port.port)));
        variables.push((format!("{prefix}_PROTO"), port.protocol.to_lowercase()));
        variables.push((format!("{prefix}_PORT"), port.port.to_string()));
        variables.push((format!("{prefix}_ADDR"), address.clone()));
    }
    variables
}

fn variable_name(name: &str) -> String {
    name.replace('-', "_").to_uppercase()
}

#[cfg(test)]
mod tests {
    use trireme_proto::v1::NetworkServicePort;

    use super::*;

    #[test]
    fn names_are_those_of_kubernetes() {
        let mut state = NetworkState::default();
        for (namespace, name, address) in [
            ("default", "kubernetes", "10.96.0.1"),
            ("shop", "my-web", "10.96.0.20"),
            ("shop", "headless", ""),
            ("shoq", "other", "10.96.0.21"),
        ] {
            let service = NetworkService {
                name: name.into(),
                cluster_ips: Some(address.to_owned())
                    .filter(|address| !address.is_empty())
                    .into_iter()
                    .collect(),
                ports: vec![NetworkServicePort {
                    name: "http".into(),
                    protocol: "TCP".into(),
                    port: 80,
                    node_port: 0,
                }],
                ..NetworkService::default()
            };
            state.services.insert((namespace.into(), name.into()), service);
        }
        let all = variables(&state, "shop", true);
        let value = |name: &str| {
            all.iter()
                .find(|(known, _)| known == name)
                .map(|(_, value)| value.as_str())
        };
        for (name, expected) in [
            ("KUBERNETES_SERVICE_HOST", Some("10.96.0.1")),
            ("MY_WEB_SERVICE_HOST", Some("10.96.0.20")),
            ("MY_WEB_SERVICE_PORT", Some("80")),
            ("MY_WEB_SERVICE_PORT_HTTP", Some("80")),
            ("MY_WEB_PORT", Some("tcp://10.96.0.20:80")),
            ("MY_WEB_PORT_80_TCP_PROTO", Some("tcp")),
            ("MY_WEB_PORT_80_TCP_ADDR", Some("10.96.0.20")),
            ("HEADLESS_SERVICE_HOST", None),
            ("OTHER_SERVICE_HOST", None),
        ] {
            assert_eq!(value(name), expected, "{name}");
        }
        assert_eq!(variables(&state, "shop", false).len(), all.len() / 2);
    }

    #[test]
    fn no_more_variables_are_made_than_it_takes_to_refuse_them() {
        let most = limits::EXPANDED_WORDS_MAX_BYTES / VARIABLE_BYTES;
        let service = NetworkService {
            cluster_ips: vec!["10.96.0.20".to_owned()],
            ports: vec![NetworkServicePort::default(); most / 4 + 1],
            ..NetworkService::default()
        };
        let mut state = NetworkState::default();
        state.services.insert(("shop".into(), "web".into()), service);
        assert_eq!(variables(&state, "shop", true).len(), most + 1);
    }
}
