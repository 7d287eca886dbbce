//! `holdfast backup restore`

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use holdfast_backup::{digest_text, time_text};
use holdfast_node::Config;
use holdfast_restore::{Origin, Preflight, RestoreHost as _};
use holdfast_storage::engine::Engine;
use serde_json::json;

use super::report::render_archive_completeness;
use super::{
    RenderedReport, RestoreArgs, StateArgs, TerminalRestoreHost, backup_failure, open_backup_location,
    open_engine_with_budget, warn_if_state_unverified,
};
use crate::serve::{data_dir, settings};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output;
use crate::terminal::progress::is_visible;

/// Restore a backup or a point in time as the first node of a new cluster.
///
/// Say what the new cluster is for: --replace or --copy.
///
/// Without a name or a point in time, this restores the newest state: the newest backup, and the
/// log that was archived since. With a name alone, it restores exactly that backup. For
/// point-in-time recovery, --to-time and --to-index choose any state since the oldest backup.
///
/// Write the configuration of that node as for any new cluster, with a new `cluster.id` and an
/// empty data directory. This command fills the directory. Then start the node, and add the other
/// nodes with `holdfast cluster add-learner` and `holdfast cluster promote`. If the command is
/// interrupted, run it again: it continues where it was.
///
/// The new cluster has the same accounts, pending deletions, reserved identifiers, request IDs,
/// etags and rules. It refuses the nodes, consistency tokens and cursors of the old one. Later
/// purges, deletions, legal holds and withdrawals of consent are re-applied from the ledger, which
/// is read from PLACE and from the backup location in the configuration. Only --replace re-applies
/// later restrictions, revocations and removals of identifiers. The file left-out.jsonl in the data
/// directory lists them.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    #[command(flatten)]
    selected: StateArgs,
    /// Configuration file of the new cluster's first node (TOML).
    #[arg(long, short, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    config: PathBuf,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
    #[command(flatten)]
    restoring: RestoreArgs,
}

/// Creates the new node's data directory, or opens that of an interrupted restore.
async fn open_target_data_dir(config: &Config) -> Result<Arc<dyn Engine>, Failure> {
    data_dir::create(&config.node.data_dir)?;
    // Use the node's own memory budget, because it decides the size of the engine's tables and the
    // speed of a long log replay.
    open_engine_with_budget(&config.node.data_dir, (config.limits.memory_budget_mib << 20) / 2).await
}

/// Runs the command.
pub(super) async fn run(restore: &Restore, global: &Global) -> Result<(), Failure> {
    let (keys, restoring) = (restore.selected.keys()?, &restore.restoring);
    let config = settings::read_node_config(&restore.config)?;
    let place = open_backup_location(&restore.selected.place)?;
    let mut generations = restoring
        .read_cluster_lineage(Some(&place), keys, &config)
        .await?;
    let chosen = Box::pin(generations.choose(&place, &restore.selected.backup_query()))
        .await
        .map_err(backup_failure)?;
    let (manifest, keys) = (&chosen.manifest, generations.keys());
    if manifest.encryption.is_none() && keys.allow_unencrypted && !keys.keys.is_empty() {
        note!("warning: this backup is not encrypted, so the key does not prove where it comes from");
    }
    let order = restoring.options(&config, &manifest.cluster_id).await?;
    let (directory, backup, old) = (
        &config.node.data_dir,
        manifest.name.clone(),
        manifest.cluster_id.clone(),
    );
    let mut desk = TerminalRestoreHost::new(
        directory,
        manifest.bytes(),
        is_visible(global.output, restore.no_progress),
    );
    let asked = Box::pin(Preflight::check(
        &order,
        Origin::Backup(chosen.into()),
        generations,
        &mut desk,
    ))
    .await
    .map_err(backup_failure)?;
    if restoring.is_plan_only() {
        return restoring.write_plan(&asked, &mut desk, global).await;
    }
    let prepared = Box::pin(asked.prepare(&mut desk)).await.map_err(backup_failure)?;
    let engine = open_target_data_dir(&config).await?;
    let report = Box::pin(prepared.execute_restore(engine, &mut desk))
        .await
        .map_err(backup_failure)?;
    data_dir::chown_to_dir_owner(directory)?;

    warn_if_state_unverified(report.is_proven);
    let (told, log_time) = (RenderedReport::of(&report, &desk), time_text(report.log_time));
    let (end, first_line) = render_archive_completeness(&report, directory, desk.now());
    let mut document = json!({
        "end": end,
        "backup": backup,
        "data_dir": directory,
        "old_cluster_id": old,
        "cluster_id": order.new.cluster_id.to_string(),
        "node_id": order.new.node_id,
        "log_index": report.position.index,
        "log_time": log_time,
        "state_digest": digest_text(report.state_digest),
        "proven": report.is_proven,
    });
    told.add_json_fields_to(&mut document);
    output::print_result(global.output, &document, || {
        format!(
            "{first_line}\nrestored the state of {log_time} (log entry {}, from backup {backup}) to {}\n{}\nstart the node: holdfast serve --config {}",
            report.position.index,
            directory.display(),
            told.text,
            restore.config.display()
        )
    })
    .map_err(|failure| failure.after_successful_change("the backup was restored"))
}
