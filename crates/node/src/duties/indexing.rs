//! Builds the search indexes of realms in the background, and deletes the rows of those that were
//! dropped. The leader visits all accounts in small steps (see [`schema::sweep`]), between which
//! other writes go on. Another leader continues where this one has stopped. After an upgrade, it
//! gives claims to older passkeys in a similar way (see [`schema::passkey_sweep`]).
//!
//! Several steps are in progress at once. They are computed on the threads for bulk reads, which
//! let requests go first. The sequencer only checks their guards.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_accounts::{SAFEGUARDS_LEVEL, Versioned};
use holdfast_markers::reached;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, passkey_sweep, sweep};
use holdfast_types::{AccountId, Realm, RealmNumber};
use holdfast_wire::status::Reason;
use tokio::sync::Semaphore;

use crate::base::budget::{Budget, Priority};
use crate::base::failure::Failure;
use crate::write::{Writer, proposal};

/// Number of steps in progress.
const STEPS: usize = 8;
/// How many of them may be proposed at once. Requests wait while these are applied.
const PROPOSED: usize = 2;
/// Number of disk reads that each of them has in flight. Requests use the same readers.
const READS: usize = 4;

/// Carries out the sweeps that are due. Returns early if a step fails; the next call continues.
pub(crate) async fn sweep(writer: &Writer, threads: &Budget) {
    let Ok(term) = proposal::leading(&writer.shard) else {
        return;
    };
    let sweeper = Sweeper {
        writer,
        threads,
        term,
        proposals: Semaphore::new(PROPOSED),
    };
    let realms: Result<Vec<_>, _> = schema::realm::all(&*writer.shard.group.view()).collect();
    let realms = match realms {
        Ok(realms) => realms,
        Err(error) => return drop(writer.shard.stop_on_unreadable_row(&error)),
    };
    for realm in realms {
        if realm.value.config.search.sweeping && realm.value.deletion.is_none() {
            while let Ok(true) = sweeper.round(realm.value.number).await {}
        }
    }
    if writer.shard.group.state().feature_level >= SAFEGUARDS_LEVEL {
        while let Ok(true) = sweeper.passkeys().await {}
    }
}

/// The sweeps of one term.
struct Sweeper<'w> {
    writer: &'w Writer,
    threads: &'w Budget,
    term: u64,
    proposals: Semaphore,
}

impl Sweeper<'_> {
    /// Carries out the next round of a realm's sweep. Returns whether there may be another one.
    async fn round(&self, number: RealmNumber) -> Result<bool, Failure> {
        let Some(round) = self.read(move |view| sweep::round(view, number)).await? else {
            return Ok(false);
        };
        let realm = Arc::new(round.realm);
        stream::iter(round.portions)
            .map(Ok)
            .try_for_each_concurrent(STEPS, |portion| self.visit(&realm, portion))
            .await?;
        self.writer.mutate(round.end, self.term).await
    }

    /// Gives these accounts their index rows.
    async fn visit(
        &self,
        realm: &Arc<Versioned<Realm>>,
        mut accounts: Vec<AccountId>,
    ) -> Result<(), Failure> {
        let Writer { node, shard, .. } = self.writer;
        let (number, all) = (realm.value.number, accounts.clone());
        let on_disk = self
            .read(move |view| sweep::lists_on_disk(view, number, &all))
            .await?;
        // The step then finds these rows in memory.
        for rows in on_disk.chunks(READS) {
            let fetched = shard.group.view().fetch(rows).await;
            fetched.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        }
        while !accounts.is_empty() {
            let search = &realm.value.config.search;
            if search.ready != search.fields {
                node.room_to_grow()?;
            }
            let (realm, next) = (realm.clone(), accounts.clone());
            let step = self.read(move |view| sweep::step(view, &realm, &next)).await?;
            let step = step.ok_or_else(|| Failure::new(Reason::Contention, "the realm has changed"))?;
            let _proposing = self.proposals.acquire().await;
            if step.mutation.writes.is_empty() || self.writer.mutate(step.mutation, self.term).await? {
                accounts.drain(..step.visited);
            } else {
                reached!("indexing.step-repeated");
            }
        }
        Ok(())
    }

    /// Tries the next step for passkeys. Returns whether there may be another one.
    async fn passkeys(&self) -> Result<bool, Failure> {
        let shard = &self.writer.shard;
        let is_complete = passkey_sweep::is_complete(&*shard.group.view());
        if is_complete.map_err(|error| shard.stop_on_unreadable_row(&error))? {
            return Ok(false);
        }
        let ring = shard.keys.ring.clone();
        match self.read(move |view| passkey_sweep::step(view, &ring)).await? {
            Some(step) => self.writer.mutate(step, self.term).await.map(|_| true),
            None => Ok(false),
        }
    }

    /// Computes something from the applied rows, on another thread.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn View) -> Result<T, EngineError> + Send + 'static,
    ) -> Result<T, Failure> {
        let shard = &self.writer.shard;
        let view = shard.group.view();
        let (_, result) = self.threads.run(Priority::Low, view, |view| read(&**view)).await;
        result.map_err(|error| shard.stop_on_unreadable_row(&error))
    }
}
