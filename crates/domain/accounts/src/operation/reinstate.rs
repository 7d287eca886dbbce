//! Reinstate: a restore re-applies deletions, undeletions, changes of legal holds, restrictions,
//! revocations and removals of identifiers. These were allowed when they happened, so no deadline
//! or limit refuses them now.

use holdfast_types::{CaseId, LegalHold};

use super::{credentials, restriction};
use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::{ChangeKind, ChangesToReapply, View};

pub(super) fn reapply_later_changes<V: View>(
    draft: &mut PlanDraft<'_, V>,
    later: &ChangesToReapply,
) -> OpResult<AccountEffect, V> {
    let before = super::read_existing_account(draft)?;
    let mut after = before.clone();
    after.deletion = later.deletion.unwrap_or(before.deletion);
    let holds = &mut after.legal_holds;
    for (case, placed) in &later.holds {
        let is_it = |hold: &LegalHold| CaseId::of(draft.ctx.realm, &hold.case_reference) == *case;
        match *placed {
            None => holds.retain(|hold| !is_it(hold)),
            Some(_) if holds.iter().any(is_it) => {}
            Some(create_time) => holds.push(LegalHold {
                case_reference: case.placeholder(),
                actor: String::new(),
                create_time,
                kept_revision: None,
            }),
        }
    }
    holds.sort_by(|one, other| one.case_reference.cmp(&other.case_reference));
    for one in &later.restrictions {
        restriction::add_or_extend_restriction(&mut after, one.clone());
    }
    let has_revoked = !later.revoked.is_empty();
    if has_revoked {
        let mut kept = draft.credentials()?;
        kept.retain(|one| !later.revoked.contains(&one.id));
        credentials::store_credentials(draft, &before.id, kept);
    }
    if !later.removed.is_empty() {
        let mut list = IdentifierList::of(&before.identifiers);
        for one in &later.removed {
            list.remove_by_claim_bytes(&one.claim_bytes());
        }
        after.identifiers = list.finish_and_update_claims(draft, &before.identifiers)?;
    }
    let kind = match (before.deletion, after.deletion) {
        (None, Some(_)) => ChangeKind::DeletionRequested,
        (Some(_), None) => ChangeKind::Undeleted,
        _ if has_revoked => ChangeKind::CredentialsChanged,
        _ if after.identifiers != before.identifiers => ChangeKind::IdentifiersChanged,
        // An undeletion counts as a change even if the deletion came after the restored point in
        // time. Otherwise a retention rule would find the account inactive, and delete it again.
        _ if after == before && later.deletion != Some(None) => {
            return Ok(AccountEffect::unchanged_account(before));
        }
        _ => ChangeKind::Updated,
    };
    Ok(AccountEffect::new(kind, Some(before), after))
}
