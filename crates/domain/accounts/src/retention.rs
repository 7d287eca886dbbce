//! Applies a realm's retention rules to an account. A dry run and the real change use the same
//! functions.
//!
//! An account's last use comes from the stamps of its rows, not from its update time, which an
//! import may backdate. When Holdfast changes a row on its own, it records the row's previous time.
//! So callers' writes have no extra cost.

use holdfast_types::{Account, AccountState, AutomaticChangeMarker, LoginActivity, Millis, Retention, Stamp};

use crate::draft::{OpResult, PlanDraft};
use crate::operation::LOCKED_OUT;
use crate::{ChangeKind, Row, RowKey, Versioned, View, kind};

/// What the retention rules would delete.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiredByRetention {
    /// The account, which was last active at this time.
    Account(Millis),
    /// The attributes with these names.
    Attributes(Vec<String>),
}

/// What the retention rules would delete of this account at `safe_time`.
///
/// # Errors
/// If a row cannot be read.
pub fn expired<V: View>(
    view: &V,
    rules: &Retention,
    account: &Versioned<Account>,
    safe_time: Millis,
) -> Result<Option<ExpiredByRetention>, V::Error> {
    let Versioned {
        value: account,
        stamp,
    } = account;
    if let Some(limit) = inactivity_cutoff(rules, account, safe_time) {
        let activity = view.get::<kind::Activity>(&account.id)?.map(|row| row.value);
        let used = last_use_time_of(account, *stamp, &activity.unwrap_or_default());
        if used <= limit {
            let items = view.get::<kind::Inventory>(&account.id)?;
            let used = items.map_or(used, |row| used.max(row.value.last_use(row.stamp)));
            if used <= limit {
                return Ok(Some(ExpiredByRetention::Account(used)));
            }
        }
    }
    let names = expired_attributes(rules, account, safe_time);
    Ok((!names.is_empty()).then_some(ExpiredByRetention::Attributes(names)))
}

/// Whether the retention rules delete this account for inactivity. The plan must have read it.
pub(crate) fn is_inactive<V: View>(draft: &mut PlanDraft<'_, V>, account: &Account) -> OpResult<bool, V> {
    let (ctx, id) = (draft.ctx, &account.id);
    let Some(limit) = inactivity_cutoff(&ctx.realm.config.retention, account, ctx.safe_time()) else {
        return Ok(false);
    };
    let activity = draft.read_or_default::<kind::Activity>(id)?;
    let items = draft.read_or_default::<kind::Inventory>(id)?;
    let [own, of_items] = [RowKey::Account(id.clone()), RowKey::Inventory(id.clone())]
        .map(|key| draft.row_stamp_when_read(&key).unwrap_or_default());
    Ok(last_use_time_of(account, own, &activity).max(items.last_use(of_items)) <= limit)
}

/// The cutoff for inactivity: the account is deleted if it was not used after this time. `None`: it
/// is exempt.
fn inactivity_cutoff(rules: &Retention, account: &Account, safe_time: Millis) -> Option<Millis> {
    let limit = Millis(safe_time.0.checked_sub(rules.inactive_ms?)?);
    // A suspended account is exempt, because deleting it would lift its restriction.
    let is_exempt = account.state() != AccountState::Active || !account.legal_holds.is_empty();
    (!is_exempt && account.create_time <= limit).then_some(limit)
}

/// The attributes that the retention rules remove from this account at `safe_time`.
pub fn expired_attributes(rules: &Retention, account: &Account, safe_time: Millis) -> Vec<String> {
    if !account.legal_holds.is_empty()
        || !matches!(account.state(), AccountState::Active | AccountState::Suspended)
    {
        return Vec::new();
    }
    let names = account.attributes.iter().filter(|(name, attribute)| {
        let kept_ms = rules.attributes_ms.get(*name);
        kept_ms.is_some_and(|ms| attribute.update_time.plus(*ms) <= safe_time)
    });
    names.map(|(name, _)| name.clone()).collect()
}

/// The time of the last login or change by a caller. `stamp` is the stamp of the account's row.
fn last_use_time_of(account: &Account, stamp: Stamp, activity: &LoginActivity) -> Millis {
    let login = activity.last_success.as_ref().map(|login| login.time);
    last_caller_change_time(account, stamp, activity).max(login.unwrap_or_default())
}

fn last_caller_change_time(account: &Account, stamp: Stamp, activity: &LoginActivity) -> Millis {
    let idle = activity.idle.filter(|idle| idle.revision == account.revision);
    idle.map_or(stamp.millis(), |idle| idle.since)
}

/// Marks a change that no caller requested, so that it does not count as account activity.
pub(crate) fn mark_automatic_change<V: View>(
    draft: &mut PlanDraft<'_, V>,
    change: ChangeKind,
    before: &Account,
    after: &Account,
) -> OpResult<(), V> {
    let is_upkeep = draft.request.operation.is_maintenance() || change == ChangeKind::IdentifierDisplaced;
    // A restricted user could not log in, so the idle time restarts when a restriction ends. Anyone
    // can trigger a lockout with failed logins, so the end of a lockout does not count.
    let bans = |account: &Account| {
        account
            .restrictions
            .iter()
            .filter(|one| one.code != LOCKED_OUT)
            .count()
    };
    if is_upkeep && bans(before) == bans(after) {
        let mut activity = draft.read_with_pending_writes::<kind::Activity>(&before.id)?;
        let stamp = draft.row_stamp_when_read(&RowKey::Account(before.id.clone()));
        activity.idle = stamp.map(|stamp| AutomaticChangeMarker {
            since: last_caller_change_time(before, stamp, &activity),
            revision: before.revision + 1,
        });
        draft.put(RowKey::Activity(before.id.clone()), Row::Activity(activity));
    }
    Ok(())
}
