//! Finds realms by number or name, and creates the default realm.

use std::sync::Arc;

use holdfast_accounts::Versioned;
use holdfast_machine::{Expect, Mutation};
use holdfast_storage::engine::View;
use holdfast_storage::schema;
use holdfast_types::{ClaimKey, Realm, RealmConfig, RealmId, RealmNumber};
use holdfast_wire::status::Reason;

use crate::base::failure::Failure;
use crate::shard::Shard;

/// The number of the realm that exists from the start.
pub(crate) const DEFAULT: RealmNumber = RealmNumber(1);

/// The realm with this number.
pub(crate) fn by_number(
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

/// The realm with this name.
pub(crate) fn by_name(
    shard: &Shard,
    view: &Arc<dyn View>,
    name: &RealmId,
) -> Result<Arc<Versioned<Realm>>, Failure> {
    if let Some(number) = shard.realms.number(name) {
        return by_number(shard, view, number);
    }
    for realm in schema::realm::all(&**view) {
        let realm = realm.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        if realm.value.id == *name {
            return by_number(shard, view, realm.value.number);
        }
    }
    // The first leader creates the default realm. Until then there is none.
    if *name == RealmId::default_realm() {
        return Err(Failure::new(
            Reason::NodeNotServing,
            "the cluster is being set up; try again",
        ));
    }
    Err(Failure::new(
        Reason::RealmNotFound,
        format!("there is no realm {name}"),
    ))
}

/// The proposal that creates the default realm, with new keys, and records with which feature level
/// the cluster was created. It has no effect if the realm exists. For `oldest_normalizer`, see
/// [`Realm`].
pub(crate) fn found_default(
    oldest_normalizer: u32,
    feature_level: u32,
) -> Result<Mutation, getrandom::Error> {
    let mut slot_key = [0; 32];
    let mut claim_key = [0; 32];
    getrandom::fill(&mut slot_key)?;
    getrandom::fill(&mut claim_key)?;
    let realm = Realm {
        id: RealmId::default_realm(),
        number: DEFAULT,
        slot_key,
        claim_keys: vec![ClaimKey {
            id: 1,
            key: claim_key,
        }],
        config: RealmConfig::default(),
        revision: 1,
        oldest_normalizer,
    };
    let mut mutation = schema::realm::mutation(&realm, Expect::Absent);
    mutation.writes.push(schema::founding::write(feature_level));
    Ok(mutation)
}
