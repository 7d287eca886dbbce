//! `holdfast backup lift-fence`

use std::path::PathBuf;

use clap::Args;
use holdfast_backup::{Generations, LiftFenceRequest};
use holdfast_node::SystemClock;
use holdfast_types::Clock;
use serde_json::json;
use uuid::Uuid;

use super::{backup_failure, open_backup_location, read_keys};
use crate::terminal::args::Global;
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Let a cluster that was replaced by mistake accept writes again.
///
/// Stop the restored cluster first, because it then counts as a copy for tests. The command also
/// releases the claim of an abandoned restore.
#[derive(Debug, Args)]
pub(crate) struct LiftFence {
    /// Backup location of the replaced cluster.
    #[arg(value_name = "PLACE")]
    place: String,
    /// The replaced cluster.
    #[arg(long, value_name = "ID")]
    cluster: Uuid,
    /// This restored cluster has run, but only as a test. The old cluster gets none of its changes,
    /// not even erasures and bans.
    #[arg(long, value_name = "CLUSTER")]
    not_erasures_of: Option<Uuid>,
    /// File with the key of the cluster's backups. May be repeated, if the key was changed.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_BACKUP_KEY_FILE")]
    key_file: Vec<PathBuf>,
}

/// Runs the command.
pub(super) async fn run(lift: &LiftFence, global: &Global) -> Result<(), Failure> {
    let (place, keys) = (
        open_backup_location(&lift.place)?,
        read_keys(&lift.key_file, false)?,
    );
    let mut generations = Generations::read(vec![place], keys, None)
        .await
        .map_err(backup_failure)?;
    let lifting = LiftFenceRequest {
        cluster_id: lift.cluster.to_string(),
        test: lift.not_erasures_of.map(|id| id.to_string()),
        now: SystemClock.now(),
    };
    let lifted = generations.lift(&lifting).await.map_err(backup_failure)?;
    let (old, document) = (
        lift.cluster,
        json!({ "cluster_id": lifting.cluster_id, "lifted": lifted }),
    );
    output::print_result(global.output, &document, || match &lifted {
        Some(new) => format!("cluster {old} takes writes again within seconds; cluster {new} now counts as a copy, so keep clients away from it"),
        None => format!("cluster {old} has no fence"),
    })
    .map_err(|failure| failure.after_successful_change("the fence is lifted"))
}
