//! Logins and sessions in the equivalent schema, with the table of `settings/schema_sessions.sql`.
//!
//! Each call is one statement. Concurrent reads are pipelined on shared connections. Concurrent
//! writes share a statement and a commit ([`super::lanes`]).

use std::time::Duration;

use holdfast_bench::{Class, Failure, Login};
use tokio::sync::OnceCell;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, Row, Statement};
use uuid::Uuid;

use super::lanes::{Lanes, Write};
use super::{PostgresSession, Schema, column, failure, open};

const FIRST: &str = "WITH login AS (INSERT INTO logins (account_id, method, succeeded) \
    SELECT unnest($1::text[]), 'password', now() ON CONFLICT DO NOTHING) \
    INSERT INTO requests (request_id, account_id, version) SELECT *, 1 FROM unnest($2::uuid[], $1::text[])";

const CHECK: &str = "SELECT a.id, a.state, s.value, s.etag, s.expires FROM sessions s \
    JOIN accounts a ON a.id = s.account_id AND a.session_stamp = s.stamp \
    WHERE s.key = $1 AND s.expires > now()";

/// An [`Extension`] that shares its statement with no other, and so needs no arrays.
const EXTEND: &str = "UPDATE sessions s SET expires = greatest(s.expires, now() + make_interval(secs => $2)) \
    FROM accounts a WHERE s.key = $1 AND s.expires > now() AND a.id = s.account_id AND a.session_stamp = s.stamp";

/// Columns of the login record.
const PASSWORD_VERSION: usize = 3;
const LAST_METHOD: usize = 5;
const SESSION_STAMP: usize = 9;

/// Records a login and stores its session, unless the account is not active, or its password or
/// its stamp has changed since they were read.
pub(super) struct Completion {
    account: String,
    password_version: Option<i32>,
    stamp: i32,
    login: Login,
}

impl Write for Completion {
    const STATEMENT: &str = "WITH good AS MATERIALIZED (SELECT w.* FROM \
        unnest($1::text[], $2::integer[], $3::integer[], $4::text[], $5::bytea[], $6::uuid[]) WITH ORDINALITY \
        AS w (account_id, password_version, stamp, key, value, request_id, position) \
        JOIN accounts a ON a.id = w.account_id AND a.state = 1 AND a.session_stamp = w.stamp \
        LEFT JOIN passwords p ON p.account_id = w.account_id \
        WHERE p.version IS NOT DISTINCT FROM w.password_version), \
        login AS (UPDATE logins l SET method = 'password', succeeded = now(), password_used = now(), failures = 0 \
        FROM good WHERE l.account_id = good.account_id), \
        session AS (INSERT INTO sessions (key, account_id, stamp, value) SELECT key, account_id, stamp, value FROM good), \
        request AS (INSERT INTO requests (request_id, account_id, version) SELECT request_id, account_id, 1 FROM good) \
        SELECT position FROM good";

    fn row(&self) -> &str {
        &self.account
    }

    async fn run(client: &Client, statement: &Statement, writes: &[Self]) -> Result<Vec<Row>, Error> {
        let values: [&(dyn ToSql + Sync); _] = [
            &column(writes, |write| &write.account),
            &column(writes, |write| write.password_version),
            &column(writes, |write| write.stamp),
            &column(writes, |write| &write.login.session_key),
            &column(writes, |write| &write.login.session_value),
            &column(writes, |_| Uuid::now_v7()),
        ];
        client.query(statement, &values).await
    }
}

/// Gives a session that has not ended a later end. Like a slide, it needs no record of its request.
pub(super) struct Extension {
    key: String,
    seconds: f64,
}

impl Write for Extension {
    const STATEMENT: &str = "WITH w AS (SELECT * FROM unnest($1::text[], $2::float8[]) WITH ORDINALITY \
        AS w (key, seconds, position)), \
        done AS (UPDATE sessions s SET expires = greatest(s.expires, now() + make_interval(secs => w.seconds)) \
        FROM w, accounts a WHERE s.key = w.key AND s.expires > now() \
        AND a.id = s.account_id AND a.session_stamp = s.stamp RETURNING s.key) \
        SELECT position FROM w JOIN done USING (key)";

    fn row(&self) -> &str {
        &self.key
    }

    async fn run(client: &Client, statement: &Statement, writes: &[Self]) -> Result<Vec<Row>, Error> {
        let values: [&(dyn ToSql + Sync); _] = [
            &column(writes, |write| &write.key),
            &column(writes, |write| write.seconds),
        ];
        client.query(statement, &values).await
    }
}

/// The lanes of all clients. Each kind is opened by its first write.
pub(super) struct Writers {
    primary: String,
    lanes: usize,
    completions: OnceCell<Lanes<Completion>>,
    extensions: OnceCell<Lanes<Extension>>,
}

impl Writers {
    pub(super) fn new(primary: String, lanes: usize) -> Self {
        Writers {
            primary,
            lanes,
            completions: OnceCell::new(),
            extensions: OnceCell::new(),
        }
    }

    async fn write<W: Write>(&self, lanes: &OnceCell<Lanes<W>>, write: W) -> Result<bool, Failure> {
        let connect = async || {
            let connections = (0..self.lanes).map(|_| open(&self.primary));
            Lanes::new(futures::future::try_join_all(connections).await?).await
        };
        lanes.get_or_try_init(connect).await?.write(write).await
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
        let write = Completion {
            account: record.get(0),
            password_version: record.get(PASSWORD_VERSION),
            stamp: record.get(SESSION_STAMP),
            login,
        };
        let is_done = match &self.writers {
            Some(writers) if write.login.is_gathered => writers.write(&writers.completions, write).await?,
            _ => self.complete_alone(write).await?,
        };
        match is_done {
            true => Ok(Some(record.get(0))),
            false => Err(Failure::new(
                Class::Refused,
                "the account has changed during its login",
            )),
        }
    }

    async fn complete_alone(&self, write: Completion) -> Result<bool, Failure> {
        let borrowed = self.pool.borrow().await?;
        let connection = borrowed.get()?;
        let client = &connection.client;
        let rows = async {
            let prepare = || client.prepare(Completion::STATEMENT);
            let statement = connection.complete_login.get_or_try_init(prepare).await?;
            Completion::run(client, statement, &[write]).await
        };
        Ok(!rows.await.map_err(|error| failure(&error))?.is_empty())
    }

    pub(super) async fn check(&self, key: &str) -> Result<Option<String>, Failure> {
        let client = &self.shared.client;
        let row = async {
            let statement = self
                .shared
                .check
                .get_or_try_init(|| client.prepare(CHECK))
                .await?;
            client.query_opt(statement, &[&key]).await
        };
        Ok(row.await.map_err(|error| failure(&error))?.map(|row| row.get(0)))
    }

    pub(super) async fn extend(&self, key: &str, lifetime: Duration) -> Result<bool, Failure> {
        let write = Extension {
            key: key.to_owned(),
            seconds: lifetime.as_secs_f64(),
        };
        match &self.writers {
            Some(writers) => writers.write(&writers.extensions, write).await,
            None => self.extend_alone(write).await,
        }
    }

    async fn extend_alone(&self, write: Extension) -> Result<bool, Failure> {
        let client = &self.shared.client;
        let rows = async {
            let statement = self
                .shared
                .extend
                .get_or_try_init(|| client.prepare(EXTEND))
                .await?;
            client.execute(statement, &[&write.key, &write.seconds]).await
        };
        Ok(rows.await.map_err(|error| failure(&error))? > 0)
    }

    pub(super) async fn insert_logins(&self, ids: &[String]) -> Result<(), Failure> {
        let requests: Vec<Uuid> = ids.iter().map(|_| Uuid::now_v7()).collect();
        let borrowed = self.pool.borrow().await?;
        let made = borrowed.get()?.client.execute(FIRST, &[&ids, &requests]).await;
        made.map(drop).map_err(|error| failure(&error))
    }
}
