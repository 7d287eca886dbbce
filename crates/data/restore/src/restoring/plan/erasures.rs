//! The lines about deletions, and what sparing makes of the entries of the ledgers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::View as _;
use holdfast_backup::Later;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{RowView, realm};
use holdfast_types::{AccountId, Erasure, Millis};

use super::{Line, Sparing, UNDELETED, name_of};
use crate::erasing::{Outlook, Rescue};
use crate::losses;
use crate::restoring::trail::{Did, Step, Trail};

const DELETED: &str = "deleted";
const PURGED: &str = "purged";

/// An entry of a ledger: the word of its line, and its time.
pub(super) type Noted = (String, Millis);

/// Whose life an entry ends or saves, and the word for that.
pub(super) fn life_word(erasure: &Erasure) -> Option<(Option<&AccountId>, &'static str)> {
    match erasure {
        Erasure::Deleted { account, .. } => Some((account.as_ref(), DELETED)),
        Erasure::Undeleted(account) => Some((account.as_ref(), UNDELETED)),
        Erasure::Spared(account) => Some((account.as_ref(), "kept")),
        Erasure::Purged { account, .. } => Some((Some(account), PURGED)),
        Erasure::RealmPurged => Some((None, PURGED)),
        _ => None,
    }
}

/// The lines for the entries about one account or realm, oldest first. Each has the places of its
/// entries in `noted`.
pub(super) fn lines_of(name: &str, noted: Vec<Noted>, steps: &[Step]) -> Vec<(Line, Vec<usize>)> {
    let mut noted = Vec::from_iter(noted.into_iter().enumerate());
    noted.sort_by_key(|(_, (_, time))| *time);
    let mut lines: Vec<(Line, Vec<usize>)> = Vec::new();
    for (at, (what, time)) in noted {
        let is_it = |step: &&Step| match step.did {
            Did::Erase => [DELETED, PURGED].contains(&what.as_str()),
            Did::Undelete => what == UNDELETED,
            _ => false,
        };
        let own = steps
            .iter()
            .filter(is_it)
            .filter(|step| step.time() == Some(time));
        let authors = Vec::from_iter(own.flat_map(|step| step.authors.clone()));
        let last = lines
            .iter_mut()
            .rfind(|(line, _)| line.mark().is_some() || line.what == "kept");
        match last {
            // The end of a grace period belongs to its deletion, whose line may be marked already.
            Some((last, places))
                if what == PURGED && last.what == DELETED && (authors.is_empty() || last.time == time) =>
            {
                last.what = what;
                places.push(at);
            }
            _ => {
                let name = name.to_owned();
                lines.push((
                    Line {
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

impl Sparing {
    /// Takes out of `later` what only spared steps have caused. Returns the names of what the state
    /// in `view` would still lose through them, and the accounts that are already saved.
    pub(in crate::restoring) fn amend(
        &self,
        view: &Arc<dyn View>,
        trail: Option<&Trail>,
        later: &mut Later,
    ) -> Result<(Vec<String>, Vec<Rescue>), EngineError> {
        if self.is_empty() {
            return Ok(Default::default());
        }
        let unspared = Outlook::of(view, later)?;
        let (mut dropped, mut kept) = (BTreeSet::new(), Vec::new());
        for realm in realm::all(&**view) {
            let rows = RowView::new(view.clone(), Arc::new(realm?));
            let steps = |id: Option<&AccountId>| match trail.zip(id) {
                Some((trail, id)) => self.steps(trail, rows.realm(), id),
                None => Ok(Vec::new()),
            };
            let mut subjects: BTreeMap<_, (Vec<usize>, Vec<Noted>)> = BTreeMap::new();
            for (at, entry) in later.entries.iter().enumerate() {
                if let Some((id, what)) = life_word(&entry.erasure).filter(|_| entry.is_of(rows.realm())) {
                    let (places, noted) = subjects.entry(id).or_default();
                    places.push(at);
                    noted.push((what.to_owned(), entry.stamp.millis()));
                }
            }
            for (id, (places, noted)) in subjects {
                let name = name_of(rows.realm(), id);
                let lines = lines_of(&name, noted, &steps(id)?);
                match self.judge(&rows, id, &lines)? {
                    Some(spared) => dropped.extend(spared.into_iter().map(|at| places[at])),
                    None => kept.push(name),
                }
            }
            dropped.extend(unmerge(&rows, later, |id| steps(Some(id)))?);
        }
        let mut places = 0..;
        later
            .entries
            .retain(|_| places.next().is_some_and(|at| !dropped.contains(&at)));
        if !kept.is_empty() {
            let losses = losses(view, later)?;
            kept.retain(|name| losses.contains_key(name));
        }
        Ok((kept, unspared.rescues(later)?))
    }

    /// The entries to leave out, so that the last line that is not spared counts. `None`: only
    /// spared lines have erased it.
    fn judge(
        &self,
        rows: &RowView,
        id: Option<&AccountId>,
        lines: &[(Line, Vec<usize>)],
    ) -> Result<Option<Vec<usize>>, EngineError> {
        let count = lines
            .iter()
            .rev()
            .take_while(|(line, _)| self.covers(line))
            .count();
        let (before, spared) = lines.split_at(lines.len() - count);
        let is_deleted = match (before.last(), spared) {
            (_, []) => true,
            // The id may have been given to another person since.
            (Some((last, _)), _) => {
                last.what == DELETED || before.iter().any(|(line, _)| line.what == PURGED)
            }
            // No one has asked for this purge, so the operator means the deletion behind it.
            (None, [(only, _)]) if only.what == PURGED && only.authors.is_empty() => false,
            (None, _) => match id {
                Some(id) => rows.standing(id)?.is_some_and(|row| row.value.deletion.is_some()),
                None => rows.realm().deletion.is_some(),
            },
        };
        Ok(is_deleted.then(|| spared.iter().flat_map(|(_, places)| places.clone()).collect()))
    }
}

/// Takes the accounts of spared merges out of their survivors' purges. Returns the places of the
/// entries of those merges.
fn unmerge(
    rows: &RowView,
    later: &mut Later,
    steps: impl Fn(&AccountId) -> Result<Vec<Step>, EngineError>,
) -> Result<Vec<usize>, EngineError> {
    let (mut places, mut separate) = (Vec::new(), BTreeSet::new());
    for (at, entry) in later.entries.iter_mut().enumerate() {
        if !entry.is_of(rows.realm()) {
            continue;
        }
        let time = Some(entry.stamp.millis());
        match &mut entry.erasure {
            Erasure::Merged { account, .. } => {
                let is_it = |step: &Step| matches!(step.did, Did::Merge(_)) && step.time() == time;
                if steps(account)?.iter().any(|step| is_it(step) && step.is_spared) {
                    places.push(at);
                    separate.insert(account.clone());
                } else {
                    separate.remove(account);
                }
            }
            Erasure::Purged { merged, .. } => merged.retain(|one| !separate.contains(one)),
            _ => {}
        }
    }
    Ok(places)
}
