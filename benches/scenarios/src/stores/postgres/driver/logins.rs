//! Whole logins in the equivalent schema: three statements, of which two commit.
//!
//! Gathered reads are pipelined on the shared connections. Gathered writes are pipelined on all
//! connections of the pool, because a connection waits for each commit before it goes on.

use std::sync::Arc;

use holdfast_bench::{Class, Failure, Login};
use tokio_postgres::{Error, Row};
use uuid::Uuid;

use super::{Connection, PostgresSession, Schema, failure};

/// Returns no row if the account is gone, or if its password has changed since it was read.
const RECORD: &str = "WITH password AS (UPDATE passwords SET used = now() WHERE account_id = $1 AND version = $2 RETURNING 1), \
    login AS (UPDATE logins SET method = 'password', succeeded = now(), failures = 0 \
    WHERE account_id = $1 AND ($2 IS NULL OR EXISTS (SELECT FROM password)) RETURNING 1) \
    INSERT INTO requests (request_id, account_id, version) SELECT $3::uuid, id, version FROM accounts, login \
    WHERE id = $1 RETURNING version";

const FIRST: &str = "WITH login AS (INSERT INTO logins (account_id, method, succeeded) \
    SELECT unnest($1::text[]), 'password', now() ON CONFLICT DO NOTHING) \
    INSERT INTO requests (request_id, account_id, version) SELECT *, 1 FROM unnest($2::uuid[], $1::text[])";

/// Columns of the login record.
const PASSWORD_VERSION: usize = 3;
const LAST_METHOD: usize = 5;

impl Connection {
    async fn record_login(&self, id: &str, password_version: Option<i32>) -> Result<(), Error> {
        let statement = self
            .record_login
            .get_or_try_init(|| self.client.prepare(RECORD))
            .await?;
        self.client
            .query_one(statement, &[&id, &password_version, &Uuid::now_v7()])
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
        let recorded = connection.record_login(&id, record.get(PASSWORD_VERSION)).await;
        recorded.map_err(|error| failure(&error))?;
        let session = vec![(login.session_key, login.session_value)];
        connection
            .put_items(&id, false, session)
            .await
            .map_err(|error| failure(&error))?;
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
