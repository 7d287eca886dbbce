//! Compares the accounts of the new cluster with their last versions in the old one.

use std::ops::Bound;
use std::sync::Arc;

use holdfast_backup::time_text;
use holdfast_node::SystemClock;
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema::{account, realm};
use holdfast_types::{
    Account, AccountId, AccountState, Clock, Credential, CredentialKind, CredentialValue, Family, Millis,
    Restriction,
};
use serde::Serialize;

use super::trail::{Author, SharedRealm, Subject, Trail, distinct, has_same_secret};
use crate::commands::backup::erasures::unreadable;
use crate::terminal::exit::Failure;

/// The restriction of an account whose owner's new password or factor is lost.
const OUTDATED: &str = "credentials_outdated";

/// `docs/backups.md` describes them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Change {
    Restricted,
    Revoked,
    Replaced,
    Added,
    CodesUsed,
    CredentialsChanged,
}

/// A line of the file. It has no secret and no reason, which may be personal.
#[derive(Serialize)]
pub(super) struct Finding {
    pub(super) change: Change,
    realm: String,
    account: String,
    #[serde(flatten)]
    part: Option<Part>,
    #[serde(flatten)]
    last: Shown,
    /// Others who have changed the same part.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    also_by: Vec<Shown>,
    #[serde(skip_serializing_if = "Option::is_none")]
    merged_into: Option<String>,
    /// For a shell.
    #[serde(skip_serializing_if = "String::is_empty")]
    repeat: String,
}

#[derive(Serialize)]
#[serde(untagged)]
enum Part {
    Restriction {
        code: String,
        until: Option<String>,
        case: String,
    },
    Credential {
        credential: String,
        kind: &'static str,
    },
}

/// An [`Author`], as far as it is known.
#[derive(Default, Serialize)]
struct Shown {
    time: Option<String>,
    caller: Option<String>,
    actor: Option<String>,
}

impl From<Author> for Shown {
    fn from(author: Author) -> Self {
        Shown {
            time: Some(time_text(author.time)),
            caller: author.caller,
            actor: Some(author.actor),
        }
    }
}

/// Gives `take` all that the state in `view` lacks. Returns the number of accounts whose
/// credentials cannot be opened.
pub(super) fn find(
    trail: &Trail,
    view: Arc<dyn View>,
    mut take: impl FnMut(Finding) -> Result<(), Failure>,
) -> Result<u64, Failure> {
    let (later, now, mut sealed) = (trail.view(), SystemClock.now(), 0);
    for family in [Family::Account, Family::Credential] {
        for row in later.scan(family, Bound::Unbounded, Bound::Unbounded, Direction::Forward) {
            let found = row.and_then(|(key, _)| match Compared::of(trail, &view, &key)? {
                Some(compared) if family == Family::Account => compared.restrictions(now),
                Some(compared) => compared.credentials(&view, &mut sealed),
                None => Ok(Vec::new()),
            });
            found.map_err(unreadable)?.into_iter().try_for_each(&mut take)?;
        }
    }
    Ok(sealed)
}

/// An account of the new cluster.
struct Compared<'t> {
    trail: &'t Trail,
    realm: &'t SharedRealm,
    restored: Account,
    /// The same account in the end, or the one that has taken it over.
    last: Account,
    /// The account, and those that it was merged into.
    holders: Vec<AccountId>,
}

impl<'t> Compared<'t> {
    /// `None` if no login to it is possible: it is purged, merged, or was created later.
    fn of(trail: &'t Trail, view: &Arc<dyn View>, key: &[u8]) -> Result<Option<Self>, EngineError> {
        let key = account::decode_key(key)?;
        let exists = realm::read(&**view, key.realm)?
            .is_some_and(|realm| realm.value.deletion.is_none_or(|deletion| !deletion.purged));
        let Some(realm) = trail.realms.get(&key.realm).filter(|_| exists) else {
            return Ok(None);
        };
        let is_gone = |one: &Account| matches!(one.state(), AccountState::Deleted | AccountState::Merged);
        let Some(restored) = trail
            .account(Some(view), realm, &key.id)?
            .filter(|one| !is_gone(one))
        else {
            return Ok(None);
        };
        let (mut last, mut holders, mut next) = (restored.clone(), Vec::new(), Some(key.id));
        // Only a gap in the log can make a circle.
        while let Some(id) = next.take().filter(|id| !holders.contains(id)) {
            if let Some(found) = trail.account(None, realm, &id)? {
                next = found.merge.as_ref().map(|merge| merge.survivor.clone());
                last = found;
                holders.push(id);
            }
        }
        Ok(Some(Compared {
            trail,
            realm,
            restored,
            last,
            holders,
        }))
    }

    fn is_merged(&self) -> bool {
        self.last.id != self.restored.id
    }

    /// The authors of the first of these subjects that has any.
    fn authors(&self, subjects: &[Subject<'_>]) -> Result<Vec<Author>, EngineError> {
        let mut all = Vec::new();
        for subject in subjects {
            for id in &self.holders {
                all.extend(self.trail.authors(&self.realm.value, id, subject)?);
            }
            if !all.is_empty() {
                break;
            }
        }
        Ok(distinct(all))
    }

    /// `weakens`: its revocation would leave the password alone.
    fn finding(
        &self,
        change: Change,
        part: Option<Part>,
        mut authors: Vec<Author>,
        weakens: bool,
    ) -> Finding {
        let (realm, account) = (self.realm.value.id.to_string(), self.restored.id.to_string());
        Finding {
            repeat: repeat(
                change,
                &format!("realms/{realm}/accounts/{account}"),
                part.as_ref(),
                self.restored.state() == AccountState::PendingDeletion,
                weakens,
            ),
            change,
            realm,
            account,
            part,
            last: authors.pop().map(Shown::from).unwrap_or_default(),
            also_by: authors.into_iter().map(Shown::from).collect(),
            merged_into: self.is_merged().then(|| self.last.id.to_string()),
        }
    }

    /// Those that are still in force, and that the restored account lacks or ends earlier.
    fn restrictions(&self, now: Millis) -> Result<Vec<Finding>, EngineError> {
        let end = |one: &Restriction| one.expire_time.unwrap_or(Millis(u64::MAX));
        let mut found = Vec::new();
        for new in self.last.restrictions.iter().filter(|new| end(new) > now) {
            let mut old = self.restored.restrictions.iter();
            if !old.any(|old| old.code == new.code && end(old) >= end(new)) {
                let part = Part::Restriction {
                    code: new.code.clone(),
                    until: new.expire_time.map(time_text),
                    case: new.case_reference.clone(),
                };
                let authors = self.authors(&[Subject::Restriction(&new.code), Subject::Merge])?;
                found.push(self.finding(Change::Restricted, Some(part), authors, false));
            }
        }
        Ok(found)
    }

    /// Counts the account in `sealed` if its credentials cannot be opened.
    fn credentials(&self, view: &Arc<dyn View>, sealed: &mut u64) -> Result<Vec<Finding>, EngineError> {
        let restored = self
            .trail
            .credentials(Some(view), self.realm, &self.restored.id)?;
        let last = self.trail.credentials(None, self.realm, &self.last.id)?;
        let Some((restored, last)) = restored.zip(last) else {
            *sealed += 1;
            let authors = self.authors(&[Subject::Credentials])?;
            let changed =
                (!authors.is_empty()).then(|| self.finding(Change::CredentialsChanged, None, authors, false));
            return Ok(Vec::from_iter(changed));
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
        let stays = |old: &Credential| {
            last.iter()
                .any(|new| has_same_secret(old, new) && last_use(old, new).is_none())
        };
        let keeps_factor = restored.iter().any(|old| is_factor(old) && stays(old));
        let mut found = Vec::new();
        let mut name = |change, one: &Credential, used: Option<Millis>| {
            let subjects = [Subject::Credential(one.id), Subject::Credentials, Subject::Merge];
            // A login does not record its caller.
            let authors = if used.is_some() {
                Vec::new()
            } else {
                self.authors(&subjects)?
            };
            let weakens = is_factor(one) && !keeps_factor;
            let mut finding = self.finding(change, Some(part_of(one)), authors, weakens);
            finding.last.time = finding.last.time.or(used.map(time_text));
            found.push(finding);
            Ok::<_, EngineError>(())
        };
        for old in &restored {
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
        for new in last.iter().filter(|new| !self.is_merged() && is_added(new)) {
            name(Change::Added, new, None)?;
        }
        Ok(found)
    }
}

/// When a recovery code was last used that the old credential would still accept.
fn last_use(old: &Credential, new: &Credential) -> Option<Millis> {
    let (CredentialValue::RecoveryCodes(old), CredentialValue::RecoveryCodes(new)) = (&old.value, &new.value)
    else {
        return None;
    };
    let unused = old.iter().zip(new).filter(|(old, _)| old.use_time.is_none());
    unused.filter_map(|(_, new)| new.use_time).max()
}

fn part_of(credential: &Credential) -> Part {
    Part::Credential {
        credential: credential.id.to_string(),
        kind: match credential.value.kind() {
            CredentialKind::PasswordHash => "password_hash",
            CredentialKind::Passkey => "passkey",
            CredentialKind::Totp => "totp",
            CredentialKind::RecoveryCodes => "recovery_codes",
        },
    }
}

/// The commands that make the account as safe as it was. A new secret cannot be repeated, and an
/// account without its second factor is easier to enter, so that account is restricted. An account
/// that waits for its purge may come back. It takes only restrictions, and only with its etag.
fn repeat(change: Change, name: &str, part: Option<&Part>, awaits_purge: bool, weakens: bool) -> String {
    let name = quoted(name);
    let etag = match awaits_purge {
        true => format!(r#" --etag "$(holdfast account get {name} --output json | jq -r .account.etag)""#),
        false => String::new(),
    };
    let restrict = |code: &str| format!("holdfast account restrict {name} {}{etag}", quoted(code));
    match (change, part) {
        (_, Some(Part::Restriction { code, until, case })) => {
            let until = until.iter().map(|time| format!(" --until {time}"));
            let case = (!case.is_empty()).then(|| format!(" --case={}", quoted(case)));
            until
                .chain(case)
                .fold(restrict(code), |command, more| command + &more)
        }
        (Change::Added, _) => String::new(),
        (_, Some(Part::Credential { credential, .. })) if !awaits_purge => {
            let revoke = format!("holdfast credential revoke {name} {credential}");
            match weakens || change == Change::Replaced {
                true => format!("{} && {revoke}", restrict(OUTDATED)),
                false => revoke,
            }
        }
        _ => restrict(OUTDATED),
    }
}

/// One word for a shell. Callers choose IDs and cases, so those can have any sign.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}
