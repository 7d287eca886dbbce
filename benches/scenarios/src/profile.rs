//! Where the CPU time of Holdfast's nodes goes in each row: `--profile`.
//!
//! `perf` samples the stacks of all threads ([`recording`]). A sample belongs to the innermost
//! function of its stack that [`STAGES`] knows. So the kernel, the allocator and the standard
//! library count for the stage that has called them. It also belongs to a kind of [`work`], such
//! as logins.

mod recording;
mod work;

use std::collections::BTreeMap;

pub(crate) use self::recording::{Recording, require_perf};
use crate::sample::{Figure, Sample};
use crate::tables::{markdown, median, number};

/// The only store whose functions are known.
pub(crate) const STORE: &str = "holdfast";
/// Each stage, and the beginnings of the names of its functions.
const STAGES: &[(&str, &[&str])] = &[
    (
        "HTTP/2, gRPC and TLS",
        &[
            "h2::",
            "hyper",
            "tonic",
            "axum",
            "rustls",
            "holdfast_rpc",
            "holdfast_node_base::transport",
        ],
    ),
    ("handlers", &["holdfast_node"]),
    ("messages", &["holdfast_wire", "holdfast_api"]),
    ("account rules", &["holdfast_accounts"]),
    (
        "rows",
        &["holdfast_storage::schema", "holdfast_consensus::apply::hot_rows"],
    ),
    ("sealing", &["holdfast_keys"]),
    ("sequencer", &["holdfast_node_shard::write"]),
    ("read barrier", &["holdfast_consensus::reads"]),
    ("Raft", &["openraft", "holdfast_consensus"]),
    ("apply", &["holdfast_machine", "holdfast_consensus::apply"]),
    ("RocksDB", &["rocksdb", "holdfast_storage_rocksdb"]),
    ("scheduler", &["tokio::runtime"]),
];
/// The stage of a stack without any of those functions.
const OTHER: &str = "other";
/// What `perf` has no name for.
const UNKNOWN: &str = "[unknown]";
/// Parts of the names of the C functions that allocate or copy memory.
const MEMORY: &[&str] = &["alloc", "_rjem_", "tcache_", "memcpy", "memmove", "memset"];
/// The number of functions that are listed by name.
const FUNCTIONS: usize = 12;

/// One sample of `perf`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Stack {
    thread: String,
    /// The innermost first.
    functions: Vec<String>,
    is_in_kernel: bool,
}

/// The stage of a function. The name of a generic one also has those of other stages, but later.
fn stage_of(function: &str) -> Option<&'static str> {
    let all = STAGES
        .iter()
        .flat_map(|(stage, names)| names.iter().map(move |name| (*stage, name)));
    let found = all.filter_map(|(stage, name)| Some((function.find(name)?, usize::MAX - name.len(), stage)));
    found.min().map(|(.., stage)| stage)
}

/// Numbers of samples.
#[derive(Debug, Clone, Copy, Default)]
struct Count {
    all: u64,
    kernel: u64,
    memory: u64,
}

/// The samples of one row, from all its rounds.
#[derive(Debug, Default)]
struct Profile {
    work: BTreeMap<String, Count>,
    stages: BTreeMap<String, Count>,
    threads: BTreeMap<String, Count>,
    functions: BTreeMap<String, Count>,
}

impl Profile {
    fn add(&mut self, stack: &Stack) {
        let innermost = stack.functions.first().map_or(UNKNOWN, String::as_str);
        let stage = stack.functions.iter().find_map(|function| stage_of(function));
        // The threads of a pool differ in their numbers.
        let thread = stack
            .thread
            .trim_end_matches(|sign: char| sign.is_ascii_digit() || " -:".contains(sign));
        let thread = if thread.is_empty() { UNKNOWN } else { thread };
        let is_memory = !stack.is_in_kernel
            && !innermost.contains("::")
            && MEMORY.iter().any(|name| innermost.contains(name));
        for (counts, name) in [
            (&mut self.work, work::kind_of(stack)),
            (&mut self.stages, stage.unwrap_or(OTHER)),
            (&mut self.threads, thread),
            (&mut self.functions, innermost),
        ] {
            let count = counts.entry(name.to_owned()).or_default();
            count.all += 1;
            count.kernel += u64::from(stack.is_in_kernel);
            count.memory += u64::from(is_memory);
        }
    }

    /// `cpu_us`: the CPU time of an operation, if the row has measured it.
    fn tables(&self, title: &str, cpu_us: Option<f64>) -> String {
        let total: u64 = self.stages.values().map(|count| count.all).sum();
        let share = |count: u64| count as f64 / total as f64;
        let percent = |count| format!("{:.1}", 100.0 * share(count));
        let table = |kind: &str, counts: &BTreeMap<String, Count>, rows_max| {
            let mut sorted = Vec::from_iter(counts);
            sorted.sort_by_key(|(_, count)| std::cmp::Reverse(count.all));
            let rows = sorted.into_iter().take(rows_max).map(|(name, count)| {
                let name: String = name.chars().take(100).collect();
                let cpu_us = cpu_us
                    .map(|all| number(all * share(count.all)))
                    .unwrap_or_default();
                let shares = [count.all, count.kernel, count.memory].map(percent);
                [format!("`{name}`"), cpu_us].into_iter().chain(shares).collect()
            });
            let head = [
                kind,
                "µs per operation",
                "%",
                "% in the kernel",
                "% allocating and copying",
            ];
            markdown(head.map(str::to_owned).into(), rows.collect())
        };
        [
            format!("\nProfile of {title}, from {total} samples:\n"),
            table("work", &self.work, usize::MAX),
            table("stage", &self.stages, usize::MAX),
            table("thread", &self.threads, usize::MAX),
            table("busiest functions", &self.functions, FUNCTIONS),
        ]
        .concat()
    }
}

/// The profiles so far, each with its part and its row.
#[derive(Debug, Default)]
pub(crate) struct Profiles(Vec<((String, String), Profile)>);

impl Profiles {
    /// Ends a recording, and adds its samples to those of a row.
    pub(crate) fn add(&mut self, part: &str, row: &str, recording: Recording) -> anyhow::Result<()> {
        let key = (part.to_owned(), row.to_owned());
        let at = self
            .0
            .iter()
            .position(|(known, _)| *known == key)
            .unwrap_or_else(|| {
                self.0.push((key, Profile::default()));
                self.0.len() - 1
            });
        recording.finish(|stack| self.0[at].1.add(stack))
    }

    /// The tables of all rows. `samples` has their CPU time.
    pub(crate) fn tables(&self, samples: &[Sample]) -> String {
        let of_row = |((part, row), profile): &((String, String), Profile)| {
            let is_own = |one: &&Sample| {
                (one.store, one.figure, &one.part, &one.row) == (STORE, Figure::CpuTime, part, row)
            };
            let mut cpu_us = Vec::from_iter(samples.iter().filter(is_own).map(|one| one.value));
            profile.tables(&format!("{part}, {row}"), median(&mut cpu_us))
        };
        self.0.iter().map(of_row).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_counts_for_the_innermost_stage_of_its_stack() {
        let script = "\
tokio-rt-worker
\t    55d0c0a1 sdallocx
\t    55d0c0b2 core::ptr::drop_in_place<holdfast_accounts::Draft<holdfast_storage::schema::RowView>>
\t    55d0c0c3 holdfast_node_shard::write::evaluator::Evaluator::run

read 12
\tffffffff81000010 copy_user_generic
\t    7f000010 pread64
\t    55d0c0d4 rocksdb::PosixRandomAccessFile::Read

read 3
\t    55d0c0e5 holdfast_node_shard::write::sequencer::run
\t    55d0c0f6 tokio::runtime::task::raw::poll

read 3
";
        let mut profile = Profile::default();
        recording::parse(script.as_bytes(), |stack| profile.add(stack)).unwrap();
        let tables = profile.tables("a row", Some(40.0));
        let rows: Vec<String> = tables.lines().map(|line| line.replace(' ', "")).collect();
        for row in [
            "|`accountrules`|10.0|25.0|0.0|25.0|",
            "|`RocksDB`|10.0|25.0|25.0|0.0|",
            "|`sequencer`|10.0|25.0|0.0|0.0|",
            "|`other`|10.0|25.0|0.0|0.0|",
            "|`read`|30.0|75.0|25.0|0.0|",
            "|`sdallocx`|10.0|25.0|0.0|25.0|",
        ] {
            assert!(rows.iter().any(|one| one == row), "{row}: {tables}");
        }
    }
}
