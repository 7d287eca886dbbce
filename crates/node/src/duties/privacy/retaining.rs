//! Applies the realms' rules for retention: once a day, and after the realm has changed.
//!
//! The accounts of a step count against the daily limits before they are changed. So no failure
//! lets the rules exceed them. Once all limits are reached, the visit stops before the next account
//! that is due, and the next day goes on there.

use std::future::ready;
use std::sync::Arc;

use holdfast_accounts::{self as accounts, Expired, HISTORY_LEVEL, Operation, Versioned};
use holdfast_markers::reached;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::retaining::{self, Retaining};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountId, Millis, Realm, Retention};

use super::Privacy;
use crate::base::budget::Priority;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::duties::{PROPOSAL_TIMEOUT, tidying};
use crate::metric_definitions::RETENTION_CHANGES_TOTAL;
use crate::write::{self, proposal};

const DAY_MS: u64 = 86_400_000;
/// The most accounts that a step examines, and the most that it changes.
const EXAMINED_MAX: usize = 4_096;
const CHANGED_MAX: usize = 32;

/// What rules would do to some accounts.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) expired: Vec<(AccountId, Expired)>,
    pub(crate) examined: usize,
    /// The last account examined. `None`: there are no more.
    pub(crate) last: Option<AccountId>,
}

/// Examines the accounts after this one, until `found_max` of them have something that has expired.
pub(crate) fn find(
    rows: &RowView,
    rules: &Retention,
    log_clock: Millis,
    after: Option<&AccountId>,
    found_max: usize,
) -> Result<Found, EngineError> {
    let mut found = Found::default();
    for account in schema::account::accounts_after(rows.stored(), rows.realm(), after) {
        let account = account?;
        let expired = accounts::expired(rows, rules, &account, log_clock)?;
        found
            .expired
            .extend(expired.map(|expired| (account.value.id.clone(), expired)));
        found.examined += 1;
        if found.examined >= EXAMINED_MAX || found.expired.len() >= found_max {
            found.last = Some(account.value.id);
            break;
        }
    }
    Ok(found)
}

/// Applies what is due in all realms.
pub(crate) async fn lead(privacy: &Privacy) -> Result<(), Failure> {
    if privacy.shard.group.state().stamp.millis().0 < privacy.stages()?.paused_until_ms {
        return Ok(());
    }
    let realms: Vec<_> = privacy.shard.look(|view| schema::realm::all(view).collect())?;
    for realm in realms.into_iter().map(Arc::new) {
        while realm.value.deletion.is_none()
            && realm.value.config.retention.has_rules()
            && step(privacy, &realm).await?
        {}
    }
    Ok(())
}

/// Returns whether there may be more to do.
async fn step(privacy: &Privacy, realm: &Arc<Versioned<Realm>>) -> Result<bool, Failure> {
    let (shard, number) = (&privacy.shard, realm.value.number);
    let (term, log_clock) = (proposal::leading(shard)?, shard.group.state().stamp.millis());
    let mut row = shard.look(|view| retaining::read(view, number))?;
    let (mut progress, day) = (row.value.clone(), log_clock.0 / DAY_MS);
    let rules = &realm.value.config.retention;
    // Release 0.3.0 does not know of backlogs.
    let has_backlog = shard.group.state().feature_level >= HISTORY_LEVEL;
    if (progress.day, progress.revision) == (day, realm.value.revision) {
        let is_stopped = is_spent(rules, &progress) && (progress.is_behind || !has_backlog);
        if is_stopped || progress.last_account.is_empty() {
            return Ok(false);
        }
    } else {
        if progress.day != day {
            (progress.changed, progress.attribute_removals) = (0, 0);
        }
        if progress.revision != realm.value.revision {
            progress.last_account.clear();
        }
        (progress.day, progress.revision, progress.is_behind) = (day, realm.value.revision, false);
    }
    let scanned = realm.clone();
    let chosen = privacy.scan(Priority::Lowest, move |view| {
        let chosen = choose(&RowView::new(view.clone(), scanned), log_clock, &mut progress)?;
        progress.is_behind &= has_backlog;
        Ok((chosen, progress))
    });
    let (chosen, progress) = chosen.await?;
    row.value = progress;
    let mut mutation = row.mutation();
    mutation.guards.push(schema::realm::guard(realm));
    if !privacy.writer.mutate(mutation, term).await? {
        return Ok(false);
    }
    let request = |(account, change)| tidying::request(number, &account, Operation::Privacy(change), "");
    let requests: Vec<_> = chosen.into_iter().map(request).collect();
    if !requests.is_empty() {
        reached!("retention.applied");
        let answers = write::run_all(
            &privacy.writer,
            requests,
            Deadline::after(PROPOSAL_TIMEOUT),
            None,
            ready(()),
        )
        .await?;
        metrics::counter!(RETENTION_CHANGES_TOTAL).increment(answers.iter().flatten().count() as u64);
    }
    Ok(true)
}

/// Whether the limits allow no more changes on this day.
fn is_spent(rules: &Retention, progress: &Retaining) -> bool {
    let has_room = progress.changed < rules.accounts_per_day_max;
    let may_remove = match rules.attribute_removals_per_day_max {
        0 => has_room,
        limit => progress.attribute_removals < limit,
    };
    let may_delete = has_room && rules.inactive_ms.is_some();
    !may_delete && (!may_remove || rules.attributes_ms.is_empty())
}

/// Counts a change, if its limit allows it.
fn count(rules: &Retention, progress: &mut Retaining, change: &accounts::Privacy) -> bool {
    let (used, limit) = match (change, rules.attribute_removals_per_day_max) {
        (accounts::Privacy::ExpireAttributes, limit @ 1..) => (&mut progress.attribute_removals, limit),
        _ => (&mut progress.changed, rules.accounts_per_day_max),
    };
    let has_room = *used < limit;
    *used += u64::from(has_room);
    progress.is_behind |= !has_room;
    has_room
}

/// Chooses and counts the changes of the next step.
fn choose(
    rows: &RowView,
    log_clock: Millis,
    progress: &mut Retaining,
) -> Result<Vec<(AccountId, accounts::Privacy)>, EngineError> {
    let (rules, mut chosen) = (&rows.realm().config.retention, Vec::new());
    let after = AccountId::new(progress.last_account.clone()).ok();
    let all = schema::account::accounts_after(rows.stored(), rows.realm(), after.as_ref());
    for (examined, account) in (1..).zip(all) {
        let account = account?;
        if let Some(expired) = accounts::expired(rows, rules, &account, log_clock)? {
            if is_spent(rules, progress) {
                progress.is_behind = true;
                return Ok(chosen);
            }
            // An account whose deletion has to wait still loses its attributes in time.
            let has_attributes = !accounts::expired_attributes(rules, &account.value, log_clock).is_empty();
            let due = [
                matches!(expired, Expired::Account(_)).then_some(accounts::Privacy::Retain),
                has_attributes.then_some(accounts::Privacy::ExpireAttributes),
            ];
            let change = due
                .into_iter()
                .flatten()
                .find(|change| count(rules, progress, change));
            chosen.extend(change.map(|change| (account.value.id.clone(), change)));
        }
        account.value.id.as_str().clone_into(&mut progress.last_account);
        if examined >= EXAMINED_MAX || chosen.len() >= CHANGED_MAX {
            return Ok(chosen);
        }
    }
    progress.last_account.clear();
    Ok(chosen)
}
