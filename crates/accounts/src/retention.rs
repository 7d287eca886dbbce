//! What a realm's rules for retention do to an account. A dry run and the change itself decide
//! with the same function.

use holdfast_types::{Account, AccountState, Millis, Retention};

use crate::{Versioned, View, kind};

/// What is due for an account.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Expired {
    /// The account, which was last active at this time.
    Account(Millis),
    /// These attributes.
    Attributes(Vec<String>),
}

/// What the rules would do to this account at this time of the log clock.
///
/// # Errors
/// If a row cannot be read.
pub fn expired<V: View>(
    view: &V,
    rules: &Retention,
    account: &Versioned<Account>,
    log_clock: Millis,
) -> Result<Option<Expired>, V::Error> {
    let id = &account.value.id;
    decide(rules, account, log_clock, || {
        let login = view
            .get::<kind::Activity>(id)?
            .and_then(|row| row.value.last_success);
        let items = view.get::<kind::Inventory>(id)?.map(|row| row.stamp.millis());
        Ok(login.map(|login| login.time).max(items))
    })
}

/// `last_use` returns the time of the last login or change of items. The stamp of the account's row
/// counts, not its update time, because an import may set that to the past.
pub(crate) fn decide<E>(
    rules: &Retention,
    Versioned {
        value: account,
        stamp,
    }: &Versioned<Account>,
    log_clock: Millis,
    last_use: impl FnOnce() -> Result<Option<Millis>, E>,
) -> Result<Option<Expired>, E> {
    let state = account.state();
    if !account.legal_holds.is_empty() || !matches!(state, AccountState::Active | AccountState::Suspended) {
        return Ok(None);
    }
    let is_over = |since: Millis, ms: u64| since.plus(ms) <= log_clock;
    // The deletion of a suspended account would end its ban.
    if let Some(ms) = rules
        .inactive_ms
        .filter(|ms| state == AccountState::Active && is_over(stamp.millis(), *ms))
    {
        let active = last_use()?.unwrap_or_default().max(stamp.millis());
        if is_over(active, ms) {
            return Ok(Some(Expired::Account(active)));
        }
    }
    let names = account.attributes.iter().filter(|(name, attribute)| {
        let kept_ms = rules.attributes_ms.get(*name);
        kept_ms.is_some_and(|ms| is_over(attribute.update_time, *ms))
    });
    let names: Vec<String> = names.map(|(name, _)| name.clone()).collect();
    Ok((!names.is_empty()).then_some(Expired::Attributes(names)))
}
