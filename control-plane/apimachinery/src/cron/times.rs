//! Finds the times of a schedule.
//!
//! When clocks go back, a local time occurs twice. A schedule with fixed hours runs only at the first of the two, and one
//! that runs in every hour at both. A local time that is skipped when clocks go forward has no run.

use jiff::{
    Timestamp,
    civil::{Date, DateTime},
    tz::{AmbiguousOffset, TimeZone},
};

use super::{HOURS, Moments, Schedule};

/// Years after which the search for a time ends, as in Kubernetes.
const HORIZON_YEARS: i16 = 5;
/// Maximum number of hours by which clocks go back. No time zone has more than two.
const REPEATED_HOURS: i8 = 3;
/// Periods in seconds that are searched for the latest time, one after the other: an hour, a day, a month, a year and
/// more than the horizon.
const PERIODS_SECONDS: [i64; 5] = [3_600, 86_400, 31 * 86_400, 366 * 86_400, 6 * 366 * 86_400];

impl Schedule {
    /// Returns the first time after `after`, or `None` if there is none. Times are seconds since 1970.
    pub fn next_after(&self, after: i64, zone: &TimeZone) -> Option<i64> {
        match self {
            Self::Every { seconds } => after.checked_add(i64::try_from(*seconds).ok()?),
            Self::At(moments) => moments.next_after(after, zone),
        }
    }

    /// Returns the last time after `after` and not after `until`, or `None` if there is none.
    pub fn last_between(&self, after: i64, until: i64, zone: &TimeZone) -> Option<i64> {
        if let Self::Every { seconds } = self {
            let seconds = i64::try_from(*seconds).ok()?;
            let count = until.checked_sub(after)? / seconds;
            return (count > 0).then(|| after + count * seconds);
        }
        for period in PERIODS_SECONDS {
            let start = after.max(until - period);
            let times = std::iter::successors(self.next_after(start, zone), |time| self.next_after(*time, zone));
            if let Some(last) = times.take_while(|time| *time <= until).last() {
                return Some(last);
            }
            if start == after {
                break;
            }
        }
        None
    }
}

impl Moments {
    fn next_after(&self, after: i64, zone: &TimeZone) -> Option<i64> {
        let start = zone.to_datetime(Timestamp::from_second(after).ok()?);
        let mut date = start.date();
        let mut first_hour = (start.hour() - REPEATED_HOURS).max(0);
        while date.year() <= start.year() + HORIZON_YEARS {
            if self.has_day(date)
                && let Some(time) = self.first_of_day(date, first_hour, after, zone)
            {
                return Some(time);
            }
            date = date.tomorrow().ok()?;
            first_hour = 0;
        }
        None
    }

    fn has_day(&self, date: Date) -> bool {
        let has = |bits: u64, number: i8| bits & (1 << number) != 0;
        let day = has(self.days, date.day());
        let weekday = has(self.weekdays, date.weekday().to_sunday_zero_offset());
        // If both are restricted, either is enough.
        let fits = if self.any_day || self.any_weekday {
            day && weekday
        } else {
            day || weekday
        };
        has(self.months, date.month()) && fits
    }

    /// Returns the first time of a day that is after `after`.
    fn first_of_day(&self, date: Date, first_hour: i8, after: i64, zone: &TimeZone) -> Option<i64> {
        let mut first: Option<i64> = None;
        let mut is_repeated = false;
        for hour in (first_hour..24).filter(|hour| self.hours & (1 << hour) != 0) {
            for minute in (0..60).filter(|minute| self.minutes & (1 << minute) != 0) {
                let (times, repeats) = self.times_of(date.at(hour, minute, 0, 0), zone);
                is_repeated |= repeats;
                let later = times.into_iter().flatten().filter(|time| *time > after);
                first = first.into_iter().chain(later).min();
            }
            // In a repeated hour, a later local time can come first.
            if first.is_some() && !is_repeated {
                break;
            }
        }
        first
    }

    /// Returns the times that a local time stands for. Also returns true if clocks show it twice.
    fn times_of(&self, local: DateTime, zone: &TimeZone) -> ([Option<i64>; 2], bool) {
        let seconds = |offset: jiff::tz::Offset| offset.to_timestamp(local).ok().map(Timestamp::as_second);
        match zone.to_ambiguous_timestamp(local).offset() {
            AmbiguousOffset::Unambiguous { offset } => ([seconds(offset), None], false),
            AmbiguousOffset::Gap { .. } => ([None, None], false),
            AmbiguousOffset::Fold { before, after } => {
                let second = seconds(after).filter(|_| self.has_every_hour());
                ([seconds(before), second], true)
            }
        }
    }

    fn has_every_hour(&self) -> bool {
        (HOURS.low..=HOURS.high).all(|hour| self.hours & (1 << hour) != 0)
    }
}

#[cfg(test)]
mod tests {
    use jiff::tz::TimeZoneDatabase;

    use super::*;

    fn zone(name: &str) -> TimeZone {
        TimeZoneDatabase::bundled().get(name).expect("a known zone")
    }

    fn seconds(text: &str) -> i64 {
        text.parse::<Timestamp>().expect(text).as_second()
    }

    /// Returns the next times, as UTC.
    fn next(schedule: &str, zone: &TimeZone, after: &str, count: usize) -> Vec<String> {
        let schedule: Schedule = schedule.parse().expect(schedule);
        let first = schedule.next_after(seconds(after), zone);
        let times = std::iter::successors(first, |time| schedule.next_after(*time, zone));
        let texts = times.map(|time| Timestamp::from_second(time).expect("a time").to_string());
        texts.take(count).collect()
    }

    #[test]
    fn times_match_every_field() {
        let utc = TimeZone::UTC;
        for (schedule, after, expected) in [
            ("*/20 * * * *", "2026-01-01T10:20:00Z", "2026-01-01T10:40:00Z"),
            ("0 0 * * *", "2026-01-31T00:00:00Z", "2026-02-01T00:00:00Z"),
            ("30 4 29 2 *", "2026-01-01T00:00:00Z", "2028-02-29T04:30:00Z"),
            ("0 9 * * mon", "2026-01-01T00:00:00Z", "2026-01-05T09:00:00Z"),
            // Either the 13th or a Friday.
            ("0 0 13 * fri", "2026-01-03T00:00:00Z", "2026-01-09T00:00:00Z"),
            ("0 0 13 * fri", "2026-01-09T00:00:00Z", "2026-01-13T00:00:00Z"),
            ("@every 90m", "2026-01-01T10:20:30Z", "2026-01-01T11:50:30Z"),
        ] {
            assert_eq!(next(schedule, &utc, after, 1), [expected], "{schedule}");
        }
        let never: Schedule = "0 0 30 2 *".parse().expect("a schedule");
        assert_eq!(never.next_after(seconds("2026-01-01T00:00:00Z"), &utc), None);
    }

    #[test]
    fn clocks_that_change_give_one_run_a_day() {
        let berlin = zone("Europe/Berlin");
        // Clocks go back at 03:00 on 25 October 2026.
        let back = next("30 2 * * *", &berlin, "2026-10-24T12:00:00Z", 2);
        assert_eq!(back, ["2026-10-25T00:30:00Z", "2026-10-26T01:30:00Z"]);
        let hourly = next("30 * * * *", &berlin, "2026-10-25T00:00:00Z", 3);
        assert_eq!(
            hourly,
            ["2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z", "2026-10-25T02:30:00Z"]
        );
        // Clocks go forward at 02:00 on 29 March 2026.
        let forward = next("30 2 * * *", &berlin, "2026-03-27T12:00:00Z", 2);
        assert_eq!(forward, ["2026-03-28T01:30:00Z", "2026-03-30T00:30:00Z"]);
        // Here clocks go back by two hours.
        let troll = next("0 * * * *", &zone("Antarctica/Troll"), "2026-10-24T22:30:00Z", 6);
        let hours: Vec<&str> = troll.iter().map(|time| &time[11..13]).collect();
        assert_eq!(hours, ["23", "00", "01", "02", "03", "04"]);
    }

    #[test]
    fn the_latest_time_is_found_whatever_the_interval() {
        let utc = TimeZone::UTC;
        let until = "2026-05-20T10:30:10Z";
        for (schedule, after, expected) in [
            ("* * * * *", "2016-01-01T00:00:00Z", Some("2026-05-20T10:30:00Z")),
            ("0 */7 * * *", "2016-01-01T00:00:00Z", Some("2026-05-20T07:00:00Z")),
            ("0 0 1 * *", "2016-01-01T00:00:00Z", Some("2026-05-01T00:00:00Z")),
            ("0 0 29 2 *", "2016-01-01T00:00:00Z", Some("2024-02-29T00:00:00Z")),
            ("0 0 1 * *", "2026-05-01T00:00:00Z", None),
            ("* * * * *", "2026-05-20T10:30:00Z", None),
            ("@every 1h", "2026-05-20T07:45:00Z", Some("2026-05-20T09:45:00Z")),
            ("@every 1h", "2026-05-20T09:45:00Z", None),
        ] {
            let parsed: Schedule = schedule.parse().expect(schedule);
            let last = parsed.last_between(seconds(after), seconds(until), &utc);
            assert_eq!(last, expected.map(seconds), "{schedule} after {after}");
        }
    }
}
