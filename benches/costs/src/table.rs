//! The counts of a run: printed, stored as CSV, and compared with the stored ones.

use anyhow::{Context, Result};

use crate::callgrind::Counts;

/// A count may grow by this factor.
const GROWTH_MAX: f64 = 1.05;
/// Growth by no more than this is chance, such as two entries that a follower applies together.
const GROWTH_MIN: f64 = 0.5;

/// The cases that read files. A node starts reader threads by the latency that it measures, so
/// their hand-overs are not judged.
const READING_FILES: [&str; 3] = ["cold check", "login", "expiry"];

/// The counts for each label, in the order of the cases.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Table(Vec<(String, Counts)>);

impl Table {
    /// Adds a row. If it was counted before, the lower counts stay.
    pub(crate) fn add(&mut self, label: String, counts: Counts) {
        match self.0.iter_mut().find(|(other, _)| *other == label) {
            Some((_, known)) => *known = known.min(counts),
            None => self.0.push((label, counts)),
        }
    }

    fn get(&self, label: &str) -> Option<&Counts> {
        let row = self.0.iter().find(|(other, _)| other == label);
        row.map(|(_, counts)| counts)
    }

    /// Each label has one comma, and so fills two columns.
    pub(crate) fn to_csv(&self) -> String {
        let mut text = format!("case,form,{}\n", Counts::names().collect::<Vec<_>>().join(","));
        for (label, counts) in &self.0 {
            text += &format!(
                "{},{}\n",
                label.replace(", ", ","),
                counts.0.map(number).join(",")
            );
        }
        text
    }

    pub(crate) fn from_csv(text: &str) -> Result<Self> {
        let row = |line: &str| {
            let mut cells = line.split(',');
            let label = format!("{}, {}", cells.next()?, cells.next()?);
            let counts: Option<Vec<f64>> = cells.map(|cell| cell.parse().ok()).collect();
            Some((label, Counts(counts?.try_into().ok()?)))
        };
        let rows = text.lines().skip(1);
        let rows = rows.map(|line| row(line).with_context(|| format!("`{line}` is no row of counts")));
        rows.collect::<Result<_>>().map(Table)
    }

    /// A table in Markdown. Each count has its ratio to the stored one, if there is one.
    pub(crate) fn beside(&self, stored: &Table) -> String {
        let line = |label: &str, cells: Vec<String>| {
            let cells: String = cells.iter().map(|cell| format!(" {cell:>16} |")).collect();
            format!("| {label:<38} |{cells}\n")
        };
        let mut text = line(
            "for each call, or entry",
            Counts::names().map(str::to_owned).collect(),
        );
        text += &line("---", Counts::names().map(|_| "--:".to_owned()).collect());
        for (label, counts) in &self.0 {
            let before = stored.get(label).copied().unwrap_or_default();
            let cell = |(now, before): (f64, f64)| match before < GROWTH_MIN {
                true => number(now),
                false => format!("{} ({:.2})", number(now), now / before),
            };
            text += &line(label, counts.0.into_iter().zip(before.0).map(cell).collect());
        }
        text
    }

    /// Describes the counts that have grown too much, or are not stored. Each text begins with
    /// its label.
    pub(crate) fn grown_since(&self, stored: &Table) -> Vec<String> {
        let mut grown = Vec::new();
        for (label, counts) in &self.0 {
            let Some(before) = stored.get(label) else {
                grown.push(format!("{label}: no counts are stored"));
                continue;
            };
            let reads_files = READING_FILES.iter().any(|case| label.starts_with(case));
            for ((name, now), before) in Counts::names().zip(counts.0).zip(before.0) {
                let is_judged = !(reads_files && name == "hand-overs");
                if is_judged && now > before * GROWTH_MAX && now > before + GROWTH_MIN {
                    grown.push(format!(
                        "{label}: {name} from {} to {}",
                        number(before),
                        number(now)
                    ));
                }
            }
        }
        grown
    }
}

fn number(count: f64) -> String {
    format!("{count:.*}", if count < 100.0 { 2 } else { 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(label: &str, counts: [f64; 5]) -> Table {
        Table(vec![(label.to_owned(), Counts(counts))])
    }

    #[test]
    fn stored_counts_come_back() {
        let counts = table("get, alone", [1_000.0, 20.5, 0.0, 0.0, 0.25]);
        assert_eq!(Table::from_csv(&counts.to_csv()).unwrap(), counts);
        assert!(Table::from_csv("header\nget,alone,1,2\n").is_err());
    }

    #[test]
    fn a_row_that_is_counted_again_keeps_its_lower_counts() {
        let mut counts = table("get, alone", [1_000.0, 20.0, 0.0, 0.0, 0.0]);
        counts.add("get, alone".to_owned(), Counts([900.0, 21.0, 0.0, 0.0, 0.0]));
        assert_eq!(counts, table("get, alone", [900.0, 20.0, 0.0, 0.0, 0.0]));
    }

    #[test]
    fn growth_by_more_than_five_percent_is_named() {
        let stored = table("get, batch of 32", [1_000.0, 20.0, 0.0, 0.0, 2.0]);
        let same = table("get, batch of 32", [1_049.0, 10.0, 0.1, 0.0, 2.0]);
        assert_eq!(same.grown_since(&stored), [""; 0]);
        let grown = table("get, batch of 32", [1_051.0, 20.0, 1.0, 0.0, 2.0]);
        let expected = [
            "get, batch of 32: instructions from 1000 to 1051",
            "get, batch of 32: engine reads from 0.00 to 1.00",
        ];
        assert_eq!(grown.grown_since(&stored), expected);
        assert_eq!(table("new, alone", [1.0; 5]).grown_since(&stored).len(), 1);
    }
}
