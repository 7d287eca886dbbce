//! Parses and prints the values of options.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_formats::json;
pub(crate) use holdfast_import::pair;
use jiff::ZonedDateTime;
use jiff::civil::Time;
use prost_types::Timestamp;

use crate::terminal::exit::Failure;

/// Parses `500ms`, `10s` or `2m`. A number without a unit means seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let value: f64 = digits
        .trim()
        .parse()
        .map_err(|_| format!("`{text}` is not a duration such as 500ms, 10s or 2m"))?;
    let unit_ms = match &text[digits.len()..] {
        "ms" => 1.0,
        "" | "s" => 1_000.0,
        "m" => 60_000.0,
        "h" => 3_600_000.0,
        "d" => 86_400_000.0,
        unit => return Err(format!("unknown unit `{unit}`; use ms, s, m, h or d")),
    };
    let millis = value * unit_ms;
    if !(0.0..=1e15).contains(&millis) {
        return Err(format!("`{text}` is out of range"));
    }
    Ok(Duration::from_millis(millis as u64))
}

/// Like [`duration`], but rejects a number without a unit. Used for options where `30` could be
/// meant as 30 days.
pub(crate) fn duration_with_unit(text: &str) -> Result<Duration, String> {
    let duration = duration(text)?;
    match text.ends_with(|last: char| last.is_ascii_alphabetic()) {
        true => Ok(duration),
        false => Err(format!("`{text}` has no unit; add s, m, h or d")),
    }
}

/// The latest time up to `now` with this time of day. `None`: the text does not look like a time of
/// day.
pub(crate) fn parse_time_of_day(text: &str, now: &ZonedDateTime) -> Option<Result<Timestamp, String>> {
    let is_part_of_time = |byte: u8| byte.is_ascii_digit() || b":.,".contains(&byte);
    // Exclude times with a UTC offset, because jiff would parse them as a time of day and ignore
    // the offset.
    if !text.contains(':') || !text.bytes().all(is_part_of_time) {
        return None;
    }
    let last = text
        .parse::<Time>()
        .and_then(|time| match now.with().time(time).build()? {
            today if today > *now => today.yesterday(),
            today => Ok(today),
        });
    let last = last.map_err(|_| format!("`{text}` is not a time of day such as 14:32:10"));
    Some(last.map(|last| Timestamp {
        seconds: last.timestamp().as_second(),
        nanos: last.timestamp().subsec_nanosecond(),
    }))
}

/// Parses a time, a time of day, or an age such as `2h`.
pub(crate) fn parse_time_or_age(text: &str) -> Result<Timestamp, String> {
    if let Some(time) = parse_time_of_day(text, &ZonedDateTime::now()) {
        return time;
    }
    if text.contains([':', '-']) {
        return json::time(text);
    }
    let age = duration_with_unit(text)?;
    let then = SystemTime::now().checked_sub(age);
    let then = then.and_then(|then| then.duration_since(UNIX_EPOCH).ok());
    let then = then.unwrap_or_default();
    Ok(Timestamp {
        seconds: then.as_secs() as i64,
        nanos: then.subsec_nanos() as i32,
    })
}

/// Parses the name of an account field, such as `attributes.tier`, and converts it to lower case.
pub(crate) fn parse_field_name(text: &str) -> Result<String, String> {
    not_empty(text.trim()).map(|name| name.to_lowercase())
}

/// Parses a text that must not be empty. An empty one usually comes from a shell variable that is
/// not set, and would be treated as if the option were absent.
pub(crate) fn not_empty(text: &str) -> Result<String, String> {
    match text {
        "" => Err("the value is empty; omit the option, or set the variable that it comes from".to_owned()),
        text => Ok(text.to_owned()),
    }
}

/// Collects `NAME=VALUE` pairs into a map. A repeated name is an error, because its first value
/// would be lost.
pub(crate) fn collect_unique_pairs(
    option: &str,
    pairs: &[(String, String)],
) -> Result<BTreeMap<String, String>, Failure> {
    let mut entries = BTreeMap::new();
    for (name, value) in pairs {
        if entries.insert(name.clone(), value.clone()).is_some() {
            return Err(Failure::usage(format!("--{option} has two values for {name}")));
        }
    }
    Ok(entries)
}

/// Encodes a consistency token as Base64, the form in which commands print and read it.
pub(crate) fn consistency_token_text(token: &[u8]) -> String {
    STANDARD.encode(token)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_units() {
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1_500)));
        assert_eq!(duration("7"), Ok(Duration::from_secs(7)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("30d"), Ok(Duration::from_secs(30 * 86_400)));
        for bad in ["", "s", "-1s", "1y", "nan", "1e30s"] {
            assert!(duration(bad).is_err(), "{bad}");
        }
        assert_eq!(duration_with_unit("30d"), duration("30d"));
        assert!(duration_with_unit("30").unwrap_err().contains("no unit"));
    }

    #[test]
    fn a_start_is_a_time_or_an_age() {
        assert_eq!(parse_time_or_age("1970-01-01T00:00:07Z").unwrap().seconds, 7);
        let hour = parse_time_or_age("1h").unwrap().seconds;
        let now = parse_time_or_age("0s").unwrap().seconds;
        assert!((3_599..=3_601).contains(&(now - hour)), "{now} {hour}");
        assert!(parse_time_or_age("yesterday").is_err());
        assert!(
            parse_time_or_age("2026-01-31")
                .unwrap_err()
                .contains("no time of day")
        );
        // A Unix timestamp must not be mistaken for an age in seconds.
        assert!(parse_time_or_age("1766574000").unwrap_err().contains("no unit"));
    }

    #[test]
    fn names_of_fields_have_no_capitals() {
        assert_eq!(
            parse_field_name(" attributes.Tier"),
            Ok("attributes.tier".to_owned())
        );
        assert!(parse_field_name(" ").is_err());
    }

    #[test]
    fn pairs_are_split_at_the_first_equals_sign() {
        assert_eq!(pair("a=b=c"), Ok(("a".into(), "b=c".into())));
        assert!(pair("=x").is_err() && pair("x").is_err());
        let pairs = |values: [&str; 2]| values.map(|text| pair(text).unwrap());
        assert_eq!(
            collect_unique_pairs("set", &pairs(["a=1", "b=1"])).unwrap().len(),
            2
        );
        assert!(collect_unique_pairs("set", &pairs(["a=1", "a=2"])).is_err());
    }
}
