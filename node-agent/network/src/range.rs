//! A range of IP addresses, such as `10.1.2.0/24`.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// A range of IP addresses in CIDR notation. Bits behind the prefix are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct AddressRange {
    first: IpAddr,
    prefix: u8,
}

/// Text that is not a range of addresses.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{text:?} is not a range of addresses such as 10.1.2.0/24 or fd00:1::/64")]
pub struct RangeError {
    /// The text.
    pub text: String,
}

impl AddressRange {
    /// The range with this prefix length that holds `address`; `None` if the prefix is longer than an address.
    #[must_use]
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        let free_bits = width(address).checked_sub(prefix)?;
        let mask = u128::MAX.checked_shl(free_bits.into()).unwrap_or(0);
        Some(Self {
            first: from_bits(address, bits(address) & mask),
            prefix,
        })
    }

    /// The range that holds nothing but `address`.
    pub(crate) fn single(address: IpAddr) -> Self {
        Self {
            first: address,
            prefix: width(address),
        }
    }

    /// The first address.
    #[must_use]
    pub fn first(self) -> IpAddr {
        self.first
    }

    /// The last address.
    #[must_use]
    pub fn last(self) -> IpAddr {
        let free_bits = u32::from(width(self.first) - self.prefix);
        let mask = u128::MAX.checked_shl(free_bits).unwrap_or(0);
        from_bits(self.first, bits(self.first) | !mask)
    }

    /// The range with a shorter prefix that this one is in.
    pub fn widen(self, prefix: u8) -> Self {
        Self::new(self.first, prefix.min(self.prefix)).unwrap_or(self)
    }

    /// Length of the prefix in bits.
    #[must_use]
    pub fn prefix(self) -> u8 {
        self.prefix
    }

    /// Number of addresses; `u128::MAX` for the range of all IPv6 addresses.
    pub(crate) fn size(self) -> u128 {
        let free_bits = u32::from(width(self.first) - self.prefix);
        1_u128.checked_shl(free_bits).unwrap_or(u128::MAX)
    }

    /// The address at this distance from the first; `None` beyond the end.
    pub fn address(self, offset: u128) -> Option<IpAddr> {
        (offset < self.size()).then(|| from_bits(self.first, bits(self.first) + offset))
    }

    /// The address that a node has in the range of its pods.
    pub(crate) fn gateway(self) -> Option<IpAddr> {
        self.address(1)
    }

    /// True if `address` is in the range.
    #[must_use]
    pub fn contains(self, address: IpAddr) -> bool {
        Self::new(address, self.prefix) == Some(self)
    }
}

/// Bits of an address of this family.
fn width(address: IpAddr) -> u8 {
    if address.is_ipv4() { 32 } else { 128 }
}

fn bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The address with these bits, of the family of `like`.
fn from_bits(like: IpAddr, bits: u128) -> IpAddr {
    match like {
        // Higher bits are those of a mask for IPv6.
        IpAddr::V4(_) => Ipv4Addr::from_bits(u32::try_from(bits & u128::from(u32::MAX)).unwrap_or(0)).into(),
        IpAddr::V6(_) => Ipv6Addr::from_bits(bits).into(),
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.first, self.prefix)
    }
}

impl FromStr for AddressRange {
    type Err = RangeError;

    fn from_str(text: &str) -> Result<Self, RangeError> {
        let parse = || {
            let (address, prefix) = text.split_once('/')?;
            Self::new(address.parse().ok()?, prefix.parse().ok()?)
        };
        parse().ok_or_else(|| RangeError { text: text.to_owned() })
    }
}

impl TryFrom<String> for AddressRange {
    type Error = RangeError;

    fn try_from(text: String) -> Result<Self, RangeError> {
        text.parse()
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        range.to_string()
    }
}

/// The ranges that can be read. Servers validate them, so an unreadable one comes from a newer server.
pub(crate) fn parse_all(texts: &[String]) -> Vec<AddressRange> {
    texts.iter().filter_map(|text| text.parse().ok()).collect()
}

/// The ranges that are in no other one, in ascending order.
pub(crate) fn outermost(mut ranges: Vec<AddressRange>) -> Vec<AddressRange> {
    // A range that contains others sorts right before them.
    ranges.sort_unstable();
    ranges.dedup_by(|inner, outer| outer.contains(inner.first));
    ranges
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> AddressRange {
        text.parse().unwrap()
    }

    #[test]
    fn ranges_parse_and_print() {
        for (text, printed, size) in [
            ("10.1.2.77/24", "10.1.2.0/24", 256),
            ("0.0.0.0/0", "0.0.0.0/0", 1 << 32),
            ("10.1.2.3/32", "10.1.2.3/32", 1),
            ("fd00:1::5/64", "fd00:1::/64", 1 << 64),
            ("::/0", "::/0", u128::MAX),
        ] {
            assert_eq!((range(text).to_string().as_str(), range(text).size()), (printed, size));
        }
        for bad in [
            "",
            "10.1.2.0",
            "10.1.2.0/33",
            "10.1.2.0/-1",
            "::/129",
            "a/24",
            "10.1.2.0/x",
        ] {
            assert!(bad.parse::<AddressRange>().is_err(), "{bad:?}");
        }
    }

    #[test]
    fn addresses_belong_to_ranges() {
        let block = range("10.1.2.0/24");
        assert_eq!(block.address(5), Some("10.1.2.5".parse().unwrap()));
        assert_eq!(block.address(256), None);
        assert_eq!(
            range("fd00::/64").address(1 << 63),
            Some("fd00::8000:0:0:0".parse().unwrap())
        );
        assert!(block.contains("10.1.2.255".parse().unwrap()));
        assert!(!block.contains("10.1.3.0".parse().unwrap()));
        assert!(!block.contains("::a01:200".parse().unwrap()));
    }

    #[test]
    fn ranges_within_others_are_left_out() {
        let texts = ["10.1.0.0/16", "10.0.0.0/8", "11.0.0.0/8", "10.0.0.0/16", "11.0.0.0/8"];
        let outermost = outermost(parse_all(&texts.map(str::to_owned)));
        let outermost: Vec<String> = outermost.iter().map(AddressRange::to_string).collect();
        assert_eq!(outermost, ["10.0.0.0/8", "11.0.0.0/8"]);
    }

    #[test]
    fn a_range_knows_its_last_address() {
        for (range, last) in [
            ("10.1.0.0/16", "10.1.255.255"),
            ("0.0.0.0/0", "255.255.255.255"),
            ("fd00::/127", "fd00::1"),
            ("::/0", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff"),
        ] {
            assert_eq!(range.parse::<AddressRange>().unwrap().last().to_string(), last);
        }
    }
}
