//! Finds a realm for the calls that outlast it: streams of changes, consumers and receipts.
//!
//! A later realm may have the name of a purged one, and belong to another team. So roles in one
//! realm never apply to a purged one. Its own pipelines may still finish their work.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_node_base::failure::Failure;
use holdfast_storage::engine::View;
use holdfast_storage::schema::consumer;
use holdfast_storage::schema::purged_realm::{self, PurgedRealm};
use holdfast_types::{Caller, Realm, RealmId, RealmNumber, Role};
use holdfast_wire::status::{Problem, Reason};

use crate::{Shard, realms, rules};

/// A realm that exists, or has existed.
pub enum Known {
    /// It is in use, or its deletion can be undone.
    Present(Arc<Versioned<Realm>>),
    Purged(PurgedRealm),
}

impl Known {
    /// The realm with this name and number, or else the newest with this name. The caller needs one
    /// of these roles for it.
    pub fn find(
        shard: &Shard,
        view: &Arc<dyn View>,
        (name, number): (&RealmId, Option<RealmNumber>),
        (caller, roles): (&Caller, &[Role]),
    ) -> Result<Self, Failure> {
        let is_meant = |found: RealmNumber| number.is_none_or(|number| number == found);
        let present = realms::even_if_deleted(shard, view, name);
        if !present
            .as_ref()
            .is_ok_and(|realm| is_meant(realm.value.number) && !realms::is_purged(&realm.value))
        {
            let all =
                purged_realm::named(&**view, name).map_err(|error| shard.stop_on_unreadable_row(&error))?;
            if let Some(purged) = all.into_iter().rfind(|purged| is_meant(purged.number)) {
                if !may_finish(shard, &purged, caller, roles)? {
                    rules::require(shard, caller, None, roles)?;
                }
                return Ok(Known::Purged(purged));
            }
        }
        let realm = present?;
        if realms::is_purged(&realm.value) {
            realms::require_in_use(&realm.value)?;
        }
        rules::require(shard, caller, Some(name), roles)?;
        Ok(Known::Present(realm))
    }

    pub fn number(&self) -> RealmNumber {
        match self {
            Known::Present(realm) => realm.value.number,
            Known::Purged(purged) => purged.number,
        }
    }

    /// Refuses a realm that is deleted or purged.
    pub fn require_in_use(&self) -> Result<(), Problem> {
        match self {
            Known::Present(realm) => realms::require_in_use(&realm.value),
            Known::Purged(purged) => Err(Problem::new(
                Reason::RealmNotFound,
                format!("the realm {} was purged", purged.id),
            )),
        }
    }
}

/// Whether a caller without one of these roles may make a call about a realm, because the realm is
/// purged and the caller was its pipeline.
pub fn admits(shard: &Shard, name: &RealmId, caller: &Caller, roles: &[Role]) -> bool {
    roles == [Role::Pipeline]
        && matches!(
            Known::find(shard, &shard.group.view(), (name, None), (caller, roles)),
            Ok(Known::Purged(_))
        )
}

/// An operator ends this right by deleting the consumer.
fn may_finish(shard: &Shard, purged: &PurgedRealm, caller: &Caller, roles: &[Role]) -> Result<bool, Failure> {
    let caller = caller.as_str();
    if roles != [Role::Pipeline] || purged.pipelines.iter().all(|name| name != caller) {
        return Ok(false);
    }
    let consumers = shard.look(|view| consumer::all(view, purged.number))?;
    Ok(consumers
        .iter()
        .any(|(_, one)| one.caller.is_empty() || one.caller == caller))
}
