//! Finds the lines of a plan. The ledgers say what was erased, and the archived log says by whom.
//! Both pass through the history's temporary store, so memory use does not grow with them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_backup::{AvailableState, BackupError};
use holdfast_storage::engine::{Direction, EngineError, Row};
use holdfast_storage::schema::account;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{Erasure, Family, Millis};

use crate::account_history::{AccountHistory, Action, Step};
use crate::later_changes::LaterChanges;
use crate::options::RestoreHost;
use crate::preflight::Preflight;
use crate::report::Changes;
use crate::sparing::{LedgerEvent, PlanLine, erasure_plan_lines, lifecycle_event, resource_name};
use crate::support::damaged_row_error;

/// The key of an account has this many bytes before its id.
const ACCOUNT_KEY_PREFIX_BYTES: usize = 8;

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
        let view = history.view();
        for family in [Family::Due, Family::Change] {
            for row in view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                plan_lines_for_row(history, family, &row?, now)?
                    .into_iter()
                    .try_for_each(&mut take)?;
            }
        }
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
    let key = account::key(&realm.value, account);
    let before = history.view().get(Family::Due, &key)?;
    let mut all: Vec<LedgerEvent> = before.map_or(Ok(Vec::new()), |json| {
        serde_json::from_slice(&json).map_err(damaged_row_error)
    })?;
    // Show a withdrawal of consent only once, although it has a ledger entry for each key and one
    // for its purpose.
    if what == "withdrawn" && all.contains(&events) {
        return Ok(());
    }
    all.push(events);
    history.put(
        Family::Due,
        key,
        serde_json::to_vec(&all).map_err(damaged_row_error)?.into(),
    )
}

/// The plan lines for one row of the account history. There are none if the restore would ignore
/// the change.
fn plan_lines_for_row(
    history: &AccountHistory,
    family: Family,
    (key, value): &Row,
    now: Millis,
) -> Result<Vec<PlanLine>, EngineError> {
    let id_len = key
        .iter()
        .skip(ACCOUNT_KEY_PREFIX_BYTES)
        .take_while(|byte| **byte != b'/')
        .count();
    let owner = &key[..ACCOUNT_KEY_PREFIX_BYTES + id_len];
    let account = account::decode_key(owner)?;
    let Some(realm) = history.realms.get(&account.realm) else {
        return Ok(Vec::new());
    };
    if history.is_absent_from_restored_state(owner)? {
        return Ok(Vec::new());
    }
    let name = resource_name(&realm.value, Some(&account.id));
    if family == Family::Due {
        let events = serde_json::from_slice(value).map_err(damaged_row_error)?;
        let lines = erasure_plan_lines(&name, events, &history.steps(&realm.value, &account.id)?);
        return Ok(lines.into_iter().map(|(line, _)| line).collect());
    }
    let step = Step::decode(value)?;
    let has_ended = matches!(&step.action, Action::Restrict { after: Some(one), lifts: false, .. } if !one.is_in_force(now));
    Ok(Vec::from_iter(
        PlanLine::from_step(name, &step).filter(|_| !has_ended),
    ))
}
