//! Scans of items: for listing them, and for the cleanup that removes and moves them.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use holdfast_accounts::{ItemCleanupStep, ItemKey, SharedItems, View as _, item_bytes, kind, needs_cleanup};
use holdfast_keys::Keyring;
use holdfast_markers::sizes::ITEMS_PER_BACKGROUND_STEP_MAX;
use holdfast_types::{AccountId, Inventory, Item, ItemPlace, ItemTransfer, Millis, Realm, RowKind};

use super::{FAMILY, KIND, SUFFIX, decode, decode_inventory, decode_key, inventory_key, key};
use crate::engine::{Direction, EngineError, View};
use crate::schema::slotted::{self, ScannedRow};
use crate::schema::{RowView, clock, credential, row};

/// Maximum total size of the items that one cleanup or expiry step handles, in bytes.
pub(crate) const STEP_BYTES_MAX: u64 = 256 * 1024;
/// A step also ends once it has scanned this many bytes.
const SCAN_BYTES_MAX: u64 = 1024 * 1024;

/// Which rows a scan reads.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// The items of all accounts, and of the realm itself.
    Realm,
    /// The items of all accounts.
    Accounts,
    /// The items of one account.
    Account(&'a AccountId),
    /// The items of one account, in reverse order.
    AccountBackwards(&'a AccountId),
    /// Some items of one account in one collection.
    Keys(&'a AccountId, &'a str, KeyRange<'a>),
}

/// A range of keys in a collection, and their order. An empty string means no bound.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyRange<'a> {
    /// The prefix of all keys.
    pub prefix: &'a str,
    /// The lower bound, inclusive.
    pub start: &'a str,
    /// The upper bound, exclusive.
    pub end: &'a str,
    /// Whether keys are returned in descending order.
    pub descending: bool,
}

impl KeyRange<'_> {
    /// Whether the range contains this key.
    pub fn has(&self, key: &str) -> bool {
        key.starts_with(self.prefix) && key >= self.start && (self.end.is_empty() || key < self.end)
    }
}

/// A row that a scan has read.
pub struct ScannedItem {
    /// A later scan can continue after this key.
    pub position: Bytes,
    /// The item. `None`: the row is not an item in this realm.
    pub item: Option<(ItemKey, Item)>,
}

/// Scans the rows of `scope` after the [position](ScannedItem::position) `after`. That position may
/// come from a client, but cannot move the scan outside `scope`. The results may include expired or
/// deleted items.
pub fn scan<'v>(
    view: &'v dyn View,
    keys: &'v Keyring,
    realm: &'v Realm,
    scope: Scope<'_>,
    after: Option<Bytes>,
) -> Box<dyn Iterator<Item = Result<ScannedItem, EngineError>> + Send + 'v> {
    let read = move |met| decode_scanned_item(view, keys, realm, met);
    let (mut from, mut end, descending) = match scope {
        Scope::Realm => return Box::new(slotted::scan(view, FAMILY, realm.number, after).map(read)),
        Scope::Accounts => return Box::new(scan_account_rows(view, realm, after).map(read)),
        Scope::Account(id) | Scope::AccountBackwards(id) => {
            let prefix = credential::auxiliary_key(realm, id, SUFFIX);
            (
                prefix.clone(),
                prefix_end(&prefix),
                matches!(scope, Scope::AccountBackwards(_)),
            )
        }
        Scope::Keys(id, collection, range) => {
            let [prefix, start, end] = [range.prefix, range.start, range.end]
                .map(|text| key(realm, &ItemKey::new(id, &ItemPlace::new(collection, text))));
            let end = if range.end.is_empty() {
                prefix_end(&prefix)
            } else {
                end.min(prefix_end(&prefix))
            };
            (prefix.max(start), end, range.descending)
        }
    };
    match after {
        Some(after) if descending => end = end.min(after),
        Some(after) => from = from.max([&after[..], &[0]].concat().into()),
        None => {}
    }
    if from >= end {
        return Box::new(std::iter::empty());
    }
    let direction = if descending {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let rows = view.scan(FAMILY, Bound::Included(&from), Bound::Excluded(&end), direction);
    Box::new(rows.map(move |row| read(row.map(ScannedRow::Own))))
}

/// An upper bound for all keys that consist of `prefix` and a text. It ends in a byte that UTF-8
/// never uses.
fn prefix_end(prefix: &[u8]) -> Bytes {
    [prefix, &[0xff]].concat().into()
}

/// The rows of all accounts. Skips the realm's own items, which may be far more numerous.
fn scan_account_rows<'v>(
    view: &'v dyn View,
    realm: &Realm,
    after: Option<Bytes>,
) -> impl Iterator<Item = Result<ScannedRow, EngineError>> + Send + use<'v> {
    let own = credential::auxiliary_key(realm, &AccountId::realm(), b"/");
    let later = slotted::scan(
        view,
        FAMILY,
        realm.number,
        after.clone().max(Some(prefix_end(&own))),
    );
    let earlier = slotted::scan(view, FAMILY, realm.number, after);
    earlier
        .take_while(move |met| !matches!(met, Ok(ScannedRow::Own((key, _)) | ScannedRow::Foreign(key)) if *key >= own))
        .chain(later)
}

fn decode_scanned_item(
    view: &dyn View,
    keys: &Keyring,
    realm: &Realm,
    met: Result<ScannedRow, EngineError>,
) -> Result<ScannedItem, EngineError> {
    Ok(match met? {
        ScannedRow::Own((position, value)) if KIND.has_key(&position) => {
            let mut row = row::unseal(Some(keys), KIND, (&position, &value), decode)?;
            let key = decode_key(&position)?;
            clock::correct_item_expiry(view, realm, &key, row.stamp, &mut row.value)?;
            let item = Some((key, row.value));
            ScannedItem { position, item }
        }
        ScannedRow::Own((position, _)) | ScannedRow::Foreign(position) => {
            ScannedItem { position, item: None }
        }
    })
}

/// Runs one step of a scan of `collection`, whose item key is ignored. It passes each row's key and
/// item to `visit`, until that breaks. Returns the position after which the next step begins,
/// unless this was the last.
pub fn visit_collection(
    view: &dyn View,
    (keys, realm): (&Keyring, &Realm),
    collection: &ItemKey,
    after: Option<Bytes>,
    mut visit: impl FnMut(ItemPlace, &Item) -> ControlFlow<()>,
) -> Result<Option<Bytes>, EngineError> {
    let scope = Scope::Keys(
        &collection.account,
        &collection.place.collection,
        KeyRange::default(),
    );
    let mut read_bytes = 0;
    for (count, row) in (1..).zip(scan(view, keys, realm, scope, after)) {
        let ScannedItem { position, item } = row?;
        let Some((key, item)) = item else { continue };
        read_bytes += item_bytes(&key.place, &item);
        if visit(key.place, &item).is_break() {
            break;
        }
        if count >= ITEMS_PER_BACKGROUND_STEP_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// Runs one step of the comparison of two accounts' items in `collection`. It scans the items of
/// the first account, and reads each key in the second. Returns the position after which the next
/// step begins, unless this was the last.
pub fn compare_items(
    (rows, keys): (&RowView, &Keyring),
    [(scanned, of_scanned), (other, of_other)]: [&(AccountId, Inventory); 2],
    collection: &str,
    after: Option<Bytes>,
    shared: &mut SharedItems,
) -> Result<Option<Bytes>, EngineError> {
    let scope = Scope::Keys(scanned, collection, KeyRange::default());
    let mut read_bytes = 0;
    for (count, row) in (1..).zip(scan(rows.stored(), keys, rows.realm(), scope, after)) {
        let ScannedItem { position, item } = row?;
        let Some((key, item)) = item else { continue };
        read_bytes += item_bytes(&key.place, &item);
        if !of_scanned.has_deleted(collection, &item)
            && let Some(twin) = rows.get::<kind::Item>(&ItemKey::new(other, &key.place))?
        {
            read_bytes += item_bytes(&key.place, &twin.value);
            if !of_other.has_deleted(collection, &twin.value) {
                shared.compare(collection, [&item, &twin.value]);
            }
        }
        if count >= ITEMS_PER_BACKGROUND_STEP_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// The collections in which accounts have items.
#[derive(Debug, Clone, Default)]
pub struct CollectionsInUse {
    /// All collections with items.
    pub used: BTreeSet<String>,
    /// The collections with items whose keys are not in the uniqueness index.
    pub unclaimed: BTreeSet<String>,
    /// The collections with items that are not sessions.
    pub unstamped: BTreeSet<String>,
}

/// Reads the item inventories of the next accounts, and adds their collections to the
/// [`CollectionsInUse`]. Returns the position after which the next step begins, unless this was the
/// last.
pub fn scan_collections_in_use(
    view: &dyn View,
    realm: &Realm,
    after: Option<Bytes>,
    census: &mut CollectionsInUse,
) -> Result<Option<Bytes>, EngineError> {
    const ROWS_MAX: usize = 2_048;
    let mut read_bytes = 0;
    for (count, met) in (1..).zip(scan_account_rows(view, realm, after)) {
        let position = match met? {
            ScannedRow::Own((position, value)) => {
                if RowKind::Inventory.has_key(&position) {
                    let inventory = row::open(RowKind::Inventory, &position, &value, decode_inventory)?.value;
                    for (name, tally) in inventory.collections {
                        census
                            .unclaimed
                            .extend((tally.items > tally.claimed).then(|| name.clone()));
                        let is_unstamped = tally.items > 0 && tally.stamp.is_none();
                        census.unstamped.extend(is_unstamped.then(|| name.clone()));
                        census.used.extend((tally.items > 0).then_some(name));
                    }
                }
                read_bytes += value.len() as u64;
                position
            }
            ScannedRow::Foreign(position) => position,
        };
        if count >= ROWS_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// The stored inventory (summary row) of the items of an account, or of the realm itself.
pub fn inventory(
    view: &dyn View,
    realm: &Realm,
    owner: &AccountId,
) -> Result<Option<Inventory>, EngineError> {
    let key = inventory_key(realm, owner);
    Ok(row::get(view, RowKind::Inventory, &key, decode_inventory)?.map(|row| row.value))
}

/// The key ranges that are scanned to clean up the items of `owner`, in key order. If the owner is
/// the realm itself, only its deleted collections are scanned.
fn cleanup_scopes<'a>(owner: &'a AccountId, inventory: &'a Inventory) -> Vec<Scope<'a>> {
    if !owner.is_realm() {
        return vec![Scope::Account(owner)];
    }
    let mut deleted = Vec::from_iter(
        inventory
            .collections
            .iter()
            .filter(|(_, tally)| tally.deleted > 0),
    );
    deleted.sort_by_key(|(name, _)| format!("{name}/"));
    deleted
        .into_iter()
        .map(|(name, _)| Scope::Keys(owner, name, KeyRange::default()))
        .collect()
}

/// The next step of the cleanup of an account's items. `None`: the account has no inventory
/// (summary row of items).
pub fn cleanup_step(
    view: &dyn View,
    keys: &Keyring,
    realm: &Realm,
    account: &AccountId,
    log_clock: Millis,
) -> Result<Option<ItemCleanupStep>, EngineError> {
    let Some(inventory) = inventory(view, realm, account)? else {
        return Ok(None);
    };
    let mut step = ItemCleanupStep {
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
    let scopes = cleanup_scopes(account, &inventory).into_iter();
    for row in scopes.flat_map(|scope| scan(view, keys, realm, scope, after.clone())) {
        let Some((ItemKey { place, .. }, item)) = row?.item else {
            continue;
        };
        let bytes = item_bytes(&place, &item);
        read_bytes += bytes;
        if needs_cleanup(&inventory, &realm.config, &place, &item, log_clock) {
            chosen_bytes += bytes;
            step.places.push(place.clone());
        } else {
            step.next_expiry = step.next_expiry.into_iter().chain(item.cleanup_time()).min();
        }
        if step.places.len() >= ITEMS_PER_BACKGROUND_STEP_MAX
            || chosen_bytes >= STEP_BYTES_MAX
            || read_bytes >= SCAN_BYTES_MAX
        {
            step.through = Some(place);
            break;
        }
    }
    Ok(Some(step))
}

/// The next step in moving items to or from `account`, after a merge or the undo of a merge. Also
/// returns the account that the items leave, because the step is part of that account's item
/// cleanup. `None` if no items are moving.
pub fn next_item_move_step(
    rows: &RowView,
    keys: &Keyring,
    account: &AccountId,
    log_clock: Millis,
) -> Result<Option<(AccountId, ItemCleanupStep)>, EngineError> {
    let from = match rows
        .get::<kind::Inventory>(account)?
        .and_then(|row| row.value.moving)
    {
        Some(ItemTransfer::ArrivingFrom(other)) => other,
        Some(_) => account.clone(),
        None => return Ok(None),
    };
    let step = cleanup_step(rows.stored(), keys, rows.realm(), &from, log_clock)?;
    Ok(step.map(|step| (from, step)))
}
