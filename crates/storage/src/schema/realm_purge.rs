//! The purge of a deleted realm: removes its rows in small steps, and its own row last.
//!
//! No request writes to such a realm. So the steps need no guards, and a new leader simply begins
//! again. Three kinds of rows are left to the background tasks that delete them anyway: request
//! records, the deadlines of accounts, and the change log. None of them can be read without the
//! realm.
//!
//! The ids of its accounts and its consumers remain ([`purged_realm`]).

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::{Mutation, Write};
use holdfast_markers::sizes::PURGE_ROWS_MAX;
use holdfast_types::{Deletion, Erasure, Family, Realm, RealmNumber, Role, RowKind};

use super::cursor::Cursor;
use super::purged_realm::{self, PurgedRealm};
use super::slotted::{self, ScannedRow};
use super::{SHARD, access, account, consumer, ledger, realm};
use crate::engine::{EngineError, View};
use crate::proto;

/// A key range in which a realm has rows.
#[derive(Clone, Copy)]
enum KeyRange {
    /// A column family whose keys begin with a hash slot, followed by the realm.
    Slotted(Family),
    /// A row kind whose keys begin with the kind's prefix, followed by the realm.
    Prefixed(RowKind),
}

const KEY_RANGES: [KeyRange; 15] = [
    KeyRange::Prefixed(RowKind::SessionDue),
    KeyRange::Prefixed(RowKind::Index),
    KeyRange::Prefixed(RowKind::Indexed),
    KeyRange::Slotted(Family::Credential),
    KeyRange::Slotted(Family::Activity),
    KeyRange::Slotted(Family::Claim),
    KeyRange::Slotted(Family::Account),
    KeyRange::Prefixed(RowKind::Import),
    KeyRange::Prefixed(RowKind::Erased),
    KeyRange::Prefixed(RowKind::Consumer),
    KeyRange::Prefixed(RowKind::Retaining),
    KeyRange::Prefixed(RowKind::Sweep),
    KeyRange::Prefixed(RowKind::Inhabited),
    KeyRange::Prefixed(RowKind::Usage),
    KeyRange::Prefixed(RowKind::Realm),
];

/// The mutation that starts a realm's purge. Once it is applied, the deletion cannot be undone, and
/// no request writes to the realm.
pub fn begin(view: &dyn View, realm: &Versioned<Realm>, deletion: Deletion) -> Result<Mutation, EngineError> {
    let deletion = Deletion {
        purged: true,
        ..deletion
    };
    let (_, mut begin) = realm::change_deletion_state(realm, Some(deletion));
    let (name, mut pipelines) = (&realm.value.id, BTreeSet::new());
    // Remove the realm's access rules, so that they do not apply to a later realm with this name.
    if let Some(rules) = access::read_if_changed(view, None)?
        && let Some(after) = rules.value.without_realm(name)
    {
        begin.extend(access::change(Some(&rules), &after));
        let owners = consumer::all(view, realm.value.number)?.into_iter();
        pipelines.extend(owners.map(|(_, consumer)| consumer.caller));
        pipelines.extend(rules.value.realm_roles.keys().cloned());
        pipelines.retain(|caller| {
            let [had, has] =
                [&rules.value, &after].map(|rules| rules.allow(caller, Some(name), &[Role::Pipeline]));
            had && !has
        });
    }
    let record = proto::PurgedRealm {
        realm: realm.value.number.0,
        entry: ledger::last(view)? + 1,
        pipelines: pipelines.into_iter().collect(),
    };
    begin.writes.push(purged_realm::write(name, &record));
    begin.extend(ledger::append(
        view,
        [(Some(&realm.value), &Erasure::RealmPurged)],
    )?);
    Ok(begin)
}

/// The progress of a realm's purge.
#[derive(Clone, Default)]
pub struct Progress {
    region: usize,
    after: Option<Bytes>,
}

impl Progress {
    /// The fraction of the purge that is done, from 0 to 1. It counts only hash slots, because the
    /// realm's other key ranges are small.
    pub fn ratio(&self) -> f64 {
        let slotted = |regions: &[KeyRange]| {
            regions
                .iter()
                .filter(|region| matches!(region, KeyRange::Slotted(_)))
                .count() as f64
        };
        let slot = match (KEY_RANGES.get(self.region), self.after.as_deref()) {
            (Some(KeyRange::Slotted(_)), Some(&[_, _, high, low, ..])) => u16::from_be_bytes([high, low]),
            _ => 0,
        };
        (slotted(&KEY_RANGES[..self.region]) + f64::from(slot) / 65_536.0) / slotted(&KEY_RANGES)
    }
}

/// The mutation for the next step of the realm's purge. It may have no writes. `None` if the realm
/// no longer exists.
pub fn step(
    view: &dyn View,
    realm: RealmNumber,
    progress: &mut Progress,
) -> Result<Option<Mutation>, EngineError> {
    let after = progress.after.take();
    let remains = running_purge_record(view, realm)?;
    let (family, rows): (_, Result<Vec<ScannedRow>, _>) = match KEY_RANGES.get(progress.region) {
        None => return Ok(None),
        Some(KeyRange::Prefixed(RowKind::Consumer)) if remains.is_some() => (Family::Meta, Ok(Vec::new())),
        Some(&KeyRange::Slotted(family)) => (
            family,
            slotted::scan(view, family, realm, after)
                .take(PURGE_ROWS_MAX)
                .collect(),
        ),
        Some(&KeyRange::Prefixed(kind)) => {
            let first = |realm: u32| Bytes::from([&kind.prefix(SHARD)[..], &realm.to_be_bytes()].concat());
            let from = after.map_or_else(|| Bound::Included(first(realm.0)), Bound::Excluded);
            let rows = Cursor::new(view, kind.family(), from, Bound::Excluded(first(realm.0 + 1)));
            (
                kind.family(),
                rows.take(PURGE_ROWS_MAX)
                    .map(|row| row.map(ScannedRow::Own))
                    .collect(),
            )
        }
    };
    let rows = rows?;
    match rows.get(PURGE_ROWS_MAX - 1) {
        Some(ScannedRow::Own((key, _)) | ScannedRow::Foreign(key)) => progress.after = Some(key.clone()),
        None => progress.region += 1,
    }
    let mut step = Mutation::default();
    for met in rows {
        let ScannedRow::Own((key, value)) = met else {
            continue;
        };
        if let Some(remains) = remains.as_ref().filter(|_| family == Family::Account) {
            let account = account::decode_stored_row(account::decode_key(&key)?.id, &key, &value)?;
            step.writes
                .push(remains.write_former_account(view, &account.value)?);
        }
        step.writes.push(Write::Delete { family, key });
    }
    Ok(Some(step))
}

/// The record of this realm's running purge. `None` if the purge has ended, or began before feature
/// level 4, which introduced these records.
fn running_purge_record(view: &dyn View, number: RealmNumber) -> Result<Option<PurgedRealm>, EngineError> {
    let Some(realm) = realm::read(view, number)? else {
        return Ok(None);
    };
    Ok(purged_realm::named(view, &realm.value.id)?
        .pop()
        .filter(|last| last.number == number))
}

#[cfg(test)]
mod tests {
    use holdfast_types::Owner;

    use super::*;

    #[test]
    fn every_kind_of_row_of_a_realm_is_purged_or_expires() {
        let expiring = [RowKind::Request, RowKind::Due, RowKind::Change];
        for kind in RowKind::ALL
            .iter()
            .filter(|kind| matches!(kind.owner(), Owner::Account | Owner::Realm))
        {
            let is_purged = KEY_RANGES.iter().any(|region| match region {
                KeyRange::Slotted(family) => *family == kind.family(),
                KeyRange::Prefixed(one) => one == kind,
            });
            assert_ne!(is_purged, expiring.contains(kind), "{kind:?}");
        }
    }
}
