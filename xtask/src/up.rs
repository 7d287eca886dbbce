//! `cargo xtask up`: starts a local cluster from a fresh clone, and creates a first account.

use std::fs;
use std::path::{Path, PathBuf};

use holdfast_local::{FIRST_ACCOUNT, LocalCluster};

use crate::{Failure, local, prerequisites, workspace};

pub(crate) fn run() -> Result<(), Failure> {
    let cluster = local::cluster()?;
    if cluster.running().len() == cluster.nodes().len() {
        println!(
            "Three nodes are already running, with logs in .holdfast/. Stop them with `cargo xtask down`."
        );
        return Ok(());
    }
    prerequisites::ensure()?;
    let binary = workspace::build_holdfast()?;
    let holdfast = link_binary(&binary)?;
    local::lay_out(&cluster)?;
    for node in cluster.nodes() {
        if node.pid().is_none() {
            node.start(&binary, &[])?;
            println!("Started node {}.", node.id);
        }
    }
    println!("Waiting for the cluster to respond ...");
    cluster.wait_until_ready(&holdfast, &|| false)?;
    print_next_steps(&cluster, &holdfast)
}

/// Creates the link `.holdfast/bin/holdfast`, so that the path does not depend on cargo's target
/// directory.
fn link_binary(binary: &Path) -> Result<PathBuf, Failure> {
    let directory = local::home().join("bin");
    let link = directory.join("holdfast");
    fs::create_dir_all(&directory).map_err(|why| format!("cannot create {}: {why}", directory.display()))?;
    let _ = fs::remove_file(&link);
    std::os::unix::fs::symlink(binary, &link)
        .map_err(|why| format!("cannot link {}: {why}", link.display()))?;
    Ok(link)
}

/// Prints the cluster's status, the account, and commands to try next.
fn print_next_steps(cluster: &LocalCluster, binary: &Path) -> Result<(), Failure> {
    for args in [
        ["cluster", "status"].as_slice(),
        &["account", "get", FIRST_ACCOUNT],
    ] {
        println!("\n{}", cluster.transcript(binary, args)?);
    }
    println!(
        "\nA cluster of three nodes is running on this machine. Ports on 127.0.0.1: clients 7101 to 7103, operators 7201 to 7203.\n\
         Console: http://127.0.0.1:7401/ (metrics: http://127.0.0.1:7401/metrics)\n\nNext:\n  \
         export PATH=\"$PWD/.holdfast/bin:$PATH\"\n  \
         holdfast account lookup email ada@example.com\n  \
         cargo xtask generate 100000 --out accounts.jsonl\n  \
         holdfast import accounts.jsonl --rejects rejected.jsonl\n  \
         kill -9 $(cat .holdfast/node1.pid); holdfast cluster status; cargo xtask up\n  \
         cargo xtask down"
    );
    Ok(())
}
