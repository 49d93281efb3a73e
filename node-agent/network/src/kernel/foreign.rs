//! Looks for packet filters of other programs that stop packets of pods.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use nix::errno::Errno;

use super::KernelError;
use super::message::{DUMP, Messages, Received, attribute, attributes};
use super::nftables::SUBSYSTEM;
use super::socket::Socket;
use crate::range::AddressRange;

const GET_CHAIN: u16 = SUBSYSTEM | 4;
const GET_RULE: u16 = SUBSYSTEM | 7;
const INPUT: u32 = 1;
const FORWARD: u32 = 2;
const DROP: u32 = 0;
/// Numbers of address families. The first one stands for both others.
const INET: u8 = 1;
const IPV4: u8 = 2;
const IPV6: u8 = 10;
/// Begins the names of our own tables.
const OWN_TABLES: &str = "trireme-";
/// Expressions that decide nothing.
const NEUTRAL: [&[u8]; 2] = [b"counter\0", b"log\0"];
/// Shorter prefixes of a range are not looked for: they belong to rules for all addresses.
const PREFIX_MIN: u8 = 8;

/// Address family, table and chain.
type ChainName = (u8, String, String);

/// A chain of another program that stops packets of pods.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StoppingChain {
    /// `family table chain`.
    pub(crate) name: String,
    /// The chain sees packets to this machine. Otherwise it sees those that the machine passes on.
    pub(crate) is_input: bool,
}

/// Relevant properties of a chain.
#[derive(Debug, Default)]
struct Chain {
    /// Set if the kernel calls the chain.
    hook: Option<u32>,
    /// It drops what no rule of it accepts.
    drops: bool,
    /// Last rule stops everything.
    ends_with_stop: bool,
    /// A rule names one of the ranges.
    names_pods: bool,
    /// Chains of the same table that its rules call.
    calls: BTreeSet<String>,
}

/// Finds chains that stop every packet of pods which no rule of theirs accepts. A chain is left out if a rule there, or in a chain
/// that it calls, names one of the ranges: then it knows of the pods. A drop counts more than our accept, whatever the order.
pub(crate) fn stopping_chains(ranges: &[AddressRange]) -> Result<BTreeSet<StoppingChain>, KernelError> {
    let failed = |error: Errno| KernelError::Socket(error.into());
    let mut socket = Socket::open(0)?;
    // Family 0 stands for all.
    let mut list = Messages::default();
    list.add(GET_CHAIN, DUMP, 0, |_| {});
    let mut chains: BTreeMap<ChainName, Chain> = BTreeMap::new();
    let take = |message: Received<'_>| chains.extend(chain(message));
    socket.request(&list, take).map_err(|error| match error {
        // The kernel does not know the subsystem.
        Errno::EINVAL => KernelError::Unsupported,
        error => failed(error),
    })?;
    let stops = |chain: &Chain| matches!(chain.hook, Some(INPUT | FORWARD));
    if !chains.values().any(stops) {
        return Ok(BTreeSet::new());
    }
    let mut list = Messages::default();
    list.add(GET_RULE, DUMP, 0, |_| {});
    let patterns: Vec<Vec<u8>> = ranges.iter().flat_map(|range| patterns(*range)).collect();
    let take = |message: Received<'_>| {
        let Some((name, rule)) = rule(message) else { return };
        let Some(chain) = chains.get_mut(&name) else { return };
        chain.names_pods |= patterns
            .iter()
            .any(|pattern| rule.windows(pattern.len()).any(|part| part == pattern));
        chain.calls.extend(called_chains(rule));
        chain.ends_with_stop = stops_everything(rule);
    };
    socket.request(&list, take).map_err(failed)?;
    let has_family = |family: u8| {
        let is_used = |is_ipv4: bool| ranges.iter().any(|range| range.first().is_ipv4() == is_ipv4);
        family == INET && !ranges.is_empty() || is_used(family == IPV4)
    };
    let stopping = chains.iter().filter(|(name, chain)| {
        stops(chain) && (chain.drops || chain.ends_with_stop) && has_family(name.0) && !knows_pods(&chains, name)
    });
    let found = |((family, table, name), chain): (&ChainName, &Chain)| {
        let family = match *family {
            INET => "inet",
            IPV6 => "ip6",
            _ => "ip",
        };
        StoppingChain {
            name: format!("{family} {table} {name}"),
            is_input: chain.hook == Some(INPUT),
        }
    };
    Ok(stopping.map(found).collect())
}

/// True if a rule that packets of this chain can meet names a range of pods.
fn knows_pods(chains: &BTreeMap<ChainName, Chain>, base: &ChainName) -> bool {
    let of_table = || {
        let all = chains.iter().filter(|(name, _)| (name.0, &name.1) == (base.0, &base.1));
        all.map(|((_, _, name), chain)| (name.as_str(), chain))
    };
    // One that no rule calls may be called by a map.
    let is_called = |name: &str| of_table().any(|(_, chain)| chain.calls.contains(name));
    let by_maps = of_table().filter(|(name, chain)| chain.hook.is_none() && !is_called(name));
    let mut open: Vec<&str> = by_maps.map(|(name, _)| name).chain([base.2.as_str()]).collect();
    let mut seen = BTreeSet::new();
    while let Some(next) = open.pop() {
        let found = of_table().find(|(name, _)| *name == next && seen.insert(next));
        let Some((_, chain)) = found else { continue };
        if chain.names_pods {
            return true;
        }
        open.extend(chain.calls.iter().map(String::as_str));
    }
    false
}

/// A chain of another program, without what its rules say.
fn chain(message: Received<'_>) -> Option<(ChainName, Chain)> {
    let body = message.payload.get(4..)?;
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u32::from_be_bytes);
    let family = message.payload[0];
    let name = (family, text(body, 1)?, text(body, 3)?);
    let chain = Chain {
        hook: attribute(body, 4).and_then(|hook| number(attribute(hook, 1)?)),
        drops: attribute(body, 5).and_then(number) == Some(DROP),
        ..Chain::default()
    };
    // Bridges and the like see other packets.
    let is_foreign = !name.1.starts_with(OWN_TABLES) && [INET, IPV4, IPV6].contains(&family);
    is_foreign.then_some((name, chain))
}

/// The chain of a rule, and the rule's expressions.
fn rule(message: Received<'_>) -> Option<(ChainName, &[u8])> {
    let body = message.payload.get(4..)?;
    let name = (message.payload[0], text(body, 1)?, text(body, 2)?);
    Some((name, attribute(body, 4)?))
}

/// Name and data of each expression of a rule.
fn parts(expressions: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    attributes(expressions).filter_map(|(_, part)| Some((attribute(part, 1)?, attribute(part, 2).unwrap_or_default())))
}

/// The verdict that an `immediate` expression gives.
fn verdict(data: &[u8]) -> Option<&[u8]> {
    attribute(attribute(data, 2)?, 2)
}

fn called_chains(expressions: &[u8]) -> impl Iterator<Item = String> {
    let immediate = parts(expressions).filter(|(name, _)| *name == b"immediate\0");
    immediate.filter_map(|(_, data)| text(verdict(data)?, 2))
}

fn text(body: &[u8], kind: u16) -> Option<String> {
    let text = std::str::from_utf8(attribute(body, kind)?.strip_suffix(&[0])?);
    text.ok().map(str::to_owned)
}

/// True for a rule without a condition that drops or rejects.
fn stops_everything(expressions: &[u8]) -> bool {
    let mut parts = parts(expressions).filter(|(name, _)| !NEUTRAL.contains(name));
    let (Some((name, data)), None) = (parts.next(), parts.next()) else {
        return false;
    };
    match name {
        b"reject\0" => true,
        // A target of iptables.
        b"target\0" => attribute(data, 1).is_some_and(|target| target.starts_with(b"REJECT")),
        b"immediate\0" => verdict(data).and_then(|verdict| attribute(verdict, 1)) == Some(&DROP.to_be_bytes()),
        _ => false,
    }
}

/// Returns the bytes in rules that compare an address with the range, or with a wider one.
fn patterns(range: AddressRange) -> impl Iterator<Item = Vec<u8>> {
    (PREFIX_MIN..=range.prefix()).flat_map(move |prefix| {
        let octets = match range.widen(prefix).first() {
            IpAddr::V4(address) => address.octets().to_vec(),
            IpAddr::V6(address) => address.octets().to_vec(),
        };
        // Only whole bytes are compared if the prefix ends with one.
        let is_whole = prefix.is_multiple_of(8);
        let short = is_whole.then(|| octets[..usize::from(prefix / 8)].to_vec());
        short.into_iter().chain([octets]).map(|value| {
            let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
            [&length.to_ne_bytes()[..], &1_u16.to_ne_bytes(), &value].concat()
        })
    })
}
