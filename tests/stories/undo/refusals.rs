//! Each refusal names its cause, and comes before any write.

use std::fs;
use std::path::PathBuf;

use holdfast_tests::{cli, eventually};

use super::Stage;

async fn refused(stage: &Stage, code: i32, words: &str, cause: &str) {
    let output = stage.ends(code, words).await;
    assert!(output.stderr.contains(cause), "{words}: {}", output.stderr);
    assert_eq!(output.stdout, "");
}

/// The complete files of the cluster's log or ledger, in order.
fn files(stage: &Stage, directory: &str) -> Vec<PathBuf> {
    let directory = stage
        .folder
        .path()
        .join(format!("{directory}-{}", stage.cluster.cluster_id));
    let mut all: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path())
        .collect();
    all.retain(|path| {
        path.file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .chars()
            .all(|c| c.is_ascii_digit() || c == '-')
    });
    all.sort();
    all
}

#[tokio::test]
async fn an_undo_that_cannot_be_right_writes_nothing() {
    let (mut stage, mut other) = tokio::join!(Stage::start(1), Stage::start(1));
    other.back_up().await;
    stage.script("", "collection set cart --feed true\naccount create --id ada\naccount create --id bob\nkey create wrong").await;
    stage.back_up().await;
    stage
        .script(
            "--actor job",
            "account update ada --set plan=free\nitem put ada cart a --json 1",
        )
        .await;
    let undo = "UNDO --by-actor job --apply";
    let foreign = format!(
        "undo {}/place --since 0s --by-actor job --apply",
        other.folder.path().display()
    );
    stage.write("other", &"cd".repeat(32));
    for (code, words, cause) in [
        (2, "UNDO --apply", "--by-actor"),
        (2, "UNDO --by-actor= --apply", "empty"),
        (2, "UNDO --by-actor job --until 1h", "must end after"),
        (3, "UNDO --by-actor jbo --apply", "no change"),
        (
            3,
            "UNDO --account ada --account typo --apply",
            "ACCOUNT_NOT_FOUND",
        ),
        (
            4,
            "undo place --by-actor job --since 1h --apply",
            "before the oldest backup",
        ),
        (4, "account past ada place --at 1h", "before the oldest backup"),
        (2, "account past ada place --at 2999-01-01T00:00:00Z", "future"),
        (4, &foreign, "another cluster"),
        (2, undo, "needs the root key"),
        (2, &format!("{undo} --root-key-file wrong"), "cannot be opened"),
        (2, &format!("{undo} ROOT --key-file other"), "--key-file"),
        (2, "account where plan=free", "not a field"),
        (
            2,
            "account where attributes.plan!= --unset locale --apply",
            "not a condition",
        ),
        (
            2,
            "account where has:locale --set locale=de --unset locale",
            "twice",
        ),
        (2, "account where has:locale --apply", "--set"),
    ] {
        refused(&stage, code, words, cause).await;
    }
    let mut keyless = stage.command(undo);
    keyless.env_remove("HOLDFAST_BACKUP_KEY_FILE");
    assert!(cli::finish(keyless).await.stderr.contains("--key-file"));
    gaps_are_refused(&stage).await;
}

/// The cluster would repair its own place. So this one only links to some of its directories.
async fn gaps_are_refused(stage: &Stage) {
    stage.ok("account purge bob --reason asked").await;
    let (place, linked) = (
        stage.folder.path().join("place"),
        stage.folder.path().join("linked"),
    );
    fs::create_dir(&linked).unwrap();
    for name in fs::read_dir(&place)
        .unwrap()
        .map(|entry| entry.unwrap().file_name())
    {
        if !name.to_str().unwrap().starts_with("erasures-") {
            std::os::unix::fs::symlink(place.join(&name), linked.join(&name)).unwrap();
        }
    }
    let undo = "undo linked --by-actor job --since BEFORE ROOT";
    eventually("the purge is recorded", async || {
        cli::finish(stage.command(undo)).await.code != Some(0)
    })
    .await;
    let undo = format!("{undo} --apply");
    refused(stage, 4, &undo, "ledger of erasures lacks").await;

    let log = linked.join(format!("log-{}", stage.cluster.cluster_id));
    fs::remove_file(&log).unwrap();
    fs::create_dir(&log).unwrap();
    refused(stage, 5, &format!("{undo} --timeout 5s"), "archived log ends").await;
    let last = files(stage, "place/log").pop().unwrap();
    fs::copy(&last, log.join(last.file_name().unwrap())).unwrap();
    refused(stage, 4, &undo, "has a gap").await;
    assert_eq!(stage.ok("account get ada").await.json()["account"]["etag"], "2");
}
