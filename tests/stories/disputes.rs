//! One voter is down, and another has a damaged state with right checksums, as faulty memory leaves
//! it. Clients write all the time. No acknowledged write is lost, and no sound node stops.
//!
//! `HOLDFAST_DISPUTE_ROUNDS` repeats each story. `cargo xtask test upgrade` runs one more story, in
//! the middle of an upgrade.

use std::fs::{self, File};
use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use holdfast_tests::cluster::{Cluster, LEADER_LIMIT, Options, binary};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, eventually};
use holdfast_wire::v1;

use crate::upgrade::{previous_release, serve};

/// With these settings, a node leaves the election to another one.
const PATIENT: &str = "[raft]\nelection_timeout_ms_min = 2000\nelection_timeout_ms_max = 2500\n";

/// The node whose state is damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Damaged {
    Leader,
    Follower,
}

/// CRC-32C as RocksDB stores it.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    let step = |crc: u32, _| (crc >> 1) ^ (0x82f6_3b78 * (crc & 1));
    let crc = !bytes
        .iter()
        .fold(!0, |crc, byte| (0..8).fold(crc ^ u32::from(*byte), step));
    crc.rotate_right(15).wrapping_add(0xa282_ead8).to_le_bytes()
}

/// The fragments of a write-ahead log, whose format `holdfast_storage_rocksdb` describes.
fn fragments(log: &[u8], number: u32) -> Vec<Range<usize>> {
    const BLOCK: usize = 32 * 1024;
    let (mut found, mut at) = (Vec::new(), 0);
    loop {
        if BLOCK - at % BLOCK < 11 {
            at = at.next_multiple_of(BLOCK);
        }
        let Some(header) = log.get(at..at + 11) else {
            return found;
        };
        let end = at + 11 + usize::from(u16::from_le_bytes([header[4], header[5]]));
        let is_whole = log
            .get(at + 6..end)
            .is_some_and(|rest| checksum(rest) == header[..4]);
        if !is_whole || header[7..] != number.to_le_bytes() {
            return found;
        }
        found.push(at..end);
        at = end;
    }
}

/// Changes a bit of the newest state digest in the write-ahead log, and corrects the checksum.
fn damage_digest(data: &Path) {
    // The length of the state's key, and the key. The value's length follows, then the value.
    const KEY: &[u8] = b"\x05\0\0\0\0s";
    const DIGEST_AT: usize = KEY.len() + 1 + 41;
    let files = fs::read_dir(data.join("db")).unwrap();
    let files = files.map(|file| file.unwrap().path());
    let logs = files.filter(|path| path.extension().is_some_and(|end| end == "log"));
    let path = logs.max().unwrap();
    let number = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
    let mut log = fs::read(&path).unwrap();
    let fragments = fragments(&log, number);
    // A row may continue in the next fragment.
    let contents = fragments.iter().flat_map(|part| part.start + 11..part.end);
    let contents: Vec<usize> = contents.collect();
    let is_state = |places: &[usize]| {
        let start: Vec<u8> = places[..KEY.len() + 2].iter().map(|at| log[*at]).collect();
        matches!(start.strip_prefix(KEY), Some([57, 1] | [65, 2]))
    };
    let state = contents.windows(DIGEST_AT + 1).rfind(|places| is_state(places));
    let at = state.expect("the log has the state")[DIGEST_AT];
    log[at] ^= 1;
    let fragment = fragments.iter().find(|part| part.contains(&at)).unwrap();
    let checksum = checksum(&log[fragment.start + 6..fragment.end]);
    log[fragment.start..fragment.start + 4].copy_from_slice(&checksum);
    fs::write(path, log).unwrap();
}

/// Waits until the node raises its alarm, and checks that it serves nothing then.
async fn is_suspect(cluster: &Cluster, node: u64) {
    eventually("the node knows that it differs", async || {
        let status = cluster.status(node).await.and_then(|status| status.node);
        let alarms = status.unwrap_or_default().alarms;
        alarms
            .iter()
            .any(|alarm| alarm.kind() == v1::AlarmKind::ReplicaDiffers)
    })
    .await;
    let mut accounts = api::accounts(&cluster.client_address(node)).await.unwrap();
    let read = accounts.get_account(api::request(api::get("nobody"), api::CALL_LIMIT));
    let (reason, _) = api::error_info(&read.await.unwrap_err());
    assert_eq!(reason, "NODE_NOT_SERVING");
}

/// Starts a node with the program of the previous release, or else with this one.
fn spawn(cluster: &mut Cluster, node: u64, previous: Option<&Path>) {
    let command = serve(cluster, node, previous.unwrap_or(&binary()));
    cluster.spawn_command(node, command);
}

/// `previous`: the release that creates the cluster, and that the absent voter still runs when it
/// returns. `keeps_leading`: whether the leader goes on running while the absent voter returns.
async fn story(which: Damaged, previous: Option<&Path>, keeps_leading: bool) {
    let mut cluster = Cluster::lay_out(Options::default());
    for node in cluster.founders() {
        spawn(&mut cluster, node, previous);
    }
    cluster.leader().await;
    let load = Load::start(&cluster, 2);
    load.progress(10).await;
    let absent = cluster.follower().await;
    cluster.kill(absent);
    load.progress(40).await;
    let leader = cluster.leader().await;
    let follower = 6 - absent - leader;
    let (damaged, sound) = match which {
        Damaged::Leader => (leader, follower),
        Damaged::Follower => (follower, leader),
    };
    cluster.kill_all();
    damage_digest(&cluster.data_dir(damaged));
    let settings = File::options().append(true).open(cluster.config_path(follower));
    settings.unwrap().write_all(PATIENT.as_bytes()).unwrap();
    cluster.spawn(leader);
    cluster.spawn(follower);
    is_suspect(&cluster, damaged).await;
    is_suspect(&cluster, sound).await;

    if !keeps_leading {
        cluster.kill(leader);
        cluster.spawn(leader);
    }
    let logged = cluster.log(damaged).len();
    spawn(&mut cluster, absent, previous);
    let ended = cluster.wait_stopped(damaged, LEADER_LIMIT);
    assert_eq!(ended.expect("the damaged node stops").code(), Some(9));
    assert!(cluster.data_dir(damaged).join("DAMAGED").exists());
    let was_elected = cluster.log(damaged)[logged..].contains("is_me=true");
    assert!(!was_elected, "the damaged node was elected");

    load.progress(20).await;
    let ledger = load.stop().await;
    for node in [sound, absent] {
        assert_eq!(cluster.wait_stopped(node, Duration::ZERO), None, "node {node}");
        assert!(!cluster.data_dir(node).join("DAMAGED").exists());
    }
    load::verify_everywhere(&cluster, &ledger).await;
}

async fn rounds(which: Damaged, previous: Option<&Path>) {
    let rounds = std::env::var("HOLDFAST_DISPUTE_ROUNDS").map_or(1, |rounds| rounds.parse().unwrap());
    for round in 1..=rounds {
        story(which, previous, round % 3 == 0).await;
        println!("round {round} of {rounds} has passed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_voter_judges_against_a_damaged_follower() {
    rounds(Damaged::Follower, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_voter_judges_against_a_damaged_leader() {
    rounds(Damaged::Leader, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release; `cargo xtask test upgrade` builds it"]
async fn a_returning_voter_of_the_previous_release_judges_too() {
    rounds(Damaged::Leader, Some(&previous_release())).await;
}
