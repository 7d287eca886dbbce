//! `holdfast test-node`: one node for the tests of an application, without any configuration.
//!
//! The node runs in this process, exactly as with `holdfast serve`. A second thread prints the
//! node's addresses once it is ready, and stops the node when the tests have ended.
//!
//! The tests have ended when the pipe on standard input closes, which the kernel does however the
//! test process dies. Linux's parent death signal is only the fallback: it fires as soon as the
//! parent's *thread* ends, and test runners start processes from short-lived threads.

use std::fs::Permissions;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use clap::Args;
use holdfast_client::{CallOptions, Client, ClientConfig, v1};
use rustix::fs::FileType;
use rustix::process::{Signal, getpid, getppid, kill_process};
use serde_json::json;
use tokio::net::TcpSocket;
use uuid::Uuid;

use crate::serve::settings::{SettingSources, merge_sources, validate};
use crate::terminal::exit::{Exit, Failure};

/// How long the node may take to become ready. It needs less than a second, unless the machine is
/// busy.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Run one node for the tests of an application.
///
/// The node listens on free ports of 127.0.0.1, without certificates, and ignores the settings in
/// the environment. Once it answers, it prints one line of JSON with `endpoint`, `admin_endpoint`,
/// `metrics_endpoint` and `data_dir`.
///
/// It stops and deletes its data after Ctrl-C or SIGTERM, or when the pipe on its standard input is
/// closed. Without such a pipe, it stops when its parent ends.
#[derive(Debug, Args)]
pub(crate) struct TestNode {}

/// Runs the node.
pub(crate) fn run() -> Result<(), Failure> {
    let directory = tempfile::Builder::new()
        .prefix("holdfast-test-node-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| Failure::io("cannot create a temporary directory", &error))?;
    let ended = run_in_directory(directory.path());
    let deleted = directory
        .close()
        .map_err(|error| Failure::io("cannot delete the node's data", &error));
    ended.and(deleted)
}

fn run_in_directory(home: &Path) -> Result<(), Failure> {
    let reserve = || reserve_port().map_err(|error| Failure::io("cannot find a free port", &error));
    let reserved = [reserve()?, reserve()?, reserve()?, reserve()?];
    let [client, admin, peer, metrics] = reserved.each_ref().map(|(_, address)| *address);
    let (file, key) = (home.join("node.toml"), home.join("root.key"));
    std::fs::write(&file, config_toml(client, admin, peer, metrics))
        // A fixed root key. It protects nothing here, but the key management methods need one.
        .and_then(|()| std::fs::write(&key, format!("1 {}\n", "7e57".repeat(16))))
        .map_err(|error| Failure::io("cannot write the configuration", &error))?;
    let data_dir = home.join("data").to_string_lossy().into_owned();
    let line = json!({
        "endpoint": client, "admin_endpoint": admin, "metrics_endpoint": metrics, "data_dir": data_dir,
    });
    let sources = SettingSources {
        file: Some(file),
        flags: vec![
            ("node.data_dir", Some(data_dir.into())),
            ("root_key.file", Some(key.to_string_lossy().as_ref().into())),
        ],
        ..SettingSources::default()
    };
    let (config, _warnings) = validate(&sources, merge_sources(&sources, std::iter::empty())?)?;

    let has_pipe = rustix::fs::fstat(io::stdin()).is_ok_and(|input| {
        // Accept a socket too, because Node.js connects its child processes by sockets instead of
        // pipes.
        matches!(
            FileType::from_raw_mode(input.st_mode),
            FileType::Fifo | FileType::Socket
        )
    });
    let (failures, failed) = mpsc::channel();
    std::thread::spawn(move || {
        match wait_until_ready(client) {
            Err(failure) => drop(failures.send(failure)),
            Ok(()) => {
                // Ignore a write error. If the test process has closed the pipe, the node is about
                // to be stopped anyway.
                let _ = writeln!(io::stdout(), "{line}");
                if !has_pipe {
                    return;
                }
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
            }
        }
        let _ = kill_process(getpid(), Signal::TERM);
    });
    let parent = getppid().filter(|_| !has_pipe);
    let parent = parent.map(|pid| pid.as_raw_nonzero().get().unsigned_abs());
    crate::serve::run(config, Vec::new(), parent)?;
    failed.try_recv().map_or(Ok(()), Err)
}

/// Reserves a free port by binding a socket, so that no other program gets it. The node can still
/// listen on the port, because this socket never listens.
fn reserve_port() -> io::Result<(TcpSocket, SocketAddr)> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?;
    Ok((socket, address))
}

fn config_toml(client: SocketAddr, admin: SocketAddr, peer: SocketAddr, metrics: SocketAddr) -> String {
    let cluster_id = Uuid::now_v7();
    format!(
        r#"node.id = 1
cluster.id = "{cluster_id}"
cluster.initial_members = [{{ id = 1, peer = "{peer}", client = "{client}", admin = "{admin}" }}]
listen = {{ client = "{client}", admin = "{admin}", peer = "{peer}", metrics = "{metrics}" }}
limits = {{ memory_budget_mib = 256, worker_threads = 2 }}
disk = {{ reserve_mib = 16, ballast_mib = 0 }}
log.level = "error"
"#
    )
}

/// Waits until the node answers a linearizable read. It is then the leader, and accepts writes too.
fn wait_until_ready(address: SocketAddr) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("cannot start the runtime", &error))?;
    let answered = runtime.block_on(async {
        let mut config = ClientConfig {
            endpoints: vec![address.to_string()],
            admin_endpoints: Vec::new(),
            attempts_max: u32::MAX,
            ..ClientConfig::default()
        };
        config.backoff.wait_ms_max = 20;
        let client = Client::connect(config).map_err(|why| why.to_string())?;
        let request = v1::ListAccountsRequest {
            parent: "realms/default".into(),
            ..Default::default()
        };
        let listed = client
            .list_accounts(request, &CallOptions::deadline(STARTUP_TIMEOUT))
            .await;
        listed.map(drop).map_err(|why| why.to_string())
    });
    answered.map_err(|why| Failure::new(Exit::Unavailable, format!("the node does not answer: {why}")))
}
