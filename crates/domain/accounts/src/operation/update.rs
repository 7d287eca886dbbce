//! Update: fields other than identifiers.

use holdfast_types::Account;

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::{ChangeKind, Update, View};

pub(crate) fn update<V: View>(draft: &mut PlanDraft<'_, V>, update: &Update) -> OpResult<AccountEffect, V> {
    draft.check.validate_update(update);
    draft.check.finish()?;
    let before = match update.changes_only_restrictions() {
        true => super::restriction::read_account_to_restrict(draft, update.etag.as_deref())?,
        false => super::read_account_to_change(draft, update.etag.as_deref())?,
    };
    let mut after = before.clone();
    apply_field_updates(draft, update, &mut after);
    Ok(AccountEffect::new(ChangeKind::Updated, Some(before), after))
}

/// Gives the account the fields of a checked update.
pub(super) fn apply_field_updates<V: View>(draft: &PlanDraft<'_, V>, update: &Update, after: &mut Account) {
    let now = draft.ctx.now;
    if let Some(name) = &update.display_name {
        after.display_name.clone_from(name);
    }
    if let Some(locale) = &update.locale {
        after.locale.clone_from(locale);
    }
    if let Some(time_zone) = &update.time_zone {
        after.time_zone.clone_from(time_zone);
    }
    if let Some(labels) = &update.labels {
        after.labels.clone_from(labels);
    }
    if let Some(codes) = &update.restrictions {
        let terms = &update.restriction_terms;
        after.restrictions = super::build_restrictions(draft, codes, terms, &after.restrictions);
        // `secrets_lost` has stayed although it is not listed. It goes if the request names it.
        let lifted = &update.lift_restrictions;
        after
            .restrictions
            .retain(|one| codes.contains(&one.code) || !lifted.contains(&one.code));
    }
    for name in &update.remove_attributes {
        after.attributes.remove(name);
    }
    after
        .attributes
        .extend(super::build_attributes(&update.set_attributes, now));
}
