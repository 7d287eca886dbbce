//! Compiles RocksDB once per machine, in less than half the usual CPU time.
//!
//! The `librocksdb-sys` crate compiles each of RocksDB's 340 source files separately, and spends
//! most of the time reading the same headers again. It repeats that for every profile and target
//! directory. This module compiles sixty files as one. The library is stored in the user's
//! cache directory and shared by all clones and target directories. `.cargo/rocksdb.toml` tells
//! cargo where it is. git ignores that file, and `.cargo/config.toml` includes it. Without the
//! file, the crate compiles RocksDB itself.

use std::collections::hash_map::DefaultHasher;
use std::ffi::OsString;
use std::fs::{self, File};
use std::hash::{Hash, Hasher};
use std::io::{IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::arch::{AMD64, Arch};
use crate::{Failure, workspace};

/// Number of source files that are compiled as one. More files would need more memory, and leave
/// cores without work.
const FILES_AT_ONCE: usize = 60;

/// The memory that a compiler needs for so many files.
const MEMORY_KIB: usize = 1_600_000;

/// The flags that the crate's build script uses on Linux.
const FLAGS: &[&str] = &[
    "-O3",
    "-fPIC",
    "-ffunction-sections",
    "-fdata-sections",
    "-std=c++20",
    "-w",
    "-include",
    "cstdint",
];
const DEFINITIONS: &[&str] = &[
    "-DNDEBUG=1",
    "-DLZ4=1",
    "-DZSTD=1",
    "-DHAVE_ALIGNED_NEW",
    "-DHAVE_UINT128_EXTENSION",
    "-DOS_LINUX",
    "-DROCKSDB_PLATFORM_POSIX",
    "-DROCKSDB_LIB_IO_POSIX",
    "-DROCKSDB_SCHED_GETCPU_PRESENT",
    "-DROCKSDB_AUXV_GETAUXVAL_PRESENT",
    "-DROCKSDB_FALLOCATE_PRESENT",
    "-DROCKSDB_RANGESYNC_PRESENT",
];

/// Flags that the build script lacks. With the first, GCC may inline functions although it compiles
/// position-independent code. The others remove per-thread counters that Holdfast never reads.
const TUNING: &[&str] = &[
    "-fno-semantic-interposition",
    "-DNPERF_CONTEXT",
    "-DNIOSTATS_CONTEXT",
];

/// Directories of RocksDB that are not compiled, because its C interface needs nothing from them.
/// If a new release needs one, linking fails with an undefined symbol.
const UNUSED: &[&str] = &[
    "table/adaptive/",
    "test_util/",
    "tools/",
    "utilities/agg_merge/",
    "utilities/blob_db/",
    "utilities/cassandra/",
    "utilities/convenience/",
    "utilities/leveldb_options/",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/sorted_run_builder/",
];

/// Makes sure that cargo finds a compiled RocksDB, and compiles it if necessary.
///
/// Does nothing on systems other than x86-64 Linux, or if `ROCKSDB_LIB_DIR` names the user's own
/// library.
pub(crate) fn ensure() -> Result<(), Failure> {
    let usual = cfg!(all(target_os = "linux", target_arch = "x86_64"));
    if !usual || is_named_by_user() {
        return Ok(());
    }
    write_cargo_config(&library(AMD64)?)
}

/// The directory with the library for an architecture. It is compiled if necessary.
pub(crate) fn library(arch: Arch) -> Result<PathBuf, Failure> {
    let sources = Sources::find(arch)?;
    let directory = libraries()?.join(sources.key()?);
    if !directory.join("librocksdb.a").exists() {
        sources.compile(&directory)?;
    }
    add_static_cpp_library(arch, &directory)?;
    Ok(directory)
}

/// Puts the compiler's static libstdc++ beside RocksDB, where the linker looks first. A program
/// that used the shared one would not start on a system with an older GCC, such as Debian 12.
fn add_static_cpp_library(arch: Arch, directory: &Path) -> Result<(), Failure> {
    const NAME: &str = "libstdc++.a";
    let link = directory.join(NAME);
    if link.exists() {
        return Ok(());
    }
    let mut compiler = Command::new(arch.tool("c++"));
    let found = workspace::output_of("c++", compiler.arg(format!("-print-file-name={NAME}")).output())?;
    // A compiler without that library prints only its name. Then the shared one is linked.
    match Path::new(found.trim()) {
        path if path.is_absolute() => run(Command::new("ln").arg("-sf").arg(path).arg(link)),
        _ => Ok(()),
    }
}

/// Whether the user has set `ROCKSDB_LIB_DIR`. Cargo also sets it for xtask, from the file that an
/// earlier run has written. That library may be of another release of RocksDB, or have other flags.
pub(crate) fn is_named_by_user() -> bool {
    let is_ours = |named: &OsString| libraries().is_ok_and(|ours| Path::new(named).starts_with(ours));
    std::env::var_os("ROCKSDB_LIB_DIR").is_some_and(|named| !is_ours(&named))
}

/// The directory of all libraries that were compiled on this machine.
fn libraries() -> Result<PathBuf, Failure> {
    Ok(workspace::cache()?.join("rocksdb"))
}

/// Writes the file that `.cargo/config.toml` includes, unless it is up to date.
fn write_cargo_config(directory: &Path) -> Result<(), Failure> {
    let path = workspace::root().join(".cargo/rocksdb.toml");
    let text = format!(
        "# Written by cargo xtask: RocksDB, compiled for this machine. Delete this file to let cargo compile it.\n\
         [env]\nROCKSDB_LIB_DIR = {:?}\nROCKSDB_STATIC = \"1\"\n",
        directory.display().to_string()
    );
    if fs::read_to_string(&path).is_ok_and(|found| found == text) {
        return Ok(());
    }
    fs::write(&path, text).map_err(|why| format!("cannot write {}: {why}", path.display()))
}

/// The directories with the sources of RocksDB, and of the compression libraries whose headers it
/// needs.
struct Sources {
    /// What they are compiled for.
    arch: Arch,
    rocksdb: PathBuf,
    lz4: PathBuf,
    zstd: PathBuf,
}

impl Sources {
    fn find(arch: Arch) -> Result<Self, Failure> {
        let directories = workspace::package_directories()?;
        let package = |name: &str| {
            directories
                .iter()
                .find(|directory| {
                    let found = directory.file_name().unwrap_or_default().to_string_lossy();
                    found.strip_prefix(name).is_some_and(|rest| rest.starts_with('-'))
                })
                .cloned()
                .ok_or_else(|| format!("`cargo metadata` does not list the package {name}"))
        };
        Ok(Sources {
            arch,
            rocksdb: package("librocksdb-sys")?,
            lz4: package("lz4-sys")?.join("liblz4/lib"),
            zstd: package("zstd-sys")?.join("zstd/lib"),
        })
    }

    fn flags(&self) -> Vec<&str> {
        [FLAGS, self.arch.crc_flags, DEFINITIONS, TUNING].concat()
    }

    /// The name of the output directory. It is different for each compiler, set of flags, and
    /// release of RocksDB or of a compression library.
    fn key(&self) -> Result<String, Failure> {
        let compiler = Command::new(self.arch.tool("c++"))
            .arg("--version")
            .output()
            .map_err(|why| format!("cannot run c++: {why}"))?;
        let mut hasher = DefaultHasher::new();
        (
            compiler.stdout,
            self.flags(),
            FILES_AT_ONCE,
            &self.lz4,
            &self.zstd,
        )
            .hash(&mut hasher);
        let release = self.rocksdb.file_name().unwrap_or_default().to_string_lossy();
        Ok(format!("{release}-{:016x}", hasher.finish()))
    }

    /// The sets of source files that are compiled as one. Files of the same directory are next to
    /// each other, because they include the same headers.
    fn sets(&self) -> Result<Vec<Vec<String>>, Failure> {
        let list = self.rocksdb.join("rocksdb_lib_sources.txt");
        let text =
            fs::read_to_string(&list).map_err(|why| format!("cannot read {}: {why}", list.display()))?;
        // `util/build_version.cc` is left out, because the crate has a generated `build_version.cc`
        // instead.
        let files = text.lines().map(str::trim).filter(|file| !file.is_empty());
        let mut files: Vec<&str> = files.filter(|file| *file != "util/build_version.cc").collect();
        files.sort_by_key(|file| file.rsplit_once('/').map(|(directory, _)| directory));
        // Unused files are left out last, because leaving them out earlier would put other files
        // together, which may not compile as one.
        let is_used = |file: &&&str| !UNUSED.iter().any(|unused| file.starts_with(unused));
        let mut sets: Vec<Vec<String>> = files
            .chunks(FILES_AT_ONCE)
            .map(|set| {
                set.iter()
                    .filter(is_used)
                    .map(|file| format!("rocksdb/{file}"))
                    .collect()
            })
            .filter(|set: &Vec<String>| !set.is_empty())
            .collect();
        sets.push(vec!["build_version.cc".to_owned()]);
        Ok(sets)
    }

    fn compile(&self, directory: &Path) -> Result<(), Failure> {
        // Compiled parts stay in the directory `….part` until the library is complete, so that an
        // interrupted build can continue.
        let mut work = directory.as_os_str().to_owned();
        work.push(".part");
        let work = PathBuf::from(work);
        fs::create_dir_all(&work).map_err(|why| format!("cannot create {}: {why}", work.display()))?;
        let lock = File::create(work.join("lock"))
            .map_err(|why| format!("cannot lock {}: {why}", work.display()))?;
        if lock.try_lock().is_err() {
            println!("Waiting for another clone that is compiling RocksDB.");
            lock.lock()
                .map_err(|why| format!("cannot lock {}: {why}", work.display()))?;
            if directory.join("librocksdb.a").exists() {
                return Ok(());
            }
        }
        let sets = self.sets()?;
        let progress = Progress::new(sets.iter().map(Vec::len).sum());
        let next = AtomicUsize::new(0);
        let objects = Mutex::new(Vec::new());
        let failure = Mutex::new(None);
        std::thread::scope(|scope| {
            for _ in 0..compilers() {
                scope.spawn(|| {
                    while let Some(set) = sets.get(next.fetch_add(1, Ordering::Relaxed)) {
                        let compiled = self.compile_set(set, &work, &progress);
                        match (compiled, objects.lock(), failure.lock()) {
                            (Ok(new), Ok(mut objects), _) => objects.extend(new),
                            (Err(why), _, Ok(mut failure)) => *failure = Some(why),
                            _ => {}
                        }
                    }
                });
            }
        });
        progress.end();
        if let Some(why) = failure.into_inner().unwrap_or_default() {
            return Err(why);
        }
        let library = work.join("librocksdb.a");
        let objects = objects.into_inner().unwrap_or_default();
        run(Command::new(self.arch.tool("ar"))
            .arg("crs")
            .arg(&library)
            .args(objects))?;
        fs::create_dir_all(directory)
            .and_then(|()| fs::rename(&library, directory.join("librocksdb.a")))
            .and_then(|()| fs::remove_dir_all(&work))
            .map_err(|why| format!("cannot move {} into place: {why}", library.display()))
    }

    /// Compiles a set of files as one. That fails if two of them define the same private name. Then
    /// each half is compiled separately.
    fn compile_set(&self, set: &[String], work: &Path, progress: &Progress) -> Result<Vec<PathBuf>, Failure> {
        let name = set[0].replace('/', "-");
        let source = work.join(format!("{name}.{}.cc", set.len()));
        let object = source.with_extension("o");
        if object.exists() {
            progress.found(set.len());
            return Ok(vec![object]);
        }
        let includes: String = set
            .iter()
            .map(|file| format!("#include {:?}\n", self.rocksdb.join(file).display().to_string()))
            .collect();
        fs::write(&source, includes).map_err(|why| format!("cannot write {}: {why}", source.display()))?;
        let include = |path: PathBuf| {
            let mut flag = OsString::from("-I");
            flag.push(path);
            flag
        };
        let mut compiler = Command::new(self.arch.tool("c++"));
        compiler.args(self.flags()).args([
            include(self.rocksdb.join("rocksdb/include")),
            include(self.rocksdb.join("rocksdb")),
            include(self.rocksdb.clone()),
            include(self.lz4.clone()),
            include(self.zstd.clone()),
        ]);
        let unfinished = source.with_extension("unfinished");
        match run(compiler.arg("-c").arg(&source).arg("-o").arg(&unfinished)) {
            Ok(()) => {
                fs::rename(&unfinished, &object)
                    .map_err(|why| format!("cannot rename {}: {why}", unfinished.display()))?;
                progress.compiled(set.len());
                Ok(vec![object])
            }
            Err(why) if set.len() == 1 => Err(why),
            Err(_) => {
                let (first, second) = set.split_at(set.len() / 2);
                let mut objects = self.compile_set(first, work, progress)?;
                objects.extend(self.compile_set(second, work, progress)?);
                Ok(objects)
            }
        }
    }
}

/// How many compilers run at once: one for each core, as far as the free memory allows.
fn compilers() -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let free_kib = memory
        .split_whitespace()
        .skip_while(|word| *word != "MemAvailable:")
        .nth(1);
    let free_kib = free_kib.and_then(|number| number.parse::<usize>().ok());
    free_kib.map_or(1, |free_kib| (free_kib / MEMORY_KIB).clamp(1, cores))
}

/// Runs a command of the compiler. The error includes its output.
fn run(command: &mut Command) -> Result<(), Failure> {
    let output = command
        .output()
        .map_err(|why| format!("cannot run {}: {why}", command.get_program().display()))?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!(
        "compiling RocksDB failed:\n{}",
        String::from_utf8_lossy(&output.stderr)
    ))
}

/// Prints the progress and an estimate of the remaining time.
struct Progress {
    files: usize,
    done: Mutex<Done>,
    began: Instant,
}

#[derive(Default)]
struct Done {
    compiled: usize,
    /// Number of files that an earlier, interrupted build had already compiled.
    before: usize,
}

impl Progress {
    fn new(files: usize) -> Self {
        println!("Compiling RocksDB once for this machine. This takes 6 to 15 minutes on two cores.");
        Progress {
            files,
            done: Mutex::default(),
            began: Instant::now(),
        }
    }

    fn found(&self, files: usize) {
        if let Ok(mut done) = self.done.lock() {
            done.before += files;
        }
    }

    fn compiled(&self, files: usize) {
        let Ok(mut done) = self.done.lock() else { return };
        done.compiled += files;
        let all = done.compiled + done.before;
        let per_file = self.began.elapsed().as_secs_f64() / done.compiled as f64;
        let left = Duration::from_secs_f64(per_file * (self.files - all) as f64);
        let line = format!("  {all} of {} files, about {} left", self.files, minutes(left));
        if std::io::stdout().is_terminal() {
            print!("\r{line:<60}");
            let _ = std::io::stdout().flush();
        } else {
            println!("{line}");
        }
    }

    fn end(&self) {
        if std::io::stdout().is_terminal() {
            println!();
        }
        println!("  took {}", minutes(self.began.elapsed()));
    }
}

fn minutes(time: Duration) -> String {
    let seconds = time.as_secs();
    format!("{}:{:02} min", seconds / 60, seconds % 60)
}
