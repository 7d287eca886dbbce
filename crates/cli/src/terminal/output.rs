//! Results of commands on standard output: text for people, or one JSON document per line.

use std::io::Write;

use jiff::fmt::friendly::{FractionalUnit, SpanPrinter};
use jiff::{SignedDuration, Span, SpanRound, Unit};
use serde_json::Value;

use crate::terminal::exit::{Exit, Failure};

/// Output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum Format {
    /// Human-readable text.
    #[default]
    Human,
    /// One JSON document per line.
    Json,
}

/// Writes a line of a list to standard output. If the reader has closed the pipe, as `| head` does,
/// the process exits with success.
pub(crate) fn print_line(text: &str) -> Result<(), Failure> {
    match write_line_if_pipe_open(text)? {
        PipeState::There => Ok(()),
        PipeState::Gone => std::process::exit(0),
    }
}

/// Whether standard output still has a reader.
enum PipeState {
    There,
    Gone,
}

fn write_line_if_pipe_open(text: &str) -> Result<PipeState, Failure> {
    match write_line(text) {
        Ok(()) => Ok(PipeState::There),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(PipeState::Gone),
        Err(error) => Err(Failure::new(Exit::Internal, format!("standard output: {error}"))),
    }
}

/// Writes a line to standard output, for commands that must continue even if this fails.
pub(crate) fn write_line(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{text}").and_then(|()| out.flush())
}

/// Prints a result: `json` with `--output json`, otherwise the text that `human` returns. If the
/// reader has closed the pipe, the command continues, because it may have more to do, and its exit
/// code may matter.
pub(crate) fn print_result(
    format: Format,
    json: &Value,
    human: impl FnOnce() -> String,
) -> Result<(), Failure> {
    let written = match format {
        Format::Json => write_line_if_pipe_open(&json.to_string()),
        Format::Human => write_line_if_pipe_open(human().trim_end()),
    };
    written.map(drop)
}

/// Aligned `name: value` lines. Entries without a value are omitted.
pub(crate) fn format_fields(entries: &[(&str, String)]) -> String {
    let width = entries
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, _)| name.len())
        .max();
    let width = width.unwrap_or_default() + 1;
    let mut text = String::new();
    for (name, value) in entries.iter().filter(|(_, value)| !value.is_empty()) {
        let label = format!("{name}:");
        let value = value.replace('\n', &format!("\n{:width$}  ", ""));
        text.push_str(&format!("{label:<width$}  {value}\n"));
    }
    text
}

/// A table without borders, for `cluster status` and `account list`.
pub(crate) fn format_table(head: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = comfy_table::Table::new();
    table
        .load_style(comfy_table::presets::NOTHING)
        .set_header(head.to_vec());
    for row in rows {
        table.add_row(row);
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect::<Vec<_>>()
        .join("\n")
}

/// Formats a size as `12.3 GiB`.
pub(crate) fn format_bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1024.0 && unit < UNITS.len() - 1 {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 {
        format!("{count} B")
    } else {
        format!("{value:.1} {}", UNITS[unit])
    }
}

/// Rounds a duration for display: `850µs`, `1.2ms`, `1.2s`, `4m 10s` or `3h 5m`.
pub(crate) fn format_duration(seconds: f64) -> String {
    let (unit, step, fraction) = match seconds {
        ..0.001 => (Unit::Microsecond, 1, None),
        ..0.01 => (Unit::Microsecond, 100, Some(FractionalUnit::Millisecond)),
        ..1.0 => (Unit::Millisecond, 1, None),
        ..60.0 => (Unit::Millisecond, 100, Some(FractionalUnit::Second)),
        ..3_600.0 => (Unit::Second, 1, None),
        ..86_400.0 => (Unit::Minute, 1, None),
        _ => (Unit::Hour, 1, None),
    };
    let rounding = SpanRound::new().largest(Unit::Day).smallest(unit).increment(step);
    let span = SignedDuration::try_from_secs_f64(seconds)
        .and_then(Span::try_from)
        .and_then(|span| span.round(rounding.days_are_24_hours()));
    // Only thousands of years are out of range.
    span.map_or_else(
        |_| format!("{seconds:.0}s"),
        |span| SpanPrinter::new().fractional(fraction).span_to_string(&span),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_a_suitable_unit() {
        let seconds = [
            0.0,
            0.00085,
            0.00123,
            0.5,
            1.21,
            61.0,
            11_100.0,
            93_600.0,
            7_776_000.0,
        ];
        assert_eq!(
            seconds.map(format_duration),
            [
                "0s", "850µs", "1.2ms", "500ms", "1.2s", "1m 1s", "3h 5m", "1d 2h", "90d"
            ]
        );
    }

    #[test]
    fn bytes_are_shown_with_a_unit() {
        assert_eq!(
            [0, 1_023, 1_536, 5 << 30].map(format_bytes),
            ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]
        );
    }

    #[test]
    fn fields_are_aligned_and_empty_ones_omitted() {
        let text = format_fields(&[
            ("name", "a".into()),
            ("none", String::new()),
            ("display_name", "b\nc".into()),
        ]);
        assert_eq!(text, "name:          a\ndisplay_name:  b\n               c\n");
    }

    #[test]
    fn tables_have_no_trailing_space() {
        let text = format_table(&["ID", "NAME"], vec![vec!["1".into(), "x".into()]]);
        assert!(text.lines().all(|line| line == line.trim_end()), "{text:?}");
        assert!(text.contains("NAME"));
    }
}
