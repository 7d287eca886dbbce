//! Invalidates verification codes when a change makes them obsolete. An invalidated code looks
//! expired: its expiry is set to the log time of that change.

use std::collections::BTreeSet;

use holdfast_markers::planted;
use holdfast_types::{Account, AccountId, CodePurpose, Identifier, SessionStamp, VerificationCode};

use crate::draft::{OpResult, PlanDraft};
use crate::normalize::is_same_mailbox;
use crate::verification::{hash_of_identifier, matches_stored_code};
use crate::{IdentifierOperation, Operation, Row, RowKey, View, kind};

/// Invalidates the codes that a change of the account's record makes obsolete. A deletion or
/// undeletion invalidates all. Adding or removing an identifier invalidates its codes, so a code
/// does not work again when its address is added back.
pub(super) fn invalidate_codes_on_account_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: &Account,
    after: &Account,
) -> OpResult<(), V> {
    if before.deletion != after.deletion {
        return invalidate_codes(draft, &after.id, |_| true);
    }
    if before.identifiers == after.identifiers {
        return Ok(());
    }
    let had = identifier_hashes(draft, &before.identifiers);
    let mut changed = &had ^ &identifier_hashes(draft, &after.identifiers);
    let is_respelt = |old: &&Identifier| {
        after
            .identifiers
            .iter()
            .any(|new| new.canonical == old.canonical && !is_same_mailbox(&old.value, &new.value))
    };
    changed.extend(identifier_hashes(
        draft,
        before.identifiers.iter().filter(is_respelt),
    ));
    if changed.is_empty() {
        return Ok(());
    }
    invalidate_codes(draft, &after.id, |code| {
        let replaced = code.pending.as_ref().and_then(|pending| pending.replaces);
        changed.contains(&code.identifier) || replaced.is_some_and(|old| changed.contains(&old))
    })
}

/// Invalidates verification codes after a password is set or revoked, because an intruder may hold
/// any of them. `first` is the account, given only if this is its first password. The user is then
/// signing up, so codes that only verify the account's unverified addresses stay valid.
pub(super) fn invalidate_codes_on_password_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
    first: Option<&Account>,
) -> OpResult<(), V> {
    if planted!("code-survives-password") {
        return Ok(());
    }
    let identifiers = first.iter().flat_map(|account| &account.identifiers);
    let unverified = identifier_hashes(draft, identifiers.filter(|one| one.verification.is_none()));
    invalidate_codes(draft, account, |code| {
        code.purpose != CodePurpose::Verify || !unverified.contains(&code.identifier)
    })
}

/// If the request redeems a code of this account, stores the resulting session stamp with the code.
pub(super) fn record_stamp_of_redemption<V: View>(
    draft: &mut PlanDraft<'_, V>,
    after: &Account,
) -> OpResult<(), V> {
    let request = draft.request;
    if let Operation::Identifier(IdentifierOperation::RedeemCode(redemption)) = &request.operation
        && request.account == after.id
    {
        let mut codes = draft.read_with_pending_writes::<kind::VerificationCodes>(&after.id)?;
        if let Some(code) = codes
            .iter_mut()
            .find(|code| matches_stored_code(code, &redemption.code))
        {
            code.session_stamp = Some(SessionStamp::of(draft.ctx.realm, after));
        }
        store_codes(draft, &after.id, codes);
    }
    Ok(())
}

fn identifier_hashes<'i, V: View>(
    draft: &PlanDraft<'_, V>,
    identifiers: impl IntoIterator<Item = &'i Identifier>,
) -> BTreeSet<[u8; 32]> {
    let hash = |one: &Identifier| hash_of_identifier(draft.ctx.realm, &one.canonical);
    identifiers.into_iter().map(hash).collect()
}

/// Invalidates the account's valid codes for which `is_obsolete` is true.
pub(crate) fn invalidate_codes<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
    is_obsolete: impl Fn(&VerificationCode) -> bool,
) -> OpResult<(), V> {
    // Use the time that has certainly passed. The log clock may be ahead, and a code that only
    // looks expired would be valid again once the clock is set back.
    let safe_time = draft.ctx.safe_time();
    let mut codes = draft.read_with_pending_writes::<kind::VerificationCodes>(account)?;
    let mut has_ended = false;
    for code in codes
        .iter_mut()
        .filter(|code| code.is_valid(draft.ctx.realm, safe_time) && is_obsolete(code))
    {
        code.expire_time = safe_time;
        has_ended = true;
    }
    if has_ended {
        store_codes(draft, account, codes);
    }
    Ok(())
}

/// Writes the codes of an account. Codes that are no longer valid lose their personal data.
pub(crate) fn store_codes<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &AccountId,
    mut codes: Vec<VerificationCode>,
) {
    for code in codes
        .iter_mut()
        .filter(|code| !code.is_valid(draft.ctx.realm, draft.ctx.safe_time()))
    {
        code.pending = None;
    }
    draft.put(
        RowKey::VerificationCodes(account.clone()),
        Row::VerificationCodes(codes),
    );
}
