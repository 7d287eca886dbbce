//! PostgreSQL's data directories, which its own tools create, and its command line.
//!
//! The distribution's package may have created a database cluster for the system, which is not
//! touched. The server refuses to run as root. If this command runs as root, it starts the server
//! as the package's user `postgres`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::calls::output_of;
use super::store::Store;
use crate::{Failure, local, prerequisites};

/// The settings that all nodes share.
const COMMON: &str = include_str!("../../../benches/scenarios/settings/postgresql.conf");

/// Time limit for a server to accept connections after its start.
const ACCEPT_LIMIT: Duration = Duration::from_secs(30);

/// One of PostgreSQL's programs, with a user that may run it.
fn program(bin: &Path, name: &str) -> Command {
    let path = bin.join(name);
    if !prerequisites::is_root() {
        return Command::new(path);
    }
    let mut command = Command::new("setpriv");
    command
        .args(["--reuid=postgres", "--regid=postgres", "--init-groups", "--"])
        .arg(path);
    command
}

/// Creates the data directory of a primary.
pub(crate) fn lay_out_primary(bin: &Path, data: &Path) -> Result<(), Failure> {
    let mut command = program(bin, "initdb");
    command
        .args([
            "--no-locale",
            "--encoding=UTF8",
            "--auth=trust",
            "--username=postgres",
            "-D",
        ])
        .arg(data);
    finish(command)?;
    let path = data.join("postgresql.conf");
    let own = fs::read_to_string(&path).map_err(|why| format!("cannot read {}: {why}", path.display()))?;
    fs::write(&path, format!("{own}\n{COMMON}"))
        .map_err(|why| format!("cannot write {}: {why}", path.display()))
}

/// Creates the data directory of a standby, as a copy of the primary's with its settings.
pub(crate) fn lay_out_standby(bin: &Path, data: &Path, store: Store) -> Result<(), Failure> {
    let mut command = program(bin, "pg_basebackup");
    command
        // `-R` makes it a standby.
        .args([
            "-h",
            "127.0.0.1",
            "-U",
            "postgres",
            "-X",
            "stream",
            "-c",
            "fast",
            "-R",
            "-p",
        ])
        .arg(store.client_port(1).to_string())
        .arg("-D")
        .arg(data);
    finish(command)
}

/// The command that runs a node's server. Node 1 is the primary.
pub(crate) fn server(bin: &Path, data: &Path, store: Store, place: usize) -> Command {
    let mut command = program(bin, "postgres");
    command
        .arg("-D")
        .arg(data)
        .args(["-p", &store.client_port(place).to_string()])
        .args([
            "-c",
            "listen_addresses=127.0.0.1",
            "-c",
            "unix_socket_directories=",
        ]);
    if place > 1 {
        command.arg("-c").arg(format!(
            "primary_conninfo=host=127.0.0.1 port={} user=postgres application_name=standby{}",
            store.client_port(1),
            place - 1
        ));
    }
    command
}

/// Waits until a node's server accepts connections.
pub(crate) fn wait_for(bin: &Path, store: Store, place: usize) -> Result<(), Failure> {
    let accepts = || {
        Command::new(bin.join("pg_isready"))
            .args([
                "-q",
                "-h",
                "127.0.0.1",
                "-p",
                &store.client_port(place).to_string(),
            ])
            .status()
            .is_ok_and(|status| status.success())
    };
    if local::wait_until(ACCEPT_LIMIT, accepts) {
        Ok(())
    } else {
        Err(format!(
            "node {place} of {} did not accept connections within {} s",
            store.name(),
            ACCEPT_LIMIT.as_secs()
        ))
    }
}

/// Gives a new, empty directory to the user that runs the server.
pub(crate) fn own(directory: &Path) -> Result<(), Failure> {
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    fs::set_permissions(directory, mode)
        .map_err(|why| format!("cannot change {}: {why}", directory.display()))?;
    if !prerequisites::is_root() {
        return Ok(());
    }
    let mut command = Command::new("chown");
    command.arg("postgres:").arg(directory);
    finish(command)
}

/// Writes all changes from memory and the log to the tables' files, so that the disk is idle
/// afterwards.
pub(crate) fn checkpoint(bin: &Path, store: Store) {
    for place in store.places() {
        let mut command = Command::new(bin.join("psql"));
        command
            .args([
                "-q",
                "-h",
                "127.0.0.1",
                "-U",
                "postgres",
                "-c",
                "CHECKPOINT",
                "-p",
            ])
            .arg(store.client_port(place).to_string());
        if let Err(why) = finish(command) {
            println!("the checkpoint failed: {why}");
        }
    }
}

fn finish(mut command: Command) -> Result<(), Failure> {
    output_of(&format!("{command:?}"), command.output()).map(drop)
}
