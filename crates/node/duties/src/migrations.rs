//! Runs the [`migrations`] that have a task of their own.

use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::proposal;
use holdfast_storage::schema::migrations::{self, usage::UsageCount};

use super::fraction_of_accounts_before;
use super::runner::{ScanStep, Task};

/// Adds the missing lookup rows for passkeys that earlier releases stored.
pub(crate) async fn backfill_passkey_lookups(task: &Task) -> Result<(), Failure> {
    if task.shard.read_applied(migrations::passkeys::is_complete)? {
        return Ok(());
    }
    task.scan((), |input, ()| {
        Ok(migrations::passkeys::step(&*input.view, &input.shard.keys.ring)?.map(ScanStep::write))
    })
    .await
}

/// Adds up the storage usage of accounts that were stored before usage was tracked.
pub(crate) async fn backfill_storage_usage(task: &Task) -> Result<(), Failure> {
    let Some(count) = task.read(|input| UsageCount::begin(input.view.clone())).await? else {
        return Ok(());
    };
    let counted = task.scan(count, |_, count| {
        let done = count
            .step()?
            .map(|(realm, last)| fraction_of_accounts_before(realm, last));
        Ok(done.map(|done| ScanStep::default().with_progress(done)))
    });
    let end = ScanStep::write(counted.await?.finish());
    reached!("realms.older-accounts-counted");
    task.execute(end, proposal::leader_term(&task.shard)?)
        .await
        .map(drop)
}
