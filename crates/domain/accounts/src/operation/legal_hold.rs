//! Legal holds. While an account has any, it is not purged: its purge has no deadline, and a
//! request to purge it at once is refused. Everything else about the account may change, but
//! its earlier values are kept (`side_effects::holds`).

use holdfast_types::{LegalHold, Refusal};

use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::limits::LEGAL_HOLDS_MAX;
use crate::{ChangeKind, View};

pub(super) fn place_hold<V: View>(
    draft: &mut PlanDraft<'_, V>,
    case_reference: &str,
) -> OpResult<AccountEffect, V> {
    draft
        .check
        .validate_new_case_reference("case_reference", case_reference);
    draft.check.finish()?;
    // A legal hold can also be placed on an account that is pending deletion.
    let before = super::read_existing_account(draft)?;
    let mut after = before.clone();
    let holds = &mut after.legal_holds;
    holds.retain(|hold| !hold.is_for_case(draft.ctx.realm, case_reference));
    holds.push(LegalHold {
        case_reference: case_reference.to_owned(),
        actor: draft.request.actor.actor.clone(),
        create_time: draft.ctx.now,
        kept_revision: None,
    });
    holds.sort_by(|one, other| one.case_reference.cmp(&other.case_reference));
    super::check_count_limit(LEGAL_HOLDS_MAX, "legal_holds", holds.len())?;
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

pub(super) fn lift_hold<V: View>(
    draft: &mut PlanDraft<'_, V>,
    case_reference: &str,
) -> OpResult<AccountEffect, V> {
    draft
        .check
        .validate_case_reference("case_reference", case_reference);
    draft.check.finish()?;
    let before = super::read_existing_account(draft)?;
    let mut after = before.clone();
    after
        .legal_holds
        .retain(|hold| !hold.is_for_case(draft.ctx.realm, case_reference));
    if after.legal_holds.len() == before.legal_holds.len() {
        return Err(OperationError::Refused(Refusal::LegalHoldNotFound));
    }
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}
