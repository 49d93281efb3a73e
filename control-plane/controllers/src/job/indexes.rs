//! Sets of completion indexes, as ranges. The text of a set is that of a Job's status: `1,3-5,7`.

use std::fmt;

/// A set of indexes from 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct IndexSet {
    /// First and last index of each range, ascending and with gaps between them.
    ranges: Vec<(i32, i32)>,
}

impl IndexSet {
    /// Parses a text. Ignores what is invalid, and indexes from `completions` on: a Job can lose its highest indexes.
    pub(super) fn parse(text: &str, completions: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (i32, i32) = (first.parse().ok()?, last.parse().ok()?);
            let last = last.min(completions - 1);
            (0 <= first && first <= last).then_some((first, last))
        };
        Self::of_ranges(text.split(',').filter_map(range).collect())
    }

    /// Makes a set of single indexes.
    pub(super) fn of(indexes: impl IntoIterator<Item = i32>) -> Self {
        Self::of_ranges(indexes.into_iter().map(|index| (index, index)).collect())
    }

    fn of_ranges(mut ranges: Vec<(i32, i32)>) -> Self {
        ranges.sort_unstable();
        let mut merged: Vec<(i32, i32)> = Vec::with_capacity(ranges.len());
        for (first, last) in ranges {
            match merged.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                Some(_) | None => merged.push((first, last)),
            }
        }
        Self { ranges: merged }
    }

    /// Returns the indexes of both sets.
    pub(super) fn union(&self, other: &Self) -> Self {
        Self::of_ranges(self.ranges.iter().chain(&other.ranges).copied().collect())
    }

    /// True if the set has the index.
    pub(super) fn contains(&self, index: i32) -> bool {
        let place = self.ranges.partition_point(|(_, last)| *last < index);
        self.ranges.get(place).is_some_and(|(first, _)| *first <= index)
    }

    /// Returns the number of indexes.
    pub(super) fn len(&self) -> i32 {
        self.ranges.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// Returns the number of indexes in both sets.
    pub(super) fn count_shared(&self, other: &Self) -> i32 {
        let (mut own, mut others) = (self.ranges.iter().peekable(), other.ranges.iter().peekable());
        let mut shared = 0;
        while let (Some((first, last)), Some((other_first, other_last))) = (own.peek(), others.peek()) {
            shared += (last.min(other_last) - first.max(other_first) + 1).max(0);
            if last < other_last {
                own.next();
            } else {
                others.next();
            }
        }
        shared
    }

    /// Returns the indexes below `completions` that the set does not have, in ascending order.
    pub(super) fn missing(&self, completions: i32) -> impl Iterator<Item = i32> {
        let starts = std::iter::once(0).chain(self.ranges.iter().map(|(_, last)| last + 1));
        let ends = self.ranges.iter().map(|(first, _)| *first).chain([completions]);
        starts
            .zip(ends)
            .flat_map(move |(start, end)| start..end.min(completions))
    }
}

impl fmt::Display for IndexSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (place, (first, last)) in self.ranges.iter().enumerate() {
            let comma = if place == 0 { "" } else { "," };
            match last - first {
                0 => write!(formatter, "{comma}{first}")?,
                1 => write!(formatter, "{comma}{first},{last}")?,
                _ => write!(formatter, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_read_and_written_as_in_kubernetes() {
        for (text, completions, expected, count) in [
            ("", 10, "", 0),
            ("7", 10, "7", 1),
            ("1,3-5,9", 10, "1,3-5,9", 5),
            ("1,2,3,5,6", 10, "1-3,5,6", 5),
            ("0-4,8", 3, "0-2", 3),
            ("x,2,-1,4-y", 10, "2", 1),
        ] {
            let set = IndexSet::parse(text, completions);
            assert_eq!((set.to_string().as_str(), set.len()), (expected, count), "{text}");
        }
    }

    #[test]
    fn sets_agree_with_single_indexes() {
        let one = IndexSet::parse("0-2,5,8-9", 12);
        let other = IndexSet::parse("2-5,9,11", 12);
        let has = |set: &IndexSet| (0..12).filter(|index| set.contains(*index)).collect::<Vec<_>>();
        assert_eq!(has(&one), [0, 1, 2, 5, 8, 9]);
        assert_eq!(has(&one.union(&other)), [0, 1, 2, 3, 4, 5, 8, 9, 11]);
        assert_eq!((one.count_shared(&other), other.count_shared(&one)), (3, 3));
        assert_eq!(one.missing(12).collect::<Vec<_>>(), [3, 4, 6, 7, 10, 11]);
        assert_eq!(IndexSet::default().missing(3).collect::<Vec<_>>(), [0, 1, 2]);
        assert_eq!(IndexSet::of([3, 1, 2, 1]).to_string(), "1-3");
    }
}
