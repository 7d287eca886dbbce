//! `holdfast backup delete`

use clap::Args;
use holdfast_backup::{Generations, Keys, Manifest};
use holdfast_types::counted;
use serde_json::json;
use uuid::Uuid;

use super::{backup_failure, open_backup_location};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output::{self, format_bytes};

/// Delete the backups and the archived log of a cluster that no longer runs.
///
/// These files may contain people who were erased since, so no erasure receipt is final while they
/// share a backup location with the current cluster. The cluster's ledger and generation records
/// stay, because restores need them.
#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Backup location: DIR, or BUCKET/PREFIX after s3://, gs:// or az://.
    #[arg(value_name = "PLACE")]
    place: String,
    /// The cluster whose backups are deleted.
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
    /// Delete the files. Without this option, they are only counted.
    #[arg(long)]
    apply: bool,
    /// Delete them even if they may be the last backups: the cluster is not a copy, and no cluster
    /// that has replaced it has a backup.
    #[arg(long)]
    even_if_last: bool,
}

/// Runs the command.
pub(super) async fn run(delete: &Delete, global: &Global) -> Result<(), Failure> {
    let (place, id) = (open_backup_location(&delete.place)?, delete.cluster.to_string());
    let mut generations = Generations::read(vec![place.clone()], Keys::default(), None)
        .await
        .map_err(backup_failure)?;
    let removal = generations
        .removal(&place, &id, delete.even_if_last)
        .await
        .map_err(backup_failure)?;
    if delete.apply {
        removal
            .delete_cluster_files()
            .await
            .map_err(|error| backup_failure(error).hint("the same command deletes the rest"))?;
        if place.keeps_versions() {
            note!("the bucket keeps deleted files as old versions, until a lifecycle rule removes them");
        }
    }
    let names: Vec<_> = removal.backups.iter().map(|one| &one.name).collect();
    let size: u64 = removal.backups.iter().map(Manifest::bytes).sum();
    let document = json!({
        "cluster_id": id, "backups": names, "bytes": size, "log_files": removal.log_files, "deleted": delete.apply,
    });
    output::print_result(global.output, &document, || {
        format!(
            "{} {} ({}) and {} of cluster {id}",
            if delete.apply {
                "deleted"
            } else {
                "--apply would delete"
            },
            counted(names.len() as u64, "backup", "backups"),
            format_bytes(size),
            counted(
                removal.log_files as u64,
                "file of the archived log",
                "files of the archived log"
            ),
        )
    })
}
