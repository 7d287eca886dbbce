//! Finds the lines of a plan. The ledgers say what was erased, and the archived log says by whom.
//! Both go through the trail's store, so the memory does not grow with them.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use holdfast_storage::engine::{Direction, EngineError, Row};
use holdfast_storage::schema::account;
use holdfast_storage::schema::ledger::Entry;
use holdfast_types::{AccountId, Erasure, Family, Millis, Realm, Restriction};

use super::{Line, UNDELETED};
use crate::BackupError;
use crate::ledger::Known;
use crate::restoring::changes::Reading;
use crate::restoring::trail::{Author, SharedRealm, Subject, Trail, damaged, lasts_as_long};
use crate::restoring::{Asked, Changes, Surroundings};

/// The key of an account has this many bytes before its id.
const KEY_HEAD: usize = 8;
const KEPT: &str = "kept";

/// What the ledgers have about one topic: the word of its line, and its time.
type Noted = (String, Millis);

pub(super) fn name_of(realm: &Realm, id: &AccountId) -> String {
    format!("realms/{}/accounts/{id}", realm.id)
}

/// Who has asked for the erasure of what has this name.
pub(super) fn erasers(trail: &Trail, name: &str) -> Result<Vec<Author>, EngineError> {
    let parts = name
        .strip_prefix("realms/")
        .and_then(|rest| rest.split_once("/accounts/"));
    let Some((realm, Ok(id))) = parts.map(|(realm, id)| (realm, AccountId::new(id))) else {
        return Ok(Vec::new());
    };
    let realm = trail.realms.values().find(|one| one.value.id.as_str() == realm);
    realm.map_or(Ok(Vec::new()), |realm| {
        trail.authors(&realm.value, &id, &Subject::Erasure)
    })
}

impl Asked<'_> {
    /// Gives `take` each line. Returns what the lines cannot know.
    pub(super) async fn each_line(
        &self,
        around: &mut dyn Surroundings,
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
        for (name, (what, time)) in of_realms {
            let authors = Vec::new();
            take(Line {
                name,
                what,
                time,
                authors,
            })?;
        }
        let (view, now) = (trail.view(), around.now());
        for family in [Family::Due, Family::Change] {
            for row in view.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
                line(trail, family, &row?, now)?
                    .into_iter()
                    .try_for_each(&mut take)?;
            }
        }
        Ok(limits)
    }
}

/// Stores what an entry of a ledger makes of an account or a realm.
fn note(trail: &Trail, entry: &Entry, of_realms: &mut BTreeMap<String, Noted>) -> Result<(), EngineError> {
    let Some(realm) = trail
        .realms
        .get(&entry.realm)
        .filter(|realm| entry.is_of(&realm.value))
    else {
        return Ok(());
    };
    let (account, topic, what) = match &entry.erasure {
        Erasure::Deleted { account, .. } => (account.as_ref(), "erasure", "deleted"),
        Erasure::Undeleted(account) => (account.as_ref(), "erasure", UNDELETED),
        Erasure::Spared(account) => (account.as_ref(), "erasure", KEPT),
        Erasure::Purged { account, .. } => (Some(account), "erasure", "purged"),
        Erasure::RealmPurged => (None, "erasure", "purged"),
        Erasure::Held { account, .. } | Erasure::Lifted { account, .. } => (Some(account), "holds", "holds"),
        Erasure::MergeUndone(account) => (Some(account), "merge", "unmerged"),
        Erasure::Withdrawn { accounts, .. } if !accounts.is_empty() => {
            (accounts.first(), "consents", "withdrawn")
        }
        Erasure::Merged { .. } | Erasure::Withdrawn { .. } | Erasure::Replaced => return Ok(()),
    };
    // The end of a grace period does not change a line that the operator may have marked.
    let noted = |before: Option<Noted>| match before {
        Some((earlier, time)) if earlier == "deleted" && what == "purged" => (what.to_owned(), time),
        _ => (what.to_owned(), entry.stamp.millis()),
    };
    let Some(account) = account else {
        let name = format!("realms/{}", realm.value.id);
        let after = noted(of_realms.remove(&name));
        of_realms.insert(name, after);
        return Ok(());
    };
    let key = [&account::key(&realm.value, account)[..], b"/", topic.as_bytes()].concat();
    let before = trail.view().get(Family::Due, &key)?;
    let before = before
        .map(|json| serde_json::from_slice(&json))
        .transpose()
        .map_err(damaged)?;
    trail.put(
        Family::Due,
        key.into(),
        serde_json::to_vec(&noted(before)).map_err(damaged)?.into(),
    )
}

/// The line for a row of the trail, if a restore may do anything about it.
fn line(trail: &Trail, family: Family, (key, value): &Row, now: Millis) -> Result<Option<Line>, EngineError> {
    let id_len = key
        .iter()
        .skip(KEY_HEAD)
        .take_while(|byte| **byte != b'/')
        .count();
    let (owner, topic) = key.split_at(KEY_HEAD + id_len);
    let (account, topic) = (account::decode_key(owner)?, String::from_utf8_lossy(topic));
    let Some(realm) = trail.realms.get(&account.realm) else {
        return Ok(None);
    };
    if trail.is_new(owner)? {
        return Ok(None);
    }
    let (what, time, authors) = if family == Family::Due {
        let (mut what, time): Noted = serde_json::from_slice(value).map_err(damaged)?;
        let authors = match super::topic(&what) {
            Some(UNDELETED) => {
                // The archived log may lack the last one.
                let mut all = trail.authors(&realm.value, &account.id, &Subject::Undeletion)?;
                all.retain(|one| one.time == time);
                // If an actor undid its own deletion, the operator has nothing to spare.
                if !all.is_empty() && trail.aside(&realm.value, &account.id)?.undone.is_none() {
                    what = KEPT.to_owned();
                }
                all
            }
            Some(_) => trail.authors(&realm.value, &account.id, &Subject::Erasure)?,
            None => Vec::new(),
        };
        (Some(what), time, authors)
    } else {
        let what = in_force(trail, realm, &account.id, &topic, now)?;
        (what, Millis(0), serde_json::from_slice(value).map_err(damaged)?)
    };
    Ok(what.map(|what| Line {
        name: name_of(&realm.value, &account.id),
        what,
        time: authors.iter().map(|one| one.time).fold(time, Millis::max),
        authors,
    }))
}

/// The word for a [`Subject`] of the trail, if its change was not taken back.
fn in_force(
    trail: &Trail,
    realm: &SharedRealm,
    id: &AccountId,
    subject: &str,
    now: Millis,
) -> Result<Option<String>, EngineError> {
    let last = || trail.account(None, realm, id);
    let restrictions = || last()?.map_or(Ok(Vec::new()), |last| trail.restrictions(&realm.value, &last));
    let stands = |one: &Restriction, code| one.code == code && one.stands_at(now);
    if let Some(code) = subject.strip_prefix("/lift/") {
        let (last, lifted) = (restrictions()?, trail.aside(&realm.value, id)?.lifted);
        let lifters = trail.authors(&realm.value, id, &Subject::Lift(code))?;
        // If an actor lifted its own restriction, the operator has nothing to spare.
        let is_of_other = |one: &Restriction| lifters.iter().any(|lifter| lifter.actor != one.actor);
        let is_gone = |one: &Restriction| stands(one, code) && !lasts_as_long(&last, one);
        return Ok(lifted
            .iter()
            .any(|one| is_of_other(one) && is_gone(one))
            .then(|| format!("lifted:{code}")));
    }
    Ok(match subject.strip_prefix("/restriction/") {
        Some(code) => restrictions()?
            .iter()
            .any(|one| stands(one, code))
            .then(|| format!("restricted:{code}")),
        None if subject == Subject::Credentials.to_string() => Some("credentials".into()),
        None if subject == Subject::Merge.to_string() => {
            last()?.and_then(|one| one.merge).map(|_| "merged".into())
        }
        None => None,
    })
}
