//! The operations, one per file. Each reads rows through the draft, and returns the new state of
//! the account or a reason to stop.

mod change_identifiers;
mod cleanup;
mod codes;
mod consent;
mod create;
mod credentials;
mod delete;
mod discard_secrets;
mod expire;
mod expire_session;
mod identifiers;
mod import;
mod imported_credentials;
mod imported_secrets;
mod legal_hold;
mod lifecycle;
mod merge;
mod mirror;
mod patch;
mod privacy;
mod purge;
mod record_login;
mod reinstate;
mod restore;
mod restriction;
mod second_factor;
mod secure;
mod transact;
mod undelete;
mod update;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::reached;
use holdfast_types::{Account, AccountState, Attribute, Millis, Refusal, Rejection, Restriction};

use crate::draft::{OpResult, OperationError, PlanDraft};
use crate::{NewAttribute, RestrictionTerms, View};

pub(crate) use change_identifiers::change_identifiers;
pub(crate) use cleanup::clean_up_items;
pub(crate) use create::create;
pub(crate) use credentials::{add_credential, replace_credential, revoke_credential, store_credentials};
pub(crate) use delete::delete;
pub(crate) use expire::expire_realm_items;
pub(crate) use expire_session::expire_session;
pub(crate) use identifiers::run_identifier_operation;
pub(crate) use import::import;
pub(crate) use lifecycle::run_lifecycle_change;
pub(crate) use mirror::mirror;
pub(crate) use privacy::run_privacy_change;
pub(crate) use purge::purge;
pub(crate) use record_login::record_login;
pub use record_login::{LOCKED_OUT, LOCKOUT_REASON};
pub(crate) use restore::restore;
pub use secure::TAKEOVER;
pub(crate) use transact::transact;
pub(crate) use undelete::undelete;
pub(crate) use update::update;

/// The account to change. It must exist, allow changes, and match the caller's etag.
fn read_account_to_change<V: View>(draft: &mut PlanDraft<'_, V>, etag: Option<&str>) -> OpResult<Account, V> {
    let account = read_existing_account(draft)?;
    require_changeable(&account)?;
    check_etag::<V>(account.revision, etag)?;
    Ok(account)
}

/// The account, if it exists and is neither purged nor merged.
fn read_existing_account<V: View>(draft: &mut PlanDraft<'_, V>) -> OpResult<Account, V> {
    require_existing_account(draft.account()?)
}

fn require_existing_account<E>(found: Option<Account>) -> Result<Account, OperationError<E>> {
    match found {
        None => Err(OperationError::Refused(Refusal::AccountNotFound)),
        Some(account) if account.state() == AccountState::Deleted => {
            reached!("account.tombstone-refused");
            Err(OperationError::Refused(Refusal::AccountPurged))
        }
        Some(account) if account.state() == AccountState::Merged => {
            Err(OperationError::Refused(Refusal::StateForbids {
                state: AccountState::Merged,
            }))
        }
        Some(account) => Ok(account),
    }
}

/// Refuses a change unless the account is active or suspended. An account that is pending deletion
/// cannot be changed.
fn require_changeable(account: &Account) -> Result<(), Refusal> {
    match account.state() {
        AccountState::Active | AccountState::Suspended => Ok(()),
        state => {
            reached!("account.state-forbids");
            Err(Refusal::StateForbids { state })
        }
    }
}

/// Checks the etag of an account or a credential that has this revision.
fn check_etag<V: View>(revision: u64, etag: Option<&str>) -> OpResult<(), V> {
    let Some(etag) = etag.filter(|etag| *etag != revision.to_string()) else {
        return Ok(());
    };
    // A stale etag can never match again, so its failure need not be recorded. An etag that is
    // newer than the revision may match later, so its failure is recorded as a refusal.
    if etag.parse().is_ok_and(|expected: u64| expected > revision) {
        return Err(OperationError::Refused(Refusal::EtagAhead { current: revision }));
    }
    reached!("account.etag-stale");
    Err(OperationError::Rejected(Rejection::EtagMismatch {
        current: revision.to_string(),
    }))
}

fn build_attributes(new: &BTreeMap<String, NewAttribute>, now: Millis) -> BTreeMap<String, Attribute> {
    let set = |(name, new): (&String, &NewAttribute)| {
        let NewAttribute { value, source } = new.clone();
        (
            name.clone(),
            Attribute {
                value,
                source,
                update_time: now,
            },
        )
    };
    new.iter().map(set).collect()
}

/// Builds the restrictions with these codes and terms. An existing restriction keeps its creation
/// time, and also its terms unless the request has new ones.
fn build_restrictions<V: View>(
    draft: &PlanDraft<'_, V>,
    codes: &BTreeSet<String>,
    terms: &BTreeMap<String, RestrictionTerms>,
    before: &[Restriction],
) -> Vec<Restriction> {
    let place = |code: &String| {
        let stands = before.iter().find(|restriction| restriction.code == *code);
        let mut restriction = stands.cloned().unwrap_or_else(|| Restriction {
            code: code.clone(),
            create_time: draft.ctx.now,
            ..Restriction::default()
        });
        if let Some(RestrictionTerms {
            expire_time,
            case_reference,
        }) = terms.get(code)
        {
            restriction.expire_time = expire_time.or(restriction.expire_time);
            if !case_reference.is_empty() {
                restriction.case_reference.clone_from(case_reference);
            }
        }
        restriction
    };
    // Keep the restriction `secrets_lost`: a job that overwrites whole accounts does not know of
    // it, and would unlock every affected account.
    let stays = before
        .iter()
        .map(|one| &one.code)
        .filter(|code| *code == discard_secrets::SECRETS_LOST_RESTRICTION);
    let all: BTreeSet<&String> = codes.iter().chain(stays).collect();
    all.into_iter().map(place).collect()
}

/// Refuses a change after which a count would exceed its limit. `what` names the limit.
pub(crate) fn check_count_limit(limit: usize, what: &str, actual: usize) -> Result<(), Refusal> {
    if actual <= limit {
        return Ok(());
    }
    Err(Refusal::LimitExceeded {
        what: what.into(),
        limit: limit as u64,
        actual: actual as u64,
    })
}
