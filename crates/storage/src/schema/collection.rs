//! The collections, rate limits and quotas in a realm's record.

use holdfast_types::{Collection, Family, Millis, OfRealm, OnMerge, Raise, SessionRules, Share, Stamp};

use super::Damaged;
use super::access::{roles_from_stored, roles_to_stored};
use crate::proto;

pub(super) fn to_proto(collection: &Collection) -> proto::Collection {
    let on_merge = match collection.on_merge {
        OnMerge::Move => proto::OnMerge::Move,
        OnMerge::SetAside => proto::OnMerge::SetAside,
        OnMerge::Delete => proto::OnMerge::Delete,
    };
    proto::Collection {
        read_roles: roles_to_stored(&collection.read_roles),
        write_roles: roles_to_stored(&collection.write_roles),
        callers: collection.callers.iter().cloned().collect(),
        value_bytes_max: collection.value_bytes_max,
        items_max: collection.items_max,
        default_ttl_ms: collection.default_ttl_ms,
        feed: collection.feed,
        secret: collection.secret,
        unique_keys: collection.unique_keys,
        sessions: collection.sessions,
        tokens: collection.tokens,
        session_events: collection.session_events,
        session_rules: Some(collection.session_rules)
            .filter(|rules| *rules != SessionRules::default())
            .map(|rules| proto::SessionRules {
                lifetime_max_ms: rules.lifetime_max_ms,
                evicts: rules.evicts,
                raised_stamp: rules.raise.map(|raise| raise.stamp.0),
                ended_through_ms: rules.raise.map_or(0, |raise| raise.ended_through.0),
                replaced_lifetime_ms: rules.raise.and_then(|raise| raise.replaced_ms),
                declared_stamp: rules.declared.map(|stamp| stamp.0),
                only_login_stores: rules.only_login_stores,
            }),
        of_realm: collection.of_realm.map(|rules| proto::OfRealm {
            ttl_max_ms: rules.ttl_max_ms,
            no_personal_data: rules.no_personal_data,
        }),
        on_merge: on_merge.into(),
    }
}

pub(super) fn from_proto(stored: proto::Collection) -> Result<Collection, Damaged> {
    Ok(Collection {
        on_merge: match stored.on_merge() {
            proto::OnMerge::Move => OnMerge::Move,
            proto::OnMerge::SetAside => OnMerge::SetAside,
            proto::OnMerge::Delete => OnMerge::Delete,
            proto::OnMerge::Unspecified => {
                return Err(Damaged::new(
                    Family::Meta,
                    "a collection has an unknown rule for merges",
                ));
            }
        },
        read_roles: roles_from_stored(stored.read_roles)?,
        write_roles: roles_from_stored(stored.write_roles)?,
        callers: stored.callers.into_iter().collect(),
        value_bytes_max: stored.value_bytes_max,
        items_max: stored.items_max,
        default_ttl_ms: stored.default_ttl_ms,
        feed: stored.feed,
        secret: stored.secret,
        unique_keys: stored.unique_keys,
        sessions: stored.sessions,
        tokens: stored.tokens,
        session_events: stored.session_events,
        session_rules: stored
            .session_rules
            .map_or_else(SessionRules::default, |rules| SessionRules {
                lifetime_max_ms: rules.lifetime_max_ms,
                evicts: rules.evicts,
                raise: rules.raised_stamp.map(|stamp| Raise {
                    stamp: Stamp(stamp),
                    ended_through: Millis(rules.ended_through_ms),
                    replaced_ms: rules.replaced_lifetime_ms,
                }),
                declared: rules.declared_stamp.map(Stamp),
                only_login_stores: rules.only_login_stores,
            }),
        of_realm: stored.of_realm.map(|rules| OfRealm {
            ttl_max_ms: rules.ttl_max_ms,
            no_personal_data: rules.no_personal_data,
        }),
    })
}

pub(super) fn share_to_proto(share: Share) -> proto::Share {
    proto::Share {
        requests_per_second_max: share.requests_per_second_max,
        stored_bytes_max: share.stored_bytes_max,
    }
}

pub(super) fn share_from_proto(share: proto::Share) -> Share {
    Share {
        requests_per_second_max: share.requests_per_second_max,
        stored_bytes_max: share.stored_bytes_max,
    }
}
