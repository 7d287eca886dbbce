//! Loads on items. The load generator knows only accounts, so each of its accounts stands for an
//! item here: the id is the key, and the payload is the value. A hash of the key chooses the real
//! account that owns the item.
//!
//! So `get` reads an item, `overwrite` replaces one, `create` puts a new one, and the generator
//! checks the results as it does for accounts. A [`Kind`] gives these calls another meaning.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::num::NonZeroU64;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use holdfast_bench::{
    Change, Class, ExistingAccountPolicy, Failure, Found, Population, Record, Session, Shape, Store, Updated,
};
use serde::Deserialize;

/// The collection of plain items. They expire after a day.
pub(crate) const COLLECTION: &str = "tokens";
/// The same with unique keys.
pub(crate) const KEYED: &str = "cookies";
/// The same as sessions, which only Holdfast has.
pub(crate) const SESSIONS: &str = "visits";
/// The collection of the counters that transfers change.
pub(crate) const CREDIT: &str = "credit";
/// Two collections of the realm. Their counters expire after a day, and after a minute.
pub(crate) const LIMITS: [(&str, u32); 2] = [("limits", 86_400), ("bursts", 60)];
/// Size of each value.
pub(crate) const VALUE_BYTES: u32 = 200;
/// Concurrent transactions of each client that fills a store.
const FILLING: usize = 8;

/// The items that a step is about.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Items {
    /// Number of items, in all accounts together.
    pub(crate) count: NonZeroU64,
    /// Number of accounts that own them.
    accounts: NonZeroU64,
    /// Number of the first of these accounts, among those of the step `fill`.
    #[serde(default)]
    first: u64,
    #[serde(default)]
    kind: Kind,
}

/// What reads and writes do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    /// They name the item's account.
    #[default]
    Plain,
    /// Keys are unique. A read names only the key, and also gets the account's id and state.
    Keyed,
    /// The same in a collection of sessions. Each write first reads the account's stamp.
    Sessions,
    /// Each write moves credit from the key's account to another.
    Transfers,
    /// Each write moves credit to the first account.
    TransfersToOne,
    /// Each write adds to a counter of the realm.
    Limits,
    /// The same, but a counter lives for a minute.
    Bursts,
    /// All writes add to the same counter of the realm.
    OneLimit,
}

impl Items {
    /// Sessions of the first accounts.
    pub(crate) fn sessions(count: NonZeroU64, accounts: NonZeroU64) -> Self {
        Items {
            count,
            accounts,
            first: 0,
            kind: Kind::Sessions,
        }
    }

    fn owner_of(self, key: &str) -> String {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        account_id(self.first + hash % self.accounts)
    }

    /// The entry of [`LIMITS`], if the items are the realm's.
    fn limit(self) -> Option<(&'static str, u32)> {
        match self.kind {
            Kind::Limits | Kind::OneLimit => Some(LIMITS[0]),
            Kind::Bursts => Some(LIMITS[1]),
            _ => None,
        }
    }

    /// The sender and the receiver, if a write of this key is a transfer. They always differ.
    fn parties_of(self, key: &str) -> Option<[String; 2]> {
        let hash = || BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let accounts = self.accounts.get().max(2);
        let to = match self.kind {
            Kind::Plain | Kind::Keyed | Kind::Sessions => return None,
            Kind::Limits | Kind::Bursts | Kind::OneLimit => return None,
            Kind::Transfers => (hash() >> 32) % accounts,
            Kind::TransfersToOne => 0,
        };
        let from = (to + 1 + hash() % (accounts - 1)) % accounts;
        Some([from, to].map(|number| account_id(self.first + number)))
    }
}

/// The id of an account of the step `fill`.
pub(crate) fn account_id(number: u64) -> String {
    let population = Population {
        seed: 1,
        payload_bytes: 0,
        shape: Shape::Plain,
    };
    population.id(number)
}

/// One call of a client.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(crate) client: usize,
    pub(crate) account: &'a str,
    /// Whether the driver may combine it with the calls of other clients.
    pub(crate) is_gathered: bool,
    /// Whether it is about a collection with unique keys.
    pub(crate) is_keyed: bool,
    /// Whether that is the collection of sessions.
    pub(crate) is_session: bool,
}

/// A store's driver for items. All clients share it.
pub(crate) trait Driver: Send + Sync + 'static {
    /// Opens the connections that this client needs.
    fn connect(&self, client: usize) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Reads an item. Its key is the id of the result.
    fn get(&self, call: Call<'_>, key: &str) -> impl Future<Output = Result<Option<Found>, Failure>> + Send;

    /// Moves one credit from the call's account to another, unless that leaves too little.
    fn transfer(&self, call: Call<'_>, to: &str) -> impl Future<Output = Result<(), Failure>> + Send;

    /// Adds one to counters in one of [`LIMITS`].
    fn count(
        &self,
        call: Call<'_>,
        limit: (&str, u32),
        keys: Vec<String>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;

    /// The etag of such a counter.
    fn etag_of_counter(
        &self,
        call: Call<'_>,
        collection: &str,
        key: &str,
    ) -> impl Future<Output = Result<u64, Failure>> + Send;

    /// Stores keys with their values.
    fn put(
        &self,
        call: Call<'_>,
        items: Vec<(String, Vec<u8>)>,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// What the load generator takes for a store of accounts, and for a session with it.
pub(crate) struct AsAccounts<D> {
    driver: Arc<D>,
    items: Items,
    client: usize,
}

impl<D: Driver> AsAccounts<D> {
    pub(crate) fn new(driver: D, items: Items) -> Self {
        AsAccounts {
            driver: Arc::new(driver),
            items,
            client: 0,
        }
    }

    fn call<'a>(&self, account: &'a str, is_gathered: bool) -> Call<'a> {
        Call {
            client: self.client,
            account,
            is_gathered,
            is_keyed: matches!(self.items.kind, Kind::Keyed | Kind::Sessions),
            is_session: self.items.kind == Kind::Sessions,
        }
    }

    async fn read(&self, key: &str, is_gathered: bool) -> Result<Option<Found>, Failure> {
        if let Some((collection, _)) = self.items.limit() {
            let version = self
                .driver
                .etag_of_counter(self.call("-", is_gathered), collection, key)
                .await?;
            // A counter has no payload for the generator to check.
            return Ok(Some(Found {
                id: key.to_owned(),
                version,
                payload_bytes: VALUE_BYTES as usize,
            }));
        }
        let account = self.items.owner_of(key);
        self.driver.get(self.call(&account, is_gathered), key).await
    }

    async fn write(&self, key: String, value: Vec<u8>, is_gathered: bool) -> Result<(), Failure> {
        if let Some(limit) = self.items.limit() {
            let key = if self.items.kind == Kind::OneLimit {
                "all".to_owned()
            } else {
                key
            };
            return self
                .driver
                .count(self.call("-", is_gathered), limit, vec![key])
                .await;
        }
        if let Some([from, to]) = self.items.parties_of(&key) {
            return self.driver.transfer(self.call(&from, is_gathered), &to).await;
        }
        let account = self.items.owner_of(&key);
        self.driver
            .put(self.call(&account, is_gathered), vec![(key, value)])
            .await
    }
}

impl<D: Driver> Store for AsAccounts<D> {
    type Session = Self;

    fn name(&self) -> &str {
        "items"
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    async fn session(&self, client: usize) -> Result<Self, Failure> {
        self.driver.connect(client).await?;
        Ok(AsAccounts {
            driver: self.driver.clone(),
            items: self.items,
            client,
        })
    }
}

impl<D: Driver> Session for AsAccounts<D> {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        self.write(record.id, record.payload, false).await.map(|()| 1)
    }

    async fn gathered_create(&mut self, record: Record) -> Result<u64, Failure> {
        self.write(record.id, record.payload, true).await.map(|()| 1)
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        self.write(id.to_owned(), payload, false).await
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.read(id, false).await
    }

    async fn gathered_get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.read(id, true).await
    }

    async fn update(&mut self, _change: Change<'_>) -> Result<Updated, Failure> {
        Err(Failure::new(Class::Unsupported, "use `overwrite` for items"))
    }

    async fn lookup(&mut self, _email: &str) -> Result<Option<Found>, Failure> {
        Err(Failure::new(Class::Unsupported, "items have no email"))
    }

    async fn import(
        &mut self,
        records: Vec<Record>,
        _existing: ExistingAccountPolicy,
    ) -> Result<(), Failure> {
        let this = &*self;
        if let Some(limit) = self.items.limit() {
            let keys = records.into_iter().map(|record| record.id).collect();
            return self.driver.count(this.call("-", false), limit, keys).await;
        }
        if matches!(self.items.kind, Kind::Transfers | Kind::TransfersToOne) {
            let transfers =
                futures::stream::iter(records).map(|record| this.write(record.id, record.payload, false));
            return transfers.buffer_unordered(FILLING).try_collect().await;
        }
        let mut by_owner = BTreeMap::<String, Vec<_>>::new();
        for Record { id, payload, .. } in records {
            by_owner
                .entry(self.items.owner_of(&id))
                .or_default()
                .push((id, payload));
        }
        let puts = futures::stream::iter(by_owner)
            .map(|(account, items)| async move { this.driver.put(this.call(&account, false), items).await });
        puts.buffer_unordered(FILLING).try_collect().await
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn items_are_spread_over_exactly_their_accounts() {
        let items: Items = toml::from_str("count = 100\naccounts = 3\nfirst = 5").unwrap();
        let owners: BTreeSet<_> = (0..100)
            .map(|number| items.owner_of(&account_id(number)))
            .collect();
        assert_eq!(owners, (5..8).map(account_id).collect());
    }
}
