//! Times as text in RFC 3339, from year 1 to the last nanosecond of year 9999. This is the range of
//! the API.
//!
//! `jiff::Timestamp` ends a day earlier, so that every timestamp has a date in every time zone. But
//! many systems write "never" as `9999-12-31T23:59:59Z`, so this module does not use it.

use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::fmt::temporal::Pieces;
use prost_types::Timestamp;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

/// Formats a time as RFC 3339 in UTC.
pub fn time_text(time: Timestamp) -> String {
    match EPOCH.checked_add(SignedDuration::new(time.seconds, time.nanos)) {
        Ok(utc) if (1..=9999).contains(&utc.year()) => format!("{utc}Z"),
        // RFC 3339 cannot express this time, so print the seconds.
        _ => format!("{}s", time.seconds),
    }
}

/// Reads RFC 3339 with any offset. Also reads seconds since 1970, which exports of release 0.1
/// contain for the end of year 9999.
pub fn time(text: &str) -> Result<Timestamp, String> {
    let example = "a time such as 2026-01-31T12:00:00Z";
    let text = text.trim();
    let since_epoch = match text.strip_suffix('s').map(str::parse) {
        Some(Ok(seconds)) => SignedDuration::from_secs(seconds),
        _ => {
            let pieces = Pieces::parse(text).map_err(|_| format!("`{text}` is not {example}"))?;
            let time = pieces
                .time()
                .ok_or_else(|| format!("`{text}` has no time of day; write {example}"))?;
            let offset = pieces.to_numeric_offset().ok_or_else(|| {
                format!("`{text}` has no time zone; add Z for UTC, or an offset such as +01:00")
            })?;
            let local = pieces.date().to_datetime(time).duration_since(EPOCH);
            local - SignedDuration::from_secs(offset.seconds().into())
        }
    };
    // protobuf's nanoseconds are never negative, even before 1970.
    let nanos = since_epoch.as_nanos();
    let time = Timestamp {
        seconds: nanos.div_euclid(1_000_000_000) as i64,
        nanos: nanos.rem_euclid(1_000_000_000) as i32,
    };
    if time_text(time).ends_with('s') {
        return Err(format!("`{text}` is outside the years 1 to 9999"));
    }
    Ok(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_from_year_1_to_9999_are_unchanged() {
        for (text, seconds, nanos) in [
            ("0001-01-01T00:00:00Z", -62_135_596_800, 0),
            ("1969-12-31T23:59:59.5Z", -1, 500_000_000),
            ("1970-01-01T00:00:00Z", 0, 0),
            ("2023-11-14T22:13:20.005Z", 1_700_000_000, 5_000_000),
            ("9999-12-31T23:59:59Z", 253_402_300_799, 0),
            ("9999-12-31T23:59:59.999999999Z", 253_402_300_799, 999_999_999),
        ] {
            let timestamp = Timestamp { seconds, nanos };
            assert_eq!(time(text), Ok(timestamp), "{text}");
            assert_eq!(time_text(timestamp), text);
        }
    }

    #[test]
    fn offsets_are_applied_and_required() {
        assert_eq!(time("2026-01-31T13:00:00+01:00"), time("2026-01-31T12:00:00Z"));
        assert_eq!(
            time("9999-12-31T23:59:59+01:00").map(time_text).unwrap(),
            "9999-12-31T22:59:59Z"
        );
        // Exports of release 0.1 write the last second of year 9999 in this form.
        assert_eq!(time("253402300799s"), time("9999-12-31T23:59:59Z"));
        for (text, words) in [
            ("yesterday", "is not a time such as"),
            ("31.01.2026 12:00", "is not a time such as"),
            ("2026-01-31", "has no time of day"),
            ("2026-01-31T12:00:00", "has no time zone"),
            ("9999-12-31T23:59:59-01:00", "years 1 to 9999"),
            ("0000-12-31T23:59:59Z", "years 1 to 9999"),
            ("9223372036854775807s", "years 1 to 9999"),
        ] {
            let why = time(text).unwrap_err();
            assert!(why.contains(words), "{text}: {why}");
        }
    }
}
