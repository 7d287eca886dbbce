//! Whole logins in the equivalent schema: two statements, of which one commits.
//!
//! Gathered reads are pipelined on the shared connections. Gathered writes are pipelined on all
//! connections of the pool, because a connection waits for each commit before it goes on.

use std::sync::Arc;

use holdfast_bench::{Class, Failure, Login};
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::{Connection, PostgresSession, Schema, failure};
use crate::items::COLLECTION;

/// Records the login and stores its session. Returns no row if the account is gone, or if its
/// password has changed since it was read.
const RECORD: &str = "WITH password AS (UPDATE passwords SET used = now() WHERE account_id = $1 AND version = $2 RETURNING 1), \
    login AS (UPDATE logins SET method = 'password', succeeded = now(), failures = 0 \
    WHERE account_id = $1 AND ($2 IS NULL OR EXISTS (SELECT FROM password)) RETURNING 1), \
    item AS (INSERT INTO items (account_id, collection, key, value) SELECT $1, $4, $5, $6 FROM login \
    ON CONFLICT (account_id, collection, key) DO UPDATE \
    SET value = excluded.value, etag = excluded.etag, updated = excluded.updated, expires = excluded.expires \
    RETURNING etag, xmax = 0 AS is_new), \
    tally AS (INSERT INTO collections SELECT $1, $4, 1 FROM item WHERE is_new \
    ON CONFLICT (account_id, collection) DO UPDATE SET items = collections.items + 1) \
    INSERT INTO requests (request_id, account_id, version) SELECT $3::uuid, $1, etag FROM item RETURNING version";

const FIRST: &str = "WITH login AS (INSERT INTO logins (account_id, method, succeeded) \
    SELECT unnest($1::text[]), 'password', now() ON CONFLICT DO NOTHING) \
    INSERT INTO requests (request_id, account_id, version) SELECT *, 1 FROM unnest($2::uuid[], $1::text[])";

/// Columns of the login record.
const PASSWORD_VERSION: usize = 3;
const LAST_METHOD: usize = 5;

impl Connection {
    async fn record_login(
        &self,
        id: &str,
        password_version: Option<i32>,
        login: &Login,
    ) -> Result<(), Error> {
        let statement = self
            .record_login
            .get_or_try_init(|| self.client.prepare(RECORD))
            .await?;
        let (key, value) = (&login.session_key, &login.session_value);
        self.client
            .query_one(
                statement,
                &[&id, &password_version, &Uuid::now_v7(), &COLLECTION, key, value],
            )
            .await
            .map(drop)
    }
}

impl PostgresSession {
    pub(super) async fn read_login(&self, email: &str, is_gathered: bool) -> Result<Option<Row>, Failure> {
        let borrowed;
        let connection = if is_gathered {
            &*self.shared
        } else {
            borrowed = self.pool.borrow_to_read().await?;
            borrowed.get()?
        };
        let row = connection
            .client
            .query_opt(&connection.login_record, &[&email])
            .await;
        row.map_err(|error| failure(&error))
    }

    pub(super) async fn whole_login(&self, login: Login) -> Result<Option<String>, Failure> {
        if self.schema == Schema::Bare {
            return Err(Failure::new(Class::Unsupported, "this schema has no logins"));
        }
        let record = self.read_login(&login.email, login.is_gathered).await?;
        let Some(record) = record.filter(|row| row.get::<_, Option<&str>>(LAST_METHOD).is_some()) else {
            return Ok(None);
        };
        let (pipelined, borrowed);
        let connection = if login.is_gathered {
            pipelined = self.writer();
            &*pipelined
        } else {
            borrowed = self.pool.borrow().await?;
            borrowed.get()?
        };
        let id: String = record.get(0);
        let recorded = connection
            .record_login(&id, record.get(PASSWORD_VERSION), &login)
            .await;
        recorded.map_err(|error| failure(&error))?;
        Ok(Some(id))
    }

    pub(super) async fn insert_logins(&self, ids: &[String]) -> Result<(), Failure> {
        let requests: Vec<Uuid> = ids.iter().map(|_| Uuid::now_v7()).collect();
        let borrowed = self.pool.borrow().await?;
        let made = borrowed.get()?.client.execute(FIRST, &[&ids, &requests]).await;
        made.map(drop).map_err(|error| failure(&error))
    }

    fn writer(&self) -> Arc<Connection> {
        let open = self.pool.open.lock();
        open[self.client % open.len()].clone()
    }
}
