//! Builds the search indexes of realms in the background, and deletes the rows of those that were
//! dropped. The leader visits all accounts in small steps (see [`mod@sweep`]), between which
//! other writes go on. Another leader continues where this one has stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_node_write::proposal;
use holdfast_storage::schema::sweep;
use holdfast_types::{AccountId, Realm, RealmNumber};

use super::runner::{Duty, ScanStep};
use super::{all_realms, ratio_before};

/// Number of steps in progress, if the budget allows it.
const STEPS: usize = 8;
/// Number of disk reads that each of them has in flight. Requests use the same readers.
const READS: usize = 4;

/// Carries out the sweeps that are due.
pub async fn sweep(duty: &Duty) -> Result<(), Failure> {
    for realm in all_realms(&duty.shard)? {
        if realm.value.config.search.sweeping && realm.value.deletion.is_none() {
            duty.note(sweep_realm(duty, realm.value.number).await);
        }
    }
    Ok(())
}

/// Ends early if the realm has changed. The end of a round guards it, so no account is left out.
async fn sweep_realm(duty: &Duty, number: RealmNumber) -> Result<(), Failure> {
    let term = proposal::leading(&duty.shard)?;
    while let Some(round) = duty.read(move |input| sweep::round(&*input.view, number)).await? {
        let (realm, done) = (Arc::new(round.realm), Arc::new(AtomicUsize::new(0)));
        let visits = stream::iter(round.portions).enumerate().map(|(place, portion)| {
            let done = done.clone();
            let is_first = move || done.load(Ordering::Relaxed) == place;
            visit(duty, realm.clone(), portion.into(), is_first)
        });
        let mut visits = visits.buffered(STEPS);
        while visits.try_next().await?.is_some() {
            done.fetch_add(1, Ordering::Relaxed);
        }
        if !duty.take(ScanStep::write(round.end), term).await? {
            break;
        }
    }
    Ok(())
}

/// Gives these accounts their index rows. Only the first portion that is not done reports its
/// position, so that the progress does not jump back.
async fn visit(
    duty: &Duty,
    realm: Arc<Versioned<Realm>>,
    accounts: Arc<[AccountId]>,
    is_first: impl Fn() -> bool + Clone + Send + Sync + 'static,
) -> Result<(), Failure> {
    let (shard, search) = (&duty.shard, &realm.value.config.search);
    if search.ready != search.fields {
        shard.node.room_to_grow()?;
    }
    let (number, all, turn) = (realm.value.number, accounts.clone(), duty.turn().await);
    let on_disk = duty
        .read(move |input| sweep::lists_on_disk(&*input.view, number, &all))
        .await?;
    // The steps then find these rows in memory.
    for rows in on_disk.chunks(READS) {
        let fetched = shard.group.view().fetch(rows).await;
        fetched.map_err(|error| shard.stop_on_unreadable_row(&error))?;
    }
    drop(turn);
    let visited = duty.scan(0, move |input, visited: &mut usize| {
        let Some(next) = accounts[*visited..]
            .chunks(input.shard.node.budget.step_accounts())
            .next()
        else {
            return Ok(None);
        };
        Ok(sweep::step(&*input.view, &realm, next)?.map(|step| {
            *visited += step.visited;
            ScanStep {
                ratio: is_first().then(|| ratio_before(&realm.value, &next[0])),
                ..ScanStep::write(step.mutation)
            }
        }))
    });
    visited.await.map(drop)
}
