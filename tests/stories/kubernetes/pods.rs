//! Real nodes and jobs run with the files, variables and arguments that the chart renders.

use std::time::Duration;

use holdfast_tests::cli::CommandOutput;
use holdfast_tests::cluster::binary;
use holdfast_tests::{eventually, skip};

use super::helm::{Helm, NEW_CLUSTER, ONE_REGION, list, succeeded};
use super::machines::{Machines, number};
use crate::released;

/// No test can reach the bucket of the values.
pub(super) const NO_BUCKET: &str =
    "backup.bucket=,backup.keySecret=,backup.environmentSecret=,backup.verify.schedule=";
const FOLDER: &str = "backup.bucket=,backup.environmentSecret=,backup.claim=shared,\
    config.backup.log_interval_seconds=1,backup.verify.args={--output=json}";
pub(super) const VOTERS: [u64; 3] = [10, 20, 30];

#[track_caller]
fn refused(output: &CommandOutput, code: i32, words: &str) {
    assert_eq!(output.code, Some(code), "{}{}", output.stdout, output.stderr);
    assert!(output.stderr.contains(words), "{}", output.stderr);
}

/// Installs three voters with an account, and waits until the scheduled verification finds it in
/// the encrypted backups.
async fn backed_up() -> Result<Machines, String> {
    let mut machines = Machines::new(Helm::new(&[])?);
    machines.helm.values = ONE_REGION;
    machines.install(FOLDER);
    machines.start_all(&VOTERS);
    succeeded(machines.run_job("init"));
    machines.has_members(&VOTERS, &[]).await;
    succeeded(machines.exec(10, "account create --id ada --email ada@example.com"));
    let status = succeeded(machines.exec(10, "cluster status --output json")).json();
    let indexes = list(&status["nodes"])
        .iter()
        .map(|node| number(&node["shards"][0]["committed_index"]));
    let committed = indexes.max().unwrap();
    eventually("a backup has the account", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let verified = machines.run_job("verify");
        verified.code == Some(0) && number(&verified.json()["log_index"]) >= committed
    })
    .await;
    Ok(machines)
}

#[tokio::test]
async fn nodes_bootstrap_a_cluster_join_it_and_return_without_their_volume() {
    let mut machines = match Helm::new(&[]) {
        Ok(helm) => Machines::new(helm),
        Err(why) => {
            return skip(
                "nodes_bootstrap_a_cluster_join_it_and_return_without_their_volume",
                &why,
            );
        }
    };
    for region in ["us", "eu"] {
        machines.install(&format!("region={region},{NO_BUCKET}"));
    }
    machines.start_all(&[110, 40, 30, 20, 10]);
    succeeded(machines.run_job("init"));
    machines.has_members(&[10, 20, 30], &[40, 110]).await;
    // The pod in the other region knows only its own region's endpoints.
    succeeded(machines.exec(110, "account create --id ada --email ada@example.com"));
    for id in [10, 20, 30, 40, 110] {
        machines.serves(id);
    }
    let is_sound =
        |status: String| status.contains("zone us-a: read replica 110") && !status.contains("ALARM");
    eventually("there is no alarm", async || {
        is_sound(machines.exec(110, "cluster status").stdout)
    })
    .await;

    // A voter, a replica, and a node that is no member any more.
    let removed = machines.exec(10, "cluster remove 40");
    // The call may go through node 40, which stops at once. Its outcome is then unknown.
    assert!(matches!(removed.code, Some(0 | 6)), "{}", removed.stderr);
    machines.has_members(&[10, 20, 30], &[110]).await;
    for id in [30, 40, 110] {
        machines.lose(id);
        machines.start(id);
    }
    machines
        .has_members(&[10, 20, 1_000_030], &[1_000_040, 1_000_110])
        .await;
    for id in [30, 40, 110] {
        machines.serves(id);
    }
    succeeded(machines.run_job("members"));
    // A second installation finds the volumes of the first.
    assert!(
        succeeded(machines.run_job("init"))
            .stdout
            .contains("exists already")
    );
}

#[tokio::test]
async fn one_region_is_restored_grows_to_five_voters_and_shrinks_again() {
    let mut machines = match backed_up().await {
        Ok(machines) => machines,
        Err(why) => {
            return skip(
                "one_region_is_restored_grows_to_five_voters_and_shrinks_again",
                &why,
            );
        }
    };
    // Empty pods bootstrap no second cluster, not even at a new installation.
    for id in VOTERS {
        machines.lose(id);
    }
    machines.start_all(&VOTERS);
    refused(&machines.run_job("init"), 4, "backup");
    refused(&machines.run_job("members"), 5, "has a leader");

    let set = format!("{FOLDER},{NEW_CLUSTER}");
    // All volumes are lost, so nothing can complete the archive.
    machines.upgrade(&format!(
        "{set},restore.acceptDataLoss=true,restore.node=10,restore.cluster=5f1f8f5e-8a8d-4f5b-9a57-1f2f4a6f7d11"
    ));
    succeeded(machines.run_job("fill"));
    machines.upgrade(&set);
    machines.start_all(&VOTERS);
    machines.has_members(&VOTERS, &[]).await;

    machines.upgrade(&format!(
        "{set},regions.eu.groups.a.count=2,regions.eu.groups.b.count=2"
    ));
    let now = machines.helm.succeed("date", &["--utc", "+%FT%T.%3NZ"]).stdout;
    for id in [11, 21] {
        machines.start(id);
    }
    machines.has_members(&[10, 20, 30], &[11, 21]).await;
    // The new number of voters applies once the leader has been restarted.
    let next = format!(
        "cluster upgrade --output json --timeout 30s --started-before {}",
        now.trim()
    );
    for _ in 0..3 {
        let id = number(&machines.exec(11, &next).json()["node_id"]);
        machines.start(id);
    }
    machines.has_members(&[10, 11, 20, 21, 30], &[]).await;
    machines.serves(21);

    machines.prepare_upgrade(&set);
    for id in [11, 21] {
        // The leadership may be moving to a preferred zone, and the job needs a leader.
        eventually(&format!("the job names node {id}"), async || {
            let job = machines.run_job("members");
            assert_ne!(job.code, Some(0), "{}", job.stdout);
            job.code == Some(4) && job.stderr.contains(&format!("node {id} on"))
        })
        .await;
        succeeded(machines.exec(10, &format!("cluster remove {id}")));
    }
    eventually("the pods may go", async || {
        machines.run_job("members").code == Some(0)
    })
    .await;
}

/// Kills all nodes after a write that none could archive, and deletes the `lost` volumes. Then
/// renders a restore as Argo CD does.
async fn restoring_after_a_failed_archive(lost: &[u64]) -> Result<(Machines, String), String> {
    let mut machines = backed_up().await?;
    let (mounted, unmounted) = (machines.helm.file("shared"), machines.helm.file("unmounted"));
    std::fs::rename(&mounted, &unmounted).unwrap();
    succeeded(machines.exec(10, "account create --id last"));
    for id in lost {
        machines.lose(*id);
    }
    machines.upgrade(&format!("{FOLDER},stopped=true"));
    std::fs::rename(&unmounted, &mounted).unwrap();
    let set = format!("{FOLDER},{NEW_CLUSTER},restore.node=10,restore.wait=1s");
    machines.install(&set);
    Ok((machines, set))
}

async fn start_the_restored_cluster(machines: &mut Machines) {
    machines.upgrade(&format!("{FOLDER},{NEW_CLUSTER}"));
    machines.start_all(&VOTERS);
    machines.has_members(&VOTERS, &[]).await;
    machines.serves(10);
}

#[tokio::test]
async fn a_restore_gets_the_last_writes_from_the_old_volumes() {
    let (mut machines, set) = match restoring_after_a_failed_archive(&[10]).await {
        Ok(both) => both,
        Err(why) => return skip("a_restore_gets_the_last_writes_from_the_old_volumes", &why),
    };
    // The restored node's own volume is lost, so only the other jobs can help.
    refused(&machines.run_job("fill"), 4, "may lack its last writes");
    succeeded(machines.run_job("archive-20"));
    refused(&machines.run_job("fill"), 4, "may lack its last writes");
    succeeded(machines.run_job("archive-30"));
    machines.install(&format!("{set},restore.args={{--replace}}"));
    let log = succeeded(machines.run_job("fill")).stdout;
    assert!(log.contains("the end is complete"), "{log}");
    // A complete archive is left as it is, even after a restored cluster has fenced it.
    let list_log = || machines.helm.succeed("sh", &["-c", "ls shared/log-*"]).stdout;
    let before = list_log();
    let again = succeeded(machines.run_job("archive-20")).stdout;
    assert!(again.contains("the end is complete"), "{again}");
    assert_eq!(list_log(), before);
    start_the_restored_cluster(&mut machines).await;
    succeeded(machines.exec(10, "account get last"));
}

#[tokio::test]
async fn a_restore_without_the_last_writes_needs_the_operators_consent() {
    let (mut machines, set) = match restoring_after_a_failed_archive(&VOTERS).await {
        Ok(both) => both,
        Err(why) => {
            return skip(
                "a_restore_without_the_last_writes_needs_the_operators_consent",
                &why,
            );
        }
    };
    refused(&machines.run_job("fill"), 4, "restore.acceptDataLoss");
    machines.install(&format!("{set},restore.acceptDataLoss=true"));
    succeeded(machines.run_job("fill"));
    start_the_restored_cluster(&mut machines).await;
    refused(&machines.exec(10, "account get last"), 3, "ACCOUNT_NOT_FOUND");
}

#[tokio::test]
async fn the_oldest_stored_cluster_comes_up_after_a_full_stop() {
    let mut machines = match Helm::new(&[]) {
        Ok(helm) => Machines::new(helm),
        Err(why) => return skip("the_oldest_stored_cluster_comes_up_after_a_full_stop", &why),
    };
    machines.helm.values = ONE_REGION;
    machines.upgrade(&format!(
        "{NO_BUCKET},clusterId={},regions.eu.groups.a.firstId=1,regions.eu.groups.b.firstId=2,\
         regions.eu.groups.c.firstId=3",
        released::CLUSTER_ID
    ));
    machines.fill_volumes(&released::sample("0.1.0"));
    succeeded(machines.run_job("settings"));

    // The first pod must outlast its wait for the others, and must get no client.
    machines.start(1);
    eventually("the first pod says what it waits for", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let status = machines.exec(1, "cluster status").stdout;
        status.contains("the leader raises the level once a majority")
    })
    .await;
    assert!(machines.passes(1, "startupProbe"));
    assert!(machines.passes(1, "livenessProbe"));
    assert!(!machines.passes(1, "readinessProbe"));

    // No job runs, and a majority is enough.
    for id in [2, 3] {
        machines.start(id);
        for ready in 1..=id {
            eventually("the pod is ready", async || {
                machines.passes(ready, "readinessProbe")
            })
            .await;
        }
    }
    succeeded(machines.exec(3, "account get ada1"));
    succeeded(machines.exec(3, "account create --id ada --email ada@example.com"));
    for id in 1..=3 {
        machines.serves(id);
    }
    let status = succeeded(machines.exec(1, "cluster status")).stdout;
    assert!(!status.contains("serves only from level"), "{status}");
}

/// A pod on a busy machine accepts connections long before it answers them.
#[test]
fn the_bootstrap_outlasts_a_silent_handshake() {
    let folder = tempfile::tempdir().unwrap();
    let holdfast = |line: &str| -> CommandOutput {
        let mut command = std::process::Command::new(binary());
        command.env_clear().current_dir(folder.path());
        command.args(line.split(' ')).output().unwrap().into()
    };
    succeeded(holdfast("cert create-ca"));
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, began) = (silent.local_addr().unwrap(), std::time::Instant::now());
    let output = holdfast(&format!(
        "cluster init --wait 6s --tls-ca ca.pem --admin-endpoints {address}"
    ));
    assert!(began.elapsed() >= Duration::from_secs(6), "{}", output.stderr);
    assert!(output.stderr.contains(&address.to_string()), "{}", output.stderr);
}

#[tokio::test]
async fn a_cluster_begins_with_a_load() {
    let mut machines = match Helm::new(&[]) {
        Ok(helm) => Machines::new(helm),
        Err(why) => return skip("a_cluster_begins_with_a_load", &why),
    };
    machines.helm.values = ONE_REGION;
    std::fs::create_dir(machines.helm.file("accounts")).unwrap();
    let table = "account_id,email\nada,ada@example.com\neve,ada@example.com\n";
    machines.helm.write("accounts/all.csv", table);
    // The pods of the later upgrade get their addresses first, because the job needs them.
    machines.upgrade(NO_BUCKET);
    machines.install(&format!(
        "{NO_BUCKET},load.node=10,load.file=/mnt/input/all.csv,\
         load.input.persistentVolumeClaim.claimName=accounts"
    ));
    // Neither a rejected line nor a second run may look like a success.
    let first = machines.run_job("fill");
    assert_eq!(first.code, Some(7), "{}", first.stderr);
    refused(&machines.run_job("fill"), 4, "already belongs to node");
    machines.start_all(&VOTERS);
    machines.has_members(&VOTERS, &[]).await;
    machines.serves(30);
}

#[tokio::test]
async fn the_last_volume_becomes_a_new_cluster_and_wrong_changes_are_refused() {
    let mut machines = match backed_up().await {
        Ok(machines) => machines,
        Err(why) => {
            return skip(
                "the_last_volume_becomes_a_new_cluster_and_wrong_changes_are_refused",
                &why,
            );
        }
    };
    machines.lose(10);
    machines.lose(30);
    let set = format!("{FOLDER},{NEW_CLUSTER}");
    machines.upgrade(&format!("{set},recover.node=20"));
    assert!(
        succeeded(machines.run_job("fill"))
            .stdout
            .contains("--lost 10,30")
    );
    machines.upgrade(&format!("{set},recover.node=20,recover.lost={{10,30}}"));
    succeeded(machines.run_job("fill"));
    machines.upgrade(&set);
    succeeded(machines.run_job("settings"));
    machines.start_all(&VOTERS);
    machines.has_members(&VOTERS, &[]).await;
    machines.serves(30);

    // A rollback would lead to the old data.
    machines.prepare_upgrade(FOLDER);
    refused(&machines.run_job("members"), 4, "the running cluster is 0e7a1c52");
    for (mistake, words) in [
        ("limits.max_stream=8", "max_stream"),
        ("log.level=loud", "log.level"),
    ] {
        machines.prepare_upgrade(&format!("{set},config.{mistake}"));
        refused(&machines.run_job("settings"), 2, words);
    }
}
