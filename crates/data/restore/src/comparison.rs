//! Compares the accounts of the new cluster with their last versions in the old one.

use std::sync::Arc;

use holdfast_accounts::{ChangesToReapply, Versioned};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::realm;
use holdfast_types::{
    Account, AccountId, AccountState, Credential, CredentialId, CredentialKind, Identifier, Millis, Realm,
    Restriction,
};
use serde::Serialize;

use crate::account_history::{
    AccountHistory, AccountRowKey, Action, Author, MergeGroup, MergeGroupState, SharedRealm, Step, claim_key,
    has_restriction_at_least_as_long, has_same_secret, is_secret_still_accepted, last_recovery_code_use,
    latest_change_per_author, recovery_code_use_times,
};
use crate::sparing::ExemptedChanges;

/// The restriction for an account whose newer password or second factor is lost in the restore.
pub const CREDENTIALS_OUTDATED_RESTRICTION: &str = "credentials_outdated";

/// What has happened to an account after the restored point in time.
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
    /// Credentials have changed, but cannot be decrypted.
    CredentialsChanged,
    /// An identifier was removed.
    Removed,
}

/// What the restore has done about a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The new cluster lacks the change.
    LeftOut,
    /// The change was re-applied, or the account was restricted instead.
    Repeated,
    /// The operator has marked the change as a mistake.
    Spared,
}

/// A change that the restored state lacks. It contains no secret, and no reason text, which may be
/// personal data.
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
    /// The restriction, credential or identifier that changed, if that is known.
    pub part: Option<Part>,
    /// The callers that have changed that part, oldest first.
    pub authors: Vec<Author>,
    /// When a recovery code was last used. A login does not record its caller.
    pub use_time: Option<Millis>,
    /// The survivor, if the account was merged later.
    pub merged_into: Option<AccountId>,
    /// Whether the account waits for its purge.
    pub awaits_purge: bool,
    /// Whether revoking the credential would leave the account without a second factor.
    is_last_second_factor: bool,
}

/// A part of an account.
#[derive(Debug)]
pub enum Part {
    /// The last version of a restriction.
    Restriction(Restriction),
    /// A credential.
    Credential(CredentialId, CredentialKind),
    /// An identifier of the restored account. It is personal data.
    Identifier(Box<Identifier>),
}

impl Finding {
    /// The change that makes the restored account as safe as its latest version. A restore does not
    /// copy newer secrets. So the change also restricts the account if a secret was replaced, or if
    /// the account would lose its last second factor.
    pub fn repair(&self, now: Millis) -> Option<ChangesToReapply> {
        let outdated = Restriction {
            code: CREDENTIALS_OUTDATED_RESTRICTION.into(),
            create_time: now,
            expire_time: None,
            actor: "holdfast".into(),
            case_reference: String::new(),
        };
        let (restriction, revoked) = match (self.change, &self.part) {
            (Change::Added | Change::Lifted, _) => return None,
            (_, Some(Part::Identifier(one))) => {
                return Some(ChangesToReapply {
                    removed: vec![one.canonical.clone()],
                    ..ChangesToReapply::default()
                });
            }
            (_, Some(Part::Restriction(one))) => (Some(one.clone()), None),
            (change, Some(Part::Credential(id, _))) => (
                (self.is_last_second_factor || change == Change::Replaced).then_some(outdated),
                Some(*id),
            ),
            (_, None) => (Some(outdated), None),
        };
        Some(ChangesToReapply {
            restrictions: Vec::from_iter(restriction),
            revoked: Vec::from_iter(revoked),
            ..ChangesToReapply::default()
        })
    }
}

/// The findings about the restrictions, the credentials or the identifiers of one account.
pub(crate) struct AccountFindings {
    pub(crate) findings: Vec<Finding>,
    /// Whether the account's credentials cannot be decrypted.
    pub(crate) is_sealed: bool,
}

/// Finds the changes after the restored point in time that the state in `view` lacks.
pub(crate) fn find_changes_missing_from_state<'t>(
    history: &'t AccountHistory,
    view: &'t Arc<dyn View>,
    sparing: &'t ExemptedChanges,
    now: Millis,
) -> impl Iterator<Item = Result<AccountFindings, EngineError>> + 't {
    let tables = &history.tables;
    let compare = move |key: Result<AccountRowKey, EngineError>| {
        key.and_then(|key| AccountComparison::for_account(history, sparing, view, &key))
            .transpose()
    };
    let restrictions = tables.account_rows().accounts().filter_map(compare);
    let credentials = tables.credential_rows().accounts().filter_map(compare);
    let identifiers = tables.identifiers().accounts().filter_map(compare);
    restrictions
        .map(move |one| one?.diff_restrictions(view, now))
        .chain(credentials.map(|one| one?.diff_credentials(view)))
        .chain(identifiers.map(|one| Ok(one?.diff_identifiers())))
}

/// The callers that have changed a part of an account.
#[derive(Default)]
struct Attribution {
    authors: Vec<Author>,
    /// Whether the operator has excluded (spared) all of these changes from being re-applied.
    is_spared: bool,
}

impl Attribution {
    /// `None` if none of the steps has an author.
    fn from_steps<'s>(steps: impl IntoIterator<Item = &'s Step>) -> Option<Self> {
        let steps = Vec::from_iter(steps);
        let authors = latest_change_per_author(steps.iter().flat_map(|step| step.authors.clone()).collect());
        let is_spared = steps.iter().all(|step| step.is_spared);
        (!authors.is_empty()).then_some(Attribution { authors, is_spared })
    }
}

/// An account of the new cluster, with its last version in the later logs.
struct AccountComparison<'t> {
    history: &'t AccountHistory,
    group: MergeGroup,
    realm: &'t SharedRealm,
    restored: Account,
    /// The ID of the changed account, if it is merged into `restored` in the restored state. A
    /// successor cluster that was restored to a time before the merge kept the two accounts
    /// separate.
    merged: Option<AccountId>,
    /// The last version of the account, or of the survivor that it was merged into.
    last: Account,
    /// The account, followed by the chain of survivors that it was merged into.
    holders: Vec<AccountId>,
}

impl<'t> AccountComparison<'t> {
    /// Prepares the comparison of the account with this key. `None` if nobody can log in to it in
    /// the new cluster, because it is purged or was created later.
    fn for_account(
        history: &'t AccountHistory,
        sparing: &ExemptedChanges,
        view: &Arc<dyn View>,
        key: &AccountRowKey,
    ) -> Result<Option<Self>, EngineError> {
        let key = key.decode()?;
        let exists = realm::read(&**view, key.realm)?
            .is_some_and(|realm| realm.value.deletion.is_none_or(|deletion| !deletion.purged));
        let Some(realm) = history.realms.get(&key.realm).filter(|_| exists) else {
            return Ok(None);
        };
        let Some((restored, _)) = history.follow_merges(Some(view), realm, &key.id)? else {
            return Ok(None);
        };
        let Some((mut last, mut holders)) = history.follow_merges(None, realm, &key.id)? else {
            return Ok(None);
        };
        if matches!(restored.state(), AccountState::Deleted | AccountState::Merged) {
            return Ok(None);
        }
        let merged = (restored.id != key.id).then_some(key.id);
        if let Some(id) = merged.as_ref().filter(|_| last.id == restored.id) {
            // The survivor of the merge is compared separately.
            (last, holders) = (last.to_empty_account(), vec![id.clone()]);
            last.id = id.clone();
        }
        Ok(Some(AccountComparison {
            merged,
            history,
            group: MergeGroup::from_accounts(&holders, |id| sparing.steps(history, &realm.value, id))?,
            realm,
            restored,
            last,
            holders,
        }))
    }

    fn is_merged(&self) -> bool {
        self.last.id != *self.merged.as_ref().unwrap_or(&self.restored.id)
    }

    /// The authors of the steps that match `is_wanted`, in this account and the accounts that it
    /// was merged into.
    fn authors_of_steps(&self, is_wanted: impl Fn(&Step) -> bool) -> Option<Attribution> {
        let steps = self.holders.iter().flat_map(|id| self.group.steps_of(id));
        Attribution::from_steps(steps.filter(|step| is_wanted(step)))
    }

    /// The callers that changed this credential, in any account of the merge group. If none is
    /// known, falls back to the callers that moved it in a merge, then to those that changed any
    /// credential, then to those that merged the account.
    fn callers_that_changed_credential(&self, id: Option<CredentialId>) -> Attribution {
        let id = id.map(|id| id.to_string()).unwrap_or_default();
        let changes = |moves: bool| {
            Attribution::from_steps(self.group.steps().filter(|step| {
                matches!(&step.action, Action::ChangeCredentials { ids, is_of_merge, .. } if *is_of_merge == moves && ids.contains(&id))
            }))
        };
        changes(false)
            .or_else(|| changes(true))
            .or_else(|| self.authors_of_steps(|step| matches!(step.action, Action::ChangeCredentials { .. })))
            .or_else(|| self.authors_of_steps(|step| is_merge(step) && !id.is_empty()))
            .unwrap_or_default()
    }

    /// Whether `old` was revoked or replaced, and `new` did not validly bring its secret back
    /// afterwards. Changes that the operator has spared count for neither.
    fn is_revoked_secret(&self, old: &Credential, new: &Credential) -> bool {
        let changes = |one: &Credential| {
            let id = one.id.to_string();
            self.group.steps().filter(move |step| {
                matches!(&step.action, Action::ChangeCredentials { ids, is_of_merge: false, .. } if ids.contains(&id))
            })
        };
        let ended = changes(old)
            .filter(|step| !step.is_spared)
            .map(|step| step.number)
            .max();
        let last = changes(new).max_by_key(|step| step.number);
        ended.is_some_and(|ended| last.is_none_or(|last| last.is_spared || last.number < ended))
    }

    /// The latest use of a recovery code that is unused in `old`, as recorded when a later step
    /// changed that set of codes.
    fn last_recorded_recovery_code_use(&self, old: &Credential) -> Option<Millis> {
        let sets = self.group.steps().flat_map(|step| match &step.action {
            Action::ChangeCredentials { used, .. } => &used[..],
            _ => &[],
        });
        let own = sets.filter(|(id, _)| *id == old.id.to_string());
        own.filter_map(|(_, times)| last_recovery_code_use(old, times))
            .max()
    }

    /// The accounts that have held this account's credentials, in order. The last one still has
    /// them.
    fn credential_holders(&self) -> Result<Vec<&AccountId>, EngineError> {
        let (mut all, mut next) = (Vec::new(), self.holders.first());
        while let Some(id) = next.filter(|id| !all.contains(id)) {
            all.push(id);
            let steps = self.group.steps_of(id);
            if self
                .history
                .has_own_credentials_after_merge(&self.realm.value, id, steps)?
            {
                break;
            }
            // A successor cluster that lacks the merge may have written the account's row, but not
            // its credentials. They are then still with the survivor of the last merge.
            let earlier = match steps.iter().rfind(|step| is_merge(step)).map(|step| &step.action) {
                Some(Action::Merge(survivor)) if self.merged.is_none() => Some(survivor),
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

    fn new_finding(&self, change: Change, part: Option<Part>, attribution: Attribution) -> Finding {
        Finding {
            change,
            outcome: if attribution.is_spared {
                Outcome::Spared
            } else {
                Outcome::LeftOut
            },
            realm: self.realm.clone(),
            account: self.restored.id.clone(),
            part,
            authors: attribution.authors,
            use_time: None,
            merged_into: self.is_merged().then(|| self.last.id.clone()),
            awaits_purge: self.restored.state() == AccountState::PendingDeletion,
            is_last_second_factor: false,
        }
    }

    /// Finds two kinds of differences: later restrictions in force that the restored account lacks
    /// or that end earlier there, and restored restrictions that were lifted later.
    fn diff_restrictions(&self, view: &Arc<dyn View>, now: Millis) -> Result<AccountFindings, EngineError> {
        let restored = &self.restored.restrictions;
        let (id, starts) = (&self.holders[0], &self.history.starts);
        let first = self
            .group
            .initial_state(|id| self.history.restrictions_in_view(view, self.realm, id))?;
        let last = self
            .group
            .final_state(&first, starts, MergeGroupState::apply_step);
        let real = match self.merged.is_some() && *last.final_merge_survivor(id) == self.restored.id {
            // The survivor of the merge is compared separately.
            true => Vec::new(),
            false => last.restrictions(id),
        };
        let wanted = self.group.restrictions(id, &real, &first, starts);
        let mistakes = real
            .iter()
            .filter(|one| !has_restriction_at_least_as_long(&wanted, one));
        let all = wanted
            .iter()
            .map(|one| (one, false))
            .chain(mistakes.map(|one| (one, true)));
        let mut findings = Vec::new();
        let mut name = |change, one: &Restriction, attribution| {
            findings.push(self.new_finding(change, Some(Part::Restriction(one.clone())), attribution));
        };
        for (new, is_spared) in
            all.filter(|(new, _)| new.is_in_force(now) && !has_restriction_at_least_as_long(restored, new))
        {
            let steps = || self.group.steps().filter(|step| step.is_spared == is_spared);
            let attribution =
                Attribution::from_steps(steps().filter(|step| step.imposed_restriction(&new.code).is_some()))
                    .or_else(|| Attribution::from_steps(steps().filter(|step| is_merge(step))));
            let authors = attribution.unwrap_or_default().authors;
            name(Change::Restricted, new, Attribution { authors, is_spared });
        }
        for old in restored
            .iter()
            .filter(|old| old.is_in_force(now) && !has_restriction_at_least_as_long(&real, old))
        {
            let lifts = |step: &Step| {
                step.changes_restriction(&old.code)
                    && matches!(step.action, Action::Restrict { lifts: true, .. })
            };
            if let Some(attribution) = self.authors_of_steps(lifts) {
                let is_spared = has_restriction_at_least_as_long(&wanted, old);
                name(
                    Change::Lifted,
                    old,
                    Attribution {
                        is_spared,
                        ..attribution
                    },
                );
            }
        }
        Ok(AccountFindings {
            findings,
            is_sealed: false,
        })
    }

    /// Finds the identifiers that were removed later. A removed email address may belong to a
    /// stranger by now, who could use it to reset the password.
    fn diff_identifiers(&self) -> AccountFindings {
        let removed = self.restored.identifiers.iter().filter_map(|one| {
            let attribution = Attribution::from_steps(
                self.group
                    .identifier_removal_step(&claim_key(&self.realm.value, one), &self.holders),
            )?;
            Some(self.new_finding(
                Change::Removed,
                Some(Part::Identifier(one.clone().into())),
                attribution,
            ))
        });
        AccountFindings {
            findings: removed.collect(),
            is_sealed: false,
        }
    }

    fn restored_credentials(&self, view: &Arc<dyn View>) -> Result<Option<Vec<Credential>>, EngineError> {
        match &self.merged {
            Some(id) => self
                .history
                .credentials_moved_by_merge(view, self.realm, (id, &self.restored.id)),
            None => self
                .history
                .credentials(Some(view), self.realm, &self.restored.id),
        }
    }

    fn diff_credentials(&self, view: &Arc<dyn View>) -> Result<AccountFindings, EngineError> {
        let restored = self.restored_credentials(view)?;
        let credential_holders = self.credential_holders()?;
        let holder = credential_holders.last().copied().unwrap_or(&self.last.id);
        let last = self.history.credentials(None, self.realm, holder)?;
        let Some((restored, last)) = restored.zip(last) else {
            let attribution =
                Some(self.callers_that_changed_credential(None)).filter(|one| !one.authors.is_empty());
            let changed = attribution
                .map(|attribution| self.new_finding(Change::CredentialsChanged, None, attribution));
            return Ok(AccountFindings {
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
        // Any added credential counts as a replacement, because users often add a new device first,
        // and revoke the old one afterwards.
        let is_replaced = |old: &Credential| last.iter().any(|new| succeeds(old, new) || is_added(&new));
        let is_factor = |one: &Credential| one.value.kind() != CredentialKind::PasswordHash;
        let unseen = self.history.notes(&self.realm.value, holder)?.unseen;
        let unmoved = self
            .history
            .credentials_left_by_unapplied_merges(&self.realm.value, &credential_holders)?;
        let is_unseen = |old: &Credential| {
            let own = old.id.to_string();
            unmoved.contains(&own)
                || (unseen.iter().any(|(id, _)| *id == own) && !last.iter().any(|new| succeeds(old, new)))
        };
        let keeps_factor = restored
            .iter()
            .any(|old| is_factor(old) && (is_secret_still_accepted(old, &last) || is_unseen(old)));
        let mut found = Vec::new();
        let mut name = |change, one: &Credential, used: Option<Millis>| {
            let attribution = match used {
                Some(_) => Attribution::default(),
                None => self.callers_that_changed_credential(Some(one.id)),
            };
            let part = Part::Credential(one.id, one.value.kind());
            found.push(Finding {
                use_time: used,
                is_last_second_factor: is_factor(one) && !keeps_factor,
                ..self.new_finding(change, Some(part), attribution)
            });
        };
        for old in restored.iter().filter(|old| !is_unseen(old)) {
            let new = last
                .iter()
                .find(|new| has_same_secret(old, new) && !self.is_revoked_secret(old, new));
            let is_back = || new.is_some() || self.callers_that_changed_credential(Some(old.id)).is_spared;
            let used = new.and_then(|new| last_recovery_code_use(old, &recovery_code_use_times(new)));
            match used.or_else(|| self.last_recorded_recovery_code_use(old).filter(|_| is_back())) {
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
        Ok(AccountFindings {
            findings: found,
            is_sealed: false,
        })
    }
}

fn is_merge(step: &Step) -> bool {
    matches!(step.action, Action::Merge(_) | Action::Unmerge(_))
}
