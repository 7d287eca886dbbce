//! The environment of `holdfast` commands, without the variables that are meant for another
//! cluster.

use std::path::Path;
use std::process::Command;

/// A `holdfast` command for the cluster with these addresses. Variables in the environment that
/// name another cluster have no effect.
pub fn client_command(binary: &Path, endpoints: &[String], admin_endpoints: &[String]) -> Command {
    let mut command = Command::new(binary);
    remove_env_vars(&mut command, |_| true);
    command
        .env("HOLDFAST_ENDPOINTS", endpoints.join(","))
        .env("HOLDFAST_ADMIN_ENDPOINTS", admin_endpoints.join(","));
    command
}

/// Removes `HOLDFAST_` variables from the environment of `command`, if `unwanted` returns true for
/// the rest of their name.
pub(crate) fn remove_env_vars(command: &mut Command, unwanted: impl Fn(&str) -> bool) {
    for (name, _) in std::env::vars_os() {
        let is_unwanted = name
            .to_str()
            .and_then(|name| name.strip_prefix("HOLDFAST_"))
            .is_some_and(&unwanted);
        if is_unwanted {
            command.env_remove(name);
        }
    }
}
