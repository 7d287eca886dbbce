//! A change of an account as clients see it, in a stream or in the account's history.

use holdfast_accounts::{ChangeEvent, ChangeKind, is_restriction_code_field};
use holdfast_storage::schema::change::ChangeRow;
use holdfast_types::{Account, AccountState, Millis, RealmId};
use holdfast_wire::convert::changes;
use holdfast_wire::v1;

/// Converts a change for a response. `account` is the account as it is now. It is needed only if
/// the change has a reason, items or codes of restrictions.
pub fn to_message(realm: &RealmId, change: ChangeRow, account: Option<&Account>) -> v1::AccountChange {
    let (stamp, sequence) = (change.event.stamp, change.sequence);
    let time = stamp.millis();
    let mut change = change.event.value;
    if !change.account.is_realm() && !account.is_some_and(|account| may_show_reason(account, &change, time)) {
        change.actor.reason.clear();
        // Like the reason, the keys of items and the codes of restrictions may be personal data.
        change.fields.retain(|field| !is_restriction_code_field(field));
        change.items.clear();
    }
    let mut message = changes::to_message(realm, time, change);
    if let Some(login) = &mut message.login {
        // Unlike a log index, a stamp is not used again after a restore.
        login.event_id = format!("{:016x}-{sequence}", stamp.0);
    }
    message
}

/// Whether clients may still read the reason of this change.
///
/// The reason is free text, and could contain personal data. So once the account is purged or
/// merged, the reasons of earlier changes are left out. The purge or merge itself keeps its reason,
/// and so does a later release of an identifier. A merged account loses even these reasons once its
/// survivor is purged ([`holdfast_accounts::clear_obsolete_undo_time`]).
fn may_show_reason(account: &Account, change: &ChangeEvent, time: Millis) -> bool {
    match (account.state(), change.kind) {
        (AccountState::Deleted, ChangeKind::Purged) => true,
        (AccountState::Deleted, ChangeKind::IdentifierReleased) => {
            account.deletion.is_some_and(|purge| purge.purge_time <= time)
        }
        (AccountState::Deleted, _) => false,
        (AccountState::Merged, kind) => {
            let has_survivor = account
                .merge
                .as_ref()
                .is_some_and(|merge| merge.undo_time.is_some());
            has_survivor && matches!(kind, ChangeKind::Merged | ChangeKind::IdentifierReleased)
        }
        _ => true,
    }
}
