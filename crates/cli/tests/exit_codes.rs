//! Exit codes and output streams of commands that need no cluster.

use std::time::{Duration, Instant};

use super::*;

#[test]
fn help_lists_the_exit_codes() {
    let help = holdfast(&["--help"]);
    assert_eq!(exit_code(&help), 0);
    let help = text(&help.stdout);
    for words in ["Exit codes:", "6  outcome unknown", "serve", "import", "export"] {
        assert!(help.contains(words), "{words} is missing in\n{help}");
    }
    assert_eq!(exit_code(&holdfast(&["--version"])), 0);
}

#[test]
fn a_wrong_command_is_2() {
    let lines: [&[&str]; 14] = [
        &["watch", "--since", "yesterday"],
        &["watch", "--snapshot", "--since", "1h"],
        &[],
        &["acount"],
        &["account", "get"],
        &["account", "get", "a", "--timeout", "soon"],
        &["account", "lookup", "fax", "1"],
        &["account", "lookup", "external", "4711"],
        &["account", "update", "a"],
        &[
            "account",
            "update",
            "a",
            "--add-restriction",
            "b",
            "--clear-restrictions",
        ],
        &["account", "identifiers", "a", "--add", "email"],
        &["account", "create", "--username", "email=a@example.com"],
        &["import", "no-such-file.jsonl"],
        &["import", "-", "--import-id", "first"],
    ];
    for line in lines {
        let output = holdfast(line);
        assert_eq!(exit_code(&output), 2, "{line:?}: {}", text(&output.stderr));
        assert!(output.stdout.is_empty(), "{line:?} has no result");
    }
}

/// If a script passes an unset variable as the value of an option, the option must not count as
/// absent. It may be a precondition, or a request ID that prevents duplicates.
#[test]
fn an_empty_condition_is_not_the_same_as_none() {
    let lines: [&[&str]; 14] = [
        &["account", "update", "a", "--locale", "de", "--etag", ""],
        &["account", "update", "a", "--locale", "de", "--request-id", ""],
        &["account", "delete", "a", "--etag="],
        &["account", "undelete", "a", "--etag", ""],
        &["account", "purge", "a", "--reason", "b", "--etag", ""],
        &["account", "restrict", "a", "fraud", "--case", ""],
        &[
            "account",
            "identifiers",
            "a",
            "--add",
            "email=a@example.com",
            "--etag",
            "",
        ],
        &["account", "create", "--id", ""],
        &["realm", "update", "--quarantine", "30d", "--etag", ""],
        &["cluster", "remove", "3", "--expected-membership-id", ""],
        &["credential", "revoke", "a", "b", "--request-id", ""],
        &["watch", "--consumer", ""],
        &["backup", "create", "backups", "--name", ""],
        &["backup", "verify", "backups", ""],
    ];
    for line in lines {
        let output = holdfast(&[line, &DEAD_ENDPOINTS, &["--timeout", "200ms"]].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{line:?}: {said}");
        assert!(said.contains("the value is empty"), "{line:?}: {said}");
    }
}

/// An invalid address must not lead to another port, or to a connection without encryption.
#[test]
fn an_invalid_endpoint_is_2_at_once() {
    for (address, words) in [
        ("127.0.0.1", "must end with a port"),
        ("127.0.0.1:281111", "must end with a port"),
        ("https://127.0.0.1:1", "add --tls-ca"),
    ] {
        for option in ["--endpoints", "--admin-endpoints"] {
            let output = holdfast(&["account", "get", "a", option, address]);
            let said = text(&output.stderr);
            assert_eq!(exit_code(&output), 2, "{said}");
            assert!(said.contains(address) && said.contains(words), "{said}");
        }
    }
}

#[test]
fn a_destination_is_checked_without_repeating_its_password() {
    let lines: [(&[&str], i32, &str); 6] = [
        (&["--to", "kafka://app:secret@127.0.0.1/topic"], 2, "postgres://"),
        (&["--to", "postgres://app:sec@secret@127.0.0.1/crm"], 2, "%40"),
        (
            &["--to", "postgres://app:secret@127.0.0.1/crm?tabel=a"],
            2,
            "tabel",
        ),
        (&["--to", "postgres:///crm", "--since", "1h"], 2, "--since"),
        (
            &["--to", "nats://app:secret@127.0.0.1/accounts.*"],
            2,
            "wildcards",
        ),
        (
            &["--to", "postgres://app:secret@127.0.0.1:1/crm"],
            5,
            "127.0.0.1:1/crm",
        ),
    ];
    for (options, expected, words) in lines {
        let output = holdfast(&[&["watch", "--timeout", "200ms"][..], options].concat());
        let message = text(&output.stderr);
        assert_eq!(exit_code(&output), expected, "{options:?}: {message}");
        assert!(message.contains(words), "{options:?}: {message}");
        assert!(!message.contains("secret"), "{message}");
    }
}

#[test]
fn a_node_is_named_by_its_id_or_its_admin_address() {
    for command in ["drain", "snapshot"] {
        let output = holdfast(&[&["cluster", command, "foo"][..], &DEAD_ENDPOINTS].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{said}");
        assert!(
            said.contains("foo") && said.contains("use the node's id"),
            "{said}"
        );

        let output = run_without_cluster(&["cluster", command, "127.0.0.1:1", "--timeout", "300ms"]);
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 5, "{said}");
        assert!(
            said.contains("127.0.0.1:1 is its admin address") && !said.contains("--endpoints"),
            "{said}"
        );
    }
}

#[test]
fn nobody_there_is_5_within_the_time_out() {
    let lines: [&[&str]; 7] = [
        &["watch"],
        &["account", "history", "a"],
        &["account", "get", "a"],
        &["account", "create", "--id", "a"],
        &["account", "list"],
        &["cluster", "status"],
        &["export"],
    ];
    for line in lines {
        let began = Instant::now();
        let output = run_without_cluster(&[line, &["--timeout", "300ms"]].concat());
        assert_eq!(exit_code(&output), 5, "{line:?}: {}", text(&output.stderr));
        // Without `--timeout`, most of these commands wait for ten seconds.
        assert!(began.elapsed() < Duration::from_secs(8), "{line:?}");
        assert!(
            text(&output.stderr).contains("hint:"),
            "{line:?}: {}",
            text(&output.stderr)
        );
    }
}

#[test]
fn a_secret_on_the_command_line_is_not_repeated() {
    let lines: [&[&str]; 2] = [
        &["identifier", "redeem-code", "ann", "b9401c10"],
        &["credential", "add", "ann", "b9401c10", "--kind", "password-hash"],
    ];
    for line in lines {
        let output = holdfast(&[line, &DEAD_ENDPOINTS].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{said}");
        assert!(said.contains("--from") && !said.contains("b9401c10"), "{said}");
    }
}

/// Standard error may be on a full disk, or a pipe whose reader has gone.
#[test]
fn messages_that_cannot_be_written_do_not_change_the_exit_code() {
    let full = || std::fs::File::options().write(true).open("/dev/full").unwrap();
    let closed = || std::io::pipe().unwrap().1;
    for line in [&["account", "get", "a"][..], &["import", "-"]] {
        for stderr in [Stdio::from(full()), Stdio::from(closed())] {
            let status = Command::new(env!("CARGO_BIN_EXE_holdfast"))
                .args([line, &DEAD_ENDPOINTS, &["--timeout", "300ms"]].concat())
                .stdin(Stdio::null())
                .stderr(stderr)
                .status()
                .unwrap();
            assert_eq!(status.code(), Some(5), "{line:?}");
        }
    }
}

#[test]
fn errors_are_json_where_json_was_asked_for() {
    let line = [
        "account",
        "create",
        "--id",
        "a",
        "--timeout",
        "200ms",
        "--output",
        "json",
    ];
    let output = run_without_cluster(&line);
    let error: serde_json::Value =
        serde_json::from_str(text(&output.stderr).lines().last().unwrap()).unwrap();
    let error = &error["error"];
    assert_eq!(
        (error["exit_code"].as_u64(), error["code"].as_str()),
        (Some(5), Some("UNAVAILABLE"))
    );
    assert_eq!(error["outcome"], "NOT_APPLIED");
    assert!(error["request_id"].is_string(), "{error}");
    assert_eq!(error["retryable"], true, "{error}");
}

#[test]
fn the_options_of_all_commands_are_below_the_commands_own() {
    let short = text(&holdfast(&["account", "get", "-h"]).stdout);
    assert!(!short.contains("--tls-ca") && short.contains("--help"), "{short}");
    let long = text(&holdfast(&["account", "get", "--help"]).stdout);
    let place = |words: &str| {
        long.find(words)
            .unwrap_or_else(|| panic!("{words} is missing in\n{long}"))
    };
    assert_eq!(long.matches("Connection:").count(), 1, "{long}");
    assert!(place("--stale") < place("Connection:") && place("Connection:") < place("--tls-ca"));
}

#[test]
fn fields_are_chosen_only_where_they_can_be_shown() {
    let lines: [(&[&str], &str); 5] = [
        (&["account", "list", "--fields", "state"], "--output json"),
        (
            &["account", "search", "email", "--fields", "state"],
            "--output json",
        ),
        (
            &["account", "lookup", "username", "ann", "ben", "--fields", "state"],
            "--output json",
        ),
        (&["export", "--format", "csv", "--fields", "state"], "--columns"),
        (&["export", "--restorable", "--fields", "state"], "--restorable"),
    ];
    for (line, words) in lines {
        let output = holdfast(line);
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{line:?}: {said}");
        assert!(said.contains(words), "{said}");
    }
}

/// A node may carry out a change after its caller was interrupted.
#[test]
fn an_interrupted_change_can_be_repeated_with_its_request_id() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let create = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["account", "create", "--timeout", "1m", "--endpoints", &address])
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let connection = silent.accept().unwrap();
    std::thread::sleep(Duration::from_millis(300));
    let process = rustix::process::Pid::from_child(&create);
    rustix::process::kill_process(process, rustix::process::Signal::INT).unwrap();
    let output = create.wait_with_output().unwrap();
    drop(connection);
    let said = text(&output.stderr);
    assert_eq!(exit_code(&output), 130, "{said}");
    assert!(
        said.contains("interrupted") && said.contains("with `--request-id 0"),
        "{said}"
    );
}
