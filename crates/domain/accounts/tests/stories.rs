//! Runs every script in `tests/scripts` and compares the outcomes with those in the script.
//!
//! A script contains comments (`#`), commands at the start of a line, and the outcome indented
//! below each command. `UPDATE_SCRIPTS=1 cargo test --workspace --test accounts stories::` writes
//! the outcomes into the scripts. Review the difference before you keep it.

use std::fs;
use std::path::Path;

use crate::support::ScriptRunner;

#[test]
fn outcomes_are_those_in_the_scripts() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let mut paths: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty());
    let update = std::env::var_os("UPDATE_SCRIPTS").is_some();
    for path in paths {
        let script = fs::read_to_string(&path).unwrap();
        let transcript = run_script(&script);
        if update {
            fs::write(&path, transcript).unwrap();
        } else {
            assert_eq!(transcript, script, "{} tells another story", path.display());
        }
    }
}

fn run_script(script: &str) -> String {
    let mut world = ScriptRunner::new();
    let mut transcript = String::new();
    // Indented lines are outcomes, which are generated again.
    for line in script.lines().filter(|line| !line.starts_with("    ")) {
        transcript.push_str(line);
        transcript.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            for fact in world.run(line) {
                transcript.push_str("    ");
                transcript.push_str(&fact);
                transcript.push('\n');
            }
        }
    }
    transcript
}
