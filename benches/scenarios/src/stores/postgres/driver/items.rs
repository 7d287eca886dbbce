//! PostgreSQL's driver for items, with the tables of `settings/schema_items.sql`. It uses the pool
//! and the shared connections as the driver for accounts does.

use holdfast_bench::{Failure, Found, Store};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Statement};
use uuid::Uuid;

use super::{Connection, Postgres, failure};
use crate::items::{COLLECTION, CREDIT, Call, Driver, KEYED};

const GET: &str = "SELECT key, etag, value, updated, expires FROM items \
    WHERE account_id = $1 AND collection = $2 AND key = $3 AND (expires IS NULL OR expires > now())";

/// `xmax` is 0 in a row that was inserted, so only a new item touches the count.
const PUT: &str = "WITH item AS (INSERT INTO items (account_id, collection, key, value, expires) \
    VALUES ($1, $2, $3, $4, now() + interval '1 day') ON CONFLICT (account_id, collection, key) DO UPDATE \
    SET value = excluded.value, etag = excluded.etag, updated = excluded.updated, expires = excluded.expires \
    RETURNING etag, xmax = 0 AS is_new), \
    tally AS (INSERT INTO collections SELECT $1, $2, 1 FROM item WHERE is_new \
    ON CONFLICT (account_id, collection) DO UPDATE SET items = collections.items + 1) \
    INSERT INTO requests (request_id, account_id, version) SELECT $5::uuid, $1, etag FROM item RETURNING version";

/// These accounts have no state, so their version stands for it.
const LOOKUP: &str = "SELECT i.key, i.etag, i.value, i.updated, i.expires, a.id, a.version \
    FROM keyed_items i JOIN accounts a ON a.id = i.account_id \
    WHERE i.collection = $1 AND i.key = $2 AND (i.expires IS NULL OR i.expires > now())";

/// Adds `$4` for the account `$2`, and takes it from `$3`. It locks their rows in that order.
const TRANSFER: &str = "WITH moved AS (INSERT INTO counters (account_id, collection, key, value) \
    VALUES ($2, $1, 'balance', $4::bigint), ($3, $1, 'balance', -$4::bigint) \
    ON CONFLICT (account_id, collection, key) DO UPDATE \
    SET value = counters.value + excluded.value, etag = excluded.etag, updated = excluded.updated \
    RETURNING value, etag), \
    request AS (INSERT INTO requests (request_id, account_id, version) VALUES ($5, $2, 0)) \
    SELECT value, etag FROM moved";

/// A counter that has expired begins again.
const COUNT: &str = "WITH counted AS (INSERT INTO limits AS old (collection, key, value, expires) \
    VALUES ($1, $2, 1, now() + make_interval(secs => $3)) ON CONFLICT (collection, key) DO UPDATE \
    SET value = CASE WHEN old.expires > now() THEN old.value + 1 ELSE 1 END, \
    expires = CASE WHEN old.expires > now() THEN old.expires ELSE excluded.expires END, \
    etag = excluded.etag, updated = excluded.updated RETURNING value) \
    INSERT INTO requests (request_id, account_id, version) SELECT $4::uuid, '-', value FROM counted RETURNING version";

/// The prepared statements. Their tables exist only in scenarios with items.
pub(super) struct Statements {
    get: Statement,
    put: Statement,
    lookup: Statement,
    keyed_put: Statement,
    transfer: Statement,
    count: Statement,
}

impl Connection {
    async fn item_statements(&self) -> Result<&Statements, Error> {
        let client = &self.client;
        let prepare = || async {
            Ok(Statements {
                get: client.prepare(GET).await?,
                put: client.prepare(PUT).await?,
                lookup: client.prepare(LOOKUP).await?,
                keyed_put: client
                    .prepare(&PUT.replace("INTO items", "INTO keyed_items"))
                    .await?,
                transfer: client.prepare(TRANSFER).await?,
                count: client.prepare(COUNT).await?,
            })
        };
        self.items.get_or_try_init(prepare).await
    }

    async fn transfer(&self, from: &str, to: &str) -> Result<(), Error> {
        // All transfers lock in one order, so that there is no deadlock.
        let (first, second, delta) = if from < to {
            (from, to, -1_i64)
        } else {
            (to, from, 1)
        };
        let values: [&(dyn ToSql + Sync); _] = [&CREDIT, &first, &second, &delta, &Uuid::now_v7()];
        let transfer = &self.item_statements().await?.transfer;
        self.client.query(transfer, &values).await.map(drop)
    }

    async fn count(&self, (collection, seconds): (&str, u32), keys: Vec<String>) -> Result<(), Error> {
        let count = &self.item_statements().await?.count;
        for key in keys {
            let values: [&(dyn ToSql + Sync); _] = [&collection, &key, &f64::from(seconds), &Uuid::now_v7()];
            self.client.query_one(count, &values).await?;
        }
        Ok(())
    }

    async fn get_item(&self, call: Call<'_>, key: &str) -> Result<Option<Found>, Error> {
        let Statements { get, lookup, .. } = self.item_statements().await?;
        let row = if call.is_keyed {
            let row = self.client.query_opt(lookup, &[&KEYED, &key]).await?;
            row.filter(|row| row.get::<_, &str>(5) == call.account)
        } else {
            self.client
                .query_opt(get, &[&call.account, &COLLECTION, &key])
                .await?
        };
        Ok(row.map(|row| Found {
            id: row.get(0),
            version: row.get::<_, i64>(1).unsigned_abs(),
            payload_bytes: row.get::<_, &[u8]>(2).len(),
        }))
    }

    async fn put_items(
        &self,
        account: &str,
        is_keyed: bool,
        items: Vec<(String, Vec<u8>)>,
    ) -> Result<(), Error> {
        let Statements { put, keyed_put, .. } = self.item_statements().await?;
        let (put, collection) = if is_keyed {
            (keyed_put, KEYED)
        } else {
            (put, COLLECTION)
        };
        for (key, value) in items {
            let values: [&(dyn ToSql + Sync); _] = [&account, &collection, &key, &value, &Uuid::now_v7()];
            self.client.query_one(put, &values).await?;
        }
        Ok(())
    }
}

impl Driver for Postgres {
    async fn connect(&self, client: usize) -> Result<(), Failure> {
        self.session(client).await.map(drop)
    }

    async fn get(&self, call: Call<'_>, key: &str) -> Result<Option<Found>, Failure> {
        let found = if call.is_gathered {
            self.shared_by(call.client).await?.get_item(call, key).await
        } else {
            let borrowed = self.pool.borrow_to_read().await?;
            borrowed.get()?.get_item(call, key).await
        };
        found.map_err(|error| failure(&error))
    }

    /// Gathered ones use the pool, too, because a shared connection waits for each commit.
    async fn transfer(&self, call: Call<'_>, to: &str) -> Result<(), Failure> {
        let borrowed = self.pool.borrow().await?;
        borrowed
            .get()?
            .transfer(call.account, to)
            .await
            .map_err(|error| failure(&error))
    }

    async fn count(&self, _: Call<'_>, limit: (&str, u32), keys: Vec<String>) -> Result<(), Failure> {
        let borrowed = self.pool.borrow().await?;
        borrowed
            .get()?
            .count(limit, keys)
            .await
            .map_err(|error| failure(&error))
    }

    async fn etag_of_counter(&self, _: Call<'_>, collection: &str, key: &str) -> Result<u64, Failure> {
        const ETAG: &str = "SELECT etag FROM limits WHERE collection = $1 AND key = $2";
        let borrowed = self.pool.borrow_to_read().await?;
        let row = borrowed.get()?.client.query_one(ETAG, &[&collection, &key]).await;
        Ok(row
            .map_err(|error| failure(&error))?
            .get::<_, i64>(0)
            .unsigned_abs())
    }

    async fn put(&self, call: Call<'_>, items: Vec<(String, Vec<u8>)>) -> Result<(), Failure> {
        let stored = if call.is_gathered {
            self.shared_by(call.client)
                .await?
                .put_items(call.account, call.is_keyed, items)
                .await
        } else {
            let borrowed = self.pool.borrow().await?;
            borrowed
                .get()?
                .put_items(call.account, call.is_keyed, items)
                .await
        };
        stored.map_err(|error| failure(&error))
    }
}
