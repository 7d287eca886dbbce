//! The sweep that gives accounts their index rows after the indexes of a realm have changed. Key:
//! shard 0 (4 bytes), `x`, realm (4), in the meta family. The record is the last account visited.
//!
//! Every write of an account also writes its index rows, under the rules that are in force then. So
//! a sweep only has to visit each account once. It does the same whether an index was added or
//! dropped.
//!
//! A sweep proceeds in *rounds*. A round lists the next accounts, in batches (`portions`). The
//! *steps* for these batches may run in any order, and concurrently. After all of them, the round's
//! end stores the position.
//!
//! A step guards the realm, and the rows that it has read for the accounts whose index rows it
//! changes. If a request changed such an account first, the step is retried. That account then has
//! its index rows, so it cannot make the step fail again. The end of a round guards the realm and
//! the sweep's row. A change of the indexes deletes this row, and the sweep begins again.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::Versioned;
use holdfast_machine::{ExpectedRowState, Mutation, Write};
use holdfast_types::{AccountId, Family, Realm, RealmNumber, RowKind};

use super::{Damaged, SHARD, account, decode_message, encode_message, indexed, realm, row};
use crate::engine::{EngineError, NonBlockingRead, View};
use crate::proto;

const KIND: RowKind = RowKind::Sweep;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// The maximum number of account batches in one round of index building.
const ROUND_BATCHES_MAX: usize = 64;
/// A batch of accounts ends once it has this many accounts, or their rows have this size, in bytes.
const BATCH_ACCOUNTS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// A step ends once its writes have this size, in bytes.
const STEP_WRITE_BYTES_MAX: usize = 256 * 1024;

/// The key of the row with the progress of a realm's index build.
pub fn key(realm: RealmNumber) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.freeze()
}

/// Encodes the last account visited.
pub fn encode(last: &AccountId) -> Bytes {
    encode_message(&proto::IndexSweep {
        last_account: last.as_str().to_owned(),
    })
}

/// Decodes the last account visited.
pub fn decode(record: Bytes) -> Result<AccountId, Damaged> {
    let sweep: proto::IndexSweep = decode_message(FAMILY, record)?;
    AccountId::new(sweep.last_account).map_err(|error| Damaged::new(FAMILY, error.reason))
}

/// The last account that the index build visited. `None`: none yet, or no build is running.
fn read(view: &dyn View, realm: RealmNumber) -> Result<Option<Versioned<AccountId>>, EngineError> {
    row::get(view, KIND, &key(realm), decode)
}

/// The write that makes the realm's index build start over.
pub(super) fn restart(realm: RealmNumber) -> Write {
    row::delete(KIND, key(realm))
}

/// How much of the index build is done, in percent. Accounts are visited in the order of their
/// slots, which are evenly distributed.
pub fn percent(view: &dyn View, realm: &Realm) -> Result<u32, EngineError> {
    let last = read(view, realm.number)?;
    Ok(last.map_or(0, |last| {
        let slot = account::slot(realm, &last.value);
        u32::from(slot.0) * 100 / (u32::from(u16::MAX) + 1)
    }))
}

/// The next accounts whose search index rows are to be updated.
pub struct IndexSweepBatch {
    /// The realm, whose rules say which indexes the accounts get.
    pub realm: Versioned<Realm>,
    /// The accounts, in batches. Accounts that are created later get their index rows when they are
    /// written.
    pub portions: Vec<Vec<AccountId>>,
    /// The mutation that stores the index build's position, or completes the build. Propose it only
    /// after all accounts in `portions` have been visited.
    pub end: Mutation,
}

/// The next accounts for a realm's index build. `None`: no index needs to be built or dropped.
pub fn round(view: &dyn View, number: RealmNumber) -> Result<Option<IndexSweepBatch>, EngineError> {
    list_next_batches(view, number, ROUND_BATCHES_MAX)
}

fn list_next_batches(
    view: &dyn View,
    number: RealmNumber,
    portions_max: usize,
) -> Result<Option<IndexSweepBatch>, EngineError> {
    let Some(realm) = realm::read(view, number)?.filter(|realm| realm.value.config.search.sweeping) else {
        return Ok(None);
    };
    let last = read(view, number)?;
    let mut rows =
        account::raw_accounts_after(view, &realm.value, last.as_ref().map(|last| &last.value)).peekable();
    let mut portions = Vec::new();
    while portions.len() < portions_max && rows.peek().is_some() {
        let (mut portion, mut bytes) = (Vec::new(), 0);
        while portion.len() < BATCH_ACCOUNTS_MAX
            && bytes < BATCH_BYTES_MAX
            && let Some(row) = rows.next()
        {
            let (id, (_, value)) = row?;
            bytes += value.len();
            portion.push(id);
        }
        portions.push(portion);
    }
    let position = last.map_or(ExpectedRowState::Absent, |last| {
        ExpectedRowState::Stamp(last.stamp)
    });
    let mut end = Mutation {
        guards: vec![row::guard(KIND, key(number), position)],
        ..Mutation::default()
    };
    match rows.peek().and(portions.iter().flatten().next_back()) {
        Some(last) => {
            end.guards.push(realm::guard(&realm));
            end.writes.push(row::put(KIND, key(number), encode(last)));
        }
        None => mark_indexes_ready(&mut end, &realm),
    }
    Ok(Some(IndexSweepBatch { realm, portions, end }))
}

/// The keys of the rows that list the index entries of `accounts`, for those rows that are not in
/// memory. The caller prefetches these rows. They are sorted differently from the accounts, so a
/// step would otherwise wait for the disk once per account.
pub fn keys_to_prefetch_for_sweep(
    view: &dyn View,
    realm: RealmNumber,
    accounts: &[AccountId],
) -> Result<Vec<(Family, Bytes)>, EngineError> {
    let mut rows = Vec::new();
    for id in accounts {
        let (family, key) = (RowKind::Indexed.family(), indexed::key(realm, id));
        if matches!(view.get_non_blocking(family, &key)?, NonBlockingRead::NeedsFile) {
            rows.push((family, key));
        }
    }
    Ok(rows)
}

/// The mutation that updates the index rows of some accounts.
pub struct SweepStep {
    /// The mutation. It has no writes if the index rows are already correct.
    pub mutation: Mutation,
    /// The number of accounts that the step covers, starting from the first.
    pub visited: usize,
}

/// Builds one step of the index build, which updates the index rows of as many of `accounts` as
/// fit, in order. `None` if the realm has changed, so the caller must list the accounts again.
pub fn step(
    view: &dyn View,
    realm: &Versioned<Realm>,
    accounts: &[AccountId],
) -> Result<Option<SweepStep>, EngineError> {
    if realm::read(view, realm.value.number)?.is_none_or(|now| now.stamp != realm.stamp) {
        return Ok(None);
    }
    let mut mutation = Mutation {
        guards: vec![realm::guard(realm)],
        ..Mutation::default()
    };
    let (mut visited, mut size) = (0, 0);
    while size < STEP_WRITE_BYTES_MAX
        && let Some(id) = accounts.get(visited)
    {
        visited += 1;
        let key = account::key(&realm.value, id);
        let Some(stored) = view.get(Family::Account, &key)? else {
            continue;
        };
        let found = account::decode_stored_row(id.clone(), &key, &stored)?;
        let changes = indexed::changes(view, &realm.value, id, Some(&found.value))?;
        if !changes.writes.is_empty() {
            let unchanged = row::guard(RowKind::Account, key, ExpectedRowState::Stamp(found.stamp));
            mutation.guards.extend([unchanged, changes.guard]);
            size += changes.writes.iter().map(size_of_write).sum::<usize>();
            mutation.writes.extend(changes.writes);
        }
    }
    Ok(Some(SweepStep { mutation, visited }))
}

/// Ends the index build: all indexes can be searched. The realm keeps its revision, because its
/// rules stay the same.
fn mark_indexes_ready(mutation: &mut Mutation, realm: &Versioned<Realm>) {
    let mut complete = realm.value.clone();
    complete.config.search.complete();
    let Mutation { guards, writes, .. } = realm::mutation(&complete, ExpectedRowState::Stamp(realm.stamp));
    mutation.guards.extend(guards);
    mutation.writes.extend(writes);
    mutation.writes.push(restart(realm.value.number));
}

fn size_of_write(write: &Write) -> usize {
    match write {
        Write::Put { key, body, .. } | Write::Replace { key, body, .. } => key.len() + body.len(),
        Write::Delete { key, .. } => key.len(),
    }
}

#[cfg(test)]
mod tests;
