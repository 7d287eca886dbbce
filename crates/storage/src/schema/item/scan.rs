//! Scans of items: for lists, and for the passes that remove and move them.

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use holdfast_accounts::{ItemKey, Tidy, View as _, item_bytes, kind, needs_tidying};
use holdfast_keys::Keyring;
use holdfast_markers::sizes::STEP_ITEMS_MAX;
use holdfast_types::{AccountId, Inventory, Item, ItemPlace, Millis, Moving, Realm, RowKind, SessionId};

use super::{FAMILY, KIND, SUFFIX, decode, decode_inventory, decode_key, inventory_key, key};
use crate::engine::{Direction, EngineError, View};
use crate::schema::slotted::{self, Met};
use crate::schema::{RowView, clock, credential, row};

/// Maximum size of the items in one step.
pub(crate) const STEP_BYTES_MAX: u64 = 256 * 1024;
/// A step also ends once its scan has read this much.
const SCAN_BYTES_MAX: u64 = 1024 * 1024;

/// Which rows a scan reads.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// Those of all accounts, and the realm's own.
    Realm,
    /// Those of all accounts.
    Accounts,
    /// The items of one account.
    Account(&'a AccountId),
    /// The same, from the last to the first.
    AccountBackwards(&'a AccountId),
    /// Some items of one account in one collection.
    Keys(&'a AccountId, &'a str, KeyRange<'a>),
}

/// Some keys of a collection, and their order. An empty text sets no limit.
#[derive(Debug, Clone, Copy, Default)]
pub struct KeyRange<'a> {
    /// All begin with this.
    pub prefix: &'a str,
    /// None is less than this.
    pub start: &'a str,
    /// All are less than this.
    pub end: &'a str,
    /// Whether the greatest comes first.
    pub descending: bool,
}

impl KeyRange<'_> {
    /// Whether it has this key.
    pub fn has(&self, key: &str) -> bool {
        key.starts_with(self.prefix) && key >= self.start && (self.end.is_empty() || key < self.end)
    }
}

/// A row that a scan has read.
pub struct Scanned {
    /// A later scan can continue after this key.
    pub position: Bytes,
    /// `None`: the row is no item of the realm.
    pub item: Option<(ItemKey, Item)>,
}

/// The rows of a scope, after the [position](Scanned::position) `after`. That may come from a
/// caller, and never leads out of the scope. The items may have expired or have been deleted.
pub fn scan<'v>(
    view: &'v dyn View,
    keys: &'v Keyring,
    realm: &'v Realm,
    scope: Scope<'_>,
    after: Option<Bytes>,
) -> Box<dyn Iterator<Item = Result<Scanned, EngineError>> + Send + 'v> {
    let read = move |met| read(view, keys, realm, met);
    let (mut from, mut end, descending) = match scope {
        Scope::Realm => return Box::new(slotted::scan(view, FAMILY, realm.number, after).map(read)),
        Scope::Accounts => return Box::new(of_accounts(view, realm, after).map(read)),
        Scope::Account(id) | Scope::AccountBackwards(id) => {
            let prefix = credential::key_beside(realm, id, SUFFIX);
            (
                prefix.clone(),
                end_of(&prefix),
                matches!(scope, Scope::AccountBackwards(_)),
            )
        }
        Scope::Keys(id, collection, range) => {
            let [prefix, start, end] = [range.prefix, range.start, range.end]
                .map(|text| key(realm, &ItemKey::new(id, &ItemPlace::new(collection, text))));
            let end = if range.end.is_empty() {
                end_of(&prefix)
            } else {
                end.min(end_of(&prefix))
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
    Box::new(rows.map(move |row| read(row.map(Met::Own))))
}

/// A key after all that continue this one with a text. UTF-8 has no such byte.
fn end_of(prefix: &[u8]) -> Bytes {
    [prefix, &[0xff]].concat().into()
}

/// The rows of all accounts. It jumps over those of the realm, which may be many more.
fn of_accounts<'v>(
    view: &'v dyn View,
    realm: &Realm,
    after: Option<Bytes>,
) -> impl Iterator<Item = Result<Met, EngineError>> + Send + use<'v> {
    let own = credential::key_beside(realm, &AccountId::realm(), b"/");
    let later = slotted::scan(view, FAMILY, realm.number, after.clone().max(Some(end_of(&own))));
    let earlier = slotted::scan(view, FAMILY, realm.number, after);
    earlier
        .take_while(move |met| !matches!(met, Ok(Met::Own((key, _)) | Met::Foreign(key)) if *key >= own))
        .chain(later)
}

fn read(
    view: &dyn View,
    keys: &Keyring,
    realm: &Realm,
    met: Result<Met, EngineError>,
) -> Result<Scanned, EngineError> {
    Ok(match met? {
        Met::Own((position, value)) if KIND.has_key(&position) => {
            let mut row = row::unseal(Some(keys), KIND, (&position, &value), decode)?;
            let key = decode_key(&position)?;
            clock::correct_item(view, realm, &key, row.stamp, &mut row.value)?;
            let item = Some((key, row.value));
            Scanned { position, item }
        }
        Met::Own((position, _)) | Met::Foreign(position) => Scanned { position, item: None },
    })
}

/// One step of the search for the session with this ID, among the items of `collection` (whose key
/// is ignored). Breaks with its key, or with `None` at the end. Otherwise it gives the position
/// after which the next step begins.
pub fn find_session(
    view: &dyn View,
    (keys, realm): (&Keyring, &Realm),
    (collection, id): (&ItemKey, SessionId),
    after: Option<Bytes>,
) -> Result<ControlFlow<Option<String>, Bytes>, EngineError> {
    let scope = Scope::Keys(
        &collection.account,
        &collection.place.collection,
        KeyRange::default(),
    );
    let mut read_bytes = 0;
    for (count, row) in (1..).zip(scan(view, keys, realm, scope, after)) {
        let Scanned { position, item } = row?;
        let Some((key, item)) = item else { continue };
        if item.session.is_some_and(|session| session.id == id) {
            return Ok(ControlFlow::Break(Some(key.place.key)));
        }
        read_bytes += item_bytes(&key.place, &item);
        if count >= STEP_ITEMS_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok(ControlFlow::Continue(position));
        }
    }
    Ok(ControlFlow::Break(None))
}

/// The collections in which accounts have items.
#[derive(Debug, Clone, Default)]
pub struct Census {
    /// All of them.
    pub used: BTreeSet<String>,
    /// Those with items that have no claim.
    pub unclaimed: BTreeSet<String>,
    /// Those with items that are no sessions.
    pub unstamped: BTreeSet<String>,
}

/// Adds the inventories of some accounts to a census. Returns the position after which the next
/// step begins, unless this was the last.
pub fn census_step(
    view: &dyn View,
    realm: &Realm,
    after: Option<Bytes>,
    census: &mut Census,
) -> Result<Option<Bytes>, EngineError> {
    const ROWS_MAX: usize = 2_048;
    let mut read_bytes = 0;
    for (count, met) in (1..).zip(of_accounts(view, realm, after)) {
        let position = match met? {
            Met::Own((position, value)) => {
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
            Met::Foreign(position) => position,
        };
        if count >= ROWS_MAX || read_bytes >= SCAN_BYTES_MAX {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// The inventory of an account or the realm, as it is stored.
pub fn inventory(
    view: &dyn View,
    realm: &Realm,
    owner: &AccountId,
) -> Result<Option<Inventory>, EngineError> {
    let key = inventory_key(realm, owner);
    Ok(row::get(view, RowKind::Inventory, &key, decode_inventory)?.map(|row| row.value))
}

/// What a pass reads, in the order of the rows. That of the realm only clears deleted collections.
fn scopes_of_pass<'a>(owner: &'a AccountId, inventory: &'a Inventory) -> Vec<Scope<'a>> {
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

/// The next step of the pass over an account's items. `None`: it has no inventory.
pub fn tidy_step(
    view: &dyn View,
    keys: &Keyring,
    realm: &Realm,
    account: &AccountId,
    log_clock: Millis,
) -> Result<Option<Tidy>, EngineError> {
    let Some(inventory) = inventory(view, realm, account)? else {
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
    let scopes = scopes_of_pass(account, &inventory).into_iter();
    for row in scopes.flat_map(|scope| scan(view, keys, realm, scope, after.clone())) {
        let Some((ItemKey { place, .. }, item)) = row?.item else {
            continue;
        };
        let bytes = item_bytes(&place, &item);
        read_bytes += bytes;
        if needs_tidying(&inventory, &realm.config, &place, &item, log_clock) {
            chosen_bytes += bytes;
            step.places.push(place.clone());
        } else {
            step.next_expiry = step.next_expiry.into_iter().chain(item.pass_time()).min();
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
