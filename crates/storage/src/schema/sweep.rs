//! The sweep that gives accounts their index rows after the indexes of a realm have changed. Key:
//! shard 0 (4 bytes), `x`, realm (4), in the meta family. The record is the last account visited.
//!
//! Every write of an account also writes its index rows, under the rules that are in force then. So
//! a sweep only has to visit each account once. It does the same whether an index was added or
//! dropped.
//!
//! A step guards the realm, this row and the accounts whose index rows it changes. So it has no
//! effect if one of them has changed since it was read, or if another leader has made the step. A
//! change of the indexes deletes this row, and the sweep begins again.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::Versioned;
use holdfast_machine::{Expect, Mutation, Write};
use holdfast_types::{AccountId, Family, Realm, RealmNumber, RowKind};

use super::{Damaged, SHARD, account, bytes, indexed, message, realm, row};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Sweep;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// The maximum number of accounts that a step visits.
const ACCOUNTS_MAX: usize = 256;
/// A step ends once its writes have this size, in bytes.
const WRITES_BYTES: usize = 256 * 1024;

/// The key of a realm's sweep.
pub fn key(realm: RealmNumber) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.freeze()
}

/// Encodes the last account visited.
pub fn encode(last: &AccountId) -> Bytes {
    bytes(&proto::IndexSweep {
        last_account: last.as_str().to_owned(),
    })
}

/// Decodes the last account visited.
pub fn decode(record: Bytes) -> Result<AccountId, Damaged> {
    let sweep: proto::IndexSweep = message(FAMILY, record)?;
    AccountId::new(sweep.last_account).map_err(|error| Damaged::new(FAMILY, error.reason))
}

/// The last account visited. `None`: no account was visited yet, or no sweep is due.
fn read(view: &dyn View, realm: RealmNumber) -> Result<Option<Versioned<AccountId>>, EngineError> {
    row::get(view, KIND, &key(realm), decode)
}

/// The write that makes a sweep begin again.
pub(super) fn restart(realm: RealmNumber) -> Write {
    row::delete(KIND, key(realm))
}

/// How much of the sweep is done, in percent. Accounts are visited in the order of their slots,
/// which are evenly distributed.
pub fn percent(view: &dyn View, realm: &Realm) -> Result<u32, EngineError> {
    let last = read(view, realm.number)?;
    Ok(last.map_or(0, |last| {
        let slot = account::slot(realm, &last.value);
        u32::from(slot.0) * 100 / (u32::from(u16::MAX) + 1)
    }))
}

/// The next step of the realm's sweep. `None`: no sweep is due.
pub fn step(view: &dyn View, realm: &Versioned<Realm>) -> Result<Option<Mutation>, EngineError> {
    if !realm.value.config.search.sweeping {
        return Ok(None);
    }
    let number = realm.value.number;
    let last = read(view, number)?;
    let mut step = Mutation {
        guards: vec![row::guard(
            KIND,
            key(number),
            last.as_ref()
                .map_or(Expect::Absent, |last| Expect::Stamp(last.stamp)),
        )],
        ..Mutation::default()
    };
    let mut visited = None;
    let mut size = 0;
    let after = last.as_ref().map(|last| &last.value);
    for found in account::accounts_after(view, &realm.value, after).take(ACCOUNTS_MAX) {
        let found = found?;
        let id = &found.value.id;
        let changes = indexed::changes(view, &realm.value, id, Some(&found.value))?;
        visited = Some(id.clone());
        if changes.writes.is_empty() {
            continue;
        }
        // The index rows change only together with the account or in a sweep, so the guards of the
        // account and of the sweep protect them, too.
        step.guards.push(row::guard(
            RowKind::Account,
            account::key(&realm.value, id),
            Expect::Stamp(found.stamp),
        ));
        size += changes.writes.iter().map(size_of_write).sum::<usize>();
        step.writes.extend(changes.writes);
        if size >= WRITES_BYTES {
            break;
        }
    }
    match visited {
        Some(last) => {
            step.guards.push(realm::guard(realm));
            let visited = row::put(KIND, key(number), encode(&last));
            step.writes.push(visited);
        }
        None => finish(&mut step, realm),
    }
    Ok(Some(step))
}

/// Ends the sweep: all indexes can be searched. The realm keeps its revision, because its rules
/// stay the same.
fn finish(mutation: &mut Mutation, realm: &Versioned<Realm>) {
    let mut complete = realm.value.clone();
    complete.config.search.complete();
    let Mutation { guards, writes, .. } = realm::mutation(&complete, Expect::Stamp(realm.stamp));
    mutation.guards.extend(guards);
    mutation.writes.extend(writes);
    mutation.writes.push(restart(realm.value.number));
}

fn size_of_write(write: &Write) -> usize {
    match write {
        Write::Put { key, body, .. } => key.len() + body.len(),
        Write::Delete { key, .. } => key.len(),
    }
}

#[cfg(test)]
mod tests;
