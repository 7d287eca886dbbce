//! The directory for results, and the text above the tables: command, build, date and machine.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use super::install::Programs;
use crate::{Failure, workspace};

/// File with the text above the tables.
const ABOUT: &str = "about.md";

/// The results directory of one command.
#[derive(Debug)]
pub(super) struct Results {
    directory: PathBuf,
}

impl Results {
    /// Creates a new directory in `home`. The title, the command and its options go above the
    /// tables.
    pub(super) fn create(
        home: &Path,
        title: &str,
        command: &str,
        options: &[String],
        programs: &Programs,
    ) -> Result<Results, Failure> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let directory = home.join(format!("results-{}", now.as_secs()));
        fs::create_dir_all(&directory)
            .map_err(|why| format!("cannot create {}: {why}", directory.display()))?;
        let results = Results { directory };
        let command = format!("{command} {}", options.join(" "));
        results.write(ABOUT, &about(title, command.trim(), programs))?;
        Ok(results)
    }

    pub(super) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Path of the file with this name.
    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Path of the text above the tables.
    pub(super) fn about(&self) -> PathBuf {
        self.file(ABOUT)
    }

    /// Adds a paragraph to the text above the tables.
    pub(super) fn say_also(&self, text: &str) -> Result<(), Failure> {
        let path = self.about();
        let said =
            fs::read_to_string(&path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        self.write(ABOUT, &format!("{said}{text}\n\n"))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), Failure> {
        let path = self.file(name);
        fs::write(&path, text).map_err(|why| format!("cannot write {}: {why}", path.display()))
    }
}

/// Copies the pages and plots of a results directory.
pub(super) fn copy_pages(from: &Path, into: &Path) -> Result<(), Failure> {
    let entries =
        fs::read_dir(from).map_err(|why| format!("cannot read the directory {}: {why}", from.display()))?;
    let mut pages: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| is_page(path))
        .collect();
    if pages.is_empty() {
        return Err(format!("{} has no pages or plots", from.display()));
    }
    pages.sort();
    for page in pages {
        let name = page.file_name().unwrap_or_default();
        fs::copy(&page, into.join(name)).map_err(|why| format!("cannot copy {}: {why}", page.display()))?;
        println!("{}", into.join(name).display());
    }
    Ok(())
}

fn is_page(path: &Path) -> bool {
    let ends = |with: &str| path.extension().is_some_and(|extension| extension == with);
    ends("svg") || ends("md") && path.file_name().is_some_and(|name| name != ABOUT)
}

fn about(title: &str, command: &str, programs: &Programs) -> String {
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let memory = memory.lines().next().unwrap_or_default().replace("MemTotal:", "");
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let build = match programs {
        Programs::Release => "release build".to_owned(),
        Programs::Debug => "debug build, slower than a release build".to_owned(),
        Programs::In(directory) => format!("existing build from {}", directory.display()),
    };
    format!(
        "# {title}\n\n\
         `cargo xtask bench {}` on {}: Holdfast {} ({build}). The nodes and the load share one machine: {cores} cores ({}), {} of memory, {}.\n\n",
        command,
        first_line("date", &["-u", "+%Y-%m-%d"]),
        commit(),
        processor(&fs::read_to_string("/proc/cpuinfo").unwrap_or_default()),
        memory.trim(),
        first_line("uname", &["-sr"]),
    )
}

/// The processor's name in the text of `/proc/cpuinfo`. Not every architecture has one there.
fn processor(cpuinfo: &str) -> &str {
    let mut fields = cpuinfo.lines().filter_map(|line| line.split_once(':'));
    let model = fields.find(|(name, _)| name.trim() == "model name");
    model.map_or("unknown processor", |(_, value)| value.trim())
}

/// The commit that is measured, with `-dirty` if there are uncommitted changes. Changes under
/// `figures` do not count, because earlier measurements of the same command have written them.
fn commit() -> String {
    let unchanged = Command::new("git")
        .args([
            "diff",
            "--quiet",
            "HEAD",
            "--",
            ".",
            ":(exclude)benches/scenarios/figures",
        ])
        .current_dir(workspace::root())
        .status()
        .is_ok_and(|status| status.success());
    let name = first_line("git", &["describe", "--always"]);
    if unchanged { name } else { format!("{name}-dirty") }
}

/// The first line of a program's output, or "unknown".
pub(super) fn first_line(program: &str, args: &[&str]) -> String {
    let output = Command::new(program)
        .args(args)
        .current_dir(workspace::root())
        .output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let text = text.unwrap_or_default();
    text.lines().next().unwrap_or("unknown").to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_processor_is_named_if_the_kernel_knows_it() {
        let cpuinfo = "processor\t: 0\nmodel\t\t: 1\nmodel name\t: AMD EPYC\n\nprocessor\t: 1\n";
        assert_eq!(processor(cpuinfo), "AMD EPYC");
        assert_eq!(processor("processor\t: 0\n"), "unknown processor");
    }

    #[test]
    fn only_pages_and_plots_are_copied() {
        let home = std::env::temp_dir().join(format!("holdfast-results-{}", std::process::id()));
        let into = home.join("figures");
        fs::create_dir_all(&into).unwrap();
        let results = Results::create(
            &home,
            "Growth",
            "growth",
            &["--seconds".to_owned(), "1".to_owned()],
            &Programs::Debug,
        )
        .unwrap();
        assert!(
            copy_pages(results.directory(), &into).is_err(),
            "there are no pages yet"
        );
        results.say_also("Of one round.").unwrap();
        let about = fs::read_to_string(results.about()).unwrap();
        assert!(
            about.starts_with("# Growth\n\n`cargo xtask bench growth --seconds 1` on 2"),
            "{about}"
        );
        assert!(about.ends_with(".\n\nOf one round.\n\n"), "{about}");
        for name in ["growth.md", "growth-nodes.svg", "growth.jsonl", "create.stacks"] {
            fs::write(results.file(name), name).unwrap();
        }
        copy_pages(results.directory(), &into).unwrap();
        let mut copied: Vec<_> = fs::read_dir(&into)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        copied.sort();
        assert_eq!(copied, ["growth-nodes.svg", "growth.md"]);
        fs::remove_dir_all(&home).unwrap();
    }
}
