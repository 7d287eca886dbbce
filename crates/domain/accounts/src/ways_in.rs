//! Ends access to an account. Each function goes through the list of the ways in, [`WayIn`], so
//! none can miss one.

use holdfast_markers::planted;
use holdfast_types::{Account, AccountId, CodePurpose, Credential, Identifier, ItemPlace, WayIn};

use crate::draft::{OpResult, PlanDraft};
use crate::identifiers::IdentifierList;
use crate::operation::store_credentials;
use crate::side_effects::invalidate_codes;
use crate::{ItemKey, Row, RowKey, View, items, kind};

/// Ends what must not outlast the account's sessions, which the plan ends.
pub(crate) fn end_with_sessions<V: View>(draft: &mut PlanDraft<'_, V>, id: &AccountId) -> OpResult<(), V> {
    for way in WayIn::all() {
        match way {
            WayIn::Codes if planted!("code-survives-end-of-sessions") => {}
            // An intruder may have used a session to request a code.
            WayIn::Codes => invalidate_codes(draft, id, |code| code.purpose != CodePurpose::Verify)?,
            // The new stamp ends them.
            WayIn::Sessions => {}
            // The owner needs these to come back.
            WayIn::Identifiers | WayIn::Credentials | WayIn::Tokens | WayIn::MergedAccounts => {}
        }
    }
    Ok(())
}

/// What someone other than the owner may have set up. All sessions and codes count, too.
pub(crate) struct Suspects<'a> {
    pub(crate) identifier: &'a dyn Fn(&Identifier) -> bool,
    pub(crate) credential: fn(&Credential) -> bool,
    /// The collections to empty, besides those that are declared to hold tokens.
    pub(crate) collections: &'a [&'a str],
}

/// Revokes the suspect ways into the request's account. Returns the identifiers that stay. The
/// caller finishes that list, which releases the others.
pub(crate) fn revoke<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &Account,
    suspects: &Suspects<'_>,
) -> OpResult<IdentifierList, V> {
    let mut identifiers = account.identifiers.clone();
    for way in WayIn::all() {
        match way {
            WayIn::Identifiers => identifiers.retain(|one| !(suspects.identifier)(one)),
            WayIn::Credentials => {
                let mut credentials = draft.credentials()?;
                if credentials.iter().any(suspects.credential) {
                    credentials.retain(|one| !(suspects.credential)(one));
                    store_credentials(draft, &account.id, credentials);
                }
            }
            WayIn::Codes => invalidate_codes(draft, &account.id, |_| true)?,
            WayIn::Sessions => draft.end_sessions(&account.id),
            WayIn::Tokens if planted!("takeover-keeps-tokens") => {}
            WayIn::Tokens => empty_collections(draft, &account.id, suspects.collections)?,
            WayIn::MergedAccounts if planted!("takeover-keeps-merged-credentials") => {}
            WayIn::MergedAccounts => revoke_in_merged_accounts(draft, account, suspects)?,
        }
    }
    Ok(IdentifierList::of(&identifiers))
}

fn empty_collections<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: &AccountId,
    named: &[&str],
) -> OpResult<(), V> {
    let collections = draft.ctx.realm.config.collections.iter();
    let declared = collections.filter(|(_, rules)| rules.has_tokens());
    for name in declared
        .map(|(name, _)| name.as_str())
        .chain(named.iter().copied())
    {
        draft.load_account_inventory(id)?;
        draft.require_no_item_move(id)?;
        items::empty_collection(draft, &ItemKey::new(id, &ItemPlace::new(name, "")))?;
    }
    Ok(())
}

/// Keeps the undo of a merge from bringing a suspect credential back, and from taking an identifier
/// along that its owner gets now or later.
fn revoke_in_merged_accounts<V: View>(
    draft: &mut PlanDraft<'_, V>,
    survivor: &Account,
    suspects: &Suspects<'_>,
) -> OpResult<(), V> {
    let mut all = draft.read_with_pending_writes::<kind::Remains>(&survivor.id)?;
    if all.is_empty() {
        return Ok(());
    }
    let stays = |then: &Identifier| {
        let mut own = survivor.identifiers.iter();
        own.any(|one| one.canonical == then.canonical && !(suspects.identifier)(one))
    };
    for remains in &mut all {
        remains.credentials.retain(|one| !(suspects.credential)(one));
        remains.account.identifiers.retain(stays);
    }
    draft.put(RowKey::Remains(survivor.id.clone()), Row::Remains(all));
    Ok(())
}
