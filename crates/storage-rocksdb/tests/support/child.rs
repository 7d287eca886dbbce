//! Starts, kills and checks child processes that run the [load](super::load).
//!
//! A child runs with `faulty_libc.c` preloaded. That library kills the child, or fails one of its
//! calls, at a chosen place. It also records what each sync made durable, so the parent can check
//! what a power failure at that moment would have left: [`TestedStore::lose_power`].
//!
//! Many failures depend on microseconds and may not happen again with the same seed. So a failed
//! test prints what was done to the store and what RocksDB logged about each copy, and keeps all
//! files (see the `Drop` of [`TestedStore`]).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use holdfast_types::SplitMix64;

use super::load::{self, Model};
use super::{copy, files, memory_directory, open, wal};

/// The library to preload, compiled for this run with the compiler that also links Rust programs.
pub(crate) struct FaultyLibc {
    root: tempfile::TempDir,
}

impl FaultyLibc {
    /// Compiles the library.
    pub(crate) fn build() -> Self {
        let root = tempfile::tempdir().unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/faulty_libc.c");
        let status = Command::new("gcc")
            .args(["-std=c23", "-shared", "-fPIC", "-O1", "-o"])
            .args([&root.path().join("faulty_libc.so"), &source])
            .arg("-ldl")
            .status();
        assert!(status.unwrap().success(), "{} does not compile", source.display());
        Self { root }
    }

    fn library(&self) -> PathBuf {
        self.root.path().join("faulty_libc.so")
    }
}

/// What a child has reported.
#[derive(Debug, Default, Clone)]
pub(crate) struct ChildReport {
    /// How many batches the child found; `None` until the store is open.
    pub(crate) found: Option<u64>,
    pub(crate) written: u64,
    pub(crate) synced: u64,
    ingesting: u64,
    ingested: u64,
    /// How many batches each checkpoint must contain at least.
    checkpointing: BTreeMap<String, u64>,
    checkpointed: BTreeSet<String>,
    /// Operations in progress when the child ended.
    pub(crate) doing: BTreeSet<String>,
    pub(crate) failed: Vec<String>,
    pub(crate) refused: BTreeSet<String>,
    pub(crate) lies: Vec<String>,
}

impl ChildReport {
    fn parse_line(&mut self, line: &str) {
        let (what, rest) = line.split_once(' ').unwrap_or((line, ""));
        let number = || rest.parse::<u64>().unwrap();
        match what {
            "begin" => drop(self.doing.insert(rest.to_owned())),
            "end" => drop(self.doing.remove(rest)),
            "found" => {
                self.found = Some(number());
                self.written = number();
                self.synced = number();
            }
            "written" => self.written = number(),
            "synced" => self.synced = self.synced.max(number()),
            "ingesting" => self.ingesting = number(),
            "ingested" => self.ingested = number(),
            "checkpointing" => {
                let (name, n) = rest.split_once(' ').unwrap();
                self.checkpointing.insert(name.to_owned(), n.parse().unwrap());
            }
            "checkpointed" => drop(self.checkpointed.insert(rest.to_owned())),
            "failed" => self.failed.push(rest.to_owned()),
            "refused" => drop(self.refused.insert(rest.to_owned())),
            "LIED" => self.lies.push(rest.to_owned()),
            // Ignore the lines that the test harness prints.
            _ => {}
        }
    }
}

/// A store, and what the parent knows about it.
pub(crate) struct TestedStore {
    root: tempfile::TempDir,
    /// Batches that every later copy of the store (*image*) must contain.
    safe: Model,
    /// Minimum and maximum of the batches written. They must be there unless the power fails.
    written: (u64, u64),
    /// The lowest and the highest generation that may have been ingested last (see [`load`]).
    generation: (u64, u64),
    /// What was done to the store, for the analysis of a failed test.
    story: RefCell<Vec<String>>,
}

impl Drop for TestedStore {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_history();
        }
    }
}

impl TestedStore {
    /// A new, empty directory on disk.
    pub(crate) fn on_disk() -> Self {
        Self::new(tempfile::tempdir().unwrap())
    }

    /// A new, empty directory in memory. It is quicker, and after a kill it contains the same as a
    /// directory on disk.
    pub(crate) fn in_memory() -> Self {
        Self::new(memory_directory())
    }

    fn new(root: tempfile::TempDir) -> Self {
        fs::create_dir(root.path().join("store")).unwrap();
        Self {
            root,
            safe: Model::default(),
            written: (0, 0),
            generation: (0, 0),
            story: RefCell::default(),
        }
    }

    /// Records a line to be printed if the test fails.
    pub(crate) fn note(&self, what: impl Into<String>) {
        self.story.borrow_mut().push(what.into());
    }

    /// Prints what was done to the store, and keeps its directory and the copy that failed the
    /// check, in their present state.
    fn print_history(&self) {
        eprintln!("the store that failed:");
        for line in self.story.borrow().iter() {
            eprintln!("  {line}");
        }
        for (log, _) in files(self.root.path()) {
            if log.file_name().is_some_and(|name| name == "LOG") {
                eprintln!("  {}:", log.strip_prefix(self.root.path()).unwrap().display());
                let text = fs::read_to_string(&log).unwrap_or_default();
                let telling = ["db_impl_open.cc", "ecovered from manifest", "ERROR"];
                for line in text
                    .lines()
                    .filter(|line| telling.iter().any(|word| line.contains(word)))
                {
                    eprintln!("    {line}");
                }
            }
        }
        let name = self.root.path().file_name().unwrap_or_default().display();
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("failed{name}"));
        copy(self.root.path(), &kept);
        eprintln!("  kept in {}", kept.display());
    }

    fn directory(&self) -> PathBuf {
        self.root.path().join("store")
    }

    fn trace(&self) -> PathBuf {
        self.root.path().join("trace")
    }

    /// The file in which the library records the calls that faults hit, one per line.
    fn fault_hits_file(&self) -> PathBuf {
        self.root.path().join("hits")
    }

    /// Starts a child, with or without a fault (see `faulty_libc.c`).
    pub(crate) fn start(&self, libc: &FaultyLibc, fault: Option<&str>) -> Child {
        self.spawn(self.command(libc, fault))
    }

    /// The command that starts a child, with or without a fault.
    pub(crate) fn command(&self, libc: &FaultyLibc, fault: Option<&str>) -> Command {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .env("LD_PRELOAD", libc.library())
            .env("HOLDFAST_FAULT_TRACE", self.trace())
            .env("HOLDFAST_FAULT_HIT", self.fault_hits_file());
        self.note(format!(
            "a child starts, with the fault {}",
            fault.unwrap_or("none")
        ));
        if let Some(fault) = fault {
            command.env("HOLDFAST_FAULT", fault);
        }
        command
    }

    /// Starts a child with `command`, to which this adds the arguments that select the test
    /// `load::child`.
    pub(crate) fn spawn(&self, command: Command) -> Child {
        self.spawn_test("child", command)
    }

    /// Like [`TestedStore::spawn`], with another test in `load`.
    pub(crate) fn spawn_test(&self, test: &str, mut command: Command) -> Child {
        command
            .args(["--exact", &format!("support::load::{test}"), "--nocapture"])
            .env(load::DIRECTORY, self.directory())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        command.spawn().unwrap()
    }

    /// Waits for a child to end, and reads what it reported.
    pub(crate) fn wait(&mut self, child: Child) -> (ExitStatus, ChildReport) {
        self.wait_with_callback(child, |_, _| {})
    }

    /// Like [`TestedStore::wait`], and calls `then` after each line.
    pub(crate) fn wait_with_callback(
        &mut self,
        mut child: Child,
        mut then: impl FnMut(&mut Child, &ChildReport),
    ) -> (ExitStatus, ChildReport) {
        let mut reported = ChildReport::default();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        for line in lines {
            reported.parse_line(&line.unwrap());
            then(&mut child, &reported);
        }
        let status = child.wait().unwrap();
        let hits = fs::read_to_string(self.fault_hits_file()).unwrap_or_default();
        self.note(format!(
            "its end: {status}; the fault hit {:?}; {reported:?}",
            hits.lines().last().unwrap_or("nothing")
        ));
        if let Some(found) = reported.found {
            let (low, high) = self.written;
            assert!(
                (low..=high).contains(&found),
                "the child found {found} of {:?}",
                self.written
            );
            // The operation in progress may have been completed. The outcome of a refused write is
            // unknown too.
            self.written = (reported.written, reported.written + 1);
            if reported.synced > self.durable_batches() {
                self.safe.advance(reported.synced);
            }
        }
        self.generation.0 = self.generation.0.max(reported.ingested);
        self.generation.1 = self.generation.1.max(reported.ingesting);
        (status, reported)
    }

    /// The number of batches that every image must contain.
    pub(crate) fn durable_batches(&self) -> u64 {
        self.safe.batches()
    }

    /// Checks what the child's death left without a power failure: everything written must be
    /// there.
    pub(crate) fn check(&self) {
        let image = self.copy_directory("as it was left");
        self.check_copy(&image, self.written);
        let _ = fs::remove_dir_all(image);
    }

    /// Checks what a power failure at the child's death would have left. In each file that RocksDB
    /// appends to, unsynced data may be missing or garbage; synced data must be there. File names
    /// are assumed to be durable. So are file lengths, unless the child ran with
    /// `HOLDFAST_FAULT_UNCUT`.
    pub(crate) fn lose_power(&self, seed: u64) {
        if !load::store_path(&self.directory()).exists() {
            // The child was killed before it created the first directory.
            return;
        }
        let mut random = SplitMix64::new(seed);
        self.note(format!("a power failure, seed {seed}"));
        let image = self.copy_directory("after a power failure");
        let (by_path, by_inode) = self.durable_lengths();
        for (path, len) in files(&load::store_path(&self.directory())) {
            let relative = path.strip_prefix(self.directory()).unwrap();
            let name = path.file_name().unwrap().to_str().unwrap();
            let durable = if name.ends_with(".log") {
                // A recycled log changes its name and keeps old bytes, so the synced position under
                // this name counts.
                by_path.get(&path).copied().unwrap_or(0)
            } else if name.ends_with(".sst") || name.ends_with(".blob") || name.starts_with("MANIFEST-") {
                let inode = fs::metadata(&path).unwrap().ino();
                by_inode.get(&inode).copied().unwrap_or(0)
            } else {
                continue;
            };
            if durable < len {
                let at = durable + random.below(len - durable + 1);
                // Logs overwrite older contents, so anything may be there. Other files only grow.
                let damage = match name.ends_with(".log") {
                    true => wal::Damage::random(&mut random),
                    false => wal::Damage::Cut,
                };
                self.note(format!(
                    "  {}: {damage:?} at {at}, durable to {durable}",
                    relative.display()
                ));
                let target = image.join(relative);
                let mut bytes = fs::read(&target).unwrap();
                damage.apply(&mut bytes, at as usize);
                fs::write(target, bytes).unwrap();
            }
        }
        self.check_copy(&image, (self.durable_batches(), self.written.1));
        let _ = fs::remove_dir_all(image);
    }

    /// Up to where each file was durable. Logs are found by path. Other files are found by inode,
    /// because they keep their contents when they are renamed.
    fn durable_lengths(&self) -> (BTreeMap<PathBuf, u64>, BTreeMap<u64, u64>) {
        let (mut by_path, mut by_inode) = (BTreeMap::new(), BTreeMap::new());
        for line in fs::read_to_string(self.trace()).unwrap_or_default().lines() {
            let mut words = line.splitn(4, ' ');
            let mut number = || words.next().unwrap().parse::<u64>().unwrap();
            let (inode, position, size) = (number(), number(), number());
            // Erasure compaction syncs logs through descriptors of its own, whose position is 0.
            let durable = by_path.entry(PathBuf::from(words.next().unwrap())).or_default();
            *durable = position.max(*durable);
            by_inode.insert(inode, size);
        }
        (by_path, by_inode)
    }

    /// A copy of the directory, so that the next child finds what this one left.
    fn copy_directory(&self, what: &str) -> PathBuf {
        let image = self.root.path().join(what);
        if load::store_path(&self.directory()).exists() {
            copy(&load::store_path(&self.directory()), &load::store_path(&image));
        }
        image
    }

    fn check_copy(&self, image: &Path, batches: (u64, u64)) {
        let what = image.file_name().unwrap().display();
        let engine = open(&load::store_path(image)).unwrap_or_else(|error| panic!("{what}: {error}"));
        let n = load::batches(&engine, &self.safe);
        assert!(
            (batches.0..=batches.1).contains(&n),
            "{what}: {n} batches of {batches:?}"
        );
        for g in load::generations(&engine) {
            let (low, high) = self.generation;
            assert!(
                (low..=high).contains(&g),
                "{what}: generation {g} of {low} to {high}"
            );
        }
    }

    /// Checks the checkpoints that this child created. One that returned must open. One that opens
    /// must contain everything written before it began.
    pub(crate) fn check_checkpoints(&self, reported: &ChildReport) {
        let copies = load::checkpoints_path(&self.directory());
        for entry in fs::read_dir(&copies).into_iter().flatten() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            let returned = reported.checkpointed.contains(name);
            if !returned && fs::read_dir(&path).unwrap().next().is_none() {
                // The checkpoint had created only its empty directory.
                continue;
            }
            match open(&path) {
                Ok(engine) => {
                    let n = load::batches(&engine, &Model::default());
                    let possible = reported.checkpointing[name]..=self.written.1;
                    assert!(
                        possible.contains(&n),
                        "checkpoint {name} has {n}, not {possible:?}"
                    );
                }
                Err(error) => assert!(!returned, "checkpoint {name} returned: {error}"),
            }
        }
        let _ = fs::remove_dir_all(copies);
    }
}

/// Whether the child ended by SIGKILL.
pub(crate) fn was_killed(status: ExitStatus) -> bool {
    status.signal() == Some(9)
}
