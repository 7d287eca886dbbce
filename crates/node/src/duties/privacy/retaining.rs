//! Applies the realms' rules for retention: once a day, and after the realm has changed.
//!
//! The accounts of a step count against the daily limit before they are changed. So no failure lets
//! the rules exceed it. If the limit is reached, the next day goes on where this one has stopped.

use std::future::ready;
use std::sync::Arc;

use holdfast_accounts::{self as accounts, Expired, Operation, Versioned};
use holdfast_markers::reached;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::{self, RowView, retaining};
use holdfast_types::{AccountId, Millis, Realm, Retention};

use super::Privacy;
use crate::base::deadline::Deadline;
use crate::base::failure::Failure;
use crate::duties::{PROPOSAL_TIMEOUT, tidying};
use crate::metric_definitions::RETENTION_CHANGES_TOTAL;
use crate::streams::bulk_reads::Priority;
use crate::write::{self, proposal};

const DAY_MS: u64 = 86_400_000;
/// The most accounts that a step examines, and the most that it changes.
const EXAMINED_MAX: usize = 4_096;
const CHANGED_MAX: u64 = 32;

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
    let (progress, day) = (&mut row.value, log_clock.0 / DAY_MS);
    if progress.revision != realm.value.revision {
        progress.last_account.clear();
    } else if progress.day == day && progress.last_account.is_empty() {
        return Ok(false);
    }
    let changed = if progress.day == day { progress.changed } else { 0 };
    let room = realm
        .value
        .config
        .retention
        .accounts_per_day_max
        .saturating_sub(changed)
        .min(CHANGED_MAX);
    if room == 0 {
        return Ok(false);
    }
    let (after, rules) = (AccountId::new(progress.last_account.clone()).ok(), realm.clone());
    let found = privacy.scan(Priority::Lowest, move |view| {
        let rows = RowView::new(view.clone(), rules.clone());
        find(
            &rows,
            &rules.value.config.retention,
            log_clock,
            after.as_ref(),
            room as usize,
        )
    });
    let found = found.await?;
    *progress = retaining::Retaining {
        day,
        changed: changed + found.expired.len() as u64,
        revision: realm.value.revision,
        last_account: found.last.map(|last| last.to_string()).unwrap_or_default(),
    };
    let mut mutation = row.mutation();
    mutation.guards.push(schema::realm::guard(realm));
    if !privacy.writer.mutate(mutation, term).await? {
        return Ok(false);
    }
    let retain = |(account, _): &(AccountId, Expired)| {
        tidying::request(number, account, Operation::Privacy(accounts::Privacy::Retain), "")
    };
    let requests: Vec<_> = found.expired.iter().map(retain).collect();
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
