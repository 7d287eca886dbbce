//! A change of an account as clients see it, in a stream or in the account's history.

use holdfast_accounts::{ChangeEvent, ChangeKind};
use holdfast_storage::schema::change::ChangeRow;
use holdfast_types::{Account, AccountState, Millis, RealmId};
use holdfast_wire::convert::changes;
use holdfast_wire::v1;

/// Converts a change for a response. `account` is the account as it is now. It is needed only if
/// the change has a reason or items.
pub fn to_message(realm: &RealmId, change: ChangeRow, account: Option<&Account>) -> v1::AccountChange {
    let time = change.event.stamp.millis();
    let mut change = change.event.value;
    if !change.account.is_realm() && !account.is_some_and(|account| may_show_reason(account, &change, time)) {
        change.actor.reason.clear();
        // Like the reason, the keys of changed items may contain personal data.
        change.items.clear();
    }
    changes::to_message(realm, time, change)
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
