//! Decides whether a change of a realm's rules may give a collection unique keys, sessions or an
//! owner.
//!
//! All items of the collection must satisfy the new rules. But a dropped collection keeps its
//! items, and no row lists the names that a realm has used. So the leader scans the realm's
//! inventories in one view. No caller can write to an undeclared collection, so the result stays
//! valid while the rules keep their revision.
//!
//! In a large realm, the scan outlasts the call. It then continues, and the retry waits for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Shard;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdfast_node_base::budget::Priority;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::item::{self, CollectionsInUse};
use holdfast_storage::schema::usage;
use holdfast_types::{AccountId, Realm, RealmConfig, RealmNumber, Rejection};
use holdfast_wire::convert::realms::collection_violation;
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

use super::{Writer, proposal};

type InventoryScan = Shared<BoxFuture<'static, Result<CollectionsInUse, Failure>>>;

/// The running or finished scans of each realm's stored items, with the realm's revision. A scan is
/// kept until a call has used its result.
#[derive(Default)]
pub(super) struct InventoryScans(Mutex<BTreeMap<RealmNumber, (u64, InventoryScan)>>);

/// Refuses new rules that change `unique_keys`, `sessions` or the owner of a declared collection,
/// or that conflict with the items left by a dropped collection. `realm` must be read from `view`.
pub async fn check(
    writer: &Writer,
    view: Arc<dyn View>,
    realm: &Realm,
    after: &RealmConfig,
    deadline: Deadline,
) -> Result<(), Failure> {
    const IMMUTABLE_RULE_ERROR: &str = "cannot change while the collection is declared; choose a new name, or drop \
        the collection and declare it again once it has no items";
    const LEFTOVER_ITEMS_ERROR: &str = "needs a collection without items, but a dropped one of this name still has some; \
        choose a new name, or declare it as it was and delete them";
    const NON_EXPIRING_ITEMS_ERROR: &str =
        "cannot be withdrawn or dropped while items may never expire; delete them first";
    let refuse =
        |name, field, why| Err(Rejection::Invalid(vec![collection_violation(name, field, why)]).into());
    let own = item::inventory(&*view, realm, &AccountId::realm());
    let own = own
        .map_err(|error| writer.shard.stop_on_unreadable_row(&error))?
        .unwrap_or_default();
    let has_own = |name: &str| own.collections.get(name).is_some_and(|tally| tally.items > 0);
    let mut new = Vec::new();
    for (name, rules) in &after.collections {
        let of_realm = rules.of_realm.is_some();
        match realm.config.collections.get(name) {
            Some(before) if before.of_realm.is_some() != of_realm => {
                return refuse(name, "owner", IMMUTABLE_RULE_ERROR);
            }
            Some(before) if before.sessions != rules.sessions => {
                return refuse(name, "sessions", IMMUTABLE_RULE_ERROR);
            }
            Some(before) if before.unique_keys != rules.unique_keys => {
                return refuse(name, "unique_keys", IMMUTABLE_RULE_ERROR);
            }
            None if has_own(name) && !of_realm => return refuse(name, "owner", LEFTOVER_ITEMS_ERROR),
            None if rules.unique_keys || of_realm => new.push((name, rules)),
            _ => {}
        }
    }
    let is_declared = |config: &RealmConfig, name: &str| {
        config
            .collections
            .get(name)
            .and_then(|rules| rules.of_realm)
            .is_some_and(|rules| rules.no_personal_data)
    };
    let is_withdrawn =
        |name: &&String| is_declared(&realm.config, name) && !is_declared(after, name) && has_own(name);
    if let Some(name) = realm.config.collections.keys().find(is_withdrawn) {
        return refuse(name, "no_personal_data", NON_EXPIRING_ITEMS_ERROR);
    }
    if new.is_empty() {
        return Ok(());
    }
    let scan = start_or_join_scan(writer, view, realm);
    let Ok(census) = tokio::time::timeout(deadline.forward_timeout(), scan).await else {
        let why = "the leader is still checking that no account has items in this collection; it goes on \
            with that, so send the same request again";
        return Err(Failure::new(Reason::DeadlineExceeded, why));
    };
    // Discard the scan's result, because items may expire or be purged before the next attempt.
    writer.scans.0.lock().remove(&realm.number);
    let census = census?;
    new.into_iter()
        .try_for_each(|(name, rules)| match rules.of_realm.is_some() {
            true if census.used.contains(name) => refuse(name, "owner", LEFTOVER_ITEMS_ERROR),
            false if rules.sessions && census.unstamped.contains(name) => {
                refuse(name, "sessions", LEFTOVER_ITEMS_ERROR)
            }
            false if census.unclaimed.contains(name) => refuse(name, "unique_keys", LEFTOVER_ITEMS_ERROR),
            _ => Ok(()),
        })
}

fn start_or_join_scan(writer: &Writer, view: Arc<dyn View>, realm: &Realm) -> InventoryScan {
    let mut scans = writer.scans.0.lock();
    if let Some((_, scan)) = scans
        .get(&realm.number)
        .filter(|(revision, _)| *revision == realm.revision)
    {
        return scan.clone();
    }
    let scan = scan_inventories(writer.shard.clone(), view, realm.clone())
        .boxed()
        .shared();
    tokio::spawn(scan.clone());
    scans.insert(realm.number, (realm.revision, scan.clone()));
    scan
}

async fn scan_inventories(
    shard: Arc<Shard>,
    view: Arc<dyn View>,
    realm: Realm,
) -> Result<CollectionsInUse, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    if usage::of_realm(&*view, realm.number)
        .map_err(unreadable)?
        .is_some_and(|usage| usage.items == 0)
    {
        return Ok(CollectionsInUse::default());
    }
    let (mut state, mut after) = ((view, Box::new(realm), CollectionsInUse::default()), None);
    loop {
        let step = move |(view, realm, census): &mut (Arc<dyn View>, Box<Realm>, CollectionsInUse)| {
            item::scan_collections_in_use(&**view, realm, after, census)
        };
        let stepped;
        (state, stepped) = shard.node.budget.run(Priority::Lowest, state, step).await;
        after = stepped.map_err(unreadable)?;
        if after.is_none() {
            return Ok(state.2);
        }
        proposal::leader_term(&shard)?;
    }
}
