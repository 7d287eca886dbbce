//! `holdfast backup archive`

use std::path::PathBuf;

use clap::Args;
use holdfast_backup::time_text;
use holdfast_restore::archive_log_of_stopped_node;
use serde_json::json;
use uuid::Uuid;

use super::scratch::ScratchDir;
use super::{backup_failure, open_backup_location, open_engine, read_keys, with_disk_full_hint};
use crate::commands::recover::{open_stopped_node, require_data_dir, require_other_members_stopped};
use crate::serve::data_dir;
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Archive the last changes of a cluster that did not shut down cleanly.
///
/// The command reads them from the data directory of a stopped node. Run it for each directory that
/// is left, until it says that the end is complete. Then restore, and never start the old cluster
/// again.
#[derive(Debug, Args)]
pub(crate) struct Archive {
    /// Backup location in the node's `[backup]`.
    #[arg(value_name = "PLACE")]
    place: String,
    /// Data directory of the node.
    #[arg(value_name = "DATA_DIR")]
    from: PathBuf,
    /// File with the key of the cluster's backups. May be repeated, if the key was changed.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Vec<PathBuf>,
    /// ID of the cluster that will be restored. Only directories that were read for it count.
    #[arg(long, value_name = "ID")]
    new_cluster: Option<Uuid>,
}

/// Runs the command.
pub(super) async fn run(archive: &Archive, global: &Global) -> Result<(), Failure> {
    require_data_dir(&archive.from)?;
    let ended = Box::pin(archive_data_dir(archive, global)).await;
    // Opening the data directory creates files in it, which must belong to the directory's owner.
    ended.and(data_dir::chown_to_dir_owner(&archive.from))
}

async fn archive_data_dir(archive: &Archive, global: &Global) -> Result<(), Failure> {
    let (place, keys) = (
        open_backup_location(&archive.place)?,
        read_keys(&archive.key_file, false)?,
    );
    let (engine, survivor) = open_stopped_node(&archive.from).await?;
    require_other_members_stopped(&survivor).await?;
    // Put the checkpoint on the same disk, so that it hard-links the engine's tables instead of
    // copying them.
    let scratch =
        ScratchDir::new(&archive.from).map_err(|error| Failure::io(archive.from.display(), &error))?;
    let copied = engine.checkpoint(&scratch.data_dir()).await;
    copied.map_err(|error| with_disk_full_hint(Failure::new(Exit::Conflict, error.to_string())))?;
    let copy = open_engine(&scratch.data_dir()).await?;
    let restore = archive.new_cluster.map(|id| id.to_string()).unwrap_or_default();
    let archived = Box::pin(archive_log_of_stopped_node(
        &place, &survivor, copy, &keys, &restore,
    ))
    .await;
    let (is_complete, log_time) = (archived.map_err(backup_failure)?, time_text(survivor.log_time));
    let document = json!({
        "cluster_id": survivor.cluster_id.to_string(),
        "node_id": survivor.node_id,
        "log_index": survivor.last_log.index,
        "log_time": log_time,
        "complete": is_complete,
    });
    output::print_result(global.output, &document, || {
        let end = match is_complete {
            true => "the end is complete",
            false => "other nodes may have later changes, so repeat this for their directories",
        };
        format!(
            "the backup location has all that node {} had, until {log_time}; {end}",
            survivor.node_id
        )
    })
    .map_err(|failure| failure.after_successful_change("the log is archived"))
}
