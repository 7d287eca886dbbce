//! The commands with which tests and benchmarks create, start and query a PostgreSQL of their own.
//!
//! The superuser is `postgres`, without a password. The server refuses to run as root, so for root
//! it runs as an unprivileged user. `programs` is always the directory of PostgreSQL's programs,
//! and all paths must be absolute. Callers add their settings, and own the processes.

use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// The ID of the user and the group `nobody`, which own no files on Linux.
const NOBODY_UID: u32 = 65_534;

/// The `bin` directory of the newest PostgreSQL that Debian has installed. It is not on the `PATH`.
pub fn newest_debian_bin_dir() -> Option<PathBuf> {
    let entries = fs::read_dir("/usr/lib/postgresql").ok()?.flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let programs = |version: u32| PathBuf::from(format!("/usr/lib/postgresql/{version}/bin"));
    versions
        .filter(|version| programs(*version).join("postgres").exists())
        .max()
        .map(programs)
}

/// Creates the data directory of a primary.
pub fn create(programs: &Path, data: &Path) -> Command {
    let mut command = command_as_server_user(&programs.join("initdb"));
    command.args(["--no-locale", "--encoding=UTF8", "--auth=trust"]);
    command.args(["--username=postgres", "--pgdata"]).arg(data);
    command
}

/// Creates the data directory of a standby, with a copy of the primary's configuration files.
pub fn create_standby(programs: &Path, data: &Path, primary: SocketAddr) -> Command {
    let mut command = command_as_server_user(&programs.join("pg_basebackup"));
    command.args(["--checkpoint=fast", "--write-recovery-conf"]);
    command.args(connection_args(primary)).arg("--pgdata").arg(data);
    command
}

/// Runs a server that listens only at this address.
pub fn server(programs: &Path, data: &Path, address: SocketAddr) -> Command {
    let mut command = command_as_server_user(&programs.join("postgres"));
    command.arg("-D").arg(data).arg("--unix_socket_directories=");
    command.arg(format!("--listen_addresses={}", address.ip()));
    command.arg(format!("--port={}", address.port()));
    command
}

/// Runs SQL, and prints the rows as lines.
pub fn sql(programs: &Path, address: SocketAddr, text: &str) -> Command {
    let mut command = Command::new(programs.join("psql"));
    command.args(["--no-psqlrc", "--tuples-only", "--no-align", "--dbname=postgres"]);
    command.args(connection_args(address)).args(["--command", text]);
    command
}

/// Makes the user that runs the server the owner of a file or a directory.
///
/// # Errors
/// If the owner cannot be changed.
pub fn chown_to_server_user(path: &Path) -> io::Result<()> {
    let user = server_uid();
    chown(path, user, user)
}

/// A command that runs as the same user as the server.
pub fn command_as_server_user(program: &Path) -> Command {
    let mut command = Command::new(program);
    if let Some(user) = server_uid() {
        command.uid(user).gid(user).current_dir("/");
    }
    command
}

/// The user ID to run the server as. `None`: the same user as this process.
fn server_uid() -> Option<u32> {
    // The standard library has no `geteuid`, but `/proc/self` belongs to the effective user.
    let is_root = fs::metadata("/proc/self").is_ok_and(|process| process.uid() == 0);
    is_root.then_some(NOBODY_UID)
}

fn connection_args(address: SocketAddr) -> [String; 3] {
    [
        "--username=postgres".to_owned(),
        format!("--host={}", address.ip()),
        format!("--port={}", address.port()),
    ]
}
