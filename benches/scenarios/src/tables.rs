//! Turns samples into Markdown tables.
//!
//! A part with several stores gets one table for each figure, with a column for each store. All
//! parts with one store share one table, with a column for each figure. But each part with regions
//! has its own. A cell has the median of its samples, and the lowest and the highest in brackets.

use std::collections::BTreeSet;

use crate::sample::{Figure, Sample};
use crate::scenario::Part;

/// The tables of these parts.
pub(crate) fn of(parts: &[Part], samples: &[Sample]) -> String {
    let all: Vec<&Sample> = samples.iter().collect();
    let (compared, alone): (Vec<&Part>, Vec<&Part>) = parts.iter().partition(|part| part.stores.len() > 1);
    let (own, shared): (Vec<&Part>, Vec<&Part>) = alone.into_iter().partition(|part| part.needs_regions());
    let mut text = by_figure(&shared, &all);
    text.extend(own.into_iter().map(|part| by_figure(&[part], &all)));
    for part in compared {
        let samples = shown(part, &all);
        for figure in figures(&[part], &samples) {
            text += &by_store(part, figure, &filter(&samples, |sample| sample.figure == figure));
        }
    }
    text
}

/// The samples of a part that belong in its tables.
fn shown<'a>(part: &Part, samples: &[&'a Sample]) -> Vec<&'a Sample> {
    let own = filter(samples, |sample| sample.part == part.name);
    let has_warning = |sample: &Sample| {
        let mut alike = own
            .iter()
            .filter(|other| other.row == sample.row && other.figure == sample.figure);
        alike.any(|other| other.is_warning())
    };
    filter(&own, |sample| {
        part.show.contains(&sample.figure) || has_warning(sample)
    })
}

/// The figures that these samples have, in the order in which the parts ask for them.
fn figures(parts: &[&Part], samples: &[&Sample]) -> Vec<Figure> {
    let measured = distinct(samples.iter().map(|sample| sample.figure));
    let asked = parts.iter().flat_map(|part| &part.show);
    let asked = asked.filter(|figure| measured.contains(figure));
    distinct(asked.chain(&measured).copied())
}

fn by_figure(parts: &[&Part], samples: &[&Sample]) -> String {
    let samples: Vec<&Sample> = parts.iter().flat_map(|part| shown(part, samples)).collect();
    let figures = figures(parts, &samples);
    let mut rows = Vec::new();
    for part in parts {
        for (row, samples) in by_row(&filter(&samples, |sample| sample.part == part.name)) {
            let mut cells = vec![part.name.clone(), row, whole(part.accounts as f64)];
            let of_figure = |figure: &Figure| cell(&filter(&samples, |sample| sample.figure == *figure));
            cells.extend(figures.iter().map(of_figure));
            rows.push(cells);
        }
    }
    let titles = figures.iter().map(|figure| figure.title());
    let head = ["part", "what", "accounts"].into_iter().chain(titles);
    markdown(head.map(str::to_owned).collect(), rows)
}

/// The last columns divide the first store by each of the others.
fn by_store(part: &Part, figure: Figure, samples: &[&Sample]) -> String {
    let stores = part
        .stores
        .iter()
        .filter(|store| store.is_holdfast() || !figure.is_only_of_holdfast());
    let stores: Vec<&str> = stores.map(|store| store.name()).collect();
    let divisors = if matches!(figure, Figure::Errors | Figure::CompactionsMissing) {
        &[]
    } else {
        &stores[1..]
    };
    let accounts = whole(part.accounts as f64);
    let mut head = vec![format!("{}, {accounts} accounts: {}", part.name, figure.title())];
    head.extend(stores.iter().map(|store| (*store).to_owned()));
    head.extend(divisors.iter().map(|other| format!("{} ÷ {other}", stores[0])));
    let rows = by_row(samples).into_iter().map(|(row, samples)| {
        let of_store = |store: &str| filter(&samples, |sample| sample.store == store);
        let ratio = |other: &&str| summary(ratios(&of_store(stores[0]), &of_store(other)), number);
        let mut cells = vec![row];
        cells.extend(stores.iter().map(|store| cell(&of_store(store))));
        cells.extend(divisors.iter().map(ratio));
        cells
    });
    markdown(head, rows.collect())
}

/// The ratio of each round. The samples of a round are seconds apart, so a slow minute of the
/// machine affects both sides.
fn ratios(above: &[&Sample], below: &[&Sample]) -> Vec<f64> {
    let of_round =
        |samples: &[&Sample], round| median(&mut values(&filter(samples, |sample| sample.round == round)));
    let rounds: BTreeSet<u32> = above.iter().map(|sample| sample.round).collect();
    let ratio = |round| Some(of_round(above, round)? / of_round(below, round).filter(|value| *value > 0.0)?);
    rounds.into_iter().filter_map(ratio).collect()
}

fn by_row<'a>(samples: &[&'a Sample]) -> Vec<(String, Vec<&'a Sample>)> {
    let rows = distinct(samples.iter().map(|sample| &sample.row));
    let with_samples = |row: &String| (row.clone(), filter(samples, |sample| sample.row == *row));
    rows.into_iter().map(with_samples).collect()
}

fn filter<'a>(samples: &[&'a Sample], keep: impl Fn(&Sample) -> bool) -> Vec<&'a Sample> {
    samples.iter().copied().filter(|sample| keep(sample)).collect()
}

/// Each item once, in the order of their first appearance.
pub(crate) fn distinct<T: PartialEq>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut seen = Vec::new();
    for item in items {
        if !seen.contains(&item) {
            seen.push(item);
        }
    }
    seen
}

fn values(samples: &[&Sample]) -> Vec<f64> {
    samples.iter().map(|sample| sample.value).collect()
}

fn cell(samples: &[&Sample]) -> String {
    let are_counts = samples.iter().all(|sample| {
        matches!(
            sample.figure,
            Figure::Errors
                | Figure::Elections
                | Figure::Operations
                | Figure::Compactions
                | Figure::CompactionsMissing
        )
    });
    summary(values(samples), if are_counts { whole } else { number })
}

fn summary(mut values: Vec<f64>, format: fn(f64) -> String) -> String {
    match (median(&mut values), values.as_slice()) {
        (Some(median), [least, .., most]) if least < most => {
            format!("{} ({} to {})", format(median), format(*least), format(*most))
        }
        (median, _) => median.map(format).unwrap_or_default(),
    }
}

/// Sorts the values. For an even count, the median is the mean of the middle two.
pub(crate) fn median(values: &mut [f64]) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = values.get(values.len() / 2)?;
    Some((values[(values.len() - 1) / 2] + upper) / 2.0)
}

/// A number with about three significant digits, or all digits before the point.
pub(crate) fn number(value: f64) -> String {
    match value {
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        _ => whole(value),
    }
}

/// A whole number with thousands separators.
fn whole(value: f64) -> String {
    let mut text = format!("{value:.0}");
    for place in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(place, ',');
    }
    text
}

/// A table with aligned columns after an empty line, or nothing if it has no rows.
pub(crate) fn markdown(head: Vec<String>, mut rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() {
        return String::new();
    }
    rows.insert(0, head);
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .fold(3, usize::max)
    };
    let widths: Vec<usize> = (0..rows[0].len()).map(width).collect();
    rows.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = "\n".to_owned();
    for row in rows {
        for (cell, width) in row.iter().zip(&widths) {
            text += &format!("| {cell:<width$} ");
        }
        text += "|\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    /// The tables of a part with these stores. A sample is its round, store, row, figure and value.
    fn tables(stores: &str, samples: &[(u32, &'static str, &str, Figure, f64)]) -> String {
        let text = format!(
            "title = ''\n[[part]]\nname = 'p'\nstores = {stores}\nrounds = 2\naccounts = 20000\nseconds = 1\n\
             warm_up_seconds = 1\nshow = ['per_second', 'seconds']\nsteps = []"
        );
        let samples = samples.iter().map(|&(round, store, row, figure, value)| Sample {
            part: "p".to_owned(),
            round,
            store,
            row: row.to_owned(),
            figure,
            value,
        });
        of(
            &Scenario::parse(&text).unwrap().parts,
            &samples.collect::<Vec<_>>(),
        )
    }

    #[test]
    fn stores_are_compared_round_by_round() {
        let samples = [
            (1, "holdfast", "get", Figure::PerSecond, 1000.0),
            (1, "etcd", "get", Figure::PerSecond, 500.0),
            (2, "etcd", "get", Figure::PerSecond, 3000.0),
            (2, "holdfast", "get", Figure::PerSecond, 3000.0),
            (1, "holdfast", "gathered", Figure::PerSecond, 9000.0),
            (1, "holdfast", "get", Figure::P99, 1.0),
        ];
        let expected = "
| p, 20,000 accounts: per second | holdfast               | etcd                 | holdfast ÷ etcd     |
| ------------------------------ | ---------------------- | -------------------- | ------------------- |
| get                            | 2,000 (1,000 to 3,000) | 1,750 (500 to 3,000) | 1.50 (1.00 to 2.00) |
| gathered                       | 9,000                  |                      |                     |
";
        assert_eq!(tables("['holdfast', 'etcd']", &samples), expected);
    }

    #[test]
    fn errors_are_shown_without_being_asked_for() {
        let samples = [
            (1, "holdfast", "export", Figure::Seconds, 6.2),
            (1, "holdfast", "get", Figure::PerSecond, 50.0),
            (1, "holdfast", "get", Figure::GeneratorBusy, 40.0),
            (1, "holdfast", "get", Figure::Errors, 0.0),
            (2, "holdfast", "get", Figure::Errors, 8.0),
        ];
        let expected = "
| part | what   | accounts | per second | seconds | errors     |
| ---- | ------ | -------- | ---------- | ------- | ---------- |
| p    | export | 20,000   |            | 6.20    |            |
| p    | get    | 20,000   | 50.0       |         | 4 (0 to 8) |
";
        assert_eq!(tables("['holdfast']", &samples), expected);
    }

    #[test]
    fn medians_of_odd_and_even_numbers() {
        assert_eq!(median(&mut []), None);
        assert_eq!(median(&mut [5.0]), Some(5.0));
        assert_eq!(median(&mut [9.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&mut [4.0, 1.0, 2.0, 8.0]), Some(3.0));
    }

    #[test]
    fn numbers_are_easy_to_read() {
        let numbers = [1.234, 12.345, 123.456, 999.0, 1_234.0, 123_456.0, 1_234_567.0];
        let expected = ["1.23", "12.3", "123", "999", "1,234", "123,456", "1,234,567"];
        assert_eq!(numbers.map(number), expected);
    }
}
