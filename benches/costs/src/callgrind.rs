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

    fn of_dump(dump: &str) -> Result<Self> {
        let (mut counts, mut column) = (Counts::default(), None);
        for line in dump.lines() {
            if let Some(function) = line.strip_prefix("cfn=") {
                column = CALLS.iter().position(|(_, names)| is_among(function, names));
            } else if let (Some(calls), Some(column)) = (line.strip_prefix("calls="), column) {
                counts.0[1 + column] += first_number(calls)?;
            } else if let Some(totals) = line.strip_prefix("totals: ") {
                counts.0[0] = first_number(totals)?;
            }
        }
        ensure!(counts.instructions() > 0.0, "the dump has no instructions");
        Ok(counts)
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

/// The counts of some nodes, each with the dump that they are from.
pub(crate) struct Profile(Vec<(Counts, String)>);

impl Profile {
    /// The counts for each of `units` calls or entries.
    pub(crate) fn of(dumps: Vec<String>, units: usize) -> Result<Self> {
        let counted = |dump: String| Ok((Counts::of_dump(&dump)? / units, dump));
        dumps.into_iter().map(counted).collect::<Result<_>>().map(Profile)
    }

    /// The sum of all nodes.
    pub(crate) fn counts(&self) -> Counts {
        self.0
            .iter()
            .fold(Counts::default(), |sum, (counts, _)| sum + *counts)
    }

    /// The window of each node with the fewest instructions, among those with its usual number of
    /// written rows. The others have an entry too many, or ended before the node had applied all.
    pub(crate) fn cheapest(windows: &[Profile]) -> Self {
        let of_node = |node: usize| {
            let mut all: Vec<_> = windows.iter().map(|window| &window.0[node]).collect();
            all.sort_by(|a, b| a.0.rows_written().total_cmp(&b.0.rows_written()));
            let usual = all.get(all.len() / 2)?.0.rows_written();
            all.retain(|one| one.0.rows_written().total_cmp(&usual).is_eq());
            all.sort_by(|a, b| a.0.instructions().total_cmp(&b.0.instructions()));
            all.first().copied().cloned()
        };
        let nodes = windows.first().map_or(0, |window| window.0.len());
        Profile((0..nodes).filter_map(of_node).collect())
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
            .args(["--compress-strings=no", "--dump-line=no", "--separate-recs=1"])
            .arg(format!("--callgrind-out-file={}/dump", directory.display()))
            .arg(command.get_program())
            .args(command.get_args());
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
    pub(crate) fn dump(all: &[&Callgrind]) -> Result<Vec<String>> {
        Self::tell(all, "dump")?;
        all.iter().map(|one| one.take_dump()).collect()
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
        let dump = "events: Ir\nfn=read\n0 40\ncfn=malloc\ncalls=3 0\n0 90\n\
                    cfn=rocksdb_get_pinned_cf\ncalls=2 0\n0 500\n\
                    fn=write\ncfn=malloc_usable_size\ncalls=9 0\n0 9\ncfn=realloc\ncalls=1 0\n0 70\n\
                    totals: 800\n";
        let profile = Profile::of(vec![dump.into(), dump.into()], 4).unwrap();
        assert_eq!(profile.counts(), Counts([400.0, 2.0, 1.0, 0.0, 0.0]));
    }

    #[test]
    fn a_window_that_has_missed_a_row_does_not_count() {
        let window = |(instructions, rows)| {
            Profile(vec![(Counts([instructions, 0.0, 0.0, rows, 0.0]), String::new())])
        };
        let windows = [(50.0, 5.0), (95.0, 6.0), (90.0, 6.0), (99.0, 6.0), (120.0, 7.0)].map(window);
        assert_eq!(
            Profile::cheapest(&windows).counts(),
            Counts([90.0, 0.0, 0.0, 6.0, 0.0])
        );
    }

    #[test]
    fn a_dump_that_was_cut_short_is_refused() {
        assert!(Profile::of(vec!["events: Ir\nfn=read\n0 40\n".into()], 1).is_err());
    }
}
