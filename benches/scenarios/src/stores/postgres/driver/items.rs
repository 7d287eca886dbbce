//! PostgreSQL's driver for items, with the tables of `settings/schema_items.sql`. It uses the pool
//! and the shared connections as the driver for accounts does.

use holdfast_bench::{Failure, Found, Store};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Statement};
use uuid::Uuid;

use super::{Connection, Postgres, failure};
use crate::items::{COLLECTION, Call, Driver};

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

impl Connection {
    /// [`GET`] and [`PUT`]. Their tables exist only in scenarios with items.
    async fn item_statements(&self) -> Result<&(Statement, Statement), Error> {
        let prepare = || async { Ok((self.client.prepare(GET).await?, self.client.prepare(PUT).await?)) };
        self.items.get_or_try_init(prepare).await
    }

    async fn get_item(&self, account: &str, key: &str) -> Result<Option<Found>, Error> {
        let (get, _) = self.item_statements().await?;
        let row = self.client.query_opt(get, &[&account, &COLLECTION, &key]).await?;
        Ok(row.map(|row| Found {
            id: row.get(0),
            version: row.get::<_, i64>(1).unsigned_abs(),
            payload_bytes: row.get::<_, &[u8]>(2).len(),
        }))
    }

    pub(super) async fn put_items(&self, account: &str, items: Vec<(String, Vec<u8>)>) -> Result<(), Error> {
        let (_, put) = self.item_statements().await?;
        for (key, value) in items {
            let values: [&(dyn ToSql + Sync); _] = [&account, &COLLECTION, &key, &value, &Uuid::now_v7()];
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
            self.shared_by(call.client)
                .await?
                .get_item(call.account, key)
                .await
        } else {
            let borrowed = self.pool.borrow_to_read().await?;
            borrowed.get()?.get_item(call.account, key).await
        };
        found.map_err(|error| failure(&error))
    }

    async fn put(&self, call: Call<'_>, items: Vec<(String, Vec<u8>)>) -> Result<(), Failure> {
        let stored = if call.is_gathered {
            self.shared_by(call.client)
                .await?
                .put_items(call.account, items)
                .await
        } else {
            let borrowed = self.pool.borrow().await?;
            borrowed.get()?.put_items(call.account, items).await
        };
        stored.map_err(|error| failure(&error))
    }
}
