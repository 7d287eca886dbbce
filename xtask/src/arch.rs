//! The architectures that releases are made for, and what a build for each needs.
//!
//! A build for another architecture than this machine's uses Debian's cross compiler. Its program
//! runs under `qemu-user`.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Failure, prerequisites, rocksdb, workspace};

/// An architecture, with the names that different tools have for it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Arch {
    /// The name in Debian, in images and on the command line.
    pub(crate) name: &'static str,
    /// The name in Rust, gcc and QEMU.
    pub(crate) cpu: &'static str,
    /// The field `e_machine` in the header of a program.
    elf: u16,
    /// The flags with which RocksDB uses the processor's instructions for checksums.
    pub(crate) crc_flags: &'static [&'static str],
}

pub(crate) const AMD64: Arch = Arch {
    name: "amd64",
    cpu: "x86_64",
    elf: 62,
    crc_flags: &["-msse4.2", "-mpclmul"],
};

pub(crate) const ARM64: Arch = Arch {
    name: "arm64",
    cpu: "aarch64",
    elf: 183,
    // Unlike on x86-64, RocksDB checks at run time whether the processor has them.
    crc_flags: &["-march=armv8-a+crc+crypto"],
};

pub(crate) const ALL: [Arch; 2] = [AMD64, ARM64];

impl Arch {
    pub(crate) fn named(name: &str) -> Result<Self, Failure> {
        let found = ALL.into_iter().find(|arch| [arch.name, arch.cpu].contains(&name));
        found.ok_or_else(|| format!("unknown architecture `{name}`; there are amd64 and arm64"))
    }

    pub(crate) fn of_program(path: &Path) -> Result<Self, Failure> {
        let mut header = Vec::new();
        File::open(path)
            .and_then(|file| file.take(20).read_to_end(&mut header))
            .map_err(|why| format!("cannot read {}: {why}", path.display()))?;
        ALL.into_iter()
            .find(|arch| header.starts_with(b"\x7fELF") && header.ends_with(&arch.elf.to_le_bytes()))
            .ok_or_else(|| format!("{} is no program for amd64 or arm64", path.display()))
    }

    pub(crate) fn is_native(self) -> bool {
        self.cpu == std::env::consts::ARCH
    }

    /// Rust's name of the target.
    pub(crate) fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.cpu)
    }

    /// The name of a compiler, or of a tool such as `strip`, for this architecture.
    pub(crate) fn tool(self, name: &str) -> String {
        match self.is_native() {
            true => name.to_owned(),
            false => format!("{}-linux-gnu-{}", self.cpu, name.replace("c++", "g++")),
        }
    }

    /// The directory with the system libraries of a cross build.
    pub(crate) fn cross_root(self) -> Option<String> {
        (!self.is_native()).then(|| format!("/usr/{}-linux-gnu", self.cpu))
    }

    /// The command that runs a program of this architecture.
    pub(crate) fn command(self, program: &Path) -> Command {
        let Some(root) = self.cross_root() else {
            return Command::new(program);
        };
        let mut qemu = Command::new(format!("qemu-{}", self.cpu));
        qemu.args(["-L", &root]).arg(program);
        qemu
    }

    /// Builds `holdfast` with the settings of a release and these further flags of the compiler,
    /// and returns its path.
    pub(crate) fn build(self, rustc_flags: &[&str]) -> Result<PathBuf, Failure> {
        prerequisites::ensure_compilers()?;
        let (mut cargo, target) = (workspace::cargo(), self.target());
        cargo.args("build --locked --release --package holdfast-cli --bin holdfast".split(' '));
        // The variable below overrides `RUSTFLAGS`.
        let own_flags = std::env::var("RUSTFLAGS").unwrap_or_default();
        let rustc_flags = Vec::from_iter(own_flags.split_whitespace().chain(rustc_flags.iter().copied()));
        // With a named target, the flags do not apply to build scripts.
        cargo
            .args(["--target", &target])
            .env("CARGO_ENCODED_RUSTFLAGS", rustc_flags.join("\x1f"))
            .env("ROCKSDB_LIB_DIR", rocksdb::library(self)?)
            .env("ROCKSDB_STATIC", "1");
        if self == ARM64 {
            // jemalloc aborts if the kernel's pages are larger than it was built for. Kernels for
            // arm64 have pages of up to 64 KiB.
            cargo.env("JEMALLOC_SYS_WITH_LG_PAGE", "16");
        }
        if !self.is_native() {
            let linker = format!("target.{target}.linker={:?}", self.tool("gcc"));
            cargo.args(["--config", &linker]);
        }
        workspace::run(&mut cargo)?;
        Ok(workspace::target_dir()?.join(target).join("release/holdfast"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_of_a_program_tells_its_architecture() {
        assert!(
            Arch::of_program(&std::env::current_exe().unwrap())
                .unwrap()
                .is_native()
        );
        let refused = Arch::of_program(&workspace::root().join("LICENSE")).unwrap_err();
        assert!(refused.contains("is no program"), "{refused}");
    }
}
