//! The options that choose a point in time.

use clap::Args;
use holdfast_consensus::PointInTime;
use holdfast_formats::json;
use holdfast_types::Millis;
use jiff::ZonedDateTime;

use crate::terminal::args::parse_time_of_day;

/// The point in time to restore.
#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// Point-in-time recovery: replay the archived log up to this time, such as
    /// 2026-01-31T14:32:10Z. A time of day such as 14:32:10 means its last occurrence in this
    /// machine's time zone.
    #[arg(long, value_name = "TIME", value_parser = parse_past_time, conflicts_with = "to_index")]
    to_time: Option<Millis>,
    /// Replay the archived log up to this log entry.
    #[arg(long, value_name = "INDEX")]
    to_index: Option<u64>,
}

impl TargetArgs {
    /// The chosen point in time. `None`: neither option was given.
    pub(super) fn point_in_time(&self) -> Option<PointInTime> {
        let time = self.to_time.map(PointInTime::Time);
        time.or(self.to_index.map(PointInTime::Index))
    }
}

fn parse_past_time(text: &str) -> Result<Millis, String> {
    parse_time_relative_to(text, &ZonedDateTime::now())
}

/// Parses a full timestamp, or a time of day, which means its last occurrence up to `now`.
fn parse_time_relative_to(text: &str, now: &ZonedDateTime) -> Result<Millis, String> {
    let text = text.trim();
    let time = match parse_time_of_day(text, now) {
        Some(time) => time?,
        // Reject a duration such as `90s`, which `json::time` would parse as a timestamp in 1970.
        None if text.ends_with('s') => {
            return Err(format!("`{text}` is not a time such as 2026-01-31T14:32:10Z"));
        }
        None => json::time(text)?,
    };
    let time_ms = time.seconds * 1_000 + i64::from(time.nanos / 1_000_000);
    let time_ms = u64::try_from(time_ms);
    time_ms
        .map(Millis)
        .map_err(|_| format!("`{text}` is before 1970"))
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use jiff::tz::TimeZone;

    use super::*;

    #[test]
    fn a_time_of_day_is_the_last_one() {
        let now: Timestamp = "2026-03-02T12:00:00Z".parse().unwrap();
        let zone = TimeZone::fixed(jiff::tz::offset(1));
        let now = now.to_zoned_datetime(zone);
        for (text, utc) in [
            ("12:59:59", "2026-03-02T11:59:59Z"),
            ("13:00:01", "2026-03-01T12:00:01Z"),
            ("14:32:10.5", "2026-03-01T13:32:10.5Z"),
            ("2026-03-01T14:32:10Z", "2026-03-01T14:32:10Z"),
            ("2026-03-01T14:32:10+01:00", "2026-03-01T13:32:10Z"),
        ] {
            let expected: Timestamp = utc.parse().unwrap();
            let found = parse_time_relative_to(text, &now).unwrap();
            assert_eq!(
                i128::from(found.0),
                i128::from(expected.as_millisecond()),
                "{text}"
            );
        }
        for (wrong, why) in [
            ("1960-01-01T00:00:00Z", "before 1970"),
            ("2026-03-01T14:32:10", "no time zone"),
            ("25:00:00", "not a time of day"),
            ("yesterday", "is not a time"),
            ("12:30+02:00", "is not a time such as"),
            ("12:30Z", "is not a time such as"),
            ("90s", "is not a time such as"),
        ] {
            let error = parse_time_relative_to(wrong, &now).unwrap_err();
            assert!(error.contains(why), "{wrong}: {error}");
        }
    }
}
