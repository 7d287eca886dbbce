//! One row of the table, with the numbers of all rounds.

use crate::statistics::Spread;
use crate::table::{mib, millis, thousands};

/// What a number means.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Unit {
    /// How long something took.
    Seconds,
    /// Bytes that were written.
    Size,
    /// Bytes of memory.
    Memory,
    PerSecond,
    /// The 99th percentile of the latency, in microseconds.
    P99,
    /// The same for one kind of operation, if the load has several.
    P99Of(String),
    /// The 99th percentile of the time between a change and its arrival, in milliseconds.
    Delay,
}

/// A number from one round.
#[derive(Debug)]
struct Value {
    unit: Unit,
    round: u32,
    value: f64,
}

#[derive(Debug)]
pub(super) struct Row {
    part: String,
    /// What was measured.
    pub(super) what: String,
    /// Name of the second load of a comparison. Empty if there was only one.
    pub(super) beside: String,
    values: Vec<Value>,
    values_beside: Vec<Value>,
    /// Failed operations of both loads.
    pub(super) errors: u64,
}

impl Row {
    pub(super) fn new(part: &str, what: &str) -> Row {
        Row {
            part: part.to_owned(),
            what: what.to_owned(),
            beside: String::new(),
            values: Vec::new(),
            values_beside: Vec::new(),
            errors: 0,
        }
    }

    pub(super) fn add(&mut self, unit: Unit, round: u32, value: f64) {
        self.values.push(Value { unit, round, value });
    }

    pub(super) fn add_beside(&mut self, unit: Unit, round: u32, value: f64) {
        self.values_beside.push(Value { unit, round, value });
    }

    /// The cells: what was measured, the result, the result of the second load, the ratio of both,
    /// and the option that repeats the measurement.
    pub(super) fn cells(&self) -> Vec<String> {
        let mut units: Vec<&Unit> = Vec::new();
        for value in &self.values {
            if !units.contains(&&value.unit) {
                units.push(&value.unit);
            }
        }
        let each = |cell: &dyn Fn(&Unit) -> Option<String>| {
            let cells: Vec<String> = units.iter().filter_map(|unit| cell(unit)).collect();
            cells.join(", ")
        };
        let result = each(&|unit| {
            let spread = spread(&self.values, unit)?;
            Some(unit.text(spread.median) + &range(spread, |value| unit.number(value)))
        });
        let beside = each(&|unit| Some(unit.text(spread(&self.values_beside, unit)?.median)));
        let ratio = each(&|unit| {
            let ratios = self.ratios(unit)?;
            let number = |value| format!("{value:.2}");
            Some(unit.prefix() + &number(ratios.median) + &range(ratios, number))
        });
        vec![
            self.what.clone(),
            result,
            match beside.is_empty() {
                true => beside,
                false => format!("{}: {beside}", self.beside),
            },
            ratio,
            format!("`--only {}`", self.part),
        ]
    }

    /// The ratio of the two loads' values in each round that has both.
    fn ratios(&self, unit: &Unit) -> Option<Spread> {
        let pairs = of_unit(&self.values, unit).filter_map(|value| {
            let mut beside = of_unit(&self.values_beside, unit);
            let beside = beside.find(|beside| beside.round == value.round)?;
            (beside.value > 0.0).then(|| value.value / beside.value)
        });
        Spread::of(pairs)
    }
}

fn of_unit<'a>(values: &'a [Value], unit: &'a Unit) -> impl Iterator<Item = &'a Value> {
    values.iter().filter(move |value| value.unit == *unit)
}

fn spread(values: &[Value], unit: &Unit) -> Option<Spread> {
    Spread::of(of_unit(values, unit).map(|value| value.value))
}

/// The lowest and the highest value in brackets. Nothing if they look the same.
fn range(spread: Spread, number: impl Fn(f64) -> String) -> String {
    let (least, greatest) = (number(spread.least), number(spread.greatest));
    match least == greatest {
        true => String::new(),
        false => format!(" ({least} to {greatest})"),
    }
}

impl Unit {
    /// The name of the quantity, which precedes the number.
    fn prefix(&self) -> String {
        match self {
            Unit::P99 => "p99 ".to_owned(),
            Unit::P99Of(operation) => format!("p99 of {operation} "),
            Unit::Delay => "p99 of the delay ".to_owned(),
            Unit::Seconds | Unit::Size | Unit::Memory | Unit::PerSecond => String::new(),
        }
    }

    fn number(&self, value: f64) -> String {
        match self {
            Unit::Seconds => format!("{value:.1}"),
            Unit::Size | Unit::Memory => mib(value),
            Unit::PerSecond | Unit::Delay => thousands(value),
            Unit::P99 | Unit::P99Of(_) => millis(value),
        }
    }

    /// The number with its unit.
    fn text(&self, value: f64) -> String {
        let unit = match self {
            Unit::Seconds => " s",
            Unit::Size => " MiB",
            Unit::Memory => " MiB of memory",
            Unit::PerSecond => " per second",
            Unit::P99 | Unit::P99Of(_) | Unit::Delay => " ms",
        };
        self.prefix() + &self.number(value) + unit
    }
}
