//! Points in time.

use std::cmp::Ordering;
use std::fmt;

use jiff::Span;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;

use super::EvaluationError;

const SECONDS_PER_MINUTE: i64 = 60;
const SECONDS_PER_DAY: i64 = 86_400;
const EPOCH: Date = Date::constant(1970, 1, 1);
const NANOS_PER_SECOND: i64 = 1_000_000_000;
/// 0001-01-01T00:00:00Z, in seconds since 1970.
const SECONDS_MIN: i64 = -62_135_596_800;
/// 9999-12-31T23:59:59Z, in seconds since 1970.
const SECONDS_MAX: i64 = 253_402_300_799;

/// Point in time, with the offset from UTC in which it was written.
#[derive(Clone, Copy, Debug)]
pub struct Timestamp {
    /// Seconds since 1970, UTC.
    seconds: i64,
    nanos: u32,
    offset_seconds: i32,
}

impl PartialEq for Timestamp {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Timestamp {}

impl PartialOrd for Timestamp {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Timestamp {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.seconds, self.nanos).cmp(&(other.seconds, other.nanos))
    }
}

fn overflow() -> EvaluationError {
    EvaluationError::failed("timestamp overflow")
}

impl Timestamp {
    /// Returns true for the first moment of the year 1, which is Go's zero.
    pub(crate) fn is_first(self) -> bool {
        (self.seconds, self.nanos) == (SECONDS_MIN, 0)
    }

    /// Creates a time from seconds since 1970.
    ///
    /// # Errors
    /// Fails outside the years 1 to 9999.
    pub fn from_seconds(seconds: i64) -> Result<Self, EvaluationError> {
        Self::new(seconds, 0, 0)
    }

    fn new(seconds: i64, nanos: u32, offset_seconds: i32) -> Result<Self, EvaluationError> {
        if !(SECONDS_MIN..=SECONDS_MAX).contains(&seconds) {
            return Err(overflow());
        }
        Ok(Self {
            seconds,
            nanos,
            offset_seconds,
        })
    }

    /// Parses the format `date` of schemas.
    pub(crate) fn from_date(text: &str) -> Result<Self, EvaluationError> {
        let invalid = || EvaluationError::failed(format!("Invalid date formatted string {text}: not a date"));
        if text.len() != 10 {
            return Err(invalid());
        }
        Self::parse(&format!("{text}T00:00:00Z")).ok_or_else(invalid)
    }

    /// Parses the format `date-time` of schemas. Without an offset, the time is in UTC.
    pub(crate) fn from_date_time(text: &str) -> Result<Self, EvaluationError> {
        if text.is_empty() {
            return Self::from_seconds(0);
        }
        let time = Self::parse(text).or_else(|| Self::parse(&format!("{text}Z")));
        time.ok_or_else(|| EvaluationError::failed(format!("Invalid date-time formatted string {text}: not a time")))
    }

    /// Parses RFC 3339: `2026-01-02T03:04:05.678+01:00`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let pattern = b"dddd-dd-ddTdd:dd:dd";
        let bytes = text.as_bytes();
        let (head, mut rest) = bytes.split_at_checked(pattern.len())?;
        let matches = |(byte, pattern): (&u8, &u8)| {
            if *pattern == b'd' {
                byte.is_ascii_digit()
            } else {
                byte == pattern
            }
        };
        if !head.iter().zip(pattern).all(matches) {
            return None;
        }
        let number = |digits: &[u8]| {
            digits
                .iter()
                .fold(0_i32, |number, digit| number * 10 + i32::from(digit - b'0'))
        };
        let two = |start: usize| number(&head[start..start + 2]) as i8;
        let mut nanos = 0;
        if let Some(fraction) = rest.strip_prefix(b".") {
            let length = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count();
            if length == 0 {
                return None;
            }
            let digits = &fraction[..length.min(9)];
            nanos = number(digits) * 10_i32.pow(9 - digits.len() as u32);
            rest = &fraction[length..];
        }
        let offset_seconds = match rest {
            b"Z" => 0,
            [sign @ (b'+' | b'-'), h1, h2, b':', m1, m2]
                if [h1, h2, m1, m2].iter().all(|byte| byte.is_ascii_digit()) =>
            {
                let (hours, minutes) = (number(&[*h1, *h2]), number(&[*m1, *m2]));
                if hours > 24 || minutes > 60 {
                    return None;
                }
                let seconds = (hours * 60 + minutes) * 60;
                if *sign == b'-' { -seconds } else { seconds }
            }
            _ => return None,
        };
        let date = Date::new(number(&head[..4]) as i16, two(5), two(8)).ok()?;
        let time = Time::new(two(11), two(14), two(17), 0).ok()?;
        let days = i64::from(date.since(EPOCH).ok()?.get_days());
        let time = (i64::from(time.hour()) * 60 + i64::from(time.minute())) * 60 + i64::from(time.second());
        let seconds = days * SECONDS_PER_DAY + time - i64::from(offset_seconds);
        Self::new(seconds, nanos as u32, offset_seconds).ok()
    }

    /// Returns seconds since 1970.
    pub(crate) fn unix_seconds(self) -> i64 {
        self.seconds
    }

    /// Returns the time after a number of nanoseconds.
    pub(crate) fn add(self, nanos: i64) -> Result<Self, EvaluationError> {
        let total = i64::from(self.nanos) + nanos.rem_euclid(NANOS_PER_SECOND);
        let seconds = self.seconds + nanos.div_euclid(NANOS_PER_SECOND) + total / NANOS_PER_SECOND;
        Self::new(seconds, (total % NANOS_PER_SECOND) as u32, self.offset_seconds)
    }

    /// Returns the nanoseconds since another time. Returns `None` on overflow.
    pub(crate) fn since(self, earlier: Self) -> Option<i64> {
        let seconds = (self.seconds - earlier.seconds).checked_mul(NANOS_PER_SECOND)?;
        seconds.checked_add(i64::from(self.nanos) - i64::from(earlier.nanos))
    }

    /// Returns calendar and clock in a time zone: a name such as `Europe/Berlin`, or an offset such as `-02:30`.
    pub(crate) fn local(self, zone: &str) -> Result<DateTime, EvaluationError> {
        let offset_seconds = if zone.contains(':') {
            offset_seconds(zone)?
        } else if matches!(zone, "" | "UTC") {
            0
        } else {
            let zone = TimeZone::get(zone).map_err(|_| EvaluationError::failed(format!("unknown time zone {zone}")))?;
            // The last day of the last year is outside jiff's range.
            let seconds = self.seconds.min(jiff::Timestamp::MAX.as_second());
            let instant = jiff::Timestamp::from_second(seconds).map_err(|_| overflow())?;
            i64::from(zone.to_offset(instant).seconds())
        };
        civil(self.seconds + offset_seconds, self.nanos).ok_or_else(overflow)
    }
}

/// Returns calendar and clock for seconds since 1970.
fn civil(seconds: i64, nanos: u32) -> Option<DateTime> {
    let days = Span::new().try_days(seconds.div_euclid(SECONDS_PER_DAY)).ok()?;
    let rest = seconds.rem_euclid(SECONDS_PER_DAY);
    let time = Time::new(
        (rest / 3600) as i8,
        (rest / 60 % 60) as i8,
        (rest % 60) as i8,
        nanos as i32,
    )
    .ok()?;
    Some(EPOCH.checked_add(days).ok()?.to_datetime(time))
}

/// Returns an offset from UTC in seconds, from hours and minutes with a sign.
fn offset_seconds(text: &str) -> Result<i64, EvaluationError> {
    let invalid = |part: &str| {
        let part = super::quote(part);
        EvaluationError::failed(format!("strconv.Atoi: parsing {part}: invalid syntax"))
    };
    let (hours_text, minutes_text) = text.split_once(':').unwrap_or((text, ""));
    let hours: i16 = hours_text.parse().map_err(|_| invalid(hours_text))?;
    let minutes: i16 = minutes_text.parse().map_err(|_| invalid(minutes_text))?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    Ok((i64::from(hours) * 60 + sign * i64::from(minutes)) * SECONDS_PER_MINUTE)
}

impl fmt::Display for Timestamp {
    /// Writes RFC 3339, with the offset in which the time was written.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let local = match civil(self.seconds + i64::from(self.offset_seconds), 0) {
            Some(local) => local,
            // The offset leads beyond the year 9999. An error would make `to_string` panic.
            None if self.offset_seconds != 0 => {
                let mut utc = *self;
                utc.offset_seconds = 0;
                return write!(f, "{utc}");
            }
            None => return Err(fmt::Error),
        };
        // Without nanoseconds, the standard form ends with the seconds.
        write!(f, "{local}")?;
        if self.nanos != 0 {
            let digits = format!("{:09}", self.nanos);
            write!(f, ".{}", digits.trim_end_matches('0'))?;
        }
        if self.offset_seconds == 0 {
            return f.write_str("Z");
        }
        let minutes = self.offset_seconds.abs() / 60;
        let sign = if self.offset_seconds < 0 { '-' } else { '+' };
        write!(f, "{sign}{:02}:{:02}", minutes / 60, minutes % 60)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use super::*;

    #[test]
    fn texts_keep_their_offset() {
        for text in [
            "2026-01-02T03:04:05Z",
            "2026-01-02T03:04:05.000000001+05:30",
            "0001-01-01T00:00:00Z",
        ] {
            assert_eq!(Timestamp::parse(text).unwrap().to_string(), text);
        }
        let one = Timestamp::parse("2026-01-02T03:00:00+01:00").unwrap();
        assert_eq!(one, Timestamp::parse("2026-01-02T02:00:00.0Z").unwrap());
        for text in [
            "2026-01-02",
            "2026-01-02 03:04:05Z",
            "2026-13-02T03:04:05Z",
            "2026-01-02T03:04:05",
            "2026-01-02T03:04:05.Z",
        ] {
            assert_eq!(Timestamp::parse(text), None, "{text}");
        }
    }

    #[test]
    fn clocks_of_time_zones() {
        let time = Timestamp::parse("2026-07-01T23:30:00Z").unwrap();
        for (zone, hour) in [("UTC", 23), ("Europe/Berlin", 1), ("-02:30", 21), ("+01:00", 0)] {
            assert_eq!(time.local(zone).unwrap().hour(), hour, "{zone}");
        }
        assert_eq!(
            time.local("Nowhere").unwrap_err().to_string(),
            "unknown time zone Nowhere"
        );
    }

    #[test]
    fn arithmetic_stays_in_range() {
        let last = Timestamp::parse("9999-12-31T23:59:59.5Z").unwrap();
        assert_eq!(last.add(NANOS_PER_SECOND / 2).unwrap_err(), overflow());
        assert_eq!(
            last.add(-NANOS_PER_SECOND).unwrap().to_string(),
            "9999-12-31T23:59:58.5Z"
        );
        assert_eq!(last.since(Timestamp::from_seconds(0).unwrap()), None);
    }
}
