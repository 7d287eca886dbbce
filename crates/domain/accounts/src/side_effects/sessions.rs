//! Decides which changes end an account's sessions. These changes only update the account's header,
//! from which the [`SessionStamp`](holdfast_types::SessionStamp) is derived. `items::sessions` does
//! the rest.

use holdfast_markers::{planted, reached};
use holdfast_types::{Account, Credential, CredentialValue, IdentifierKind, Restriction};

use crate::draft::{CredentialChange, PlanDraft};
use crate::operation::LOCKED_OUT;
use crate::secrets::credential_secrets;
use crate::{ChangeKind, Operation, View};

/// Ends the account's sessions if a secret that may have been used to log in was removed, or if the
/// request asks for it.
pub(super) fn end_sessions_on_credential_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    change: &CredentialChange,
) {
    let stays = |old: &Credential| match &old.value {
        CredentialValue::PasswordHash(_) if planted!("new-password-keeps-sessions") => true,
        CredentialValue::Passkey(old) => change.after.iter().any(|new| {
            matches!(&new.value, CredentialValue::Passkey(new)
                if (&new.raw_id, &new.public_key) == (&old.raw_id, &old.public_key))
        }),
        _ => {
            let is_rehashed = change.after.iter().any(|new| new.is_rehash_of(old));
            let is_kept = |secret| credential_secrets(&change.after).any(|new| new == secret);
            (is_rehashed && !planted!("rehash-ends-sessions"))
                || credential_secrets(std::slice::from_ref(old)).all(is_kept)
        }
    };
    let is_asked = matches!(
        draft.request.operation,
        Operation::AddCredential {
            ends_sessions: true,
            ..
        }
    ) && !planted!("first-password-keeps-sessions");
    if is_asked || !change.before.iter().all(stays) {
        draft.end_sessions(&change.account);
    }
}

/// Sets [`Account::sessions_ended_ms`]. It overwrites whatever the operation has put there, so an
/// operation that rebuilds an account cannot bring back an earlier value.
pub(super) fn update_sessions_ended_time<V: View>(
    draft: &PlanDraft<'_, V>,
    kind: ChangeKind,
    before: Option<&Account>,
    after: &mut Account,
) {
    after.sessions_ended_ms = match before {
        None => 0,
        Some(before) if ends_sessions(draft, kind, before, after) => {
            reached!("sessions.ended");
            // Use a time instead of a counter. A counter could repeat after a restore that keeps
            // sessions, which would make ended sessions valid again.
            draft.ctx.now.0.max(before.sessions_ended_ms + 1)
        }
        Some(before) => before.sessions_ended_ms,
    };
}

fn ends_sessions<V: View>(
    draft: &PlanDraft<'_, V>,
    kind: ChangeKind,
    before: &Account,
    after: &Account,
) -> bool {
    if kind == ChangeKind::MergeUndone {
        return !planted!("undone-merge-keeps-sessions");
    }
    // Anyone can trigger a lockout with failed logins, so it must not log the owner out.
    let bans = |one: &&Restriction| one.code != LOCKED_OUT && one.is_in_force(draft.ctx.safe_time());
    let is_new = |new: &Restriction| {
        let mut old = before.restrictions.iter().filter(bans);
        old.all(|old| old.code != new.code)
    };
    let has_lost_an_issuer = before.identifiers.iter().any(|old| {
        let mut all = after.identifiers.iter();
        old.canonical.kind == IdentifierKind::External
            && all.all(|new| new.canonical.claim_bytes() != old.canonical.claim_bytes())
    });
    draft.ends_sessions(&after.id)
        || (after.restrictions.iter().filter(bans).any(is_new) && !planted!("ban-keeps-sessions"))
        || (after.deletion.is_some() && before.deletion.is_none())
        || after.merge.is_some() != before.merge.is_some()
        || has_lost_an_issuer
}
