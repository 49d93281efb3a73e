//! A model of nftables: tables with sets and chains, as the plan wants them.
//!
//! The model knows only what Trireme uses. Each table remembers what changed since it was last written to the kernel, and
//! exactly what the kernel has there, so the cost of writing a change does not depend on the size of the table.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use super::Protocol;
use crate::range::AddressRange;

/// An address family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// The family of an address.
    pub(crate) const fn of(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(_) => Self::V4,
            IpAddr::V6(_) => Self::V6,
        }
    }
}

/// A value that a rule reads from a packet, or a part of a set's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    /// The source address.
    Source,
    /// The destination address.
    Destination,
    /// The transport protocol.
    Protocol,
    /// The destination port.
    Port,
    /// The packet's mark.
    Mark,
    /// A random number below this one, drawn anew by each rule.
    Random(u32),
}

impl Field {
    /// Number of bytes that the field takes in the kernel's registers.
    pub(crate) const fn register_length(self, family: Family) -> usize {
        match (self, family) {
            (Self::Source | Self::Destination, Family::V6) => 16,
            _ => 4,
        }
    }
}

/// The address, protocol and port that a packet is sent to.
pub(crate) const FRONT: [Field; 3] = [Field::Destination, Field::Protocol, Field::Port];

/// A set's key or value, laid out like the kernel's registers: each field starts at a multiple of 4 bytes.
pub(crate) type Bytes = Box<[u8]>;

/// Builds `Bytes` field by field.
#[derive(Clone, Debug, Default)]
pub struct BytesBuilder(Vec<u8>);

impl BytesBuilder {
    /// Appends an address.
    pub fn address(mut self, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => self.0.extend(address.octets()),
            IpAddr::V6(address) => self.0.extend(address.octets()),
        }
        self
    }

    /// Appends a protocol.
    pub fn protocol(mut self, protocol: Protocol) -> Self {
        self.0.extend([protocol.number(), 0, 0, 0]);
        self
    }

    /// Appends a port.
    pub fn port(mut self, port: u16) -> Self {
        let [high, low] = port.to_be_bytes();
        self.0.extend([high, low, 0, 0]);
        self
    }

    /// Appends a mark or a number that [`Field::Random`] draws.
    pub fn number(mut self, number: u32) -> Self {
        self.0.extend(number.to_ne_bytes());
        self
    }

    /// The bytes.
    pub fn build(self) -> Bytes {
        self.0.into()
    }
}

/// The bytes of an address and a port, to which packets are redirected.
pub(crate) fn endpoint_bytes(endpoint: SocketAddr) -> Bytes {
    BytesBuilder::default()
        .address(endpoint.ip())
        .port(endpoint.port())
        .build()
}

/// Kind of a set: its comparison of keys, and its writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SetKind {
    /// Keys are equal.
    Exact,
    /// An element's key is the first and the last value of each field, one after the other.
    Ranges,
    /// Keys are equal. The kernel removes each element some time after it was written.
    Expiring {
        /// Lifetime of an element.
        seconds: u32,
    },
    /// Rules add elements, which expire.
    Dynamic {
        /// The most elements that the set takes.
        size_max: u32,
    },
}

/// A set, or a map if its elements have values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Set {
    /// The fields of the keys.
    pub(crate) key: Vec<Field>,
    /// The fields of the values; empty for a set.
    pub(crate) value: Vec<Field>,
    /// Comparison of keys.
    pub(crate) kind: SetKind,
    elements: BTreeMap<Bytes, Bytes>,
    /// The kernel's values of keys that changed since the set was written.
    unwritten: BTreeMap<Bytes, Option<Bytes>>,
    is_written: bool,
}

/// A change of one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ElementChange<'a> {
    /// The element's key.
    pub(crate) key: &'a Bytes,
    /// The value that the kernel has; `None` if it lacks the element.
    pub(crate) old: Option<&'a Bytes>,
    /// The value that it must have; `None` if the element must go.
    pub(crate) new: Option<&'a Bytes>,
}

impl Set {
    /// The value of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Bytes> {
        self.elements.get(key)
    }

    /// All elements.
    pub(crate) fn elements(&self) -> impl Iterator<Item = (&Bytes, &Bytes)> {
        self.elements.iter()
    }

    /// True if the kernel has the set.
    pub(crate) fn is_written(&self) -> bool {
        self.is_written
    }

    /// Elements whose state in the kernel is not the wanted one, if the kernel has the set.
    pub(crate) fn changes(&self) -> impl Iterator<Item = ElementChange<'_>> {
        let changes = self.unwritten.iter().map(|(key, old)| ElementChange {
            key,
            old: old.as_ref(),
            new: self.elements.get(key),
        });
        changes.filter(|change| change.old != change.new)
    }

    fn put(&mut self, key: Bytes, value: Bytes) {
        let old = self.elements.insert(key.clone(), value);
        self.remember(key, old);
    }

    fn remove(&mut self, key: &Bytes) {
        if let Some(old) = self.elements.remove(key) {
            self.remember(key.clone(), Some(old));
        }
    }

    fn remember(&mut self, key: Bytes, old: Option<Bytes>) {
        if self.is_written {
            self.unwritten.entry(key).or_insert(old);
        }
    }
}

/// Point at which the kernel calls a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Hook {
    /// Packets that arrive, before the kernel decides where they go.
    Prerouting,
    /// Packets for programs of this machine.
    Input,
    /// Packets that this machine passes on.
    Forward,
    /// Packets that this machine sends.
    Output,
    /// Packets that leave, after the kernel has decided where they go.
    Postrouting,
}

/// The kind of a chain that the kernel calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum BaseKind {
    /// Sees every packet.
    Filter,
    /// Sees the first packet of a connection and may change its addresses.
    Nat,
}

/// When and how the kernel calls a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Base {
    /// The kind of the chain.
    pub(crate) kind: BaseKind,
    /// Point at which the kernel calls it.
    pub(crate) hook: Hook,
    /// Chains of a lower priority are called first.
    pub(crate) priority: i32,
}

/// A condition of a rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Match {
    /// The set contains the key.
    In {
        /// The fields that make up the key.
        key: Vec<Field>,
        /// The set's name.
        set: String,
        /// The set must not contain the key.
        is_negated: bool,
    },
    /// The address is in a range.
    Range {
        /// [`Field::Source`] or [`Field::Destination`].
        field: Field,
        range: AddressRange,
        /// The address must be outside the range.
        is_negated: bool,
    },
    /// The transport protocol is this one.
    Protocol(Protocol),
    /// The destination port is from the first to the second.
    Ports(u16, u16),
    /// The source port is this one.
    SourcePort(u16),
    /// The packet belongs to, or is about, a connection that has seen a reply.
    KnownConnection,
    /// The packet is of TCP and does not open a connection.
    MidStream,
    /// The connection's destination was changed.
    Redirected,
    /// The connection's source or destination was changed.
    Translated,
    /// The destination is an address of this machine.
    ToThisMachine,
    /// The packet tells (by ICMP) that one to this address could not be delivered.
    Undelivered(IpAddr),
    /// The packet is an ICMP message of this type.
    IcmpType(u8),
    /// The packet is an ICMP error that lowers a path MTU.
    TooBig,
    /// The packet in an ICMP error has another destination than this one.
    QuotesOtherThan(IpAddr),
    /// A dynamic set has the packet's next hop, or has room for it. The kernel adds or renews the element.
    NextHopFits {
        /// The set's name.
        set: String,
        /// Lifetime of the element.
        seconds: u32,
    },
    /// The packet did not arrive from this machine itself.
    NotFromLoopback,
    /// The packet arrived at a pod's interface.
    FromPod,
    /// The interface at which the packet arrived does not lead to its source address.
    NoWayBack,
    /// The destination is not this machine, and no route leads to it.
    Unreachable,
    /// All of these bits of the packet's mark are set.
    Marked(u32),
    /// The packet's mark is not 0.
    AnyMark,
}

/// Action of a rule on a packet that meets its conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Ends this base chain; the packet goes on.
    Accept,
    /// Drops the packet.
    Drop,
    /// Drops the packet and tells the sender that the port is unreachable. The kernel limits how often it does so.
    Reject,
    /// Drops a packet of TCP and resets the connection.
    Reset,
    /// Goes back to the calling chain.
    Return,
    /// Calls a chain.
    Jump(String),
    /// Calls a chain and does not come back.
    Goto(String),
    /// Sets the mark to `mark & and | or`.
    Mark {
        /// Bits that are kept.
        and: u32,
        /// Bits that are set.
        or: u32,
    },
    /// Sets the mark to the map's value. Without such an element the mark stays.
    MarkFrom {
        /// The fields that make up the key.
        key: Vec<Field>,
        /// The map's name.
        map: String,
    },
    /// Stores the mark as the value of the key. An element that exists keeps its value.
    Remember {
        /// The fields that make up the key.
        key: Vec<Field>,
        /// The map's name.
        map: String,
        /// The element expires if it is not stored again within this time.
        seconds: u32,
    },
    /// Removes an element that [`Action::Remember`] has stored.
    Forget {
        /// The fields that make up the key.
        key: Vec<Field>,
        /// The map's name.
        map: String,
    },
    /// Sends the connection to the map's address and port, and ends the base chain. Without such an element the next rule follows.
    Redirect {
        /// The fields that make up the key.
        key: Vec<Field>,
        /// The map's name.
        map: String,
    },
    /// Forgets that the packet belongs to a connection. No chain changes its addresses.
    Untrack,
    /// Changes the destination port of this packet alone. The tracked connection keeps its port.
    SetPort(u16),
    /// Does the same with the source port.
    SetSourcePort(u16),
    /// Replaces the connection's source by this machine's address and a random port, and ends the base chain.
    Masquerade,
}

/// A rule: what to do if all conditions hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rule {
    /// The conditions.
    pub(crate) matches: Vec<Match>,
    /// Action on packets that meet them.
    pub(crate) action: Action,
    /// Explains the rule to people who list it; may be empty.
    pub(crate) comment: Cow<'static, str>,
}

impl Rule {
    /// A rule without a comment.
    pub(crate) fn new(matches: impl Into<Vec<Match>>, action: Action) -> Self {
        Self {
            matches: matches.into(),
            action,
            comment: Cow::Borrowed(""),
        }
    }

    /// Adds a comment.
    pub(crate) fn comment(mut self, comment: impl Into<Cow<'static, str>>) -> Self {
        self.comment = comment.into();
        self
    }
}

/// A chain of rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chain {
    /// Set if the kernel calls the chain.
    pub(crate) base: Option<Base>,
    /// The rules in their order.
    pub(crate) rules: Vec<Rule>,
    is_written: bool,
    is_changed: bool,
}

impl Chain {
    /// True if the kernel has the chain, perhaps with other rules.
    pub(crate) fn is_written(&self) -> bool {
        self.is_written
    }

    /// True if the kernel has not these rules.
    pub(crate) fn is_changed(&self) -> bool {
        self.is_changed
    }
}

/// A table, and what the kernel lacks of it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    /// The address family.
    pub(crate) family: Family,
    /// The table's name.
    pub(crate) name: String,
    /// Explains the table to people who list it.
    pub(crate) comment: &'static str,
    sets: BTreeMap<String, Set>,
    chains: BTreeMap<String, Chain>,
    is_written: bool,
    removed_sets: BTreeSet<String>,
    removed_chains: BTreeSet<String>,
}

impl Table {
    /// An empty table that the kernel does not have.
    pub(crate) fn new(family: Family, name: impl Into<String>, comment: &'static str) -> Self {
        Self {
            family,
            name: name.into(),
            comment,
            sets: BTreeMap::new(),
            chains: BTreeMap::new(),
            is_written: false,
            removed_sets: BTreeSet::new(),
            removed_chains: BTreeSet::new(),
        }
    }

    /// Adds an empty set unless a set of that name exists.
    pub(crate) fn add_set(&mut self, name: &str, key: &[Field], value: &[Field], kind: SetKind) {
        if self.sets.contains_key(name) {
            return;
        }
        let set = Set {
            key: key.to_vec(),
            value: value.to_vec(),
            kind,
            elements: BTreeMap::new(),
            unwritten: BTreeMap::new(),
            is_written: false,
        };
        self.sets.insert(name.to_owned(), set);
    }

    /// Puts an element into an existing set. A set without values takes an empty one.
    pub(crate) fn put(&mut self, set: &str, key: Bytes, value: Bytes) {
        if let Some(set) = self.sets.get_mut(set) {
            set.put(key, value);
        }
    }

    /// Removes an element.
    pub(crate) fn remove(&mut self, set: &str, key: &Bytes) {
        if let Some(set) = self.sets.get_mut(set) {
            set.remove(key);
        }
    }

    /// Makes these the only elements of an existing set.
    pub(crate) fn fill(&mut self, set: &str, wanted: &BTreeMap<Bytes, Bytes>) {
        let Some(set) = self.sets.get_mut(set) else { return };
        let surplus = set.elements.keys().filter(|key| !wanted.contains_key(*key));
        for key in surplus.cloned().collect::<Vec<_>>() {
            set.remove(&key);
        }
        for (key, value) in wanted {
            if set.elements.get(key) != Some(value) {
                set.put(key.clone(), value.clone());
            }
        }
    }

    /// Removes a set. No rule may name it any more.
    pub(crate) fn remove_set(&mut self, name: &str) {
        if self.sets.remove(name).is_some_and(|set| set.is_written) {
            self.removed_sets.insert(name.to_owned());
        }
    }

    /// Adds a chain, or replaces the rules of an existing one.
    pub(crate) fn set_chain(&mut self, name: &str, base: Option<Base>, rules: Vec<Rule>) {
        match self.chains.get_mut(name) {
            Some(chain) if chain.rules == rules => {}
            Some(chain) => {
                chain.rules = rules;
                chain.is_changed = true;
            }
            None => {
                let chain = Chain {
                    base,
                    rules,
                    is_written: false,
                    is_changed: true,
                };
                self.chains.insert(name.to_owned(), chain);
            }
        }
    }

    /// Removes a chain. No rule may name it any more.
    pub(crate) fn remove_chain(&mut self, name: &str) {
        if self.chains.remove(name).is_some_and(|chain| chain.is_written) {
            self.removed_chains.insert(name.to_owned());
        }
    }

    /// All sets by name.
    pub(crate) fn sets(&self) -> &BTreeMap<String, Set> {
        &self.sets
    }

    /// All chains by name.
    pub(crate) fn chains(&self) -> &BTreeMap<String, Chain> {
        &self.chains
    }

    /// True if the kernel has the table.
    pub(crate) fn is_written(&self) -> bool {
        self.is_written
    }

    /// Sets that the kernel still has.
    pub(crate) fn removed_sets(&self) -> &BTreeSet<String> {
        &self.removed_sets
    }

    /// Chains that the kernel still has.
    pub(crate) fn removed_chains(&self) -> &BTreeSet<String> {
        &self.removed_chains
    }

    /// True if the kernel's table differs from this one.
    pub(crate) fn is_changed(&self) -> bool {
        !self.is_written
            || !self.removed_chains.is_empty()
            || !self.removed_sets.is_empty()
            || self.chains.values().any(|chain| chain.is_changed)
            || self
                .sets
                .values()
                .any(|set| !set.is_written || set.changes().next().is_some())
    }

    /// Notes that the kernel has the table as it is now.
    pub(crate) fn mark_written(&mut self) {
        self.set_written(true);
    }

    /// Notes that the kernel may have anything else instead of the table, so that it is written as a whole.
    pub(crate) fn forget_written(&mut self) {
        self.set_written(false);
    }

    fn set_written(&mut self, is_written: bool) {
        self.is_written = is_written;
        self.removed_chains.clear();
        self.removed_sets.clear();
        for chain in self.chains.values_mut() {
            (chain.is_written, chain.is_changed) = (is_written, !is_written);
        }
        for set in self.sets.values_mut() {
            set.is_written = is_written;
            set.unwritten.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bytes(number: u32) -> Bytes {
        BytesBuilder::default().number(number).build()
    }

    fn changes(table: &Table) -> Vec<(Option<Bytes>, Option<Bytes>)> {
        let changes = table.sets()["s"].changes();
        changes
            .map(|change| (change.old.cloned(), change.new.cloned()))
            .collect()
    }

    #[test]
    fn a_table_knows_what_the_kernel_lacks() {
        let mut table = Table::new(Family::V4, "t", "");
        table.add_set("s", &[Field::Mark], &[Field::Mark], SetKind::Exact);
        table.put("s", bytes(1), bytes(10));
        table.set_chain("c", None, vec![Rule::new([], Action::Drop)]);
        assert!(table.is_changed());
        table.mark_written();
        assert!(!table.is_changed());

        table.put("s", bytes(1), bytes(11));
        table.put("s", bytes(1), bytes(12));
        assert_eq!(changes(&table), [(Some(bytes(10)), Some(bytes(12)))]);
        table.put("s", bytes(1), bytes(10));
        table.put("s", bytes(2), bytes(20));
        table.remove("s", &bytes(2));
        assert!(!table.is_changed(), "changes that cancel each other are none");
        table.remove("s", &bytes(1));
        assert_eq!(changes(&table), [(Some(bytes(10)), None)]);
        table.mark_written();

        table.set_chain("c", None, vec![Rule::new([], Action::Drop)]);
        assert!(!table.is_changed());
        table.remove_chain("c");
        assert!(table.is_changed() && table.removed_chains().contains("c"));
        table.forget_written();
        assert!(table.is_changed() && table.removed_chains().is_empty());
    }

    #[test]
    fn keys_are_padded_like_registers() {
        let key = BytesBuilder::default()
            .address("10.0.0.1".parse().unwrap())
            .protocol(Protocol::Udp)
            .port(53)
            .build();
        assert_eq!(*key, [10, 0, 0, 1, 17, 0, 0, 0, 0, 53, 0, 0]);
    }
}
