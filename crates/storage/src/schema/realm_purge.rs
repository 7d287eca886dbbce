//! The purge of a deleted realm: removes its rows in small steps, and its own row last.
//!
//! No request writes to such a realm. So the steps need no guards, and a new leader simply begins
//! again. Three kinds of rows are left to the duties that delete them anyway: request records,
//! deadlines and the change log. None of them can be read without the realm.

use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::Versioned;
use holdfast_machine::{Mutation, Write};
use holdfast_types::{Deletion, Erasure, Family, Realm, RealmNumber, RowKind};

use super::cursor::Cursor;
use super::slotted::{self, Met};
use super::{SHARD, access, ledger, realm};
use crate::engine::{EngineError, View};

/// The most rows that a step visits.
const ROWS_MAX: usize = if cfg!(madsim) { 8 } else { 512 };

/// A part of the keys in which a realm has rows.
#[derive(Clone, Copy)]
enum Region {
    /// A family whose keys begin with slot and realm.
    Slotted(Family),
    /// A kind whose keys begin with its prefix and the realm.
    Prefixed(RowKind),
}

const REGIONS: [Region; 14] = [
    Region::Prefixed(RowKind::Index),
    Region::Prefixed(RowKind::Indexed),
    Region::Slotted(Family::Credential),
    Region::Slotted(Family::Activity),
    Region::Slotted(Family::Claim),
    Region::Slotted(Family::Account),
    Region::Prefixed(RowKind::Import),
    Region::Prefixed(RowKind::Erased),
    Region::Prefixed(RowKind::Consumer),
    Region::Prefixed(RowKind::Retaining),
    Region::Prefixed(RowKind::Sweep),
    Region::Prefixed(RowKind::Inhabited),
    Region::Prefixed(RowKind::Usage),
    Region::Prefixed(RowKind::Realm),
];

/// The mutation with which the purge begins. From then on, the deletion cannot be undone, and
/// nothing is written to the realm.
pub fn begin(view: &dyn View, realm: &Versioned<Realm>, deletion: Deletion) -> Result<Mutation, EngineError> {
    let deletion = Deletion {
        purged: true,
        ..deletion
    };
    let (_, mut begin) = realm::with_deletion(realm, Some(deletion));
    // The roles must not apply to a later realm with this name.
    if let Some(rules) = access::read_again(view, None)?
        && let Some(after) = rules.value.without_realm(&realm.value.id)
    {
        begin.extend(access::change(Some(&rules), &after));
    }
    begin.extend(ledger::append(
        view,
        [(Some(&realm.value), &Erasure::RealmPurged)],
    )?);
    Ok(begin)
}

/// How far a purge has come.
#[derive(Clone, Default)]
pub struct Progress {
    region: usize,
    after: Option<Bytes>,
}

/// The next step, which may have no writes. `None`: the realm is gone.
pub fn step(
    view: &dyn View,
    realm: RealmNumber,
    progress: &mut Progress,
) -> Result<Option<Mutation>, EngineError> {
    let after = progress.after.take();
    let (family, rows): (_, Result<Vec<Met>, _>) = match REGIONS.get(progress.region) {
        None => return Ok(None),
        Some(&Region::Slotted(family)) => (
            family,
            slotted::scan(view, family, realm, after).take(ROWS_MAX).collect(),
        ),
        Some(&Region::Prefixed(kind)) => {
            let first = |realm: u32| Bytes::from([&kind.prefix(SHARD)[..], &realm.to_be_bytes()].concat());
            let from = after.map_or_else(|| Bound::Included(first(realm.0)), Bound::Excluded);
            let rows = Cursor::new(view, kind.family(), from, Bound::Excluded(first(realm.0 + 1)));
            (
                kind.family(),
                rows.take(ROWS_MAX).map(|row| row.map(Met::Own)).collect(),
            )
        }
    };
    let rows = rows?;
    match rows.get(ROWS_MAX - 1) {
        Some(Met::Own((key, _)) | Met::Foreign(key)) => progress.after = Some(key.clone()),
        None => progress.region += 1,
    }
    let writes = rows.into_iter().filter_map(|met| match met {
        Met::Own((key, _)) => Some(Write::Delete { family, key }),
        Met::Foreign(_) => None,
    });
    Ok(Some(Mutation {
        writes: writes.collect(),
        ..Mutation::default()
    }))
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
            let is_purged = REGIONS.iter().any(|region| match region {
                Region::Slotted(family) => *family == kind.family(),
                Region::Prefixed(one) => one == kind,
            });
            assert_ne!(is_purged, expiring.contains(kind), "{kind:?}");
        }
    }
}
