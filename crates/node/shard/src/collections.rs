//! Who may read and write the collections of items.

use std::collections::BTreeSet;

use holdfast_accounts::Transaction;
use holdfast_node_base::failure::Failure;
use holdfast_types::{Caller, OnMerge, Realm, Role};

use crate::{Shard, rules};

/// What a caller does with a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    Read,
    Write,
}

/// Refuses a caller that may not use a collection in this way. One that the realm has not declared
/// is for operators only.
pub fn require(shard: &Shard, caller: &Caller, realm: &Realm, name: &str, how: Use) -> Result<(), Failure> {
    let Some(enforced) = rules::enforced(shard)? else {
        return Ok(());
    };
    let collection = realm.config.collections.get(name);
    let is_named = |callers: &BTreeSet<String>| callers.is_empty() || callers.contains(caller.as_str());
    let roles: Vec<Role> = match (collection.filter(|one| is_named(&one.callers)), how) {
        (Some(collection), Use::Read) => collection.read_roles.iter().copied().collect(),
        (Some(collection), Use::Write) => collection.write_roles.iter().copied().collect(),
        (None, _) => Vec::new(),
    };
    if enforced.value.allow(caller.as_str(), Some(&realm.id), &roles) {
        return Ok(());
    }
    let mut refusal = rules::refusal(&enforced.value, caller.as_str(), Some(&realm.id), &roles);
    let verb = if how == Use::Read { "read" } else { "write" };
    refusal.message = match collection {
        Some(collection) if !is_named(&collection.callers) => {
            format!(
                "the collection {name:?} is only for the callers that it names, and {:?} is none of them",
                caller.as_str()
            )
        }
        _ => format!("to {verb} the collection {name:?}: {}", refusal.message),
    };
    Err(refusal.fact("collection", name).into())
}

/// Refuses a caller that may not carry out all steps of a transaction. A step in a collection that
/// is not declared passes here, because the rules reject it with a better message.
pub fn require_for(
    shard: &Shard,
    caller: &Caller,
    realm: &Realm,
    transaction: &Transaction,
) -> Result<(), Failure> {
    if transaction.creates() {
        rules::require(shard, caller, Some(&realm.id), &[Role::Application, Role::Login])?;
    }
    let is_unique = |name: &str| {
        realm
            .config
            .collections
            .get(name)
            .is_some_and(|one| one.unique_keys)
    };
    let mut needed = BTreeSet::new();
    for step in transaction.all_steps() {
        let name = step.place.collection.as_str();
        // Finding the account of a key is a read.
        let needs_both = transaction.by_key && is_unique(name);
        if needs_both || step.action.needs_read_right() {
            needed.insert((name, Use::Read));
        }
        if needs_both || step.action.needs_write_right() {
            needed.insert((name, Use::Write));
        }
    }
    needed.retain(|(name, _)| realm.config.collections.contains_key(*name));
    needed
        .into_iter()
        .try_for_each(|(name, how)| require(shard, caller, realm, name, how))
}

/// Refuses a caller whose merge may not move or delete a collection. Whoever may merge may do so
/// with one that every application writes. Any other may hold what lets a person in, such as
/// tokens.
pub fn require_to_merge(shard: &Shard, caller: &Caller, realm: &Realm, name: &str) -> Result<(), Failure> {
    match realm.config.collections.get(name) {
        // Its keys would open the survivor's account.
        Some(one) if one.may_have_tokens() && one.on_merge == OnMerge::Move => {
            require(shard, caller, realm, name, Use::Write)
        }
        Some(one) if one.callers.is_empty() && one.write_roles.contains(&Role::Application) => Ok(()),
        _ => require(shard, caller, realm, name, Use::Write),
    }
}
