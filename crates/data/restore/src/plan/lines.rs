//! Finds the lines of a plan. The ledgers say what was erased, and the archived log says by whom.
//! Both pass through the history's temporary store, so memory use does not grow with them.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_backup::{AvailableState, BackupError};
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{AccountId, Erasure, Millis, Realm};

use crate::account_history::{AccountHistory, AccountRowKey, Action, LedgerEvent};
use crate::later_changes::LaterChanges;
use crate::options::RestoreHost;
use crate::preflight::Preflight;
use crate::report::Changes;
use crate::sparing::{PlanLine, erasure_plan_lines, lifecycle_event, resource_name};

impl Preflight<'_> {
    /// Calls `take` with each line, except those of restrictions that have expired by `now`.
    /// Returns how complete the lines are.
    pub(super) async fn visit_plan_lines(
        &self,
        host: &mut dyn RestoreHost,
        now: Millis,
        mut take: impl FnMut(PlanLine) -> Result<(), BackupError>,
    ) -> Result<Changes, BackupError> {
        let then = Box::pin(self.metadata.replayed_to_target_time(&self.origin, &self.kin)).await?;
        let later = self.read_ledgers(AvailableState::Meta, &then.meta).await?;
        let mut later_changes = LaterChanges::after(self, (Arc::new(then.meta), then.state, then.position));
        if then.log_end.is_some() {
            later_changes = later_changes.with_possibly_unapplied_entries();
        }
        Box::pin(later_changes.read_new_files(host)).await?;
        let mut coverage = later_changes.log_coverage().await?;
        coverage.unknown.extend(
            later
                .gaps
                .iter()
                .filter(|gap| !self.kin.gaps.contains(gap))
                .cloned(),
        );
        let (history, mut of_realms) = (
            &*later_changes.get_or_create_history(host).await?,
            BTreeMap::new(),
        );
        let mut sources = later.sources;
        sources.sort_by_key(|(_, file, _)| file.time);
        for (ledger, file, after) in sources {
            for entry in ledger
                .read(&file, &self.kin.keys)
                .await?
                .iter()
                .filter(|entry| entry.number > after)
            {
                add_ledger_event(history, entry, &mut of_realms)?;
            }
        }
        for (name, events) in of_realms {
            let mut lines = erasure_plan_lines(&name, events, &[]).into_iter();
            lines.try_for_each(|(line, _)| take(line))?;
        }
        visit_lines_of_accounts(history, now, take)?;
        Ok(coverage)
    }
}

/// Adds a ledger entry to the events of its account or realm.
fn add_ledger_event(
    history: &AccountHistory,
    entry: &Entry,
    of_realms: &mut BTreeMap<String, Vec<LedgerEvent>>,
) -> Result<(), EngineError> {
    let Some(realm) = history
        .realms
        .get(&entry.realm)
        .filter(|realm| entry.is_of(&realm.value))
    else {
        return Ok(());
    };
    let (account, what) = match &entry.erasure {
        Erasure::Held { account, .. } | Erasure::Lifted { account, .. } => (Some(account), "holds"),
        Erasure::MergeUndone(account) => (Some(account), "unmerged"),
        Erasure::Withdrawn { accounts, .. } if !accounts.is_empty() => (accounts.first(), "withdrawn"),
        other => match lifecycle_event(other) {
            Some(found) => found,
            None => return Ok(()),
        },
    };
    let events = (what.to_owned(), entry.stamp.millis());
    let Some(account) = account else {
        of_realms
            .entry(resource_name(&realm.value, None))
            .or_default()
            .push(events);
        return Ok(());
    };
    let key = AccountRowKey::of(&realm.value, account);
    history.tables.ledger_events().update(&key, |all| {
        // Show a withdrawal of consent only once, although it has a ledger entry for each key and
        // one for its purpose.
        if what != "withdrawn" || !all.contains(&events) {
            all.push(events);
        }
    })
}

/// Calls `take` with the lines about accounts: first those from the ledgers, then those from the
/// archived log.
fn visit_lines_of_accounts(
    history: &AccountHistory,
    now: Millis,
    mut take: impl FnMut(PlanLine) -> Result<(), BackupError>,
) -> Result<(), BackupError> {
    for row in history.tables.ledger_events().all() {
        let (key, events) = row?;
        if let Some((realm, id)) = account_that_may_be_restored(history, &key)? {
            let (name, steps) = (resource_name(realm, Some(&id)), history.steps(realm, &id)?);
            let mut lines = erasure_plan_lines(&name, events, &steps).into_iter();
            lines.try_for_each(|(line, _)| take(line))?;
        }
    }
    for row in history.tables.steps().all() {
        let (key, step) = row?;
        let has_ended = matches!(&step.action, Action::Restrict { after: Some(one), lifts: false, .. } if !one.is_in_force(now));
        if !has_ended
            && let Some((realm, id)) = account_that_may_be_restored(history, &key)?
            && let Some(line) = PlanLine::from_step(resource_name(realm, Some(&id)), &step)
        {
            take(line)?;
        }
    }
    Ok(())
}

/// The realm and the ID of an account. `None` if the restored state certainly lacks the account, so
/// that the restore would ignore its changes.
fn account_that_may_be_restored<'h>(
    history: &'h AccountHistory,
    key: &AccountRowKey,
) -> Result<Option<(&'h Realm, AccountId)>, EngineError> {
    let (account, is_new) = (
        key.decode()?,
        history.tables.created_later().get(key)? == Some(true),
    );
    let realm = history.realms.get(&account.realm).filter(|_| !is_new);
    Ok(realm.map(|realm| (&realm.value, account.id)))
}
