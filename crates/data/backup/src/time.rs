//! Times as RFC 3339, as in manifests, and in the names of scheduled backups.

use holdfast_types::Millis;
use prost_types::Timestamp;

use crate::place::SCHEDULED_BACKUP_PREFIX;

/// Formats a time in UTC.
pub fn time_text(time: Millis) -> String {
    let timestamp = Timestamp {
        seconds: i64::try_from(time.0 / 1_000).unwrap_or(i64::MAX),
        nanos: (time.0 % 1_000) as i32 * 1_000_000,
    };
    timestamp.to_string()
}

/// Reads a time. `None` if it is not one, or is before 1970.
pub fn parse_time(text: &str) -> Option<Millis> {
    let timestamp: Timestamp = text.parse().ok()?;
    let seconds = u64::try_from(timestamp.seconds).ok()?;
    let millis = u64::try_from(timestamp.nanos / 1_000_000).ok()?;
    Some(Millis(seconds.checked_mul(1_000)?.checked_add(millis)?))
}

/// The name of a scheduled backup that begins at this time, which has whole seconds.
pub fn scheduled_backup_name(time: Millis) -> String {
    format!(
        "{SCHEDULED_BACKUP_PREFIX}{}",
        time_text(time).replace(['-', ':'], "")
    )
}

/// When the scheduled backup with this name was begun. `None` if the name does not say it.
pub(crate) fn scheduled_backup_time(name: &str) -> Option<Millis> {
    let text = name.strip_prefix(SCHEDULED_BACKUP_PREFIX)?;
    let part = |from: usize, to: usize| text.get(from..to);
    let (year, month, day_and_hour) = (part(0, 4)?, part(4, 6)?, part(6, 11)?);
    let (minute, second) = (part(11, 13)?, text.get(13..)?);
    parse_time(&format!("{year}-{month}-{day_and_hour}:{minute}:{second}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_scheduled_backup_says_when_it_began() {
        let (name, time) = ("scheduled-20231114T221320Z", Millis(1_700_000_000_000));
        assert_eq!(scheduled_backup_name(time), name);
        assert_eq!(scheduled_backup_time(name), Some(time));
        assert_eq!(scheduled_backup_time("scheduled-1"), None);
    }

    #[test]
    fn times_survive_to_the_millisecond() {
        for (text, ms) in [
            ("1970-01-01T00:00:00Z", 0),
            ("2023-11-14T22:13:20.005Z", 1_700_000_000_005),
        ] {
            assert_eq!(time_text(Millis(ms)), text);
            assert_eq!(parse_time(text), Some(Millis(ms)));
        }
        assert_eq!(
            parse_time("2023-11-14T22:13:20.5Z"),
            Some(Millis(1_700_000_000_500))
        );
        for wrong in ["", "yesterday", "1969-12-31T23:59:59Z"] {
            assert_eq!(parse_time(wrong), None, "{wrong}");
        }
    }
}
