//! Finds realms by number or name.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::{EngineError, View};
pub use holdfast_storage::schema::bootstrap::DEFAULT;
use holdfast_types::{Realm, RealmId, RealmNumber};
use holdfast_wire::status::{Problem, Reason};

use crate::Shard;

/// Whether the bootstrap is complete: the first leader has created the default realm, and stored
/// the cluster's feature level.
pub fn is_bootstrapped(shard: &Shard, view: &dyn View) -> Result<bool, Failure> {
    let realm = holdfast_storage::schema::realm::read(view, DEFAULT);
    Ok(realm
        .map_err(|error| shard.stop_on_unreadable_row(&error))?
        .is_some())
}

/// The failure of a request that arrives before the cluster [`is_bootstrapped`].
pub(crate) fn not_bootstrapped() -> Failure {
    Failure::new(Reason::NodeNotServing, "the cluster is being set up; try again")
}

/// The realm with this number.
pub fn by_number(
    shard: &Shard,
    view: &Arc<dyn View>,
    number: RealmNumber,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let found = shard
        .realms
        .read(view, number)
        .map_err(|error| shard.stop_on_unreadable_row(&error))?;
    found.ok_or_else(|| Failure::new(Reason::RealmNotFound, "there is no such realm"))
}

/// The realm with this name, unless it is deleted.
pub fn by_name(
    shard: &Shard,
    view: &Arc<dyn View>,
    name: &RealmId,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let realm = by_name_even_if_deleted(shard, view, name)?;
    require_in_use(&realm.value)?;
    Ok(realm)
}

/// Refuses a realm that is deleted.
pub fn require_in_use(realm: &Realm) -> Result<(), Problem> {
    let Some(deletion) = realm.deletion else {
        return Ok(());
    };
    let state = if deletion.purged {
        "and its data is being purged"
    } else {
        "which an operator can still undo"
    };
    let why = format!("the realm {} was deleted, {state}", realm.id);
    Err(Problem::new(Reason::RealmDeleted, why).fact("purge_time_ms", deletion.purge_time.0))
}

/// Whether the purge of the realm has begun.
pub fn is_purged(realm: &Realm) -> bool {
    realm.deletion.is_some_and(|deletion| deletion.purged)
}

/// The realm with this name, which may be deleted.
pub fn by_name_even_if_deleted(
    shard: &Shard,
    view: &Arc<dyn View>,
    name: &RealmId,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    if let Some(number) = shard.realms.number(name)
        && let Some(realm) = shard.realms.read(view, number).map_err(unreadable)?
    {
        return Ok(realm);
    }
    if let Some(number) = shard.realms.find_number(view, name).map_err(unreadable)?
        && let Some(realm) = shard.realms.read(view, number).map_err(unreadable)?
    {
        return Ok(realm);
    }
    // The default realm does not exist until the first leader has created it.
    if *name == RealmId::default_realm() {
        return Err(not_bootstrapped());
    }
    Err(Failure::new(
        Reason::RealmNotFound,
        format!("there is no realm {name}"),
    ))
}
