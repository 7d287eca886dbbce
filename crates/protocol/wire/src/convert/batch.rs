//! Converts the requests for many accounts, and the errors of their items.
//!
//! A malformed item gets its own error, and does not stop the others. The field paths in that error
//! are relative to the item, as in a single call.

use holdfast_accounts::IdentifierRef;
use holdfast_types::{FieldViolation, RealmId, Rejection};

use super::accounts::read_lookup_identifier;
use super::check::Check;
use super::mutations::{self, WriteRequest};
use super::read_mask::{ReadMask, read_mask};
use super::reads::{Freshness, read_freshness};
use super::time::duration;
use crate::status::{MESSAGE, OUTCOME_KEY, Problem, VIOLATIONS_BYTES_MAX, reason_name};
use crate::v1;

pub use holdfast_api::BATCH_ITEMS_MAX;

/// A parsed BatchLookupAccounts request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchLookup {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The identifiers, in the order of the request.
    pub identifiers: Vec<Result<WantedIdentifier, Rejection>>,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return.
    pub mask: ReadMask,
}

/// An identifier to look up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WantedIdentifier {
    /// The identifier as the user typed it. Errors in it are reported for
    /// [`super::reads::LOOKUP_VALUE_FIELD`].
    pub identifier: IdentifierRef,
    /// Whether to find only an identifier that may be used to log in.
    pub login_only: bool,
}

/// Parses and validates a BatchLookupAccounts request.
pub fn parse_batch_lookup(message: v1::BatchLookupAccountsRequest) -> Result<BatchLookup, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    let freshness = read_freshness(&mut check, message.consistency);
    let mask = read_mask(&mut check, message.read_mask);
    check_batch_size(&mut check, "identifiers", message.identifiers.len());
    let (realm, freshness, mask) = check.finish(realm.map(|realm| (realm, freshness, mask)))?;
    Ok(BatchLookup {
        realm,
        identifiers: message.identifiers.into_iter().map(read_identifier).collect(),
        freshness,
        mask,
    })
}

fn read_identifier(message: v1::IdentifierReference) -> Result<WantedIdentifier, Rejection> {
    let mut check = Check::new();
    let login_only = message.login_only;
    let identifier = read_lookup_identifier(&mut check, "identifier", message);
    check.finish(identifier.map(|identifier| WantedIdentifier {
        identifier,
        login_only,
    }))
}

/// Reads a BatchChangeAccounts request. An invalid change does not affect the others.
pub fn changes(
    message: v1::BatchChangeAccountsRequest,
) -> Result<Vec<Result<WriteRequest, Rejection>>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check_batch_size(&mut check, "changes", message.changes.len());
    let realm = check.finish(realm)?;
    let changes = message.changes.into_iter();
    Ok(changes.map(|change| read_change(&realm, change)).collect())
}

fn read_change(realm: &RealmId, message: v1::BatchedChange) -> Result<WriteRequest, Rejection> {
    use v1::batched_change::Change;
    let wrong = |why: &str| Rejection::Invalid(vec![FieldViolation::new(MESSAGE, why)]);
    let mutation = match message.change {
        Some(Change::Create(create)) => mutations::create_account(create),
        Some(Change::Update(update)) => mutations::update_account(update),
        Some(Change::ChangeIdentifiers(change)) => mutations::change_identifiers(change),
        Some(Change::Delete(delete)) => mutations::delete_account(delete),
        Some(Change::Undelete(undelete)) => mutations::undelete_account(undelete),
        None => Err(wrong(
            "must be create, update, change_identifiers, delete or undelete",
        )),
    }?;
    if mutation.realm != *realm {
        return Err(wrong("is not about the realm in the `parent` of the batch"));
    }
    Ok(mutation)
}

/// Checks the number of items.
pub(super) fn check_batch_size(check: &mut Check, field: &str, count: usize) {
    if !(1..=BATCH_ITEMS_MAX).contains(&count) {
        check.wrong(
            field,
            format!("must have 1 to {BATCH_ITEMS_MAX} items, but has {count}"),
        );
    }
}

/// Converts the failure of one batch item to its protobuf error.
pub fn error(problem: &Problem) -> v1::BatchError {
    let mut bytes = 0;
    let violations = problem.violations.iter().take_while(|violation| {
        bytes += violation.field.len() + violation.description.len();
        bytes <= VIOLATIONS_BYTES_MAX
    });
    let mut metadata = problem.metadata.clone();
    metadata.insert(OUTCOME_KEY.to_owned(), problem.outcome.name().to_owned());
    v1::BatchError {
        code: problem.code() as i32,
        reason: reason_name(problem.reason).to_owned(),
        message: problem.message.clone(),
        violations: violations.map(violation_to_message).collect(),
        metadata,
        retry_delay: problem.retry_after.map(duration),
    }
}

/// Converts a field violation to its protobuf message.
pub(super) fn violation_to_message(violation: &FieldViolation) -> v1::FieldViolation {
    v1::FieldViolation {
        field: violation.field.clone(),
        description: violation.description.clone(),
    }
}
