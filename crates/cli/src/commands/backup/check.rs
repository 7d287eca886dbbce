//! `holdfast backup check`

use std::collections::BTreeMap;

use clap::Args;
use holdfast_backup::{BackupError, BackupQuery, Generations, Liveness, Place, StopRecords, time_text};
use serde_json::json;
use uuid::Uuid;

use super::{StateArgs, backup_failure, open_backup_location};
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Check that a stopped cluster has archived all the writes that it acknowledged.
///
/// Checks the newest cluster that descends from the selected backup. Exits with code 4 if writes
/// may be missing, and with code 3 if that cluster has no log archive. It changes nothing.
/// Unlike `holdfast backup verify`, it does not read the accounts.
#[derive(Debug, Args)]
pub(crate) struct Check {
    #[command(flatten)]
    selected: StateArgs,
    /// ID of the cluster that is being restored. Its own restore, if that has begun, is ignored.
    #[arg(long, value_name = "ID")]
    new_cluster: Option<Uuid>,
    /// Also require that `backup archive --new-cluster` has run on the directories of half of the
    /// voters. This detects a cluster that has run again without reaching its backup location.
    #[arg(long, requires = "new_cluster")]
    confirmed: bool,
}

/// Runs the command.
pub(super) async fn run(check: &Check, global: &Global) -> Result<(), Failure> {
    let (place, keys) = (
        open_backup_location(&check.selected.place)?,
        check.selected.keys()?,
    );
    let new_id = check.new_cluster.map(|id| id.to_string());
    let generations = Generations::read(vec![place.clone()], keys, new_id.clone()).await;
    let (generations, wanted) = (
        generations.map_err(backup_failure)?,
        check.selected.backup_query(),
    );
    let newest = Box::pin(find_newest_cluster(generations, &place, &wanted)).await;
    // Report a conflict as a usage error, not with its usual exit code 4. Here that code must mean
    // only "writes may be missing", because scripts respond by waiting for the log archive.
    let newest = newest.map_err(|error| {
        let mut failure = backup_failure(error);
        if failure.exit == Exit::Conflict {
            failure.exit = Exit::Usage;
        }
        failure
    });
    let (Some((cluster_id, life)), gaps) = newest? else {
        let why = format!("{} has no log archive for that backup", place.shown());
        return Err(Failure::new(Exit::NotFound, why));
    };
    if let Some(why) = gaps.first() {
        let why = format!("a later cluster may have acknowledged more writes: {why}");
        return Err(Failure::new(Exit::Conflict, why));
    }
    let Some(stop) = life.stop() else {
        let why = format!("the log archive of cluster {cluster_id} may lack its last writes");
        return Err(Failure::new(Exit::Conflict, why)
            .hint("stop all its nodes, and run `holdfast backup archive` on their data directories"));
    };
    if let Some(new_id) = new_id.filter(|_| check.confirmed) {
        let stops = StopRecords::new(life.place(), &cluster_id);
        if !stops.is_confirmed(stop, &new_id).await.map_err(backup_failure)? {
            let why = format!("too few data directories have confirmed the end of cluster {cluster_id}");
            let hint = format!("run `holdfast backup archive --new-cluster {new_id}` on them");
            return Err(Failure::new(Exit::Conflict, why).hint(hint));
        }
    }
    let log_time = time_text(stop.log_time);
    let document = json!({ "cluster_id": cluster_id, "log_index": stop.log_index, "log_time": log_time });
    output::print_result(global.output, &document, || {
        format!("the log archive of cluster {cluster_id} is complete, and ends at {log_time}")
    })
}

/// Finds the newest cluster that has ever run, among the backup's cluster and those restored from
/// it. Also returns the reasons why the search may have missed a newer cluster.
async fn find_newest_cluster(
    mut generations: Generations,
    place: &Place,
    wanted: &BackupQuery,
) -> Result<(Option<(String, Liveness)>, Vec<String>), BackupError> {
    let first = generations.choose(place, wanted).await?.manifest.cluster_id;
    let kin = generations.family(&first, &BTreeMap::new()).await?;
    for cluster_id in kin.successors.into_iter().rev().chain([first]) {
        if let Some(life) = Liveness::find(&kin.places, &cluster_id).await? {
            return Ok((Some((cluster_id, life)), kin.gaps));
        }
    }
    Ok((None, kin.gaps))
}
