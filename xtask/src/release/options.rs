//! The command line of `cargo xtask release`.

use std::path::PathBuf;

use crate::Failure;
use crate::arch::{self, Arch};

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

#[derive(Debug, Default)]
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

impl Options {
    pub(super) fn parse(args: &[String]) -> Result<Self, Failure> {
        let mut options = Options {
            parts: PARTS.map(|(part, ..)| part).to_vec(),
            arches: arch::ALL.to_vec(),
            ..Options::default()
        };
        let mut rest = args.iter();
        while let Some(arg) = rest.next() {
            let mut value = || rest.next().ok_or_else(|| format!("{arg} needs a value"));
            match arg.as_str() {
                "--only" => options.parts = value()?.split(',').map(part).collect::<Result<_, _>>()?,
                "--arch" => options.arches = vec![Arch::named(value()?)?],
                "--binary" => options.binary = Some(value()?.into()),
                "--out" => options.out = Some(value()?.into()),
                "--tag" => options.tag = Some(value()?.clone()),
                "--install-tools" => options.install_tools = true,
                "--set-version" => return Err(format!("{arg} needs a version, and no other option")),
                _ => return Err(format!("unknown argument `{arg}`; see `cargo xtask help`")),
            }
        }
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
        parts
            .map(|(.., user)| user)
            .chain(self.compiles().then_some(crate::pgo::TOOL_USER))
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
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn wrong_options_are_refused() {
        for (line, why) in [
            ("1.2.3", "unknown argument"),
            ("--out", "needs a value"),
            ("--arch riscv64", "unknown architecture"),
            ("--only chart,jars", "unknown part `jars`"),
            ("--only image", "program,image"),
            ("--binary no-such-file", "cannot read"),
            ("--set-version 1.2.3 --only chart", "no other option"),
        ] {
            assert!(parse(line).unwrap_err().contains(why), "{line}");
        }
    }

    #[test]
    fn only_the_wanted_parts_need_their_tools() {
        assert_eq!(parse("--only chart").unwrap().tool_users(), ["release:chart"]);
        assert_eq!(
            parse("--only program").unwrap().tool_users(),
            ["release:program", "release:pgo", "release:cross"]
        );
    }
}
