//! Holdfast's driver for items, and the rules of the realm that loads need.

use std::time::Duration;

use anyhow::{Context, Result};
use holdfast_bench::messages::failure;
use holdfast_bench::{Class, Failure, Found};
use holdfast_client::{CallOptions, Client, Gather, v1};

use super::{CALL_LIMIT, client};
use crate::cluster::Site;
use crate::items::{COLLECTION, CREDIT, Call, Driver, KEYED, LIMITS, SESSIONS};
use crate::stores::REQUEST_WINDOW_MIN;
use crate::task::block_on;

/// The realm of all loads.
pub(crate) const REALM: &str = "realms/default";
/// The least that a sender may be left with, as in `schema_items.sql`. No load reaches it.
const CREDIT_MIN: i64 = -1_000_000_000;
/// The name of the caller that has a share.
pub(super) const LIMITED_CALLER: &str = "limited";

/// The clients of a load, each with its own connections.
pub(super) struct Clients {
    clients: Vec<(Client, Gather)>,
    options: CallOptions,
}

impl Clients {
    pub(super) fn new(clients: Vec<Client>, options: CallOptions) -> Self {
        let with_gather = |client: Client| (client.clone(), client.gather(REALM, options.clone()));
        Clients {
            clients: clients.into_iter().map(with_gather).collect(),
            options,
        }
    }

    fn client_for(&self, call: Call<'_>) -> &Client {
        &self.of(call.client).0
    }

    fn of(&self, client: usize) -> &(Client, Gather) {
        &self.clients[client % self.clients.len()]
    }

    /// The stamp that a write needs. It is empty unless the call is about sessions.
    async fn session_stamp(&self, call: Call<'_>) -> Result<String, Failure> {
        if !call.is_session {
            return Ok(String::new());
        }
        let request = v1::GetLoginRecordRequest {
            name: format!("{REALM}/accounts/{}", call.account),
            ..Default::default()
        };
        let record = self
            .client_for(call)
            .get_login_record(request, &self.options)
            .await;
        record.map(|record| record.session_stamp).map_err(failure)
    }
}

fn collection_of(call: Call<'_>) -> &'static str {
    match (call.is_session, call.is_keyed) {
        (true, _) => SESSIONS,
        (false, true) => KEYED,
        (false, false) => COLLECTION,
    }
}

fn name_of(call: Call<'_>, key: &str) -> String {
    format!(
        "{REALM}/accounts/{}/collections/{}/items/{key}",
        call.account,
        collection_of(call)
    )
}

impl Driver for Clients {
    async fn connect(&self, client: usize) -> Result<(), Failure> {
        // This read opens the connection and finds the leader.
        let absent = self.of(client).1.get_account("bench-nobody").await;
        absent.map(drop).map_err(failure)
    }

    async fn get(&self, call: Call<'_>, key: &str) -> Result<Option<Found>, Failure> {
        let (client, gather) = self.of(call.client);
        let item = if call.is_keyed {
            let request = v1::LookupItemRequest {
                parent: REALM.to_owned(),
                collection: collection_of(call).to_owned(),
                key: key.to_owned(),
                ..Default::default()
            };
            let found = self.client_for(call).lookup_item(request, &self.options).await;
            found.map(|found| found.item.filter(|_| found.account_id == call.account))
        } else if call.is_gathered {
            gather.get_item(call.account, COLLECTION, key).await
        } else {
            let request = v1::GetItemRequest {
                name: name_of(call, key),
                consistency: None,
            };
            client
                .get_item(request, &self.options)
                .await
                .map(|response| response.item)
        };
        Ok(item.map_err(failure)?.map(|item| Found {
            id: item.name.rsplit('/').next().unwrap_or_default().to_owned(),
            version: item.etag.parse().unwrap_or_default(),
            payload_bytes: match item.value {
                Some(v1::item::Value::Data(bytes)) => bytes.len(),
                _ => 0,
            },
        }))
    }

    async fn transfer(&self, call: Call<'_>, to: &str) -> Result<(), Failure> {
        let part = |account: &str, delta| v1::TransactionPart {
            name: format!("{REALM}/accounts/{account}"),
            writes: vec![v1::ItemWrite {
                collection: CREDIT.to_owned(),
                key: "balance".to_owned(),
                change: Some(v1::item_write::Change::Increment(v1::ItemIncrement {
                    delta,
                    minimum: Some(CREDIT_MIN),
                    maximum: None,
                })),
                ..Default::default()
            }],
            ..Default::default()
        };
        let request = v1::TransactRequest {
            parent: REALM.to_owned(),
            parts: vec![part(call.account, -1), part(to, 1)],
            ..Default::default()
        };
        let done = self.client_for(call).transact(request, &self.options).await;
        done.map(drop).map_err(failure)
    }

    async fn count(
        &self,
        call: Call<'_>,
        (collection, _): (&str, u32),
        keys: Vec<String>,
    ) -> Result<(), Failure> {
        let (client, name) = (self.client_for(call), format!("{REALM}/accounts/-"));
        if let [key] = &keys[..] {
            let request = v1::IncrementItemRequest {
                name: format!("{name}/collections/{collection}/items/{key}"),
                delta: 1,
                ..Default::default()
            };
            return client
                .increment_item(request, &self.options)
                .await
                .map(drop)
                .map_err(failure);
        }
        let write = |key| v1::ItemWrite {
            collection: collection.to_owned(),
            key,
            change: Some(v1::item_write::Change::Increment(v1::ItemIncrement {
                delta: 1,
                ..Default::default()
            })),
            ..Default::default()
        };
        let request = v1::TransactRequest {
            name,
            writes: keys.into_iter().map(write).collect(),
            ..Default::default()
        };
        client
            .transact(request, &self.options)
            .await
            .map(drop)
            .map_err(failure)
    }

    async fn etag_of_counter(&self, call: Call<'_>, collection: &str, key: &str) -> Result<u64, Failure> {
        let found = self
            .of(call.client)
            .1
            .get_item(call.account, collection, key)
            .await;
        let etag = found.map_err(failure)?.and_then(|item| item.etag.parse().ok());
        etag.ok_or_else(|| Failure::new(Class::Missing, "a counter does not exist"))
    }

    async fn put(&self, call: Call<'_>, mut items: Vec<(String, Vec<u8>)>) -> Result<(), Failure> {
        let (client, gather) = self.of(call.client);
        let session_stamp = self.session_stamp(call).await?;
        if let ([(key, value)], false) = (items.as_mut_slice(), call.is_gathered) {
            let request = v1::PutItemRequest {
                name: name_of(call, key),
                value: Some(v1::put_item_request::Value::Data(std::mem::take(value).into())),
                session_stamp,
                ..Default::default()
            };
            return client
                .put_item(request, &self.options)
                .await
                .map(drop)
                .map_err(failure);
        }
        let write = |(key, value): (String, Vec<u8>)| v1::ItemWrite {
            collection: collection_of(call).to_owned(),
            key,
            change: Some(v1::item_write::Change::Data(value.into())),
            session_stamp: session_stamp.clone(),
            ..Default::default()
        };
        let request = v1::TransactRequest {
            name: format!("{REALM}/accounts/{}", call.account),
            writes: items.into_iter().map(write).collect(),
            ..Default::default()
        };
        let response = if call.is_gathered {
            gather.transact(request).await
        } else {
            client.transact(request, &self.options).await
        };
        response.map(drop).map_err(failure)
    }
}

pub(super) fn declare_collection(site: &Site) -> Result<()> {
    let collection = v1::Collection {
        items_max: 100_000_000,
        default_ttl: Some(Duration::from_secs(86_400).try_into()?),
        ..Default::default()
    };
    let keyed = v1::Collection {
        unique_keys: Some(true),
        ..collection.clone()
    };
    let sessions = v1::Collection {
        sessions: Some(true),
        ..collection.clone()
    };
    let all = [
        (COLLECTION, collection),
        (KEYED, keyed),
        (SESSIONS, sessions),
        (CREDIT, v1::Collection::default()),
    ];
    let mut config = v1::RealmConfig {
        collections: all.map(|(name, rules)| (name.to_owned(), rules)).into(),
        ..Default::default()
    };
    for (name, seconds) in LIMITS {
        let rules = v1::Collection {
            owner: v1::CollectionOwner::Realm.into(),
            default_ttl: Some(Duration::from_secs(seconds.into()).try_into()?),
            ..Default::default()
        };
        config.collections.insert(name.to_owned(), rules);
    }
    set_rule(site, "config.collections", config)
}

pub(super) fn shorten_lives(site: &Site, lifetime: Duration) -> Result<()> {
    let mut config = block_on(async { realm(&client(site)?).await })?
        .config
        .unwrap_or_default();
    config.request_window = Some(lifetime.max(REQUEST_WINDOW_MIN).try_into()?);
    for collection in config.collections.values_mut() {
        collection.default_ttl = Some(lifetime.try_into()?);
    }
    set_rule(site, "config.collections", config.clone())?;
    set_rule(site, "config.request_window", config)
}

pub(super) fn limit_caller(site: &Site, requests_per_second_max: u32) -> Result<()> {
    let share = v1::Share {
        requests_per_second_max,
        ..Default::default()
    };
    let config = v1::RealmConfig {
        caller_shares: [(LIMITED_CALLER.to_owned(), share)].into(),
        ..Default::default()
    };
    set_rule(site, "config.caller_shares", config)
}

fn set_rule(site: &Site, path: &str, config: v1::RealmConfig) -> Result<()> {
    block_on(async {
        let client = client(site)?;
        let mut request = v1::UpdateRealmRequest {
            realm: Some(v1::Realm {
                name: REALM.to_owned(),
                config: Some(config),
                ..Default::default()
            }),
            etag: realm(&client).await?.etag,
            ..Default::default()
        };
        request
            .update_mask
            .get_or_insert_default()
            .paths
            .push(path.to_owned());
        client
            .update_realm(request, &CallOptions::deadline(CALL_LIMIT))
            .await?;
        Ok(())
    })
}

/// The realm with its rules and its usage.
pub(crate) async fn realm(client: &Client) -> Result<v1::Realm> {
    let request = v1::GetRealmRequest {
        name: REALM.to_owned(),
        consistency: None,
    };
    let response = client
        .get_realm(request, &CallOptions::deadline(CALL_LIMIT))
        .await?;
    response.realm.context("the response has no realm")
}
