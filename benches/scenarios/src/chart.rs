//! Draws Holdfast's throughput beside PostgreSQL's, from stored samples.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use plotters::prelude::{
    BLACK, Color, IntoDrawingArea, PathElement, RGBColor, Rectangle, SVGBackend, Text, WHITE,
};
use serde::Deserialize;

use crate::sample::Figure;
use crate::tables::{median, number};

/// The label of each bar, its part and its row. A bar without samples is left out.
const BARS: [[&str; 3]; 8] = [
    ["a day's mix", "short-day", "highest rate"],
    ["logins with expiry", "steady-minutes", "gathered whole login"],
    ["session by key, batched", "lookups", "gathered lookup by key"],
    ["session by key", "lookups", "lookup by key"],
    ["transfer", "transfers", "transfer"],
    ["get", "in-memory", "get, 64 clients"],
    ["create", "in-memory", "create, 64 clients"],
    ["import", "in-memory", "import, 16 clients"],
];
const TITLE: &str = "Operations per second: Holdfast ÷ PostgreSQL with the same duties";
/// In pixels: where the bars begin, the length of the longest, and the height of a line.
const LEFT: i32 = 190;
const LENGTH: f64 = 390.0;
const LINE: i32 = 28;
const AHEAD: RGBColor = RGBColor(43, 108, 176);
const BEHIND: RGBColor = RGBColor(192, 110, 33);

/// Prints a chart as SVG.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench chart")]
pub(crate) struct Chart {
    /// Files that `--samples` has written for the scenarios `day`, `large`, `items` or `peers`.
    #[arg(required = true)]
    files: Vec<PathBuf>,
}

#[derive(Deserialize)]
struct Stored {
    part: String,
    store: String,
    row: String,
    figure: Figure,
    value: f64,
}

impl Chart {
    pub(crate) fn print(&self) -> Result<()> {
        let mut samples = Vec::new();
        for file in &self.files {
            let read = || samples_in(&fs::read_to_string(file)?);
            samples.extend(read().with_context(|| format!("cannot read samples from {}", file.display()))?);
        }
        print!("{}", draw(&ratios(&samples))?);
        Ok(())
    }
}

fn samples_in(text: &str) -> Result<Vec<Stored>> {
    Ok(serde_json::Deserializer::from_str(text)
        .into_iter()
        .collect::<Result<_, _>>()?)
}

fn ratios(samples: &[Stored]) -> Vec<(&'static str, f64)> {
    let ratio = |[label, part, row]: [&'static str; 3]| {
        let rate = |store: &str| {
            let own = samples.iter().filter(|sample| {
                (&*sample.part, &*sample.row, &*sample.store, sample.figure)
                    == (part, row, store, Figure::PerSecond)
            });
            median(&mut own.map(|sample| sample.value).collect::<Vec<_>>())
        };
        Some((
            label,
            rate("holdfast")? / rate("postgres-equivalent").filter(|rate| *rate > 0.0)?,
        ))
    };
    BARS.into_iter().filter_map(ratio).collect()
}

fn draw(bars: &[(&str, f64)]) -> Result<String> {
    ensure!(!bars.is_empty(), "no row of the chart has samples of both stores");
    let longest = bars.iter().map(|(_, ratio)| *ratio).fold(1.0, f64::max);
    let x_of = |ratio: f64| LEFT + (ratio / longest * LENGTH) as i32;
    let bottom = (i32::try_from(bars.len())? + 2) * LINE;
    let mut svg = String::new();
    let area = SVGBackend::with_string(&mut svg, (640, u32::try_from(bottom + LINE)?)).into_drawing_area();
    let text = |text: &str, at| Text::new(text.to_owned(), at, ("sans-serif", 16));
    area.fill(&WHITE)?;
    area.draw(&text(TITLE, (12, 16)))?;
    for (line, (label, ratio)) in (2..).zip(bars) {
        let (y, colour) = (line * LINE, if *ratio < 1.0 { BEHIND } else { AHEAD });
        area.draw(&text(label, (12, y + 4)))?;
        area.draw(&Rectangle::new(
            [(LEFT, y), (x_of(*ratio), y + 18)],
            colour.filled(),
        ))?;
        area.draw(&text(&number(*ratio), (x_of(ratio.max(1.0)) + 6, y + 4)))?;
    }
    area.draw(&PathElement::new(
        [(x_of(1.0), 2 * LINE - 8), (x_of(1.0), bottom)],
        BLACK,
    ))?;
    area.draw(&text("as many", (x_of(1.0) - 26, bottom + 6)))?;
    area.present()?;
    drop(area);
    Ok(svg)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_chart_shows_the_published_samples() {
        let bars = ratios(&samples_in(include_str!("../../results.jsonl")).unwrap());
        assert_eq!(bars.len(), BARS.len());
        assert_eq!(
            draw(&bars).unwrap(),
            include_str!("../../../docs/pictures/performance.svg")
        );
    }
}
