//! Converts the requests of PrivacyService and PrivacyAdminService, and a realm's purposes and
//! rules for retention.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_accounts::{NewConsent, Operation, Privacy, is_attribute_name, is_collection_name};
use holdfast_types::{AccountId, Decision, Purpose, RealmId, Rejection, Retention, Secret, Slot};

use super::accounts::account_name;
use super::changes::is_consumer_name;
use super::check::{Check, map_entry_path};
use super::cursor::Cursor;
use super::mutations::{WriteRequest, build_request};
use super::reads::{Freshness, read_account_names, read_freshness};
use super::realms::read_bounded_ms;
use super::{collections, page, time};
use crate::v1;

const DAY_MS: u64 = 86_400_000;
/// The maximum period of a retention rule.
const RETENTION_MS_MAX: u64 = 36_500 * DAY_MS;
/// Maximum number of attributes with a retention rule.
const RETENTION_ATTRIBUTES_MAX: usize = 100;

/// Parses a `RecordConsent` request. `random` supplies the ID and the bytes of a new encryption key
/// for the purpose that the person consents to.
pub fn record_consent(
    message: v1::RecordConsentRequest,
    random: ([u8; 8], [u8; 32]),
) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    check_purpose(&mut check, "purpose", &message.purpose);
    let key = match message.decision() {
        v1::ConsentDecision::Granted => Some((random.0, Secret(random.1))),
        v1::ConsentDecision::Withdrawn => None,
        v1::ConsentDecision::Unspecified => {
            check.wrong("decision", "must be GRANTED or WITHDRAWN");
            None
        }
    };
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let new = NewConsent {
        purpose: message.purpose,
        key,
        text_version: message.text_version,
        source: message.source,
    };
    build_request(
        check,
        name,
        request_id,
        actor,
        Some(Operation::Privacy(Privacy::Consent(new))),
    )
}

/// A parsed request that reads data of one account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccountReadRequest {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: AccountId,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Reads the fields `name`, `consistency` and `context` of a request.
pub fn parse_account_read(
    name: &str,
    consistency: Option<v1::Consistency>,
    context: Option<v1::RequestContext>,
) -> Result<AccountReadRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", name);
    let freshness = read_freshness(&mut check, consistency);
    check.actor(context);
    check.finish(name.map(|(realm, account)| AccountReadRequest {
        realm,
        account,
        freshness,
    }))
}

/// Reads the fields `parent` and `consistency` of a request.
pub fn parse_realm_read(
    parent: &str,
    consistency: Option<v1::Consistency>,
) -> Result<(RealmId, Freshness), Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", parent);
    let freshness = read_freshness(&mut check, consistency);
    check.finish(realm.map(|realm| (realm, freshness)))
}

/// Reads a GetErasureReceipt request, which is about an account or a whole realm.
pub fn get_erasure_receipt(
    message: v1::GetErasureReceiptRequest,
) -> Result<(RealmId, Option<AccountId>, Freshness), Rejection> {
    let (mut check, name) = (Check::new(), &message.name);
    let named = match name.strip_prefix("realms/") {
        Some(rest) if !rest.contains('/') => check.realm_name("name", name).map(|realm| (realm, None)),
        _ => check
            .account_name("name", name)
            .map(|(realm, id)| (realm, Some(id))),
    };
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(named.map(|(realm, account)| (realm, account, freshness)))
}

/// Checks the field `context` of a request.
pub fn context(context: Option<v1::RequestContext>) -> Result<(), Rejection> {
    let mut check = Check::new();
    check.actor(context);
    check.finish(Some(()))
}

/// Checks a GiveUpSecrets request.
pub fn give_up_secrets(message: &v1::GiveUpSecretsRequest) -> Result<(), Rejection> {
    let mut check = Check::new();
    if check.actor(message.context.clone()).reason.trim().is_empty() {
        check.wrong("context.reason", "is required, for the audit log");
    }
    if message.lost_root_key.is_empty() {
        check.wrong(
            "lost_root_key",
            "is required; `holdfast key status` names the root key",
        );
    }
    check.finish(Some(()))
}

/// Parses and validates a BatchGetPurposeKeys request.
pub fn batch_get_purpose_keys(
    message: &v1::BatchGetPurposeKeysRequest,
) -> Result<(RealmId, Vec<AccountId>), Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let accounts = read_account_names(&mut check, realm.as_ref(), &message.names);
    check_purpose(&mut check, "purpose", &message.purpose);
    check.finish(realm.map(|realm| (realm, accounts)))
}

/// Parses and validates an AcknowledgeChanges request.
pub fn acknowledge_changes(
    message: &v1::AcknowledgeChangesRequest,
) -> Result<(RealmId, Option<Cursor>), Rejection> {
    let mut check = Check::new();
    let realm = check_consumer(&mut check, &message.parent, &message.consumer);
    let cursor = Some(&message.cursor[..]).filter(|cursor| !cursor.is_empty());
    let cursor = cursor
        .map(Cursor::decode_for_any_filter)
        .transpose()
        .map_err(|wrong| check.wrong("cursor", wrong));
    check.finish(realm.zip(cursor.ok()))
}

/// Parses and validates a DeleteConsumer request.
pub fn delete_consumer(message: &v1::DeleteConsumerRequest) -> Result<RealmId, Rejection> {
    let mut check = Check::new();
    let realm = check_consumer(&mut check, &message.parent, &message.consumer);
    check.actor(message.context.clone());
    check.finish(realm)
}

fn check_consumer(check: &mut Check, parent: &str, name: &str) -> Option<RealmId> {
    if !is_consumer_name(name) {
        check.wrong(
            "consumer",
            "must be 1 to 63 lower-case letters, digits, `-` and `_`",
        );
    }
    check.realm_name("parent", parent)
}

/// A parsed ListRetentionEffects request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListRetentionEffects {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The retention rules to preview. `None`: the realm's current rules.
    pub rules: Option<Retention>,
    /// The last account of the previous page.
    pub after: Option<AccountId>,
    /// How fresh the page must be.
    pub freshness: Freshness,
}

fn page_parameters(realm: &RealmId) -> page::ListParameters {
    page::ListParameters {
        realm: realm.clone(),
        states: BTreeSet::new(),
    }
}

impl ListRetentionEffects {
    /// The token of the page after this account.
    pub fn token_after(&self, slot: Slot, account: AccountId) -> String {
        page::encode(&page_parameters(&self.realm), &page::Position { slot, account })
    }
}

/// Parses and validates a ListRetentionEffects request.
pub fn list_retention_effects(
    message: v1::ListRetentionEffectsRequest,
) -> Result<ListRetentionEffects, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let rules = message
        .retention
        .map(|rules| read_retention(&mut check, "retention", &rules));
    let paged = realm.as_ref().filter(|_| !message.page_token.is_empty());
    let after = paged.map(|realm| page::decode(&page_parameters(realm), &message.page_token));
    let after = after.and_then(|after| after.map_err(|wrong| check.wrong("page_token", wrong)).ok());
    let (after, freshness) = (
        after.map(|after| after.account),
        read_freshness(&mut check, message.consistency),
    );
    check.finish(realm.map(|realm| ListRetentionEffects {
        realm,
        rules,
        after,
        freshness,
    }))
}

/// Converts a consent decision for a response.
pub fn decision_to_message(realm: &RealmId, decision: Decision) -> v1::ConsentRecord {
    let decided = match decision.is_granted {
        true => v1::ConsentDecision::Granted,
        false => v1::ConsentDecision::Withdrawn,
    };
    v1::ConsentRecord {
        purpose: decision.purpose,
        decision: decided.into(),
        time: Some(time::timestamp(decision.time)),
        text_version: decision.text_version,
        source: decision.source,
        merged_account: decision
            .origin
            .first()
            .map(|id| account_name(realm, id))
            .unwrap_or_default(),
    }
}

fn check_purpose(check: &mut Check, field: &str, name: &str) {
    if !is_collection_name(name) {
        check.wrong(field, "a purpose must match `[a-z][a-z0-9_-]{0,62}`");
    }
}

/// Reads the map of purposes in `field`.
pub(super) fn read_purposes(
    check: &mut Check,
    field: &str,
    all: &BTreeMap<String, v1::Purpose>,
) -> BTreeMap<String, Purpose> {
    let read = |(name, message): (&String, &v1::Purpose)| {
        let field = map_entry_path(field, name);
        check_purpose(check, &field, name);
        let callers = collections::read_callers(check, &field, &message.callers);
        (name.clone(), Purpose { callers })
    };
    all.iter().map(read).collect()
}

pub(super) fn purposes_to_message(all: &BTreeMap<String, Purpose>) -> BTreeMap<String, v1::Purpose> {
    let message = |one: &Purpose| v1::Purpose {
        callers: one.callers.iter().cloned().collect(),
    };
    all.iter()
        .map(|(name, one)| (name.clone(), message(one)))
        .collect()
}

/// Reads the retention rules in `field`.
pub(super) fn read_retention(check: &mut Check, field: &str, message: &v1::Retention) -> Retention {
    let inactive = format!("{field}.inactive_accounts");
    let inactive_ms = message.inactive_accounts.and_then(|time| {
        read_bounded_ms(
            check,
            &inactive,
            Some(time),
            holdfast_markers::sizes::RETENTION_INACTIVITY_MS_MIN,
            RETENTION_MS_MAX,
        )
    });
    let attributes = format!("{field}.attributes");
    if message.attributes.len() > RETENTION_ATTRIBUTES_MAX {
        check.wrong(
            &attributes,
            format!("must have at most {RETENTION_ATTRIBUTES_MAX} entries"),
        );
    }
    let read = |(name, time): (&String, &prost_types::Duration)| {
        let field = map_entry_path(&attributes, name);
        if !is_attribute_name(name) {
            check.wrong(&field, "is not the name of an attribute");
        }
        Some((
            name.clone(),
            read_bounded_ms(check, &field, Some(*time), 1_000, RETENTION_MS_MAX)?,
        ))
    };
    Retention {
        inactive_ms,
        attributes_ms: message
            .attributes
            .iter()
            .take(RETENTION_ATTRIBUTES_MAX)
            .filter_map(read)
            .collect(),
        accounts_per_day_max: message.accounts_per_day_max,
        attribute_removals_per_day_max: message.attribute_removals_per_day_max,
    }
}

pub(super) fn retention_to_message(rules: &Retention) -> Option<v1::Retention> {
    (*rules != Retention::default()).then(|| v1::Retention {
        inactive_accounts: rules.inactive_ms.map(time::duration_ms),
        attributes: rules
            .attributes_ms
            .iter()
            .map(|(name, ms)| (name.clone(), time::duration_ms(*ms)))
            .collect(),
        accounts_per_day_max: rules.accounts_per_day_max,
        attribute_removals_per_day_max: rules.attribute_removals_per_day_max,
    })
}
