//! Authorization of reads and writes in item collections.

use std::collections::BTreeSet;

use holdfast_accounts::Transaction;
use holdfast_node_base::failure::Failure;
use holdfast_types::{Caller, OnMerge, Realm, Role};

use crate::{Shard, rules};

/// The kind of access to a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CollectionAccess {
    /// Needs one of the collection's read roles.
    Read,
    /// Needs one of the collection's write roles.
    Write,
}

/// Refuses a caller that lacks this access to a collection. Only operators may access a collection
/// that the realm has not declared.
pub fn require(
    shard: &Shard,
    caller: &Caller,
    realm: &Realm,
    name: &str,
    how: CollectionAccess,
) -> Result<(), Failure> {
    let Some(enforced) = rules::enforced_rules(shard)? else {
        return Ok(());
    };
    let collection = realm.config.collections.get(name);
    let is_named = |callers: &BTreeSet<String>| callers.is_empty() || callers.contains(caller.as_str());
    let roles: Vec<Role> = match (collection.filter(|one| is_named(&one.callers)), how) {
        (Some(collection), CollectionAccess::Read) => collection.read_roles.iter().copied().collect(),
        (Some(collection), CollectionAccess::Write) => collection.write_roles.iter().copied().collect(),
        (None, _) => Vec::new(),
    };
    if enforced.value.allow(caller.as_str(), Some(&realm.id), &roles) {
        return Ok(());
    }
    let mut refusal = rules::refusal(&enforced.value, caller.as_str(), Some(&realm.id), &roles);
    let verb = if how == CollectionAccess::Read {
        "read"
    } else {
        "write"
    };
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

/// Refuses a caller that lacks the access for any step of a transaction. A step in an undeclared
/// collection passes here, because evaluation rejects it with a better message.
pub fn require_access_for_steps(
    shard: &Shard,
    caller: &Caller,
    realm: &Realm,
    transaction: &Transaction,
) -> Result<(), Failure> {
    if transaction.creates() {
        rules::require(shard, caller, Some(&realm.id), &[Role::Application, Role::Login])?;
    }
    for step in transaction.all_steps() {
        let name = step.place.collection.as_str();
        let Some(collection) = realm.config.collections.get(name) else {
            continue;
        };
        // A transaction that finds its account by a unique item key needs both read and write
        // access, because that lookup is a read.
        let needs_both = transaction.by_key && collection.unique_keys;
        if needs_both || step.action.needs_read_right() {
            require(shard, caller, realm, name, CollectionAccess::Read)?;
        }
        if needs_both || step.action.needs_write_right() {
            require(shard, caller, realm, name, CollectionAccess::Write)?;
        }
        // A session's value may say what its holder has proved, such as a second factor.
        if collection.session_rules.only_login_stores && step.writes() {
            rules::require(shard, caller, Some(&realm.id), &[Role::Login])?;
        }
    }
    Ok(())
}

/// Refuses an account merge if the caller may not move or delete the items in this collection. If
/// every application may write the collection, the right to merge is enough. Any other collection
/// may hold login secrets, such as tokens, so it requires write access.
pub(crate) fn require_merge_access(
    shard: &Shard,
    caller: &Caller,
    realm: &Realm,
    name: &str,
) -> Result<(), Failure> {
    match realm.config.collections.get(name) {
        // Moving login tokens to the surviving account would let their holders access that account.
        Some(one) if one.may_have_tokens() && one.on_merge == OnMerge::Move => {
            require(shard, caller, realm, name, CollectionAccess::Write)
        }
        Some(one) if one.callers.is_empty() && one.write_roles.contains(&Role::Application) => Ok(()),
        _ => require(shard, caller, realm, name, CollectionAccess::Write),
    }
}
