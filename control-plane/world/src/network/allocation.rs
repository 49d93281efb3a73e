//! Picks free cluster IPs, node ports and pod ranges.
//!
//! Picks are random, so that two servers rarely pick the same value at the same time; the write that stores the object
//! decides (see [`claims`](super::claims)). As in Kubernetes, people choose from the lower part of a range, and automatic
//! picks come from above it while there is room.

use std::{net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use trireme_admission::network_settings::{address_at, node_prefix};

/// Random picks before the whole range is searched in order.
const RANDOM_PICKS: u64 = 32;

/// A free address of `range`, if there is one. The first and last address are never given out.
pub(crate) fn address(range: &IpNet, seed: u64, is_taken: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let bits = u32::from(range.max_prefix_len() - range.prefix_len()).min(64);
    // Larger IPv6 ranges are used as if they had 2^63 addresses.
    let size = 1_u64.checked_shl(bits).unwrap_or(1 << 63).min(1 << 63);
    if size <= 2 {
        return None;
    }
    let reserved = band(size, 16, 256);
    let free = |offset: u64| address_at(range, offset.into()).filter(|address| !is_taken(*address));
    search(1..=size - 2, reserved, seed, |offset| free(offset).is_some()).and_then(free)
}

/// A free port of `range`, if there is one.
pub(crate) fn node_port(range: &RangeInclusive<u16>, seed: u64, is_taken: impl Fn(u16) -> bool) -> Option<u16> {
    let (first, last) = (u64::from(*range.start()), u64::from(*range.end()));
    let reserved = band(last - first + 1, 32, 128);
    let port = |number: u64| u16::try_from(number).ok();
    let is_free = |number: u64| port(number).is_some_and(|port| !is_taken(port));
    search(first..=last, reserved, seed, is_free).and_then(port)
}

/// The pod range of a new node within a range of the cluster, if one is free: the first free one after the last that is
/// taken, so that the range of a deleted node is not used again at once.
pub(crate) fn pod_range(range: &IpNet, taken: &[IpNet]) -> Option<IpNet> {
    next_pod_range(range, taken).or_else(|| first_free(range, taken, 0))
}

/// The first free pod range after the last that is taken. Earlier ones may be missing in `taken`.
pub(crate) fn next_pod_range(range: &IpNet, taken: &[IpNet]) -> Option<IpNet> {
    let host_bits = range.max_prefix_len() - node_prefix(range);
    let offsets = taken.iter().filter_map(|taken| offset_in(range, taken.network()));
    first_free(range, taken, offsets.max().map_or(0, |last| (last >> host_bits) + 1))
}

/// The first free pod range with the number `first` or a higher one.
fn first_free(range: &IpNet, taken: &[IpNet], first: u128) -> Option<IpNet> {
    let prefix = node_prefix(range);
    let step = 1_u128 << (range.max_prefix_len() - prefix);
    let count = 1_u128 << (prefix - range.prefix_len());
    let block = |number: u128| IpNet::new(address_at(range, number * step)?, prefix).ok();
    let is_free = |block: &IpNet| {
        !taken
            .iter()
            .any(|taken| trireme_admission::network_settings::overlap(taken, block))
    };
    (first..count).find_map(|number| block(number).filter(is_free))
}

/// Distance of an address from the start of a range; `None` outside of it.
fn offset_in(range: &IpNet, address: IpAddr) -> Option<u128> {
    if !range.contains(&address) {
        return None;
    }
    match (range.network(), address) {
        (IpAddr::V4(start), IpAddr::V4(address)) => Some(u128::from(u32::from(address) - u32::from(start))),
        (IpAddr::V6(start), IpAddr::V6(address)) => Some(u128::from(address) - u128::from(start)),
        _ => None,
    }
}

/// Returns the number of values at the start of a range that are left to people: a sixteenth or a thirty-second, within bounds.
fn band(size: u64, least: u64, most: u64) -> u64 {
    let step = if most == 256 { 16 } else { 32 };
    if size <= least {
        0
    } else {
        (size / step).clamp(least, most).min(size)
    }
}

fn search(range: RangeInclusive<u64>, reserved: u64, seed: u64, is_free: impl Fn(u64) -> bool) -> Option<u64> {
    let (first, last) = (*range.start(), *range.end());
    let upper = first.saturating_add(reserved).min(last);
    let width = last - upper + 1;
    let mut state = seed;
    for _ in 0..RANDOM_PICKS {
        state = next_random(state);
        let candidate = upper + state % width;
        if is_free(candidate) {
            return Some(candidate);
        }
    }
    let start = upper + state % width;
    (start..=last)
        .chain(upper..start)
        .chain(first..upper)
        .find(|candidate| is_free(*candidate))
}

/// A stable number for a pair of names. Of several candidates, the one with the highest number for a thing is chosen, so that
/// few things move when a candidate comes or goes (rendezvous hashing).
pub(super) fn weight(candidate: &str, thing: &str) -> u64 {
    // FNV-1a.
    let bytes = candidate.bytes().chain([0]).chain(thing.bytes());
    next_random(bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    }))
}

/// SplitMix64 (Steele, Lea, Flood 2014).
fn next_random(state: u64) -> u64 {
    let mut mixed = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    #[test]
    fn every_address_is_given_once_and_the_lower_ones_last() {
        let range = net("10.0.0.0/24");
        let mut given = Vec::new();
        while let Some(found) = address(&range, given.len() as u64, |address| given.contains(&address)) {
            given.push(found);
        }
        assert_eq!(given.len(), 254);
        let lower: BTreeSet<IpAddr> = (1..=16).filter_map(|offset| address_at(&range, offset)).collect();
        assert!(given[..238].iter().all(|address| !lower.contains(address)));
        let unique: BTreeSet<_> = given.iter().collect();
        assert_eq!(unique.len(), 254);
    }

    #[test]
    fn wide_ranges_give_addresses_of_their_own() {
        for text in ["fd00::/112", "fd00::/48", "10.96.0.0/12", "10.0.0.0/28"] {
            let range = net(text);
            for seed in 0..50 {
                let found = address(&range, seed, |_| false).unwrap();
                assert!(range.contains(&found), "{text} {found}");
            }
        }
    }

    #[test]
    fn ports_are_found_until_the_range_is_full() {
        let mut given = BTreeSet::new();
        let range = 30_000..=30_099;
        while let Some(port) = node_port(&range, 7, |port| given.contains(&port)) {
            assert!(range.contains(&port) && given.insert(port));
        }
        assert_eq!(given.len(), 100);
        let first = node_port(&(30_000..=32_767), 3, |_| false).unwrap();
        assert!(first >= 30_086, "the first 86 ports are left to people");
    }

    #[test]
    fn nodes_get_the_next_range() {
        let range = net("10.0.0.0/22");
        let mut taken = Vec::new();
        for expected in ["10.0.0.0/24", "10.0.1.0/24", "10.0.2.0/24", "10.0.3.0/24"] {
            let found = pod_range(&range, &taken).unwrap();
            assert_eq!(found, net(expected));
            taken.push(found);
        }
        assert_eq!(pod_range(&range, &taken), None);
        taken.remove(1);
        assert_eq!(pod_range(&range, &taken), Some(net("10.0.1.0/24")));
        assert_eq!(pod_range(&range, &[net("10.0.0.0/23")]), Some(net("10.0.2.0/24")));
        assert_eq!(pod_range(&net("fd00:1::/48"), &[]), Some(net("fd00:1::/64")));
    }

    #[test]
    fn the_smallest_ranges_have_no_address_to_give() {
        for range in ["10.0.0.0/31", "10.0.0.1/32", "fd00::1/128"] {
            assert_eq!(address(&range.parse().unwrap(), 1, |_| false), None, "{range}");
        }
    }
}
