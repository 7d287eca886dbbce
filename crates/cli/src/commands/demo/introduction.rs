//! What a demo shows once it is ready: the addresses, an account, and commands to try.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use holdfast_local::{FIRST_ACCOUNT, LocalCluster};
use serde_json::json;

use super::supervisor::RESTART_DELAY_S;
use super::to_failure;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output::{self, Format};

/// Prints the introduction, or the addresses as JSON.
pub(super) fn print_introduction(
    cluster: &LocalCluster,
    program: &Path,
    keeps_data: bool,
    format: Format,
) -> Result<(), Failure> {
    let text = match format {
        Format::Human => introduction_text(cluster, program, keeps_data)?,
        Format::Json => addresses_json(cluster)?,
    };
    match output::write_line(&text) {
        // The reader has closed the pipe, as in `holdfast demo
        // head`.
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        written => written.map_err(|error| Failure::io("standard output", &error)),
    }
}

fn addresses_json(cluster: &LocalCluster) -> Result<String, Failure> {
    let endpoints = cluster.endpoints().map_err(to_failure)?;
    let admin = cluster.admin_endpoints().map_err(to_failure)?;
    let metrics = cluster.metrics_endpoints().map_err(to_failure)?;
    let nodes: Vec<_> = cluster
        .nodes()
        .iter()
        .zip(endpoints.iter().zip(&admin).zip(&metrics))
        .map(|(node, ((client, admin), metrics))| {
            json!({
                "node_id": node.id,
                "pid": node.pid(),
                "client": client,
                "admin": admin,
                "metrics": metrics,
                "console": console_url(metrics),
            })
        })
        .collect();
    let document = json!({
        "data_dir": cluster.home().display().to_string(),
        "endpoints": endpoints,
        "admin_endpoints": admin,
        "nodes": nodes,
    });
    Ok(document.to_string())
}

fn introduction_text(cluster: &LocalCluster, program: &Path, keeps_data: bool) -> Result<String, Failure> {
    let endpoints = cluster.endpoints().map_err(to_failure)?;
    let admin = cluster.admin_endpoints().map_err(to_failure)?;
    let metrics = cluster.metrics_endpoints().map_err(to_failure)?;
    let rows = cluster
        .nodes()
        .iter()
        .zip(endpoints.iter().zip(&admin).zip(metrics))
        .map(|(node, ((client, admin), metrics))| {
            vec![
                node.id.to_string(),
                client.clone(),
                admin.clone(),
                console_url(&metrics),
            ]
        })
        .collect();
    let table = output::format_table(
        &["NODE", "APPLICATIONS", "OPERATORS", "CONSOLE AND METRICS"],
        rows,
    );
    let account = cluster
        .transcript(program, &["account", "get", FIRST_ACCOUNT])
        .map_err(|why| Failure::new(Exit::Internal, why))?;

    let mut commands = Vec::new();
    if let Some(directory) = dir_to_add_to_path(program) {
        commands.push(format!("export PATH=\"{}:$PATH\"", directory.display()));
    }
    commands.extend(conflicting_env_vars().map(|name| format!("unset {name}")));
    commands.push(format!("export HOLDFAST_ENDPOINTS={}", endpoints.join(",")));
    commands.push(format!("export HOLDFAST_ADMIN_ENDPOINTS={}", admin.join(",")));
    commands.push("holdfast account create --id grace --email Grace@Example.com".to_owned());
    commands.push("holdfast account lookup email grace@example.com".to_owned());
    let pid_file = cluster.nodes()[0].pid_file();
    commands.push(format!("kill -9 $(cat \"{}\")", pid_file.display()));
    commands.push("holdfast account update grace --set tier=gold".to_owned());
    commands.push("holdfast cluster status".to_owned());
    commands.push("holdfast top".to_owned());

    let fate = if keeps_data { "keeps" } else { "deletes" };
    Ok(format!(
        "\nThree nodes are running on this machine:\n\n{table}\n\n\
         Open the console of any node in a browser to see what the cluster is doing.\n\n{account}\n\n\
         To try more, type this in another terminal:\n\n  {}\n\n\
         The killed node starts again after {RESTART_DELAY_S} seconds. Ctrl-C stops the cluster and {fate} its data.",
        commands.join("\n  ")
    ))
}

/// The URL of the web console, which a node serves on its metrics port.
fn console_url(metrics: &str) -> String {
    format!("http://{metrics}/")
}

/// The directory to add to `PATH`. `None` if the command `holdfast` already resolves to this
/// program.
fn dir_to_add_to_path(program: &Path) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path)
        .map(|directory| directory.join("holdfast"))
        .find(|file| file.is_file())
        .and_then(|file| file.canonicalize().ok());
    if found.is_some_and(|found| found == program) {
        return None;
    }
    program.parent().map(Path::to_owned)
}

/// Environment variables that would lead commands to another cluster or realm. The user is told to
/// unset them, because the other terminal probably has them too.
fn conflicting_env_vars() -> impl Iterator<Item = String> {
    std::env::vars_os()
        .filter_map(|(name, _)| name.into_string().ok())
        .filter(|name| {
            // Variables with two underscores in their name configure nodes, not commands.
            let is_tls = name.starts_with("HOLDFAST_TLS_") && !name.contains("__");
            is_tls || name == "HOLDFAST_REALM"
        })
}
