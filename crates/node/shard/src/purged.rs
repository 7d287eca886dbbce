//! Resolves a realm for the calls that still work after its purge: change streams, consumers and
//! receipts.
//!
//! A new realm may reuse the name of a purged one, and belong to another team. So roles granted for
//! that name never apply to the purged realm. Only callers that had the `pipeline` role in it may
//! finish reading its changes.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::View;
use holdfast_storage::schema::consumer;
use holdfast_storage::schema::purged_realm::{self, PurgedRealm};
use holdfast_types::{Caller, Realm, RealmId, RealmNumber, Role};
use holdfast_wire::status::{Problem, Reason};

use crate::{Shard, realms, rules};

/// A realm that exists, or was purged.
pub enum LiveOrPurgedRealm {
    /// The realm is in use, or its deletion can still be undone.
    Present(Arc<Versioned<Realm>>),
    /// The record that remains of a purged realm.
    Purged(PurgedRealm),
}

impl LiveOrPurgedRealm {
    /// The realm with this name and number, or else the newest realm with this name. The caller
    /// needs one of these roles for it.
    pub fn find(
        shard: &Shard,
        view: &Arc<dyn View>,
        (name, number): (&RealmId, Option<RealmNumber>),
        (caller, roles): (&Caller, &[Role]),
    ) -> Result<Self, Failure> {
        let is_meant = |found: RealmNumber| number.is_none_or(|number| number == found);
        let present = realms::by_name_even_if_deleted(shard, view, name);
        if !present
            .as_ref()
            .is_ok_and(|realm| is_meant(realm.value.number) && !realms::is_purged(&realm.value))
        {
            let all =
                purged_realm::named(&**view, name).map_err(|error| shard.stop_on_unreadable_row(&error))?;
            if let Some(purged) = all.into_iter().rfind(|purged| is_meant(purged.number)) {
                if !former_pipeline_may_still_read(shard, &purged, caller, roles)? {
                    rules::require(shard, caller, None, roles)?;
                }
                return Ok(LiveOrPurgedRealm::Purged(purged));
            }
        }
        let realm = present?;
        if realms::is_purged(&realm.value) {
            realms::require_in_use(&realm.value)?;
        }
        rules::require(shard, caller, Some(name), roles)?;
        Ok(LiveOrPurgedRealm::Present(realm))
    }

    /// The realm's number, which is never reused.
    pub fn number(&self) -> RealmNumber {
        match self {
            LiveOrPurgedRealm::Present(realm) => realm.value.number,
            LiveOrPurgedRealm::Purged(purged) => purged.number,
        }
    }

    /// Refuses a realm that is deleted or purged.
    pub fn require_in_use(&self) -> Result<(), Problem> {
        match self {
            LiveOrPurgedRealm::Present(realm) => realms::require_in_use(&realm.value),
            LiveOrPurgedRealm::Purged(purged) => Err(Problem::new(
                Reason::RealmNotFound,
                format!("the realm {} was purged", purged.id),
            )),
        }
    }
}

/// Whether the call is allowed without one of these roles, because the realm is purged and the
/// caller had the `pipeline` role in it.
pub fn is_former_pipeline_of_purged_realm(
    shard: &Shard,
    name: &RealmId,
    caller: &Caller,
    roles: &[Role],
) -> bool {
    roles == [Role::Pipeline]
        && matches!(
            LiveOrPurgedRealm::find(shard, &shard.group.view(), (name, None), (caller, roles)),
            Ok(LiveOrPurgedRealm::Purged(_))
        )
}

/// Whether a former pipeline may still read a purged realm's changes. An operator revokes this
/// right by deleting the consumer.
fn former_pipeline_may_still_read(
    shard: &Shard,
    purged: &PurgedRealm,
    caller: &Caller,
    roles: &[Role],
) -> Result<bool, Failure> {
    let caller = caller.as_str();
    if roles != [Role::Pipeline] || purged.pipelines.iter().all(|name| name != caller) {
        return Ok(false);
    }
    let consumers = shard.read_applied(|view| consumer::all(view, purged.number))?;
    Ok(consumers
        .iter()
        .any(|(_, one)| one.caller.is_empty() || one.caller == caller))
}
