//! The host's name servers, which know all names that are not the cluster's.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use domain::base::iana::{Rcode, Rtype};
use domain::base::message_builder::MessageBuilder;
use domain::base::name::{Name, ParsedName};
use domain::base::rdata::ComposeRecordData as _;
use domain::base::{Message, Rtype as Type};
use domain::rdata::{A, Aaaa, AllRecordData};
use nix::net::if_::if_nametoindex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout, timeout_at};
use trireme_node_base::limits;
use trireme_pod::dns::{HOST_FILE, UPSTREAM_FILE, name_servers};

use super::cache::{Cache, ID_BYTES};
use super::zone::Record;

/// Port of DNS servers.
const PORT: u16 = 53;
/// Address of systemd-resolved.
const STUB: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 53);

/// Passes queries on. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Upstream {
    /// All addresses of the cluster's DNS server, which are never asked.
    own: Vec<IpAddr>,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Debug, Default)]
struct Memory {
    answers: Cache,
    /// Name servers that failed a health check, and when.
    silent: BTreeMap<SocketAddr, Instant>,
    /// Name servers with a running health check.
    checked: BTreeSet<SocketAddr>,
}

impl Memory {
    fn is_silent(&self, server: &SocketAddr, now: Instant) -> bool {
        let since = self.silent.get(server);
        since.is_some_and(|since| now.duration_since(*since) < limits::DNS_UPSTREAM_REST)
    }
}

impl Upstream {
    /// Passes queries on to all name servers but those with an address of `own`.
    pub(crate) fn new(own: Vec<IpAddr>) -> Self {
        Self {
            own,
            memory: Arc::default(),
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The first response of a name server that is no failure, or else a failure; `None` if none answers in time.
    pub(crate) async fn ask(&self, query: &[u8], is_udp: bool) -> Option<Vec<u8>> {
        // Answers over TCP are those that are too long for UDP.
        let known = is_udp.then(|| self.memory().answers.get(query, Instant::now()));
        if let Some(known) = known.flatten() {
            return Some(known);
        }
        let mut failure = None;
        let servers = self.servers();
        let deadline = Instant::now() + limits::DNS_ALL_UPSTREAMS_TIMEOUT;
        for (index, &server) in servers.iter().enumerate() {
            // The last one gets the rest of the time: a name that it has not cached can take seconds.
            let now = Instant::now();
            let is_last_hope = index + 1 == servers.len() && !self.memory().is_silent(&server, now);
            let until = if is_last_hope {
                deadline
            } else {
                now + limits::DNS_UPSTREAM_TIMEOUT
            };
            let Ok(Ok(response)) = timeout_at(until, exchange(server, query, is_udp)).await else {
                trireme_task::spawn(self.clone().check_health(server));
                continue;
            };
            self.memory().silent.remove(&server);
            let header = Message::from_octets(&response).map(|message| message.header()).ok();
            // The C library asks the next one, too.
            let failures = [Rcode::SERVFAIL, Rcode::NOTIMP, Rcode::REFUSED];
            let Some(header) = header.filter(|header| !failures.contains(&header.rcode())) else {
                failure = Some(response);
                continue;
            };
            if is_from_hosts_file(server, &response) {
                failure = Some(response);
                continue;
            }
            if is_udp && !header.tc() {
                self.memory().answers.put(query, &response, Instant::now());
            }
            return Some(response);
        }
        failure
    }

    /// Asks for the servers of the root zone, as the plugin `forward` of CoreDNS does. Any response counts.
    ///
    /// An unanswered query of a pod proves nothing, because the pod can choose a name whose own servers are silent.
    async fn check_health(self, server: SocketAddr) {
        let Some(query) = compose(".", Rtype::NS) else {
            return;
        };
        if !self.memory().checked.insert(server) {
            return;
        }
        let response = timeout(limits::DNS_UPSTREAM_TIMEOUT, exchange(server, &query, true)).await;
        let mut memory = self.memory();
        memory.checked.remove(&server);
        if !matches!(response, Ok(Ok(_))) {
            memory.silent.insert(server, Instant::now());
        }
    }

    /// The records of a name outside of the cluster, for an alias to it, and whether there is no such name. `None` if no name
    /// server knows.
    pub(crate) async fn records(&self, name: &str, rtype: Rtype) -> Option<(Vec<Record>, bool)> {
        let query = compose(name, rtype)?;
        let mut response = Message::from_octets(self.ask(&query, true).await?).ok()?;
        if response.header().tc() {
            response = Message::from_octets(self.ask(&query, false).await?).ok()?;
        }
        match response.header().rcode() {
            Rcode::NOERROR => Some((read_records(&response, rtype)?, false)),
            Rcode::NXDOMAIN => Some((Vec::new(), true)),
            _ => None,
        }
    }

    /// The name servers in the order in which they are asked. Read anew for each query: the host's configuration changes when
    /// its network does.
    fn servers(&self) -> Vec<SocketAddr> {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        let found = [HOST_FILE, UPSTREAM_FILE]
            .into_iter()
            .flat_map(|path| name_servers(&read(path)));
        let found = found.filter_map(|server| parse_server(&server));
        let mut servers: Vec<SocketAddr> = Vec::new();
        for server in found.filter(|server| !self.own.contains(&server.ip())) {
            if !servers.contains(&server) && servers.len() < limits::DNS_UPSTREAMS_MAX {
                servers.push(server);
            }
        }
        let (memory, now) = (self.memory(), Instant::now());
        // Otherwise every query would wait for one that has failed.
        servers.sort_by_key(|server| memory.is_silent(server, now));
        servers
    }
}

/// Returns true if systemd-resolved answers with the host's loopback addresses. Debian's `/etc/hosts` has one for the node's own name,
/// but in a pod it leads to that pod.
fn is_from_hosts_file(server: SocketAddr, response: &[u8]) -> bool {
    if server.ip() != STUB {
        return false;
    }
    let records = Message::from_octets(response.to_vec()).map(|message| read_addresses(&message));
    let is_loopback = |record: &Record| matches!(record, Record::Address(address) if address.is_loopback());
    records.is_ok_and(|records| !records.is_empty() && records.iter().all(is_loopback))
}

/// Reads an address of a `resolv.conf`. One that holds for a single link comes with the name or the number of its interface.
fn parse_server(text: &str) -> Option<SocketAddr> {
    let Some((address, interface)) = text.split_once('%') else {
        return Some(SocketAddr::new(text.parse().ok()?, PORT));
    };
    let number = interface.parse().or_else(|_| if_nametoindex(interface));
    Some(SocketAddrV6::new(address.parse().ok()?, PORT, 0, number.ok()?).into())
}

/// Sends a query under a random id. A pod that knew the id could forge the response, for all pods of the node (RFC 5452).
async fn exchange(server: SocketAddr, query: &[u8], is_udp: bool) -> std::io::Result<Vec<u8>> {
    let (id, question) = query
        .split_at_checked(ID_BYTES)
        .ok_or(std::io::ErrorKind::InvalidInput)?;
    let query = [&rand::random::<[u8; ID_BYTES]>(), question].concat();
    let mut response = if is_udp {
        over_udp(server, &query).await?
    } else {
        over_tcp(server, &query).await?
    };
    response[..ID_BYTES].copy_from_slice(id);
    Ok(response)
}

async fn over_udp(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    let any = if server.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    // A socket of its own, with a random port, makes forged responses unlikely.
    let socket = UdpSocket::bind(any).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    let mut buffer = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if is_response_to(query, &buffer[..length]) {
            buffer.truncate(length);
            return Ok(buffer);
        }
    }
}

async fn over_tcp(server: SocketAddr, query: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    let length = u16::try_from(query.len()).map_err(std::io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat()).await?;
    let length = stream.read_u16().await?;
    let mut response = vec![0; length.into()];
    stream.read_exact(&mut response).await?;
    if !is_response_to(query, &response) {
        return Err(std::io::ErrorKind::InvalidData.into());
    }
    Ok(response)
}

/// Returns true if `response` has the id and the question of `query` (RFC 5452). Names can differ in case.
fn is_response_to(query: &[u8], response: &[u8]) -> bool {
    let (Ok(query), Ok(response)) = (Message::from_octets(query), Message::from_octets(response)) else {
        return false;
    };
    let (header, counts) = (response.header(), response.header_counts());
    if counts.qdcount() > 0 {
        return response.is_answer(&query);
    }
    // Some servers omit the question when they refuse a query or truncate the response. That says nothing about a name.
    let is_result = !header.tc() && [Rcode::NOERROR, Rcode::NXDOMAIN].contains(&header.rcode());
    header.qr() && header.id() == query.header().id() && counts.ancount() == 0 && !is_result
}

fn compose(name: &str, rtype: Type) -> Option<Vec<u8>> {
    let name = Name::vec_from_str(name).ok()?;
    let mut builder = MessageBuilder::new_vec();
    builder.header_mut().set_rd(true);
    let mut question = builder.question();
    question.push((name, rtype)).ok()?;
    Some(question.finish())
}

/// Reads the records of a type, without the aliases that lead to them. Returns `None` if one is malformed.
fn read_records(message: &Message<Vec<u8>>, rtype: Rtype) -> Option<Vec<Record>> {
    if [Rtype::A, Rtype::AAAA, Rtype::ANY].contains(&rtype) {
        return Some(read_addresses(message));
    }
    let mut records = Vec::new();
    for record in message.answer().ok()? {
        let record = record.ok()?;
        if record.rtype() == rtype {
            let parsed = record.to_any_record::<AllRecordData<_, ParsedName<_>>>().ok()?;
            let mut data = Vec::new();
            parsed.data().compose_rdata(&mut data).ok()?;
            records.push(Record::Foreign {
                rtype: rtype.to_int(),
                data,
            });
        }
    }
    Some(records)
}

fn read_addresses(message: &Message<Vec<u8>>) -> Vec<Record> {
    let Ok(answer) = message.answer() else {
        return Vec::new();
    };
    let v4 = answer
        .limit_to::<A>()
        .flatten()
        .map(|record| IpAddr::V4(record.data().addr()));
    let v6 = answer
        .limit_to::<Aaaa>()
        .flatten()
        .map(|record| IpAddr::V6(record.data().addr()));
    v4.chain(v6).map(Record::Address).collect()
}

#[cfg(test)]
#[test]
fn a_response_has_the_id_and_the_question_of_its_query() {
    let query = compose("a.example", Rtype::A).unwrap();
    let response = |name: &str, rtype: Rtype| {
        let mut message = compose(name, rtype).unwrap();
        message[..2].copy_from_slice(&query[..2]);
        // The bit that marks a response.
        message[2] |= 0x80;
        message
    };
    assert!(is_response_to(&query, &response("a.example", Rtype::A)));
    assert!(is_response_to(&query, &response("A.Example", Rtype::A)));
    assert!(!is_response_to(&query, &response("b.example", Rtype::A)));
    assert!(!is_response_to(&query, &response("a.example", Rtype::AAAA)));
    assert!(!is_response_to(&query, &query));
    assert!(!is_response_to(&query, &query[..2]));
    let mut other_id = response("a.example", Rtype::A);
    other_id[0] ^= 1;
    assert!(!is_response_to(&query, &other_id));
    // Without a question: NOERROR, FORMERR, NXDOMAIN, REFUSED.
    for (rcode, expected) in [(0, false), (1, true), (3, false), (5, true)] {
        let header = [query[0], query[1], 0x80, rcode, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(is_response_to(&query, &header), expected, "{rcode}");
    }
}

#[cfg(test)]
#[test]
fn name_servers_can_be_on_one_link() {
    for (text, expected) in [
        ("192.0.2.1", Some("192.0.2.1:53")),
        ("2001:db8::1", Some("[2001:db8::1]:53")),
        ("fe80::1%lo", Some("[fe80::1%1]:53")),
        ("fe80::1%7", Some("[fe80::1%7]:53")),
        ("fe80::1%none", None),
        ("192.0.2.1%lo", None),
        ("localhost", None),
    ] {
        let server = parse_server(text).map(|server| server.to_string());
        assert_eq!(server.as_deref(), expected, "{text}");
    }
}

#[cfg(test)]
#[tokio::test]
async fn a_pod_does_not_choose_the_id_that_the_name_server_sees() {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let query = compose("a.example", Rtype::A).unwrap();
    let mut ids = BTreeSet::new();
    for _ in 0..8 {
        let (response, id) = tokio::join!(
            exchange(server.local_addr().unwrap(), &query, true),
            answer_once(&server)
        );
        ids.insert(id);
        assert!(is_response_to(&query, &response.unwrap()));
    }
    assert!(ids.len() > 1, "{ids:?}");
}

/// Answers one query without records, and returns its id.
#[cfg(test)]
async fn answer_once(server: &UdpSocket) -> Vec<u8> {
    let mut message = [0; 512];
    let (length, client) = server.recv_from(&mut message).await.unwrap();
    message[2] |= 0x80;
    server.send_to(&message[..length], client).await.unwrap();
    message[..ID_BYTES].to_vec()
}

#[cfg(test)]
#[tokio::test]
async fn a_name_server_is_silent_only_if_it_fails_its_health_check() {
    let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (upstream, address) = (Upstream::default(), server.local_addr().unwrap());
    tokio::join!(upstream.clone().check_health(address), answer_once(&server));
    assert!(upstream.memory().silent.is_empty());
    drop(server);
    upstream.clone().check_health(address).await;
    assert!(upstream.memory().silent.contains_key(&address));
}

#[cfg(test)]
#[test]
fn the_loopback_address_of_the_nodes_name_is_recognised() {
    let query = Message::from_octets(compose("node1.example", Rtype::A).unwrap()).unwrap();
    for (server, address, expected) in [
        (STUB, [127, 0, 1, 1], true),
        (STUB, [192, 0, 2, 1], false),
        (Ipv4Addr::new(192, 0, 2, 53), [127, 0, 1, 1], false),
    ] {
        let mut response = MessageBuilder::new_vec().start_answer(&query, Rcode::NOERROR).unwrap();
        let name = Name::vec_from_str("node1.example").unwrap();
        response.push((name, 0_u32, A::new(Ipv4Addr::from(address)))).unwrap();
        assert_eq!(is_from_hosts_file((server, PORT).into(), &response.finish()), expected);
    }
}

#[cfg(test)]
#[test]
fn an_alias_has_the_other_records_of_its_target() {
    use domain::base::StaticCompressor;
    use domain::rdata::Mx;

    use super::message::{Content, Query};

    let [target, mail] = ["a.example", "mail.a.example"].map(|text| Name::vec_from_str(text).unwrap());
    let mut foreign = MessageBuilder::from_target(StaticCompressor::new(Vec::new()))
        .unwrap()
        .answer();
    foreign.push((target, 0_u32, Mx::new(10, mail))).unwrap();
    let foreign = Message::from_octets(foreign.finish().into_target()).unwrap();
    let content = Content {
        alias: Some("a.example".into()),
        records: read_records(&foreign, Rtype::MX).unwrap(),
        ..Content::default()
    };
    let query = Query::parse(compose("out.shop.svc.cluster.local", Rtype::MX).unwrap());
    let response = Message::from_octets(query.ok().unwrap().respond(content, "cluster.local", true)).unwrap();
    let record = response.answer().unwrap().limit_to::<Mx<_>>().next().unwrap().unwrap();
    assert_eq!(record.data().exchange().to_string(), "mail.a.example");
}
