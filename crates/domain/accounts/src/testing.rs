//! For tests: a realm in memory, and hashes that the rules accept. The realm stores rows and
//! applies plans like the replicated state machine.

use std::collections::BTreeMap;
use std::convert::Infallible;

use holdfast_types::{Account, AccountId, ExpectedRowState, Millis, Stamp};

use crate::{Claim, DueKey, Plan, Remains, RequestKey, RequestRecord, Row, RowKey, Versioned, View};

/// A fake but well-formed hash of a password or recovery code. It contains `mark`, which must
/// consist of letters and digits.
pub fn fake_password_hash(mark: &str) -> String {
    format!("$argon2id$v=19$m=19456,t=2,p=1$c2FsdA{mark}$c3RhbmQtaW4gZm9yIGEgaGFzaA")
}

/// One realm's rows and its log clock.
#[derive(Debug, Clone, Default)]
pub struct MemoryView {
    rows: BTreeMap<StorageKey, Versioned<Row>>,
    clock: Stamp,
}

/// The storage key of a row. A claim is keyed by its `claim_bytes`, where real storage uses their
/// keyed hash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum StorageKey {
    Claim(Vec<u8>),
    Other(RowKey),
}

impl StorageKey {
    fn of(key: &RowKey) -> Self {
        match key {
            RowKey::Claim(identifier) => StorageKey::Claim(identifier.claim_bytes()),
            other => StorageKey::Other(other.clone()),
        }
    }
}

impl MemoryView {
    /// The log clock, which each applied plan and each tick advances.
    pub fn log_clock(&self) -> Millis {
        self.clock.millis()
    }

    /// Advances the log clock, like a log entry without writes.
    pub fn tick(&mut self, wall: Millis) {
        self.clock = self.clock.next(wall);
    }

    /// Applies a plan proposed at `wall`. Either all of it is applied, or nothing, and the first
    /// guard that fails is returned. The clock advances in both cases.
    ///
    /// # Panics
    /// If the plan writes a row twice.
    pub fn apply(&mut self, plan: &Plan, wall: Millis) -> Result<Stamp, RowKey> {
        self.tick(wall);
        for (key, expect) in &plan.guards {
            let stamp = self.rows.get(&StorageKey::of(key)).map(|row| row.stamp);
            if stamp.map_or(ExpectedRowState::Absent, ExpectedRowState::Stamp) != *expect {
                return Err(key.clone());
            }
        }
        let writes: BTreeMap<StorageKey, &Option<Row>> = plan
            .writes
            .iter()
            .map(|(key, row)| (StorageKey::of(key), row))
            .collect();
        assert_eq!(writes.len(), plan.writes.len(), "a plan writes each row once");
        for (name, row) in writes {
            match row {
                Some(row) => self.rows.insert(
                    name,
                    Versioned {
                        value: row.clone(),
                        stamp: self.clock,
                    },
                ),
                None => self.rows.remove(&name),
            };
        }
        Ok(self.clock)
    }

    /// Every account, tombstones included, by id.
    pub fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.rows.values().filter_map(|row| match &row.value {
            Row::Account(account) => Some(account),
            _ => None,
        })
    }

    /// Every claim, with the bytes that name its identifier.
    pub fn claims(&self) -> impl Iterator<Item = (&[u8], &Claim)> {
        self.rows
            .iter()
            .filter_map(|(name, row)| match (name, &row.value) {
                (StorageKey::Claim(bytes), Row::Claim(claim)) => Some((&bytes[..], claim)),
                _ => None,
            })
    }

    /// Every deadline.
    pub fn deadlines(&self) -> impl Iterator<Item = &DueKey> {
        self.rows.keys().filter_map(|name| match name {
            StorageKey::Other(RowKey::Due(key)) => Some(key),
            _ => None,
        })
    }

    /// The accounts that have [auxiliary rows](RowKey::auxiliary_keys).
    pub fn accounts_with_auxiliary_rows(&self) -> impl Iterator<Item = &AccountId> {
        self.rows.keys().filter_map(|name| match name {
            StorageKey::Other(key) => key.auxiliary_row_owner(),
            StorageKey::Claim(_) => None,
        })
    }

    /// The undo data of all merges, by survivor.
    pub fn merge_undo_data(&self) -> impl Iterator<Item = (&AccountId, &[Remains])> {
        self.rows
            .iter()
            .filter_map(|(name, row)| match (name, &row.value) {
                (StorageKey::Other(RowKey::Remains(id)), Row::Remains(remains)) => Some((id, &remains[..])),
                _ => None,
            })
    }

    /// The revisions of accounts that legal holds keep.
    pub fn held_revisions(&self) -> impl Iterator<Item = &Account> {
        self.rows.values().filter_map(|row| match &row.value {
            Row::Held(account) => Some(account),
            _ => None,
        })
    }

    /// Every request record.
    pub fn records(&self) -> impl Iterator<Item = (&RequestKey, &RequestRecord)> {
        self.rows
            .iter()
            .filter_map(|(name, row)| match (name, &row.value) {
                (StorageKey::Other(RowKey::Request(key)), Row::Request(record)) => Some((key, record)),
                _ => None,
            })
    }
}

impl View for MemoryView {
    type Error = Infallible;

    fn row(&self, key: &RowKey) -> Result<Option<Versioned<Row>>, Infallible> {
        Ok(self.rows.get(&StorageKey::of(key)).cloned())
    }
}
