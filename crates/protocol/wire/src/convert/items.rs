//! Converts the names of items, the requests that read them, and items for responses.

use super::encrypted_position;
use bytes::Bytes;
use holdfast_accounts::limits::ITEM_KEY_BYTES_MAX;
use holdfast_accounts::{ItemKey, is_collection_name};
use holdfast_types::{
    AccountId, Collection, FieldViolation, HELD_ITEMS_COLLECTION, Item, ItemPlace, ItemValue, Realm, RealmId,
    Rejection,
};

use super::batch::check_batch_size;
use super::check::Check;
use super::read_mask::{ReadMask, read_mask};
use super::reads::{Freshness, read_freshness, read_page_size};
use super::{opaque, time};
use crate::v1;

/// The wildcard for all accounts or all collections in a ListItems request.
const WILDCARD: &str = "-";

/// Splits a resource name `realms/R/accounts/A/collections/C/…` into `[R, A, C]` and the rest after
/// the next `/`.
fn split_item_name(name: &str) -> Option<([&str; 3], Option<&str>)> {
    let (realm, rest) = name.strip_prefix("realms/")?.split_once('/')?;
    let (account, rest) = rest.strip_prefix("accounts/")?.split_once('/')?;
    let rest = rest.strip_prefix("collections/")?;
    Some(match rest.split_once('/') {
        Some((collection, rest)) => ([realm, account, collection], Some(rest)),
        None => ([realm, account, rest], None),
    })
}

impl Check {
    /// Parses the resource name of an item. The account ID may be the wildcard `-`. Depending on
    /// the collection, it stands for the realm itself, or for the account that owns the item's
    /// unique key.
    pub(super) fn item_name(&mut self, field: &str, name: &str) -> Option<(RealmId, ItemKey)> {
        let parts =
            split_item_name(name).and_then(|(named, rest)| Some((named, rest?.strip_prefix("items/")?)));
        let Some((named, key)) = parts else {
            self.wrong(
                field,
                "must have the form `realms/{realm}/accounts/{account}/collections/{collection}/items/{key}`",
            );
            return None;
        };
        self.check_item_key(field, key);
        self.read_item_key(field, named, key)
    }

    /// Parses the resource name of an account's collection. It is returned as an [`ItemKey`] with
    /// an empty key.
    pub(super) fn collection_name(&mut self, field: &str, name: &str) -> Option<(RealmId, ItemKey)> {
        let named = self.split_collection_name(field, name)?;
        self.read_item_key(field, named, "")
    }

    fn split_collection_name<'n>(&mut self, field: &str, name: &'n str) -> Option<[&'n str; 3]> {
        let Some((named, None)) = split_item_name(name) else {
            self.wrong(
                field,
                "must have the form `realms/{realm}/accounts/{account}/collections/{collection}`",
            );
            return None;
        };
        Some(named)
    }

    fn read_item_key(
        &mut self,
        field: &str,
        [realm, account, collection]: [&str; 3],
        key: &str,
    ) -> Option<(RealmId, ItemKey)> {
        let realm = self.realm_id(field, realm);
        let account = AccountId::of_owner(account)
            .map_err(|error| self.wrong(field, error.reason))
            .ok();
        self.check_collection_name(field, collection);
        let place = ItemPlace::new(collection, key);
        Some((
            realm?,
            ItemKey {
                account: account?,
                place,
            },
        ))
    }

    pub(super) fn check_collection_name(&mut self, field: &str, name: &str) {
        if !is_collection_name(name) {
            self.wrong(field, "a collection's name must be a lower-case letter followed by at most 62 lower-case letters, digits, _ or -");
        }
    }

    pub(super) fn check_item_key(&mut self, field: &str, key: &str) {
        if !(1..=ITEM_KEY_BYTES_MAX).contains(&key.len()) {
            let bytes = key.len();
            self.wrong(
                field,
                format!("a key must have 1 to {ITEM_KEY_BYTES_MAX} bytes, but this one has {bytes}"),
            );
        }
    }
}

/// The name of an item.
pub fn item_name(realm: &RealmId, account: &AccountId, place: &ItemPlace) -> String {
    let ItemPlace { collection, key } = place;
    let (realm, account) = (realm.as_str(), account.as_str());
    [
        "realms/",
        realm,
        "/accounts/",
        account,
        "/collections/",
        collection,
        "/items/",
        key,
    ]
    .concat()
}

/// The account's resource name, cut from the name of one of its items or collections.
pub fn account_of(name: &str) -> &str {
    name.match_indices('/').nth(3).map_or(name, |(at, _)| &name[..at])
}

/// Converts an item for a response.
pub fn to_message(name: String, item: Item) -> v1::Item {
    v1::Item {
        name,
        value: Some(match item.value {
            ItemValue::Data(data) => v1::item::Value::Data(data),
            ItemValue::Json(text) => v1::item::Value::Json(text),
        }),
        etag: item.revision.to_string(),
        update_time: Some(time::timestamp(item.update_time)),
        expire_time: item.expire_time.map(time::timestamp),
        session: None,
    }
}

/// Converts the session data of an item in a collection with these rules. `None` if the item is not
/// a session.
pub fn session_to_message(rules: &Collection, item: &Item) -> Option<v1::Session> {
    item.session
        .zip(item.expire_time)
        .map(|(session, end)| v1::Session {
            id: session.id.to_string(),
            start_time: Some(time::timestamp(session.start.millis())),
            idle_timeout: session.idle_ms(rules).map(time::duration_ms),
            slide_time: Some(time::timestamp(session.slide_time(rules, item.update_time, end))),
        })
}

/// Reads a GetCollection request: its realm, and how fresh the response must be.
pub fn get_collection(message: &v1::GetCollectionRequest) -> Result<(RealmId, Freshness), Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check.check_collection_name("collection", &message.collection);
    let freshness = read_freshness(&mut check, message.consistency.clone());
    check.finish(realm.map(|realm| (realm, freshness)))
}

/// A GetItem or BatchGetItems request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetItems {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The items, in the order of the request.
    pub keys: Vec<ItemKey>,
    /// How fresh the response must be.
    pub freshness: Freshness,
}

/// Parses and validates a GetItem request.
pub fn get_item(message: v1::GetItemRequest) -> Result<GetItems, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    let freshness = read_freshness(&mut check, message.consistency);
    check.finish(named.map(|(realm, key)| GetItems {
        realm,
        keys: vec![key],
        freshness,
    }))
}

/// A parsed LookupItem request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupItem {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The collection and the key.
    pub place: ItemPlace,
    /// How fresh the response must be.
    pub freshness: Freshness,
    /// The account fields to return. `None` if the response omits the account.
    pub mask: Option<ReadMask>,
    /// Whether the item is found even if its account is banned or deleted.
    pub include_inactive: bool,
}

/// Parses and validates a LookupItem request.
pub fn lookup_item(message: &v1::LookupItemRequest) -> Result<LookupItem, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check.check_collection_name("collection", &message.collection);
    check.check_item_key("key", &message.key);
    let place = ItemPlace::new(&message.collection, &message.key);
    let freshness = read_freshness(&mut check, message.consistency.clone());
    let mask = message
        .read_mask
        .clone()
        .map(|mask| read_mask(&mut check, Some(mask)));
    check.finish(realm.map(|realm| LookupItem {
        include_inactive: message.include_inactive,
        mask,
        realm,
        place,
        freshness,
    }))
}

/// Parses and validates a BatchGetItems request.
pub fn batch_get_items(message: &v1::BatchGetItemsRequest) -> Result<GetItems, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check_batch_size(&mut check, "names", message.names.len());
    let mut keys = Vec::with_capacity(message.names.len());
    for (at, name) in message.names.iter().enumerate() {
        // Nearly all names are valid, so the field path is formatted only for invalid ones.
        let mut quiet = Check::new();
        let named = quiet.item_name("", name);
        match quiet.finish(named) {
            Ok((its_realm, key)) if realm.as_ref().is_none_or(|realm| *realm == its_realm) => keys.push(key),
            Ok(_) => check.wrong(format!("names[{at}]"), "is not in the realm named by `parent`"),
            Err(_) => drop(check.item_name(&format!("names[{at}]"), name)),
        }
    }
    let freshness = read_freshness(&mut check, message.consistency.clone());
    check.finish(realm.map(|realm| GetItems {
        realm,
        keys,
        freshness,
    }))
}

/// A parsed ListItems request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListItems {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The account whose items are listed. `None` means all accounts, or the realm itself if the
    /// collection belongs to the realm.
    pub account: Option<AccountId>,
    /// The collection. `None`: all collections that callers can write.
    pub collection: Option<String>,
    /// The key prefix.
    pub prefix: String,
    /// The lower bound of the keys, inclusive.
    pub start_key: String,
    /// The upper bound of the keys, exclusive. Empty: no bound.
    pub end_key: String,
    /// Whether the greatest key comes first.
    pub descending: bool,
    /// Whether a list across all accounts includes the realm's own items.
    pub include_realm_items: bool,
    /// The maximum number of items in the response.
    pub page_size: usize,
    /// How fresh the response must be.
    pub freshness: Freshness,
    hidden_position: Option<Vec<u8>>,
    digest: [u8; 8],
}

impl ListItems {
    /// The token of the page after this position.
    pub fn token_after(&self, realm: &Realm, position: &[u8]) -> String {
        opaque::to_page_token(self.digest, &encrypted_position::encrypt(realm, position))
    }

    /// Decrypts the page token into the position where the previous page ended. `None` for the
    /// first page.
    pub fn after(&self, realm: &Realm) -> Result<Option<Bytes>, Rejection> {
        let foreign = || {
            Rejection::Invalid(vec![FieldViolation::new(
                "page_token",
                "was not made by this realm",
            )])
        };
        let position = |hidden| {
            encrypted_position::decrypt(realm, hidden)
                .map(Bytes::from)
                .ok_or_else(foreign)
        };
        self.hidden_position.as_deref().map(position).transpose()
    }
}

/// Whether a list with this `parent` is about all accounts.
pub fn lists_all_accounts(parent: &str) -> bool {
    split_item_name(parent).is_some_and(|([_, account, _], _)| account == WILDCARD)
}

/// Parses and validates a ListItems request.
pub fn list_items(message: v1::ListItemsRequest) -> Result<ListItems, Rejection> {
    const WRONG_LIST_ERROR: &str = "belongs to another list; `parent`, `prefix`, the range and the order must be the same as for the previous page";
    let mut check = Check::new();
    let page_size = read_page_size(&mut check, message.page_size);
    let freshness = read_freshness(&mut check, message.consistency);
    let prefix = check.limit_length("prefix", message.prefix, ITEM_KEY_BYTES_MAX);
    let start_key = check.limit_length("start_key", message.start_key, ITEM_KEY_BYTES_MAX);
    let end_key = check.limit_length("end_key", message.end_key, ITEM_KEY_BYTES_MAX);
    if !end_key.is_empty() && end_key < start_key {
        check.wrong(
            "end_key",
            "is less than `start_key`, which is the lower bound in either order",
        );
    }
    let mut named = [&message.parent, "/", &prefix].concat();
    // The range and order are hashed into the page token's digest only if they are set, so that the
    // page tokens of earlier releases stay valid.
    if message.descending || !start_key.is_empty() || !end_key.is_empty() {
        named += &format!("\0{start_key}\0{end_key}\0{}", message.descending);
    }
    let digest = opaque::digest(&blake3::hash(named.as_bytes()));
    let token = Some(&message.page_token).filter(|token| !token.is_empty());
    let after = token.and_then(|token| {
        let position = opaque::from_page_token(digest, token, WRONG_LIST_ERROR);
        position.map_err(|why| check.wrong("page_token", why)).ok()
    });
    let list =
        check
            .split_collection_name("parent", &message.parent)
            .and_then(|[realm, account, collection]| {
                if ![WILDCARD, HELD_ITEMS_COLLECTION].contains(&collection) {
                    check.check_collection_name("parent", collection);
                }
                // A key filter across all collections is refused, because its errors would reveal
                // key prefixes of collections that the caller may not read.
                for (field, key) in [
                    ("prefix", &prefix),
                    ("start_key", &start_key),
                    ("end_key", &end_key),
                ] {
                    if collection == WILDCARD && !key.is_empty() {
                        check.wrong(field, "needs a `parent` that names one collection");
                    }
                }
                Some(ListItems {
                    realm: check.realm_id("parent", realm)?,
                    account: match account {
                        WILDCARD => None,
                        id => Some(check.account_id("parent", id)?),
                    },
                    collection: (collection != WILDCARD).then(|| collection.to_owned()),
                    prefix,
                    start_key,
                    end_key,
                    descending: message.descending,
                    include_realm_items: message.include_realm_items,
                    page_size,
                    hidden_position: after,
                    freshness,
                    digest,
                })
            });
    check.finish(list)
}
