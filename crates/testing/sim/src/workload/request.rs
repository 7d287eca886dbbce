//! Mutations as values: created once, sent once or many times, always with the same content.

use std::collections::BTreeMap;

use holdfast_accounts::limits::CLOCK_SKEW_MS_MAX;
use holdfast_client::v1;
use holdfast_types::{Millis, RequestId};

use super::convert::IdentifierEdit;
use super::dice::Dice;
use crate::history::{Input, SUPPORT_RESTRICTION_CODE, fingerprint_implies_restriction};

/// The name of the label and of the attribute that hold a request's fingerprint (a string that no
/// other request writes).
const FINGERPRINT_FIELD: &str = "attempt";
/// The code of the restriction that comes with some fingerprints. Its case is the fingerprint.
const FINGERPRINT_RESTRICTION_CODE: &str = "attempt";
/// The attribute that an import in patch mode sets. The check that all fields come from one request
/// ignores it, because a patch leaves the account's other fields as they are.
const PATCH_ATTRIBUTE: &str = "patched";
/// The realm that all runs use.
pub(crate) const REALM: &str = "realms/default";

/// The resource name of an account.
pub(super) fn account_name(account: &str) -> String {
    format!("{REALM}/accounts/{account}")
}

/// Creates a request ID whose timestamp is `age_ms` in the past.
pub(crate) fn request_id(dice: &mut Dice, age_ms: u64) -> RequestId {
    let now_ms = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .map_or(0, |elapsed| elapsed.as_millis() as u64);
    RequestId::from_parts(Millis(now_ms.saturating_sub(age_ms)), dice.random_id_bytes())
}

/// A request id whose timestamp is further in the future than the allowed clock skew.
pub(super) fn future_request_id(dice: &mut Dice, ahead_ms: u64) -> RequestId {
    let birth = request_id(dice, 0).birth();
    RequestId::from_parts(birth.plus(CLOCK_SKEW_MS_MAX + ahead_ms), dice.random_id_bytes())
}

/// An identifier as a user types it.
#[derive(Debug, Clone)]
pub(super) struct TypedIdentifier {
    pub(super) kind: v1::IdentifierKind,
    pub(super) canonical: String,
    pub(super) value: String,
}

impl TypedIdentifier {
    /// The identifier with this canonical form, written in that form or in another spelling.
    pub(super) fn new(canonical: &str, dice: &mut Dice) -> Self {
        let kind = match canonical {
            email if email.contains('@') => v1::IdentifierKind::Email,
            phone if phone.starts_with('+') => v1::IdentifierKind::Phone,
            _ => v1::IdentifierKind::Username,
        };
        let value = match (dice.below(4), kind) {
            (0, v1::IdentifierKind::Phone) => {
                let (country, rest) = canonical.split_at(3.min(canonical.len()));
                format!("{country} {rest}")
            }
            (0, _) => canonical.to_uppercase(),
            (1, _) => format!(" {canonical} "),
            _ => canonical.to_owned(),
        };
        TypedIdentifier {
            kind,
            canonical: canonical.to_owned(),
            value,
        }
    }

    fn to_identifier(&self) -> v1::Identifier {
        v1::Identifier {
            kind: self.kind.into(),
            value: self.value.clone(),
            ..v1::Identifier::default()
        }
    }

    pub(super) fn to_reference(&self) -> v1::IdentifierReference {
        v1::IdentifierReference {
            kind: self.kind.into(),
            value: self.value.clone(),
            ..v1::IdentifierReference::default()
        }
    }
}

/// The fields that a request writes besides identifiers. Each contains the request's fingerprint (a
/// unique string). So [`fingerprint_of`] detects an account that mixes the fields of two requests,
/// or has only some of the fields of one.
fn fingerprinted_account(fingerprint: &str) -> v1::Account {
    let label = (FINGERPRINT_FIELD.to_owned(), fingerprint.to_owned());
    let restriction = v1::Restriction {
        code: FINGERPRINT_RESTRICTION_CODE.into(),
        case_reference: fingerprint.to_owned(),
        ..v1::Restriction::default()
    };
    v1::Account {
        display_name: fingerprint.to_owned(),
        labels: BTreeMap::from([label]),
        attributes: attributes(fingerprint),
        restrictions: fingerprint_implies_restriction(fingerprint)
            .then_some(restriction)
            .into_iter()
            .collect(),
        ..v1::Account::default()
    }
}

fn attributes(fingerprint: &str) -> BTreeMap<String, v1::Attribute> {
    let attribute = v1::Attribute {
        value: Some(v1::attribute::Value::StringValue(fingerprint.to_owned())),
        ..v1::Attribute::default()
    };
    BTreeMap::from([(FINGERPRINT_FIELD.to_owned(), attribute)])
}

/// The fingerprint of the request that wrote an account, or `None` if its fields come from more
/// than one request. The fingerprint of a tombstone is empty.
pub(super) fn fingerprint_of(account: &v1::Account) -> Option<&str> {
    let fingerprint = account.display_name.as_str();
    let expected = if fingerprint.is_empty() {
        v1::Account::default()
    } else {
        fingerprinted_account(fingerprint)
    };
    let restrictions = |account: &v1::Account| -> Vec<_> {
        let all = account.restrictions.iter();
        all.filter(|one| one.code != SUPPORT_RESTRICTION_CODE)
            .map(|one| (one.code.clone(), one.case_reference.clone()))
            .collect()
    };
    let values = |account: &v1::Account| -> Vec<_> {
        let attributes = account.attributes.iter();
        attributes
            .filter(|(name, _)| *name != PATCH_ATTRIBUTE || fingerprint.is_empty())
            .map(|(name, attribute)| (name.clone(), attribute.value.clone()))
            .collect()
    };
    let same = account.labels == expected.labels
        && restrictions(account) == restrictions(&expected)
        && values(account) == values(&expected);
    same.then_some(fingerprint)
}

/// The account in a request that creates one.
pub(super) fn new_account(fingerprint: &str, identifiers: &[TypedIdentifier]) -> v1::Account {
    v1::Account {
        identifiers: identifiers.iter().map(TypedIdentifier::to_identifier).collect(),
        ..fingerprinted_account(fingerprint)
    }
}

/// Builds the account of one item in an import in patch mode. Its attribute value is unique to the
/// item, so the item always changes the stored account.
pub(super) fn account_for_patch_import(item: &str, identifiers: &[TypedIdentifier]) -> v1::Account {
    let attribute = v1::Attribute {
        value: Some(v1::attribute::Value::StringValue(item.to_owned())),
        ..v1::Attribute::default()
    };
    v1::Account {
        identifiers: identifiers.iter().map(TypedIdentifier::to_identifier).collect(),
        attributes: BTreeMap::from([(PATCH_ATTRIBUTE.to_owned(), attribute)]),
        ..v1::Account::default()
    }
}

/// The canonical forms, as recorded in the history.
pub(super) fn canonical_identifiers(identifiers: &[TypedIdentifier]) -> Vec<String> {
    identifiers.iter().map(|typed| typed.canonical.clone()).collect()
}

/// One part of a change of identifiers.
#[derive(Debug, Clone)]
pub(super) enum Change {
    Add(TypedIdentifier),
    Remove(TypedIdentifier),
    Replace {
        old: TypedIdentifier,
        new: TypedIdentifier,
    },
}

/// A mutation.
#[derive(Debug, Clone)]
pub(super) struct Mutation {
    pub(super) request_id: RequestId,
    pub(super) account: String,
    /// The request, as recorded in the history.
    pub(super) input: Input,
    /// The identifiers that the request changes, in order. A refusal names one only by its index.
    pub(super) edits: Vec<IdentifierEdit>,
    pub(super) message: Message,
}

/// The message to send.
#[derive(Debug, Clone)]
pub(super) enum Message {
    Create(v1::CreateAccountRequest),
    Update(v1::UpdateAccountRequest),
    Change(v1::ChangeIdentifiersRequest),
    Delete(v1::DeleteAccountRequest),
    Undelete(v1::UndeleteAccountRequest),
    Restrict(v1::AddRestrictionRequest),
    Unrestrict(v1::RemoveRestrictionRequest),
    Hold(v1::PlaceLegalHoldRequest),
    Lift(v1::LiftLegalHoldRequest),
    Purge(v1::PurgeAccountRequest),
}

impl Message {
    /// Converts the message to one change of a batch. Returns `None` if batches do not support this
    /// kind of change.
    pub(super) fn to_batched(&self) -> Option<v1::BatchedChange> {
        use v1::batched_change::Change;
        let change = match self {
            Message::Create(create) => Change::Create(create.clone()),
            Message::Update(update) => Change::Update(update.clone()),
            Message::Change(change) => Change::ChangeIdentifiers(change.clone()),
            Message::Delete(delete) => Change::Delete(delete.clone()),
            Message::Undelete(undelete) => Change::Undelete(undelete.clone()),
            Message::Restrict(_)
            | Message::Unrestrict(_)
            | Message::Hold(_)
            | Message::Lift(_)
            | Message::Purge(_) => return None,
        };
        Some(v1::BatchedChange { change: Some(change) })
    }
}

impl Mutation {
    pub(super) fn create(
        id: RequestId,
        account: String,
        fingerprint: String,
        identifiers: &[TypedIdentifier],
    ) -> Self {
        let message = v1::CreateAccountRequest {
            parent: REALM.into(),
            account_id: account.clone(),
            account: Some(self::new_account(&fingerprint, identifiers)),
            request_id: id.to_string(),
            context: context_with_reason(id),
            read_mask: None,
        };
        let edit = |typed: &TypedIdentifier| IdentifierEdit {
            add: Some(typed.canonical.clone()),
            remove: None,
        };
        Mutation {
            request_id: id,
            input: Input::Create {
                account: account.clone(),
                fingerprint,
                identifiers: canonical_identifiers(identifiers),
            },
            account,
            edits: identifiers.iter().map(edit).collect(),
            message: Message::Create(message),
        }
    }

    pub(super) fn update(id: RequestId, account: String, fingerprint: String, if_etag: Option<u64>) -> Self {
        let message = v1::UpdateAccountRequest {
            account: Some(v1::Account {
                name: account_name(&account),
                attributes: BTreeMap::new(),
                ..fingerprinted_account(&fingerprint)
            }),
            update_mask: Some(prost_types::FieldMask {
                paths: ["display_name", "labels", "restrictions"].map(Into::into).into(),
            }),
            set_attributes: attributes(&fingerprint),
            lift_restrictions: vec![
                FINGERPRINT_RESTRICTION_CODE.into(),
                SUPPORT_RESTRICTION_CODE.into(),
            ],
            etag: etag(if_etag),
            request_id: id.to_string(),
            context: context_with_reason(id),
            ..v1::UpdateAccountRequest::default()
        };
        Mutation {
            request_id: id,
            input: Input::Update {
                account: account.clone(),
                if_etag,
                fingerprint,
            },
            account,
            edits: Vec::new(),
            message: Message::Update(message),
        }
    }

    pub(super) fn change_identifiers(
        id: RequestId,
        account: String,
        changes: &[Change],
        if_etag: Option<u64>,
    ) -> Self {
        use v1::identifier_change::Change as Wire;
        let (mut add, mut remove) = (Vec::new(), Vec::new());
        let (mut edits, mut wire) = (Vec::new(), Vec::new());
        for change in changes {
            let (edit, change) = match change {
                Change::Add(new) => (
                    IdentifierEdit {
                        add: Some(new.canonical.clone()),
                        remove: None,
                    },
                    Wire::Add(new.to_identifier()),
                ),
                Change::Remove(old) => (
                    IdentifierEdit {
                        add: None,
                        remove: Some(old.canonical.clone()),
                    },
                    Wire::Remove(old.to_reference()),
                ),
                Change::Replace { old, new } => (
                    IdentifierEdit {
                        add: Some(new.canonical.clone()),
                        remove: Some(old.canonical.clone()),
                    },
                    Wire::Replace(v1::IdentifierReplacement {
                        old_identifier: Some(old.to_reference()),
                        new_identifier: Some(new.to_identifier()),
                    }),
                ),
            };
            add.extend(edit.add.clone());
            remove.extend(edit.remove.clone());
            edits.push(edit);
            wire.push(v1::IdentifierChange { change: Some(change) });
        }
        let message = v1::ChangeIdentifiersRequest {
            name: account_name(&account),
            changes: wire,
            etag: etag(if_etag),
            request_id: id.to_string(),
            context: context_with_reason(id),
            read_mask: None,
            kept_session: None,
        };
        Mutation {
            request_id: id,
            input: Input::ChangeIdentifiers {
                account: account.clone(),
                if_etag,
                add,
                remove,
            },
            account,
            edits,
            message: Message::Change(message),
        }
    }

    pub(super) fn delete(id: RequestId, account: String, if_etag: Option<u64>) -> Self {
        let message = v1::DeleteAccountRequest {
            name: account_name(&account),
            etag: etag(if_etag),
            request_id: id.to_string(),
            context: context_with_reason(id),
            read_mask: None,
        };
        Mutation {
            request_id: id,
            input: Input::Delete {
                account: account.clone(),
                if_etag,
            },
            account,
            edits: Vec::new(),
            message: Message::Delete(message),
        }
    }

    pub(super) fn undelete(id: RequestId, account: String, if_etag: Option<u64>) -> Self {
        let message = v1::UndeleteAccountRequest {
            name: account_name(&account),
            etag: etag(if_etag),
            request_id: id.to_string(),
            context: context_with_reason(id),
            read_mask: None,
        };
        Mutation {
            request_id: id,
            input: Input::Undelete {
                account: account.clone(),
                if_etag,
            },
            account,
            edits: Vec::new(),
            message: Message::Undelete(message),
        }
    }
}

/// A request context with a reason text. The service must hide that text once the account is
/// purged.
pub(super) fn context_with_reason(id: RequestId) -> Option<v1::RequestContext> {
    Some(v1::RequestContext {
        reason: format!("reason of {id}"),
        ..v1::RequestContext::default()
    })
}

/// The etag for a revision: the revision in decimal.
pub(super) fn etag(revision: Option<u64>) -> String {
    revision.map(|revision| revision.to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use holdfast_accounts::normalize::canonicalize;
    use holdfast_types::{IdentifierKind, RealmConfig};

    use super::*;
    use crate::workload::pool::contested_identifier;

    #[test]
    fn an_account_with_fields_of_two_requests_has_no_signature() {
        for fingerprint in ["c1-7", "c1-9-r"] {
            let whole = new_account(fingerprint, &[]);
            assert_eq!(fingerprint_of(&whole), Some(fingerprint));
            let half = v1::Account {
                display_name: "c2-8".into(),
                ..whole.clone()
            };
            assert_eq!(fingerprint_of(&half), None);
            let stale = v1::Account {
                attributes: attributes("c2-8"),
                ..whole.clone()
            };
            assert_eq!(fingerprint_of(&stale), None);
            let mut free = whole;
            free.restrictions.clear();
            assert_eq!(
                fingerprint_of(&free).is_none(),
                fingerprint_implies_restriction(fingerprint)
            );
        }
        let mut tombstone = v1::Account::default();
        assert_eq!(fingerprint_of(&tombstone), Some(""));
        tombstone.attributes = attributes("c1-7");
        assert_eq!(
            fingerprint_of(&tombstone),
            None,
            "personal data that was not erased"
        );
    }

    #[test]
    fn every_spelling_has_the_canonical_form_that_the_history_keeps() {
        let mut dice = Dice::new(1, 1);
        let mut spellings = std::collections::BTreeSet::new();
        let own = ["h0.1@example.org".to_owned(), "t150.12@example.org".to_owned()];
        for canonical in (0..20).map(contested_identifier).chain(own) {
            for _ in 0..20 {
                let typed = TypedIdentifier::new(&canonical, &mut dice);
                let kind = IdentifierKind::from_u8(typed.kind as u8).unwrap();
                let found = canonicalize(kind, &typed.value, "", &RealmConfig::default());
                assert_eq!(found.map(|found| found.text), Ok(canonical.clone()), "{typed:?}");
                spellings.insert(typed.value);
            }
        }
        assert!(spellings.len() > 2 * 22, "{spellings:?}");
    }
}
