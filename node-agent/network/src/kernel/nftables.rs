//! Writes the model's tables as messages of the kernel's nftables subsystem.
//!
//! Everything is written the way the `nft` program writes it, down to the notes about types that the kernel only stores:
//! otherwise `nft list ruleset` fails for the whole machine.

use super::super::plan::Protocol;
use super::super::plan::table::{Action, Base, BaseKind, Bytes, Family, Field, Hook, Match, Rule, Set, SetKind, Table};
use super::message::{APPEND, Attributes, CREATE, Messages, Received};
use super::typeof_note::{SetNote, comment};

/// Elements of one message take at most this much, since attributes have 16-bit lengths.
const ELEMENTS_BYTES_MAX: usize = 56 * 1024;

const BATCH_BEGIN: u16 = 0x10;
const BATCH_END: u16 = 0x11;
/// The nftables subsystem, in the upper byte of a message's type.
pub(super) const SUBSYSTEM: u16 = 10 << 8;

// Types of messages (`enum nf_tables_msg_types`).
const NEW_TABLE: u16 = SUBSYSTEM;
const DELETE_TABLE: u16 = SUBSYSTEM | 2;
const NEW_CHAIN: u16 = SUBSYSTEM | 3;
const DELETE_CHAIN: u16 = SUBSYSTEM | 5;
const NEW_RULE: u16 = SUBSYSTEM | 6;
const DELETE_RULE: u16 = SUBSYSTEM | 8;
const NEW_SET: u16 = SUBSYSTEM | 9;
const DELETE_SET: u16 = SUBSYSTEM | 11;
const NEW_ELEMENT: u16 = SUBSYSTEM | 12;
const DELETE_ELEMENT: u16 = SUBSYSTEM | 14;

/// Attribute of table, chain, rule, set and element messages: the table's name.
pub(super) const TABLE: u16 = 1;

/// Registers are numbered in units of 4 bytes from here (`NFT_REG32_00`).
const REGISTER: u32 = 8;
/// The register that holds a verdict.
const VERDICT_REGISTER: u32 = 0;

/// An atomic change of several tables.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) messages: Messages,
    /// Number of elements that are added or removed.
    pub(super) elements: usize,
    next_set_id: u32,
}

const fn family_number(family: Family) -> u8 {
    match family {
        Family::V4 => 2,
        Family::V6 => 10,
    }
}

impl Batch {
    pub(super) fn new() -> Self {
        let mut messages = Messages::default();
        let subsystem = SUBSYSTEM >> 8;
        messages.add_with_resource(BATCH_BEGIN, 0, (0, subsystem), |_| {});
        Self {
            messages,
            elements: 0,
            next_set_id: 0,
        }
    }

    pub(super) fn finish(mut self) -> Self {
        let subsystem = SUBSYSTEM >> 8;
        self.messages.add_with_resource(BATCH_END, 0, (0, subsystem), |_| {});
        self
    }

    /// Names the object of a message.
    pub(super) fn describe(&self, sequence: u32) -> String {
        let Some(message) = Received::split(self.messages.bytes()).find(|message| message.sequence == sequence) else {
            return "a change".to_owned();
        };
        let kind = match message.kind {
            NEW_TABLE | DELETE_TABLE => "table",
            NEW_CHAIN | DELETE_CHAIN => "chain",
            NEW_RULE | DELETE_RULE => "a rule of chain",
            NEW_SET | DELETE_SET => "set",
            NEW_ELEMENT | DELETE_ELEMENT => "elements of set",
            _ => "the transaction",
        };
        let texts = message
            .attributes()
            .filter(|(attribute, _)| (1..=3).contains(attribute));
        let texts = texts.filter_map(|(_, text)| std::str::from_utf8(text.strip_suffix(&[0])?).ok());
        let texts: Vec<&str> = texts.take(2).collect();
        format!("{kind} {}", texts.join("/"))
    }

    /// Removes a table, whether it exists or not.
    pub(super) fn remove_table(&mut self, family: Family, name: &str) {
        let family = family_number(family);
        let messages = &mut self.messages;
        messages.add(NEW_TABLE, CREATE, family, |message| message.text(TABLE, name));
        messages.add(DELETE_TABLE, 0, family, |message| message.text(TABLE, name));
    }

    /// Adds what the kernel lacks of a table.
    pub(super) fn write(&mut self, table: &Table) {
        let family = family_number(table.family);
        if !table.is_written() {
            self.remove_table(table.family, &table.name);
            self.messages.add(NEW_TABLE, CREATE, family, |message| {
                message.text(TABLE, &table.name);
                message.bytes(6, &comment(table.comment));
            });
        }
        let flushed = table.chains().iter();
        let flushed = flushed.filter(|(_, chain)| chain.is_written() && chain.is_changed());
        let flushed = flushed.map(|(name, _)| name);
        for name in flushed.chain(table.removed_chains()) {
            self.messages.add(DELETE_RULE, 0, family, |message| {
                message.text(TABLE, &table.name);
                message.text(2, name);
            });
        }
        for name in table.removed_chains() {
            self.messages.add(DELETE_CHAIN, 0, family, |message| {
                message.text(TABLE, &table.name);
                message.text(3, name);
            });
        }
        for name in table.removed_sets() {
            self.messages.add(DELETE_SET, 0, family, |message| {
                message.text(TABLE, &table.name);
                message.text(2, name);
            });
        }
        for (name, set) in table.sets() {
            if !set.is_written() {
                self.add_set(table, name, set);
            }
        }
        for (name, chain) in table.chains() {
            if !chain.is_written() {
                self.messages.add(NEW_CHAIN, CREATE, family, |message| {
                    message.text(TABLE, &table.name);
                    message.text(3, name);
                    if let Some(base) = chain.base {
                        write_base(message, base);
                    }
                });
            }
        }
        for (name, set) in table.sets() {
            self.write_elements(table, name, set);
        }
        for (name, chain) in table.chains() {
            if chain.is_changed() {
                for rule in &chain.rules {
                    self.messages.add(NEW_RULE, CREATE | APPEND, family, |message| {
                        message.text(TABLE, &table.name);
                        message.text(2, name);
                        message.nest(4, |list| write_rule(list, table, rule));
                        if !rule.comment.is_empty() {
                            message.bytes(7, &comment(&rule.comment));
                        }
                    });
                }
            }
        }
    }

    fn add_set(&mut self, table: &Table, name: &str, set: &Set) {
        const INTERVAL: u32 = 0x4;
        const MAP: u32 = 0x8;
        const TIMEOUT: u32 = 0x10;
        const EVALUATED: u32 = 0x20;
        const CONCATENATED: u32 = 0x80;
        self.next_set_id += 1;
        let (id, family) = (self.next_set_id, table.family);
        let is_map = if set.value.is_empty() { 0 } else { MAP };
        let flags = is_map
            | match set.kind {
                SetKind::Exact => 0,
                SetKind::Expiring { .. } => TIMEOUT,
                SetKind::Ranges => INTERVAL | CONCATENATED,
                SetKind::Dynamic { .. } => TIMEOUT | EVALUATED,
            };
        let note = SetNote { family, set };
        self.messages.add(NEW_SET, CREATE, family_number(family), |message| {
            message.text(TABLE, &table.name);
            message.text(2, name);
            message.number(3, flags);
            message.number(4, note.type_of(&set.key));
            message.number(5, register_length(&set.key, family));
            if !set.value.is_empty() {
                message.number(6, note.type_of(&set.value));
                message.number(7, register_length(&set.value, family));
            }
            message.number(10, id);
            match set.kind {
                SetKind::Exact => {}
                SetKind::Expiring { seconds } => message.bytes(11, &timeout_bytes(seconds)),
                SetKind::Ranges => message.nest(9, |description| {
                    description.nest(2, |fields| {
                        for field in &set.key {
                            fields.nest(1, |list| list.number(1, field_length(*field, family)));
                        }
                    });
                }),
                SetKind::Dynamic { size_max } => message.nest(9, |description| description.number(1, size_max)),
            }
            message.bytes(13, &note.bytes());
        });
    }

    fn write_elements(&mut self, table: &Table, name: &str, set: &Set) {
        if set.is_written() {
            let no_value = Bytes::default();
            let removed = set.changes().filter(|change| change.old.is_some());
            let removed = removed.map(|change| (change.key, &no_value));
            self.add_elements(DELETE_ELEMENT, table, name, set, removed);
            let added = set.changes().filter_map(|change| Some((change.key, change.new?)));
            self.add_elements(NEW_ELEMENT, table, name, set, added);
        } else {
            self.add_elements(NEW_ELEMENT, table, name, set, set.elements());
        }
    }

    fn add_elements<'a>(
        &mut self,
        kind: u16,
        table: &Table,
        name: &str,
        set: &Set,
        elements: impl Iterator<Item = (&'a Bytes, &'a Bytes)>,
    ) {
        let mut elements = elements.peekable();
        let flags = if kind == NEW_ELEMENT { CREATE } else { 0 };
        while elements.peek().is_some() {
            let count = &mut self.elements;
            self.messages.add(kind, flags, family_number(table.family), |message| {
                message.text(1, &table.name);
                message.text(2, name);
                message.nest(3, |list| {
                    let start = list.position();
                    while list.position() - start < ELEMENTS_BYTES_MAX
                        && let Some((key, value)) = elements.next()
                    {
                        *count += 1;
                        list.nest(1, |element| write_element(element, set.kind, key, value));
                    }
                });
            });
        }
    }
}

fn timeout_bytes(seconds: u32) -> [u8; 8] {
    const MILLISECONDS: u64 = 1000;
    (u64::from(seconds) * MILLISECONDS).to_be_bytes()
}

fn write_element(element: &mut Attributes<'_>, kind: SetKind, key: &[u8], value: &[u8]) {
    let is_range = kind == SetKind::Ranges;
    let (first, last) = key.split_at(if is_range { key.len() / 2 } else { key.len() });
    element.nest(1, |data| data.bytes(1, first));
    if is_range {
        element.nest(10, |data| data.bytes(1, last));
    }
    if !value.is_empty() {
        element.nest(2, |data| data.bytes(1, value));
    }
}

fn write_base(message: &mut Attributes<'_>, base: Base) {
    const ACCEPT: u32 = 1;
    let hook = match base.hook {
        Hook::Prerouting => 0,
        Hook::Input => 1,
        Hook::Forward => 2,
        Hook::Output => 3,
        Hook::Postrouting => 4,
    };
    let kind = match base.kind {
        BaseKind::Filter => "filter",
        BaseKind::Nat => "nat",
    };
    message.text(7, kind);
    message.number(5, ACCEPT);
    message.nest(4, |attributes| {
        attributes.number(1, hook);
        attributes.bytes(2, &base.priority.to_be_bytes());
    });
}

/// Number of bytes that a field has in a packet.
fn field_length(field: Field, family: Family) -> u32 {
    match field {
        Field::Source | Field::Destination => match family {
            Family::V4 => 4,
            Family::V6 => 16,
        },
        Field::Protocol => 1,
        Field::Port => 2,
        Field::Mark | Field::Random(_) => 4,
    }
}

fn register_length(fields: &[Field], family: Family) -> u32 {
    let lengths = fields.iter().map(|field| field.register_length(family));
    u32::try_from(lengths.sum::<usize>()).unwrap_or(u32::MAX)
}

/// Writes the expressions of one rule.
fn write_rule(list: &mut Attributes<'_>, table: &Table, rule: &Rule) {
    let mut expressions = Expressions {
        list,
        family: table.family,
    };
    for condition in &rule.matches {
        expressions.condition(condition);
    }
    expressions.action(&rule.action);
}

struct Expressions<'a, 'b> {
    list: &'a mut Attributes<'b>,
    family: Family,
}

// Bases of `payload` expressions (`enum nft_payload_bases`).
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
const SOURCE_PORT_OFFSET: u32 = 0;
const DESTINATION_PORT_OFFSET: u32 = 2;
// Keys of `meta` expressions (`enum nft_meta_keys`).
const META_MARK: u32 = 3;
const META_INTERFACE: u32 = 4;
const META_PROTOCOL: u32 = 16;
const META_INTERFACE_GROUP: u32 = 21;
// Operators of `cmp` expressions (`enum nft_cmp_ops`).
const EQUAL: u32 = 0;
const NOT_EQUAL: u32 = 1;
const AT_MOST: u32 = 3;
const AT_LEAST: u32 = 5;
// Results and flags of `fib` expressions, and the type of a route to this machine.
const ROUTE_INTERFACE: u32 = 1;
const ROUTE_TYPE: u32 = 3;
const ROUTE_TO_SOURCE: u32 = 1;
const ROUTE_TO_DESTINATION: u32 = 1 << 1;
const ROUTE_BY_ARRIVING_INTERFACE: u32 = 1 << 3;
const ROUTE_LOCAL: u32 = 2;
// Keys of `ct` expressions (`enum nft_ct_keys`).
const CONNECTION_STATE: u32 = 0;
const CONNECTION_STATUS: u32 = 2;
// Bits of a connection's state and status.
const STATE_ESTABLISHED: u32 = 1 << 1;
const STATE_RELATED: u32 = 1 << 2;
const STATUS_MASQUERADED: u32 = 1 << 4;
const STATUS_REDIRECTED: u32 = 1 << 5;
/// Index of the loopback interface in every network namespace.
const LOOPBACK: u32 = 1;

impl Expressions<'_, '_> {
    fn add(&mut self, name: &str, fill: impl FnOnce(&mut Attributes<'_>)) {
        self.list.nest(1, |expression| {
            expression.text(1, name);
            expression.nest(2, fill);
        });
    }

    fn condition(&mut self, condition: &Match) {
        match condition {
            Match::In { key, set, is_negated } => {
                self.load(key);
                self.add("lookup", |lookup| {
                    lookup.text(1, set);
                    lookup.number(2, REGISTER);
                    if *is_negated {
                        lookup.number(5, 1);
                    }
                });
            }
            Match::Range {
                field,
                range,
                is_negated,
            } => {
                let first = match range.first() {
                    std::net::IpAddr::V4(address) => address.octets().to_vec(),
                    std::net::IpAddr::V6(address) => address.octets().to_vec(),
                };
                self.range(*field, &first, range.prefix(), *is_negated);
            }
            Match::Protocol(protocol) => {
                self.meta(META_PROTOCOL);
                self.compare(EQUAL, &[protocol.number()]);
            }
            Match::Ports(first, last) => {
                self.load(&[Field::Port]);
                if first == last {
                    self.compare(EQUAL, &first.to_be_bytes());
                } else {
                    self.compare(AT_LEAST, &first.to_be_bytes());
                    self.compare(AT_MOST, &last.to_be_bytes());
                }
            }
            Match::SourcePort(port) => {
                self.payload_at(TRANSPORT_HEADER, SOURCE_PORT_OFFSET, 2, REGISTER);
                self.compare(EQUAL, &port.to_be_bytes());
            }
            Match::KnownConnection => self.connection(CONNECTION_STATE, STATE_ESTABLISHED | STATE_RELATED),
            Match::MidStream => {
                const FLAGS_OFFSET: u32 = 13;
                const OPENS: u8 = 1 << 1;
                self.condition(&Match::Protocol(Protocol::Tcp));
                self.payload_at(TRANSPORT_HEADER, FLAGS_OFFSET, 1, REGISTER);
                self.mask_bytes(&[OPENS], &[0]);
                self.compare(EQUAL, &[0]);
            }
            Match::Redirected => self.connection(CONNECTION_STATUS, STATUS_REDIRECTED),
            Match::Translated => self.connection(CONNECTION_STATUS, STATUS_MASQUERADED | STATUS_REDIRECTED),
            Match::ToThisMachine => {
                self.route(ROUTE_TYPE, ROUTE_TO_DESTINATION);
                self.compare(EQUAL, &ROUTE_LOCAL.to_ne_bytes());
            }
            Match::Undelivered(address) => {
                // The type "destination unreachable".
                self.icmp_type(if address.is_ipv4() { 3 } else { 1 });
                self.quoted_destination(EQUAL, *address);
            }
            Match::IcmpType(number) => self.icmp_type(*number),
            Match::TooBig => self.too_big(),
            Match::QuotesOtherThan(address) => self.quoted_destination(NOT_EQUAL, *address),
            Match::NextHopFits { set, seconds } => self.add_next_hop(set, *seconds),
            Match::NotFromLoopback => {
                self.meta(META_INTERFACE);
                self.compare(NOT_EQUAL, &LOOPBACK.to_ne_bytes());
            }
            Match::FromPod => {
                self.meta(META_INTERFACE_GROUP);
                self.compare(EQUAL, &crate::POD_INTERFACE_GROUP.to_ne_bytes());
            }
            Match::NoWayBack => {
                self.route(ROUTE_INTERFACE, ROUTE_TO_SOURCE | ROUTE_BY_ARRIVING_INTERFACE);
                self.compare(EQUAL, &0_u32.to_ne_bytes());
            }
            Match::Unreachable => {
                // The kernel names no interface for a local address either.
                self.route(ROUTE_TYPE, ROUTE_TO_DESTINATION);
                self.compare(NOT_EQUAL, &ROUTE_LOCAL.to_ne_bytes());
                self.route(ROUTE_INTERFACE, ROUTE_TO_DESTINATION);
                self.compare(EQUAL, &0_u32.to_ne_bytes());
            }
            Match::Marked(bits) => {
                self.meta(META_MARK);
                self.mask(*bits, 0);
                self.compare(EQUAL, &bits.to_ne_bytes());
            }
            Match::AnyMark => {
                self.meta(META_MARK);
                self.compare(NOT_EQUAL, &0_u32.to_ne_bytes());
            }
        }
    }

    fn icmp_type(&mut self, number: u8) {
        let protocol = match self.family {
            Family::V4 => 1,
            Family::V6 => 58,
        };
        self.meta(META_PROTOCOL);
        self.compare(EQUAL, &[protocol]);
        self.payload_at(TRANSPORT_HEADER, 0, 1, REGISTER);
        self.compare(EQUAL, &[number]);
    }

    /// Requires "fragmentation needed" (RFC 792) or "packet too big" (RFC 4443).
    fn too_big(&mut self) {
        match self.family {
            Family::V4 => {
                self.icmp_type(3);
                self.payload_at(TRANSPORT_HEADER, 1, 1, REGISTER);
                self.compare(EQUAL, &[4]);
            }
            Family::V6 => self.icmp_type(2),
        }
    }

    /// Compares the destination of the packet in an ICMP error.
    fn quoted_destination(&mut self, operator: u32, address: std::net::IpAddr) {
        let (offset, destination) = match address {
            std::net::IpAddr::V4(address) => (24, address.octets().to_vec()),
            std::net::IpAddr::V6(address) => (32, address.octets().to_vec()),
        };
        let length = field_length(Field::Destination, self.family);
        self.payload_at(TRANSPORT_HEADER, offset, length, REGISTER);
        self.compare(operator, &destination);
    }

    /// Adds the packet's next hop to a set. If there is no room for it, the rule ends.
    fn add_next_hop(&mut self, name: &str, seconds: u32) {
        const UPDATE: u32 = 1;
        // From `enum nft_rt_keys`.
        let key = match self.family {
            Family::V4 => 1,
            Family::V6 => 2,
        };
        self.add("rt", |route| {
            route.number(1, REGISTER);
            route.number(2, key);
        });
        self.add("dynset", |set| {
            set.text(1, name);
            set.number(3, UPDATE);
            set.number(4, REGISTER);
            set.bytes(6, &timeout_bytes(seconds));
        });
    }

    /// Loads a property of the route that `flags` choose.
    fn route(&mut self, property: u32, flags: u32) {
        self.add("fib", |fib| {
            fib.number(1, REGISTER);
            fib.number(2, property);
            fib.number(3, flags);
        });
    }

    fn action(&mut self, action: &Action) {
        const JUMP: i32 = -3;
        const GOTO: i32 = -4;
        const RETURN: i32 = -5;
        match action {
            Action::Accept => self.verdict(1, None),
            Action::Drop => self.verdict(0, None),
            Action::Return => self.verdict(RETURN, None),
            Action::Jump(chain) => self.verdict(JUMP, Some(chain)),
            Action::Goto(chain) => self.verdict(GOTO, Some(chain)),
            Action::Reject => {
                const ICMP: u32 = 0;
                let port_unreachable = match self.family {
                    Family::V4 => 3,
                    Family::V6 => 4,
                };
                self.add("reject", |reject| {
                    reject.number(1, ICMP);
                    reject.bytes(2, &[port_unreachable]);
                });
            }
            Action::Reset => {
                const TCP_RESET: u32 = 1;
                self.add("reject", |reject| {
                    reject.number(1, TCP_RESET);
                    reject.bytes(2, &[0]);
                });
            }
            Action::Mark { and: 0, or } => {
                let value = or.to_ne_bytes();
                self.add("immediate", |immediate| {
                    immediate.number(1, REGISTER);
                    immediate.nest(2, |data| data.bytes(1, &value));
                });
                self.set_mark();
            }
            Action::Mark { and, or } => {
                self.meta(META_MARK);
                self.mask(and & !or, *or);
                self.set_mark();
            }
            Action::MarkFrom { key, map } => {
                self.look_up(key, map);
                self.set_mark();
            }
            Action::Remember { key, map, seconds } => self.change_element(key, map, Some(*seconds)),
            Action::Forget { key, map } => self.change_element(key, map, None),
            Action::Redirect { key, map } => self.redirect(key, map),
            // The kernel expects no data.
            Action::Untrack => self.list.nest(1, |expression| expression.text(1, "notrack")),
            Action::SetPort(port) => self.set_port(DESTINATION_PORT_OFFSET, *port),
            Action::SetSourcePort(port) => self.set_port(SOURCE_PORT_OFFSET, *port),
            Action::Masquerade => {
                const RANDOM_PORT: u32 = 1 << 4;
                self.add("masq", |masquerade| masquerade.number(1, RANDOM_PORT));
            }
        }
    }

    fn set_port(&mut self, offset: u32, port: u16) {
        const UPDATES_CHECKSUM: u32 = 1;
        self.add("immediate", |immediate| {
            immediate.number(1, REGISTER);
            immediate.nest(2, |data| data.bytes(1, &port.to_be_bytes()));
        });
        self.add("payload", |payload| {
            payload.number(5, REGISTER);
            payload.number(2, TRANSPORT_HEADER);
            payload.number(3, offset);
            payload.number(4, 2);
            payload.number(8, UPDATES_CHECKSUM);
        });
    }

    fn verdict(&mut self, code: i32, chain: Option<&str>) {
        self.add("immediate", |immediate| {
            immediate.number(1, VERDICT_REGISTER);
            immediate.nest(2, |data| {
                data.nest(2, |verdict| {
                    verdict.bytes(1, &code.to_be_bytes());
                    if let Some(chain) = chain {
                        verdict.text(2, chain);
                    }
                });
            });
        });
    }

    /// Sends the connection to the endpoint that the map has for the key.
    fn redirect(&mut self, key: &[Field], map: &str) {
        const TO_DESTINATION: u32 = 1;
        self.look_up(key, map);
        let family = self.family;
        let port = REGISTER + register_length(&[Field::Destination], family) / 4;
        self.add("nat", |nat| {
            nat.number(1, TO_DESTINATION);
            nat.number(2, family_number(family).into());
            nat.number(3, REGISTER);
            nat.number(5, port);
        });
    }

    /// Stores the mark under the key for some seconds, or removes the element. The kernel wants a value for both.
    fn change_element(&mut self, key: &[Field], map: &str, seconds: Option<u32>) {
        const UPDATE: u32 = 1;
        const DELETE: u32 = 2;
        self.load(key);
        let value = REGISTER + register_length(key, self.family) / 4;
        self.add("meta", |meta| {
            meta.number(1, value);
            meta.number(2, META_MARK);
        });
        self.add("dynset", |set| {
            set.text(1, map);
            set.number(3, if seconds.is_some() { UPDATE } else { DELETE });
            set.number(4, REGISTER);
            set.number(5, value);
            if let Some(seconds) = seconds {
                set.bytes(6, &timeout_bytes(seconds));
            }
        });
    }

    /// Loads the key's value from a map. Without such an element the rule ends.
    fn look_up(&mut self, key: &[Field], map: &str) {
        self.load(key);
        self.add("lookup", |lookup| {
            lookup.text(1, map);
            lookup.number(2, REGISTER);
            lookup.number(3, REGISTER);
        });
    }

    /// Loads fields into consecutive registers.
    fn load(&mut self, fields: &[Field]) {
        let mut register = REGISTER;
        for field in fields {
            self.load_field(*field, register);
            register += register_length(&[*field], self.family) / 4;
        }
    }

    fn load_field(&mut self, field: Field, register: u32) {
        match field {
            Field::Source | Field::Destination | Field::Port => {
                self.payload(field, field_length(field, self.family), register);
            }
            Field::Protocol | Field::Mark => self.add("meta", |meta| {
                meta.number(1, register);
                meta.number(2, if field == Field::Mark { META_MARK } else { META_PROTOCOL });
            }),
            Field::Random(limit) => {
                const RANDOM: u32 = 1;
                self.add("numgen", |numgen| {
                    numgen.number(1, register);
                    numgen.number(2, limit);
                    numgen.number(3, RANDOM);
                    numgen.number(4, 0);
                });
            }
        }
    }

    /// Loads the first bytes of an address or a port.
    fn payload(&mut self, field: Field, length: u32, register: u32) {
        let (header, offset) = match (field, self.family) {
            (Field::Source, Family::V4) => (NETWORK_HEADER, 12),
            (Field::Source, Family::V6) => (NETWORK_HEADER, 8),
            (Field::Destination, Family::V4) => (NETWORK_HEADER, 16),
            (Field::Destination, Family::V6) => (NETWORK_HEADER, 24),
            _ => (TRANSPORT_HEADER, DESTINATION_PORT_OFFSET),
        };
        self.payload_at(header, offset, length, register);
    }

    fn payload_at(&mut self, header: u32, offset: u32, length: u32, register: u32) {
        self.add("payload", |payload| {
            payload.number(1, register);
            payload.number(2, header);
            payload.number(3, offset);
            payload.number(4, length);
        });
    }

    /// Compares an address with a range. `nft` reads whole bytes where the prefix allows it.
    fn range(&mut self, field: Field, first: &[u8], prefix: u8, is_negated: bool) {
        if prefix == 0 && !is_negated {
            return;
        }
        let operator = if is_negated { NOT_EQUAL } else { EQUAL };
        let whole_bytes = usize::from(prefix / 8);
        if prefix.is_multiple_of(8) && prefix > 0 {
            self.payload(field, u32::from(prefix / 8), REGISTER);
            self.compare(operator, &first[..whole_bytes]);
            return;
        }
        self.payload(field, field_length(field, self.family), REGISTER);
        let mut mask = vec![0; first.len()];
        mask[..whole_bytes].fill(0xff);
        if !prefix.is_multiple_of(8) {
            mask[whole_bytes] = !(0xff >> (prefix % 8));
        }
        self.mask_bytes(&mask, &vec![0; first.len()]);
        self.compare(operator, first);
    }

    fn meta(&mut self, key: u32) {
        self.add("meta", |meta| {
            meta.number(1, REGISTER);
            meta.number(2, key);
        });
    }

    fn set_mark(&mut self) {
        self.add("meta", |meta| {
            meta.number(2, META_MARK);
            meta.number(3, REGISTER);
        });
    }

    /// Requires one of the bits in a property of the connection.
    fn connection(&mut self, key: u32, bits: u32) {
        self.add("ct", |connection| {
            connection.number(1, REGISTER);
            connection.number(2, key);
        });
        self.mask(bits, 0);
        self.compare(NOT_EQUAL, &0_u32.to_ne_bytes());
    }

    fn mask(&mut self, and: u32, xor: u32) {
        self.mask_bytes(&and.to_ne_bytes(), &xor.to_ne_bytes());
    }

    fn mask_bytes(&mut self, and: &[u8], xor: &[u8]) {
        let length = u32::try_from(and.len()).unwrap_or(0);
        self.add("bitwise", |bitwise| {
            bitwise.number(1, REGISTER);
            bitwise.number(2, REGISTER);
            bitwise.number(3, length);
            bitwise.nest(4, |data| data.bytes(1, and));
            bitwise.nest(5, |data| data.bytes(1, xor));
        });
    }

    fn compare(&mut self, operator: u32, value: &[u8]) {
        self.add("cmp", |compare| {
            compare.number(1, REGISTER);
            compare.number(2, operator);
            compare.nest(3, |data| data.bytes(1, value));
        });
    }
}
