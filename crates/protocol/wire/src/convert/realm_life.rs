//! Converts the requests that list, create and delete realms.

use std::collections::BTreeMap;

use holdfast_accounts::limits::DELETION_GRACE_MS_MAX;
use holdfast_types::{Actor, RealmId, Rejection, Usage};

use super::check::Check;
use super::opaque;
use super::reads::{Freshness, read_freshness, read_page_size};
use super::realms::{RuleUpdates, read_bounded_ms};
use super::update_mask::read_update_paths;
use crate::v1;

/// How long the deletion of a realm can be undone, unless its request says otherwise.
const DEFAULT_GRACE_MS: u64 = 30 * 86_400_000;
/// The digest in the page tokens of ListRealms, which has no parameters.
const PAGE_TOKEN_DIGEST: [u8; 8] = *b"realms/-";

/// A parsed ListRealms request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListRealms {
    /// The maximum number of realms in the response.
    pub page_size: usize,
    /// The name of the last realm on the previous page. Empty for the first page.
    pub after: Vec<u8>,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a ListRealms request.
pub fn list_realms(message: v1::ListRealmsRequest) -> Result<ListRealms, Rejection> {
    let mut check = Check::new();
    let after = match message.page_token.as_str() {
        "" => Ok(Vec::new()),
        token => opaque::from_page_token(PAGE_TOKEN_DIGEST, token, "belongs to another list"),
    };
    let list = ListRealms {
        page_size: read_page_size(&mut check, message.page_size),
        after: after
            .map_err(|why| check.wrong("page_token", why))
            .unwrap_or_default(),
        freshness: read_freshness(&mut check, message.consistency),
    };
    check.finish(Some(list))
}

/// The token of the page after this realm.
pub fn token_after(realm: &RealmId) -> String {
    opaque::to_page_token(PAGE_TOKEN_DIGEST, realm.as_str().as_bytes())
}

/// Converts the storage usage of a realm and its callers for a response.
pub fn usage_to_message(usage: Usage, callers: BTreeMap<String, Usage>) -> v1::RealmUsage {
    let count = |number: i64| u64::try_from(number).unwrap_or_default();
    v1::RealmUsage {
        accounts: count(usage.accounts),
        held_accounts: count(usage.held_accounts),
        items: count(usage.items),
        stored_bytes: count(usage.bytes()),
        stored_bytes_by_caller: callers
            .into_iter()
            .map(|(name, own)| (name, count(own.bytes())))
            .collect(),
    }
}

/// A request that creates or deletes a realm, or undoes that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RealmChange<T> {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The fields that are specific to the method.
    pub details: T,
    /// Return the expected result, but change nothing.
    pub validate_only: bool,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
}

fn build_realm_change<T>(
    mut check: Check,
    realm: Option<RealmId>,
    details: T,
    validate_only: bool,
    context: Option<v1::RequestContext>,
) -> Result<RealmChange<T>, Rejection> {
    let actor = check.actor(context);
    check.finish(realm.map(|realm| RealmChange {
        realm,
        details,
        validate_only,
        actor,
    }))
}

/// Parses a `CreateRealm` request. The result's `details` field has the realm to copy rules from,
/// and the rules that override the copied ones.
pub fn create_realm(
    message: v1::CreateRealmRequest,
) -> Result<RealmChange<(Option<RealmId>, RuleUpdates)>, Rejection> {
    let mut check = Check::new();
    let realm = check.required("realm", message.realm).unwrap_or_default();
    let name = check.realm_name("realm.name", &realm.name);
    let rules_of = Some(&message.rules_of).filter(|name| !name.is_empty());
    let rules_of = rules_of.and_then(|name| check.realm_name("rules_of", name));
    let config = realm.config.unwrap_or_default();
    let paths = read_update_paths(&mut check, message.update_mask).unwrap_or_default();
    if paths.is_empty() && config != v1::RealmConfig::default() {
        check.wrong(
            "update_mask",
            "is empty, so the rules in `realm.config` would be ignored; name them here",
        );
    }
    let rules = RuleUpdates::read(&mut check, &paths, &config);
    build_realm_change(
        check,
        name,
        (rules_of, rules),
        message.validate_only,
        message.context,
    )
}

/// Reads a DeleteRealm request. The result's `details` is the grace period, in milliseconds.
pub fn delete_realm(message: v1::DeleteRealmRequest) -> Result<RealmChange<u64>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("name", &message.name);
    if realm == Some(RealmId::default_realm()) {
        check.wrong("name", "the realm `default` cannot be deleted");
    }
    check_confirmation(&mut check, realm.as_ref(), &message.confirm);
    let grace_ms = message
        .grace
        .and_then(|grace| read_bounded_ms(&mut check, "grace", Some(grace), 0, DELETION_GRACE_MS_MAX));
    build_realm_change(
        check,
        realm,
        grace_ms.unwrap_or(DEFAULT_GRACE_MS),
        message.validate_only,
        message.context,
    )
}

fn check_confirmation(check: &mut Check, realm: Option<&RealmId>, confirm: &str) {
    if realm.is_some_and(|realm| realm.as_str() != confirm) {
        check.wrong("confirm", "must be the name of the realm, without `realms/`");
    }
}

/// Parses and validates an EndRealmSessions request.
pub fn end_realm_sessions(message: v1::EndRealmSessionsRequest) -> Result<RealmChange<()>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("name", &message.name);
    check_confirmation(&mut check, realm.as_ref(), &message.confirm);
    build_realm_change(check, realm, (), false, message.context)
}

/// Parses and validates an UndeleteRealm request.
pub fn undelete_realm(message: v1::UndeleteRealmRequest) -> Result<RealmChange<()>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("name", &message.name);
    build_realm_change(check, realm, (), message.validate_only, message.context)
}
