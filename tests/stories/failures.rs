//! Lost quorums and damaged disks. Without a quorum, every call fails before its deadline. A node
//! with damaged data stops with one clear message, and the other nodes keep working.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use holdfast_tests::api::{self, http_get};
use holdfast_tests::cluster::Cluster;
use holdfast_tests::load::{self, Load};
use holdfast_tests::{cli, eventually};
use holdfast_wire::status::OutcomeView;
use holdfast_wire::v1;
use tonic::{Code, Status};

/// Two of three nodes are down. The third fails every call with UNAVAILABLE before the deadline,
/// and says whether a write may have taken effect. It works again as soon as one of the others is
/// back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_quorum_calls_fail_inside_their_deadline() {
    let mut cluster = Cluster::start().await;
    let last = cluster.leader().await;
    let others: Vec<u64> = cluster.founders().into_iter().filter(|id| *id != last).collect();
    let mut accounts = api::accounts(&cluster.client_address(last)).await.unwrap();
    let create = api::create("kept", "kept@example.com", &api::request_id());
    accounts
        .create_account(api::request(create, api::CALL_LIMIT))
        .await
        .unwrap();
    for id in &others {
        cluster.kill(*id);
    }

    let deadline = Duration::from_secs(2);
    let write = api::set_counter("kept", 1, &api::request_id());
    let mut late = 0;
    for round in 0..3 {
        let began = Instant::now();
        let status = accounts
            .update_account(api::request(write.clone(), deadline))
            .await
            .expect_err("a write without a quorum was acknowledged");
        assert!(
            began.elapsed() < deadline + Duration::from_secs(2),
            "round {round} took {:?}",
            began.elapsed()
        );
        let answered = node_answered(&status);
        late += usize::from(!answered);
        // The first write is in the leader's log, so its outcome is not decided yet.
        if round == 0 && answered {
            assert_eq!(api::outcome(&status), OutcomeView::Unknown, "{status:?}");
        }

        let began = Instant::now();
        let status = accounts
            .get_account(api::request(api::get("kept"), deadline))
            .await
            .expect_err("a linearizable read without a quorum was answered");
        assert!(
            began.elapsed() < deadline + Duration::from_secs(2),
            "round {round} took {:?}",
            began.elapsed()
        );
        late += usize::from(!node_answered(&status));
    }
    assert!(late < 3, "{late} of 6 calls had no answer before their deadline");

    cluster.spawn(others[0]);
    cluster.leader().await;
    let client = cluster.client();
    let options = holdfast_client::CallOptions::deadline(Duration::from_secs(30));
    client.update_account(write, &options).await.unwrap();
    let read = client.get_account(api::get("kept"), &options).await.unwrap();
    let account = read.account.unwrap();
    assert_eq!(
        (api::counter(&account), account.revision),
        (1, 2),
        "the write ran once"
    );
}

/// Whether the node's own error arrived before the deadline. The node sends it 50 ms before, so on
/// a busy machine the caller sometimes gives up first.
fn node_answered(status: &Status) -> bool {
    if status.code() == Code::Cancelled && status.message() == "Timeout expired" {
        return false;
    }
    assert!(
        matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded),
        "{status:?}"
    );
    true
}

/// The only running node of three reports within seconds that writes are impossible: in its status,
/// in its health state for load balancers, and in the metric for alerts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_a_quorum_does_not_report_itself_as_leader() {
    let mut cluster = Cluster::start().await;
    let last = cluster.leader().await;
    // Nodes update this metric every few seconds.
    eventually("the metric shows the leader", async || {
        metric(&cluster, last, "holdfast_raft_is_leader").await.as_deref() == Some("1")
    })
    .await;
    for id in cluster.founders().into_iter().filter(|id| *id != last) {
        cluster.kill(id);
    }
    let until = Instant::now() + Duration::from_secs(15);
    loop {
        let status = cluster.status(last).await.unwrap();
        let shard = &status.shards[0];
        let node = status.node.as_ref().unwrap();
        if shard.role() == v1::ReplicaRole::NoQuorum
            && shard.leader_node_id == 0
            && node.serving() == v1::ServingState::NoQuorum
            && node
                .alarms
                .iter()
                .any(|alarm| alarm.kind() == v1::AlarmKind::NoLeader)
            && metric(&cluster, last, "holdfast_raft_is_leader").await.as_deref() == Some("0")
        {
            break;
        }
        assert!(Instant::now() < until, "{status:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let output = cli::run(&cluster, &["cluster", "status"]).await;
    assert_eq!(output.code, Some(5), "{}{}", output.stdout, output.stderr);
    assert!(
        output.stdout.contains("NO_QUORUM") && !output.stdout.contains(" LEADER "),
        "{}",
        output.stdout
    );
}

/// The value of a metric without labels in a node's `/metrics`.
pub(crate) async fn metric(cluster: &Cluster, id: u64, name: &str) -> Option<String> {
    let metrics = http_get(&cluster.metrics_address(id), "/metrics").await;
    let line = metrics
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
    line.map(str::to_owned)
}

/// Path and length of the newest write-ahead log in a data directory.
fn newest_log(data: &Path) -> (PathBuf, u64) {
    let mut logs = Vec::new();
    let mut directories = vec![data.to_path_buf()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap().flatten() {
            let path = entry.path();
            if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "log") {
                logs.push((path.clone(), entry.metadata().unwrap().len()));
            }
        }
    }
    logs.sort();
    logs.pop().expect("a data directory with a write-ahead log")
}

/// Bits flip in the middle of the synced part of the log. RocksDB alone would silently recover only
/// the records before the damage. The node would then have lost votes and entries that the cluster
/// relies on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_damaged_below_the_synced_mark_stops_only_that_node() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 8);
    load.progress(300).await;
    let victim = cluster.follower().await;
    cluster.kill(victim);

    let (log, _) = newest_log(&cluster.data_dir(victim));
    let file = fs::File::options().read(true).write(true).open(&log).unwrap();
    // The file is preallocated with zeros, so its last non-zero byte is the last one written.
    let written = fs::read(&log)
        .unwrap()
        .iter()
        .rposition(|byte| *byte != 0)
        .unwrap() as u64;
    let mut damage = [0; 64];
    file.read_exact_at(&mut damage, written / 2).unwrap();
    file.write_all_at(&damage.map(|byte| byte ^ 0x5a), written / 2)
        .unwrap();
    drop(file);

    let (_, output) = cluster.expect_refusal(victim);
    assert!(
        output.contains("mark") || output.contains("damage"),
        "the error does not say what happened:\n{output}"
    );
    assert!(
        output.contains("new id"),
        "the error does not say what to do:\n{output}"
    );

    load.progress(100).await;
    let counters = load.stop().await;
    load::verify_everywhere(&cluster, &counters).await;
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// The first file of the RocksDB directory, by name, that `like` accepts.
fn store_file(data: &Path, like: impl Fn(&str) -> bool) -> PathBuf {
    let mut files: Vec<PathBuf> = fs::read_dir(data.join("db"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| like(path.file_name().unwrap().to_str().unwrap()))
        .collect();
    files.sort();
    files.remove(0)
}

/// Flips a bit in each SST file of a data directory.
pub(crate) fn damage_tables(data: &Path) {
    let files = fs::read_dir(data.join("db")).unwrap().flatten();
    // The data blocks come first in an SST file. A killed node may leave an empty file behind.
    let offset = 20;
    let tables: Vec<PathBuf> = files
        .map(|file| file.path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "sst"))
        .filter(|path| fs::metadata(path).unwrap().len() > offset)
        .collect();
    assert!(!tables.is_empty());
    tables.iter().for_each(|table| flip(table, offset as usize));
}

fn flip(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 0x10;
    fs::write(path, bytes).unwrap();
}

/// The only error line of a node that ended with exit code 9.
pub(crate) fn only_error(status: std::process::ExitStatus, output: &str) -> String {
    assert_eq!(status.code(), Some(9), "{output}");
    let errors: Vec<&str> = output
        .lines()
        .filter(|line| line.starts_with("error: "))
        .collect();
    assert_eq!(errors.len(), 1, "expected exactly one message:\n{output}");
    errors[0].to_owned()
}

/// Every kind of damage that is found at start ends the process with exit code 9 and one message,
/// which names the file, the problem and the solution. The node changes nothing: the original
/// directory still works afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_directory_ends_the_process_with_one_message() {
    type Damage = fn(&Path);
    let table: [(&str, Damage, &str); 8] = [
        (
            "FORMAT lost",
            |data| fs::remove_file(data.join("FORMAT")).unwrap(),
            "/FORMAT is missing",
        ),
        (
            "FORMAT is no text",
            |data| fs::write(data.join("FORMAT"), [0xff, 0xfe]).unwrap(),
            "/FORMAT does not contain a format version",
        ),
        (
            "mark lost",
            |data| fs::remove_file(data.join("synced")).unwrap(),
            "/synced is missing",
        ),
        (
            "store lost",
            |data| fs::remove_dir_all(data.join("db")).unwrap(),
            "/db is missing",
        ),
        (
            "CURRENT lost",
            |data| fs::remove_file(data.join("db/CURRENT")).unwrap(),
            "/db/CURRENT is missing",
        ),
        (
            "manifest lost",
            |data| fs::remove_file(store_file(data, |name| name.starts_with("MANIFEST-"))).unwrap(),
            " is missing",
        ),
        (
            "manifest damaged",
            |data| flip(&store_file(data, |name| name.starts_with("MANIFEST-")), 20),
            " is damaged (RocksDB: Corruption",
        ),
        (
            "table lost",
            |data| fs::remove_file(store_file(data, |name| name.ends_with(".sst"))).unwrap(),
            ".sst is missing",
        ),
    ];
    let mut cluster = filled().await;
    cluster.terminate(1, Duration::from_secs(30));
    let data = cluster.data_dir(1);
    let whole = cluster.path().join("whole");
    copy(&data, &whole);
    for (name, damage, words) in table {
        fs::remove_dir_all(&data).unwrap();
        copy(&whole, &data);
        damage(&data);
        let (status, output) = cluster.expect_refusal(1);
        let why = only_error(status, &output);
        for words in [words, "Nothing was changed", "`holdfast cluster replace`"] {
            assert!(why.contains(words), "{name}: {why}");
        }
    }
    fs::remove_dir_all(&data).unwrap();
    copy(&whole, &data);
    cluster.spawn(1);
    cluster.leader().await;
    read_kept(&cluster).await.unwrap();
}

/// A cluster of one node, with an account in an SST file.
async fn filled() -> Cluster {
    let mut cluster = Cluster::single().await;
    let create = api::create("kept", "kept@example.com", &api::request_id());
    let options = holdfast_client::CallOptions::deadline(Duration::from_secs(30));
    cluster.client().create_account(create, &options).await.unwrap();
    // At start, RocksDB writes the contents of its write-ahead log to SST files.
    cluster.terminate(1, Duration::from_secs(30));
    cluster.spawn(1);
    cluster.leader().await;
    cluster
}

async fn read_kept(cluster: &Cluster) -> Result<(), holdfast_client::ClientError> {
    let options = holdfast_client::CallOptions::deadline(Duration::from_secs(5));
    let read = cluster.client().get_account(api::get("kept"), &options).await?;
    assert_eq!(read.account.unwrap().account_id, "kept");
    Ok(())
}

/// A bit flips in each SST file. RocksDB finds the damage at start or at a read. In both cases the
/// node ends, serves no data that it cannot read, and does not start again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_table_ends_the_process_when_it_is_read() {
    let mut cluster = filled().await;
    cluster.terminate(1, Duration::from_secs(30));
    damage_tables(&cluster.data_dir(1));
    let before = cluster.log(1).len();
    cluster.spawn(1);
    let end = Instant::now() + Duration::from_secs(60);
    let status = loop {
        assert!(
            read_kept(&cluster).await.is_err(),
            "a read from a damaged table succeeded"
        );
        if let Some(status) = cluster.wait_stopped(1, Duration::from_millis(200)) {
            break status;
        }
        assert!(
            Instant::now() < end,
            "the node still runs:\n{}",
            &cluster.log(1)[before..]
        );
    };
    let met = only_error(status, &cluster.log(1)[before..]);
    for words in ["Corruption", ".sst", "`holdfast cluster replace`"] {
        assert!(met.contains(words), "{met}");
    }
    // A restarted node reports the damage before it votes or leads.
    let (status, output) = cluster.expect_refusal(1);
    let refused = only_error(status, &output);
    for words in ["/DAMAGED, written by an earlier process, says: ", ".sst"] {
        assert!(refused.contains(words), "{refused}");
    }
}
