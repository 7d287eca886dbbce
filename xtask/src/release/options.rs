//! The command line of `cargo xtask release`.

use std::path::PathBuf;

use clap::{ArgMatches, Command, arg};

use crate::arch::{self, Arch};
use crate::{Failure, package, pgo};

/// A part of a release.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Part {
    /// The tarball and the Debian package.
    Program,
    Image,
    Libraries,
    Chart,
}

/// Each part, with its names on the command line and in the table of tools.
const PARTS: [(Part, &str, &str); 4] = [
    (Part::Program, "program", "release:program"),
    (Part::Image, "image", "release:image"),
    (Part::Libraries, "libraries", "release:libraries"),
    (Part::Chart, "chart", "release:chart"),
];

#[derive(Debug)]
pub(super) struct Options {
    parts: Vec<Part>,
    pub(super) arches: Vec<Arch>,
    /// A program to pack instead of building one.
    pub(super) binary: Option<PathBuf>,
    pub(super) out: Option<PathBuf>,
    /// The tag under which the files will be published.
    pub(super) tag: Option<String>,
    pub(super) install_tools: bool,
}

pub(crate) fn command() -> Command {
    let only = arg!(--only <PARTS> "Make only these: program, image, libraries or chart");
    let tag = "Check the tag's name and the changelog, and use profile-guided optimization";
    let set_version = "Only write the version to Cargo.toml, and to all files that repeat it";
    Command::new("release")
        .about("Make all files of a release, with checksums and bills of materials")
        .arg(only.value_delimiter(',').value_parser(part))
        .arg(arg!(--arch <ARCH> "Build only for amd64 or arm64").value_parser(Arch::named))
        .args(package::file_options())
        .arg(arg!(--tag <TAG>).help(tag))
        .arg(arg!(--"install-tools" "Only install the tools that a release with these options needs"))
        .arg(arg!(--"set-version" <VERSION>).help(set_version).exclusive(true))
}

impl Options {
    pub(super) fn of(given: &ArgMatches) -> Result<Self, Failure> {
        let all_parts = PARTS.map(|(part, ..)| part).to_vec();
        let mut options = Options {
            parts: given
                .get_many("only")
                .map_or(all_parts, |only| only.copied().collect()),
            arches: given
                .get_one("arch")
                .map_or(arch::ALL.to_vec(), |arch| vec![*arch]),
            binary: given.get_one("binary").cloned(),
            out: given.get_one("out").cloned(),
            tag: given.get_one("tag").cloned(),
            install_tools: given.get_flag("install-tools"),
        };
        if options.has(Part::Image) && !options.has(Part::Program) {
            return Err("the image is made from the program's package; use --only program,image".to_owned());
        }
        if let Some(binary) = &options.binary {
            let arch = Arch::of_program(binary)?;
            if !options.arches.contains(&arch) {
                return Err(format!("{} is a program for {}", binary.display(), arch.name));
            }
            options.arches = vec![arch];
        }
        Ok(options)
    }

    pub(super) fn has(&self, part: Part) -> bool {
        self.parts.contains(&part)
    }

    pub(super) fn compiles(&self) -> bool {
        self.has(Part::Program) && self.binary.is_none()
    }

    /// Whether the program gets profile-guided optimization. That more than doubles the time of the
    /// build, so only a tagged release has it. A cross build has none: the training run would need
    /// an emulator, and the profile of another architecture has other symbols.
    pub(super) fn uses_profile(&self, arch: Arch) -> bool {
        self.compiles() && self.tag.is_some() && arch.is_native()
    }

    /// The architecture of a wanted program that is not this machine's.
    pub(super) fn foreign(&self) -> Option<Arch> {
        self.arches
            .iter()
            .copied()
            .find(|arch| self.has(Part::Program) && !arch.is_native())
    }

    /// The names under which the table of tools lists what this release needs.
    pub(super) fn tool_users(&self) -> Vec<&'static str> {
        let parts = PARTS.into_iter().filter(|(part, ..)| self.has(*part));
        let uses_profile = self.arches.iter().any(|arch| self.uses_profile(*arch));
        parts
            .map(|(.., user)| user)
            .chain(uses_profile.then_some(pgo::TOOL_USER))
            .chain(self.foreign().map(|_| "release:cross"))
            .collect()
    }
}

fn part(name: &str) -> Result<Part, Failure> {
    let found = PARTS
        .into_iter()
        .find_map(|(part, known, _)| (known == name).then_some(part));
    found.ok_or_else(|| format!("unknown part `{name}`; there are program, image, libraries and chart"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Options, Failure> {
        let given = command()
            .no_binary_name(true)
            .try_get_matches_from(line.split_whitespace());
        Options::of(&given.map_err(|why| why.to_string())?)
    }

    #[test]
    fn wrong_options_are_refused() {
        for (line, why) in [
            ("1.2.3", "unexpected argument"),
            ("--out", "a value is required"),
            ("--arch riscv64", "unknown architecture"),
            ("--only chart,jars", "unknown part `jars`"),
            ("--only image", "program,image"),
            ("--binary no-such-file", "cannot read"),
            ("--set-version 1.2.3 --only chart", "cannot be used with"),
        ] {
            assert!(parse(line).unwrap_err().contains(why), "{line}");
        }
    }

    #[test]
    fn only_the_wanted_parts_need_their_tools() {
        assert_eq!(parse("--only chart").unwrap().tool_users(), ["release:chart"]);
        assert_eq!(
            parse("--only program").unwrap().tool_users(),
            ["release:program", "release:cross"]
        );
        assert_eq!(
            parse("--only program --tag v1.2.3").unwrap().tool_users(),
            ["release:program", "release:pgo", "release:cross"]
        );
    }
}
