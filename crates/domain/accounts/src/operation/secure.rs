//! Secure: takes an account back from an intruder, in one change. It reads no item and no session,
//! so its cost does not depend on their number. No limit on restrictions or bytes refuses it,
//! because the intruder could have used those up.

use std::collections::BTreeSet;

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, AccountId, Collection, ItemPlace, Refusal, Restriction};

use super::undelete::require_reversible_deletion;
use super::{LOCKED_OUT, restriction};
use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::side_effects::reset_login_failures;
use crate::ways_in::{self, Suspects};
use crate::{ChangeKind, IdentifierRef, NewIdentifier, NewVerification, RequiredRight, Takeover, View, kind};

/// The code of the restriction during which no one-time code works.
pub const TAKEOVER: &str = "takeover";
/// The method of verification that the owner's identifiers get.
const VERIFIED_BY_SUPPORT: &str = "support";

pub(super) fn secure<V: View>(
    draft: &mut PlanDraft<'_, V>,
    takeover: &Takeover,
) -> OpResult<AccountEffect, V> {
    draft.check.validate_takeover(takeover);
    draft.check.finish()?;
    let named = to_verified_identifiers(&takeover.owner_identifiers);
    let owners = draft.check.validate_owner_identifiers(&named)?;
    let before = super::read_existing_account(draft)?;
    if before.deletion.is_some() {
        require_reversible_deletion(&before, draft.ctx.safe_time())?;
    }
    // No intruder got in before the account existed, so what it began with is the owner's.
    let since = match takeover.since < before.create_time {
        true => before.create_time.plus(1),
        false => takeover.since,
    };
    let suspects = Suspects {
        identifier: &|one| one.gain_time() >= since && !planted!("takeover-keeps-identifiers"),
        credential: |_| true,
        collections: &collections_to_empty(draft, &before.id, takeover)?,
    };
    let mut list = ways_in::revoke(draft, &before, &suspects)?;
    let now = draft.ctx.now;
    for wanted in owners {
        let had = list.remove(&wanted.named);
        list.push(wanted, had, now);
    }
    let mut after = before.clone();
    after.identifiers = list.finish_and_update_claims(draft, &before.identifiers)?;
    after.deletion = None;
    after.mark_secured(now);
    restrict(draft, &mut after, &takeover.case_reference)?;
    reset_login_failures(draft, &after.id)?;
    reached!("account.secured");
    let kind = before
        .deletion
        .map_or(ChangeKind::Updated, |_| ChangeKind::Undeleted);
    Ok(AccountEffect::new(kind, Some(before), after))
}

/// The owner's identifiers as the account gets them. The first of each kind is primary.
fn to_verified_identifiers(named: &[IdentifierRef]) -> Vec<NewIdentifier> {
    let mut kinds = BTreeSet::new();
    let verified = |one: &IdentifierRef| NewIdentifier {
        kind: one.kind,
        issuer: one.issuer.clone(),
        value: one.value.clone(),
        primary: kinds.insert(one.kind).then_some(true),
        login_enabled: Some(true),
        verification: Some(NewVerification::Verified {
            method: VERIFIED_BY_SUPPORT.to_owned(),
            time: None,
        }),
        canonical: None,
    };
    named.iter().map(verified).collect()
}

/// Replaces a lockout, which the intruder may have caused, by the restriction [`TAKEOVER`].
fn restrict<V: View>(
    draft: &mut PlanDraft<'_, V>,
    account: &mut Account,
    case_reference: &str,
) -> OpResult<(), V> {
    account.restrictions.retain(|one| one.code != LOCKED_OUT);
    let new = Restriction {
        code: TAKEOVER.to_owned(),
        create_time: draft.ctx.now,
        actor: draft.request.actor.actor.clone(),
        ..Restriction::default()
    };
    restriction::add_or_extend_restriction(account, new);
    let mut all = account.restrictions.iter_mut();
    if let Some(stands) = all.find(|one| one.code == TAKEOVER) {
        restriction::keep_through_undo_of_merge(draft, stands)?;
        if !case_reference.is_empty() {
            case_reference.clone_into(&mut stands.case_reference);
        }
    }
    Ok(())
}

/// The collections that the request names for emptying, and that have items. Refuses if the account
/// has items that may be tokens, and neither the realm nor the request decides about them.
fn collections_to_empty<'t, V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: &AccountId,
    takeover: &'t Takeover,
) -> OpResult<Vec<&'t str>, V> {
    let used = collections_with_items(draft, id)?;
    draft.check.validate_takeover_collections(takeover, &used);
    draft.check.finish()?;
    let declared = &draft.ctx.realm.config.collections;
    let (empty, keep) = (&takeover.empty_collections, &takeover.keep_collections);
    // The items of a dropped collection come back if it is declared again.
    let is_undecided = |name: &&String| {
        declared.get(*name).is_none_or(Collection::is_undecided)
            && !empty.contains(*name)
            && !keep.contains(*name)
    };
    let collections: Vec<String> = used.iter().filter(is_undecided).cloned().collect();
    if !collections.is_empty() {
        return Err(Refusal::CollectionUndecided { collections }.into());
    }
    let mut named = Vec::new();
    for name in empty.iter().filter(|name| used.contains(*name)) {
        // Sessions and tokens end anyway. Other items may be worth money, so they need a right.
        if declared
            .get(name)
            .is_none_or(|rules| !rules.sessions && !rules.has_tokens())
        {
            draft.add_required_right(RequiredRight::EmptyItems(name.clone()));
            named.push(name.as_str());
        }
    }
    Ok(named)
}

/// The collections in which the account has items, or an account that was merged into it.
fn collections_with_items<V: View>(
    draft: &mut PlanDraft<'_, V>,
    id: &AccountId,
) -> OpResult<BTreeSet<String>, V> {
    let merged = draft.read_or_default::<kind::Remains>(id)?;
    let mut names = BTreeSet::new();
    for id in merged.iter().map(|remains| &remains.account.id).chain([id]) {
        draft.load_account_inventory(id)?;
        draft.require_no_item_move(id)?;
        let counts = draft.inventory(id).collections.iter();
        let used = counts.filter(|(name, tally)| tally.items > 0 && !ItemPlace::new(*name, "").is_internal());
        names.extend(used.map(|(name, _)| name.clone()));
    }
    Ok(names)
}
