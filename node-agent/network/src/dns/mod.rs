//! The cluster's DNS server. Every node answers for itself, in a daemon that outlives its agent (ADR 0096).
//!
//! Names of the cluster are answered here, all others by the host's name servers.

mod cache;
mod message;
mod permits;
mod server;
mod supervisor;
mod upstream;
pub(super) mod zone;

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use domain::base::iana::{Rcode, Rtype};
use rand::seq::SliceRandom as _;
use trireme_node_base::limits;
use trireme_node_client::event_recorder::EventRecorder;

use self::message::{Content, Malformed, Query, has_type};
pub use self::server::dns_main;
use self::zone::{Found, Selection, Wanted};
use super::kernel::Kernel;
use super::machine::MachineLock;
use super::plan::service_table::port_probe;
use super::plan::services::{DNS_PORT, DNS_SOCKET_PORT};
use super::pods::{add_local_address, remove_local_address};
use super::state::SharedNetwork;

/// Process name of the daemon.
const DAEMON: &str = "trireme-dns";

/// True if the daemon leaves port 53 to other programs. The table of services then brings the queries to its sockets.
pub(super) static IS_MOVED: LazyLock<bool> =
    LazyLock::new(|| Kernel::open().is_ok_and(|mut kernel| kernel.takes(&port_probe())));

/// Supervises the daemon at the cluster's DNS addresses for as long as the agent runs. The addresses become the machine's own.
/// They are noted in `file`, so that [`remove`] finds them.
pub(crate) async fn run(network: SharedNetwork, instance: String, file: PathBuf, events: EventRecorder) {
    // Until a server responds, the daemon of the previous agent knows more.
    network.reached(1).await;
    let addresses: Vec<IpAddr> = {
        let state = network.read();
        let texts = state.settings.dns_addresses.iter();
        texts.filter_map(|text| text.parse().ok()).collect()
    };
    if addresses.is_empty() {
        return;
    }
    let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    if let Err(error) = std::fs::write(&file, texts.join("\n")) {
        tracing::warn!(file = %file.display(), %error, "cannot note the DNS addresses");
    }
    let port = if *IS_MOVED { DNS_SOCKET_PORT } else { DNS_PORT };
    let sockets: Vec<SocketAddr> = addresses.iter().map(|address| (*address, port).into()).collect();
    tokio::join!(
        keep_local(&addresses),
        supervisor::run(&network, &instance, &sockets, events)
    );
}

async fn keep_local(addresses: &[IpAddr]) {
    loop {
        // An agent of the same machine that was removed has taken its addresses along.
        for address in addresses {
            if let Err(error) = add_local_address(*address) {
                tracing::warn!(%address, %error, "cannot add the DNS address to this machine; trying again");
            }
        }
        tokio::time::sleep(limits::DNS_ADDRESS_CHECK_PERIOD).await;
    }
}

/// Removes the addresses and the lock file that [`run`] has added.
pub(crate) fn remove(file: &Path) {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    let lock = supervisor::lock_name(&text.lines().map(str::to_owned).collect::<Vec<_>>());
    if !text.is_empty()
        && let Ok(Some(_held)) = MachineLock::try_acquire(&lock)
    {
        MachineLock::forget(&lock);
    }
    for address in text.lines().filter_map(|line| line.parse().ok()) {
        if let Err(error) = remove_local_address(address) {
            tracing::warn!(%address, %error, "the DNS address remains on this machine");
        }
    }
}

/// Aliases that are followed within the cluster before the query fails.
const ALIASES_MAX: usize = 8;

/// Answers one message; `None` if the sender gets no response. Without `upstream` it does not wait, and other names than the
/// cluster's fail.
async fn respond(
    network: &SharedNetwork,
    upstream: Option<&upstream::Upstream>,
    bytes: Vec<u8>,
    is_udp: bool,
) -> Option<Vec<u8>> {
    let query = match Query::parse(bytes) {
        Ok(query) => query,
        Err(Malformed::Ignore) => return None,
        Err(Malformed::Answer(response)) => return Some(response),
    };
    let mut labels = query.labels.clone();
    let mut alias = None;
    let wanted = match query.rtype {
        Rtype::SRV => Wanted::Ports,
        Rtype::A => Wanted::Family { is_ipv6: false },
        Rtype::AAAA => Wanted::Family { is_ipv6: true },
        _ => Wanted::Addresses,
    };
    let mut selection = Selection {
        wanted,
        room: query.records_max(is_udp),
        start: usize::try_from(rand::random::<u32>()).unwrap_or(0),
    };
    for _ in 0..ALIASES_MAX {
        let (found, domain) = {
            let state = network.read();
            (
                zone::look_up(&state, &labels, &mut selection),
                state.settings.cluster_domain.clone(),
            )
        };
        let content = match (found, upstream) {
            (Found::Unknown, _) | (Found::Elsewhere, None) => return Some(query.fail(Rcode::SERVFAIL)),
            (Found::Elsewhere, Some(upstream)) if alias.is_none() => {
                let response = upstream.ask(query.as_bytes(), is_udp).await;
                return Some(match response {
                    Some(response) => query.pass_on(response, is_udp),
                    None => query.fail(Rcode::SERVFAIL),
                });
            }
            (Found::Elsewhere, Some(upstream)) => match upstream.records(&labels.join("."), query.rtype).await {
                Some((records, is_missing)) => Content {
                    alias,
                    records,
                    is_missing,
                    ..Content::default()
                },
                None => return Some(query.fail(Rcode::SERVFAIL)),
            },
            (Found::Alias(target), _) if query.rtype == Rtype::CNAME => Content {
                alias: Some(target),
                ..Content::default()
            },
            (Found::Alias(target), _) => {
                labels = target.split('.').map(str::to_owned).collect();
                alias = Some(target);
                continue;
            }
            // The code is about the last name of a chain of aliases (RFC 6604).
            (Found::Nothing, _) => Content {
                alias,
                is_missing: true,
                ..Content::default()
            },
            (Found::Records(mut records), _) => {
                records.retain(|record| has_type(record, query.rtype));
                // Many programs use the first address. Without this, one pod of a headless service would get all connections.
                if query.rtype != Rtype::PTR {
                    records.shuffle(&mut rand::rng());
                }
                let is_truncated = selection.room == 0 && !records.is_empty();
                let additional = if wanted == Wanted::Ports && !is_truncated {
                    zone::target_addresses(&network.read(), &labels, &records)
                } else {
                    Vec::new()
                };
                Content {
                    alias,
                    records,
                    additional,
                    is_missing: false,
                    is_truncated,
                }
            }
        };
        return Some(query.respond(content, &domain, is_udp));
    }
    Some(query.fail(Rcode::SERVFAIL))
}

#[cfg(test)]
mod tests {
    use domain::base::Message;
    use domain::base::message_builder::MessageBuilder;
    use domain::base::name::Name;
    use prost::Message as _;
    use trireme_proto::v1::network_entry::Value;
    use trireme_proto::v1::{NetworkEntry, NetworkMessage, NetworkService, NetworkServicePort, NetworkSettings};

    use super::*;

    fn network(addresses: usize) -> SharedNetwork {
        let settings = NetworkSettings {
            cluster_domain: "cluster.local".into(),
            dns_addresses: vec!["10.96.0.10".into()],
            ..NetworkSettings::default()
        };
        let service = |name: &str| NetworkService {
            namespace: "shop".into(),
            name: name.into(),
            ..NetworkService::default()
        };
        let web = NetworkService {
            cluster_ips: (0..addresses)
                .map(|number| format!("10.96.{}.{}", number / 250, number % 250))
                .collect(),
            ports: vec![NetworkServicePort {
                port: 80,
                ..NetworkServicePort::default()
            }],
            ..service("web")
        };
        let alias = NetworkService {
            external_name: "web.shop.svc.cluster.local".into(),
            ..service("alias")
        };
        let dead = NetworkService {
            external_name: "none.shop.svc.cluster.local".into(),
            ..service("dead")
        };
        let circle = NetworkService {
            external_name: "circle.shop.svc.cluster.local".into(),
            ..service("circle")
        };
        let services = [web, alias, dead, circle]
            .map(|service| (format!("service/shop/{}", service.name), Value::Service(service)));
        let entries = services
            .into_iter()
            .chain([("settings".to_owned(), Value::Settings(settings))]);
        let network = SharedNetwork::default();
        network.receive(NetworkMessage {
            complete: true,
            revision: 1,
            entries: entries
                .map(|(key, value)| {
                    NetworkEntry {
                        key,
                        value: Some(value),
                    }
                    .encode_to_vec()
                    .into()
                })
                .collect(),
            more: false,
        });
        network
    }

    fn query(name: &str, rtype: Rtype, udp_bytes: Option<u16>) -> Vec<u8> {
        let mut question = MessageBuilder::new_vec().question();
        question.header_mut().set_id(7);
        question.push((Name::vec_from_str(name).unwrap(), rtype)).unwrap();
        let mut additional = question.additional();
        if let Some(size) = udp_bytes {
            additional
                .opt(|opt| {
                    opt.set_udp_payload_size(size);
                    Ok(())
                })
                .unwrap();
        }
        additional.finish()
    }

    async fn ask(network: &SharedNetwork, query: Vec<u8>, is_udp: bool) -> Message<Vec<u8>> {
        let response = respond(network, None, query, is_udp).await;
        Message::from_octets(response.expect("a response")).unwrap()
    }

    #[tokio::test]
    async fn responses_say_exactly_what_there_is() {
        let network = network(1);
        for (name, rtype, rcode, answers, authorities) in [
            ("web.shop.svc.cluster.local", Rtype::A, Rcode::NOERROR, 1, 0),
            ("WEB.Shop.svc.cluster.LOCAL", Rtype::A, Rcode::NOERROR, 1, 0),
            ("web.shop.svc.cluster.local", Rtype::AAAA, Rcode::NOERROR, 0, 1),
            ("web.shop.svc.cluster.local", Rtype::SRV, Rcode::NOERROR, 1, 0),
            ("none.shop.svc.cluster.local", Rtype::A, Rcode::NXDOMAIN, 0, 1),
            ("alias.shop.svc.cluster.local", Rtype::A, Rcode::NOERROR, 2, 0),
            ("alias.shop.svc.cluster.local", Rtype::CNAME, Rcode::NOERROR, 1, 1),
            ("dead.shop.svc.cluster.local", Rtype::A, Rcode::NXDOMAIN, 1, 1),
            ("circle.shop.svc.cluster.local", Rtype::A, Rcode::SERVFAIL, 0, 0),
            ("cluster.local", Rtype::SOA, Rcode::NOERROR, 1, 0),
            ("cluster.local", Rtype::NS, Rcode::NOERROR, 1, 0),
            ("ns.dns.cluster.local", Rtype::A, Rcode::NOERROR, 1, 0),
            ("dns.cluster.local", Rtype::A, Rcode::NOERROR, 0, 1),
            (r"b\195\188ro.svc.cluster.local", Rtype::A, Rcode::NXDOMAIN, 0, 1),
            (r"\255\.\..cluster.local", Rtype::A, Rcode::NXDOMAIN, 0, 1),
            ("cluster.local", Rtype::A, Rcode::NOERROR, 0, 1),
            ("example.org", Rtype::A, Rcode::SERVFAIL, 0, 0),
        ] {
            let response = ask(&network, query(name, rtype, Some(1232)), true).await;
            let counts = response.header_counts();
            assert_eq!(
                (
                    response.header().rcode(),
                    counts.ancount(),
                    counts.nscount(),
                    response.header().id()
                ),
                (rcode, answers, authorities, 7),
                "{name} {rtype}"
            );
        }
    }

    #[tokio::test]
    async fn what_does_not_fit_is_asked_for_over_tcp() {
        let network = network(60);
        let name = "web.shop.svc.cluster.local";
        for (udp_bytes, is_udp, is_truncated) in [(None, true, true), (Some(1232), true, false), (None, false, false)] {
            let response = ask(&network, query(name, Rtype::A, udp_bytes), is_udp).await;
            assert_eq!(response.header().tc(), is_truncated, "{udp_bytes:?}");
            // Some clients never ask over TCP.
            let (answers, length) = (response.header_counts().ancount(), response.as_slice().len());
            assert_eq!((answers == 60, length > 512), (!is_truncated, !is_truncated));
            assert!(answers > 25, "{answers}");
        }
    }

    #[test]
    fn large_responses_of_other_servers_are_truncated() {
        for (udp_bytes, is_udp, length, is_truncated) in [
            (None, true, 512, false),
            (None, true, 513, true),
            (Some(1232), true, 1232, false),
            (None, false, 5_000, false),
        ] {
            let query = Query::parse(query("example.org", Rtype::A, udp_bytes)).ok().unwrap();
            let response = Message::from_octets(query.pass_on(vec![0; length], is_udp)).unwrap();
            let is_shorter = response.as_slice().len() < length;
            assert_eq!((response.header().tc(), is_shorter), (is_truncated, is_truncated));
        }
    }

    #[tokio::test]
    async fn only_responses_with_records_are_truncated() {
        let network = network(5_000);
        for is_udp in [true, false] {
            for (rtype, is_truncated) in [
                (Rtype::A, true),
                (Rtype::ANY, true),
                (Rtype::AAAA, false),
                (Rtype::MX, false),
            ] {
                let response = ask(&network, query("alias.shop.svc.cluster.local", rtype, None), is_udp).await;
                let has_records = response.header_counts().ancount() > 1;
                assert_eq!(
                    (response.header().tc(), has_records),
                    (is_truncated, is_truncated),
                    "{rtype}"
                );
            }
        }
    }

    #[tokio::test]
    async fn srv_responses_have_the_addresses_that_fit() {
        for (addresses, is_udp, additional) in [(2, true, 2), (30, true, 0), (30, false, 30)] {
            let query = query("web.shop.svc.cluster.local", Rtype::SRV, None);
            let response = ask(&network(addresses), query, is_udp).await;
            let counts = response.header_counts();
            assert_eq!(
                (counts.ancount(), counts.arcount(), response.header().tc()),
                (1, additional, false)
            );
        }
    }

    /// Programs that use the first address reach every pod in turn.
    #[tokio::test]
    async fn addresses_come_in_any_order() {
        let network = network(3);
        let mut first = std::collections::BTreeSet::new();
        while first.len() < 3 {
            let query = query("web.shop.svc.cluster.local", Rtype::A, Some(1232));
            let response = ask(&network, query, true).await;
            let answer = response.answer().unwrap().limit_to::<domain::rdata::A>().next();
            first.insert(answer.unwrap().unwrap().data().addr());
        }
    }

    #[tokio::test]
    async fn an_unknown_version_of_edns_is_refused() {
        let mut query = query("web.shop.svc.cluster.local", Rtype::A, Some(1232));
        // The flags and the length of the options follow the version.
        let at = query.len() - 5;
        query[at] = 1;
        let response = ask(&network(1), query, true).await;
        assert_eq!(response.opt_rcode(), domain::base::iana::OptRcode::BADVERS);
        let counts = response.header_counts();
        assert_eq!((counts.qdcount(), counts.ancount()), (1, 0));
    }

    #[tokio::test]
    async fn odd_messages_do_no_harm() {
        let (network, upstream) = (network(1), upstream::Upstream::default());
        let good = query("web.shop.svc.cluster.local", Rtype::A, None);
        assert_eq!(respond(&network, Some(&upstream), vec![1, 2, 3], true).await, None);
        let response = respond(&network, Some(&upstream), good.clone(), true).await.unwrap();
        assert_eq!(
            respond(&network, Some(&upstream), response, true).await,
            None,
            "responses are never answered"
        );
        for length in 12..good.len() {
            let cut = respond(&network, Some(&upstream), good[..length].to_vec(), true).await;
            let rcode = Message::from_octets(cut.unwrap()).unwrap().header().rcode();
            assert_eq!(rcode, Rcode::FORMERR, "{length}");
        }
    }
}
