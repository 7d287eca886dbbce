//! Formats counts and durations for messages.

use std::fmt::Display;

/// `one` if the number is 1, otherwise `many`.
pub fn singular_or_plural<'a, N>(number: N, one: &'a str, many: &'a str) -> &'a str
where
    N: PartialEq + From<u8>,
{
    if number == N::from(1_u8) { one } else { many }
}

/// The number with its noun, such as `1 entry` or `2 entries`.
pub fn counted<N>(number: N, one: &str, many: &str) -> String
where
    N: Copy + Display + PartialEq + From<u8>,
{
    format!("{number} {}", singular_or_plural(number, one, many))
}

/// A duration in the largest unit that fits at least twice, such as `40 days`.
pub fn approximate_duration_text(ms: u64) -> String {
    let units = [
        (86_400_000, "days"),
        (3_600_000, "hours"),
        (60_000, "minutes"),
        (1_000, "seconds"),
    ];
    let (size, name) = units
        .into_iter()
        .find(|(size, _)| ms >= 2 * size)
        .unwrap_or((1, "ms"));
    format!("{} {name}", ms.saturating_add(size / 2) / size)
}

/// Formats a number with thousands separators: `1234567` becomes `1,234,567`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_is_singular() {
        let entries = |number: u64| counted(number, "entry", "entries");
        assert_eq!(
            [0, 1, 2, 11].map(entries),
            ["0 entries", "1 entry", "2 entries", "11 entries"]
        );
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(
            ["0", "999", "1,000", "1,234,567"],
            [0, 999, 1_000, 1_234_567]
                .map(thousands)
                .each_ref()
                .map(String::as_str)
        );
    }
}
