//! Deletes the free text about erased people from the change log and the audit log: reasons, the
//! codes of restrictions, the keys of items, and audited requests. Who did what and when stays.
//! Their login events are deleted whole.
//!
//! The logs are scanned, and each account with such text is looked up. So no list of erased
//! accounts is needed. The scan also finds what was written after a purge or about a merged
//! account.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_accounts::{DueAction, Versioned, find_final_survivor, is_restriction_code_field};
use holdfast_machine::{EventLog, Guard, Mutation, layout};
use holdfast_markers::sizes::REDACTION_ROWS_MAX;
use holdfast_types::{
    AccountId, AccountState, AuditKind, Bucket, Millis, Realm, RealmNumber, RowKind, Stamp,
};

use super::cursor::Cursor;
use super::{RowView, SHARD, change, decode_message, due, encode_message, ledger, realm, row};
use crate::engine::{EngineError, Row, View};
use crate::proto;

/// A step of the redaction scan ends early once it has read this many bytes.
const STEP_BYTES_MAX: usize = 256 * 1024;

/// The progress of the redaction scan.
#[derive(Clone)]
pub struct Progress {
    /// The key ranges that remain to be scanned, each with its row kind. The last one is next.
    ranges: Vec<(RowKind, Bound<Bytes>, Bytes)>,
}

impl Progress {
    /// A scan of the audit log, and of the changes and login events up to this log index.
    pub fn through(index: u64) -> Self {
        let [changes, logins] = [EventLog::Changes, EventLog::Logins].map(|log| {
            (
                RowKind::Change,
                Bound::Included(log.key(SHARD, 0, 0)),
                log.key(SHARD, index + 1, 0),
            )
        });
        let [first, end] = [RowKind::Audit.prefix(SHARD), RowKind::Audit.prefix_end(SHARD)]
            .map(|key| Bytes::copy_from_slice(&key));
        Progress {
            ranges: vec![(RowKind::Audit, Bound::Included(first), end), logins, changes],
        }
    }
}

/// The next batch of redactions, which may be empty. `None`: the scan is complete.
pub fn step(view: &Arc<dyn View>, progress: &mut Progress) -> Result<Option<Mutation>, EngineError> {
    let Some((kind, from, end)) = progress.ranges.pop() else {
        return Ok(None);
    };
    let (people, mut step, mut read_bytes) = (Redactor::of(view, None)?, Mutation::default(), 0);
    let rows = Cursor::new(&**view, kind.family(), from, Bound::Excluded(end.clone()));
    for (count, found) in (1..).zip(rows) {
        let found = found?;
        let redacted = match kind {
            RowKind::Change if layout::decode_change_key(&found.0).is_none() => {
                if people.is_login_event_of_erased_account(&found)? {
                    step.writes.push(row::delete(kind, found.0.clone()));
                }
                None
            }
            RowKind::Change => people.redact_change(&found)?,
            _ => people.redact_audit(&found)?,
        };
        if let Some(Versioned { value, stamp }) = redacted {
            step.extend(row::replace(kind, found.0.clone(), stamp, value));
        }
        read_bytes += found.1.len();
        if count >= REDACTION_ROWS_MAX || read_bytes >= STEP_BYTES_MAX {
            progress.ranges.push((kind, Bound::Excluded(found.0), end));
            break;
        }
    }
    Ok(Some(step))
}

/// Redacts text about erased people from new audit records. A node may store its records long after
/// the audited calls, when the redaction scan has already passed their position. The returned
/// guards reject the write if a scan for later erasures has begun in the meantime.
pub fn redact_new_records(
    view: &Arc<dyn View>,
    kind: AuditKind,
    records: &Bytes,
) -> Result<(Bytes, Vec<Guard>), EngineError> {
    let stages = ledger::stages(&**view)?;
    let (begun, guards) = (stages.value.begun, stages.mutation().guards);
    let mut decoded = decode_message::<proto::AuditRecords>(RowKind::Audit.family(), records.clone())?;
    let changes = begun > 0
        && Redactor::of(view, Some(begun))?.redact(&mut decoded, kind == AuditKind::CredentialRead)?;
    Ok((
        if changes {
            encode_message(&decoded)
        } else {
            records.clone()
        },
        guards,
    ))
}

/// Whether rows of purged realms, or items of purged accounts, still await deletion. Only erasures
/// up to the entry `number` of the erasure ledger are considered.
pub fn has_purged_rows_to_delete(
    view: &Arc<dyn View>,
    number: u64,
    log_clock: Millis,
) -> Result<bool, EngineError> {
    let people = Redactor::of(view, None)?;
    // Ignore realm purges after the ledger entry `number`, so that they do not delay earlier
    // erasures. A purged realm's row has the stamp of its ledger entry, so the stamps give the
    // order.
    let stamp = ledger::entry(&**view, number)?.map(|entry| entry.stamp);
    if people.oldest_purge.is_some_and(|oldest| Some(oldest) <= stamp) {
        return Ok(true);
    }
    // A purged account has an overdue `TidyItems` deadline until all its items are deleted.
    for row in due::scheduled_actions_due_at(&**view, log_clock, Bucket(0)) {
        let row = row?;
        if let Some(rows) = people
            .realms
            .get(&row.realm)
            .filter(|_| row.action.value == DueAction::TidyItems)
            && let Some(person) = find_final_survivor(rows, &row.key.subject)?
            && ledger::account_purge_entry(&**view, row.realm, &person.id)?
                .is_some_and(|entry| entry.number <= number)
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Removes free text about erased people from change and audit records. It holds the realms that
/// are not purged, to look up accounts in them.
struct Redactor {
    realms: BTreeMap<RealmNumber, RowView>,
    /// The start of the oldest realm purge that is still running.
    oldest_purge: Option<Stamp>,
    /// Only purges up to this entry of the erasure ledger are considered. `None` means all purges.
    through: Option<u64>,
}

impl Redactor {
    fn of(view: &Arc<dyn View>, through: Option<u64>) -> Result<Self, EngineError> {
        let all: Vec<Versioned<Realm>> = realm::all(&**view).collect::<Result<_, _>>()?;
        let (purged, left): (Vec<_>, Vec<_>) = all
            .into_iter()
            .partition(|realm| realm.value.deletion.is_some_and(|deletion| deletion.purged));
        let rows =
            |realm: Versioned<Realm>| (realm.value.number, RowView::new(view.clone(), Arc::new(realm)));
        Ok(Redactor {
            realms: left.into_iter().map(rows).collect(),
            oldest_purge: purged.iter().map(|realm| realm.stamp).min(),
            through,
        })
    }

    /// Whether the account has been erased. Returns `if_absent` if the realm has no such account.
    fn is_erased(&self, rows: Option<&RowView>, account: &str, if_absent: bool) -> Result<bool, EngineError> {
        let (Some(rows), Ok(account)) = (rows, AccountId::new(account)) else {
            return Ok(true);
        };
        let Some(person) = find_final_survivor(rows, &account)? else {
            return Ok(if_absent);
        };
        Ok(match (person.state(), self.through) {
            (AccountState::Deleted, Some(through)) => {
                ledger::account_purge_entry(rows.stored(), rows.realm().number, &person.id)?
                    .is_some_and(|entry| entry.number <= through)
            }
            (state, _) => state == AccountState::Deleted,
        })
    }

    fn is_login_event_of_erased_account(&self, found: &Row) -> Result<bool, EngineError> {
        let found = change::read_row(found)?;
        let (rows, account) = (self.realms.get(&found.realm), &found.event.value.account);
        Ok(!(rows.is_some() && account.is_realm()) && self.is_erased(rows, account.as_str(), false)?)
    }

    /// The redacted record of a change event, or `None` if it needs no redaction.
    fn redact_change(&self, (key, value): &Row) -> Result<Option<Versioned<Bytes>>, EngineError> {
        const KIND: RowKind = RowKind::Change;
        let mut found = row::open(KIND, key, value, |record| {
            decode_message::<proto::ChangeEvent>(KIND.family(), record)
        })?;
        let event = &mut found.value;
        let reason = event
            .actor
            .as_mut()
            .map(|actor| std::mem::take(&mut actor.reason));
        let codes = event
            .fields
            .extract_if(.., |field| is_restriction_code_field(field));
        let has_text = codes.count() + std::mem::take(&mut event.items).len() > 0
            || reason.is_some_and(|reason| !reason.is_empty());
        let rows = self.realms.get(&RealmNumber(event.realm));
        let is_realms = rows.is_some() && event.account == AccountId::realm().as_str();
        let changes = has_text && !is_realms && self.is_erased(rows, &event.account, false)?;
        Ok(changes.then(|| found.map(|event| encode_message(&event))))
    }

    /// The redacted record of an audit log row, or `None` if it needs no redaction.
    fn redact_audit(&self, (key, value): &Row) -> Result<Option<Versioned<Bytes>>, EngineError> {
        const KIND: RowKind = RowKind::Audit;
        let mut found = row::open(KIND, key, value, |record| {
            decode_message::<proto::AuditRecords>(KIND.family(), record)
        })?;
        let is_read = key.get(KIND.prefix(SHARD).len()) == Some(&(AuditKind::CredentialRead as u8));
        let changes = self.redact(&mut found.value, is_read)?;
        Ok(changes.then(|| found.map(|records| encode_message(&records))))
    }

    /// Redacts the audit records about erased people, and returns whether any changed. The entries
    /// of a group share one free-text reason, so the entries about erased people move to a new
    /// group that has no reason. `is_read` says that the records are of credential reads, whose
    /// `subject` is the account's name.
    fn redact(&self, records: &mut proto::AuditRecords, is_read: bool) -> Result<bool, EngineError> {
        let mut redacted = Vec::new();
        for group in &mut records.groups {
            let mut entries = Vec::new();
            for mut entry in std::mem::take(&mut group.entries) {
                let has_text = !group.reason.is_empty() || (!is_read && !entry.subject.is_empty());
                if has_text
                    && self.is_named_account_erased(if is_read { &entry.subject } else { &entry.account })?
                {
                    entry.subject.retain(|_| is_read);
                    entries.push(entry);
                } else {
                    group.entries.push(entry);
                }
            }
            if !entries.is_empty() {
                let reason = String::new();
                redacted.push(proto::AuditGroup {
                    entries,
                    reason,
                    ..group.clone()
                });
            }
        }
        let changes = !redacted.is_empty();
        records.groups.retain(|group| !group.entries.is_empty());
        records.groups.extend(redacted);
        Ok(changes)
    }

    fn is_named_account_erased(&self, name: &str) -> Result<bool, EngineError> {
        let Some((realm, account)) = name
            .strip_prefix("realms/")
            .and_then(|rest| rest.split_once("/accounts/"))
        else {
            return Ok(false);
        };
        let rows = self
            .realms
            .values()
            .find(|rows| rows.realm().id.as_str() == realm);
        // An account that is not found counts as erased, because it may have been in a purged realm
        // of the same name. The exception is the default realm (1), which is never purged.
        self.is_erased(rows, account, rows.is_some_and(|rows| rows.realm().number.0 > 1))
    }
}
