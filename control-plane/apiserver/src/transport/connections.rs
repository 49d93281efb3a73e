//! Limits the memory that the connections of strangers, users and nodes keep on a port (invariant I9).
//!
//! A new connection counts for its address, and from its first credentials for its tenant. All share one pool. A new connection is
//! never refused, because its caller is not known yet. In a full pool it displaces a connection of the holder that has the most.
//! The first connections of a node stay outside the pool, unless they grow.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use tokio_util::sync::CancellationToken;
use trireme_auth::{CallerBudgets, Identity, Role, Slot, tenant_of};
use trireme_base::limits::{
    CONNECTION_BYTES, DISPLACEMENT_CANDIDATES_MAX, ETCD_POOL_SHARE, NODE_CONNECTION_GROWTH_BYTES, NODES_POOL_SHARE,
    STRANGERS_POOL_SHARE, scaled,
};

use super::activity::Activity;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Caller for which a connection counts in the pool.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Address(IpAddr),
    Tenant(Arc<str>),
    Node(Arc<str>),
}

/// State that a connection shares with the pool.
#[derive(Debug, Default)]
struct Signals {
    displaced: CancellationToken,
    /// False during the TLS handshake.
    is_served: AtomicBool,
    activity: Activity,
}

/// Stage of a connection. Earlier variants are displaced first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Idle,
    Busy,
    /// The client can still show a certificate.
    Handshake,
}

impl Signals {
    fn stage(&self) -> Stage {
        match (self.is_served.load(Ordering::Relaxed), self.activity.open()) {
            (false, _) => Stage::Handshake,
            (true, 0) => Stage::Idle,
            (true, _) => Stage::Busy,
        }
    }
}

#[derive(Debug)]
struct Entry {
    bytes: usize,
    signals: Arc<Signals>,
}

/// Connections of one holder, by their serial numbers.
#[derive(Debug, Default)]
struct Held {
    bytes: usize,
    entries: BTreeMap<u64, Entry>,
}

/// Orders holders by their bytes, and then by the age of their oldest connection.
type Rank = (usize, Reverse<u64>, Holder);

impl Held {
    fn rank(&self, holder: &Holder) -> Option<Rank> {
        let (oldest, _) = self.entries.first_key_value()?;
        Some((self.bytes, Reverse(*oldest), holder.clone()))
    }

    /// Returns the connection to displace. The newer half is safe, so that each connection has time to show its credentials.
    fn victim(&self) -> Option<u64> {
        let candidates = self.entries.len().div_ceil(2).min(DISPLACEMENT_CANDIDATES_MAX);
        let oldest = self.entries.iter().take(candidates);
        let (serial, _) = oldest.min_by_key(|(_, entry)| (entry.signals.stage(), Reverse(entry.bytes)))?;
        Some(*serial)
    }
}

/// Connections of all addresses, of all tenants, or of all nodes.
#[derive(Debug, Default)]
struct Group {
    bytes: usize,
    holders: BTreeMap<Holder, Held>,
    ranks: BTreeSet<Rank>,
}

impl Group {
    fn change<T>(&mut self, holder: &Holder, change: impl FnOnce(&mut Held) -> T) -> T {
        let mut held = self.holders.remove(holder).unwrap_or_default();
        if let Some(rank) = held.rank(holder) {
            self.ranks.remove(&rank);
        }
        self.bytes -= held.bytes;
        let outcome = change(&mut held);
        self.bytes += held.bytes;
        if let Some(rank) = held.rank(holder) {
            self.ranks.insert(rank);
            self.holders.insert(holder.clone(), held);
        }
        outcome
    }

    fn insert(&mut self, holder: &Holder, serial: u64, entry: Entry) {
        self.change(holder, |held| {
            held.bytes += entry.bytes;
            held.entries.insert(serial, entry);
        });
    }

    fn remove(&mut self, holder: &Holder, serial: u64) -> Option<Entry> {
        self.change(holder, |held| {
            let entry = held.entries.remove(&serial)?;
            held.bytes -= entry.bytes;
            Some(entry)
        })
    }

    fn remove_victim(&mut self) -> Option<Entry> {
        let (_, _, holder) = self.ranks.last()?.clone();
        let serial = self.holders.get(&holder)?.victim()?;
        self.remove(&holder, serial)
    }
}

/// Connections that can be displaced. No I/O, no clock.
#[derive(Debug, Default)]
struct Pool {
    /// Size on a server with ample memory.
    ceiling_bytes: usize,
    /// The pool has this fraction (1/n) of the size that the memory allows.
    share: usize,
    /// Serial number of the newest connection.
    serial: u64,
    addresses: Group,
    tenants: Group,
    nodes: Group,
}

impl Pool {
    fn most_bytes(&self) -> usize {
        self.ceiling_bytes.min(scaled::connection_pool_bytes() / self.share)
    }

    fn bytes(&self) -> usize {
        self.addresses.bytes + self.tenants.bytes + self.nodes.bytes
    }

    fn group(&mut self, holder: &Holder) -> &mut Group {
        match holder {
            Holder::Address(_) => &mut self.addresses,
            Holder::Tenant(_) => &mut self.tenants,
            Holder::Node(_) => &mut self.nodes,
        }
    }

    /// Returns `None` if the connection was displaced.
    fn remove(&mut self, holder: &Holder, serial: u64) -> Option<Entry> {
        self.group(holder).remove(holder, serial)
    }

    /// Adds a connection, and displaces connections until the rest fits.
    fn insert(&mut self, holder: &Holder, serial: u64, entry: Entry) {
        self.group(holder).insert(holder, serial, entry);
        let most_bytes = self.most_bytes();
        while self.bytes() > most_bytes {
            let group = if self.addresses.bytes > most_bytes / STRANGERS_POOL_SHARE {
                &mut self.addresses
            } else if self.nodes.bytes > most_bytes / NODES_POOL_SHARE {
                &mut self.nodes
            } else {
                &mut self.tenants
            };
            let Some(victim) = group.remove_victim() else { return };
            victim.signals.displaced.cancel();
        }
    }
}

/// Connections of one port.
#[derive(Debug)]
pub(super) struct PortConnections {
    pool: Mutex<Pool>,
    nodes: CallerBudgets,
}

/// A connection. It counts until it is displaced, or its last clone is dropped.
#[derive(Debug, Clone)]
pub(super) struct CountedConnection(Arc<Connection>);

#[derive(Debug)]
struct Connection {
    port: Arc<PortConnections>,
    serial: u64,
    signals: Arc<Signals>,
    /// Lock this before the pool.
    counted: Mutex<Counted>,
}

#[derive(Debug)]
enum Counted {
    InPool(Holder),
    ForNode {
        node: Holder,
        grown_bytes: usize,
        _slot: Slot,
    },
    Exempt,
}

impl PortConnections {
    pub(super) fn new(pool_bytes: usize) -> Arc<Self> {
        Self::with_share(pool_bytes, 1)
    }

    /// Creates the smaller pool of the port for etcd's API.
    pub(super) fn of_etcd(pool_bytes: usize) -> Arc<Self> {
        Self::with_share(pool_bytes, ETCD_POOL_SHARE)
    }

    fn with_share(pool_bytes: usize, share: usize) -> Arc<Self> {
        let pool = Pool {
            ceiling_bytes: pool_bytes,
            share,
            ..Pool::default()
        };
        Arc::new(Self {
            pool: Mutex::new(pool),
            nodes: CallerBudgets::scaled(scaled::NODES_CONNECTIONS),
        })
    }

    /// Returns true if a new connection would displace another one.
    pub(super) fn is_full(&self) -> bool {
        let pool = lock(&self.pool);
        pool.bytes() + CONNECTION_BYTES > pool.most_bytes()
    }

    /// Counts a new connection.
    pub(super) fn add(self: &Arc<Self>, address: IpAddr) -> CountedConnection {
        let holder = Holder::Address(origin_of(address));
        let signals = Arc::<Signals>::default();
        let entry = Entry {
            bytes: CONNECTION_BYTES,
            signals: Arc::clone(&signals),
        };
        let mut pool = lock(&self.pool);
        pool.serial += 1;
        let serial = pool.serial;
        pool.insert(&holder, serial, entry);
        CountedConnection(Arc::new(Connection {
            port: Arc::clone(self),
            serial,
            signals,
            counted: Mutex::new(Counted::InPool(holder)),
        }))
    }
}

impl Connection {
    /// Changes how the connection counts. A displaced connection does not return to the pool.
    fn recount(&self, counted: &mut Counted, next: Counted) {
        if let Counted::InPool(holder) = &*counted {
            let mut pool = lock(&self.port.pool);
            if let Some(entry) = pool.remove(holder, self.serial)
                && let Counted::InPool(next) = &next
            {
                pool.insert(next, self.serial, entry);
            }
        }
        *counted = next;
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.recount(&mut lock(&self.counted), Counted::Exempt);
    }
}

impl CountedConnection {
    /// Returns when the connection must close for another one.
    pub(super) async fn displaced(&self) {
        self.0.signals.displaced.cancelled().await;
    }

    /// Notes the end of the handshake.
    pub(super) fn begin_serving(&self) {
        self.0.signals.is_served.store(true, Ordering::Relaxed);
    }

    pub(super) fn activity(&self) -> &Activity {
        &self.0.signals.activity
    }

    /// Stops counting the connection.
    pub(super) fn exempt(&self) {
        self.0.recount(&mut lock(&self.0.counted), Counted::Exempt);
    }

    /// Counts the connection for its first identified caller.
    pub(super) fn identify(&self, identity: &Identity) {
        let mut counted = lock(&self.0.counted);
        if !matches!(*counted, Counted::InPool(Holder::Address(_))) {
            return;
        }
        let next = match identity.role() {
            Role::Admin | Role::Server | Role::System => Counted::Exempt,
            Role::Node => {
                let node = Holder::Node(identity.name().into());
                match self.0.port.nodes.of(identity.name()).slot() {
                    Some(slot) => Counted::ForNode {
                        node,
                        grown_bytes: 0,
                        _slot: slot,
                    },
                    None => Counted::InPool(node),
                }
            }
            Role::User => Counted::InPool(Holder::Tenant(tenant_of(identity.user(), false).into())),
            Role::Anonymous => return,
        };
        self.0.recount(&mut counted, next);
    }

    /// Counts `bytes` more until the connection ends.
    pub(super) fn grow(&self, bytes: usize) {
        let mut counted = lock(&self.0.counted);
        match &mut *counted {
            Counted::InPool(holder) => {
                let mut pool = lock(&self.0.port.pool);
                if let Some(mut entry) = pool.remove(holder, self.0.serial) {
                    entry.bytes += bytes;
                    pool.insert(holder, self.0.serial, entry);
                }
            }
            Counted::ForNode { node, grown_bytes, .. } => {
                *grown_bytes += bytes;
                if *grown_bytes > NODE_CONNECTION_GROWTH_BYTES {
                    let entry = Entry {
                        bytes: CONNECTION_BYTES + *grown_bytes,
                        signals: Arc::clone(&self.0.signals),
                    };
                    let node = node.clone();
                    lock(&self.0.port.pool).insert(&node, self.0.serial, entry);
                    *counted = Counted::InPool(node);
                }
            }
            Counted::Exempt => {}
        }
    }
}

/// Returns the address under which a client is counted. One machine can use all addresses of an IPv6 network with 64 bits.
pub(super) fn origin_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64))),
    }
}

#[cfg(test)]
mod tests {
    use trireme_auth::Peer;
    use trireme_pki::Subject;

    use super::*;

    /// Number of connections that fit into the pool of these tests.
    const ROOM: usize = 16;

    fn address(text: &str) -> IpAddr {
        text.parse().expect("an address")
    }

    fn port() -> Arc<PortConnections> {
        PortConnections::new(ROOM * CONNECTION_BYTES)
    }

    fn user(name: &str) -> Subject {
        Subject::User {
            name: name.into(),
            groups: Vec::new(),
        }
    }

    fn handshakes(port: &Arc<PortConnections>, count: usize) -> Vec<CountedConnection> {
        (0..count).map(|_| port.add(address("192.0.2.1"))).collect()
    }

    /// Opens connections one after the other, and finishes each handshake.
    fn served(port: &Arc<PortConnections>, subject: Option<Subject>, count: usize) -> Vec<CountedConnection> {
        let peer = Peer::for_tests(subject);
        let open = |_| {
            let connection = port.add(address("192.0.2.1"));
            connection.identify(peer.identity().expect("known"));
            connection.begin_serving();
            connection
        };
        (0..count).map(open).collect()
    }

    fn left(connections: &[CountedConnection]) -> usize {
        let is_left = |connection: &&CountedConnection| !connection.0.signals.displaced.is_cancelled();
        connections.iter().filter(is_left).count()
    }

    #[test]
    fn the_address_with_the_most_loses_its_oldest() {
        let port = port();
        let other = [port.add(address("192.0.2.2"))];
        let flood = handshakes(&port, 100);
        assert_eq!((left(&other), left(&flood)), (1, ROOM - 1));
        assert_eq!(left(&flood[100 - (ROOM - 1)..]), ROOM - 1);
        assert!(port.is_full());
        drop((other, flood));
        let pool = lock(&port.pool);
        assert_eq!(pool.addresses.bytes, 0);
        assert!(pool.addresses.holders.is_empty() && pool.addresses.ranks.is_empty());
    }

    #[test]
    fn many_addresses_have_no_more_room_than_one() {
        let port = port();
        let open = |last| port.add(IpAddr::from([198, 51, 100, last]));
        let flood: Vec<_> = (0..100_u8).map(open).collect();
        assert_eq!((left(&flood), left(&flood[100 - ROOM..])), (ROOM, ROOM));
    }

    #[test]
    fn handshakes_and_requests_outlast_idle_connections() {
        let port = port();
        let (agent, busy) = (handshakes(&port, 1), served(&port, None, 1));
        let _request = busy[0].activity().begin();
        let flood = served(&port, None, 100);
        assert_eq!((left(&agent), left(&busy), left(&flood)), (1, 1, ROOM - 2));
    }

    #[test]
    fn a_new_connection_has_time_for_its_token_among_handshakes() {
        let port = port();
        let _before = handshakes(&port, ROOM);
        let pod = served(&port, None, 1);
        let _after = handshakes(&port, ROOM / 2 - 1);
        assert_eq!(left(&pod), 1);
    }

    #[test]
    fn a_tenant_displaces_only_its_own_connections() {
        let port = port();
        let (agent, bob) = (handshakes(&port, 1), served(&port, Some(user("bob")), 2));
        let ann = served(&port, Some(user("ann")), 100);
        assert_eq!((left(&agent), left(&bob), left(&ann)), (1, 2, ROOM - 3));
    }

    #[test]
    fn strangers_take_only_their_share_from_users() {
        let port = port();
        let (ann, flood) = (served(&port, Some(user("ann")), ROOM), handshakes(&port, 100));
        let share = ROOM / STRANGERS_POOL_SHARE;
        assert_eq!((left(&ann), left(&flood)), (ROOM - share, share));
    }

    #[test]
    fn users_and_strangers_displace_neither_administrators_nor_the_share_of_nodes() {
        let share = scaled::NODES_CONNECTIONS.each.now() + ROOM / NODES_POOL_SHARE;
        for (subject, most) in [(Subject::Node("n1".into()), share), (Subject::Admin, share + 5)] {
            let port = port();
            let own = served(&port, Some(subject), share + 5);
            let tenant = |number: usize| served(&port, Some(user(&number.to_string())), 1);
            let _users: Vec<_> = (0..ROOM).map(tenant).collect();
            let _flood = handshakes(&port, 100);
            assert_eq!(left(&own), most);
        }
    }

    #[test]
    fn a_node_displaces_only_its_own_connections() {
        let port = port();
        let honest = served(&port, Some(Subject::Node("n1".into())), 4);
        let ann = served(&port, Some(user("ann")), 2);
        let flood = served(&port, Some(Subject::Node("n2".into())), 100);
        assert_eq!((left(&honest), left(&ann), left(&flood)), (4, 2, ROOM - 2));
    }

    #[test]
    fn the_connection_of_a_node_joins_the_pool_when_it_grows() {
        let port = port();
        let node = served(&port, Some(Subject::Node("n1".into())), 1);
        node[0].grow(NODE_CONNECTION_GROWTH_BYTES);
        assert_eq!(lock(&port.pool).bytes(), 0);
        node[0].grow(1);
        assert_eq!(
            lock(&port.pool).bytes(),
            CONNECTION_BYTES + NODE_CONNECTION_GROWTH_BYTES + 1
        );
        node[0].grow(ROOM * CONNECTION_BYTES);
        assert_eq!(left(&node), 0);
    }

    #[test]
    fn a_connection_that_grows_takes_the_room_of_several() {
        let port = port();
        let all = handshakes(&port, ROOM);
        all[ROOM - 1].grow(3 * CONNECTION_BYTES);
        assert_eq!(left(&all), ROOM - 3);
        // This one is displaced already.
        all[0].grow(CONNECTION_BYTES);
        assert_eq!(left(&all), ROOM - 3);
    }

    #[test]
    fn an_ipv6_network_is_one_origin() {
        assert_eq!(origin_of(address("2001:db8:0:1:2:3:4:5")), address("2001:db8:0:1::"));
        assert_eq!(origin_of(address("::ffff:192.0.2.1")), address("192.0.2.1"));
    }
}
