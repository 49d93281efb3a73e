//! Follows the first packet of a connection through tables, as the kernel would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::Protocol;
use super::policies::Direction;
use super::table::{Action, BaseKind, Bytes, BytesBuilder, Family, Field, Hook, Match, Rule, Set, SetKind, Table};

/// Longest chain of jumps that the kernel takes.
const JUMPS_MAX: usize = 16;

/// The first packet of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Packet {
    /// The sender's address.
    pub(crate) source: IpAddr,
    /// The address and port that the packet is sent to.
    pub(crate) destination: SocketAddr,
    /// The transport protocol.
    pub(crate) protocol: Protocol,
    /// True if a process in the machine's own network namespace sent it.
    pub(crate) is_from_host: bool,
}

/// Fate of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It goes to this address.
    Passed {
        /// The address and port that it arrives at.
        destination: SocketAddr,
        /// The receiver sees this machine's address instead of the sender's.
        is_masqueraded: bool,
    },
    /// It disappears.
    Dropped,
    /// It disappears, and the sender is told that the port is unreachable.
    Refused,
}

/// The state of a machine beside its tables.
pub(crate) struct Machine {
    /// The machine's own addresses.
    pub(crate) addresses: BTreeSet<IpAddr>,
    /// Draws a number below its argument.
    pub(crate) random: Box<dyn FnMut(u32) -> u32 + Send>,
    /// Elements that rules stored, by the name of the map and the key.
    pub(crate) remembered: BTreeMap<(String, Bytes), Bytes>,
}

impl Machine {
    /// A machine with these addresses, whose random numbers are all 0.
    pub(crate) fn new(addresses: impl IntoIterator<Item = IpAddr>) -> Self {
        Self {
            addresses: addresses.into_iter().collect(),
            random: Box::new(|_| 0),
            remembered: BTreeMap::new(),
        }
    }

    /// Follows a packet through the tables of its family.
    pub(crate) fn walk(&mut self, tables: &[&Table], packet: Packet) -> Outcome {
        let family = Family::of(packet.destination.ip());
        let tables: Vec<&Table> = tables.iter().copied().filter(|table| table.family == family).collect();
        let mut flow = Flow {
            packet,
            mark: 0,
            is_untracked: false,
            is_redirected: false,
            is_masqueraded: false,
            compared_rules: 0,
            machine: self,
        };
        let first = if packet.is_from_host {
            Hook::Output
        } else {
            Hook::Prerouting
        };
        let mut outcome = flow.run_hook(&tables, first);
        if outcome.is_none() && !packet.is_from_host {
            let destination = flow.packet.destination.ip();
            // No rule stops a packet that has arrived.
            if flow.machine.addresses.contains(&destination) {
                return flow.passed();
            }
            outcome = flow.run_hook(&tables, Hook::Forward);
        }
        outcome = outcome.or_else(|| flow.run_hook(&tables, Hook::Postrouting));
        outcome.unwrap_or_else(|| flow.passed())
    }
}

/// True if the chains for passed-on packets let a new connection through to where it goes now.
pub(crate) fn is_forwarded(table: &Table, packet: Packet) -> bool {
    Direction::ALL
        .into_iter()
        .all(|direction| forward(table, direction, packet).0)
}

/// Does the same for the policies of one direction, and also returns the number of compared rules outside the base chains.
pub(crate) fn forward(table: &Table, direction: Direction, packet: Packet) -> (bool, usize) {
    let mut machine = Machine::new([]);
    let mut flow = Flow {
        packet,
        mark: 0,
        is_untracked: false,
        is_redirected: false,
        is_masqueraded: false,
        compared_rules: 0,
        machine: &mut machine,
    };
    let has_policies = table.chains().contains_key(direction.name());
    let is_stopped = has_policies && matches!(flow.run_chain(table, direction.name(), 0), End::Dropped | End::Refused);
    (!is_stopped, flow.compared_rules)
}

/// End of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// The caller goes on.
    Returned,
    /// No chain of this hook and table sees the packet any more.
    Accepted,
    Dropped,
    Refused,
}

struct Flow<'a> {
    packet: Packet,
    mark: u32,
    is_untracked: bool,
    is_redirected: bool,
    is_masqueraded: bool,
    compared_rules: usize,
    machine: &'a mut Machine,
}

impl Flow<'_> {
    fn passed(&self) -> Outcome {
        Outcome::Passed {
            destination: self.packet.destination,
            is_masqueraded: self.is_masqueraded,
        }
    }

    /// Calls the chains of a hook; returns the packet's end if it has one.
    fn run_hook(&mut self, tables: &[&Table], hook: Hook) -> Option<Outcome> {
        let mut chains = Vec::new();
        for table in tables {
            for (name, chain) in table.chains() {
                if let Some(base) = chain.base.filter(|base| base.hook == hook) {
                    chains.push((base.priority, *table, name, base.kind));
                }
            }
        }
        chains.sort_by_key(|(priority, ..)| *priority);
        for (_, table, name, kind) in chains {
            // The kernel asks no further chain once one has decided about an address.
            let is_decided = match hook {
                Hook::Postrouting => self.is_masqueraded,
                _ => self.is_redirected,
            };
            if kind == BaseKind::Nat && (is_decided || self.is_untracked) {
                continue;
            }
            match self.run_chain(table, name, 0) {
                End::Returned | End::Accepted => {}
                End::Dropped => return Some(Outcome::Dropped),
                End::Refused => return Some(Outcome::Refused),
            }
        }
        None
    }

    fn run_chain(&mut self, table: &Table, name: &str, depth: usize) -> End {
        assert!(depth <= JUMPS_MAX, "chain {name} of table {} calls itself", table.name);
        let chain = table.chains().get(name);
        let chain = chain.unwrap_or_else(|| panic!("table {} has no chain {name}", table.name));
        for rule in &chain.rules {
            self.compared_rules += usize::from(depth > 0);
            if !rule.matches.iter().all(|condition| self.meets(table, condition)) {
                continue;
            }
            if let Some(end) = self.act(table, rule, depth) {
                return end;
            }
        }
        End::Returned
    }

    /// Carries out a rule; returns how the chain ends, or `None` if the next rule follows.
    fn act(&mut self, table: &Table, rule: &Rule, depth: usize) -> Option<End> {
        match &rule.action {
            Action::Accept => Some(End::Accepted),
            Action::Drop => Some(End::Dropped),
            Action::Reject | Action::Reset => Some(End::Refused),
            Action::Return => Some(End::Returned),
            Action::Goto(chain) => Some(self.run_chain(table, chain, depth + 1)),
            Action::Jump(chain) => match self.run_chain(table, chain, depth + 1) {
                End::Returned => None,
                end => Some(end),
            },
            Action::Mark { and, or } => {
                self.mark = (self.mark & and) | or;
                None
            }
            Action::MarkFrom { key, map } => {
                if let Some(value) = self.find(table, map, key) {
                    self.mark = u32::from_ne_bytes(value[..4].try_into().expect("marks have 4 bytes"));
                }
                None
            }
            Action::Remember { key, map, .. } => {
                let key = self.read(key);
                let value = BytesBuilder::default().number(self.mark).build();
                self.machine.remembered.entry((map.clone(), key)).or_insert(value);
                None
            }
            Action::Forget { key, map } => {
                let key = self.read(key);
                self.machine.remembered.remove(&(map.clone(), key));
                None
            }
            Action::Redirect { key, map } => {
                let endpoint = self.find(table, map, key)?;
                self.packet.destination = read_endpoint(table.family, &endpoint);
                self.is_redirected = true;
                Some(End::Accepted)
            }
            Action::Untrack => {
                self.is_untracked = true;
                None
            }
            Action::SetPort(port) => {
                self.packet.destination.set_port(*port);
                None
            }
            Action::SetSourcePort(_) => None,
            Action::Masquerade => {
                self.is_masqueraded = true;
                Some(End::Accepted)
            }
        }
    }

    fn meets(&mut self, table: &Table, condition: &Match) -> bool {
        match condition {
            Match::In { key, set, is_negated } => self.find(table, set, key).is_some() != *is_negated,
            Match::Range {
                field,
                range,
                is_negated,
            } => {
                let address = match field {
                    Field::Source => self.packet.source,
                    _ => self.packet.destination.ip(),
                };
                range.contains(address) != *is_negated
            }
            Match::Protocol(protocol) => self.packet.protocol == *protocol,
            Match::Ports(first, last) => (*first..=*last).contains(&self.packet.destination.port()),
            Match::KnownConnection
            | Match::SourcePort(_)
            | Match::MidStream
            | Match::Undelivered(_)
            | Match::IcmpType(_)
            | Match::TooBig
            | Match::QuotesOtherThan(_)
            | Match::FromPod
            | Match::NoWayBack
            | Match::Unreachable => false,
            Match::NextHopFits { .. } => true,
            Match::Redirected | Match::Translated => self.is_redirected,
            Match::ToThisMachine => self.machine.addresses.contains(&self.packet.destination.ip()),
            Match::NotFromLoopback => !self.packet.is_from_host,
            Match::Marked(bits) => self.mark & bits == *bits,
            Match::AnyMark => self.mark != 0,
        }
    }

    fn read(&mut self, fields: &[Field]) -> Bytes {
        let bytes = fields.iter().fold(BytesBuilder::default(), |bytes, field| match field {
            Field::Source => bytes.address(self.packet.source),
            Field::Destination => bytes.address(self.packet.destination.ip()),
            Field::Protocol => bytes.protocol(self.packet.protocol),
            Field::Port => bytes.port(self.packet.destination.port()),
            Field::Mark => bytes.number(self.mark),
            Field::Random(limit) => bytes.number((self.machine.random)(*limit)),
        });
        bytes.build()
    }

    fn find(&mut self, table: &Table, name: &str, key: &[Field]) -> Option<Bytes> {
        let set = table.sets().get(name);
        let set = set.unwrap_or_else(|| panic!("table {} has no set {name}", table.name));
        let bytes = self.read(key);
        match set.kind {
            SetKind::Exact | SetKind::Expiring { .. } => set.get(&bytes).cloned(),
            SetKind::Dynamic { .. } => self.machine.remembered.get(&(name.to_owned(), bytes)).cloned(),
            SetKind::Ranges => find_range(table.family, set, &bytes),
        }
    }
}

/// The value of the element whose ranges hold every field of the key.
fn find_range(family: Family, set: &Set, key: &[u8]) -> Option<Bytes> {
    let mut elements = set.elements();
    let (_, value) = elements.find(|(element, _)| {
        let (first, last) = element.split_at(element.len() / 2);
        let mut offset = 0;
        set.key.iter().all(|field| {
            let part = offset..offset + field.register_length(family);
            offset = part.end;
            let value = &key[part.clone()];
            (&first[part.clone()]..=&last[part]).contains(&value)
        })
    })?;
    Some(value.clone())
}

fn read_endpoint(family: Family, bytes: &[u8]) -> SocketAddr {
    let (address, port) = match family {
        Family::V4 => bytes.split_at(4),
        Family::V6 => bytes.split_at(16),
    };
    let address = match family {
        Family::V4 => IpAddr::V4(Ipv4Addr::from(<[u8; 4]>::try_from(address).expect("4 bytes"))),
        Family::V6 => IpAddr::V6(Ipv6Addr::from(<[u8; 16]>::try_from(address).expect("16 bytes"))),
    };
    SocketAddr::new(address, u16::from_be_bytes([port[0], port[1]]))
}
