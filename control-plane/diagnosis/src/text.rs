//! Formats numbers, quantities and lists for sentences.

use trireme_schema::text::number;

/// Sizes in bytes with their names, the largest first.
const UNITS: [(i64, &str); 4] = [(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];

/// Formats a part of things as the start of a statement: `2 of 3 pods are`, `1 of 3 pods is`.
pub(super) fn share(part: i32, whole: i32, noun: &str) -> String {
    let plural = if whole == 1 { "" } else { "s" };
    let verb = if part == 1 || whole == 1 { "is" } else { "are" };
    format!("{part} of {whole} {noun}{plural} {verb}")
}

/// Formats a size with one decimal at most: `1.2 GiB`, `512 MiB`.
pub(super) fn bytes(value: i64) -> String {
    let unit = UNITS.iter().find(|(size, _)| value >= *size);
    match unit {
        None => format!("{value} B"),
        Some((size, name)) => format!("{} {name}", tenths(i128::from(value) * 10 / i128::from(*size))),
    }
}

/// Formats thousandths of a CPU: `300m`, `1.5`.
pub(super) fn cpus(milli: i64) -> String {
    if milli % 100 == 0 && milli >= 1000 {
        tenths(i128::from(milli / 100))
    } else {
        format!("{milli}m")
    }
}

fn tenths(tenths: i128) -> String {
    match tenths % 10 {
        0 => (tenths / 10).to_string(),
        rest => format!("{}.{rest}", tenths / 10),
    }
}

/// Formats a taint: `key=value`, or the key alone.
pub(super) fn taint(key: &str, value: &str) -> String {
    if value.is_empty() {
        key.to_owned()
    } else {
        format!("{key}={value}")
    }
}

/// Joins a reason and a message for the end of a sentence; empty if there is neither.
pub(super) fn because(reason: &str, message: &str) -> String {
    match (reason, message.trim_end()) {
        ("", "") => String::new(),
        ("", text) | (text, "") => format!(": {text}"),
        (reason, message) => format!(": {reason}: {message}"),
    }
}

/// Joins items: `a, b and c`. Counts those beyond `most`: `a, b and 7 more`.
pub(super) fn list(items: &[String], most: usize) -> String {
    let shown = items.iter().take(most).cloned();
    let mut shown: Vec<String> = shown.collect();
    if items.len() > most {
        shown.push(format!("{} more", number(items.len() - most)));
    }
    match shown.split_last() {
        None => String::new(),
        Some((last, [])) => last.clone(),
        Some((last, rest)) => format!("{} and {last}", rest.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_quantities() {
        for (part, whole, expected) in [
            (2, 3, "2 of 3 pods are"),
            (0, 3, "0 of 3 pods are"),
            (1, 3, "1 of 3 pods is"),
            (0, 1, "0 of 1 pod is"),
        ] {
            assert_eq!(share(part, whole, "pod"), expected);
        }
        for (given, expected) in [
            (0, "0 B"),
            (1_288_490_189, "1.2 GiB"),
            (2 << 30, "2 GiB"),
            (10 << 40, "10 TiB"),
            (64 << 20, "64 MiB"),
            (1_536, "1.5 KiB"),
        ] {
            assert_eq!(bytes(given), expected);
        }
        for (given, expected) in [(300, "300m"), (1_000, "1"), (1_500, "1.5"), (1_250, "1250m")] {
            assert_eq!(cpus(given), expected);
        }
    }

    #[test]
    fn lists_end_in_and() {
        let items = |count: usize| -> Vec<String> { (0..count).map(|item| item.to_string()).collect() };
        for (count, expected) in [
            (0, ""),
            (1, "0"),
            (2, "0 and 1"),
            (3, "0, 1 and 2"),
            (5, "0, 1, 2 and 2 more"),
        ] {
            assert_eq!(list(&items(count), 3), expected);
        }
    }
}
