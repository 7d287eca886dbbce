//! Finds the lines of a plan. The ledgers say what was erased, and the archived log says by whom.
//! Both go through the trail's store, so the memory does not grow with them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_backup::{BackupError, Known};
use holdfast_storage::engine::{Direction, EngineError, Row};
use holdfast_storage::schema::account;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{Erasure, Family, Millis};

use super::erasures::{Noted, life_word, lines_of};
use super::{Line, name_of};
use crate::restoring::changes::Reading;
use crate::restoring::trail::{Did, Step, Trail, damaged};
use crate::restoring::{Asked, Changes, Surroundings};

/// The key of an account has this many bytes before its id.
const KEY_HEAD: usize = 8;

impl Asked<'_> {
    /// Gives `take` each line, except those of restrictions that have ended by `now`. Returns what
    /// the lines cannot know.
    pub(super) async fn each_line(
        &self,
        around: &mut dyn Surroundings,
        now: Millis,
        mut take: impl FnMut(Line) -> Result<(), BackupError>,
    ) -> Result<Changes, BackupError> {
        let then = Box::pin(self.outline_of_moment()).await?;
        let later = self.ledgers(Known::Meta, &then.meta).await?;
        let mut reading = Reading::after(self, (Arc::new(then.meta), then.state, then.position));
        if then.log_end.is_some() {
            reading = reading.roughly();
        }
        Box::pin(reading.go_on(around)).await?;
        let mut limits = reading.limits().await?;
        limits.unknown.extend(
            later
                .gaps
                .iter()
                .filter(|gap| !self.kin.gaps.contains(gap))
                .cloned(),
        );
        let (trail, mut of_realms) = (&*reading.open(around).await?, BTreeMap::new());
        let mut sources = later.sources;
        sources.sort_by_key(|(_, file, _)| file.time);
        for (ledger, file, after) in sources {
            for entry in ledger
                .read(&file, &self.kin.keys)
                .await?
                .iter()
                .filter(|entry| entry.number > after)
            {
                note(trail, entry, &mut of_realms)?;
            }
        }
        for (name, noted) in of_realms {
            let mut lines = lines_of(&name, noted, &[]).into_iter();
            lines.try_for_each(|(line, _)| take(line))?;
        }
        let view = trail.view();
        for family in [Family::Due, Family::Change] {
            for row in view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                lines(trail, family, &row?, now)?
                    .into_iter()
                    .try_for_each(&mut take)?;
            }
        }
        Ok(limits)
    }
}

/// Stores what an entry of a ledger makes of an account or a realm.
fn note(
    trail: &Trail,
    entry: &Entry,
    of_realms: &mut BTreeMap<String, Vec<Noted>>,
) -> Result<(), EngineError> {
    let Some(realm) = trail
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
        other => match life_word(other) {
            Some(found) => found,
            None => return Ok(()),
        },
    };
    let noted = (what.to_owned(), entry.stamp.millis());
    let Some(account) = account else {
        of_realms
            .entry(name_of(&realm.value, None))
            .or_default()
            .push(noted);
        return Ok(());
    };
    let key = account::key(&realm.value, account);
    let before = trail.view().get(Family::Due, &key)?;
    let mut all: Vec<Noted> = before.map_or(Ok(Vec::new()), |json| {
        serde_json::from_slice(&json).map_err(damaged)
    })?;
    // One withdrawal has an entry for each key, and one for its purpose.
    if what == "withdrawn" && all.contains(&noted) {
        return Ok(());
    }
    all.push(noted);
    trail.put(
        Family::Due,
        key,
        serde_json::to_vec(&all).map_err(damaged)?.into(),
    )
}

/// The lines for a row of the trail, if a restore may do anything about it.
fn lines(trail: &Trail, family: Family, (key, value): &Row, now: Millis) -> Result<Vec<Line>, EngineError> {
    let id_len = key
        .iter()
        .skip(KEY_HEAD)
        .take_while(|byte| **byte != b'/')
        .count();
    let owner = &key[..KEY_HEAD + id_len];
    let account = account::decode_key(owner)?;
    let Some(realm) = trail.realms.get(&account.realm) else {
        return Ok(Vec::new());
    };
    if trail.is_new(owner)? {
        return Ok(Vec::new());
    }
    let name = name_of(&realm.value, Some(&account.id));
    if family == Family::Due {
        let noted = serde_json::from_slice(value).map_err(damaged)?;
        let lines = lines_of(&name, noted, &trail.steps(&realm.value, &account.id)?);
        return Ok(lines.into_iter().map(|(line, _)| line).collect());
    }
    let step = Step::decode(value)?;
    let has_ended =
        matches!(&step.did, Did::Restrict { after: Some(one), lifts: false, .. } if !one.stands_at(now));
    Ok(Vec::from_iter(Line::of(name, &step).filter(|_| !has_ended)))
}
