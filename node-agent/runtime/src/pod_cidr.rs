//! IPv4 pod CIDR of a node.

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;
use trireme_node_base::digest::hash;

/// Smallest and largest prefix of a node's block.
const PREFIX_RANGE: std::ops::RangeInclusive<u8> = 8..=29;

const NODE_PREFIX: u8 = 24;

/// A block of IPv4 addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PodCidr {
    base: Ipv4Addr,
    prefix: u8,
}

/// Text that is not a usable block.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{text:?} is not an IPv4 block such as 10.1.2.0/24 with a prefix from 8 to 29")]
pub struct CidrError {
    /// The text.
    pub text: String,
}

impl PodCidr {
    /// The loopback block that a node's name stands for, for pods that share the host's network.
    #[must_use]
    pub fn for_loopback(node: &str) -> Self {
        let [first, second, ..] = hash(node);
        // 127.0.x.y is left to the host's own services.
        Self {
            base: Ipv4Addr::new(127, 1 + first % 254, second, 0),
            prefix: NODE_PREFIX,
        }
    }

    /// The addresses that pods may have, in order: without the first two, and the last one, which is for broadcasts.
    pub fn pod_addresses(self) -> impl Iterator<Item = Ipv4Addr> {
        let base = self.base.to_bits();
        let size = 1_u32 << (32 - self.prefix);
        (2..size - 1).map(move |offset| Ipv4Addr::from_bits(base + offset))
    }
}

impl fmt::Display for PodCidr {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.base, self.prefix)
    }
}

impl FromStr for PodCidr {
    type Err = CidrError;

    fn from_str(text: &str) -> Result<Self, CidrError> {
        let refused = || CidrError { text: text.to_owned() };
        let (base, prefix) = text.split_once('/').ok_or_else(refused)?;
        let base: Ipv4Addr = base.parse().map_err(|_| refused())?;
        let prefix: u8 = prefix.parse().map_err(|_| refused())?;
        if !PREFIX_RANGE.contains(&prefix) {
            return Err(refused());
        }
        let mask = u32::MAX << (32 - prefix);
        Ok(Self {
            base: Ipv4Addr::from_bits(base.to_bits() & mask),
            prefix,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_parse_and_print() {
        let block: PodCidr = "10.1.2.77/24".parse().unwrap();
        assert_eq!(block.to_string(), "10.1.2.0/24");
        let addresses: Vec<Ipv4Addr> = block.pod_addresses().collect();
        assert_eq!((addresses[0], addresses.len()), (Ipv4Addr::new(10, 1, 2, 2), 253));
        assert_eq!(addresses[252], Ipv4Addr::new(10, 1, 2, 254));
        for bad in ["", "10.1.2.0", "10.1.2.0/30", "10.1.2.0/7", "a/24", "10.1.2.0/x"] {
            assert!(bad.parse::<PodCidr>().is_err(), "{bad:?}");
        }
    }
}
