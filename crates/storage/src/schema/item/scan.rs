//! Scans of items: for lists, and for the passes that remove and move them.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use holdfast_accounts::{ItemKey, Tidy, View as _, item_bytes, kind, needs_tidying};
use holdfast_keys::Keyring;
use holdfast_types::{AccountId, Item, Millis, Moving, Realm, RealmNumber, RowKind};

use super::{FAMILY, KIND, SUFFIX, decode, decode_inventory, decode_key, inventory_key, key};
use crate::engine::{EngineError, View};
use crate::schema::cursor::Cursor;
use crate::schema::slotted::{self, Met};
use crate::schema::{RowView, clock, credential, row};

/// Maximum number of items in one step. It is small, because other writes wait for the step. It is
/// smaller in a simulation, so that accounts with few items need several steps.
const STEP_ITEMS_MAX: usize = if cfg!(madsim) { 2 } else { 128 };
const STEP_BYTES_MAX: u64 = 256 * 1024;
/// A step also ends once its scan has read this much.
const SCAN_BYTES_MAX: u64 = 1024 * 1024;

/// Which rows a scan reads.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// Those of all accounts.
    Realm,
    /// The items of one account.
    Account(&'a AccountId),
    /// The items of one collection whose keys begin with this one.
    Prefix(&'a ItemKey),
}

/// A row that a scan has read.
pub struct Scanned {
    /// A later scan can continue after this key.
    pub position: Bytes,
    /// `None`: the row is no item of the realm.
    pub item: Option<(ItemKey, Item)>,
}

/// The rows in key order, after the [position](Scanned::position) `after`. That may come from a
/// caller, and never leads out of the scope. The items may have expired or have been deleted.
pub fn scan<'v>(
    view: &'v dyn View,
    keys: &'v Keyring,
    realm: &Realm,
    scope: Scope<'_>,
    after: Option<Bytes>,
) -> Box<dyn Iterator<Item = Result<Scanned, EngineError>> + Send + 'v> {
    let read = move |met| read(view, keys, met);
    let prefix = match scope {
        Scope::Realm => return Box::new(slotted::scan(view, FAMILY, realm.number, after).map(read)),
        Scope::Account(id) => credential::key_beside(realm, id, SUFFIX),
        Scope::Prefix(first) => key(realm, first),
    };
    // UTF-8 has no such byte.
    let end = Bytes::from([&prefix[..], &[0xff]].concat());
    let from = match after {
        Some(after) if after >= end => return Box::new(std::iter::empty()),
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let rows = Cursor::new(view, FAMILY, from, Bound::Excluded(end));
    Box::new(rows.map(move |row| read(row.map(Met::Own))))
}

fn read(view: &dyn View, keys: &Keyring, met: Result<Met, EngineError>) -> Result<Scanned, EngineError> {
    Ok(match met? {
        Met::Own((position, value)) if KIND.has_key(&position) => {
            let mut row = row::unseal(Some(keys), KIND, (&position, &value), decode)?;
            let key = decode_key(&position)?;
            clock::correct_item(view, &key, row.stamp, &mut row.value)?;
            let item = Some((key, row.value));
            Scanned { position, item }
        }
        Met::Own((position, _)) | Met::Foreign(position) => Scanned { position, item: None },
    })
}

/// Reads some inventories of a realm. Returns the collections in which they count items without a
/// claim, and the position after which the next step begins, unless this was the last.
pub fn unclaimed_step(
    view: &dyn View,
    realm: RealmNumber,
    after: Option<Bytes>,
) -> Result<(BTreeSet<String>, Option<Bytes>), EngineError> {
    const ROWS_MAX: usize = 2_048;
    let (mut found, mut read_bytes) = (BTreeSet::new(), 0);
    for (count, met) in (1..).zip(slotted::scan(view, FAMILY, realm, after)) {
        let position = match met? {
            Met::Own((position, value)) => {
                if RowKind::Inventory.has_key(&position) {
                    let mut all = row::open(RowKind::Inventory, &position, &value, decode_inventory)?
                        .value
                        .collections;
                    all.retain(|_, tally| tally.items > tally.claimed);
                    found.extend(all.into_keys());
                }
                read_bytes += value.len() as u64;
                position
            }
            Met::Foreign(position) => position,
        };
        if count >= ROWS_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok((found, Some(position)));
        }
    }
    Ok((found, None))
}

/// The next step of the pass over an account's items. `None`: it has no inventory.
pub fn tidy_step(
    view: &dyn View,
    keys: &Keyring,
    realm: &Realm,
    account: &AccountId,
    log_clock: Millis,
) -> Result<Option<Tidy>, EngineError> {
    let inventory = row::get(
        view,
        RowKind::Inventory,
        &inventory_key(realm, account),
        decode_inventory,
    )?;
    let Some(inventory) = inventory.map(|row| row.value) else {
        return Ok(None);
    };
    let mut step = Tidy {
        revision: inventory.revision,
        after: inventory.visited.clone(),
        through: None,
        places: Vec::new(),
        next_expiry: None,
    };
    let after = step
        .after
        .as_ref()
        .map(|place| key(realm, &ItemKey::new(account, place)));
    let (mut read_bytes, mut chosen_bytes) = (0, 0);
    for row in scan(view, keys, realm, Scope::Account(account), after) {
        let Some((ItemKey { place, .. }, item)) = row?.item else {
            continue;
        };
        let bytes = item_bytes(&place, &item);
        read_bytes += bytes;
        if needs_tidying(&inventory, &realm.config, &place, &item, log_clock) {
            chosen_bytes += bytes;
            step.places.push(place.clone());
        } else {
            step.next_expiry = step.next_expiry.into_iter().chain(item.expire_time).min();
        }
        if step.places.len() >= STEP_ITEMS_MAX
            || chosen_bytes >= STEP_BYTES_MAX
            || read_bytes >= SCAN_BYTES_MAX
        {
            step.through = Some(place);
            break;
        }
    }
    Ok(Some(step))
}

/// The next step of the move in which this account's items take part, and the account whose pass
/// makes it. `None`: they are at rest.
pub fn next_move(
    rows: &RowView,
    keys: &Keyring,
    account: &AccountId,
    log_clock: Millis,
) -> Result<Option<(AccountId, Tidy)>, EngineError> {
    let from = match rows
        .get::<kind::Inventory>(account)?
        .and_then(|row| row.value.moving)
    {
        Some(Moving::ArrivingFrom(other)) => other,
        Some(_) => account.clone(),
        None => return Ok(None),
    };
    let step = tidy_step(rows.stored(), keys, rows.realm(), &from, log_clock)?;
    Ok(step.map(|step| (from, step)))
}
