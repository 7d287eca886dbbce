//! `holdfast demo`: three nodes on this machine, to try Holdfast without writing a configuration.
//!
//! Each node is a process of its own. Killing the process shows what happens when a machine fails.
//! The nodes end with the demo. After a signal such as Ctrl-C, the demo stops the nodes before it
//! ends. If the demo itself is killed, the kernel tells the nodes to stop; see `serve --end-with`.

mod introduction;
mod signals;
mod supervisor;

use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use holdfast_local::{BASE_PORT_MAX, LocalCluster, LocalError, find_occupied_port, free_base_port};
use uuid::Uuid;

use self::supervisor::Supervisor;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::Format;

/// Start three nodes on this machine, to try Holdfast.
///
/// This needs no configuration. The command creates an account, shows what to try next, and runs
/// until Ctrl-C. The nodes listen only on loopback, without certificates.
#[derive(Debug, Args)]
pub(crate) struct Demo {
    /// Keep the data in this directory, for the next demo with the same directory. By default, the
    /// data is in a temporary directory that is deleted at the end.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Use the ports PORT+1 to PORT+3 for applications, and those 100, 200 and 300 higher for
    /// operators, other nodes and metrics [default: 7100, or 8100 and so on if those are in use].
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=i64::from(BASE_PORT_MAX)))]
    base_port: Option<u16>,
}

/// Runs the cluster.
pub(crate) fn run(demo: &Demo, format: Format) -> Result<(), Failure> {
    signals::install_handlers()?;
    if let Some(directory) = &demo.data_dir {
        run_in_directory(directory, demo, format)?;
        note!("Stopped. The data is still in {}.", directory.display());
        return Ok(());
    }
    let directory = tempfile::Builder::new()
        .prefix("holdfast-demo-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .map_err(|error| Failure::io("cannot create a temporary directory", &error))?;
    let ended = run_in_directory(directory.path(), demo, format);
    let deleted = directory
        .close()
        .map_err(|error| Failure::io("cannot delete the demo's data", &error));
    ended.and(deleted)?;
    note!("Stopped, and deleted the data.");
    Ok(())
}

fn run_in_directory(home: &Path, demo: &Demo, format: Format) -> Result<(), Failure> {
    let program = std::env::current_exe().map_err(|error| Failure::io("cannot find this program", &error))?;
    let cluster = LocalCluster::new(home).map_err(to_failure)?;
    prepare_directory(&cluster, demo.base_port)?;
    note!("Starting three nodes in {} ...", cluster.home().display());
    let ended = run_until_signal(&cluster, &program, demo, format);
    note!("Stopping the nodes. Another Ctrl-C kills them.");
    let stopped = cluster.stop(&signals::kill_requested).map_err(to_failure);
    ended.and(stopped.map(drop))
}

/// Starts the nodes and supervises them until a signal arrives.
fn run_until_signal(
    cluster: &LocalCluster,
    program: &Path,
    demo: &Demo,
    format: Format,
) -> Result<(), Failure> {
    let mut supervisor = Supervisor::start(cluster, program)?;
    match cluster.wait_until_ready(program, &signals::stop_requested) {
        Err(LocalError::Interrupted) => return Ok(()),
        ready => ready.map_err(to_failure)?,
    }
    introduction::print_introduction(cluster, program, demo.data_dir.is_some(), format)?;
    supervisor.supervise_nodes()
}

/// Writes the nodes' configurations, unless the directory has those of an earlier demo.
fn prepare_directory(cluster: &LocalCluster, wanted: Option<u16>) -> Result<(), Failure> {
    let home = cluster.home().display();
    if let Some(node) = cluster.running().first() {
        let running = format!("a cluster is already running in {home}");
        return Err(Failure::new(Exit::Conflict, running).hint(format!(
            "stop it first; {} has the process id of node {}",
            node.pid_file().display(),
            node.id
        )));
    }
    if let Some(port) = cluster.base_port() {
        // The ports are part of the cluster's data, because the nodes find each other by them.
        return match wanted {
            Some(wanted) if wanted != port => Err(Failure::usage(format!(
                "--base-port: the cluster in {home} already uses {port}"
            ))
            .hint("leave the option out, or choose another --data-dir")),
            _ => cluster.add_root_key().map_err(to_failure),
        };
    }
    if !is_empty_or_missing(cluster.home())? {
        let message = format!("--data-dir: {home} has files that are not of a demo");
        return Err(Failure::usage(message).hint("choose an empty directory or a new one"));
    }
    let port = match wanted {
        Some(port) => match find_occupied_port(port) {
            Some(taken) => {
                return Err(Failure::usage(format!("--base-port: port {taken} is in use"))
                    .hint("choose another one, or leave the option out"));
            }
            None => port,
        },
        None => free_base_port().ok_or_else(|| {
            Failure::usage("too many ports of this machine are in use").hint("choose a --base-port")
        })?,
    };
    cluster
        .lay_out(port, &Uuid::now_v7().to_string())
        .map_err(to_failure)
}

/// Whether the directory has no entries, or does not exist.
fn is_empty_or_missing(directory: &Path) -> Result<bool, Failure> {
    match std::fs::read_dir(directory) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(Failure::usage(format!(
            "--data-dir: cannot read {}: {error}",
            directory.display()
        ))),
    }
}

fn to_failure(error: LocalError) -> Failure {
    let message = error.to_string();
    match error {
        LocalError::Io { what, why } => Failure::io(what, &why),
        LocalError::NodeEnded { .. } | LocalError::StillRunning => Failure::new(Exit::Internal, message),
        LocalError::NoAnswer { .. } => {
            Failure::new(Exit::Unavailable, message).hint("to keep the logs, choose a --data-dir")
        }
        LocalError::Interrupted => Failure::new(Exit::Interrupted, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_with_other_files_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = |name: &str| LocalCluster::new(&directory.path().join(name)).unwrap();
        std::fs::create_dir(directory.path().join("mine")).unwrap();
        std::fs::write(directory.path().join("mine/node1.toml"), "[node]\nid = 1\n").unwrap();
        for name in ["mine", "mine/node1.toml"] {
            assert_eq!(
                prepare_directory(&cluster(name), None).unwrap_err().exit,
                Exit::Usage,
                "{name}"
            );
        }
        prepare_directory(&cluster("new"), None).unwrap();
        assert!(cluster("new").base_port().is_some());
    }

    #[test]
    fn a_cluster_keeps_its_ports() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::new(directory.path()).unwrap();
        prepare_directory(&cluster, None).unwrap();
        let port = cluster.base_port().unwrap();
        for same in [None, Some(port)] {
            prepare_directory(&cluster, same).unwrap();
        }
        assert_eq!(
            prepare_directory(&cluster, Some(port + 1)).unwrap_err().exit,
            Exit::Usage
        );
        assert_eq!(cluster.base_port(), Some(port));
    }
}
