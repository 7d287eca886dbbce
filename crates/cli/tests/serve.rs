//! Configurations that `holdfast serve` checks before it starts anything.

use std::path::Path;

use super::*;

fn write_config(directory: &Path, listen: &str) -> String {
    let path = directory.join("node.toml");
    let text = format!(
        "[node]\nid = 1\ndata_dir = \"{}\"\n[cluster]\nid = \"8c1f1e0c-6d0b-4b57-9a42-6f3f0d2f5a10\"\n\
         [listen]\nclient = \"{listen}:7101\"\n",
        directory.join("data").display()
    );
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_configuration_is_checked_without_starting_anything() {
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), "127.0.0.1");
    let fine = holdfast(&["serve", "--check-config", "--config", &path]);
    assert_eq!(exit_code(&fine), 0, "{}", text(&fine.stderr));
    assert!(text(&fine.stdout).contains("configuration is valid"));

    let settings = std::fs::File::open(&path).unwrap();
    let piped = holdfast_with_input(&["serve", "--check-config", "--config", "-"], settings.into());
    assert_eq!(exit_code(&piped), 0, "{}", text(&piped.stderr));

    let wrong = holdfast(&[
        "serve",
        "--check-config",
        "--config",
        &path,
        "--set",
        "raft.heartbeat_ms=0",
    ]);
    assert_eq!(exit_code(&wrong), 2);
    assert!(
        text(&wrong.stderr).contains("raft.heartbeat_ms"),
        "{}",
        text(&wrong.stderr)
    );
    assert!(!directory.path().join("data").exists());

    let literal = holdfast(&[
        "serve",
        "--check-config",
        "--config",
        &path,
        "--data-dir",
        "~/holdfast",
    ]);
    assert_eq!(exit_code(&literal), 2);
    assert!(
        text(&literal.stderr).contains("node.data_dir: ~/holdfast"),
        "{}",
        text(&literal.stderr)
    );

    let mut settings = std::fs::read_to_string(&path).unwrap();
    settings.push_str(
        "\n[tls]\ncert = \"/nowhere/node.pem\"\nkey = \"/nowhere/node.key\"\nca = \"/nowhere/ca.pem\"\n",
    );
    std::fs::write(&path, settings).unwrap();
    let missing = holdfast(&["serve", "--check-config", "--config", &path]);
    assert_eq!(exit_code(&missing), 2);
    assert!(
        text(&missing.stderr).contains("tls.cert (/nowhere/node.pem)"),
        "{}",
        text(&missing.stderr)
    );
}

#[test]
fn a_first_serve_without_a_configuration_says_what_to_do() {
    let refused = holdfast(&["serve"]);
    let said = text(&refused.stderr);
    assert_eq!(exit_code(&refused), 2, "{said}");
    for words in ["node.id", "holdfast demo", "docs/configuration.md"] {
        assert!(said.contains(words), "{words} is missing in\n{said}");
    }
}

#[test]
fn an_unknown_log_level_is_a_mistake_in_the_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), "127.0.0.1");
    for (level, expected) in [("warning", 0), ("verbose", 2), ("holdfast=loud", 2)] {
        let output = holdfast(&["serve", "--check-config", "--config", &path, "--log-level", level]);
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), expected, "{level}: {said}");
        assert_eq!(said.contains("log.level: unknown level"), expected == 2, "{said}");
    }
}

#[test]
fn open_ports_without_tls_need_an_explicit_word() {
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), "0.0.0.0");
    let refused = holdfast(&["serve", "--config", &path]);
    assert_eq!(exit_code(&refused), 2);
    assert!(
        text(&refused.stderr).contains("--insecure"),
        "{}",
        text(&refused.stderr)
    );
    let allowed = holdfast(&["serve", "--check-config", "--insecure", "--config", &path]);
    assert_eq!(exit_code(&allowed), 0, "{}", text(&allowed.stderr));
}

#[test]
fn a_data_directory_that_cannot_be_made_is_a_mistake_in_the_configuration() {
    let directory = tempfile::tempdir().unwrap();
    let path = write_config(directory.path(), "127.0.0.1");
    std::fs::write(directory.path().join("file"), "").unwrap();
    let below_a_file = directory.path().join("file/data");
    for data_dir in [below_a_file.to_str().unwrap(), "/proc/holdfast"] {
        let refused = holdfast(&["serve", "--config", &path, "--data-dir", data_dir]);
        let said = text(&refused.stderr);
        assert_eq!(exit_code(&refused), 2, "{said}");
        assert!(
            said.contains("node.data_dir") && said.contains(data_dir),
            "{said}"
        );
    }
}
