//! Repeats [later erasures](Later) in a restored state, with the account rules, before its cluster
//! exists.
//!
//! A person may have had other accounts at the restored moment than at the purge. So the merges
//! are put right first. An account that was merged into the purged one later is purged, too. A
//! merge that was undone later is undone, because the other account is another person's.
//!
//! The rows of items and the text in the logs are left to the new cluster. It is asked for a pass,
//! which begins when it starts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_accounts::{
    self as accounts, Context, Evaluation, Lifecycle, Operation, Outcome, Privacy, Request, SAFEGUARDS_LEVEL,
    Versioned, View as _, kind,
};
use holdfast_consensus::Amending;
use holdfast_keys::Keyring;
use holdfast_machine::{Body, Mutation};
use holdfast_markers::planted;
use holdfast_storage::engine::EngineError;
use holdfast_storage::schema::ledger::{self, Entry, Stages};
use holdfast_storage::schema::{self, RowView, audit, realm_purge, usage};
use holdfast_types::{
    AccountId, Actor, AuditEntry, AuditGroup, AuditKind, AuditPlace, AuditedCall, Caller, Deletion, Erasure,
    MergeObstacle, Millis, Realm, Refusal,
};

use crate::{BackupError, Later};

/// The caller of the changes.
const CALLER: &str = "holdfast";

/// What to repeat, and what an operator has decided.
pub struct Erasing<'e> {
    /// The cluster that had the state.
    pub cluster_id: &'e str,
    /// The erasures. Its gaps are accepted.
    pub later: &'e Later,
    /// The names of the accounts and realms that come back although they were purged.
    pub spared: &'e BTreeSet<String>,
    /// Who has accepted gaps or spared accounts, and why.
    pub actor: &'e Actor,
    /// The keys of the state.
    pub ring: &'e Arc<Keyring>,
    /// The time of the restore.
    pub now: Millis,
}

/// What has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Repeated {
    /// The accounts that were purged.
    pub accounts: u64,
    /// The realms whose purge has begun.
    pub realms: u64,
    /// The purpose keys that were destroyed.
    pub keys: u64,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
enum Failed {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Apply(#[from] std::io::Error),
    #[error("account {0} cannot be changed: {1}")]
    Rules(AccountId, String),
}

impl Erasing<'_> {
    /// The spared names that no later purge is about.
    pub fn unknown_spared(
        &self,
        view: &dyn holdfast_storage::engine::View,
    ) -> Result<Vec<String>, EngineError> {
        let mut unknown = self.spared.clone();
        for realm in schema::realm::all(view) {
            let realm = realm?.value;
            for entry in self.later.entries.iter().filter(|entry| entry.is_of(&realm)) {
                unknown.remove(&name_of(&realm, &entry.erasure).unwrap_or_default());
            }
        }
        Ok(unknown.into_iter().collect())
    }

    /// Repeats the erasures, and gives the state the stages of a new cluster.
    ///
    /// # Errors
    /// If the disk fails, a key is missing, or the rules refuse a change. The state must then not
    /// be used.
    pub async fn apply(&self, state: &mut Amending) -> Result<Repeated, BackupError> {
        let applied = self.apply_all(state).await;
        applied.map_err(|error| BackupError::Erasures(format!("later erasures cannot be repeated: {error}")))
    }

    async fn apply_all(&self, state: &mut Amending) -> Result<Repeated, Failed> {
        let then = state.state().stamp.millis();
        let (mut repeated, has_entries) = (Repeated::default(), !self.later.entries.is_empty());
        if has_entries {
            // The old cluster has had this level, or it would have no ledger.
            state
                .apply(
                    Body::RaiseFeatureLevel {
                        level: SAFEGUARDS_LEVEL,
                    },
                    then,
                )
                .await?;
            let realms: Vec<_> = schema::realm::all(&*state.view()).collect::<Result<_, _>>()?;
            let realms = realms
                .into_iter()
                .filter(|realm| realm.value.deletion.is_none_or(|one| !one.purged));
            let realms: Vec<_> = realms.map(Arc::new).collect();
            let mut people = Vec::new();
            // All merges are undone first, while the log clock has not passed their deadlines.
            for realm in &realms {
                people.push(
                    InRealm {
                        erasing: self,
                        state,
                        realm,
                    }
                    .sort_out()
                    .await?,
                );
            }
            for (realm, people) in realms.iter().zip(people) {
                InRealm {
                    erasing: self,
                    state,
                    realm,
                }
                .erase(people, &mut repeated)
                .await?;
            }
        }
        let view = state.view();
        let (mut stages, last) = (ledger::stages(&*view)?, ledger::last(&*view)?);
        let ancestors = stages
            .value
            .ancestors
            .iter()
            .cloned()
            .chain([self.cluster_id.to_owned()]);
        // Even a state that was clean has come here through older rows, if the log was replayed.
        stages.value = Stages {
            ancestors: ancestors.collect(),
            inherited: last,
            asked: last,
            ..Stages::default()
        };
        let mut mutation = stages.mutation();
        mutation.extend(self.audited(state)?);
        state.apply(Body::Mutate(mutation), then).await?;
        Ok(repeated)
    }

    /// The records of the operator's decisions.
    fn audited(&self, state: &Amending) -> Result<Mutation, EngineError> {
        let entry = |request: String, account: &str| AuditEntry {
            time: self.now,
            request,
            account: account.to_owned(),
            count: 1,
            accounts_read: 0,
        };
        let spared = self.spared.iter().map(|name| {
            let account = if name.contains("/accounts/") { name } else { "" };
            entry(serde_json::json!({ "spare": name }).to_string(), account)
        });
        let gaps = self
            .later
            .gaps
            .iter()
            .map(|gap| entry(serde_json::json!({ "accept": gap }).to_string(), ""));
        let entries: Vec<AuditEntry> = spared.chain(gaps).collect();
        let mut mutation = Mutation::default();
        if !entries.is_empty() && state.state().feature_level > 1 {
            let call = AuditedCall {
                caller: CALLER.into(),
                method: "restore".into(),
                actor: self.actor.actor.clone(),
                reason: self.actor.reason.clone(),
                ..AuditedCall::default()
            };
            let place = AuditPlace {
                time: self.now,
                node: 0,
                kind: AuditKind::Act,
            };
            let records = audit::encode(place.time, place.kind, &[AuditGroup { call, entries }]);
            mutation
                .writes
                .push(audit::append(&*state.view(), place, &records)?);
        }
        Ok(mutation)
    }
}

/// The name of what a purge has removed.
fn name_of(realm: &Realm, erasure: &Erasure) -> Option<String> {
    match erasure {
        Erasure::Purged { account, .. } => Some(format!("realms/{}/accounts/{account}", realm.id)),
        Erasure::RealmPurged => Some(format!("realms/{}", realm.id)),
        _ => None,
    }
}

/// For each purged account, those that were a part of it in the end.
type People = BTreeMap<AccountId, Vec<AccountId>>;

struct InRealm<'r> {
    erasing: &'r Erasing<'r>,
    state: &'r mut Amending,
    realm: &'r Arc<Versioned<Realm>>,
}

impl<'r> InRealm<'r> {
    /// The later entries of this realm, without what is spared.
    fn entries(&self) -> impl Iterator<Item = &'r Entry> + use<'r> {
        let (erasing, realm) = (self.erasing, &self.realm.value);
        let is_spared = move |entry: &Entry| {
            name_of(realm, &entry.erasure).is_some_and(|name| erasing.spared.contains(&name))
        };
        erasing
            .later
            .entries
            .iter()
            .filter(move |entry| entry.is_of(realm) && !is_spared(entry))
    }

    fn rows(&self) -> RowView {
        let rows = RowView::new(self.state.view(), self.realm.clone());
        rows.opening(self.erasing.ring).for_a_plan(self.state.state())
    }

    /// The survivor of each account that was merged in the end.
    fn survivors(&self) -> Result<BTreeMap<AccountId, AccountId>, EngineError> {
        let (mut survivors, view) = (BTreeMap::new(), self.state.view());
        let earlier =
            ledger::stored_after(&*view, 0).map(|stored| Ok::<_, EngineError>(Entry::decode(&stored?)?));
        for entry in earlier.chain(self.entries().cloned().map(Ok)) {
            let entry = entry?;
            match entry.erasure {
                _ if entry.realm != self.realm.value.number => {}
                Erasure::Merged { account, survivor } => drop(survivors.insert(account, survivor)),
                Erasure::MergeUndone(account) => drop(survivors.remove(&account)),
                Erasure::Purged { account, merged } => {
                    survivors.extend(merged.into_iter().map(|one| (one, account.clone())))
                }
                _ => {}
            }
        }
        Ok(survivors)
    }

    /// Finds the accounts of each purged person, and separates them from those of other people.
    async fn sort_out(mut self) -> Result<People, Failed> {
        let purged = self.entries().filter_map(|entry| match &entry.erasure {
            Erasure::Purged { account, .. } => Some((account.clone(), vec![account.clone()])),
            _ => None,
        });
        let mut people: People = purged.collect();
        if people.is_empty() {
            return Ok(people);
        }
        let survivors = self.survivors()?;
        for merged in survivors.keys().filter(|_| !planted!("merge-not-followed")) {
            // Imported merges may form a circle.
            let chain =
                std::iter::successors(Some(merged), |one| survivors.get(*one)).take(survivors.len() + 1);
            if let Some(accounts) = chain.last().and_then(|last| people.get_mut(last)) {
                accounts.push(merged.clone());
            }
        }
        for account in people.values().flatten() {
            self.finish_move(account).await?;
            let rows = self.rows();
            let own = rows
                .standing(account)?
                .and_then(|row| row.value.merge)
                .map(|merge| (account.clone(), merge.survivor));
            let remains = rows
                .get::<kind::Remains>(account)?
                .into_iter()
                .flat_map(|row| row.value);
            let merges: Vec<_> = own
                .into_iter()
                .chain(remains.map(|one| (one.account.id, account.clone())))
                .collect();
            for (merged, survivor) in merges {
                if survivors.get(&merged) != Some(&survivor) {
                    self.finish_move(&survivor).await?;
                    self.finish_move(&merged).await?;
                    self.change(&merged, Operation::Lifecycle(Lifecycle::UndoMerge), Millis(0))
                        .await?;
                    self.finish_move(&merged).await?;
                }
            }
        }
        Ok(people)
    }

    async fn erase(mut self, mut people: People, repeated: &mut Repeated) -> Result<(), Failed> {
        for entry in self.entries() {
            let time = entry.stamp.millis();
            match &entry.erasure {
                Erasure::Purged { account, .. } => {
                    for account in people.remove(account).into_iter().flatten() {
                        let existed = self.rows().has_account(&account)?;
                        let changed = self
                            .change(&account, Operation::Privacy(Privacy::PurgeAgain), time)
                            .await?;
                        repeated.accounts += u64::from(existed && changed);
                    }
                }
                Erasure::Withdrawn { accounts, key } if !planted!("withdrawn-key-returns") => {
                    for account in accounts {
                        let Some(holder) = accounts::find_person(&self.rows(), account)? else {
                            continue;
                        };
                        let operation = Operation::Privacy(Privacy::WithdrawAgain(*key));
                        repeated.keys += u64::from(self.change(&holder.id, operation, time).await?);
                    }
                }
                Erasure::RealmPurged => {
                    let deletion = Deletion {
                        request_time: time,
                        purge_time: time,
                        purged: true,
                    };
                    let begin = realm_purge::begin(&*self.state.view(), self.realm, deletion)?;
                    repeated.realms += 1;
                    return Ok(self.state.apply(Body::Mutate(begin), time).await?);
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Neither a purge nor an undo is possible while items move.
    async fn finish_move(&mut self, account: &AccountId) -> Result<(), Failed> {
        loop {
            let log_clock = self.state.state().stamp.millis();
            let Some((from, step)) =
                schema::item::next_move(&self.rows(), self.erasing.ring, account, log_clock)?
            else {
                return Ok(());
            };
            if !self.change(&from, Operation::Tidy(step), log_clock).await? {
                return Err(Failed::Rules(from, "its items do not move".into()));
            }
        }
    }

    /// Does what the sequencer does with a request. Returns whether anything has changed.
    async fn change(
        &mut self,
        account: &AccountId,
        operation: Operation,
        time: Millis,
    ) -> Result<bool, Failed> {
        let (rows, realm, log_clock) = (self.rows(), &self.realm.value, self.state.state().stamp.millis());
        let request = Request {
            realm: realm.number,
            caller: Caller::new(CALLER),
            actor: Actor::default(),
            request_id: None,
            account: account.clone(),
            operation,
        };
        let refused = |why: String| Failed::Rules(account.clone(), why);
        let plan = match accounts::evaluate(
            &rows,
            &Context {
                realm,
                now: time.max(log_clock),
                log_clock,
            },
            &request,
        ) {
            Ok(Evaluation::Propose(plan)) => plan,
            other => return Err(refused(format!("{:?}", other.err()))),
        };
        match &plan.outcome {
            // Such a merge was final before the restored moment, so it was never undone.
            Outcome::Refused {
                refusal: Refusal::MergeForbidden(MergeObstacle::Final),
                ..
            } => return Ok(false),
            Outcome::Refused { refusal, .. } => return Err(refused(format!("{refusal:?}"))),
            _ if plan.writes.is_empty() => return Ok(false),
            _ => {}
        }
        let (view, mut mutation) = (rows.stored(), schema::encode_changes(&rows, &plan)?);
        for (payer, by) in &plan.growth {
            let sum = usage::grown(view, realm.number, payer)? + *by;
            mutation.writes.push(usage::write(realm.number, payer, sum));
        }
        mutation.extend(ledger::append(
            view,
            plan.erasures.iter().map(|one| (Some(realm), one)),
        )?);
        schema::keys::seal(
            &mut mutation.writes,
            schema::keys::read(view)?.value.current(),
            self.erasing.ring,
        )?;
        self.state.apply(Body::Mutate(mutation), time).await?;
        Ok(true)
    }
}
