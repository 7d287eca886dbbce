//! Imports and exports that need no cluster, or fail without one.

use std::time::{Duration, Instant};

use super::*;

#[test]
fn a_dry_run_reports_what_has_no_place_without_a_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("users.json");
    let user = r#"{"user_id":"auth0|1","email":"ann@example.org","last_ip":"198.51.100.7"}"#;
    std::fs::write(&path, user).unwrap();
    let import = |options: &[&str]| {
        let file = ["import", path.to_str().unwrap(), "--dry-run"];
        holdfast(&[&file[..], options, &DEAD_ENDPOINTS[..]].concat())
    };
    let planned = import(&["--from", "auth0"]);
    let report = text(&planned.stdout);
    assert_eq!(exit_code(&planned), 0, "{}", text(&planned.stderr));
    for words in ["1 to create", "last_ip", "000.00.000.0", "nothing was written"] {
        assert!(report.contains(words), "{words} is missing in\n{report}");
    }
    assert!(!report.contains("198.51"), "{report}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);

    for (options, words) in [
        (&["--from", "keycloak"][..], "use --from auth0"),
        (&["--from", "csv"], "contains JSON"),
        (&["--from", "auth0", "--map", "email=E-Mail"], "--from csv"),
        (&["--from", "nonsense"], "possible values"),
        (&["--map", "email=E-Mail"], "--from"),
        (&["--without-credentials"], "--from"),
    ] {
        let refused = import(options);
        let message = text(&refused.stderr);
        assert_eq!(exit_code(&refused), 2, "{options:?}: {message}");
        assert!(message.contains(words), "{options:?}: {message}");
    }
}

#[test]
fn an_export_refuses_columns_that_do_not_exist_or_do_not_apply() {
    let lines: [(&[&str], &str); 4] = [
        (&["--format", "csv", "--columns", "e-mail"], "account_id, state,"),
        (&["--format", "csv", "--columns", "email,email"], "email twice"),
        (&["--columns", "email"], "--format csv"),
        (&["--format", "parquet", "--restorable"], "JSON"),
    ];
    for (options, words) in lines {
        let output = holdfast(&[&["export"][..], options].concat());
        let message = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{options:?}: {message}");
        assert!(message.contains(words), "{options:?}: {message}");
    }
}

#[test]
fn a_copy_that_was_deleted_without_its_position_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (copy, cursor) = (path("copy.jsonl"), path("cursor"));
    std::fs::write(&cursor, "AQID\n").unwrap();
    let line = ["watch", &copy, "--cursor-file", &cursor, "--timeout", "200ms"];
    for (snapshot, is_warned) in [("--accounts", false), ("--snapshot", true)] {
        let _ = std::fs::remove_file(&copy);
        let output = holdfast(&[&line[..], &[snapshot], &DEAD_ENDPOINTS].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 5, "{said}");
        assert_eq!(said.contains("delete that file, too"), is_warned, "{said}");
    }
}

#[test]
fn an_export_without_a_cluster_is_attempted_once() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("accounts.jsonl");
    let line = ["export", file.to_str().unwrap(), "--timeout", "300ms"];
    let output = holdfast(&[&line[..], &DEAD_ENDPOINTS].concat());
    let said = text(&output.stderr);
    assert_eq!(exit_code(&output), 5, "{said}");
    assert!(!said.contains("starting again"), "{said}");
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn an_export_warns_of_a_name_that_means_another_format() {
    let directory = tempfile::tempdir().unwrap();
    for (name, format, is_warned) in [
        ("a.csv", "json", true),
        ("a.CSV", "json", true),
        ("a.csv", "csv", false),
        ("a.jsonl", "json", false),
    ] {
        let file = directory.path().join(name).display().to_string();
        let line = ["export", &file, "--format", format, "--timeout", "200ms"];
        let said = text(&holdfast(&[&line[..], &DEAD_ENDPOINTS].concat()).stderr);
        assert_eq!(said.contains("add --format csv"), is_warned, "{said}");
    }
}

#[test]
fn a_directory_is_no_file_and_nothing_is_left_beside_it() {
    let parent = tempfile::tempdir().unwrap();
    let directory = parent.path().join("accounts");
    std::fs::create_dir(&directory).unwrap();
    let directory = directory.to_str().unwrap();
    for line in [&["import", directory][..], &["export", "--out", directory]] {
        let output = holdfast(&[line, &DEAD_ENDPOINTS, &["--timeout", "200ms"]].concat());
        assert_eq!(exit_code(&output), 2, "{line:?}: {}", text(&output.stderr));
        assert!(
            text(&output.stderr).contains("is a directory; name the"),
            "{line:?}: {}",
            text(&output.stderr)
        );
    }
    assert_eq!(std::fs::read_dir(parent.path()).unwrap().count(), 1);
}

#[test]
fn a_failed_import_keeps_its_id() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("accounts.jsonl");
    std::fs::write(&file, "{\"account_id\":\"a\"}\n").unwrap();
    let line = ["import", file.to_str().unwrap(), "--timeout", "200ms"];
    let first = holdfast(&[&line[..], &DEAD_ENDPOINTS].concat());
    assert_eq!(exit_code(&first), 5, "{}", text(&first.stderr));
    let reminder = std::fs::read_to_string(directory.path().join("accounts.jsonl.import-id")).unwrap();
    let id = reminder.split_whitespace().next().unwrap();
    assert!(text(&first.stderr).contains(id), "{}", text(&first.stderr));
    let again = holdfast(&[&line[..], &DEAD_ENDPOINTS].concat());
    assert!(
        text(&again.stderr).contains(id),
        "running it again resumes: {}",
        text(&again.stderr)
    );
}

/// An unreadable file causes one error with a solution, before the cluster is contacted.
#[test]
fn a_file_that_holds_no_accounts_is_named_once() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("accounts");
    let name = path.to_str().unwrap();
    for (content, words) in [
        (&b"\x1f\x8b\x08\0\0\0"[..], "Unpack a compressed file"),
        (b"PK\x03\x04\x14\0", "CSV UTF-8"),
        (b"i\0d\0\n\0a\0\n\0", "--encoding utf-16le"),
        (b"\xff\xfe\0\0{\0\0\0}\0\0\0", "iconv -f utf-32"),
        (
            b"id,attributes.Stra\xdfe\n1,a\n",
            "line 1 has bytes that do not fit",
        ),
        (b"ann\nben\ncem\n", "one JSON object per line"),
        (b"email,shoe size\na@example.org,43\n", "rename or remove them"),
        (b"id,display_name\n1,Ann\n2,Zo\xeb\n", "--encoding windows-1252"),
    ] {
        std::fs::write(&path, content).unwrap();
        let output = holdfast(&[&["import", name][..], &DEAD_ENDPOINTS].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), 2, "{said}");
        assert!(said.contains(words) && said.lines().count() <= 3, "{said}");
    }
    std::fs::write(&path, "id,display_name\n1,Zoë\n").unwrap();
    let output = holdfast(
        &[
            &["import", name, "--encoding", "windows-1252"][..],
            &DEAD_ENDPOINTS,
        ]
        .concat(),
    );
    let said = text(&output.stderr);
    assert!(
        exit_code(&output) == 2 && said.contains("omit --encoding"),
        "{said}"
    );
    std::fs::write(&path, "{}\n").unwrap();
    let output = holdfast(&["import", name, "--restore", "--mode", "upsert"]);
    assert_eq!(exit_code(&output), 2, "{}", text(&output.stderr));
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 1);
}

/// A CSV row is rarely a complete account, so it must not replace an account by mistake.
#[test]
fn a_table_replaces_accounts_only_on_purpose() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("accounts.csv");
    let name = path.to_str().unwrap();
    let (by_id, by_email) = ("account_id;display_name\nu1;Jürg\n", "email\na@example.org\n");
    let cases: [(&str, &[&str], i32, &str); 9] = [
        (by_id, &["--mode", "upsert"], 2, "add --replace"),
        (by_id, &["--mode", "upsert", "--replace"], 5, "import "),
        (by_id, &["--mode", "skip"], 5, "import "),
        (by_id, &["--mode", "patch"], 5, "import "),
        (by_email, &["--mode", "patch"], 2, "no column account_id"),
        (
            by_email,
            &["--mode", "upsert", "--replace"],
            2,
            "no column account_id",
        ),
        (by_email, &["--mode", "skip"], 2, "no column account_id"),
        (by_id, &["--mode", "upsert", "--from", "csv"], 2, "add --replace"),
        (
            by_email,
            &["--mode", "skip", "--from", "csv"],
            2,
            "--map account_id=",
        ),
    ];
    for (table, options, expected, words) in cases {
        std::fs::write(&path, table).unwrap();
        let line = ["import", name, "--timeout", "200ms"];
        let output = holdfast(&[&line[..], &DEAD_ENDPOINTS, options].concat());
        let said = text(&output.stderr);
        assert_eq!(exit_code(&output), expected, "{options:?}: {said}");
        assert!(said.contains(words), "{said}");
    }
}

#[test]
fn a_restore_from_a_pipe_says_that_the_rules_are_missing() {
    for (line, warns) in [
        (&["import", "-", "--restore"][..], true),
        (&["import", "-"], false),
    ] {
        let output = holdfast(&[line, &DEAD_ENDPOINTS, &["--timeout", "200ms"]].concat());
        let said = text(&output.stderr);
        assert_eq!(
            said.contains("rules of realms/default are not restored"),
            warns,
            "{said}"
        );
    }
}

#[test]
fn an_interrupted_import_does_not_wait_for_its_input() {
    let mut import = Command::new(env!("CARGO_BIN_EXE_holdfast"))
        .args(["import", "-", "--timeout", "1m"])
        .args(DEAD_ENDPOINTS)
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // The command prints how to resume as soon as it has started.
    let mut said = std::io::BufReader::new(import.stderr.take().unwrap());
    std::io::BufRead::read_line(&mut said, &mut String::new()).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    let process = rustix::process::Pid::from_child(&import);
    rustix::process::kill_process(process, rustix::process::Signal::INT).unwrap();
    let end = Instant::now() + Duration::from_secs(30);
    let status = loop {
        if let Some(status) = import.try_wait().unwrap() {
            break status;
        }
        assert!(Instant::now() < end, "it still waits for its input");
        std::thread::sleep(Duration::from_millis(20));
    };
    assert_eq!(status.code(), Some(130));
}
