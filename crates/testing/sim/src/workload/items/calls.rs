//! Makes the calls about the items of one pair of accounts, and converts their answers.

use holdfast_client::{CallOptions, Client, ClientError, v1};

use crate::history::{
    AccountIndex, CREDIT_BALANCE_MIN, Collection, ConditionalWrites, ITEM_ACCOUNT_PREFIX, ItemAddress,
    ItemAnswer, ItemCall, ItemView, Precondition, REALM_PSEUDO_ACCOUNT,
};
use crate::workload::convert::{duration, millis};

/// The collections in which any call may write.
pub(super) const COLLECTIONS: [Collection; 5] = [
    Collection::Aside,
    Collection::Brief,
    Collection::Moved,
    Collection::Reserved,
    Collection::Unique,
];
/// The collections with unique keys.
pub(super) const UNIQUE_COLLECTIONS: [Collection; 2] = [Collection::Reserved, Collection::Unique];
/// The item keys in each collection, in sorted order. The first key is a prefix of the second.
pub(super) const KEYS: [&str; 3] = ["a", "a/../%2F é", "b"];
/// The default lifetime in [`Collection::Brief`], in milliseconds.
pub(super) const BRIEF_COLLECTION_TTL_MS: u64 = 2_500;
/// The case reference of every legal hold.
const LEGAL_HOLD_CASE: &str = "case 1";
/// The error reasons that a retry cannot change. The last four are never correct for a call about
/// items, so the judge reports them.
const NON_RETRYABLE_REASONS: [&str; 17] = [
    "REQUEST_ID_EXPIRED",
    "ITEM_VALUE_MISMATCH",
    "ITEM_KEY_UNAVAILABLE",
    "COUNTER_OUT_OF_BOUNDS",
    "ITEM_NOT_FOUND",
    "ITEM_EXISTS",
    "ITEM_NOT_A_COUNTER",
    "ETAG_MISMATCH",
    "ACCOUNT_PURGED",
    "STATE_FORBIDS",
    "LEGAL_HOLD",
    "LEGAL_HOLD_NOT_FOUND",
    "MERGE_FORBIDDEN",
    "ACCOUNT_NOT_FOUND",
    "REALM_NOT_FOUND",
    "INVALID_FIELD",
    "ROLE_MISSING",
];

/// All items that one account of a pair (or the realm) can have, in order.
pub(super) fn items_of_account(side: AccountIndex) -> impl DoubleEndedIterator<Item = ItemAddress> {
    let mut all = match side {
        REALM_PSEUDO_ACCOUNT => vec![Collection::Unowned],
        _ => [&COLLECTIONS[..], &[Collection::Credit]].concat(),
    };
    all.sort();
    all.into_iter().flat_map(move |collection| {
        (0..key_count(collection)).map(move |key| ItemAddress(side, collection, key))
    })
}

/// All items that a pair of accounts can have.
pub(super) fn all_items() -> impl Iterator<Item = ItemAddress> {
    [0, 1, REALM_PSEUDO_ACCOUNT]
        .into_iter()
        .flat_map(items_of_account)
}

/// How many of [`KEYS`] a collection uses.
pub(super) fn key_count(collection: Collection) -> usize {
    match collection {
        Collection::Credit => 1,
        _ if collection.has_unique_keys() => 2,
        _ => KEYS.len(),
    }
}

pub(super) fn collection_id(collection: Collection) -> String {
    format!("{collection:?}").to_lowercase()
}

/// Converts a result to an answer. `None` if the outcome is unknown.
pub(super) fn answer_if_outcome_known(result: Result<ItemAnswer, ClientError>) -> Option<ItemAnswer> {
    match result {
        Ok(answer) => Some(answer),
        Err(error) => NON_RETRYABLE_REASONS
            .contains(&error.reason.as_str())
            .then(|| ItemAnswer::Refused(error.reason.clone())),
    }
}

/// Two accounts of a realm, and a client for them.
#[derive(Clone)]
pub(super) struct AccountPairClient {
    pub(super) client: Client,
    pub(super) options: CallOptions,
    pub(super) realm: String,
    pub(super) number: u64,
}

impl AccountPairClient {
    fn account_id(&self, side: AccountIndex) -> String {
        match side {
            REALM_PSEUDO_ACCOUNT => "-".into(),
            _ => format!("{ITEM_ACCOUNT_PREFIX}{}-{side}", self.number),
        }
    }

    fn account_name(&self, side: AccountIndex) -> String {
        format!("{}/accounts/{}", self.realm, self.account_id(side))
    }

    fn collection_name(&self, side: AccountIndex, collection: Option<Collection>) -> String {
        let collection = collection.map_or_else(|| "-".into(), collection_id);
        format!("{}/collections/{collection}", self.account_name(side))
    }

    pub(super) fn item_name(&self, ItemAddress(side, collection, key): ItemAddress) -> String {
        format!(
            "{}/items/{}",
            self.collection_name(side, Some(collection)),
            self.item_key(KEYS[key])
        )
    }

    /// The item key for this pair of accounts. Each pair has its own keys, because some keys must
    /// be unique in the realm.
    fn item_key(&self, text: &str) -> String {
        format!("{}:{text}", self.number)
    }

    pub(super) async fn lookup(
        &self,
        ItemAddress(_, collection, key): ItemAddress,
    ) -> Result<ItemAnswer, ClientError> {
        let request = v1::LookupItemRequest {
            parent: self.realm.clone(),
            collection: collection_id(collection),
            key: self.item_key(KEYS[key]),
            ..Default::default()
        };
        match Box::pin(self.client.lookup_item(request, &self.options)).await {
            Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(self.answer_from_items(None)),
            result => Ok(self.answer_from_items(result?.item)),
        }
    }

    pub(super) async fn create_account(&self, side: AccountIndex) -> Result<(), ClientError> {
        let email = v1::Identifier {
            kind: v1::IdentifierKind::Email.into(),
            value: format!("{}@example.org", self.account_id(side)),
            ..Default::default()
        };
        let request = v1::CreateAccountRequest {
            parent: self.realm.clone(),
            account_id: self.account_id(side),
            account: Some(v1::Account {
                identifiers: vec![email],
                ..Default::default()
            }),
            ..Default::default()
        };
        if side == 1 {
            let new_account = Some(v1::NewAccount {
                account_id: request.account_id,
                account: request.account,
            });
            let parts = vec![v1::TransactionPart {
                new_account,
                ..Default::default()
            }];
            return self
                .send_multi_part_transaction(parts, String::new())
                .await
                .map(drop);
        }
        Box::pin(self.client.create_account(request, &self.options))
            .await
            .map(drop)
    }

    pub(super) async fn get(&self, place: ItemAddress) -> Result<ItemAnswer, ClientError> {
        let request = v1::GetItemRequest {
            name: self.item_name(place),
            consistency: None,
        };
        match Box::pin(self.client.get_item(request, &self.options)).await {
            Err(error) if error.reason == "ITEM_NOT_FOUND" => Ok(self.answer_from_items(None)),
            result => Ok(self.answer_from_items(result?.item)),
        }
    }

    pub(super) async fn batch_get(&self, places: &[ItemAddress]) -> Result<ItemAnswer, ClientError> {
        let request = v1::BatchGetItemsRequest {
            parent: self.realm.clone(),
            names: places.iter().map(|place| self.item_name(*place)).collect(),
            consistency: None,
        };
        Ok(self.answer_from_items(
            Box::pin(self.client.batch_get_items(request, &self.options))
                .await?
                .items,
        ))
    }

    /// Reads a page of the items that have a key prefix, beginning at a start key, and advances the
    /// page token.
    pub(super) async fn list_page(
        &self,
        (side, collection, prefix): (AccountIndex, Option<Collection>, &str),
        (start, descending): (&str, bool),
        size: usize,
        token: &mut String,
    ) -> Result<ItemAnswer, ClientError> {
        let request = v1::ListItemsRequest {
            parent: self.collection_name(side, collection),
            prefix: collection.map(|_| self.item_key(prefix)).unwrap_or_default(),
            start_key: collection.map(|_| self.item_key(start)).unwrap_or_default(),
            descending,
            page_size: size as i32,
            page_token: std::mem::take(token),
            ..Default::default()
        };
        let page = Box::pin(self.client.list_items(request, &self.options)).await?;
        *token = page.next_page_token;
        Ok(self.answer_from_items(page.items))
    }

    /// Reads the account's display name, and represents it as an item. Returns `None` if the call
    /// failed or the account is not active.
    pub(super) async fn read_display_name_as_item(&self, place: ItemAddress) -> Option<ItemAnswer> {
        let request = v1::GetAccountRequest {
            name: self.account_name(place.0),
            ..Default::default()
        };
        let account = Box::pin(self.client.get_account(request, &self.options))
            .await
            .ok()?
            .account?;
        (account.state() == v1::AccountState::Active).then_some(())?;
        let name = Some(account.display_name).filter(|name| !name.is_empty());
        let name = name.map(|value| {
            (
                place,
                ItemView {
                    value,
                    etag: None,
                    expire_ms: None,
                },
            )
        });
        Some(ItemAnswer::Items(name.into_iter().collect()))
    }

    fn answer_from_items(&self, items: impl IntoIterator<Item = v1::Item>) -> ItemAnswer {
        let view = |item: v1::Item| {
            let place = all_items().find(|place| self.item_name(*place) == item.name)?;
            let value = match item.value? {
                v1::item::Value::Data(data) => String::from_utf8(data.to_vec()).ok()?,
                v1::item::Value::Json(text) => text,
            };
            let (etag, expire_ms) = (
                Some(item.etag.parse().ok()?),
                item.expire_time.as_ref().map(millis),
            );
            Some((
                place,
                ItemView {
                    value,
                    etag,
                    expire_ms,
                },
            ))
        };
        let views: Option<_> = items.into_iter().map(view).collect();
        views.map_or_else(
            || ItemAnswer::Refused("an invalid item".into()),
            ItemAnswer::Items,
        )
    }

    /// Sends one change, or a batch of transactions, with these request ids.
    pub(super) async fn send(&self, calls: &[ItemCall], ids: &[String]) -> Vec<Option<ItemAnswer>> {
        if let ([call], [id]) = (calls, ids) {
            return vec![answer_if_outcome_known(
                Box::pin(self.change_items(call, id.clone())).await,
            )];
        }
        let transactions = calls.iter().zip(ids).filter_map(|(call, id)| match call {
            ItemCall::Transact(writes) => Some(self.transact_request(writes, id.clone())),
            _ => None,
        });
        let request = v1::BatchTransactRequest {
            parent: self.realm.clone(),
            transactions: transactions.collect(),
        };
        let answer = |result: v1::BatchTransactResult| match result.error {
            Some(error) => answer_if_outcome_known(Err(ClientError::of_item(error))),
            None => Some(answer_to_write(&result.response?.item_etag, None)),
        };
        match Box::pin(self.client.batch_transact(request, &self.options)).await {
            Ok(response) => response.results.into_iter().map(answer).collect(),
            Err(error) => vec![answer_if_outcome_known(Err(error)); calls.len()],
        }
    }

    async fn change_items(&self, call: &ItemCall, request_id: String) -> Result<ItemAnswer, ClientError> {
        let (client, options, context) = (&self.client, &self.options, None);
        Ok(match call {
            ItemCall::Put(writes) => Box::pin(self.put(writes, request_id)).await?,
            ItemCall::Delete(writes) => {
                let (name, etag) = (self.item_name(writes.values[0].0), etag(&writes.conditions));
                let request = v1::DeleteItemRequest {
                    name,
                    etag,
                    allow_missing: true,
                    request_id,
                    context,
                };
                client.delete_item(request, options).await?;
                self.answer_from_items(None)
            }
            ItemCall::Transact(writes) => {
                let request = self.transact_request(writes, request_id);
                answer_to_write(
                    &Box::pin(client.transact(request, options)).await?.item_etag,
                    None,
                )
            }
            ItemCall::Clear(side, collection) => {
                let name = self.collection_name(*side, Some(*collection));
                client
                    .delete_collection(
                        v1::DeleteCollectionRequest {
                            name,
                            request_id,
                            context,
                        },
                        options,
                    )
                    .await?;
                self.answer_from_items(None)
            }
            ItemCall::Take(_) | ItemCall::Update(..) => {
                Box::pin(self.change_existing_item(call, false, request_id)).await?
            }
            ItemCall::ByKey(call) => Box::pin(self.change_existing_item(call, true, request_id)).await?,
            ItemCall::Transfer(from, amount, values) => {
                Box::pin(self.transfer_credit(*from, *amount, values, request_id)).await?
            }
            ItemCall::Increment(place, delta, ttl_ms) => {
                Box::pin(self.increment(self.item_name(*place), *delta, *ttl_ms, request_id)).await?
            }
            ItemCall::Redeem(place, value, put) => {
                Box::pin(self.take_and_put_item(*place, value.clone(), put.clone(), request_id)).await?
            }
            other => {
                Box::pin(self.change_account(other, request_id)).await?;
                self.answer_from_items(None)
            }
        })
    }

    async fn change_existing_item(
        &self,
        call: &ItemCall,
        by_key: bool,
        request_id: String,
    ) -> Result<ItemAnswer, ClientError> {
        let name = |place: ItemAddress| match by_key {
            true => self.item_name(place).replacen(&self.account_id(place.0), "-", 1),
            false => self.item_name(place),
        };
        if let ItemCall::Increment(place, delta, ttl_ms) = call {
            return Box::pin(self.increment(name(*place), *delta, *ttl_ms, request_id)).await;
        }
        let ItemCall::Update(place, value, ttl_ms) = call else {
            let request = v1::TakeItemRequest {
                name: name(call.items_it_may_take()[0]),
                request_id,
                context: None,
            };
            return Ok(self.answer_from_items(self.client.take_item(request, &self.options).await?.item));
        };
        let request = v1::UpdateItemRequest {
            name: name(*place),
            value: value.clone().map(v1::update_item_request::Value::Json),
            ttl: ttl_ms.map(duration),
            remove_expiry: value.is_none() && ttl_ms.is_none(),
            request_id,
            ..Default::default()
        };
        let updated = self.client.update_item(request, &self.options).await?;
        Ok(answer_to_write(
            &updated.etag,
            updated.expire_time.as_ref().map(millis),
        ))
    }

    async fn send_multi_part_transaction(
        &self,
        parts: Vec<v1::TransactionPart>,
        request_id: String,
    ) -> Result<v1::TransactResponse, ClientError> {
        let request = v1::TransactRequest {
            parent: self.realm.clone(),
            parts,
            request_id,
            ..Default::default()
        };
        Box::pin(self.client.transact(request, &self.options)).await
    }

    async fn take_and_put_item(
        &self,
        place: ItemAddress,
        value: Option<String>,
        put: (ItemAddress, String),
        request_id: String,
    ) -> Result<ItemAnswer, ClientError> {
        use v1::item_condition::Expected::{AccountActive, Data};
        let [mut giver, mut taker] = [(place, None), (put.0, Some(put.1))].map(|write| {
            let writes = ConditionalWrites {
                conditions: Vec::new(),
                values: vec![write],
                ttl_ms: None,
            };
            let v1::TransactRequest { name, writes, .. } = self.transact_request(&writes, String::new());
            v1::TransactionPart {
                name,
                writes,
                ..Default::default()
            }
        });
        giver.writes[0].change = Some(v1::item_write::Change::Take(true));
        giver.conditions.extend(value.map(|value| v1::ItemCondition {
            collection: collection_id(place.1),
            key: self.item_key(KEYS[place.2]),
            expected: Some(Data(value.into_bytes().into())),
        }));
        taker.conditions.push(v1::ItemCondition {
            expected: Some(AccountActive(true)),
            ..Default::default()
        });
        let taken = self
            .send_multi_part_transaction(vec![taker, giver], request_id)
            .await?
            .taken;
        Ok(self.answer_from_items(taken.into_iter().map(|item| v1::Item {
            etag: "0".into(),
            ..item
        })))
    }

    async fn transfer_credit(
        &self,
        from: AccountIndex,
        amount: i64,
        values: &[(ItemAddress, Option<String>)],
        request_id: String,
    ) -> Result<ItemAnswer, ClientError> {
        let counters = [from, 1 - from].map(|side| ItemAddress(side, Collection::Credit, 0));
        let part = |counter: ItemAddress, delta| {
            // The first write is a placeholder, which is replaced by the counter's increment below.
            let own = values.iter().filter(|(place, _)| place.0 == counter.0).cloned();
            let writes = ConditionalWrites {
                conditions: Vec::new(),
                values: [(counter, None)].into_iter().chain(own).collect(),
                ttl_ms: None,
            };
            let mut alone = self.transact_request(&writes, String::new());
            let increment = v1::ItemIncrement {
                delta,
                minimum: Some(CREDIT_BALANCE_MIN),
                maximum: None,
            };
            alone.writes[0].change = Some(v1::item_write::Change::Increment(increment));
            v1::TransactionPart {
                name: alone.name,
                writes: alone.writes,
                account: alone.account,
                update_mask: alone.update_mask,
                ..Default::default()
            }
        };
        let parts = vec![part(counters[0], -amount), part(counters[1], amount)];
        let done = self.send_multi_part_transaction(parts, request_id).await?;
        let views = done.counters.iter().zip(&done.parts).map(|(sum, part)| ItemView {
            value: sum.to_string(),
            etag: part.item_etag.parse().ok(),
            expire_ms: None,
        });
        Ok(ItemAnswer::Items(counters.into_iter().zip(views).collect()))
    }

    async fn put(&self, writes: &ConditionalWrites, request_id: String) -> Result<ItemAnswer, ClientError> {
        let (place, value) = writes.values[0].clone();
        let request = v1::PutItemRequest {
            name: self.item_name(place),
            value: value.map(|value| v1::put_item_request::Value::Data(value.into_bytes().into())),
            ttl: ttl(writes.ttl_ms),
            etag: etag(&writes.conditions),
            if_absent: writes.conditions.contains(&(place, Precondition::Exists(false))),
            request_id,
            ..Default::default()
        };
        let put = self.client.put_item(request, &self.options).await?;
        Ok(answer_to_write(&put.etag, put.expire_time.as_ref().map(millis)))
    }

    pub(super) async fn increment(
        &self,
        name: String,
        delta: i64,
        ttl_ms: Option<u64>,
        request_id: String,
    ) -> Result<ItemAnswer, ClientError> {
        let request = v1::IncrementItemRequest {
            name: name.clone(),
            delta,
            ttl: ttl(ttl_ms),
            request_id,
            ..Default::default()
        };
        let counter = self.client.increment_item(request, &self.options).await?;
        Ok(self.answer_from_items([v1::Item {
            session: None,
            name: match counter.account.as_str() {
                "" => name,
                found => name.replacen(&self.account_name(REALM_PSEUDO_ACCOUNT), found, 1),
            },
            value: Some(v1::item::Value::Json(counter.value.to_string())),
            etag: counter.etag,
            update_time: None,
            expire_time: counter.expire_time,
        }]))
    }

    async fn change_account(&self, call: &ItemCall, request_id: String) -> Result<(), ClientError> {
        let context = Some(v1::RequestContext {
            reason: "asked for".into(),
            ..Default::default()
        });
        macro_rules! send {
            ($method:ident, $request:ident, $side:expr $(, $field:ident: $value:expr)*) => {{
                let (name, read_mask) = (self.account_name($side), None);
                let request = v1::$request { name, request_id, context, read_mask, $($field: $value),* };
                self.client.$method(request, &self.options).await.map(drop)
            }};
        }
        match *call {
            ItemCall::Hold(side, true) => {
                send!(place_legal_hold, PlaceLegalHoldRequest, side, case_reference: LEGAL_HOLD_CASE.into())
            }
            ItemCall::Hold(side, false) => {
                send!(lift_legal_hold, LiftLegalHoldRequest, side, case_reference: LEGAL_HOLD_CASE.into())
            }
            ItemCall::Purge(side) => send!(purge_account, PurgeAccountRequest, side, etag: String::new()),
            ItemCall::Merge => {
                send!(merge_accounts, MergeAccountsRequest, 0, merged_account: self.account_name(1), keep_survivor_values: true)
            }
            _ => send!(undo_merge, UndoMergeRequest, 1),
        }
    }

    fn transact_request(&self, writes: &ConditionalWrites, request_id: String) -> v1::TransactRequest {
        use v1::item_condition::Expected as Condition;
        use v1::item_write::Change;
        let name = self.account_name(writes.values[0].0.0);
        let mut request = v1::TransactRequest {
            name,
            request_id,
            ..Default::default()
        };
        for &(ItemAddress(_, collection, key), expected) in &writes.conditions {
            request.conditions.push(v1::ItemCondition {
                collection: collection_id(collection),
                key: self.item_key(KEYS[key]),
                expected: Some(match expected {
                    Precondition::Exists(exists) => Condition::Exists(exists),
                    Precondition::Etag(etag) => Condition::Etag(etag.to_string()),
                }),
            });
        }
        for (ItemAddress(_, collection, key), value) in writes.values.clone() {
            if collection == Collection::DisplayName {
                request.account = value.map(|display_name| v1::Account {
                    display_name,
                    ..Default::default()
                });
                request.update_mask = Some(prost_types::FieldMask {
                    paths: vec!["display_name".into()],
                });
                continue;
            }
            request.writes.push(v1::ItemWrite {
                collection: collection_id(collection),
                key: self.item_key(KEYS[key]),
                change: Some(value.map_or(Change::Delete(true), Change::Json)),
                ..Default::default()
            });
        }
        request
    }
}

/// The `ttl` of a request. It is omitted if it equals the collection's default.
fn ttl(ttl_ms: Option<u64>) -> Option<prost_types::Duration> {
    ttl_ms.filter(|ms| *ms != BRIEF_COLLECTION_TTL_MS).map(duration)
}

fn etag(conditions: &[(ItemAddress, Precondition)]) -> String {
    match conditions {
        [(_, Precondition::Etag(etag))] => etag.to_string(),
        _ => String::new(),
    }
}

/// The answer to a write. An invalid etag becomes 0, which the judge rejects.
fn answer_to_write(etag: &str, expire_ms: Option<u64>) -> ItemAnswer {
    ItemAnswer::Written(etag.parse().unwrap_or(0), expire_ms)
}
