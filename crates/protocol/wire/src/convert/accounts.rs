//! Converts accounts and their parts, in both directions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use holdfast_accounts::{
    ExportedCanonicalForm, IdentifierRef, NewAccount, NewAttribute, NewIdentifier, NewVerification,
};
use holdfast_types::{
    Account, AccountId, AccountState, Attribute, AttributeValue, CanonicalIdentifier, Deletion, Identifier,
    IdentifierKind, Millis, RealmId, Rejection, Verification,
};

use super::check::{Check, map_entry_path};
use super::lifecycle::{
    legal_hold_to_message, read_legal_holds, read_merge, read_restriction, read_restriction_terms,
    restriction_to_message,
};
use super::time;
use crate::v1;

/// The name of a realm: `realms/{realm}`.
pub fn realm_name(realm: &RealmId) -> String {
    format!("realms/{realm}")
}

/// The name of an account: `realms/{realm}/accounts/{account}`.
pub fn account_name(realm: &RealmId, account: &AccountId) -> String {
    // Concatenate instead of formatting, because this runs for every account in a response.
    ["realms/", realm.as_str(), "/accounts/", account.as_str()].concat()
}

/// Converts an account state to its protobuf enum.
pub fn state(state: AccountState) -> v1::AccountState {
    match state {
        AccountState::Active => v1::AccountState::Active,
        AccountState::Suspended => v1::AccountState::Suspended,
        AccountState::PendingDeletion => v1::AccountState::PendingDeletion,
        AccountState::Deleted => v1::AccountState::Deleted,
        AccountState::Merged => v1::AccountState::Merged,
    }
}

/// Converts an identifier kind to its protobuf enum.
pub fn identifier_kind_to_message(kind: IdentifierKind) -> v1::IdentifierKind {
    match kind {
        IdentifierKind::Email => v1::IdentifierKind::Email,
        IdentifierKind::Phone => v1::IdentifierKind::Phone,
        IdentifierKind::Username => v1::IdentifierKind::Username,
        IdentifierKind::External => v1::IdentifierKind::External,
    }
}

/// Converts an account for a response.
pub fn to_message(realm: &RealmId, account: Account) -> v1::Account {
    v1::Account {
        name: account_name(realm, &account.id),
        account_id: account.id.to_string(),
        etag: account.etag(),
        revision: account.revision,
        state: state(account.state()).into(),
        display_name: account.display_name,
        locale: account.locale,
        time_zone: account.time_zone,
        identifiers: account
            .identifiers
            .into_iter()
            .map(identifier_to_message)
            .collect(),
        attributes: account
            .attributes
            .into_iter()
            .map(|(name, attribute)| (name, attribute_to_message(attribute)))
            .collect(),
        labels: account.labels,
        restrictions: account
            .restrictions
            .into_iter()
            .map(restriction_to_message)
            .collect(),
        legal_holds: account
            .legal_holds
            .into_iter()
            .map(legal_hold_to_message)
            .collect(),
        create_time: Some(time::timestamp(account.create_time)),
        update_time: Some(time::timestamp(account.update_time)),
        delete_time: account
            .deletion
            .map(|deletion| time::timestamp(deletion.request_time)),
        purge_time: account
            .deletion
            .map(|deletion| time::timestamp(deletion.purge_time)),
        secure_time: account.secure_time.map(time::timestamp),
        merge_undo_time: account
            .merge
            .as_ref()
            .and_then(|merge| merge.undo_time)
            .map(time::timestamp),
        merged_into: account
            .merge
            .map_or_else(String::new, |merge| account_name(realm, &merge.survivor)),
    }
}

/// Converts an identifier for a response.
pub fn identifier_to_message(identifier: Identifier) -> v1::Identifier {
    let verification = match identifier.verification {
        Some(proof) => v1::Verification {
            state: v1::VerificationState::Verified.into(),
            method: proof.method,
            verify_time: Some(time::timestamp(proof.time)),
        },
        None => v1::Verification {
            state: v1::VerificationState::Unverified.into(),
            ..v1::Verification::default()
        },
    };
    v1::Identifier {
        kind: identifier_kind_to_message(identifier.canonical.kind).into(),
        issuer: identifier.canonical.issuer,
        value: identifier.value,
        canonical_value: identifier.canonical.text,
        normalizer_version: identifier.canonical.normalizer,
        primary: Some(identifier.primary),
        login_enabled: Some(identifier.login_enabled),
        verification: Some(verification),
        create_time: Some(time::timestamp(identifier.create_time)),
    }
}

fn attribute_to_message(attribute: Attribute) -> v1::Attribute {
    use v1::attribute::Value;
    let value = match attribute.value {
        AttributeValue::String(text) => Value::StringValue(text),
        AttributeValue::Int64(number) => Value::Int64Value(number),
        AttributeValue::Double(number) => Value::DoubleValue(number),
        AttributeValue::Bool(yes) => Value::BoolValue(yes),
        AttributeValue::Bytes(bytes) => Value::BytesValue(Bytes::from(bytes)),
        AttributeValue::Timestamp(seconds, nanos) => {
            Value::TimestampValue(prost_types::Timestamp { seconds, nanos })
        }
        AttributeValue::Strings(values) => Value::StringListValue(v1::StringList { values }),
    };
    v1::Attribute {
        source: attribute.source,
        update_time: Some(time::timestamp(attribute.update_time)),
        value: Some(value),
    }
}

/// Reads an account from a server's response. Every output-only field must be set and consistent
/// with the others.
pub fn from_message(message: v1::Account) -> Result<(RealmId, Account), Rejection> {
    let mut check = Check::new();
    let account = read_account(&mut check, message);
    check.finish(account)
}

fn read_account(check: &mut Check, message: v1::Account) -> Option<(RealmId, Account)> {
    let name = check.account_name("name", &message.name);
    let said_state = message.state();
    let create_time = read_required_time(check, "create_time", message.create_time);
    let update_time = read_required_time(check, "update_time", message.update_time);
    let deletion = match (message.delete_time, message.purge_time) {
        (None, None) => None,
        (delete, purge) => {
            let request_time = read_required_time(check, "delete_time", delete);
            let purge_time = read_required_time(check, "purge_time", purge);
            request_time
                .zip(purge_time)
                .map(|(request_time, purge_time)| Deletion {
                    request_time,
                    purge_time,
                    purged: said_state == v1::AccountState::Deleted,
                })
        }
    };
    let merge = read_merge(check, &message);
    let identifiers = message
        .identifiers
        .into_iter()
        .enumerate()
        .map(|(at, identifier)| read_identifier(check, &format!("identifiers[{at}]"), identifier))
        .collect::<Vec<_>>();
    let attributes = read_attributes(check, message.attributes);
    let restrictions = message.restrictions.into_iter().enumerate();
    let restrictions = restrictions
        .filter_map(|(at, one)| read_restriction(check, &format!("restrictions[{at}]"), one))
        .collect();
    let legal_holds = read_legal_holds(check, "legal_holds", &message.legal_holds);
    let (realm, id) = name?;
    let account = Account {
        id,
        revision: message.revision,
        display_name: message.display_name,
        locale: message.locale,
        time_zone: message.time_zone,
        identifiers: identifiers.into_iter().collect::<Option<_>>()?,
        attributes,
        labels: message.labels,
        restrictions,
        legal_holds,
        deletion,
        merge,
        create_time: create_time?,
        update_time: update_time?,
        sessions_ended_ms: 0,
        is_unclaimed: false,
        secure_time: message
            .secure_time
            .and_then(|at| time::read_timestamp_ms(check, "secure_time", at)),
    };
    if state(account.state()) != said_state {
        check.wrong("state", "does not match the restrictions and the deletion");
    }
    Some((realm, account))
}

/// Parses an account's attributes, and returns the valid ones.
fn read_attributes(
    check: &mut Check,
    messages: BTreeMap<String, v1::Attribute>,
) -> BTreeMap<String, Attribute> {
    let mut attributes = BTreeMap::new();
    for (name, attribute) in messages {
        let path = map_entry_path("attributes", &name);
        let update_time = read_required_time(check, &format!("{path}.update_time"), attribute.update_time);
        let new = read_new_attribute(check, || path, attribute);
        if let Some((new, update_time)) = new.zip(update_time) {
            attributes.insert(
                name,
                Attribute {
                    value: new.value,
                    source: new.source,
                    update_time,
                },
            );
        }
    }
    attributes
}

fn read_identifier(check: &mut Check, path: &str, message: v1::Identifier) -> Option<Identifier> {
    let create_time = read_required_time(check, &format!("{path}.create_time"), message.create_time);
    let (text, normalizer) = (message.canonical_value.clone(), message.normalizer_version);
    let new = read_new_identifier(check, format_args!("{path}"), message)?;
    let verification = match new.verification {
        Some(NewVerification::Verified { method, time }) => {
            let time = check.required(&format!("{path}.verification.verify_time"), time)?;
            Some(Verification { method, time })
        }
        Some(NewVerification::Unverified) | None => None,
    };
    Some(Identifier {
        value: new.value,
        canonical: CanonicalIdentifier {
            kind: new.kind,
            issuer: new.issuer,
            text,
            normalizer,
        },
        primary: new.primary.unwrap_or_default(),
        login_enabled: new.login_enabled.unwrap_or_default(),
        verification,
        create_time: create_time?,
        origin: Default::default(),
    })
}

pub(super) fn read_required_time(
    check: &mut Check,
    field: &str,
    timestamp: Option<prost_types::Timestamp>,
) -> Option<Millis> {
    let timestamp = check.required(field, timestamp)?;
    time::read_timestamp_ms(check, field, timestamp)
}

/// Reads a new account from CreateAccount or ImportAccounts. Output-only fields are ignored, except
/// for the canonical values of identifiers. Paths of fields are formatted only for violations,
/// because nearly all requests have none.
pub(super) fn read_new_account(check: &mut Check, path: &str, message: v1::Account) -> NewAccount {
    let identifiers = message.identifiers.into_iter().enumerate();
    NewAccount {
        display_name: message.display_name,
        locale: message.locale,
        time_zone: message.time_zone,
        identifiers: identifiers
            .filter_map(|(at, new)| read_new_identifier(check, format_args!("{path}.identifiers[{at}]"), new))
            .collect(),
        attributes: read_new_attributes(check, format_args!("{path}.attributes"), message.attributes),
        labels: message.labels,
        restriction_terms: read_restriction_terms(
            check,
            format_args!("{path}.restrictions"),
            &message.restrictions,
        ),
        restrictions: read_restriction_codes(
            check,
            format_args!("{path}.restrictions"),
            message.restrictions,
        ),
        credentials: Vec::new(),
        secrets: None,
    }
}

/// Reads the codes of restrictions. Each may occur only once.
pub(super) fn read_restriction_codes(
    check: &mut Check,
    path: fmt::Arguments<'_>,
    restrictions: Vec<v1::Restriction>,
) -> BTreeSet<String> {
    let mut codes = BTreeSet::new();
    for (at, restriction) in restrictions.into_iter().enumerate() {
        if !codes.insert(restriction.code) {
            check.wrong(format!("{path}[{at}].code"), "occurs twice");
        }
    }
    codes
}

/// Reads an identifier to add.
pub(super) fn read_new_identifier(
    check: &mut Check,
    path: fmt::Arguments<'_>,
    message: v1::Identifier,
) -> Option<NewIdentifier> {
    let kind = read_kind(check, path, message.kind);
    let verification = match message.verification {
        Some(verification) => {
            read_verification(check, format_args!("{path}.verification"), verification).map(Some)
        }
        None => Some(None),
    };
    Some(NewIdentifier {
        kind: kind?,
        issuer: message.issuer,
        value: message.value,
        primary: message.primary,
        login_enabled: message.login_enabled,
        verification: verification?,
        canonical: (!message.canonical_value.is_empty()).then_some(ExportedCanonicalForm {
            text: message.canonical_value,
            normalizer: message.normalizer_version,
        }),
    })
}

fn read_verification(
    check: &mut Check,
    path: fmt::Arguments<'_>,
    message: v1::Verification,
) -> Option<NewVerification> {
    match v1::VerificationState::try_from(message.state) {
        Ok(v1::VerificationState::Verified) => {
            let time = match message.verify_time {
                Some(timestamp) => Some(time::read_timestamp_ms(
                    check,
                    &format!("{path}.verify_time"),
                    timestamp,
                )?),
                None => None,
            };
            Some(NewVerification::Verified {
                method: message.method,
                time,
            })
        }
        Ok(v1::VerificationState::Unverified) => {
            if !message.method.is_empty() || message.verify_time.is_some() {
                check.wrong(
                    path.to_string(),
                    "is UNVERIFIED, so method and verify_time must not be set",
                );
            }
            Some(NewVerification::Unverified)
        }
        _ => {
            check.wrong(format!("{path}.state"), "must be UNVERIFIED or VERIFIED");
            None
        }
    }
}

/// Parses a reference to an identifier whose account the request names. Unlike a lookup, it must
/// not set `login_only`.
pub(super) fn read_identifier_ref(
    check: &mut Check,
    path: &str,
    message: v1::IdentifierReference,
) -> Option<IdentifierRef> {
    if message.login_only {
        check.wrong(
            format!("{path}.login_only"),
            "is only for LookupAccount; leave it out here",
        );
    }
    read_lookup_identifier(check, path, message)
}

/// Parses the identifier by which an account is looked up.
pub(super) fn read_lookup_identifier(
    check: &mut Check,
    path: &str,
    message: v1::IdentifierReference,
) -> Option<IdentifierRef> {
    let kind = read_kind(check, format_args!("{path}"), message.kind)?;
    Some(IdentifierRef {
        kind,
        issuer: message.issuer,
        value: message.value,
    })
}

/// Reads the kind of the identifier at `path`.
fn read_kind(check: &mut Check, path: fmt::Arguments<'_>, kind: i32) -> Option<IdentifierKind> {
    match v1::IdentifierKind::try_from(kind) {
        Ok(v1::IdentifierKind::Email) => Some(IdentifierKind::Email),
        Ok(v1::IdentifierKind::Phone) => Some(IdentifierKind::Phone),
        Ok(v1::IdentifierKind::Username) => Some(IdentifierKind::Username),
        Ok(v1::IdentifierKind::External) => Some(IdentifierKind::External),
        Ok(v1::IdentifierKind::Unspecified) | Err(_) => {
            check.wrong(
                format!("{path}.kind"),
                "must be EMAIL, PHONE, USERNAME or EXTERNAL",
            );
            None
        }
    }
}

/// Reads the attributes to set.
pub(super) fn read_new_attributes(
    check: &mut Check,
    path: fmt::Arguments<'_>,
    attributes: BTreeMap<String, v1::Attribute>,
) -> BTreeMap<String, NewAttribute> {
    attributes
        .into_iter()
        .filter_map(|(name, attribute)| {
            let new = read_new_attribute(check, || map_entry_path(&path.to_string(), &name), attribute)?;
            Some((name, new))
        })
        .collect()
}

fn read_new_attribute(
    check: &mut Check,
    path: impl FnOnce() -> String,
    message: v1::Attribute,
) -> Option<NewAttribute> {
    use v1::attribute::Value;
    let Some(value) = message.value else {
        check.wrong(path(), "must have a value");
        return None;
    };
    let value = match value {
        Value::StringValue(text) => AttributeValue::String(text),
        Value::Int64Value(number) => AttributeValue::Int64(number),
        Value::DoubleValue(number) => AttributeValue::Double(number),
        Value::BoolValue(yes) => AttributeValue::Bool(yes),
        Value::BytesValue(bytes) => AttributeValue::Bytes(bytes.to_vec()),
        Value::TimestampValue(timestamp) => {
            let (seconds, nanos) =
                time::read_seconds_and_nanos(check, &format!("{}.timestamp_value", path()), timestamp)?;
            AttributeValue::Timestamp(seconds, nanos)
        }
        Value::StringListValue(list) => AttributeValue::Strings(list.values),
    };
    Some(NewAttribute {
        value,
        source: message.source,
    })
}

/// Parses the account states that a list or an export includes. The default is all states except
/// `DELETED`.
pub(super) fn read_states(check: &mut Check, field: &str, states: &[i32]) -> BTreeSet<AccountState> {
    use AccountState::{Active, Deleted, Merged, PendingDeletion, Suspended};
    if states.is_empty() {
        return [Active, Suspended, PendingDeletion, Merged].into_iter().collect();
    }
    let mut read = BTreeSet::new();
    for (at, state) in states.iter().enumerate() {
        let state = match v1::AccountState::try_from(*state) {
            Ok(v1::AccountState::Active) => Active,
            Ok(v1::AccountState::Suspended) => Suspended,
            Ok(v1::AccountState::PendingDeletion) => PendingDeletion,
            Ok(v1::AccountState::Deleted) => Deleted,
            Ok(v1::AccountState::Merged) => Merged,
            Ok(v1::AccountState::Unspecified) | Err(_) => {
                check.wrong(
                    format!("{field}[{at}]"),
                    "must be ACTIVE, SUSPENDED, PENDING_DELETION, DELETED or MERGED",
                );
                continue;
            }
        };
        read.insert(state);
    }
    read
}
