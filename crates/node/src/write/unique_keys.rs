//! Decides whether a change of a realm's rules may give a collection unique keys.
//!
//! Every item of such a collection needs a claim. But a dropped collection keeps its items, and no
//! row lists the names that a realm has used. So the leader scans the realm's inventories in one
//! view. No caller can write to a collection that is not declared, so the result holds for as long
//! as the rules keep their revision.
//!
//! In a large realm, the scan outlasts a call. It then goes on, and the next call waits for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{item, usage};
use holdfast_types::{Realm, RealmConfig, RealmNumber, Rejection};
use holdfast_wire::convert::realms::unique_keys_violation;
use holdfast_wire::status::Reason;
use parking_lot::Mutex;

use super::{Writer, proposal};
use crate::base::budget::Priority;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::shard::Shard;

/// The collections that have items without a claim.
type Unclaimed = Result<BTreeSet<String>, Failure>;
type Scan = Shared<BoxFuture<'static, Unclaimed>>;

/// The scans whose results no call has used yet, each with the revision of its realm.
#[derive(Default)]
pub(super) struct Scans(Mutex<BTreeMap<RealmNumber, (u64, Scan)>>);

/// Refuses new rules that change the `unique_keys` of a declared collection, or that ask for them
/// although items of a dropped one are left. `realm` is that of the view.
pub(crate) async fn check(
    writer: &Writer,
    view: Arc<dyn View>,
    realm: &Realm,
    after: &RealmConfig,
    deadline: Deadline,
) -> Result<(), Failure> {
    const DECLARED: &str = "cannot change while the collection is declared; choose a new name, or drop \
        the collection and declare it again once it has no items";
    const LEFT: &str = "needs a collection without items, but a dropped one of this name still has some; \
        choose a new name, or declare it without unique keys and delete them";
    let refuse = |name, why| Err(Rejection::Invalid(vec![unique_keys_violation(name, why)]).into());
    let mut new = Vec::new();
    for (name, rules) in &after.collections {
        match realm.config.collections.get(name) {
            Some(before) if before.unique_keys != rules.unique_keys => return refuse(name, DECLARED),
            None if rules.unique_keys => new.push(name),
            _ => {}
        }
    }
    if new.is_empty() {
        return Ok(());
    }
    let scan = begin_or_join(writer, view, realm);
    let Ok(unclaimed) = tokio::time::timeout(deadline.for_hop(), scan).await else {
        let why = "the leader is still checking that no account has items in this collection; it goes on \
            with that, so send the same request again";
        return Err(Failure::new(Reason::DeadlineExceeded, why));
    };
    // Items may expire or be purged before the next attempt.
    writer.scans.0.lock().remove(&realm.number);
    let unclaimed = unclaimed?;
    new.into_iter()
        .find(|name| unclaimed.contains(*name))
        .map_or(Ok(()), |name| refuse(name, LEFT))
}

fn begin_or_join(writer: &Writer, view: Arc<dyn View>, realm: &Realm) -> Scan {
    let mut scans = writer.scans.0.lock();
    if let Some((_, scan)) = scans
        .get(&realm.number)
        .filter(|(revision, _)| *revision == realm.revision)
    {
        return scan.clone();
    }
    let scan = scan(writer.shard.clone(), view, realm.number).boxed().shared();
    tokio::spawn(scan.clone());
    scans.insert(realm.number, (realm.revision, scan.clone()));
    scan
}

async fn scan(shard: Arc<Shard>, view: Arc<dyn View>, realm: RealmNumber) -> Unclaimed {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    let (mut found, mut after) = (BTreeSet::new(), None);
    if usage::of_realm(&*view, realm)
        .map_err(unreadable)?
        .is_some_and(|usage| usage.items == 0)
    {
        return Ok(found);
    }
    loop {
        let step = move |view: &mut Arc<dyn View>| item::unclaimed_step(&**view, realm, after);
        let (_, stepped) = shard.node.budget.run(Priority::Lowest, view.clone(), step).await;
        let (names, next) = stepped.map_err(unreadable)?;
        found.extend(names);
        after = next;
        if after.is_none() {
            return Ok(found);
        }
        proposal::leading(&shard)?;
    }
}
