//! Converts the collections and quotas of a realm, in both directions.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::limits::{COLLECTION_CALLERS_MAX, ITEM_VALUE_BYTES_MAX, REALM_ITEMS_MAX};
use holdfast_types::{Collection, OTHER_CALLERS, OfRealm, OnMerge, Role, SessionRules, Share};

use super::access::{self, CALLER_BYTES_MAX, roles_to_message};
use super::check::{Check, map_entry_path};
use super::time;
use super::transactions::read_ttl_ms;
use crate::v1;

/// Reads the map of collections in `field`.
pub(super) fn read_collections(
    check: &mut Check,
    field: &str,
    all: &BTreeMap<String, v1::Collection>,
) -> BTreeMap<String, Collection> {
    let read = |(name, message): (&String, &v1::Collection)| {
        let field = map_entry_path(field, name);
        check.check_collection_name(&field, name);
        (name.clone(), read_collection(check, &field, message))
    };
    all.iter().map(read).collect()
}

fn read_collection(check: &mut Check, field: &str, message: &v1::Collection) -> Collection {
    let unset = Collection::default();
    let mut roles = |name: &str, roles: &[i32], unset: BTreeSet<Role>| match roles {
        [] => unset,
        roles => access::read_roles(check, &format!("{field}.{name}"), "", roles),
    };
    let read_roles = roles("read_roles", &message.read_roles, unset.read_roles);
    let write_roles = roles("write_roles", &message.write_roles, unset.write_roles);
    if write_roles.contains(&Role::Reader) || write_roles.contains(&Role::Pipeline) {
        check.wrong(
            format!("{field}.write_roles"),
            "cannot have READER or PIPELINE, which change nothing",
        );
    }
    let callers = read_callers(check, field, &message.callers);
    if message.value_bytes_max > ITEM_VALUE_BYTES_MAX {
        check.wrong(format!("{field}.value_bytes_max"), "must be at most 262,144");
    }
    let of_realm = read_realm_ownership(check, field, message);
    Collection {
        of_realm,
        read_roles,
        write_roles,
        callers,
        value_bytes_max: Some(message.value_bytes_max)
            .filter(|max| *max > 0)
            .unwrap_or(unset.value_bytes_max),
        items_max: Some(message.items_max)
            .filter(|max| *max > 0)
            .unwrap_or(of_realm.map_or(unset.items_max, |_| REALM_ITEMS_MAX)),
        default_ttl_ms: message
            .default_ttl
            .and_then(|ttl| read_ttl_ms(check, &format!("{field}.default_ttl"), ttl)),
        feed: message.feed,
        secret: message.secret,
        unique_keys: message.unique_keys(),
        sessions: message.sessions(),
        tokens: message.tokens,
        session_events: message.session_events(),
        session_rules: SessionRules {
            lifetime_max_ms: message
                .ttl_max
                .filter(|ttl| of_realm.is_none() && *ttl != prost_types::Duration::default())
                .and_then(|ttl| read_ttl_ms(check, &format!("{field}.ttl_max"), ttl)),
            evicts: message.evict_oldest(),
            ..SessionRules::default()
        },
        on_merge: match v1::OnMerge::try_from(message.on_merge) {
            Ok(v1::OnMerge::Unspecified | v1::OnMerge::Move) => OnMerge::Move,
            Ok(v1::OnMerge::SetAside) => OnMerge::SetAside,
            Ok(v1::OnMerge::Delete) => OnMerge::Delete,
            Err(_) => {
                check.wrong(format!("{field}.on_merge"), "must be MOVE, SET_ASIDE or DELETE");
                OnMerge::Move
            }
        },
    }
}

/// Fills in the collection rules that the request's message, `said`, leaves unset. Their values
/// come from the `old` rules, or from the defaults for session collections.
pub(super) fn fill_unset_rules(rules: &mut Collection, said: &v1::Collection, old: Option<&Collection>) {
    if let Some(old) = old {
        rules.sessions = said.sessions.unwrap_or(old.sessions);
        rules.tokens = said.tokens.or(old.tokens);
        rules.session_events = said.session_events.unwrap_or(old.session_events);
        rules.session_rules.evicts = said.evict_oldest.unwrap_or(old.session_rules.evicts);
        if said.ttl_max.is_none() {
            rules.session_rules.lifetime_max_ms = old.session_rules.lifetime_max_ms;
        }
        rules.unique_keys = said.unique_keys.unwrap_or(old.unique_keys);
        if said.owner() == v1::CollectionOwner::Unspecified && old.of_realm.is_some() {
            rules.of_realm = old.of_realm;
            if said.items_max == 0 {
                rules.items_max = old.items_max;
            }
        }
    }
    if rules.sessions {
        rules.unique_keys = said.unique_keys.unwrap_or(true);
        rules.secret = said.secret.or(Some(true));
        rules.session_rules.only_login_stores = said.write_roles.is_empty();
        if said.on_merge() == v1::OnMerge::Unspecified {
            rules.on_merge = OnMerge::Delete;
        }
    }
}

fn read_realm_ownership(check: &mut Check, field: &str, message: &v1::Collection) -> Option<OfRealm> {
    let why = match v1::CollectionOwner::try_from(message.owner) {
        Ok(v1::CollectionOwner::Realm) => {
            return Some(OfRealm {
                ttl_max_ms: message
                    .ttl_max
                    .and_then(|ttl| read_ttl_ms(check, &format!("{field}.ttl_max"), ttl)),
                no_personal_data: message.no_personal_data,
            });
        }
        Ok(_) if !message.no_personal_data => return None,
        Ok(_) => "must be REALM with `no_personal_data`",
        Err(_) => "must be ACCOUNT or REALM",
    };
    check.wrong(format!("{field}.owner"), why);
    None
}

/// Reads the field `callers` of the message in `field`.
pub(super) fn read_callers(check: &mut Check, field: &str, names: &[String]) -> BTreeSet<String> {
    if names.len() > COLLECTION_CALLERS_MAX {
        check.wrong(
            format!("{field}.callers"),
            format!("must have at most {COLLECTION_CALLERS_MAX} names"),
        );
    }
    for (at, name) in names.iter().enumerate().take(COLLECTION_CALLERS_MAX) {
        let field = format!("{field}.callers[{at}]");
        access::check_caller(check, &field, name);
        if name == OTHER_CALLERS {
            check.wrong(field, "cannot be `*`; name each caller");
        }
    }
    names.iter().cloned().collect()
}

/// Converts the rules of a collection for a response.
pub fn to_message(collection: &Collection) -> v1::Collection {
    let on_merge = match collection.on_merge {
        OnMerge::Move => v1::OnMerge::Move,
        OnMerge::SetAside => v1::OnMerge::SetAside,
        OnMerge::Delete => v1::OnMerge::Delete,
    };
    v1::Collection {
        read_roles: roles_to_message(&collection.read_roles),
        // Naming the default roles would grant them more, once a caller writes these rules back.
        write_roles: match collection.session_rules.only_login_stores {
            true => Vec::new(),
            false => roles_to_message(&collection.write_roles),
        },
        callers: collection.callers.iter().cloned().collect(),
        value_bytes_max: collection.value_bytes_max,
        items_max: collection.items_max,
        default_ttl: collection.default_ttl_ms.map(time::duration_ms),
        feed: collection.feed,
        secret: collection.secret,
        unique_keys: collection.unique_keys.then_some(true),
        sessions: collection.sessions.then_some(true),
        tokens: collection.tokens,
        session_events: collection.session_events.then_some(true),
        evict_oldest: collection.session_rules.evicts.then_some(true),
        owner: collection
            .of_realm
            .map_or(0, |_| v1::CollectionOwner::Realm.into()),
        ttl_max: collection
            .of_realm
            .and_then(|rules| rules.ttl_max_ms)
            .or(collection.session_rules.lifetime_max_ms)
            .map(time::duration_ms),
        no_personal_data: collection.of_realm.is_some_and(|rules| rules.no_personal_data),
        on_merge: on_merge.into(),
    }
}

/// Reads the per-caller quotas in `field`. Unlike roles, quotas also apply to callers without a
/// certificate.
pub(super) fn read_quotas(
    check: &mut Check,
    field: &str,
    all: &BTreeMap<String, v1::Share>,
) -> BTreeMap<String, Share> {
    for name in all
        .keys()
        .filter(|name| !(1..=CALLER_BYTES_MAX).contains(&name.len()))
    {
        check.wrong(
            map_entry_path(field, name),
            format!("a caller's name must have 1 to {CALLER_BYTES_MAX} bytes"),
        );
    }
    all.iter()
        .map(|(name, one)| (name.clone(), read_quota(*one)))
        .collect()
}

pub(super) fn read_quota(message: v1::Share) -> Share {
    Share {
        requests_per_second_max: message.requests_per_second_max,
        stored_bytes_max: message.stored_bytes_max,
    }
}

pub(super) fn quota_to_message(share: Share) -> v1::Share {
    v1::Share {
        requests_per_second_max: share.requests_per_second_max,
        stored_bytes_max: share.stored_bytes_max,
    }
}
