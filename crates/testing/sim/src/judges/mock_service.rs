//! A small in-memory account service that is correct, or has one planted bug. It is used to test
//! the judges.
//!
//! It executes one call at a time. It keeps the rows of every log index, so that a stale read can
//! return old ones. In [`random_run`], five clients use it. Some answers are lost, some requests
//! are retried, and some are executed long after the client has given up.

mod clients;

use std::collections::BTreeMap;

pub(crate) use self::clients::{Run, random_run, run_with_bug};
use super::model::{self, Account, Evaluation, Present, Refusal};
use super::testing::Random;
use crate::history::*;

/// The rules of the mock service, in milliseconds.
pub(crate) const RULES: Rules = Rules {
    clock_error_ms: 0,
    quarantine_ms: 40,
    deletion_grace_ms: 60,
};

/// The start of a run, in milliseconds since the epoch.
const EPOCH_MS: u64 = 1_000_000;

#[derive(Debug, Clone)]
struct Row {
    account: Account,
    revision: u64,
    update_time_ms: u64,
    purge_time_ms: Option<u64>,
}

/// The rows of the service at one log index.
#[derive(Debug, Clone, Default)]
struct ServiceRows {
    accounts: BTreeMap<String, Row>,
    /// The owner, and the end of the quarantine if the identifier was removed.
    claims: BTreeMap<String, (String, Option<u64>)>,
}

/// A bug that the service can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A linearizable read returns a random older state.
    StaleRead,
    /// A read with a staleness bound returns a random older state.
    BoundIgnored,
    /// A read with a consistency token returns a random older state.
    TokenIgnored,
    /// The accounts in one answer come from different versions of the rows.
    TornAnswer,
    /// Some changes are acknowledged but not made.
    LostWrite,
    /// Some retried requests are executed again.
    DoubleEffect,
    /// Refusals are not recorded, so a retry may succeed.
    RefusalForgotten,
    /// A change is made, but the answer is a refusal.
    NoButDone,
    /// The etag is ignored.
    EtagIgnored,
    /// There is no check whether an identifier is taken.
    IdentifierShared,
    /// Removed identifiers are free immediately.
    QuarantineSkipped,
    /// The row that records an identifier's owner remains after the identifier is removed.
    ClaimKept,
    /// A read's consistency token has a later log index than the rows that the read returned.
    TokenAhead,
    /// The last changes are missing from the final stored state.
    EndForgotten,
}

/// The mock service. It executes one call at a time.
#[derive(Default)]
pub(crate) struct MockService {
    bug: Option<Bug>,
    /// The service's rows after each log entry, with the entry's time. The last element is the
    /// current state.
    versions: Vec<(u64, ServiceRows)>,
    records: BTreeMap<(String, String), Result<(u64, ImportAction), Reason>>,
    changes: Vec<Change>,
}

impl MockService {
    fn current_rows(&self) -> ServiceRows {
        self.versions
            .last()
            .map(|(_, rows)| rows.clone())
            .unwrap_or_default()
    }

    fn last_log_index(&self) -> u64 {
        self.versions.len() as u64
    }

    /// Executes a call at the time `at`, in nanoseconds. A read that may be stale can get earlier
    /// rows.
    fn execute_call(&mut self, operation: &Operation, at: u64, random: &mut Random) -> Outcome {
        let now_ms = EPOCH_MS + at / 1_000_000;
        self.purge_due_accounts(at, now_ms);
        if random.chance(20) {
            self.end_restrictions(at, now_ms);
        }
        match operation.input.changed_account() {
            Some(account) => self.mutate(account, operation, at, random),
            None => self.read(operation, at, random),
        }
    }

    fn purge_due_accounts(&mut self, at: u64, now_ms: u64) {
        let due: Vec<String> = self
            .current_rows()
            .accounts
            .iter()
            .filter(|(_, row)| {
                let may_be_purged = matches!(&row.account, Account::Present(present) if !present.held);
                may_be_purged && row.purge_time_ms.is_some_and(|due| due <= now_ms)
            })
            .map(|(account, _)| account.clone())
            .collect();
        for account in due {
            let mut rows = self.current_rows();
            let row = rows.accounts.get_mut(&account).expect("it is there");
            let before = std::mem::replace(&mut row.account, Account::Purged);
            row.revision += 1;
            row.update_time_ms = now_ms;
            let change = (row.revision, ChangeKind::Purged);
            update_identifier_claims(&mut rows, &account, &before, &Account::Purged, now_ms);
            self.commit(at, rows, &account, Some(change), None);
        }
    }

    fn end_restrictions(&mut self, at: u64, now_ms: u64) {
        for (account, row) in self.current_rows().accounts {
            let Some(after) = model::state_after_restriction_end(&row.account) else {
                continue;
            };
            let mut rows = self.current_rows();
            let revision = row.revision + 1;
            let row = Row {
                account: after,
                revision,
                update_time_ms: now_ms,
                ..row
            };
            rows.accounts.insert(account.clone(), row);
            self.commit(at, rows, &account, Some((revision, ChangeKind::Updated)), None);
        }
    }

    fn commit(
        &mut self,
        at: u64,
        rows: ServiceRows,
        account: &str,
        change: Option<(u64, ChangeKind)>,
        request_id: Option<String>,
    ) {
        self.versions.push((at, rows));
        if let Some((revision, kind)) = change {
            self.changes.push(Change {
                position: self.last_log_index(),
                time_ms: EPOCH_MS + at / 1_000_000,
                account: account.to_owned(),
                revision,
                kind,
                request_id,
            });
        }
    }

    fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    fn mutate(&mut self, account: &str, operation: &Operation, at: u64, random: &mut Random) -> Outcome {
        let input = &operation.input;
        let id = match input {
            Input::ImportItem { import, index, .. } => format!("{import} {index}"),
            _ => operation.request_id.clone().unwrap_or_default(),
        };
        let key = (account.to_owned(), id.clone());
        let again = self.has_bug(Bug::DoubleEffect) && random.chance(50);
        let forgotten = |result: &Result<_, Reason>| self.has_bug(Bug::RefusalForgotten) && result.is_err();
        let record = self
            .records
            .get(&key)
            .filter(|result| !again && !forgotten(result));
        let result = match record.cloned() {
            Some(result) => result,
            None => match self.apply_mutation(account, input, id, at, random) {
                Err(reason @ Reason::EtagMismatch { .. }) => return Outcome::DefinitelyNot(reason),
                result => result,
            },
        };
        self.records.insert(key, result.clone());
        if self.has_bug(Bug::NoButDone) && random.chance(10) {
            return Outcome::DefinitelyNot(Reason::Other("OVERLOADED".into()));
        }
        match result {
            Err(reason) => Outcome::DefinitelyNot(reason),
            Ok((revision, action)) if matches!(input, Input::ImportItem { .. }) => Outcome::Ok {
                output: Output::Imported { action, revision },
                position: None,
            },
            Ok((revision, _)) => Outcome::Ok {
                output: Output::Changed {
                    revision,
                    account: account_view(account, &self.current_rows().accounts[account]),
                },
                position: Some(self.last_log_index()),
            },
        }
    }

    fn apply_mutation(
        &mut self,
        account: &str,
        input: &Input,
        id: String,
        at: u64,
        random: &mut Random,
    ) -> Result<(u64, ImportAction), Reason> {
        let now_ms = EPOCH_MS + at / 1_000_000;
        let mut rows = self.current_rows();
        let row = rows.accounts.get(account);
        let before = row.map_or(Account::Absent, |row| row.account.clone());
        let purge_time_ms = row.and_then(|row| row.purge_time_ms);
        let last = row.map_or(0, |row| row.revision);
        let evaluated = self.evaluate(&rows, account, &before, input, now_ms);
        let after = match evaluated {
            Ok(after) => after,
            Err(reason) => {
                self.commit(at, rows, account, None, None);
                return Err(reason);
            }
        };
        let revision = after.revision().unwrap_or(last + 1);
        if after == before {
            self.commit(at, rows, account, None, None);
            return Ok((revision, ImportAction::Skipped));
        }
        if !self.has_bug(Bug::ClaimKept) {
            update_identifier_claims(&mut rows, account, &before, &after, now_ms);
        }
        let created = before == Account::Absent;
        let (kind, purge_time_ms) = match input {
            _ if created => {
                let due = now_ms + RULES.deletion_grace_ms / 2;
                (ChangeKind::Created, input.may_lead_to_purge().then_some(due))
            }
            Input::ChangeIdentifiers { .. } => (ChangeKind::IdentifiersChanged, purge_time_ms),
            Input::Delete { .. } => (
                ChangeKind::DeletionRequested,
                Some(now_ms + RULES.deletion_grace_ms),
            ),
            Input::Undelete { .. } => (ChangeKind::Undeleted, None),
            _ if after == Account::Purged => (ChangeKind::Purged, Some(now_ms)),
            _ => (ChangeKind::Updated, purge_time_ms),
        };
        let row = Row {
            account: after,
            revision,
            update_time_ms: now_ms,
            purge_time_ms,
        };
        if self.has_bug(Bug::LostWrite) && !created && random.chance(20) {
            return Ok((revision, ImportAction::Updated));
        }
        rows.accounts.insert(account.to_owned(), row);
        self.commit(at, rows, account, Some((revision, kind)), Some(id));
        let action = if created {
            ImportAction::Created
        } else {
            ImportAction::Updated
        };
        Ok((revision, action))
    }

    /// Draws the version of the rows that a read returns. Version 0 is the empty initial state.
    fn pick_state_version_to_read(&self, consistency: Consistency, at: u64, random: &mut Random) -> usize {
        let least = match consistency {
            Consistency::Linearizable if self.has_bug(Bug::StaleRead) => 0,
            Consistency::Linearizable => self.versions.len(),
            Consistency::Stale { max_ms: Some(_) } if self.has_bug(Bug::BoundIgnored) => 0,
            Consistency::Stale { max_ms } => {
                let oldest = max_ms.map_or(0, |max| at.saturating_sub(max * 1_000_000));
                self.versions.partition_point(|(time, _)| *time <= oldest)
            }
            Consistency::AtLeast { .. } if self.has_bug(Bug::TokenIgnored) => 0,
            Consistency::AtLeast { position, .. } => position as usize,
        };
        least + random.below((self.versions.len() - least) as u64 + 1) as usize
    }

    fn read(&self, operation: &Operation, at: u64, random: &mut Random) -> Outcome {
        let consistency = operation.input.consistency().expect("a read");
        let version = self.pick_state_version_to_read(consistency, at, random);
        let empty = ServiceRows::default();
        let rows = version.checked_sub(1).map_or(&empty, |at| &self.versions[at].1);
        // With the bug `TornAnswer`, every second account in the response is read from an older
        // version.
        let torn = match self.has_bug(Bug::TornAnswer) {
            true => version.checked_sub(1 + random.below(4) as usize),
            false => None,
        };
        let before = torn
            .and_then(|at| self.versions.get(at))
            .map_or(rows, |(_, rows)| rows);
        let row = |account: &str| match account {
            "b" | "d" => before.accounts.get(account),
            _ => rows.accounts.get(account),
        };
        let one = |account: &str| match row(account) {
            None => Output::NotFound,
            Some(row) if row.account == Account::Purged => Output::Purged,
            Some(row) => Output::Account(account_view(account, row)),
        };
        let listed = || {
            let there = rows
                .accounts
                .iter()
                .filter(|(_, row)| row.account != Account::Purged);
            there
                .map(|(account, row)| account_view(account, row))
                .collect::<Vec<_>>()
        };
        let output = match &operation.input {
            Input::Get { account, .. } => one(account),
            Input::Lookup { identifier, .. } => match rows.claims.get(identifier) {
                Some((owner, None)) => one(owner),
                _ => Output::NotFound,
            },
            Input::BatchGet { accounts, .. } => {
                let mut batch = (Vec::new(), Vec::new());
                for account in accounts {
                    match one(account) {
                        Output::Account(view) => batch.0.push(view),
                        _ => batch.1.push(account.clone()),
                    }
                }
                Output::Batch {
                    accounts: batch.0,
                    not_found: batch.1,
                    unread: Vec::new(),
                }
            }
            _ => Output::Page {
                accounts: listed(),
                last: true,
            },
        };
        let position = match output {
            Output::NotFound | Output::Purged => None,
            _ if self.has_bug(Bug::TokenAhead) => Some(self.last_log_index()),
            _ => Some(version as u64),
        };
        Outcome::Ok { output, position }
    }

    fn end_state(&self) -> EndState {
        let last = self
            .versions
            .len()
            .checked_sub(if self.has_bug(Bug::EndForgotten) { 6 } else { 1 });
        let rows = last
            .and_then(|at| self.versions.get(at))
            .map(|(_, rows)| rows.clone());
        let rows = rows.unwrap_or_default();
        let accounts = rows
            .accounts
            .iter()
            .map(|(account, row)| account_view(account, row));
        let claims = rows.claims.iter().map(|(identifier, (owner, until))| ClaimView {
            identifier: Some(identifier.clone()),
            owner: owner.clone(),
            quarantined_until_ms: *until,
        });
        EndState {
            node: 1,
            applied: self.last_log_index(),
            accounts: accounts.collect(),
            claims: claims.collect(),
            changes: self.changes.clone(),
            changes_from: 0,
            rows: BTreeMap::new(),
        }
    }
}

impl MockService {
    fn evaluate(
        &self,
        rows: &ServiceRows,
        account: &str,
        before: &Account,
        input: &Input,
        now_ms: u64,
    ) -> Result<Account, Reason> {
        let mut input = input.clone();
        if let (true, Input::Update { if_etag, .. }) = (self.has_bug(Bug::EtagIgnored), &mut input) {
            *if_etag = None;
        }
        let after = match model::evaluate(before, &input) {
            Evaluation::Becomes(after) => after,
            Evaluation::Stays => before.clone(),
            Evaluation::No(Refusal::Exists) => return Err(Reason::AccountExists),
            Evaluation::No(Refusal::NotFound) => return Err(Reason::AccountNotFound),
            Evaluation::No(Refusal::Purged) => return Err(Reason::AccountPurged),
            Evaluation::No(Refusal::Forbidden) => return Err(Reason::StateForbids { state: None }),
            Evaluation::No(Refusal::Unrestricted) => return Err(Reason::RestrictionNotFound),
            Evaluation::No(Refusal::NotHeld) => return Err(Reason::LegalHoldNotFound),
            Evaluation::No(Refusal::Held) => return Err(Reason::LegalHold),
            Evaluation::No(Refusal::Etag) => {
                return Err(Reason::EtagMismatch {
                    current: before.revision(),
                });
            }
            Evaluation::No(Refusal::Identifiers) => {
                let own = input
                    .added_identifiers()
                    .iter()
                    .find(|one| before.has_identifier(one))
                    .cloned();
                return Err(match own {
                    Some(_) => Reason::IdentifierUnavailable { identifier: own },
                    None => Reason::IdentifierNotFound { identifier: None },
                });
            }
        };
        let taken = input.added_identifiers().iter().find(|one| {
            rows.claims.get(*one).is_some_and(|(owner, until)| match until {
                None => !before.has_identifier(one) && !self.has_bug(Bug::IdentifierShared),
                Some(until) => owner != account && now_ms < *until && !self.has_bug(Bug::QuarantineSkipped),
            })
        });
        match taken {
            Some(one) if after != *before => Err(Reason::IdentifierUnavailable {
                identifier: Some(one.clone()),
            }),
            _ => Ok(after),
        }
    }
}

fn update_identifier_claims(
    rows: &mut ServiceRows,
    account: &str,
    before: &Account,
    after: &Account,
    now_ms: u64,
) {
    let identifiers = |account: &Account| match account {
        Account::Present(Present { identifiers, .. }) => identifiers.clone(),
        Account::Absent | Account::Purged => Default::default(),
    };
    let (had, has) = (identifiers(before), identifiers(after));
    for left in had.difference(&has) {
        let until = Some(now_ms + RULES.quarantine_ms);
        rows.claims.insert(left.clone(), (account.to_owned(), until));
    }
    for taken in has.difference(&had) {
        rows.claims.insert(taken.clone(), (account.to_owned(), None));
    }
}

fn account_view(account: &str, row: &Row) -> AccountView {
    let (restricted, held) = match &row.account {
        Account::Present(present) => (present.restricted, present.held),
        Account::Absent | Account::Purged => (false, false),
    };
    let (fingerprint, identifiers, state) = match &row.account {
        Account::Present(present) => (
            present.fingerprint.clone(),
            present.identifiers.iter().cloned().collect(),
            present.state(),
        ),
        Account::Absent | Account::Purged => (String::new(), Vec::new(), State::Deleted),
    };
    AccountView {
        account: account.to_owned(),
        revision: row.revision,
        fingerprint,
        identifiers,
        state,
        update_time_ms: row.update_time_ms,
        purge_time_ms: row.purge_time_ms,
        restricted,
        held,
    }
}
