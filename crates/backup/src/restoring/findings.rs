//! Compares the accounts of the new cluster with their last versions in the old one.

use std::ops::Bound;
use std::sync::Arc;

use holdfast_accounts::{Reinstatement, Versioned};
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema::{account, realm};
use holdfast_types::{
    Account, AccountId, AccountState, Credential, CredentialId, CredentialKind, Family, Millis, Realm,
    Restriction,
};
use serde::Serialize;

use super::plan::Spares;
use super::trail::{
    Author, SharedRealm, Subject, Trail, distinct, has_same_secret, last_use, lasts_as_long, stays,
};

/// The restriction of an account whose owner's new password or factor is lost.
pub const OUTDATED: &str = "credentials_outdated";

/// What has happened to an account after the restored moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    /// A restriction was added or extended, and is still in force.
    Restricted,
    /// A restriction was lifted.
    Lifted,
    /// A credential was revoked.
    Revoked,
    /// A credential got another secret, or was revoked while another one was added.
    Replaced,
    /// A credential was added.
    Added,
    /// Recovery codes were used.
    CodesUsed,
    /// Credentials have changed, but cannot be opened.
    CredentialsChanged,
}

/// What the restore has done about a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The new cluster lacks it.
    LeftOut,
    /// The account is as safe as it was.
    Repeated,
    /// The operator has called it a mistake.
    Spared,
}

/// A change that the restored state lacks. It has no secret and no reason, which may be personal.
#[derive(Debug)]
pub struct Finding {
    /// What has happened.
    pub change: Change,
    /// What the restore has done about it.
    pub outcome: Outcome,
    /// The account's realm.
    pub realm: Arc<Versioned<Realm>>,
    /// The account.
    pub account: AccountId,
    /// What it is about, if that is known.
    pub part: Option<Part>,
    /// All who have changed that part, the last one last.
    pub authors: Vec<Author>,
    /// When a recovery code was last used. A login does not record its caller.
    pub use_time: Option<Millis>,
    /// The survivor, if the account was merged later.
    pub merged_into: Option<AccountId>,
    /// Whether the account waits for its purge.
    pub awaits_purge: bool,
    /// Whether revoking the credential would leave the password alone.
    weakens: bool,
}

/// A part of an account.
#[derive(Debug)]
pub enum Part {
    /// The restriction as it was in the end.
    Restriction(Restriction),
    /// A credential.
    Credential(CredentialId, CredentialKind),
}

impl Finding {
    /// What makes the account as safe as it was. A new secret cannot be repeated, and an account
    /// without its second factor is easier to enter, so those accounts are restricted.
    pub fn repair(&self, now: Millis) -> Option<Reinstatement> {
        let outdated = Restriction {
            code: OUTDATED.into(),
            create_time: now,
            expire_time: None,
            actor: "holdfast".into(),
            case_reference: String::new(),
        };
        let (restriction, revoked) = match (self.change, &self.part) {
            (Change::Added | Change::Lifted, _) => return None,
            (_, Some(Part::Restriction(one))) => (Some(one.clone()), None),
            (change, Some(Part::Credential(id, _))) => (
                (self.weakens || change == Change::Replaced).then_some(outdated),
                Some(*id),
            ),
            (_, None) => (Some(outdated), None),
        };
        Some(Reinstatement {
            restrictions: Vec::from_iter(restriction),
            revoked: Vec::from_iter(revoked),
            ..Reinstatement::default()
        })
    }
}

/// The findings about the restrictions or the credentials of one account.
#[derive(Default)]
pub(super) struct Found {
    pub(super) findings: Vec<Finding>,
    /// Whether its credentials cannot be opened.
    pub(super) is_sealed: bool,
}

/// All that the state in `view` lacks. `later` is the view of the trail.
pub(super) fn all<'t>(
    trail: &'t Trail,
    later: &'t dyn View,
    view: Arc<dyn View>,
    spares: &'t Spares,
    now: Millis,
) -> impl Iterator<Item = Result<Found, EngineError>> + 't {
    let rows = |family| {
        let rows = later.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward);
        rows.map(move |row| (family, row))
    };
    rows(Family::Account)
        .chain(rows(Family::Credential))
        .map(
            move |(family, row)| match Compared::of(trail, spares, &view, &row?.0)? {
                Some(compared) if family == Family::Account => compared.restrictions(now),
                Some(compared) => compared.credentials(&view),
                None => Ok(Found::default()),
            },
        )
}

/// Who has changed a part of an account.
#[derive(Default)]
struct Blamed {
    authors: Vec<Author>,
    /// Whether the operator has spared all that they did.
    is_spared: bool,
}

/// An account of the new cluster.
struct Compared<'t> {
    trail: &'t Trail,
    spares: &'t Spares,
    realm: &'t SharedRealm,
    restored: Account,
    /// The changed account, if the restored state has merged it into `restored`. A successor that
    /// began before the merge kept the two accounts apart.
    merged: Option<AccountId>,
    /// The same account in the end, or the one that has taken it over.
    last: Account,
    /// The account, and those that it was merged into.
    holders: Vec<AccountId>,
}

impl<'t> Compared<'t> {
    /// `None` if no login to it is possible: it is purged, or was created later.
    fn of(
        trail: &'t Trail,
        spares: &'t Spares,
        view: &Arc<dyn View>,
        key: &[u8],
    ) -> Result<Option<Self>, EngineError> {
        let key = account::decode_key(key)?;
        let exists = realm::read(&**view, key.realm)?
            .is_some_and(|realm| realm.value.deletion.is_none_or(|deletion| !deletion.purged));
        let Some(realm) = trail.realms.get(&key.realm).filter(|_| exists) else {
            return Ok(None);
        };
        let Some((restored, _)) = survivor(trail, Some(view), realm, &key.id)? else {
            return Ok(None);
        };
        let Some((mut last, mut holders)) = survivor(trail, None, realm, &key.id)? else {
            return Ok(None);
        };
        if matches!(restored.state(), AccountState::Deleted | AccountState::Merged) {
            return Ok(None);
        }
        let merged = (restored.id != key.id).then_some(key.id);
        if let Some(id) = merged.as_ref().filter(|_| last.id == restored.id) {
            // The survivor has a comparison of its own.
            (last, holders) = (last.emptied(), vec![id.clone()]);
            last.id = id.clone();
        }
        Ok(Some(Compared {
            merged,
            trail,
            spares,
            realm,
            restored,
            last,
            holders,
        }))
    }

    fn is_merged(&self) -> bool {
        self.last.id != *self.merged.as_ref().unwrap_or(&self.restored.id)
    }

    /// The authors of the first of these subjects that has any.
    fn authors(&self, subjects: &[Subject<'_>]) -> Result<Blamed, EngineError> {
        let realm = &self.realm.value;
        for subject in subjects {
            let (mut all, mut is_spared) = (Vec::new(), true);
            for id in &self.holders {
                let authors = self.trail.authors(realm, id, subject)?;
                is_spared &= self.spares.covers(realm, id, subject, &authors);
                all.extend(authors);
            }
            if !all.is_empty() {
                return Ok(Blamed {
                    authors: distinct(all),
                    is_spared,
                });
            }
        }
        Ok(Blamed::default())
    }

    fn finding(&self, change: Change, part: Option<Part>, blamed: Blamed) -> Finding {
        Finding {
            change,
            outcome: if blamed.is_spared {
                Outcome::Spared
            } else {
                Outcome::LeftOut
            },
            realm: self.realm.clone(),
            account: self.restored.id.clone(),
            part,
            authors: blamed.authors,
            use_time: None,
            merged_into: self.is_merged().then(|| self.last.id.clone()),
            awaits_purge: self.restored.state() == AccountState::PendingDeletion,
            weakens: false,
        }
    }

    /// Those that are still in force, and that the restored account lacks or ends earlier. A
    /// lifting that is spared leaves one in force.
    fn restrictions(&self, now: Millis) -> Result<Found, EngineError> {
        let (realm, restored) = (&self.realm.value, &self.restored.restrictions);
        let (last, mut found) = (self.trail.restrictions(realm, &self.last)?, Vec::new());
        let mut name = |change, one: &Restriction, blamed| {
            found.push(self.finding(change, Some(Part::Restriction(one.clone())), blamed));
        };
        for new in last
            .iter()
            .filter(|new| new.stands_at(now) && !lasts_as_long(restored, new))
        {
            name(
                Change::Restricted,
                new,
                self.authors(&[Subject::Restriction(&new.code), Subject::Merge])?,
            );
        }
        for id in &self.holders {
            let lifted = self.trail.aside(realm, id)?.lifted;
            for old in lifted
                .iter()
                .filter(|old| old.stands_at(now) && !lasts_as_long(&last, old))
            {
                let lifting = self.authors(&[Subject::Lift(&old.code)])?;
                if lasts_as_long(restored, old) {
                    name(Change::Lifted, old, lifting);
                } else if lifting.is_spared {
                    name(
                        Change::Restricted,
                        old,
                        self.authors(&[Subject::Restriction(&old.code)])?,
                    );
                }
            }
        }
        Ok(Found {
            findings: found,
            is_sealed: false,
        })
    }

    fn credentials(&self, view: &Arc<dyn View>) -> Result<Found, EngineError> {
        let restored = match &self.merged {
            Some(id) => self.trail.brought(view, self.realm, (id, &self.restored.id))?,
            None => self
                .trail
                .credentials(Some(view), self.realm, &self.restored.id)?,
        };
        let last = self.trail.credentials(None, self.realm, &self.last.id)?;
        let Some((restored, last)) = restored.zip(last) else {
            let blamed = Some(self.authors(&[Subject::Credentials])?).filter(|one| !one.authors.is_empty());
            let changed = blamed.map(|blamed| self.finding(Change::CredentialsChanged, None, blamed));
            return Ok(Found {
                findings: Vec::from_iter(changed),
                is_sealed: self.merged.is_none(),
            });
        };
        let succeeds =
            |old: &Credential, new: &Credential| old.id == new.id || old.value.excludes(&new.value);
        let is_added = |new: &&Credential| {
            let mut olds = restored.iter();
            !olds.any(|old| succeeds(old, new) || has_same_secret(old, new))
        };
        // A new phone is often added first, and the old one revoked afterwards.
        let is_replaced = |old: &Credential| last.iter().any(|new| succeeds(old, new) || is_added(&new));
        let is_factor = |one: &Credential| one.value.kind() != CredentialKind::PasswordHash;
        let unseen = self.trail.aside(&self.realm.value, &self.last.id)?.unseen;
        let is_unseen = |old: &Credential| {
            unseen.iter().any(|(id, _)| *id == old.id.to_string())
                && !last.iter().any(|new| succeeds(old, new))
        };
        let keeps_factor = restored
            .iter()
            .any(|old| is_factor(old) && (stays(old, &last) || is_unseen(old)));
        let mut found = Vec::new();
        let mut name = |change, one: &Credential, used: Option<Millis>| {
            let subjects = [Subject::Credential(one.id), Subject::Credentials, Subject::Merge];
            let blamed = match used {
                Some(_) => Blamed::default(),
                None => self.authors(&subjects)?,
            };
            found.push(Finding {
                use_time: used,
                weakens: is_factor(one) && !keeps_factor,
                ..self.finding(change, Some(Part::Credential(one.id, one.value.kind())), blamed)
            });
            Ok::<_, EngineError>(())
        };
        for old in restored.iter().filter(|old| !is_unseen(old)) {
            match last
                .iter()
                .find(|new| has_same_secret(old, new))
                .map(|new| last_use(old, new))
            {
                Some(None) => {}
                Some(used) => name(Change::CodesUsed, old, used)?,
                None if is_replaced(old) => name(Change::Replaced, old, None)?,
                None => name(Change::Revoked, old, None)?,
            }
        }
        for new in last
            .iter()
            .filter(|new| self.last.id == self.restored.id && is_added(new))
        {
            name(Change::Added, new, None)?;
        }
        Ok(Found {
            findings: found,
            is_sealed: false,
        })
    }
}

/// The account that has taken this one over, or else itself, and all on the way there.
fn survivor(
    trail: &Trail,
    view: Option<&Arc<dyn View>>,
    realm: &SharedRealm,
    id: &AccountId,
) -> Result<Option<(Account, Vec<AccountId>)>, EngineError> {
    let (mut last, mut holders, mut next) = (None, Vec::new(), Some(id.clone()));
    // Only a gap in the log can make a circle.
    while let Some(id) = next.take().filter(|id| !holders.contains(id)) {
        if let Some(found) = trail.account(view, realm, &id)? {
            next = found.merge.as_ref().map(|merge| merge.survivor.clone());
            last = Some(found);
            holders.push(id);
        }
    }
    Ok(last.map(|last| (last, holders)))
}
