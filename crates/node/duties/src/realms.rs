//! Purges the realms whose grace period is over.

use holdfast_accounts::Versioned;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::proposal;
use holdfast_storage::schema::realm_purge::{self, Progress};
use holdfast_storage::schema::usage;
use holdfast_types::{Deletion, Realm};
use holdfast_wire::status::Reason;

use super::all_realms;
use super::runner::{ScanStep, Task};

/// Purges the realms that are due. One that fails does not block the others.
pub(crate) async fn purge_due_realms(task: &Task) -> Result<(), Failure> {
    let now = task.shard.safe_time(&*task.shard.group.view())?;
    for realm in all_realms(&task.shard)? {
        if let Some(deletion) = realm.value.deletion.filter(|deletion| deletion.purge_time <= now) {
            task.record_error(purge_realm(task, &realm, deletion).await);
        }
    }
    Ok(())
}

async fn purge_realm(task: &Task, realm: &Versioned<Realm>, deletion: Deletion) -> Result<(), Failure> {
    let (shard, number) = (&task.shard, realm.value.number);
    let term = proposal::leader_term(shard)?;
    if !deletion.purged {
        let usage = shard.read_applied(|view| usage::of_realm(view, number))?;
        if usage.is_none_or(|usage| usage.held_accounts > 0) {
            let why = format!(
                "the deleted realm {} is not purged, because it has legal holds; undo its deletion",
                realm.value.id
            );
            return Err(Failure::new(Reason::RealmDeleted, why));
        }
        let begin = shard.read_applied(|view| realm_purge::begin(view, realm, deletion))?;
        if !task.execute(ScanStep::write(begin), term).await? {
            return Ok(());
        }
    }
    task.scan(Progress::default(), move |input, progress| {
        let step = realm_purge::step(&*input.view, number, progress)?;
        // The purge deletes search indexes first, whose size is unknown. Until they are gone, the
        // status shows a step count instead of a ratio.
        let ratio = Some(progress.ratio()).filter(|ratio| *ratio > 0.0);
        Ok(step.map(|step| ScanStep {
            ratio,
            ..ScanStep::write(step)
        }))
    })
    .await?;
    reached!("realms.purged");
    tracing::info!(realm = %realm.value.id, "a deleted realm was purged");
    Ok(())
}
