//! Builds the search indexes of realms in the background, and deletes the rows of dropped indexes.
//! The leader scans all accounts in small steps (see [`mod@sweep`]), between which other writes
//! continue. A new leader resumes where the previous one stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::proposal;
use holdfast_storage::schema::sweep;
use holdfast_types::{AccountId, Realm, RealmNumber};

use super::runner::{ScanStep, Task};
use super::{all_realms, fraction_of_accounts_before};

/// The most steps of an index build that run concurrently, if the budget for bulk work allows it.
const CONCURRENT_STEPS: usize = 8;
/// How many disk reads each step has in flight. Requests use the same reader threads.
const READS_PER_STEP: usize = 4;

/// Builds or drops the indexes of all realms that need it.
pub(crate) async fn build_indexes(task: &Task) -> Result<(), Failure> {
    for realm in all_realms(&task.shard)? {
        if realm.value.config.search.sweeping && realm.value.deletion.is_none() {
            task.record_error(sweep_realm(task, realm.value.number).await);
        }
    }
    Ok(())
}

/// Scans one realm, and ends early if its rules change. The scan's last write takes effect only if
/// the realm's row is unchanged, so no account is left out.
async fn sweep_realm(task: &Task, number: RealmNumber) -> Result<(), Failure> {
    let term = proposal::leader_term(&task.shard)?;
    while let Some(round) = task.read(move |input| sweep::round(&*input.view, number)).await? {
        let (realm, done) = (Arc::new(round.realm), Arc::new(AtomicUsize::new(0)));
        let steps = stream::iter(round.portions).enumerate().map(|(place, portion)| {
            let done = done.clone();
            let is_first = move || done.load(Ordering::Relaxed) == place;
            index_accounts(task, realm.clone(), portion.into(), is_first)
        });
        let mut steps = steps.buffered(CONCURRENT_STEPS);
        while steps.try_next().await?.is_some() {
            done.fetch_add(1, Ordering::Relaxed);
        }
        if !task.execute(ScanStep::write(round.end), term).await? {
            break;
        }
    }
    Ok(())
}

/// Writes the search index rows of these accounts. Several groups of accounts are indexed
/// concurrently. Only the first unfinished group reports its position, so that the progress does
/// not jump back.
async fn index_accounts(
    task: &Task,
    realm: Arc<Versioned<Realm>>,
    accounts: Arc<[AccountId]>,
    is_first: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Result<(), Failure> {
    let (shard, search) = (&task.shard, &realm.value.config.search);
    if search.ready != search.fields {
        shard.node.require_disk_space()?;
    }
    let (number, all, step_permit) = (
        realm.value.number,
        accounts.clone(),
        task.acquire_step_permit().await,
    );
    let on_disk = task
        .read(move |input| sweep::keys_to_prefetch_for_sweep(&*input.view, number, &all))
        .await?;
    // Prefetch these rows, so that the indexing steps below find them in memory.
    for rows in on_disk.chunks(READS_PER_STEP) {
        let fetched = shard.group.view().fetch(rows).await;
        fetched.map_err(|error| shard.stop_on_unreadable_row(&error))?;
    }
    drop(step_permit);
    let visited = task.scan(0, move |input, visited: &mut usize| {
        let Some(next) = accounts[*visited..]
            .chunks(input.shard.node.budget.accounts_per_step())
            .next()
        else {
            return Ok(None);
        };
        Ok(sweep::step(&*input.view, &realm, next)?.map(|step| {
            *visited += step.visited;
            ScanStep {
                ratio: is_first().then(|| fraction_of_accounts_before(&realm.value, &next[0])),
                ..ScanStep::write(step.mutation)
            }
        }))
    });
    visited.await.map(drop)
}
