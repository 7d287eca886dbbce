//! Controls a process under Callgrind, and reads its dumps.
//!
//! A dump has the instructions of all threads, and how often each function was called. All other
//! counts are numbers of calls, so the server needs no code for them, and any release can be
//! counted.

use std::fs;
use std::ops::{Add, Div};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};

/// What is counted besides instructions, and the functions whose calls count. A name that ends with
/// `*` is a prefix.
const CALLS: [(&str, &[&str]); 4] = [
    (
        "allocations",
        &[
            "malloc",
            "calloc",
            "realloc",
            "mallocx",
            "rallocx",
            "posix_memalign",
            "aligned_alloc",
        ],
    ),
    ("engine reads", &["rocksdb_get_pinned*", "rocksdb_iter_seek*"]),
    (
        "rows written",
        &["rocksdb_writebatch_put*", "rocksdb_writebatch_delete*"],
    ),
    // Work for a blocking thread, `block_in_place` included, and for the thread that syncs.
    (
        "hand-overs",
        &[
            "tokio::runtime::blocking::pool::Spawner::spawn_task",
            "rocksdb_flush_wal",
        ],
    ),
];

/// One number for each of [`Counts::names`].
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) struct Counts(pub(crate) [f64; 1 + CALLS.len()]);

impl Counts {
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        ["instructions"].into_iter().chain(CALLS.map(|(name, _)| name))
    }

    fn instructions(&self) -> f64 {
        self.0[0]
    }

    fn rows_written(&self) -> f64 {
        self.0[3]
    }

    /// The lower of each count.
    pub(crate) fn min(self, other: Counts) -> Counts {
        Counts(std::array::from_fn(|at| self.0[at].min(other.0[at])))
    }
}

/// What one node has done in one window.
pub(crate) struct Dump {
    text: String,
    counts: Counts,
}

impl Dump {
    fn parse(text: String) -> Result<Self> {
        let (mut counts, mut column, mut total) = (Counts::default(), None, None);
        for line in text.lines() {
            if let Some(function) = line.strip_prefix("cfn=") {
                column = CALLS.iter().position(|(_, names)| is_among(function, names));
            } else if let Some(calls) = line.strip_prefix("calls=")
                && let Some(column) = column
            {
                counts.0[1 + column] += first_number(calls)?;
            } else if let Some(totals) = line.strip_prefix("totals: ") {
                total = Some(first_number(totals)?);
            }
        }
        counts.0[0] = total.context("the dump ends before its total")?;
        Ok(Dump { text, counts })
    }
}

fn is_among(function: &str, names: &[&str]) -> bool {
    names.iter().any(|name| match name.strip_suffix('*') {
        Some(prefix) => function.starts_with(prefix),
        None => function == *name,
    })
}

fn first_number(text: &str) -> Result<f64> {
    let number = text.split(' ').next().and_then(|number| number.parse().ok());
    number.with_context(|| format!("the dump has `{text}` in place of a number"))
}

impl Add for Counts {
    type Output = Counts;

    fn add(self, other: Counts) -> Counts {
        Counts(std::array::from_fn(|at| self.0[at] + other.0[at]))
    }
}

impl Div<usize> for Counts {
    type Output = Counts;

    fn div(self, units: usize) -> Counts {
        Counts(self.0.map(|count| count / units as f64))
    }
}

/// The counts of some nodes, each with its cheapest dump.
pub(crate) struct Profile(Vec<(Counts, String)>);

impl Profile {
    /// The counts for each of `units` calls or entries in a window. A window has a dump of each
    /// node, and that of a write begins with the leader's.
    ///
    /// Each count is the lowest of all windows, because periodic work only adds to it. A window is
    /// left out if the node has written fewer rows in it than in its median window: it had not
    /// applied the write yet.
    pub(crate) fn of(windows: &[Vec<Dump>], units: usize) -> Result<Self> {
        let first_node_rows = windows.iter().map(|window| window[0].counts.rows_written());
        let rows_min = first_node_rows.fold(f64::INFINITY, f64::min);
        let of_node = |node: usize| {
            let mut dumps: Vec<&Dump> = windows.iter().map(|window| &window[node]).collect();
            dumps.sort_by_key(|dump| dump.counts.rows_written() as u64);
            let usual_rows = dumps[(dumps.len() - 1) / 2].counts.rows_written();
            // A single window is so long that a late write does not matter.
            ensure!(
                windows.len() == 1 || usual_rows >= rows_min,
                "a follower keeps lagging; run this on an idle machine"
            );
            dumps.retain(|dump| dump.counts.rows_written() >= usual_rows);
            dumps.sort_by_key(|dump| dump.counts.instructions() as u64);
            let least = dumps
                .iter()
                .map(|dump| dump.counts)
                .fold(dumps[0].counts, Counts::min);
            Ok((least / units, dumps[0].text.clone()))
        };
        let nodes = 0..windows.first().map_or(0, Vec::len);
        nodes.map(of_node).collect::<Result<_>>().map(Profile)
    }

    pub(crate) fn per_node(self) -> impl Iterator<Item = Profile> {
        self.0.into_iter().map(|node| Profile(vec![node]))
    }

    /// The sum of all nodes.
    pub(crate) fn counts(&self) -> Counts {
        self.0
            .iter()
            .fold(Counts::default(), |sum, (counts, _)| sum + *counts)
    }

    /// Writes a file for each node. The first is the leader's, if that was counted.
    pub(crate) fn keep(&self, directory: &Path, label: &str) -> Result<()> {
        fs::create_dir_all(directory)?;
        let name = label.replace(", ", ".").replace(' ', "-");
        for (at, (_, dump)) in self.0.iter().enumerate() {
            fs::write(directory.join(format!("{name}.{at}")), dump)?;
        }
        Ok(())
    }
}

/// A process that runs under Callgrind.
pub(crate) struct Callgrind {
    pub(crate) pid: u32,
    /// An empty directory for its dumps.
    pub(crate) directory: PathBuf,
}

impl Callgrind {
    /// The same command under Callgrind, which does not count until it is [told](Self::tell) to.
    pub(crate) fn wrap(command: &Command, directory: &Path) -> Command {
        let mut wrapped = Command::new("valgrind");
        wrapped
            .args([
                "--quiet",
                "--tool=callgrind",
                "--instr-atstart=no",
                "--fair-sched=yes",
            ])
            .args(["--compress-strings=no", "--compress-pos=no", "--separate-recs=1"])
            .arg(format!("--callgrind-out-file={}/dump", directory.display()))
            .arg(command.get_program())
            .args(command.get_args())
            // jemalloc trims a thread's cache at most every 10 ms. That is work by the clock, of
            // which a slow node would do far more for each call. Its background thread would spin
            // under the slow clock.
            .env(
                "MALLOC_CONF",
                "tcache_gc_incr_bytes:1073741824,background_thread:false,dirty_decay_ms:-1",
            );
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => wrapped.env(name, value),
                None => wrapped.env_remove(name),
            };
        }
        wrapped
    }

    /// Sends a monitor command, such as `zero`, to all at once, and waits until it is done.
    pub(crate) fn tell(all: &[&Callgrind], command: &str) -> Result<()> {
        let start = |one: &&Callgrind| {
            let mut vgdb = Command::new("vgdb");
            // By default, it waits 100 ms for a process that sleeps.
            vgdb.arg("--max-invoke-ms=10");
            vgdb.arg(format!("--pid={}", one.pid)).args(command.split(' '));
            vgdb.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()
        };
        for vgdb in all.iter().map(start).collect::<Vec<_>>() {
            let output = vgdb.and_then(Child::wait_with_output);
            let output = output.context("cannot run vgdb, which is a part of Valgrind")?;
            let said = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "`vgdb {command}` failed: {said}");
        }
        Ok(())
    }

    /// What each has counted since the last `zero`.
    pub(crate) fn dump(all: &[&Callgrind]) -> Result<Vec<Dump>> {
        Self::tell(all, "dump")?;
        all.iter().map(|one| Dump::parse(one.take_dump()?)).collect()
    }

    fn take_dump(&self) -> Result<String> {
        for file in fs::read_dir(&self.directory)? {
            // The file without a number is written at the exit.
            let path = file?.path();
            if path.extension().is_some() {
                let dump = fs::read_to_string(&path)?;
                fs::remove_file(path)?;
                return Ok(dump);
            }
        }
        anyhow::bail!("Callgrind wrote no dump to {}", self.directory.display())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_from_all_callers_add_up() {
        let text = "events: Ir\nfn=read\n0 40\ncfn=malloc\ncalls=3 0\n0 90\n\
                    cfn=rocksdb_get_pinned_cf\ncalls=2 0\n0 500\n\
                    fn=write\ncfn=malloc_usable_size\ncalls=9 0\n0 9\ncfn=realloc\ncalls=1 0\n0 70\n\
                    fn=malloc\n0 760\ntotals: 800\n";
        let dump = || Dump::parse(text.into()).unwrap();
        let profile = Profile::of(&[vec![dump(), dump()]], 4).unwrap();
        assert_eq!(profile.counts(), Counts([400.0, 2.0, 1.0, 0.0, 0.0]));
    }

    #[test]
    fn periodic_work_and_a_late_follower_do_not_count() {
        let dump = |(total, rows): (u32, u32)| {
            let text = format!("cfn=rocksdb_writebatch_put_cf\ncalls={rows} 0\n0 1\ntotals: {total}\n");
            Dump::parse(text).unwrap()
        };
        let window = |follower| vec![dump((200, 6)), dump(follower)];
        let windows = [(95, 6), (40, 1), (150, 11), (90, 6), (700, 6)].map(window);
        let follower = Profile::of(&windows, 1).unwrap().per_node().last().unwrap();
        assert_eq!(follower.counts(), Counts([90.0, 0.0, 0.0, 6.0, 0.0]));
        assert!(Profile::of(&[(50, 5), (40, 0), (40, 0)].map(window), 1).is_err());
    }

    #[test]
    fn a_dump_that_was_cut_short_is_refused() {
        assert!(Dump::parse("events: Ir\nfn=read\n0 40\n".into()).is_err());
    }
}
