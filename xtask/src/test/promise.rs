//! The promise to users as a test: what was written against a release runs unchanged with today's
//! server and today's libraries. `tests/released/promise.sh` runs each part.

use std::process::Command;

use super::releases::RELEASES;
use super::runner::{Runner, Stop};
use crate::workspace;

/// The parts, and the first release that had each. The quick ones come first.
const PARTS: [(&str, &str); 6] = [
    ("command", "0.1.0"),
    ("rust", "0.1.0"),
    ("chart", "0.3.0"),
    ("python", "0.3.0"),
    ("typescript", "0.3.0"),
    ("java", "0.3.0"),
];

const EXCEPTION: &str = "One exception is known: a Spring application of 0.4.0 with login beans of its own \
                         needs holdfast.security.wiring=0.4.0. `ReleasedApplicationsTest` runs one.";

pub(super) fn keep(runner: &mut Runner) -> Result<(), Stop> {
    let holdfast = workspace::given_or_built_holdfast()?;
    let work = workspace::target_dir()?.join("promise");
    for (part, first) in PARTS {
        // The newest release is the first in the list.
        let count = RELEASES.iter().position(|release| release.version == first);
        for release in &RELEASES[..=count.ok_or_else(|| format!("release {first} is unknown"))?] {
            println!("Release {}: {part}", release.version);
            let mut command = Command::new(workspace::root().join("tests/released/promise.sh"));
            command
                .args([release.version, release.commit, part])
                .env("HOLDFAST_BIN", &holdfast)
                .env("HOLDFAST_PREVIOUS_RELEASE", release.program()?)
                .env("WORK", &work);
            runner
                .run_as_one_test(&mut command)
                .map_err(|why| format!("{part} of release {}: {why}", release.version))?;
        }
    }
    println!("{EXCEPTION}");
    Ok(())
}
