//! A legal hold keeps the values that the account had when the hold was placed.
//!
//! The first later change copies the account to a separate row, and the hold refers to that
//! revision. So restored holds and holds from older releases need no special case, and no change
//! writes more than one copy.

use std::collections::BTreeSet;

use holdfast_types::{Account, LegalHold};

use crate::draft::PlanDraft;
use crate::{HeldRevisionKey, RequiredRight, Row, RowKey, View};

pub(super) fn preserve_held_revisions<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: Option<&Account>,
    after: &mut Account,
) {
    let had = before.map_or(&[][..], |before| &before.legal_holds);
    if had != after.legal_holds {
        draft.add_required_right(RequiredRight::Hold);
    }
    for hold in &mut after.legal_holds {
        let earlier = had
            .iter()
            .find(|old| old.is_for_case(draft.ctx.realm, &hold.case_reference));
        hold.kept_revision =
            earlier.and_then(|old| old.kept_revision.or(before.map(|before| before.revision)));
    }
    let (kept, keeps) = (
        held_revision_numbers(had),
        held_revision_numbers(&after.legal_holds),
    );
    let key = |revision| {
        let account = after.id.clone();
        RowKey::Held(HeldRevisionKey { account, revision })
    };
    for revision in kept.difference(&keeps) {
        draft.delete(key(*revision));
    }
    if let Some(copy) = before.filter(|copy| keeps.contains(&copy.revision)) {
        draft.put(key(copy.revision), Row::Held(copy.clone()));
    }
}

fn held_revision_numbers(holds: &[LegalHold]) -> BTreeSet<u64> {
    holds.iter().filter_map(|hold| hold.kept_revision).collect()
}
