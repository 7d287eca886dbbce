//! Makes the plan's lines about erasures, and removes the ledger entries of spared lines.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_backup::LaterErasures;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{RowView, realm};
use holdfast_types::{AccountId, Erasure};

use super::{ExemptedChanges, PlanLine, UNDELETED_EVENT_NAME, resource_name};
use crate::account_history::{AccountHistory, Action, LedgerEvent, Step};
use crate::erasures::{ErasureStatesBeforeSparing, Exemption, losses};

const DELETED_EVENT_NAME: &str = "deleted";
const PURGED_EVENT_NAME: &str = "purged";

/// Returns the account that a ledger entry deletes, purges or keeps (`None`: the realm), and the
/// word that the restore plan uses for that change.
pub(crate) fn lifecycle_event(erasure: &Erasure) -> Option<(Option<&AccountId>, &'static str)> {
    match erasure {
        Erasure::Deleted { account, .. } => Some((account.as_ref(), DELETED_EVENT_NAME)),
        Erasure::Undeleted(account) => Some((account.as_ref(), UNDELETED_EVENT_NAME)),
        Erasure::Spared(account) => Some((account.as_ref(), "kept")),
        Erasure::Purged { account, .. } => Some((Some(account), PURGED_EVENT_NAME)),
        Erasure::RealmPurged => Some((None, PURGED_EVENT_NAME)),
        _ => None,
    }
}

/// Builds the plan lines for the ledger entries about one account or realm, oldest first. Each line
/// comes with the positions of its entries in `events`.
pub(crate) fn erasure_plan_lines(
    name: &str,
    events: Vec<LedgerEvent>,
    steps: &[Step],
) -> Vec<(PlanLine, Vec<usize>)> {
    let mut events = Vec::from_iter(events.into_iter().enumerate());
    events.sort_by_key(|(_, (_, time))| *time);
    let mut lines: Vec<(PlanLine, Vec<usize>)> = Vec::new();
    for (at, (what, time)) in events {
        let is_it = |step: &&Step| match step.action {
            Action::Erase => [DELETED_EVENT_NAME, PURGED_EVENT_NAME].contains(&what.as_str()),
            Action::Undelete => what == UNDELETED_EVENT_NAME,
            _ => false,
        };
        let own = steps
            .iter()
            .filter(is_it)
            .filter(|step| step.time() == Some(time));
        let authors = Vec::from_iter(own.flat_map(|step| step.authors.clone()));
        let last = lines
            .iter_mut()
            .rfind(|(line, _)| line.key().is_some() || line.what == "kept");
        match last {
            // A purge at the end of a grace period shares the line of its deletion, which the
            // operator may have marked already.
            Some((last, positions))
                if what == PURGED_EVENT_NAME
                    && last.what == DELETED_EVENT_NAME
                    && (authors.is_empty() || last.time == time) =>
            {
                last.what = what;
                positions.push(at);
            }
            _ => {
                let name = name.to_owned();
                lines.push((
                    PlanLine {
                        name,
                        what,
                        time,
                        authors,
                    },
                    vec![at],
                ));
            }
        }
    }
    lines
}

impl ExemptedChanges {
    /// Removes from `later` the ledger entries that only excluded (spared) changes have caused.
    /// Returns the names of the accounts and realms that must also be spared as a whole, and the
    /// exemptions that the removal has already caused.
    pub(crate) fn remove_spared_entries(
        &self,
        view: &Arc<dyn View>,
        history: Option<&AccountHistory>,
        later: &mut LaterErasures,
    ) -> Result<(Vec<String>, Vec<Exemption>), EngineError> {
        if self.is_empty() {
            return Ok(Default::default());
        }
        let unspared = ErasureStatesBeforeSparing::read(view, later)?;
        let (mut dropped, mut kept) = (BTreeSet::new(), Vec::new());
        for realm in realm::all(&**view) {
            let rows = RowView::new(view.clone(), Arc::new(realm?));
            let steps = |id: Option<&AccountId>| match history.zip(id) {
                Some((history, id)) => self.steps(history, rows.realm(), id),
                None => Ok(Vec::new()),
            };
            let mut subjects: BTreeMap<_, (Vec<usize>, Vec<LedgerEvent>)> = BTreeMap::new();
            for (at, entry) in later.entries.iter().enumerate() {
                if let Some((id, what)) =
                    lifecycle_event(&entry.erasure).filter(|_| entry.is_of(rows.realm()))
                {
                    let (positions, events) = subjects.entry(id).or_default();
                    positions.push(at);
                    events.push((what.to_owned(), entry.stamp.millis()));
                }
            }
            for (id, (positions, events)) in subjects {
                let name = resource_name(rows.realm(), id);
                let lines = erasure_plan_lines(&name, events, &steps(id)?);
                match self.spared_entry_positions(&rows, id, &lines)? {
                    Some(spared) => dropped.extend(spared.into_iter().map(|at| positions[at])),
                    None => kept.push(name),
                }
            }
            dropped.extend(drop_spared_merges(&rows, later, |id| steps(Some(id)))?);
        }
        let mut positions = 0..;
        later
            .entries
            .retain(|_| positions.next().is_some_and(|at| !dropped.contains(&at)));
        if !kept.is_empty() {
            let losses = losses(view, later)?;
            kept.retain(|name| losses.contains_key(name));
        }
        Ok((kept, unspared.exemptions(later)?))
    }

    /// The positions of the ledger entries to drop, so that the last plan line that the operator
    /// has not excluded takes effect. `None`: only excluded lines erase the account or realm, so it
    /// is spared as a whole.
    fn spared_entry_positions(
        &self,
        rows: &RowView,
        id: Option<&AccountId>,
        lines: &[(PlanLine, Vec<usize>)],
    ) -> Result<Option<Vec<usize>>, EngineError> {
        let count = lines
            .iter()
            .rev()
            .take_while(|(line, _)| self.spares_line(line))
            .count();
        let (before, spared) = lines.split_at(lines.len() - count);
        let is_deleted = match (before.last(), spared) {
            (_, []) => true,
            // An earlier purge that is not spared counts too, because the ID may have been given to
            // another person since.
            (Some((last, _)), _) => {
                last.what == DELETED_EVENT_NAME
                    || before.iter().any(|(line, _)| line.what == PURGED_EVENT_NAME)
            }
            // This purge was automatic and has no author. By excluding it, the operator means the
            // deletion that led to it.
            (None, [(only, _)]) if only.what == PURGED_EVENT_NAME && only.authors.is_empty() => false,
            (None, _) => match id {
                Some(id) => rows
                    .account_header(id)?
                    .is_some_and(|row| row.value.deletion.is_some()),
                None => rows.realm().deletion.is_some(),
            },
        };
        Ok(is_deleted.then(|| {
            spared
                .iter()
                .flat_map(|(_, positions)| positions.clone())
                .collect()
        }))
    }
}

/// For each merge that the operator has excluded, removes the merged account from its survivor's
/// purge. Returns the positions of the ledger entries of those merges.
fn drop_spared_merges(
    rows: &RowView,
    later: &mut LaterErasures,
    steps: impl Fn(&AccountId) -> Result<Vec<Step>, EngineError>,
) -> Result<Vec<usize>, EngineError> {
    let (mut positions, mut separate) = (Vec::new(), BTreeSet::new());
    for (at, entry) in later.entries.iter_mut().enumerate() {
        if !entry.is_of(rows.realm()) {
            continue;
        }
        let time = Some(entry.stamp.millis());
        match &mut entry.erasure {
            Erasure::Merged { account, .. } => {
                let is_it = |step: &Step| matches!(step.action, Action::Merge(_)) && step.time() == time;
                if steps(account)?.iter().any(|step| is_it(step) && step.is_spared) {
                    positions.push(at);
                    separate.insert(account.clone());
                } else {
                    separate.remove(account);
                }
            }
            Erasure::Purged { merged, .. } => merged.retain(|one| !separate.contains(one)),
            _ => {}
        }
    }
    Ok(positions)
}
