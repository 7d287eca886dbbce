//! Applies the realms' retention rules: once a day, and after a realm's rules have changed.
//!
//! Each step counts its accounts against the rules' daily limits before it changes them. So even a
//! crash cannot make the scan exceed the limits. Once all limits are reached, the scan stops before
//! the next account that is due, and resumes there the next day.
//!
//! The stored position moves past accounts only after they are changed, so a new leader skips none.

use std::sync::Arc;

use holdfast_accounts::{self as accounts, ExpiredByRetention, Operation, Versioned};
use holdfast_machine::Mutation;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::RETENTION_CHANGES_TOTAL;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::retaining::{self, Retaining};
use holdfast_storage::schema::{self, Record, RowView};
use holdfast_types::{AccountId, Millis, Realm, RealmNumber, Retention};

use crate::runner::{ScanStep, StepInput, Task};
use crate::{all_realms, fraction_of_accounts_before, item_cleanup};

const DAY_MS: u64 = 86_400_000;
/// The most accounts that a step examines, and the most that it changes.
const STEP_ACCOUNTS_MAX: usize = 4_096;
const STEP_CHANGES_MAX: usize = 32;
/// The retention scan stores its position after this many steps that changed no account.
const UNSAVED_SCAN_STEPS_MAX: u32 = 100;

/// The effects that retention rules would have on a range of accounts.
#[derive(Default)]
pub struct RetentionEffects {
    /// The accounts that have expired, or that have expired attributes.
    pub expired: Vec<(AccountId, ExpiredByRetention)>,
    /// How many accounts were examined.
    pub examined: usize,
    /// The last account examined. `None`: there are no more.
    pub last: Option<AccountId>,
}

/// Scans the accounts after `after`, until it has found `found_max` accounts that have expired or
/// have expired attributes.
pub fn find_expired_accounts(
    rows: &RowView,
    rules: &Retention,
    safe_time: Millis,
    after: Option<&AccountId>,
    found_max: usize,
) -> Result<RetentionEffects, EngineError> {
    let mut found = RetentionEffects::default();
    for account in schema::account::accounts_after(rows.stored(), rows.realm(), after) {
        let account = account?;
        let expired = accounts::expired(rows, rules, &account, safe_time)?;
        found
            .expired
            .extend(expired.map(|expired| (account.value.id.clone(), expired)));
        found.examined += 1;
        if found.examined >= STEP_ACCOUNTS_MAX || found.expired.len() >= found_max {
            found.last = Some(account.value.id);
            break;
        }
    }
    Ok(found)
}

/// Applies the retention rules of all realms.
pub(crate) async fn apply_rules(task: &Task) -> Result<(), Failure> {
    for realm in all_realms(&task.shard)?
        .into_iter()
        .filter(|realm| has_retention_rules(&realm.value))
    {
        let number = realm.value.number;
        let scanned = task
            .scan(None, move |input, unstored| next_step(input, number, unstored))
            .await;
        task.record_error(scanned.map(drop));
    }
    Ok(())
}

fn has_retention_rules(realm: &Realm) -> bool {
    realm.deletion.is_none() && realm.config.mirrored().is_none() && realm.config.retention.has_rules()
}

/// The progress of a retention scan that is not stored yet.
#[derive(Clone)]
enum UnsavedScanProgress {
    /// The scan's progress, and the number of steps that have changed no account since it was last
    /// stored.
    Read(Retaining, u32),
    /// The progress of a step that has changed accounts.
    Changed(Retaining),
}

fn next_step(
    input: &StepInput,
    number: RealmNumber,
    unstored: &mut Option<UnsavedScanProgress>,
) -> Result<Option<ScanStep>, EngineError> {
    let (view, safe_time) = (&*input.view, input.safe_time);
    let is_paused = safe_time.0 < schema::ledger::stages(view)?.value.paused_until_ms;
    let realm = schema::realm::read(view, number)?;
    let Some(realm) = realm
        .filter(|realm| has_retention_rules(&realm.value) && !is_paused)
        .map(Arc::new)
    else {
        return Ok(None);
    };
    let mut row = retaining::read(view, number)?;
    let (mut progress, steps) = match unstored.take() {
        None => (row.value.clone(), 0),
        Some(UnsavedScanProgress::Read(progress, steps)) => (progress, steps),
        Some(UnsavedScanProgress::Changed(progress)) => {
            row.value = progress;
            return Ok(Some(ScanStep::write(scan_progress_mutation(&row, &realm))));
        }
    };
    let (rules, day) = (&realm.value.config.retention, safe_time.0 / DAY_MS);
    if (progress.day, progress.revision) == (day, realm.value.revision) {
        let is_stopped = is_at_daily_limit(rules, &progress) && progress.is_behind;
        if is_stopped || progress.last_account.is_empty() {
            return Ok(None);
        }
    } else {
        begin_scan(&mut progress, day, realm.value.revision);
    }
    let before = progress.last_account.clone();
    let chosen = choose_retention_changes(
        &RowView::new(input.view.clone(), realm.clone()),
        safe_time,
        &mut progress,
    )?;
    let last = AccountId::new(&progress.last_account).ok();
    let ratio = last
        .as_ref()
        .map_or(1.0, |last| fraction_of_accounts_before(&realm.value, last));
    // Copy the position into the stored row, so that the comparison below ignores it. The write is
    // skipped only if nothing else differs.
    row.value.last_account.clone_from(&progress.last_account);
    if last.is_some() && chosen.is_empty() && row.value == progress && steps < UNSAVED_SCAN_STEPS_MAX {
        *unstored = Some(UnsavedScanProgress::Read(progress, steps + 1));
        return Ok(Some(ScanStep::default().with_progress(ratio)));
    }
    if !chosen.is_empty() {
        *unstored = Some(UnsavedScanProgress::Changed(progress.clone()));
        rewind_scan(&mut progress, before);
    }
    row.value = progress;
    let request = |(account, change)| {
        reached!("retention.applied");
        item_cleanup::internal_request(number, &account, Operation::Privacy(change), "")
    };
    Ok(Some(ScanStep {
        mutation: scan_progress_mutation(&row, &realm),
        requests: chosen.into_iter().map(request).collect(),
        counter: Some(RETENTION_CHANGES_TOTAL),
        ratio: Some(ratio),
    }))
}

/// Starts the retention scan of a new day, or restarts it because the realm's rules have changed.
fn begin_scan(progress: &mut Retaining, day: u64, revision: u64) {
    if progress.day != day {
        (progress.changed, progress.attribute_removals) = (0, 0);
    }
    if progress.revision != revision {
        progress.last_account.clear();
    }
    (progress.day, progress.revision, progress.is_behind) = (day, revision, false);
}

/// Moves the scan back to an earlier position, and keeps the daily counts.
fn rewind_scan(progress: &mut Retaining, position: String) {
    // To restart from the beginning, the stored revision must be reset too. With the realm's
    // current revision, an empty position means that the scan is complete.
    if position.is_empty() {
        progress.revision = 0;
    }
    progress.last_account = position;
}

fn scan_progress_mutation(row: &Record<Retaining>, realm: &Versioned<Realm>) -> Mutation {
    let mut mutation = row.mutation();
    mutation.guards.push(schema::realm::guard(realm));
    mutation
}

/// Whether the daily limits of the retention rules allow no more changes today.
fn is_at_daily_limit(rules: &Retention, progress: &Retaining) -> bool {
    let has_room = progress.changed < rules.accounts_per_day_max;
    let may_remove = match rules.attribute_removals_per_day_max {
        0 => has_room,
        limit => progress.attribute_removals < limit,
    };
    let may_delete = has_room && rules.inactive_ms.is_some();
    !may_delete && (!may_remove || rules.attributes_ms.is_empty())
}

/// Counts an account change against its daily limit, unless the limit is reached.
fn try_count_against_daily_limit(
    rules: &Retention,
    progress: &mut Retaining,
    change: &accounts::Privacy,
) -> bool {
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
fn choose_retention_changes(
    rows: &RowView,
    safe_time: Millis,
    progress: &mut Retaining,
) -> Result<Vec<(AccountId, accounts::Privacy)>, EngineError> {
    let (rules, mut chosen) = (&rows.realm().config.retention, Vec::new());
    let after = AccountId::new(&progress.last_account).ok();
    let all = schema::account::accounts_after(rows.stored(), rows.realm(), after.as_ref());
    for (examined, account) in (1..).zip(all) {
        let account = account?;
        if let Some(expired) = accounts::expired(rows, rules, &account, safe_time)? {
            if is_at_daily_limit(rules, progress) {
                progress.is_behind = true;
                return Ok(chosen);
            }
            // If the daily limit delays an account's deletion, its expired attributes are still
            // removed.
            let has_attributes = !accounts::expired_attributes(rules, &account.value, safe_time).is_empty();
            let due = [
                matches!(expired, ExpiredByRetention::Account(_)).then_some(accounts::Privacy::Retain),
                has_attributes.then_some(accounts::Privacy::ExpireAttributes),
            ];
            let change = due
                .into_iter()
                .flatten()
                .find(|change| try_count_against_daily_limit(rules, progress, change));
            chosen.extend(change.map(|change| (account.value.id.clone(), change)));
        }
        account.value.id.as_str().clone_into(&mut progress.last_account);
        if examined >= STEP_ACCOUNTS_MAX || chosen.len() >= STEP_CHANGES_MAX {
            return Ok(chosen);
        }
    }
    progress.last_account.clear();
    Ok(chosen)
}
