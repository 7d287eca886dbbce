//! `holdfast backup verify`

use std::path::PathBuf;

use clap::Args;
use holdfast_backup::{BackupError, Lineage, digest_text, time_text};
use serde_json::json;

use super::copy_progress::CopyProgress;
use super::{Selected, document, erasures, failed, open_engine};
use crate::serve::data_dir;
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output;
use crate::terminal::progress::{is_visible, thousands};

/// Check what `restore` would restore, in a temporary directory.
///
/// Every row is read back from there and compared with what the node stored when the backup was
/// made. Then the archived log is applied, and digests of the cluster's state prove the result.
/// The ledger of later erasures must have no gap. No secret is opened, so no root key is needed.
#[derive(Debug, Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    selected: Selected,
    /// Directory for the temporary copy. It needs about as much space as the data of a node.
    #[arg(
        long,
        value_name = "DIR",
        env = "TMPDIR",
        default_value = "/tmp",
        hide_env = true
    )]
    temp_dir: PathBuf,
    /// Hide the progress display.
    #[arg(long)]
    no_progress: bool,
}

/// Runs the command.
pub(super) async fn run(verify: &Verify, global: &Global) -> Result<(), Failure> {
    data_dir::keep_new_files_private();
    let keys = verify.selected.keys()?;
    let found = verify.selected.find().await?;
    let (place, manifest) = (&found.place, &found.manifest);
    let temporary = tempfile::Builder::new()
        .prefix("holdfast-verify-")
        .tempdir_in(&verify.temp_dir)
        .map_err(|error| Failure::io(verify.temp_dir.display(), &error))?;
    let visible = is_visible(global.output, verify.no_progress);
    let mut progress = CopyProgress::new(manifest.bytes(), visible);
    let engine = open_engine(temporary.path()).await?;
    let copied = |step| progress.restored(step);
    let restored = found.restore(&keys, engine, copied).await?;
    let (position, is_proven) = (restored.position, restored.is_proven);
    let state = restored.restored.state();
    let log_time = time_text(state.stamp.millis());
    let state_digest = digest_text(state.digest);
    let lineage = Lineage {
        cluster_id: manifest.cluster_id.clone(),
        ..Lineage::default()
    };
    let later = erasures::later(
        std::slice::from_ref(place),
        &lineage,
        &*restored.restored.view(),
        &keys,
    )
    .await?;
    if !later.gaps.is_empty() {
        return Err(failed(BackupError::LedgerGap(later.gaps.join("; "))));
    }
    erasures::warn_of_earlier_gap(place, &manifest.cluster_id, &*restored.restored.view()).await?;
    // This closes the files before their directory is deleted.
    drop(restored);
    drop(progress);
    let mut document = document(place, manifest);
    document["log_index"] = json!(position.index);
    document["log_time"] = json!(log_time);
    document["state_digest"] = json!(state_digest);
    document["proven"] = json!(is_proven);
    document["erasures_known_until"] = json!(later.known_until.map(time_text));
    output::result(global.output, &document, || {
        let rows: u64 = manifest.shards.iter().map(|shard| shard.rows).sum();
        let mut text = format!(
            "{}/{} is good: all {} rows were restored and are the same",
            place.shown(),
            manifest.name,
            thousands(rows)
        );
        if manifest
            .shard()
            .is_ok_and(|shard| position.index > shard.log_index)
        {
            text.push_str(&format!(
                "; with the archived log, the state of {log_time} (log entry {}) can be restored",
                position.index
            ));
        }
        text
    })
}
