//! A process that has reached its limit of open files.

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::common::{Cluster, create};

/// The environment variable that is set for the child process with the file limit.
const LIMITED_ENV: &str = "HOLDFAST_TEST_LIMITED_FILES";

/// While no file descriptor is free, the node serves connected clients. It accepts new ones later,
/// and does not stop.
///
/// The limit applies to a whole process. So the test starts this program again, for itself alone.
#[test]
fn a_node_without_file_descriptors_waits_until_some_are_free() {
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "open_files::with_a_limit", "--nocapture"])
        .env(LIMITED_ENV, "yes")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && text.contains("1 passed"),
        "{text}\n{errors}"
    );
}

/// The part of the test above that runs in its own process. Elsewhere it does nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_a_limit() {
    if std::env::var_os(LIMITED_ENV).is_none() {
        return;
    }
    let cluster = Cluster::started(1).await;
    let mut connected = cluster.accounts(1);
    connected.create_account(create("ann@example.com")).await.unwrap();

    let before = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(256),
            maximum: before.maximum,
        },
    )
    .unwrap();
    let mut files = Vec::new();
    // Earlier connections may still be closing. So files are opened until no descriptor has become
    // free for half a second.
    let mut quiet = 0;
    while quiet < 10 {
        let before = files.len();
        files.extend(std::iter::from_fn(|| File::open("/dev/null").ok()));
        quiet = if files.len() == before { quiet + 1 } else { 0 };
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // One file descriptor for this end of a connection; none is left for the other end.
    files.pop().expect("fewer than 256 were open");
    let mut waiting = TcpStream::connect(cluster.configs[&1].listen_metrics())
        .await
        .unwrap();
    waiting
        .write_all(b"GET /metrics HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n")
        .await
        .unwrap();
    let answered = tokio::time::timeout(Duration::from_millis(500), waiting.read_u8()).await;
    assert!(answered.is_err(), "there was no descriptor to accept it with");
    connected.create_account(create("bob@example.com")).await.unwrap();

    drop(files);
    let mut text = String::new();
    tokio::time::timeout(Duration::from_secs(10), waiting.read_to_string(&mut text))
        .await
        .expect("it is accepted now")
        .unwrap();
    let name = "holdfast_accept_errors_total{port=\"metrics\"} ";
    let errors = text.lines().find_map(|line| line.strip_prefix(name));
    assert!(errors.is_some_and(|errors| errors != "0"), "{text}");
}
