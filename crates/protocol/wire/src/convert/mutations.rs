//! Converts requests that change one account.
//!
//! Each becomes a [`WriteRequest`], which has everything that the accounts crate needs except for
//! values from the replicated realm. [`WriteRequest::into_request`] adds those.

use std::collections::BTreeMap;

use holdfast_accounts::{
    ChangeIdentifiers, IdentifierChange, Operation, Request, Update, placeholder_account_for_key,
};
use holdfast_types::{AccountId, Actor, Caller, ItemPlace, Realm, RealmId, Rejection, RequestId};
use prost_types::FieldMask;

use super::accounts::{
    read_identifier_ref, read_new_account, read_new_attributes, read_new_identifier, read_restriction_codes,
};
use super::check::{Check, optional_etag, read_either_etag, sanitize_for_error};
use super::lifecycle::read_restriction_terms;
use super::read_mask::{ReadMask, read_mask};
use super::update_mask::read_update_paths;
use crate::v1;

/// The paths allowed in UpdateAccount's mask.
const UPDATE_MASK_PATHS: &str = "display_name, labels, locale, restrictions, time_zone";

/// A well-formed request to change one account.
#[derive(Debug, Clone, PartialEq)]
pub struct WriteRequest {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account that the request addresses.
    pub account: TargetAccount,
    /// The idempotency key.
    pub request_id: RequestId,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
    /// The change to make to the account.
    pub operation: Operation,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// The account that a mutation changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TargetAccount {
    /// The caller chose the account's ID.
    Named(AccountId),
    /// The account is new, and its ID is derived from this request ID, so every retry gets the same
    /// account ID. A multi-account transaction also gets a derived ID, which only decides where its
    /// idempotency record is stored.
    Derived(RequestId),
    /// The target is whoever owns this unique item key: an account or the realm. The owner is
    /// looked up when the request is evaluated.
    OfKey(Box<ItemPlace>),
}

impl TargetAccount {
    pub(super) fn new(named: Option<AccountId>, otherwise: RequestId) -> Self {
        named.map_or(TargetAccount::Derived(otherwise), TargetAccount::Named)
    }
}

impl WriteRequest {
    /// The ID of the account that the request addresses, derived if the request names none. `realm`
    /// must be the request's realm.
    pub fn resolve_account_id(&self, realm: &Realm, caller: &Caller) -> AccountId {
        match &self.account {
            TargetAccount::Named(account) => account.clone(),
            TargetAccount::OfKey(place) => placeholder_account_for_key(realm, place),
            TargetAccount::Derived(request_id) => {
                AccountId::derive(&realm.slot_key, realm.number, caller, *request_id)
            }
        }
    }

    /// Converts the mutation to a request for the accounts crate.
    pub fn into_request(self, realm: &Realm, caller: Caller) -> Request {
        let account = self.resolve_account_id(realm, &caller);
        Request {
            realm: realm.number,
            caller,
            actor: self.actor,
            request_id: Some(self.request_id),
            account,
            operation: self.operation,
        }
    }
}

/// Parses and validates a CreateAccount request.
pub fn create_account(message: v1::CreateAccountRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let account = check.optional_account_id("account_id", &message.account_id);
    let new = check
        .required("account", message.account)
        .map(|new| read_new_account(&mut check, "account", new));
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let mask = read_mask(&mut check, message.read_mask);
    let mutation = (|| {
        let request_id = request_id?;
        Some(WriteRequest {
            realm: realm?,
            account: TargetAccount::new(account?, request_id),
            request_id,
            actor,
            operation: Operation::Create(new?),
            mask,
        })
    })();
    check.finish(mutation)
}

/// Parses and validates an UpdateAccount request.
pub fn update_account(message: v1::UpdateAccountRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let account = check.required("account", message.account).unwrap_or_default();
    let name = check.account_name("account.name", &account.name);
    let update = Update {
        etag: read_either_etag(&mut check, message.etag, "account.etag", &account.etag),
        lift_restrictions: message.lift_restrictions.into_iter().collect(),
        ..read_account_update(
            &mut check,
            &account,
            message.update_mask,
            message.set_attributes,
            message.remove_attributes,
        )
    };
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    build_request_with_read_mask(
        check,
        name,
        request_id,
        actor,
        Some(Operation::Update(update)),
        message.read_mask,
    )
}

/// Reads the fields of an update, which UpdateAccount and Transact have in common.
pub(super) fn read_account_update(
    check: &mut Check,
    account: &v1::Account,
    mask: Option<FieldMask>,
    set_attributes: BTreeMap<String, v1::Attribute>,
    remove_attributes: Vec<String>,
) -> Update {
    let mut update = Update {
        set_attributes: read_new_attributes(check, format_args!("set_attributes"), set_attributes),
        remove_attributes: remove_attributes.into_iter().collect(),
        ..Update::default()
    };
    let mask = read_update_paths(check, mask);
    if mask.as_ref().is_some_and(Vec::is_empty) {
        reject_unmasked_fields(check, account);
    }
    for (at, path) in mask.into_iter().flatten() {
        match path.as_str() {
            "display_name" => update.display_name = Some(account.display_name.clone()),
            "locale" => update.locale = Some(account.locale.clone()),
            "time_zone" => update.time_zone = Some(account.time_zone.clone()),
            "labels" => update.labels = Some(account.labels.clone()),
            "restrictions" => {
                let restrictions = account.restrictions.clone();
                update.restriction_terms =
                    read_restriction_terms(check, format_args!("account.restrictions"), &restrictions);
                update.restrictions = Some(read_restriction_codes(
                    check,
                    format_args!("account.restrictions"),
                    restrictions,
                ));
            }
            unknown => check.wrong(
                format!("update_mask.paths[{at}]"),
                format!(
                    "`{}` cannot be updated; allowed paths: {UPDATE_MASK_PATHS}",
                    sanitize_for_error(unknown)
                ),
            ),
        }
    }
    update
}

/// Rejects fields that are set although the mask is empty. They would be ignored, which the caller
/// cannot have intended. With a non-empty mask, extra fields are allowed, so that a client can send
/// back the whole account that it read (AIP-134).
fn reject_unmasked_fields(check: &mut Check, account: &v1::Account) {
    const NOT_IN_MASK_ERROR: &str = "is set, but is not in `update_mask`; add it there, or leave it out here";
    let v1::Account {
        display_name,
        locale,
        time_zone,
        identifiers,
        attributes,
        labels,
        restrictions,
        ..
    } = account;
    let ignored = [
        ("display_name", display_name.is_empty(), NOT_IN_MASK_ERROR),
        ("locale", locale.is_empty(), NOT_IN_MASK_ERROR),
        ("time_zone", time_zone.is_empty(), NOT_IN_MASK_ERROR),
        ("labels", labels.is_empty(), NOT_IN_MASK_ERROR),
        ("restrictions", restrictions.is_empty(), NOT_IN_MASK_ERROR),
        (
            "attributes",
            attributes.is_empty(),
            "are not changed here; use `set_attributes` and `remove_attributes`",
        ),
        (
            "identifiers",
            identifiers.is_empty(),
            "are not changed here; use ChangeIdentifiers",
        ),
    ];
    for (field, _, why) in ignored.into_iter().filter(|(_, is_empty, _)| !is_empty) {
        check.wrong(format!("account.{field}"), why);
    }
}

/// Parses and validates a ChangeIdentifiers request.
pub fn change_identifiers(message: v1::ChangeIdentifiersRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let realm = name.as_ref().map(|(realm, _)| realm);
    let changes = read_identifier_changes(&mut check, "changes", realm, message.changes);
    let kept_session = super::credentials::read_kept_session(&mut check, message.kept_session);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let operation = changes.map(|changes| {
        Operation::ChangeIdentifiers(ChangeIdentifiers {
            etag: optional_etag(message.etag),
            kept_session,
            changes,
        })
    });
    build_request_with_read_mask(check, name, request_id, actor, operation, message.read_mask)
}

/// Parses the list of identifier changes in `field`. It continues after an invalid change, so that
/// all violations are reported.
pub(super) fn read_identifier_changes(
    check: &mut Check,
    field: &str,
    realm: Option<&RealmId>,
    changes: Vec<v1::IdentifierChange>,
) -> Option<Vec<IdentifierChange>> {
    let read = |(at, change)| read_identifier_change(check, &format!("{field}[{at}]"), realm, change);
    let changes: Vec<_> = changes.into_iter().enumerate().map(read).collect();
    changes.into_iter().collect()
}

/// Parses one identifier change. `realm` is the realm of the account that is being changed.
fn read_identifier_change(
    check: &mut Check,
    path: &str,
    realm: Option<&RealmId>,
    message: v1::IdentifierChange,
) -> Option<IdentifierChange> {
    use v1::identifier_change::Change;
    match message.change {
        Some(Change::Add(new)) => {
            read_new_identifier(check, format_args!("{path}.add"), new).map(IdentifierChange::Add)
        }
        Some(Change::Remove(old)) => {
            read_identifier_ref(check, &format!("{path}.remove"), old).map(IdentifierChange::Remove)
        }
        Some(Change::Replace(replacement)) => {
            let old_path = format!("{path}.replace.old_identifier");
            let old = check
                .required(&old_path, replacement.old_identifier)
                .and_then(|old| read_identifier_ref(check, &old_path, old));
            let new_path = format!("{path}.replace.new_identifier");
            let new = check
                .required(&new_path, replacement.new_identifier)
                .and_then(|new| read_new_identifier(check, format_args!("{new_path}"), new));
            Some(IdentifierChange::Replace { old: old?, new: new? })
        }
        Some(Change::Move(moved)) => read_identifier_move(check, &format!("{path}.move"), realm, moved),
        None => {
            check.wrong(path, "must be add, remove, replace or move");
            None
        }
    }
}

fn read_identifier_move(
    check: &mut Check,
    path: &str,
    realm: Option<&RealmId>,
    message: v1::IdentifierMove,
) -> Option<IdentifierChange> {
    let identifier_path = format!("{path}.identifier");
    let identifier = check
        .required(&identifier_path, message.identifier)
        .and_then(|identifier| read_identifier_ref(check, &identifier_path, identifier));
    let from_path = format!("{path}.from_account");
    let (its_realm, from) = check.account_name(&from_path, &message.from_account)?;
    if realm.is_some_and(|realm| *realm != its_realm) {
        check.wrong(from_path, "must be in the realm of the account that changes");
    }
    Some(IdentifierChange::Move {
        from,
        identifier: identifier?,
    })
}

/// Parses and validates a DeleteAccount request.
pub fn delete_account(message: v1::DeleteAccountRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let operation = Operation::Delete {
        etag: optional_etag(message.etag),
    };
    build_request_with_read_mask(check, name, request_id, actor, Some(operation), message.read_mask)
}

/// Parses and validates an UndeleteAccount request.
pub fn undelete_account(message: v1::UndeleteAccountRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let operation = Operation::Undelete {
        etag: optional_etag(message.etag),
    };
    build_request_with_read_mask(check, name, request_id, actor, Some(operation), message.read_mask)
}

pub(super) fn build_request(
    check: Check,
    name: Option<(RealmId, AccountId)>,
    request_id: Option<RequestId>,
    actor: Actor,
    operation: Option<Operation>,
) -> Result<WriteRequest, Rejection> {
    build_request_with_read_mask(check, name, request_id, actor, operation, None)
}

/// Like [`build_request`], for a request whose response has the account.
pub(super) fn build_request_with_read_mask(
    mut check: Check,
    name: Option<(RealmId, AccountId)>,
    request_id: Option<RequestId>,
    actor: Actor,
    operation: Option<Operation>,
    mask: Option<FieldMask>,
) -> Result<WriteRequest, Rejection> {
    let mask = read_mask(&mut check, mask);
    let mutation = (|| {
        let (realm, account) = name?;
        Some(WriteRequest {
            realm,
            account: TargetAccount::Named(account),
            request_id: request_id?,
            actor,
            operation: operation?,
            mask,
        })
    })();
    check.finish(mutation)
}
