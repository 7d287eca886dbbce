//! The margins by which Holdfast must be ahead of other stores. `--check` enforces them.
//!
//! A margin compares one quantity at one point, which is a workload with a certain number of
//! clients. Throughput and latency are compared within each round, and the median of these ratios
//! counts. Some margins compare Holdfast with a fixed limit instead of another store.
//!
//! The result is held, missed or not measured: a quick run leaves out points, and `--only` leaves
//! out stores.

use std::fmt;

use holdfast_bench::{Distribution, Measurement, Workload};
use serde::Serialize;

use crate::report::{Point, Results};
use crate::statistics::Spread;
use crate::table::thousands;

const HOLDFAST: &str = "holdfast";
const ETCD: &str = "etcd";
const BARE: &str = "postgres-bare";
const EQUIVALENT: &str = "postgres-equivalent";
const ECHO: &str = "echo";

/// The number of accounts at which memory and disk are compared.
const MILLION: u64 = 1_000_000;

/// The quantity compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Quantity {
    /// Operations per second. More is better.
    Throughput,
    /// 99th percentile latency in milliseconds. Less is better.
    P99,
    /// The longest time without a write after the leader was killed, in milliseconds. Less is
    /// better.
    Silence,
    /// Memory of one node at rest, after filling and reads, in bytes. Less is better.
    Memory,
    /// Disk space of one node at rest, after filling and reads, in bytes. Less is better.
    Disk,
    /// Bytes written to one node's disk per byte of account data. Less is better.
    Written,
}

/// One margin.
struct Margin {
    quantity: Quantity,
    workload: Workload,
    distribution: Distribution,
    clients: usize,
    /// The lowest allowed throughput, and the highest allowed value of all other quantities. With a
    /// peer, this is a multiple of the peer's value.
    limit: f64,
    peer: Option<&'static str>,
    /// The peer's workload, which may differ.
    peer_workload: Workload,
}

/// A margin without a peer.
const fn fixed(quantity: Quantity, workload: Workload, clients: usize, limit: f64) -> Margin {
    Margin {
        quantity,
        workload,
        distribution: Distribution::Uniform,
        clients,
        limit,
        peer: None,
        peer_workload: workload,
    }
}

const fn margin(
    quantity: Quantity,
    workload: Workload,
    clients: usize,
    factor: f64,
    peer: &'static str,
) -> Margin {
    Margin {
        peer: Some(peer),
        ..fixed(quantity, workload, clients, factor)
    }
}

const fn against(margin: Margin, peer_workload: Workload) -> Margin {
    Margin {
        peer_workload,
        ..margin
    }
}

/// The same margin for a load that requests a few accounts most of the time.
const fn hot(margin: Margin) -> Margin {
    Margin {
        distribution: Distribution::Zipf,
        ..margin
    }
}

/// All margins. Silence, memory and disk are not results of a workload, so their entries name
/// `Create`, which writes the data. Reads are compared with the echo server's `Create`, where the
/// whole record travels in both directions. The limits for hot accounts refer to
/// `Overwrite`, because each successful `Update` needs the answer to the one before, so its
/// throughput shows how long the load waits, not whether changes of one account queue in the store.
const MARGINS: [Margin; 33] = {
    use Quantity::{Disk, Memory, P99, Silence, Throughput, Written};
    use Workload::{Create, GatheredGet, Get, Import, Lookup, Mix, Overwrite, Update};
    [
        margin(Throughput, Create, 64, 1.2, EQUIVALENT),
        margin(Throughput, Create, 64, 3.0, ETCD),
        margin(Throughput, Create, 256, 3.0, ETCD),
        margin(Throughput, Update, 64, 1.25, EQUIVALENT),
        margin(Throughput, Update, 64, 1.7, ETCD),
        hot(fixed(Throughput, Overwrite, 64, 10_000.0)),
        margin(Throughput, Import, 16, 1.0, EQUIVALENT),
        against(margin(Throughput, Get, 64, 0.6, ECHO), Create),
        margin(Throughput, Get, 64, 2.5, ETCD),
        against(margin(Throughput, Lookup, 64, 0.6, ECHO), Create),
        margin(Throughput, Lookup, 64, 4.0, ETCD),
        against(margin(Throughput, GatheredGet, 256, 1.2, EQUIVALENT), Get),
        against(margin(Throughput, GatheredGet, 256, 1.2, BARE), Get),
        margin(Throughput, Mix, 64, 3.0, ETCD),
        margin(P99, Create, 64, 1.0, EQUIVALENT),
        margin(P99, Create, 64, 1.0, BARE),
        margin(P99, Create, 256, 1.0, EQUIVALENT),
        margin(P99, Create, 256, 1.0, BARE),
        margin(P99, Update, 64, 1.0, EQUIVALENT),
        margin(P99, Update, 64, 1.0, BARE),
        hot(fixed(P99, Overwrite, 64, 50.0)),
        margin(P99, Get, 64, 0.5, ETCD),
        margin(P99, Lookup, 64, 0.5, ETCD),
        against(margin(P99, GatheredGet, 256, 0.5, ETCD), Get),
        margin(P99, Mix, 64, 0.5, ETCD),
        margin(Throughput, Create, 1, 0.9, EQUIVALENT),
        margin(Throughput, Get, 1, 1.0, ETCD),
        margin(Silence, Create, 16, 1.0, ETCD),
        margin(Memory, Create, 64, 0.25, ETCD),
        margin(Disk, Create, 64, 0.6, ETCD),
        margin(Disk, Create, 64, 1.0, EQUIVALENT),
        margin(Disk, Create, 64, 1.0, BARE),
        fixed(Written, Create, 64, 10.0),
    ]
};

/// The result for one margin.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Judgement {
    /// Description of what is compared.
    pub(crate) what: String,
    /// The required ratio or value.
    pub(crate) wanted: String,
    /// The ratio of Holdfast's value to the peer's, or Holdfast's value if there is no peer. `None`
    /// if a value was not measured.
    pub(crate) measured: Option<f64>,
    /// The lowest and the highest result of a round, if several were compared.
    pub(crate) spread: Option<(f64, f64)>,
    /// Whether the margin is held.
    pub(crate) verdict: Verdict,
}

impl Judgement {
    /// The measured ratio or value, for tables. Empty if there is none.
    pub(crate) fn shown(&self) -> String {
        self.measured.map_or_else(String::new, shown)
    }

    /// The spread, for tables. Empty if there is none.
    pub(crate) fn shown_spread(&self) -> String {
        let range = |(least, greatest)| format!("{} - {}", shown(least), shown(greatest));
        self.spread.map_or_else(String::new, range)
    }
}

fn shown(value: f64) -> String {
    if value < 100.0 {
        format!("{value:.2}")
    } else {
        thousands(value)
    }
}

/// Whether a margin is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    /// Holdfast is far enough ahead.
    Held,
    /// Holdfast is not far enough ahead.
    Missed,
    /// A value was not measured.
    NotMeasured,
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Verdict::Held => "held",
            Verdict::Missed => "MISSED",
            Verdict::NotMeasured => "not measured",
        })
    }
}

/// Evaluates all margins for each number of accounts that was measured.
pub(crate) fn judge(results: &Results) -> Vec<Judgement> {
    let mut levels = results.levels();
    if levels.is_empty() {
        levels.push(0);
    }
    let mut judgements = Vec::new();
    for margin in &MARGINS {
        let of_a_million = matches!(margin.quantity, Quantity::Memory | Quantity::Disk);
        let at: Vec<u64> = match margin.quantity {
            _ if of_a_million => vec![MILLION],
            // The result does not depend on the number of accounts.
            Quantity::Silence => vec![levels[0]],
            _ => levels.clone(),
        };
        let judged: Vec<Judgement> = at
            .iter()
            .map(|accounts| margin.judge(results, *accounts))
            .collect();
        let measured = |judgement: &&Judgement| judgement.verdict != Verdict::NotMeasured;
        if judged.iter().any(|judgement| measured(&judgement)) {
            judgements.extend(judged.iter().filter(measured).cloned());
        } else {
            judgements.extend(judged.into_iter().take(1));
        }
    }
    judgements
}

impl Margin {
    fn judge(&self, results: &Results, accounts: u64) -> Judgement {
        let compared = self.compare(results, accounts);
        let measured = compared.map(|compared| compared.median);
        let verdict = match measured {
            None => Verdict::NotMeasured,
            Some(measured) if self.holds(measured) => Verdict::Held,
            Some(_) => Verdict::Missed,
        };
        Judgement {
            what: self.what(accounts),
            wanted: self.wanted(),
            measured,
            spread: compared
                .filter(|compared| compared.count > 1)
                .map(|compared| (compared.least, compared.greatest)),
            verdict,
        }
    }

    /// Holdfast's values, each divided by the peer's value of the same round if there is a peer.
    fn compare(&self, results: &Results, accounts: u64) -> Option<Spread> {
        let ours = self.values(results, HOLDFAST, self.workload, accounts)?;
        let Some(peer) = self.peer else {
            return Spread::of(ours);
        };
        let theirs = self.values(results, peer, self.peer_workload, accounts)?;
        let pairs = ours.into_iter().zip(theirs).filter(|(_, theirs)| *theirs > 0.0);
        Spread::of(pairs.map(|(ours, theirs)| ours / theirs))
    }

    fn holds(&self, measured: f64) -> bool {
        match self.quantity {
            Quantity::Throughput => measured >= self.limit,
            _ => measured <= self.limit,
        }
    }

    /// The values of the rounds, or one median for the quantities that are not measured in pairs.
    fn values(&self, results: &Results, store: &str, workload: Workload, accounts: u64) -> Option<Vec<f64>> {
        let load = results.load(store, &self.point(workload, accounts));
        let each = |value: fn(&Measurement) -> f64| Some(load?.rounds.iter().map(value).collect());
        match self.quantity {
            Quantity::Throughput => each(|round| round.throughput),
            Quantity::P99 => each(|round| round.all.p99_us as f64 / 1_000.0),
            Quantity::Silence => Some(vec![results.outage(store)?.median]),
            Quantity::Memory => Some(vec![results.rest(store, accounts)?.memory_bytes.median]),
            Quantity::Disk => Some(vec![results.rest(store, accounts)?.disk_bytes.median]),
            Quantity::Written => {
                let written = load?.written_per_byte?.median;
                // It is 0 if the kernel's counters could not be read.
                (written > 0.0).then(|| vec![written])
            }
        }
    }

    fn point(&self, workload: Workload, accounts: u64) -> Point {
        Point::closed(workload, self.clients, accounts).with_keys(self.distribution)
    }

    fn what(&self, accounts: u64) -> String {
        let load = || self.point(self.workload, accounts).to_string();
        let accounts = thousands(accounts as f64);
        match self.quantity {
            Quantity::Throughput => load(),
            Quantity::P99 => format!("p99 of {}", load()),
            Quantity::Silence => "longest time without a write after kill -9 of the leader".to_owned(),
            Quantity::Memory => format!("memory of a node, {accounts} accounts"),
            Quantity::Disk => format!("disk of a node, {accounts} accounts"),
            Quantity::Written => format!("bytes written per byte of payload, {}", load()),
        }
    }

    fn wanted(&self) -> String {
        let bound = match self.quantity {
            Quantity::Throughput => "at least",
            _ => "at most",
        };
        let limit = self.limit;
        match self.peer {
            Some(peer) if self.peer_workload == self.workload => format!("{bound} {limit} x {peer}"),
            Some(peer) => format!("{bound} {limit} x {peer}'s {}", self.peer_workload.name()),
            None => {
                let unit = match self.quantity {
                    Quantity::Throughput => " per second",
                    Quantity::P99 | Quantity::Silence => " ms",
                    Quantity::Memory | Quantity::Disk => " bytes",
                    Quantity::Written => "",
                };
                format!("{bound} {}{unit}", thousands(limit))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outcome::Outcome;
    use crate::testing::{load, outage, rest};

    fn verdict(results: &Results, what: &str, wanted: &str) -> Verdict {
        let judged = judge(results);
        let found = judged
            .iter()
            .find(|judgement| judgement.what.starts_with(what) && judgement.wanted == wanted);
        found
            .map(|judgement| judgement.verdict)
            .expect("the table has this margin")
    }

    #[test]
    fn more_is_better_for_throughput_and_less_for_all_else() {
        let results = Results::of([
            load("holdfast", Workload::Create, 64, 3_000.0, 10_000),
            load("etcd", Workload::Create, 64, 1_000.0, 50_000),
            load("postgres-bare", Workload::Create, 64, 2_800.0, 9_999),
            load("postgres-equivalent", Workload::Create, 64, 2_501.0, 10_000),
        ]);
        let create = "create, 64 clients";
        assert_eq!(verdict(&results, create, "at least 3 x etcd"), Verdict::Held);
        assert_eq!(
            verdict(&results, create, "at least 1.2 x postgres-equivalent"),
            Verdict::Missed
        );
        let p99 = "p99 of create, 64 clients";
        assert_eq!(
            verdict(&results, p99, "at most 1 x postgres-equivalent"),
            Verdict::Held
        );
        assert_eq!(
            verdict(&results, p99, "at most 1 x postgres-bare"),
            Verdict::Missed
        );
    }

    #[test]
    fn margins_without_results_are_neither_held_nor_missed() {
        let results = Results::of([load("holdfast", Workload::Get, 64, 3_000.0, 10)]);
        assert!(
            judge(&results)
                .iter()
                .all(|judgement| judgement.verdict == Verdict::NotMeasured)
        );
        assert_eq!(judge(&results).len(), MARGINS.len(), "each margin is listed once");
    }

    #[test]
    fn stores_are_compared_within_each_round() {
        let create = |store, throughput| load(store, Workload::Create, 64, throughput, 10);
        // The machine slows down during the second round, after Holdfast's turn. The ratio of the
        // medians would be 4.
        let results = Results::of([
            create("holdfast", 400.0),
            create("etcd", 200.0),
            create("holdfast", 400.0),
            create("etcd", 100.0),
            create("holdfast", 190.0),
            create("etcd", 100.0),
        ]);
        let judged = judge(&results);
        let margin = judged.iter().find(|one| one.wanted == "at least 3 x etcd");
        let margin = margin.expect("the table has this margin");
        assert_eq!((margin.measured, margin.verdict), (Some(2.0), Verdict::Missed));
        assert_eq!(margin.shown_spread(), "1.90 - 4.00");
    }

    #[test]
    fn gathered_reads_are_compared_with_normal_reads() {
        let results = Results::of([
            load("holdfast", Workload::GatheredGet, 256, 119.0, 10),
            load("postgres-bare", Workload::Get, 256, 100.0, 10),
        ]);
        assert_eq!(
            verdict(
                &results,
                "gathered-get, 256",
                "at least 1.2 x postgres-bare's get"
            ),
            Verdict::Missed
        );
    }

    #[test]
    fn overwrites_of_hot_accounts_have_fixed_limits() {
        let overwrites = |distribution, throughput, p99_us| {
            let mut outcome = load("holdfast", Workload::Overwrite, 64, throughput, p99_us);
            if let Outcome::Load(load) = &mut outcome {
                load.measurement.distribution = distribution;
            }
            outcome
        };
        let results = Results::of([
            overwrites(Distribution::Zipf, 9_999.0, 50_000),
            overwrites(Distribution::Uniform, 20_000.0, 60_000),
        ]);
        let hot = "overwrite, 64 clients, Zipf, 20,000 accounts";
        assert_eq!(
            verdict(&results, hot, "at least 10,000 per second"),
            Verdict::Missed
        );
        let p99 = format!("p99 of {hot}");
        assert_eq!(verdict(&results, &p99, "at most 50 ms"), Verdict::Held);
        let judged = judge(&results);
        let shown = |what: &str| judged.iter().find(|one| one.what == what).map(Judgement::shown);
        assert_eq!(shown(hot).as_deref(), Some("9,999"));
        assert_eq!(shown(&p99).as_deref(), Some("50.00"));
    }

    #[test]
    fn bytes_written_for_created_accounts_have_a_fixed_limit() {
        // Three nodes wrote 6,144 bytes for two records of 1,024 bytes.
        let results = Results::of([load("holdfast", Workload::Create, 64, 1.0, 10)]);
        let written = "bytes written per byte of payload, create, 64 clients, 20,000 accounts";
        assert_eq!(verdict(&results, written, "at most 10"), Verdict::Held);
    }

    #[test]
    fn memory_disk_and_outages_are_compared() {
        let results = Results::of([
            rest("holdfast", 1_000_000, 690, 600),
            rest("etcd", 1_000_000, 2_800, 900),
            rest("postgres-bare", 1_000_000, 500, 600),
            outage("holdfast", 1_500),
            outage("holdfast", 9_000),
            outage("holdfast", 1_400),
            outage("etcd", 1_600),
        ]);
        let million = "1,000,000 accounts";
        let memory = format!("memory of a node, {million}");
        let disk = format!("disk of a node, {million}");
        assert_eq!(verdict(&results, &memory, "at most 0.25 x etcd"), Verdict::Held);
        assert_eq!(verdict(&results, &disk, "at most 0.6 x etcd"), Verdict::Missed);
        assert_eq!(
            verdict(&results, &disk, "at most 1 x postgres-bare"),
            Verdict::Held
        );
        let silence = "longest time without a write";
        assert_eq!(verdict(&results, silence, "at most 1 x etcd"), Verdict::Held);
    }
}
