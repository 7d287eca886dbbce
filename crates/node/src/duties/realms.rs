//! Two duties about whole realms. The leader purges those whose grace period is over. And after an
//! upgrade, it counts the accounts that were stored before their changes were counted.

use std::sync::Arc;

use holdfast_accounts::{SAFEGUARDS_LEVEL, Versioned, usage_of};
use holdfast_markers::reached;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, realm_purge, usage};
use holdfast_types::{AccountId, Deletion, Payer, Realm, Usage};

use crate::base::budget::{Budget, Priority};
use crate::base::failure::Failure;
use crate::shard::realms::{DEFAULT, by_number};
use crate::write::{Writer, proposal};

/// The accounts that are counted in one turn on a thread for bulk reads.
const ACCOUNTS_PER_TURN: usize = 256;

/// Purges the realms that are due. After a failure, the next call continues.
pub(crate) async fn purge_due(writer: &Writer, threads: &Budget) {
    let now = writer.shard.group.state().stamp.millis();
    for realm in all(writer) {
        if let Some(deletion) = realm.value.deletion.filter(|deletion| deletion.purge_time <= now) {
            drop(purge(writer, threads, &realm, deletion).await);
        }
    }
}

/// Counts the realms whose usage is not known yet.
pub(crate) async fn count_older(writer: &Writer, threads: &Budget) {
    if writer.shard.group.state().feature_level < SAFEGUARDS_LEVEL {
        return;
    }
    // Only this realm can be older than the counts.
    if let Ok(realm) = by_number(&writer.shard, &writer.shard.group.view(), DEFAULT) {
        drop(count(writer, threads, realm).await);
    }
}

fn all(writer: &Writer) -> Vec<Versioned<Realm>> {
    let realms: Result<Vec<_>, _> = schema::realm::all(&*writer.shard.group.view()).collect();
    realms
        .map_err(|error| writer.shard.stop_on_unreadable_row(&error))
        .unwrap_or_default()
}

async fn purge(
    writer: &Writer,
    threads: &Budget,
    realm: &Versioned<Realm>,
    deletion: Deletion,
) -> Result<(), Failure> {
    let (shard, number) = (&writer.shard, realm.value.number);
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let term = proposal::leading(shard)?;
    if !deletion.purged {
        let usage = usage::of_realm(&*shard.group.view(), number).map_err(unreadable)?;
        if usage.is_none_or(|usage| usage.held_accounts > 0) {
            tracing::warn!(realm = %realm.value.id, "a deleted realm is not purged, because it has legal holds; undo its deletion");
            return Ok(());
        }
        let begin = shard.look(|view| realm_purge::begin(view, realm, deletion))?;
        if !writer.mutate(begin, term).await? {
            return Ok(());
        }
    }
    let mut progress = realm_purge::Progress::default();
    loop {
        let state = (shard.group.view(), progress);
        let step = threads.run(Priority::Low, state, move |(view, progress)| {
            realm_purge::step(&**view, number, progress)
        });
        let ((view, reached), step) = step.await;
        drop(view);
        progress = reached;
        match step.map_err(unreadable)? {
            Some(step) if step.writes.is_empty() || writer.mutate(step.clone(), term).await? => {}
            Some(_) => return Ok(()),
            None => break,
        }
    }
    reached!("realms.purged");
    tracing::info!(realm = %realm.value.id, "a deleted realm was purged");
    Ok(())
}

/// Counts all accounts in one view. The sequencer has counted every change after that view, and
/// some before it. So the base is the difference between the two sums.
async fn count(writer: &Writer, threads: &Budget, realm: Arc<Versioned<Realm>>) -> Result<(), Failure> {
    let (shard, number) = (&writer.shard, realm.value.number);
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let view = shard.group.view();
    if usage::base(&*view, number).map_err(unreadable)?.is_some() {
        return Ok(());
    }
    let grown = usage::grown(&*view, number, &Payer::Realm).map_err(unreadable)?;
    let mut counting = Counting {
        view,
        realm,
        last: None,
        sum: Usage::default(),
    };
    loop {
        proposal::leading(shard)?;
        let is_done;
        (counting, is_done) = threads.run(Priority::Lowest, counting, Counting::turn).await;
        if is_done.map_err(unreadable)? {
            break;
        }
        tokio::task::yield_now().await;
    }
    // No item is older than the counts.
    let base = Usage {
        items: 0,
        item_bytes: 0,
        ..counting.sum - grown
    };
    drop(counting);
    reached!("realms.older-accounts-counted");
    writer
        .mutate(usage::set_base(number, base), proposal::leading(shard)?)
        .await
        .map(drop)
}

struct Counting {
    view: Arc<dyn View>,
    realm: Arc<Versioned<Realm>>,
    last: Option<AccountId>,
    sum: Usage,
}

impl Counting {
    /// Counts the next accounts. Returns whether these were the last ones.
    fn turn(&mut self) -> Result<bool, EngineError> {
        let after = self.last.take();
        let accounts = schema::account::accounts_after(&*self.view, &self.realm.value, after.as_ref());
        for account in accounts.take(ACCOUNTS_PER_TURN) {
            let account = account?.value;
            self.sum = self.sum + usage_of(&account);
            self.last = Some(account.id);
        }
        Ok(self.last.is_none())
    }
}
