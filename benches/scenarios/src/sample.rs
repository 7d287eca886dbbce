//! The one form of all results: a number, and what it is about.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use crate::profile::Profiles;

/// One measured number.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(crate) struct Sample {
    pub(crate) part: String,
    pub(crate) round: u32,
    pub(crate) store: &'static str,
    /// What was done, as the tables name it.
    pub(crate) row: String,
    pub(crate) figure: Figure,
    pub(crate) value: f64,
}

/// What a number means. [`Figure::title`] has the units.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Figure {
    /// The rate of an open loop.
    Due,
    PerSecond,
    /// What a cluster could do if each node had a machine with one core to itself.
    PerCore,
    /// Throughput, divided by that of the load that it is measured against.
    Ratio,
    P50,
    P99,
    P99OfChecks,
    /// Sessions that have ended and still have a row, at the end of a load.
    ExpiredRows,
    Slowest,
    WriteGap,
    /// Operations that failed, or that were due but never started.
    Errors,
    /// By how much the term of Raft has risen.
    Elections,
    GeneratorBusy,
    /// Of all nodes together, like the next three. For a step that is no load, each account counts
    /// as an operation.
    CpuTime,
    BytesWritten,
    /// What the nodes did not find in the page cache.
    BytesRead,
    /// Positioned reads, cached or not. A store that maps its files into memory makes none.
    FileReads,
    /// The files of a full backup that a command has read.
    BackupFiles,
    Switches,
    Seconds,
    /// How many operations the percentiles rest on.
    Operations,
    /// The share of the time in which a node has had the alarm WRITE_STALL.
    Stalled,
    /// The most that one node has had at any moment.
    MemoryPeak,
    /// The mean of the nodes, or the peak of a command, or of any node during a purge.
    Memory,
    /// The mean of the nodes, or what a command has written.
    Disk,
    /// The most that one node has had at any moment.
    DiskPeak,
    DiskPerAccount,
    /// The disk without the next figure.
    Tables,
    /// Logs for recovery and replication.
    Logs,
    TablesPerAccount,
    IdleCpu,
    LeaderBusy,
    /// This includes what the leader uses at rest.
    LeaderCpuTime,
    /// Of the replicas in the load's region.
    ReplicaCpuTime,
    ReplicaToLeader,
    /// What has left the voters' region, like the next two.
    BytesSent,
    Sent,
    SentInBestSecond,
    LogDisk,
    LogEntries,
    /// The fewest that any node has finished during a load.
    Compactions,
    /// How many more the part has asked for.
    CompactionsMissing,
    CallsPerBatch,
    WritesPerEntry,
    ReadShare,
}

impl Figure {
    /// Whether it comes from Holdfast's metrics or files.
    pub(crate) fn is_only_of_holdfast(self) -> bool {
        use Figure::{CallsPerBatch, Compactions, CompactionsMissing, ReadShare, WritesPerEntry};
        matches!(
            self,
            Compactions | CompactionsMissing | CallsPerBatch | WritesPerEntry | ReadShare
        )
    }

    /// The name in tables.
    pub(crate) fn title(self) -> &'static str {
        match self {
            Figure::Due => "due per second",
            Figure::PerSecond => "per second",
            Figure::PerCore => "per second and core of the busiest node",
            Figure::Ratio => "ratio",
            Figure::P50 => "median, ms",
            Figure::P99 => "99th percentile, ms",
            Figure::P99OfChecks => "99th percentile of checks, ms",
            Figure::ExpiredRows => "expired rows",
            Figure::Slowest => "slowest, ms",
            Figure::WriteGap => "longest time without a write, ms",
            Figure::Errors => "errors",
            Figure::Elections => "elections",
            Figure::GeneratorBusy => "load generator busy, %",
            Figure::CpuTime => "CPU time per operation, µs",
            Figure::BytesWritten => "bytes written per operation",
            Figure::BytesRead => "bytes read from the disk per operation",
            Figure::BackupFiles => "files of the backup read",
            Figure::FileReads => "reads of files per operation",
            Figure::Seconds => "seconds",
            Figure::Switches => "context switches per operation",
            Figure::Operations => "operations",
            Figure::Stalled => "WRITE_STALL, % of the time",
            Figure::MemoryPeak => "most memory, MiB",
            Figure::Tables => "tables, MiB",
            Figure::Logs => "logs, MiB",
            Figure::TablesPerAccount => "tables per account, bytes",
            Figure::Memory => "memory, MiB",
            Figure::Disk => "disk, MiB",
            Figure::DiskPeak => "most disk, MiB",
            Figure::DiskPerAccount => "disk per account, bytes",
            Figure::IdleCpu => "CPU time of the idle nodes, % of a core",
            Figure::LeaderBusy => "leader busy, % of a core",
            Figure::LeaderCpuTime => "leader's CPU time per operation, µs",
            Figure::ReplicaCpuTime => "replica's CPU time per operation, µs",
            Figure::ReplicaToLeader => "replica ÷ leader",
            Figure::BytesSent => "bytes to other regions per operation",
            Figure::Sent => "sent to other regions, MiB",
            Figure::SentInBestSecond => "most in one second, MiB",
            Figure::LogDisk => "Raft log, MiB",
            Figure::LogEntries => "entries in the log",
            Figure::Compactions => "compactions of level 0",
            Figure::CompactionsMissing => "TOO SHORT, missing compactions of level 0",
            Figure::CallsPerBatch => "calls per batch",
            Figure::WritesPerEntry => "writes per log entry",
            Figure::ReadShare => "share of the reads, %",
        }
    }
}

impl Sample {
    /// Whether the sample casts doubt on the others. Tables then show it without being asked.
    pub(crate) fn is_warning(&self) -> bool {
        match self.figure {
            Figure::Errors | Figure::CompactionsMissing => self.value > 0.0,
            Figure::GeneratorBusy => self.value > 90.0,
            _ => false,
        }
    }
}

/// Bytes in the unit of [`Figure::Memory`] and [`Figure::Disk`].
pub(crate) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// The samples so far.
pub(crate) struct Samples {
    all: Vec<Sample>,
    file: Option<File>,
    /// `None`: they were not asked for.
    pub(crate) profiles: Option<Profiles>,
}

impl Samples {
    /// If there is a path, each sample is written to it at once.
    pub(crate) fn new(path: Option<&Path>) -> Result<Samples> {
        let create =
            |path: &Path| File::create(path).with_context(|| format!("cannot create {}", path.display()));
        Ok(Samples {
            all: Vec::new(),
            file: path.map(create).transpose()?,
            profiles: None,
        })
    }

    pub(crate) fn add(&mut self, sample: Sample) -> Result<()> {
        if let Some(file) = &mut self.file {
            writeln!(file, "{}", serde_json::to_string(&sample)?).context("cannot write a sample")?;
        }
        self.all.push(sample);
        Ok(())
    }

    /// The newest value of a figure in a row of this part and round.
    pub(crate) fn last(&self, at: (&str, u32), store: &str, row: &str, figure: Figure) -> Option<f64> {
        let wanted = (at, store, row, figure);
        let is_wanted = |one: &&Sample| ((&*one.part, one.round), one.store, &*one.row, one.figure) == wanted;
        self.all.iter().rfind(is_wanted).map(|sample| sample.value)
    }

    pub(crate) fn all(&self) -> &[Sample] {
        &self.all
    }
}
