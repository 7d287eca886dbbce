//! BatchGetItems, ListItems and GetCollection, and what they share with `item_gets`.
//!
//! A get reads two neighbouring rows, the item and its account's inventory (item metadata), however
//! many items the account has. A page of a list is a range of keys in one view. It ends after a
//! limited number of rows, even if all of them have expired.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_accounts::{self as accounts, Found, ItemKey, ItemKeyLookup, View as _, kind};
use holdfast_api::methods;
use holdfast_markers::planted;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::{Calls, audit};
use holdfast_node_shard::collections::{self, CollectionAccess};
use holdfast_node_shard::reads::ROWS_PER_YIELD;
use holdfast_node_shard::rows::{FreshRows, fresh_rows};
use holdfast_storage::engine::EngineError;
use holdfast_storage::reading::READINGS_PER_FETCH;
use holdfast_storage::schema::RowView;
use holdfast_storage::schema::item::{self, KeyRange, ScannedItem, Scope};
use holdfast_types::{
    AccountId, AuditKind, Collection, FieldViolation, HELD_ITEMS_COLLECTION, Inventory, Item, Millis,
    RealmId, Rejection,
};
use holdfast_wire::convert::accounts::account_name;
use holdfast_wire::convert::items::{self as messages, GetItems, ListItems};
use holdfast_wire::convert::{self, time};
use holdfast_wire::status::Problem;
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;
use crate::leader_reads::Read;

/// A page ends when only this much time is left before the deadline, so that a slow scan still
/// makes progress.
const DEADLINE_MARGIN: Duration = Duration::from_millis(100);

/// The realm that a GetItem or BatchGetItems request reads.
pub(super) fn realm_of(get: &GetItems) -> RealmId {
    match planted!("read-across-realms") {
        true => RealmId::default_realm(),
        false => get.realm.clone(),
    }
}

/// Refuses the request unless the caller may read every collection that it names. `field` maps a
/// key's index to its field path, for error messages.
pub(super) fn require_readable(
    calls: &Calls,
    call: &Call,
    fresh: &FreshRows<'_>,
    get: &GetItems,
    field: fn(usize) -> String,
) -> Result<(), Failure> {
    let mut checked = None;
    for (at, key) in get.keys.iter().enumerate() {
        let collection = &key.place.collection;
        let is_dash = key.account.is_realm();
        if checked.replace((collection, is_dash)) != Some((collection, is_dash)) {
            let rules = declared_collection(fresh, collection, !is_dash, || field(at))?;
            collections::require(
                &calls.shard,
                &call.caller,
                fresh.realm(),
                collection,
                CollectionAccess::Read,
            )?;
            if is_dash && !rules.unique_keys && rules.of_realm.is_none() {
                let why = format!(
                    "the collection \"{collection}\" has no unique keys, so the request must name the account"
                );
                return Err(invalid(field(at), why).into());
            }
        }
    }
    Ok(())
}

pub(super) fn invalid(field: impl Into<String>, why: impl Into<String>) -> Rejection {
    Rejection::Invalid(vec![FieldViolation::new(field.into(), why.into())])
}

/// The rules of a collection. Fails if the realm has not declared it, or if the request names an
/// account (`in_account`) although the collection belongs to the realm.
pub(super) fn declared_collection<'f>(
    fresh: &'f FreshRows<'_>,
    collection: &str,
    in_account: bool,
    field: impl FnOnce() -> String,
) -> Result<&'f Collection, Rejection> {
    let why = match fresh.realm().config.collections.get(collection) {
        None => format!("the realm has not declared the collection \"{collection}\""),
        Some(rules) if in_account && rules.of_realm.is_some() => {
            format!("the collection \"{collection}\" belongs to the realm, so the account must be `-`")
        }
        Some(rules) => return Ok(rules),
    };
    Err(invalid(field(), why))
}

/// The result of [`read_item`].
pub(crate) struct ReadItem {
    found: Found<Option<Item>>,
    /// Whether a unique key has led to an account that is banned or deleted.
    is_inactive: bool,
}

impl ReadItem {
    /// What the caller may get.
    pub(super) fn visible(self, fresh: &FreshRows<'_>) -> Found<Option<Item>> {
        match self.is_inactive && fresh.hides_inactive_owners() {
            true => Found::In(AccountId::realm(), None),
            false => self.found,
        }
    }
}

/// Reads an item. In a collection with unique keys, the account ID `-` means whichever account has
/// the key.
pub(super) fn read_item(rows: &RowView, key: &ItemKey, clock: Millis) -> Result<ReadItem, EngineError> {
    let rules = || rows.realm().config.collections.get(&key.place.collection);
    let (found, is_inactive) = if key.account.is_realm() && rules().is_some_and(|rules| rules.unique_keys) {
        match accounts::look_up_item(rows, rows.realm(), &key.place, clock)? {
            ItemKeyLookup::Item(account, _, item) => (Found::In(account, Some(item)), false),
            ItemKeyLookup::Inactive(account, _, item) => (Found::In(account, Some(item)), true),
            ItemKeyLookup::Nothing => (Found::In(key.account.clone(), None), false),
            ItemKeyLookup::Moving => (Found::Moving, false),
        }
    } else {
        (accounts::find_item(rows, rows.realm(), key, clock)?, false)
    };
    Ok(ReadItem { found, is_inactive })
}

/// The value found in an account, or the error that explains why its items cannot be read.
pub(super) fn found_or_error<T>(found: Found<T>) -> Result<(AccountId, T), Problem> {
    match found {
        Found::In(account, value) => Ok((account, value)),
        Found::Refused(refusal) => Err(Problem::item_owner_not_readable(&refusal)),
        Found::Moving => Err(Rejection::ItemsMoving.into()),
    }
}

impl Read for v1::GetCollectionRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let (realm, freshness) = messages::get_collection(&self)?;
        let fresh = fresh_rows(&calls.shard, &realm, &freshness, call.deadline).await?;
        let rules = declared_collection(&fresh, &self.collection, false, || "collection".to_owned())?;
        let require =
            |how| collections::require(&calls.shard, &call.caller, fresh.realm(), &self.collection, how);
        require(CollectionAccess::Write).or_else(|_| require(CollectionAccess::Read))?;
        Ok(v1::GetCollectionResponse {
            collection: Some(convert::collections::to_message(rules)),
            consistency_token: fresh.token(),
        })
    }
}

impl Read for v1::BatchGetItemsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let get = messages::batch_get_items(&self)?;
        loop {
            let fresh = fresh_rows(&calls.shard, &realm_of(&get), &get.freshness, call.deadline).await?;
            require_readable(calls, call, &fresh, &get, |at| format!("names[{at}]"))?;
            let (answer, end) = read_batch(&fresh, &get, &self.names).await?;
            if fresh.may_serve_expiring_items(end).await? {
                return Ok(answer);
            }
        }
    }
}

/// The response to BatchGetItems, and the earliest expiry of its items.
async fn read_batch(
    fresh: &FreshRows<'_>,
    get: &GetItems,
    names: &[String],
) -> Result<(v1::BatchGetItemsResponse, Option<Millis>), Failure> {
    let (clock, mut end) = (fresh.expiry_clock()?, None);
    let mut answer = v1::BatchGetItemsResponse {
        consistency_token: fresh.token(),
        ..Default::default()
    };
    let (mut names, mut bytes) = (names.iter().cloned(), 0);
    for keys in get.keys.chunks(READINGS_PER_FETCH) {
        if bytes > RESPONSE_BYTES_MAX {
            break;
        }
        let found = fresh.read_each(keys, |rows, key| read_item(rows, key, clock));
        for ((found, key), name) in found.await?.into_iter().zip(keys).zip(&mut names) {
            match found.visible(fresh) {
                Found::In(owner, Some(item)) => {
                    end = earliest_expiry(end, &item);
                    let shown = if key.account.is_realm() {
                        messages::item_name(&get.realm, &owner, &key.place)
                    } else {
                        name.clone()
                    };
                    let item = fresh.item_message(shown, &key.place, item);
                    if item.session.is_some() && answer.check_time.is_none() {
                        answer.check_time = Some(time::timestamp(clock.max(fresh.now())));
                    }
                    bytes += item.encoded_len();
                    match bytes <= RESPONSE_BYTES_MAX {
                        true => answer.items.push(item),
                        false => answer.unread_names.push(name),
                    }
                }
                Found::In(_, None) | Found::Refused(_) => answer.not_found_names.push(name),
                Found::Moving => return Err(Rejection::ItemsMoving.into()),
            }
        }
    }
    answer.unread_names.extend(names);
    Ok((answer, end))
}

fn earliest_expiry(so_far: Option<Millis>, item: &Item) -> Option<Millis> {
    so_far.into_iter().chain(item.expire_time).min()
}

impl Read for v1::ListItemsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let list = messages::list_items(self)?;
        loop {
            let fresh = fresh_rows(&calls.shard, &list.realm, &list.freshness, call.deadline).await?;
            let mut owner = list.account.clone();
            if let Some(collection) = &list.collection {
                if collection != HELD_ITEMS_COLLECTION {
                    let rules =
                        declared_collection(&fresh, collection, owner.is_some(), || "parent".to_owned())?;
                    owner = owner.or(rules.of_realm.map(|_| AccountId::realm()));
                }
                collections::require(
                    &calls.shard,
                    &call.caller,
                    fresh.realm(),
                    collection,
                    CollectionAccess::Read,
                )?;
            }
            if list.descending && (owner.is_none() || list.collection.is_none()) {
                let why = "needs a `parent` that names one collection of one account, or of the realm";
                return Err(invalid("descending", why).into());
            }
            let owner = match &owner {
                Some(id) => Some(found_or_error(
                    fresh
                        .read(|rows| accounts::find_inventory(rows, rows.realm(), id))
                        .await?,
                )?),
                None => None,
            };
            let page = ItemPage {
                clock: fresh.expiry_clock()?,
                calls,
                call,
                fresh: &fresh,
                list: &list,
                owner,
                held: None,
            };
            let (answer, end) = page.read_page().await?;
            if fresh.may_serve_expiring_items(end).await? {
                if list.collection.as_deref() == Some(HELD_ITEMS_COLLECTION) {
                    Box::pin(audit_reads_under_legal_hold(calls, call, &list, &answer.items)).await;
                }
                return Ok(answer);
            }
        }
    }
}

/// Writes an audit record for each account whose items under legal hold were read, as
/// `GetHeldAccount` does.
async fn audit_reads_under_legal_hold(calls: &Calls, call: &Call, list: &ListItems, items: &[v1::Item]) {
    let named = list.account.as_ref().map(|id| account_name(&list.realm, id));
    let owners = items.iter().map(|item| messages::account_of(&item.name));
    for account in owners.chain(named.as_deref()).collect::<BTreeSet<_>>() {
        audit::record_side_effect(calls, AuditKind::Act, call, methods::LIST_ITEMS.name, account);
    }
    audit::flush_before_answer(calls, call.deadline).await;
}

fn key_range_of(list: &ListItems) -> KeyRange<'_> {
    KeyRange {
        prefix: &list.prefix,
        start: &list.start_key,
        end: &list.end_key,
        descending: list.descending,
    }
}

/// The state for reading one page of ListItems.
struct ItemPage<'a> {
    /// The time against which the expiry of items is checked.
    clock: Millis,
    calls: &'a Calls,
    call: &'a Call,
    fresh: &'a FreshRows<'a>,
    list: &'a ListItems,
    /// The account that the scan has reached, and the metadata of its items.
    owner: Option<(AccountId, Inventory)>,
    /// Caches whether the last checked account has a legal hold.
    held: Option<(AccountId, bool)>,
}

impl ItemPage<'_> {
    /// Reads the page. Also returns the earliest expiry of its items.
    async fn read_page(mut self) -> Result<(v1::ListItemsResponse, Option<Millis>), Failure> {
        let (fresh, list, shard) = (self.fresh, self.list, &self.calls.shard);
        let account = self.owner.as_ref().map(|(id, _)| id.clone());
        let has_uncopied = match &account {
            Some(id) => self.lists_ended_items_under_hold(id).await?,
            None => false,
        };
        let scope = match (&account, &list.collection) {
            (Some(id), _) if has_uncopied && list.descending => Scope::AccountBackwards(id),
            (Some(id), _) if has_uncopied => Scope::Account(id),
            (Some(id), Some(collection)) => Scope::Keys(id, collection, key_range_of(list)),
            (Some(id), None) => Scope::Account(id),
            (None, None) if list.include_realm_items => Scope::Realm,
            (None, _) => Scope::Accounts,
        };
        let rows = item::scan(
            &*fresh.view,
            &shard.keys.ring,
            fresh.realm(),
            scope,
            list.after(fresh.realm())?,
        );
        let mut rows = rows.peekable();
        let mut answer = v1::ListItemsResponse {
            consistency_token: fresh.token(),
            ..Default::default()
        };
        let (mut bytes, mut scanned, mut end) = (0, 0_usize, None);
        while let Some(row) = rows.next() {
            let ScannedItem { position, item } = row.map_err(|error| shard.stop_on_unreadable_row(&error))?;
            scanned += 1;
            if let Some((key, item)) = item
                && let Some((key, item)) = self.item_as_listed(key, item).await?
            {
                end = earliest_expiry(end, &item);
                let name = messages::item_name(&list.realm, &key.account, &key.place);
                let item = fresh.item_message(name, &key.place, item);
                bytes += item.encoded_len();
                answer.items.push(item);
            }
            let is_full = answer.items.len() >= list.page_size || bytes >= RESPONSE_BYTES_MAX;
            let is_spent = scanned >= shard.node.config.limits.scan_budget_rows
                || self.call.deadline.remaining() < DEADLINE_MARGIN;
            if (is_full || is_spent) && rows.peek().is_some() {
                answer.next_page_token = list.token_after(fresh.realm(), &position);
                break;
            }
            if scanned.is_multiple_of(ROWS_PER_YIELD) {
                fresh.yield_now(bytes).await?;
            }
        }
        Ok((answer, end))
    }

    /// A stored item as the list returns it. `None`: the list omits it.
    async fn item_as_listed(&mut self, key: ItemKey, item: Item) -> Result<Option<(ItemKey, Item)>, Failure> {
        if key.place.is_internal() || !self.lists_ended_items_under_hold(&key.account).await? {
            return Ok(self.is_in_list(&key, &item).await?.then_some((key, item)));
        }
        let clock = self.clock;
        let is_gone = |all: &Inventory| !all.is_set_aside && !all.has(&key.place.collection, &item, clock);
        if !self.inventory(&key.account).await?.is_some_and(is_gone) {
            return Ok(None);
        }
        let (place, copy) = accounts::legal_hold_copy(&key.place, item);
        let is_wanted = key_range_of(self.list).has(&place.key);
        Ok(is_wanted.then_some((ItemKey { place, ..key }, copy)))
    }

    /// Whether the list must include this account's expired or revoked items, because it is under
    /// legal hold. A hold preserves a copy of an item only when its row is removed, which can be
    /// days after a session has ended.
    async fn lists_ended_items_under_hold(&mut self, account: &AccountId) -> Result<bool, Failure> {
        if self.list.collection.as_deref() != Some(HELD_ITEMS_COLLECTION) {
            return Ok(false);
        }
        if self.held.as_ref().is_none_or(|(id, _)| id != account) {
            let found = self.fresh.read(|rows| rows.account_header(account)).await?;
            let is_held = found.is_some_and(|row| !row.value.legal_holds.is_empty());
            self.held = Some((account.clone(), is_held));
        }
        Ok(self.held.as_ref().is_some_and(|(_, is_held)| *is_held))
    }

    /// The metadata of an account's items (its inventory). Fails while a merge is moving its items.
    async fn inventory(&mut self, account: &AccountId) -> Result<Option<&Inventory>, Failure> {
        if self.owner.as_ref().is_none_or(|(id, _)| id != account) {
            let inventory = self.fresh.read(|rows| {
                let stored = rows.get::<kind::Inventory>(account)?;
                let settled =
                    stored.map(|row| accounts::end_stale_sessions(rows, rows.realm(), account, row.value));
                settled.transpose()
            });
            self.owner = inventory.await?.map(|inventory| (account.clone(), inventory));
        }
        match &self.owner {
            Some((_, inventory)) if inventory.moving.is_some() => Err(Rejection::ItemsMoving.into()),
            owner => Ok(owner.as_ref().map(|(_, inventory)| inventory)),
        }
    }

    /// Whether a stored item belongs to the list.
    async fn is_in_list(&mut self, key: &ItemKey, item: &Item) -> Result<bool, Failure> {
        let ItemKey { account, place } = key;
        // A list of all collections omits sessions: exports use it, and importing an export must
        // not revive sessions.
        let is_wanted = match &self.list.collection {
            Some(name) => *name == place.collection,
            None => {
                !place.is_internal() && !self.fresh.realm().config.is_session_collection(&place.collection)
            }
        };
        if !is_wanted || !key_range_of(self.list).has(&place.key) {
            return Ok(false);
        }
        let (clock, inventory) = (self.clock, self.inventory(account).await?);
        let is_listed = inventory.is_some_and(|all| accounts::is_listed(all, place, item, clock));
        if is_listed && self.list.collection.is_none() {
            collections::require(
                &self.calls.shard,
                &self.call.caller,
                self.fresh.realm(),
                &place.collection,
                CollectionAccess::Read,
            )?;
        }
        Ok(is_listed)
    }
}
