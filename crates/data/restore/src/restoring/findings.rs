//! Compares the accounts of the new cluster with their last versions in the old one.

use std::ops::Bound;
use std::sync::Arc;

use holdfast_accounts::{Reinstatement, Versioned};
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema::{account, realm};
use holdfast_types::{
    Account, AccountId, AccountState, Credential, CredentialId, CredentialKind, Family, Identifier, Millis,
    Realm, Restriction,
};
use serde::Serialize;

use super::Sparing;
use super::circle::Circle;
use super::standings::Standings;
use super::trail::{
    Author, Did, SharedRealm, Step, Trail, claim_of, distinct, has_same_secret, last_use, lasts_as_long,
    stays, use_times,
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
    /// An identifier was removed.
    Removed,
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
    /// An identifier of the restored account. It is personal data.
    Identifier(Box<Identifier>),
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
            (_, Some(Part::Identifier(one))) => {
                return Some(Reinstatement {
                    removed: vec![one.canonical.clone()],
                    ..Reinstatement::default()
                });
            }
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

/// The findings about the restrictions, the credentials or the identifiers of one account.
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
    sparing: &'t Sparing,
    now: Millis,
) -> impl Iterator<Item = Result<Found, EngineError>> + 't {
    let rows = |family| {
        let rows = later.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward);
        rows.map(move |row| (family, row))
    };
    rows(Family::Account)
        .chain(rows(Family::Credential))
        .chain(rows(Family::Search))
        .map(
            move |(family, row)| match Compared::of(trail, sparing, &view, &row?.0)? {
                Some(compared) if family == Family::Account => compared.restrictions(&view, now),
                Some(compared) if family == Family::Search => Ok(compared.identifiers()),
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

impl Blamed {
    /// `None` if no one is known.
    fn of<'s>(steps: impl IntoIterator<Item = &'s Step>) -> Option<Self> {
        let steps = Vec::from_iter(steps);
        let authors = distinct(steps.iter().flat_map(|step| step.authors.clone()).collect());
        let is_spared = steps.iter().all(|step| step.is_spared);
        (!authors.is_empty()).then_some(Blamed { authors, is_spared })
    }
}

/// An account of the new cluster.
struct Compared<'t> {
    trail: &'t Trail,
    circle: Circle,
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
        sparing: &Sparing,
        view: &Arc<dyn View>,
        key: &[u8],
    ) -> Result<Option<Self>, EngineError> {
        let key = account::decode_key(key)?;
        let exists = realm::read(&**view, key.realm)?
            .is_some_and(|realm| realm.value.deletion.is_none_or(|deletion| !deletion.purged));
        let Some(realm) = trail.realms.get(&key.realm).filter(|_| exists) else {
            return Ok(None);
        };
        let Some((restored, _)) = trail.survivor(Some(view), realm, &key.id)? else {
            return Ok(None);
        };
        let Some((mut last, mut holders)) = trail.survivor(None, realm, &key.id)? else {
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
            circle: Circle::of(trail, sparing, &realm.value, &holders)?,
            realm,
            restored,
            last,
            holders,
        }))
    }

    fn is_merged(&self) -> bool {
        self.last.id != *self.merged.as_ref().unwrap_or(&self.restored.id)
    }

    /// Who has made those steps of the account and its survivors.
    fn blamed(&self, is_wanted: impl Fn(&Step) -> bool) -> Option<Blamed> {
        let steps = self.holders.iter().flat_map(|id| self.circle.steps_of(id));
        Blamed::of(steps.filter(|step| is_wanted(step)))
    }

    /// Who has changed a credential, wherever it was then. If no one is known, who has moved it,
    /// changed any, or merged the account.
    fn blamed_for(&self, id: Option<CredentialId>) -> Blamed {
        let id = id.map(|id| id.to_string()).unwrap_or_default();
        let changes = |moves: bool| {
            Blamed::of(self.circle.steps().filter(|step| {
                matches!(&step.did, Did::ChangeCredentials { ids, is_of_merge, .. } if *is_of_merge == moves && ids.contains(&id))
            }))
        };
        changes(false)
            .or_else(|| changes(true))
            .or_else(|| self.blamed(|step| matches!(step.did, Did::ChangeCredentials { .. })))
            .or_else(|| self.blamed(|step| is_merge(step) && !id.is_empty()))
            .unwrap_or_default()
    }

    /// Whether someone has revoked or replaced `old`, and no step that counts has brought its
    /// secret back as `new`.
    fn is_revived(&self, old: &Credential, new: &Credential) -> bool {
        let changes = |one: &Credential| {
            let id = one.id.to_string();
            self.circle.steps().filter(move |step| {
                matches!(&step.did, Did::ChangeCredentials { ids, is_of_merge: false, .. } if ids.contains(&id))
            })
        };
        let ended = changes(old)
            .filter(|step| !step.is_spared)
            .map(|step| step.number)
            .max();
        let last = changes(new).max_by_key(|step| step.number);
        ended.is_some_and(|ended| last.is_none_or(|last| last.is_spared || last.number < ended))
    }

    /// When one of these recovery codes was last used before a step changed the set.
    fn earlier_use(&self, old: &Credential) -> Option<Millis> {
        let sets = self.circle.steps().flat_map(|step| match &step.did {
            Did::ChangeCredentials { used, .. } => &used[..],
            _ => &[],
        });
        let own = sets.filter(|(id, _)| *id == old.id.to_string());
        own.filter_map(|(_, times)| last_use(old, times)).max()
    }

    /// The accounts that have had its credentials. The last one has them in the end.
    fn keepers(&self) -> Result<Vec<&AccountId>, EngineError> {
        let (mut all, mut next) = (Vec::new(), self.holders.first());
        while let Some(id) = next.filter(|id| !all.contains(id)) {
            all.push(id);
            let steps = self.circle.steps_of(id);
            if self.trail.is_apart(&self.realm.value, id, steps)? {
                break;
            }
            // A successor without the merge may have written the account, but not its credentials.
            let earlier = match steps.iter().rfind(|step| is_merge(step)).map(|step| &step.did) {
                Some(Did::Merge(survivor)) if self.merged.is_none() => Some(survivor),
                _ => None,
            };
            next = self
                .holders
                .iter()
                .skip_while(|one| *one != id)
                .nth(1)
                .or(earlier);
        }
        Ok(all)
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

    /// Those that are still in force, and that the restored account lacks or ends earlier. Also
    /// those of the restored account that were lifted.
    fn restrictions(&self, view: &Arc<dyn View>, now: Millis) -> Result<Found, EngineError> {
        let restored = &self.restored.restrictions;
        let (id, starts) = (&self.holders[0], &self.trail.starts);
        let first = self
            .circle
            .first(|id| self.trail.restrictions_in(view, self.realm, id))?;
        let last = self.circle.last(&first, starts, Standings::follow_row);
        let real = match self.merged.is_some() && *last.person(id) == self.restored.id {
            // The survivor has a comparison of its own.
            true => Vec::new(),
            false => last.restrictions(id),
        };
        let wanted = self.circle.restrictions(id, &real, &first, starts);
        let mistakes = real.iter().filter(|one| !lasts_as_long(&wanted, one));
        let all = wanted
            .iter()
            .map(|one| (one, false))
            .chain(mistakes.map(|one| (one, true)));
        let mut findings = Vec::new();
        let mut name = |change, one: &Restriction, blamed| {
            findings.push(self.finding(change, Some(Part::Restriction(one.clone())), blamed));
        };
        for (new, is_spared) in all.filter(|(new, _)| new.stands_at(now) && !lasts_as_long(restored, new)) {
            let steps = || self.circle.steps().filter(|step| step.is_spared == is_spared);
            let blamed = Blamed::of(steps().filter(|step| step.sets(&new.code).is_some()))
                .or_else(|| Blamed::of(steps().filter(|step| is_merge(step))));
            let authors = blamed.unwrap_or_default().authors;
            name(Change::Restricted, new, Blamed { authors, is_spared });
        }
        for old in restored
            .iter()
            .filter(|old| old.stands_at(now) && !lasts_as_long(&real, old))
        {
            let lifts = |step: &Step| {
                step.is_about(&old.code) && matches!(step.did, Did::Restrict { lifts: true, .. })
            };
            if let Some(blamed) = self.blamed(lifts) {
                let is_spared = lasts_as_long(&wanted, old);
                name(Change::Lifted, old, Blamed { is_spared, ..blamed });
            }
        }
        Ok(Found {
            findings,
            is_sealed: false,
        })
    }

    /// Those that were removed. They may be a stranger's by now, who could reset the password.
    fn identifiers(&self) -> Found {
        let removed = self.restored.identifiers.iter().filter_map(|one| {
            let blamed = Blamed::of(
                self.circle
                    .removal(&claim_of(&self.realm.value, one), &self.holders),
            )?;
            Some(self.finding(
                Change::Removed,
                Some(Part::Identifier(one.clone().into())),
                blamed,
            ))
        });
        Found {
            findings: removed.collect(),
            is_sealed: false,
        }
    }

    fn restored_credentials(&self, view: &Arc<dyn View>) -> Result<Option<Vec<Credential>>, EngineError> {
        match &self.merged {
            Some(id) => self.trail.brought(view, self.realm, (id, &self.restored.id)),
            None => self.trail.credentials(Some(view), self.realm, &self.restored.id),
        }
    }

    fn credentials(&self, view: &Arc<dyn View>) -> Result<Found, EngineError> {
        let restored = self.restored_credentials(view)?;
        let keepers = self.keepers()?;
        let holder = keepers.last().copied().unwrap_or(&self.last.id);
        let last = self.trail.credentials(None, self.realm, holder)?;
        let Some((restored, last)) = restored.zip(last) else {
            let blamed = Some(self.blamed_for(None)).filter(|one| !one.authors.is_empty());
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
        let unseen = self.trail.aside(&self.realm.value, holder)?.unseen;
        let unmoved = self.trail.unmoved(&self.realm.value, &keepers)?;
        let is_unseen = |old: &Credential| {
            let own = old.id.to_string();
            unmoved.contains(&own)
                || (unseen.iter().any(|(id, _)| *id == own) && !last.iter().any(|new| succeeds(old, new)))
        };
        let keeps_factor = restored
            .iter()
            .any(|old| is_factor(old) && (stays(old, &last) || is_unseen(old)));
        let mut found = Vec::new();
        let mut name = |change, one: &Credential, used: Option<Millis>| {
            let blamed = match used {
                Some(_) => Blamed::default(),
                None => self.blamed_for(Some(one.id)),
            };
            found.push(Finding {
                use_time: used,
                weakens: is_factor(one) && !keeps_factor,
                ..self.finding(change, Some(Part::Credential(one.id, one.value.kind())), blamed)
            });
        };
        for old in restored.iter().filter(|old| !is_unseen(old)) {
            let new = last
                .iter()
                .find(|new| has_same_secret(old, new) && !self.is_revived(old, new));
            let is_back = || new.is_some() || self.blamed_for(Some(old.id)).is_spared;
            let used = new.and_then(|new| last_use(old, &use_times(new)));
            match used.or_else(|| self.earlier_use(old).filter(|_| is_back())) {
                Some(time) => name(Change::CodesUsed, old, Some(time)),
                None if new.is_some() => {}
                None if is_replaced(old) => name(Change::Replaced, old, None),
                None => name(Change::Revoked, old, None),
            }
        }
        for new in last
            .iter()
            .filter(|new| *holder == self.restored.id && is_added(new))
        {
            name(Change::Added, new, None);
        }
        Ok(Found {
            findings: found,
            is_sealed: false,
        })
    }
}

fn is_merge(step: &Step) -> bool {
    matches!(step.did, Did::Merge(_) | Did::Unmerge(_))
}
