//! What stops a release before it builds or writes anything. All reasons are reported at once.

use std::fs;
use std::path::Path;

use super::options::{Options, Part};
use crate::arch::{AMD64, Arch};
use crate::test::tools;
use crate::{Failure, clients, package, prerequisites, version, workspace};

pub(super) fn check(options: &Options, version: &str) -> Result<(), Failure> {
    let status = workspace::git(&["status", "--porcelain", "--untracked-files=normal"])?;
    let reasons = [
        dirty_tree(&status),
        version::check().err(),
        wrong_version(version, options.tag.as_deref(), &workspace::read("CHANGELOG.md")?),
        options
            .binary
            .as_deref()
            .and_then(|binary| wrong_program(binary, version)),
        options.out.as_deref().and_then(used_directory),
        missing_tools(&missing(options)),
        options
            .foreign()
            .and_then(|arch| no_cross_build(arch, options.has(Part::Image))),
        (options.has(Part::Image) && !prerequisites::is_root())
            .then(|| "only root can make the image; leave it out with --only".to_owned()),
    ];
    let reasons: Vec<String> = reasons.into_iter().flatten().collect();
    match reasons.is_empty() {
        true => Ok(()),
        false => Err(format!("nothing was built:\n- {}", reasons.join("\n- "))),
    }
}

fn dirty_tree(status: &str) -> Option<String> {
    (!status.is_empty()).then(|| format!("commit or remove these changes:\n{}", status.trim_end()))
}

/// Without a tag, the changelog's heading may have a remark such as "(not yet released)".
fn wrong_version(version: &str, tag: Option<&str>, changelog: &str) -> Option<String> {
    let mut headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let Some(heading) = headings.find(|heading| heading.split(' ').next() == Some(version)) else {
        return Some(format!("CHANGELOG.md has no heading `## {version}`"));
    };
    let tag = tag?;
    if tag != format!("v{version}") {
        return Some(format!(
            "the tag is {tag}, but the version in Cargo.toml needs v{version}"
        ));
    }
    (heading != version).then(|| format!("CHANGELOG.md has `## {heading}`, but a tag needs `## {version}`"))
}

fn wrong_program(binary: &Path, version: &str) -> Option<String> {
    match package::version_of(binary) {
        Ok(found) if found == version => None,
        Ok(found) => Some(format!(
            "{} has the version {found}, not {version}",
            binary.display()
        )),
        Err(why) => Some(why),
    }
}

/// Files that are already there would get checksums, and become a part of the release.
fn used_directory(out: &Path) -> Option<String> {
    let is_used = fs::read_dir(out).is_ok_and(|mut files| files.next().is_some());
    is_used.then(|| format!("{} is not empty", out.display()))
}

fn missing(options: &Options) -> Vec<String> {
    let mut missing = tools::missing(&options.tool_users());
    if options.compiles() {
        missing.extend(
            prerequisites::missing()
                .into_iter()
                .map(|(name, _)| name.to_owned()),
        );
    }
    if options.has(Part::Libraries) {
        let languages = clients::LANGUAGES
            .iter()
            .filter(|language| language.package.is_some());
        missing.extend(languages.filter_map(clients::Language::missing));
    }
    missing
}

fn missing_tools(tools: &[String]) -> Option<String> {
    let advice = "tools are missing; run this command once with --install-tools";
    (!tools.is_empty()).then(|| format!("{advice}:\n  {}", tools.join("\n  ")))
}

fn no_cross_build(arch: Arch, with_image: bool) -> Option<String> {
    if arch == AMD64 {
        return Some("only an amd64 machine can make the files for amd64; use --arch arm64".to_owned());
    }
    // The image's packages run scripts while they are installed.
    let is_emulated = Path::new("/proc/sys/fs/binfmt_misc/qemu-aarch64").exists();
    let why =
        "the image for arm64 needs qemu-user-static, registered with binfmt_misc; or use --arch or --only";
    (with_image && !is_emulated).then(|| why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGELOG: &str = "## 1.2.10 (not yet released)\n### 1.2.2\nSee 1.2.3.\n## 1.2.0\n";

    #[test]
    fn changed_files_and_missing_tools_are_named() {
        assert_eq!((dirty_tree(""), missing_tools(&[])), (None, None));
        assert!(dirty_tree(" M a\n?? b\n").unwrap().ends_with(" M a\n?? b"));
        assert!(missing_tools(&["syft".to_owned()]).unwrap().ends_with("syft"));
    }

    #[test]
    fn the_version_needs_its_own_heading_in_the_changelog() {
        assert_eq!(wrong_version("1.2.10", None, CHANGELOG), None);
        for version in ["1.2.1", "1.2.2", "1.2.3"] {
            assert!(
                wrong_version(version, None, CHANGELOG)
                    .unwrap()
                    .contains("no heading")
            );
        }
    }

    #[test]
    fn a_tag_needs_its_version_and_a_finished_changelog() {
        let refusal = |version, tag| wrong_version(version, Some(tag), CHANGELOG);
        assert_eq!(refusal("1.2.0", "v1.2.0"), None);
        assert!(refusal("1.2.0", "v1.2.1").unwrap().contains("needs v1.2.0"));
        assert!(refusal("1.2.10", "v1.2.10").unwrap().contains("not yet released"));
    }

    #[test]
    fn another_program_and_a_used_directory_are_refused() {
        assert!(
            wrong_program(Path::new(env!("CARGO")), "0.0.1")
                .unwrap()
                .ends_with("not 0.0.1")
        );
        assert!(used_directory(&workspace::root()).is_some());
        assert_eq!(used_directory(&workspace::root().join("no-such-directory")), None);
    }
}
