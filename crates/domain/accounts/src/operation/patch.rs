//! Patch: an item of an import that changes only those fields of an existing account for which the
//! item has a value.
//!
//! The account loses only the attributes that the item names for removal. Texts, attributes and
//! labels of the item replace those of the account or are added. Identifiers and restrictions of
//! the item are only added, and no restriction becomes shorter unless the import allows that.
//!
//! Some programs import the same table every day. So an item that only repeats what the account has
//! does not change the account, not even its times.

use std::collections::BTreeSet;

use holdfast_types::{Account, AttributeValue, Identifier, Millis, Refusal};

use super::check_count_limit;
use crate::check::IdentifierToAdd;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::limits::{LABELS_MAX, RESTRICTIONS_MAX};
use crate::{ChangeKind, ExistingAccountEdit, NewAccount, View};

/// Patches the existing account `found`. `identifiers` are the import item's identifiers.
pub(super) fn patch_existing_account<V: View>(
    draft: &mut PlanDraft<'_, V>,
    item: &NewAccount,
    edit: &ExistingAccountEdit,
    identifiers: Vec<IdentifierToAdd<'_>>,
    found: Account,
) -> OpResult<AccountEffect, V> {
    let now = draft.ctx.now;
    let mut after = found.clone();
    for (text, new) in [
        (&mut after.display_name, &item.display_name),
        (&mut after.locale, &item.locale),
        (&mut after.time_zone, &item.time_zone),
    ] {
        if !new.is_empty() {
            text.clone_from(new);
        }
    }
    for (name, mut new) in super::build_attributes(&item.attributes, now) {
        let had = found.attributes.get(&name);
        if let Some(had) = had {
            new.value = coerce_to_stored_type(&had.value, new.value);
        }
        if had.is_none_or(|had| (&had.value, &had.source) != (&new.value, &new.source)) {
            after.attributes.insert(name, new);
        }
    }
    after
        .attributes
        .retain(|name, _| !edit.remove_attributes.contains(name));
    after.labels.extend(item.labels.clone());
    check_count_limit(LABELS_MAX, "labels", after.labels.len())?;
    let had = found.restrictions.iter().map(|restriction| &restriction.code);
    let codes: BTreeSet<String> = had.chain(&item.restrictions).cloned().collect();
    check_count_limit(RESTRICTIONS_MAX, "restrictions", codes.len())?;
    after.restrictions =
        super::build_restrictions(draft, &codes, &item.restriction_terms, &found.restrictions);
    for had in found.restrictions.iter().filter(|_| !edit.lift_restrictions) {
        let mut stands = after.restrictions.iter_mut();
        if let Some(new) = stands.find(|new| new.code == had.code) {
            new.expire_time = had.expire_time.and(had.expire_time.max(new.expire_time));
        }
    }
    let mut list = IdentifierList::of(&found.identifiers);
    for wanted in identifiers {
        let before = list.remove(&wanted.named);
        // Older normalisation rules may have let the account store two spellings of what is now one
        // identifier.
        if list.contains(&wanted.named) {
            return Err(OperationError::Refused(Refusal::IdentifierUnavailable {
                kind: wanted.new.kind,
                index: wanted.index,
            }));
        }
        list.push(wanted, before, now);
    }
    after.identifiers = list.finish_and_update_claims(draft, &found.identifiers)?;
    keep_verification_times(&mut after.identifiers, &found.identifiers, now);
    let has_new_credentials =
        super::imported_credentials::update_imported_credentials(draft, &item.credentials)?;
    if after != found {
        return Ok(AccountEffect::new(ChangeKind::Updated, Some(found), after));
    }
    Ok(match has_new_credentials {
        true => AccountEffect::new(ChangeKind::CredentialsChanged, Some(found), after),
        false => AccountEffect::unchanged_account(found),
    })
}

/// Converts a text to a number or a boolean if the existing attribute has that type. An untyped
/// table has only texts, and must not turn the number 7 into the text `7`.
fn coerce_to_stored_type(had: &AttributeValue, new: AttributeValue) -> AttributeValue {
    let read = match (had, &new) {
        (AttributeValue::Int64(_), AttributeValue::String(text)) => {
            text.parse().ok().map(AttributeValue::Int64)
        }
        (AttributeValue::Double(_), AttributeValue::String(text)) => {
            let number = text.parse().ok().filter(|number: &f64| number.is_finite());
            number.map(AttributeValue::Double)
        }
        (AttributeValue::Bool(_), AttributeValue::String(text)) => {
            text.parse().ok().map(AttributeValue::Bool)
        }
        _ => None,
    };
    read.unwrap_or(new)
}

/// Keeps the stored verification time of an identifier if the imported row repeats the verification
/// without a time.
fn keep_verification_times(identifiers: &mut [Identifier], found: &[Identifier], now: Millis) {
    for identifier in identifiers {
        let before = found.iter().find(|one| one.canonical == identifier.canonical);
        let had = before.and_then(|before| before.verification.as_ref());
        if let (Some(had), Some(proof)) = (had, &mut identifier.verification)
            && proof.time == now
            && proof.method == had.method
        {
            proof.time = had.time;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_becomes_what_the_account_has_if_it_can_be_read_so() {
        let text = |text: &str| AttributeValue::String(text.to_owned());
        for (had, new, expected) in [
            (AttributeValue::Int64(5), "7", AttributeValue::Int64(7)),
            (AttributeValue::Int64(5), "many", text("many")),
            (AttributeValue::Double(0.5), "7", AttributeValue::Double(7.0)),
            (AttributeValue::Double(0.5), "inf", text("inf")),
            (AttributeValue::Bool(true), "false", AttributeValue::Bool(false)),
            (text("5"), "7", text("7")),
            (AttributeValue::Strings(Vec::new()), "7", text("7")),
        ] {
            assert_eq!(coerce_to_stored_type(&had, text(new)), expected, "{had:?}");
        }
        let number = AttributeValue::Int64(7);
        assert_eq!(coerce_to_stored_type(&text("5"), number.clone()), number);
    }
}
