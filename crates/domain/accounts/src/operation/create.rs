//! Create: a new account, under an id that has never been used.

use holdfast_markers::reached;
use holdfast_types::{Account, AccountState, Identifier, Refusal};

use crate::check::Wanted;
use crate::draft::{Draft, Effect, Stop};
use crate::identifiers::List;
use crate::{ChangeKind, NewAccount, View};

pub(crate) fn create<'a, V: View>(
    draft: &mut Draft<'a, V>,
    new: &'a NewAccount,
) -> Result<Effect, Stop<V::Error>> {
    let identifiers = draft.check.account(new);
    draft.check.finish()?;
    if let Some(found) = draft.account()? {
        if found.state() == AccountState::Deleted {
            reached!("account.id-of-tombstone-refused");
        }
        return Err(Stop::Refused(Refusal::AccountExists));
    }
    refuse_other_spellings(draft)?;
    bring_into_being(draft, new, identifiers)
}

/// Refuses a new account if its id is in use in another spelling.
pub(super) fn refuse_other_spellings<V: View>(draft: &mut Draft<'_, V>) -> Result<(), Stop<V::Error>> {
    for spelling in draft.request.account.other_spellings() {
        if draft.account_named(&spelling)?.is_some() {
            return Err(Stop::Refused(Refusal::AccountExists));
        }
    }
    Ok(())
}

/// Creates an account whose id is free.
pub(super) fn bring_into_being<V: View>(
    draft: &mut Draft<'_, V>,
    new: &NewAccount,
    identifiers: Vec<Wanted<'_>>,
) -> Result<Effect, Stop<V::Error>> {
    let now = draft.ctx.now;
    let mut list = List::default();
    for wanted in identifiers {
        list.push(wanted, None, now);
    }
    let identifiers = list.finish(draft, &[])?;
    match new.secrets {
        Some(_) => super::imported_secrets::store(draft, new, true)?,
        None => super::imported_credentials::add(draft, &new.credentials),
    }
    Ok(Effect::new(
        ChangeKind::Created,
        None,
        record_of(draft, new, identifiers),
    ))
}

/// The record of an account that is created now.
pub(super) fn record_of<V: View>(
    draft: &Draft<'_, V>,
    new: &NewAccount,
    identifiers: Vec<Identifier>,
) -> Account {
    let now = draft.ctx.now;
    Account {
        id: draft.request.account.clone(),
        revision: 0,
        display_name: new.display_name.clone(),
        locale: new.locale.clone(),
        time_zone: new.time_zone.clone(),
        identifiers,
        attributes: super::attributes(&new.attributes, now),
        labels: new.labels.clone(),
        restrictions: super::restrictions(draft, &new.restrictions, &new.restriction_terms, &[]),
        legal_holds: Vec::new(),
        deletion: None,
        merge: None,
        create_time: now,
        update_time: now,
        sessions_ended_ms: 0,
    }
}
