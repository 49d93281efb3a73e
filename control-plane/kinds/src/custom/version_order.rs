//! Order of API versions: `v2`, `v1`, `v2beta1`, `v1alpha1`, and then all other names by the alphabet.

use std::cmp::Reverse;

/// Stability of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stability {
    /// The name does not tell.
    Unknown,
    Alpha,
    Beta,
    Stable,
}

/// Returns the rank of a version. That of a better version is greater.
pub fn rank(version: &str) -> (Stability, u64, u64, Reverse<&str>) {
    match parse(version) {
        Some((stability, major, minor)) => (stability, major, minor, Reverse("")),
        None => (Stability::Unknown, 0, 0, Reverse(version)),
    }
}

fn parse(version: &str) -> Option<(Stability, u64, u64)> {
    let rest = version.strip_prefix('v')?;
    let end = rest.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(rest.len());
    let (major, rest) = (number(&rest[..end])?, &rest[end..]);
    if rest.is_empty() {
        return Some((Stability::Stable, major, 0));
    }
    let stages = [("alpha", Stability::Alpha), ("beta", Stability::Beta)];
    stages.into_iter().find_map(|(name, stability)| {
        let minor = number(rest.strip_prefix(name)?)?;
        Some((stability, major, minor))
    })
}

/// Parses a number without leading zeros.
fn number(text: &str) -> Option<u64> {
    if text.starts_with('0') || !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Example in Kubernetes' documentation.
    #[test]
    fn versions_are_sorted_as_in_kubernetes() {
        let sorted = [
            "v10",
            "v2",
            "v1",
            "v11beta2",
            "v10beta3",
            "v3beta1",
            "v12alpha1",
            "v11alpha2",
            "foo1",
            "foo10",
        ];
        assert!(sorted.is_sorted_by(|one, next| rank(one) > rank(next)));
        assert!(rank("v01") < rank("v1alpha1"), "no number of Kubernetes");
    }
}
