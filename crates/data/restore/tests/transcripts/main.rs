//! Runs the scripts in `tests/scripts`, and compares the outcomes with those in the scripts.
//!
//! A script contains comments (`#`), commands at the start of a line, and the outcome indented
//! below each command. `UPDATE_SCRIPTS=1 cargo test --workspace --test transcripts` writes the
//! outcomes into the scripts. Review the difference before you keep it.
//!
//! The restores are real: they read a backup, an archived log and a ledger from a temporary folder.
//! The clusters have one member, a disk in memory, no network and a clock that the script moves.
//!
//! | file | commands |
//! |---|---|
//! | `script` | `new`, `wait`, `mark`, and others about the cluster as a whole |
//! | `requests` | changes of accounts, which print only a refusal |
//! | `restores` | `restore`, `recover` and `plan` |
//! | `describe` | `show` and `owner` |
#![cfg(not(madsim))]
#![allow(clippy::unwrap_used, reason = "helpers of tests panic, too")]

mod cluster;
mod describe;
mod requests;
mod restores;
mod script;

use std::fs;
use std::path::Path;

use crate::script::Script;

#[tokio::test]
async fn outcomes_are_those_in_the_scripts() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths = Vec::from_iter(
        fs::read_dir(directory)
            .unwrap()
            .map(|entry| entry.unwrap().path()),
    );
    paths.sort();
    assert!(!paths.is_empty());
    let update = std::env::var_os("UPDATE_SCRIPTS").is_some();
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let transcript = Box::pin(run_script(&script)).await;
        if update {
            fs::write(&path, transcript).unwrap();
        } else if let Some((number, (got, wanted))) = (1..)
            .zip(transcript.split('\n').zip(script.split('\n')))
            .find(|(_, (got, wanted))| got != wanted)
        {
            panic!("{}:{number}\nexpected: {wanted}\n   found: {got}", path.display());
        } else {
            assert_eq!(transcript, script, "{} ends differently", path.display());
        }
    }
}

async fn run_script(text: &str) -> String {
    let (mut script, mut transcript) = (None::<Script>, String::new());
    // Indented lines are outcomes, which are generated again.
    for line in text.lines().filter(|line| !line.starts_with("    ")) {
        transcript += &format!("{line}\n");
        match &Vec::from_iter(line.split_whitespace())[..] {
            [] | ["#", ..] => {}
            ["new", options @ ..] => {
                if let Some(mut earlier) = script.replace(Box::pin(Script::new(options)).await) {
                    Box::pin(earlier.stop()).await;
                }
            }
            words => {
                let script = script.as_mut().expect("a script begins with `new`");
                for fact in Box::pin(script.run(words)).await {
                    transcript += &format!("    {fact}\n");
                }
            }
        }
    }
    Box::pin(script.unwrap().stop()).await;
    transcript
}
