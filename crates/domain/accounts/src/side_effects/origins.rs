//! Records how and when an account gained each identifier. The first proof of an address spares
//! what was imported, and a takeover removes what was gained since a time. The identifier's visible
//! times cannot tell: a merge keeps them, and a request may backdate them.

use holdfast_types::{Account, Identifier};

use crate::draft::PlanDraft;
use crate::normalize::is_same_mailbox;
use crate::{ChangeKind, View};

pub(super) fn record_identifier_origins<V: View>(
    draft: &PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &mut Account,
) {
    // The undo of a merge returns an account's own identifiers, with their origins.
    if kind == ChangeKind::MergeUndone {
        return;
    }
    let imports = draft.request.operation.imports();
    let Some(before) = before else {
        // A new account has no earlier owner, so the times that it comes with count.
        after
            .identifiers
            .iter_mut()
            .for_each(|one| one.origin.is_local = !imports);
        return;
    };
    for new in &mut after.identifiers {
        let name = (&new.canonical.issuer, &new.canonical.text);
        let mut had = before.identifiers.iter();
        let old = had.find(|old| (&old.canonical.issuer, &old.canonical.text) == name);
        new.origin.is_local = match old {
            Some(old) if is_same_mailbox(&old.value, &new.value) => old.origin.is_local,
            Some(_) => !imports,
            None => new.origin.is_local && !imports,
        };
        let old = old.filter(|old| !grants_more_access(old, new));
        new.set_gain_time(old.map_or(draft.ctx.now, Identifier::gain_time));
    }
}

/// The new value of [`Account::is_unclaimed`].
pub(super) fn is_unclaimed<V: View>(
    draft: &PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &Account,
) -> bool {
    let is_unproved = |one: &Identifier| one.origin.is_local && one.verification.is_none();
    before.map_or(!draft.request.operation.imports(), |before| before.is_unclaimed)
        && after.identifiers.iter().all(is_unproved)
        && after.secure_time.is_none()
        && kind != ChangeKind::Purged
        && !kind.involves_two_accounts()
}

/// Whether the identifier, in its `new` state, lets someone in whom its `old` state did not.
pub(crate) fn grants_more_access(old: &Identifier, new: &Identifier) -> bool {
    (new.verification.is_some() && old.verification.is_none())
        || (new.login_enabled && !old.login_enabled)
        || !is_same_mailbox(&old.value, &new.value)
}
