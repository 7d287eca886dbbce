//! Operations on one identifier. This file releases it from quarantine, and `codes` verifies it.

use holdfast_types::Refusal;

use super::codes;
use crate::availability::forms_checked_for_quarantine;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::{ChangeKind, Claim, ClaimState, IdentifierOperation, IdentifierRef, RowKey, View};

pub(crate) fn run_identifier_operation<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    operation: &'a IdentifierOperation,
) -> OpResult<AccountEffect, V> {
    match operation {
        IdentifierOperation::Release(identifier) => release_from_quarantine(draft, identifier),
        IdentifierOperation::CreateCode(new) => codes::create_code(draft, new),
        IdentifierOperation::RedeemCode(redemption) => codes::redeem_verification_code(draft, redemption),
    }
}

/// Ends an identifier's quarantine by deleting its claim. The account that had the identifier gets
/// an entry in the change log, even if only its tombstone is left.
fn release_from_quarantine<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    identifier: &'a IdentifierRef,
) -> OpResult<AccountEffect, V> {
    let request = draft.request;
    let named = draft
        .check
        .validate_quarantine_release(identifier, &request.actor.reason)?;
    let account = draft.account()?.ok_or(Refusal::AccountNotFound)?;
    let safe_time = draft.ctx.safe_time();
    let rests = |claim: &Claim| {
        claim.owner == account.id
            && matches!(claim.state, ClaimState::Quarantined { until } if safe_time < until)
    };
    let mut is_released = false;
    for form in forms_checked_for_quarantine(identifier, &named.canonical, draft.ctx.realm) {
        // Read each claim without a guard first, and guard only those that are released. Another
        // claim can become quarantined for this account only if the account changes, and the plan
        // has a guard on the account.
        if draft.read_claim_unguarded(&form)?.as_ref().is_some_and(rests) {
            draft.claim(&form)?;
            draft.delete(RowKey::Claim(form));
            is_released = true;
        }
    }
    match is_released {
        true => Ok(AccountEffect::for_identifier_event(
            ChangeKind::IdentifierReleased,
            account,
            identifier.kind,
        )),
        false => Err(OperationError::Refused(Refusal::IdentifierNotFound { index: 0 })),
    }
}
