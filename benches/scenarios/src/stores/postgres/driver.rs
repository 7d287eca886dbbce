//! Two drivers for PostgreSQL. *Bare* uses the simplest schema for accounts with two unique
//! identifiers. *Equivalent* uses the schema that a team needs for the same features as Holdfast.
//! `settings/schema_*.sql` describe both, and what they leave out.
//!
//! Every operation is one prepared statement, with one message in each direction. A create in the
//! equivalent schema inserts five rows into four tables. It is still one statement, because
//! data-modifying common table expressions commit together without `BEGIN` and `COMMIT`. Six
//! statements in a pipeline do the same, but take more of the server's time (on two cores with
//! pgbench: 7,000 transactions per second instead of 7,600, with 190 us of CPU time each instead of
//! 175).
//!
//! Clients take connections from a pool and use one exclusively for each statement, as with every
//! PostgreSQL pool. During a commit, a backend waits for the standby, so writes need many
//! connections. Reads do not wait, and more concurrent backends only cause more context switches,
//! so fewer connections may read concurrently. Both numbers are the fastest of those tried on two
//! cores.
//!
//! [`Session::gathered_get`] and [`Session::gathered_create`] use a feature of tokio-postgres that
//! hardly any pool offers: clients share one connection per reader, on which concurrent statements
//! are pipelined. Each create is still a transaction of its own, and the next one on its connection
//! waits until it is committed. So compare gathered creates also with those from the pool.
//!
//! In a *fleet*, each client has one connection for all its statements, and shares nothing.
//!
//! All operations go to the primary. Its reads are up to date unless another node was promoted
//! without its knowledge.

mod items;
mod lanes;
mod logins;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_bench::{
    Change, Class, ExistingAccountPolicy, Extension, Failure, Found, Login, LoginResponseSummary, Record,
    Session, Store, Updated,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{AcquireError, OnceCell, Semaphore, SemaphorePermit};
use tokio_postgres::error::SqlState;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Error, NoTls, Statement};
use uuid::Uuid;

/// The tables to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schema {
    /// One table.
    Bare,
    /// Accounts, identifiers, requests and an outbox.
    Equivalent,
}

/// The statements of a schema. The parameters `$n` have the same order in both schemas. The request
/// id, which only [`Schema::Equivalent`] has, is the last. Phone, profile and password hash are
/// NULL unless the account is realistic.
struct Sql {
    schema: &'static str,
    create: &'static str,
    update: &'static str,
    /// Like [`Sql::update`], but without the parameter for the version.
    overwrite: &'static str,
    get: &'static str,
    lookup: &'static str,
    login_record: &'static str,
    import: &'static str,
    /// Like [`Sql::import`], but existing accounts are not changed.
    import_absent: &'static str,
}

const BARE: Sql = Sql {
    schema: include_str!("../../../settings/schema_bare.sql"),
    create: "INSERT INTO accounts (id, email, username, payload, phone, profile) VALUES ($1, $2, $3, $4, $5, $6)",
    update: "UPDATE accounts SET payload = $3, version = version + 1 WHERE id = $1 AND version = $2",
    overwrite: "UPDATE accounts SET payload = $2, version = version + 1 WHERE id = $1",
    get: "SELECT id, version, payload, profile FROM accounts WHERE id = $1",
    lookup: "SELECT id, version, payload, profile FROM accounts WHERE email = $1",
    login_record: "SELECT id, version, hash FROM accounts WHERE email = $1",
    import: "INSERT INTO accounts (id, email, username, payload, phone, profile, hash) \
             SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::text[], $6::text[], $7::text[])",
    import_absent: "INSERT INTO accounts (id, email, username, payload, phone, profile, hash) \
             SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::text[], $6::text[], $7::text[]) \
             ON CONFLICT DO NOTHING",
};

/// The import of the equivalent schema, with a condition for its items.
macro_rules! import_where {
    ($condition:literal) => {
        concat!(
            "WITH item AS (SELECT * FROM \
             unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::text[], $6::text[], $7::text[], $8::uuid[]) \
             AS item (id, email, username, payload, phone, profile, hash, request_id) WHERE ",
            $condition,
            "), account AS (INSERT INTO accounts (id, payload, profile) SELECT id, payload, profile FROM item), \
             names AS (INSERT INTO identifiers (kind, value, account_id) \
             SELECT 1, email, id FROM item UNION ALL SELECT 2, username, id FROM item \
             UNION ALL SELECT 3, phone, id FROM item WHERE phone IS NOT NULL), \
             password AS (INSERT INTO passwords (account_id, hash) SELECT id, hash FROM item WHERE hash IS NOT NULL), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT request_id, id, 1 FROM item) \
             INSERT INTO outbox (account_id, version, kind) SELECT id, 1, 1 FROM item"
        )
    };
}

const EQUIVALENT: Sql = Sql {
    schema: include_str!("../../../settings/schema_equivalent.sql"),
    create: "WITH account AS (INSERT INTO accounts (id, payload, profile) VALUES ($1, $4, $6)), \
             names AS (INSERT INTO identifiers (kind, value, account_id) SELECT kind, value, $1 \
             FROM (VALUES (1, $2::text), (2, $3::text), (3, $5::text)) AS name (kind, value) WHERE value IS NOT NULL), \
             request AS (INSERT INTO requests (request_id, account_id, version) VALUES ($7, $1, 1)) \
             INSERT INTO outbox (account_id, version, kind) VALUES ($1, 1, 1)",
    update: "WITH account AS (UPDATE accounts SET payload = $3, version = version + 1, updated = now() \
             WHERE id = $1 AND version = $2 RETURNING version), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT $4::uuid, $1::text, version FROM account) \
             INSERT INTO outbox (account_id, version, kind) SELECT $1::text, version, 2 FROM account",
    overwrite: "WITH account AS (UPDATE accounts SET payload = $2, version = version + 1, updated = now() \
             WHERE id = $1 RETURNING version), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT $3::uuid, $1::text, version FROM account) \
             INSERT INTO outbox (account_id, version, kind) SELECT $1::text, version, 2 FROM account",
    get: "SELECT id, version, payload, profile FROM accounts WHERE id = $1",
    lookup: "SELECT a.id, a.version, a.payload, a.profile FROM identifiers i JOIN accounts a ON a.id = i.account_id \
             WHERE i.kind = 1 AND i.value = $1",
    login_record: "SELECT a.id, a.version, p.hash, p.version, l.password_used, l.method, l.succeeded, l.failed, \
             l.failures, a.session_stamp, a.state \
             FROM identifiers i JOIN accounts a ON a.id = i.account_id LEFT JOIN logins l ON l.account_id = a.id \
             LEFT JOIN passwords p ON p.account_id = a.id WHERE i.kind = 1 AND i.value = $1",
    import: import_where!("true"),
    import_absent: import_where!("NOT EXISTS (SELECT FROM accounts a WHERE a.id = item.id)"),
};

impl Schema {
    fn sql(self) -> &'static Sql {
        match self {
            Schema::Bare => &BARE,
            Schema::Equivalent => &EQUIVALENT,
        }
    }

    /// The values that a write of this schema takes. The last of `values` is the request id.
    fn parameters<T>(self, values: &[T]) -> &[T] {
        &values[..values.len() - usize::from(self == Schema::Bare)]
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Schema::Bare => "postgres-bare",
            Schema::Equivalent => "postgres-equivalent",
        }
    }
}

/// A primary and its standbys.
pub(crate) struct Postgres {
    /// `HOST:PORT` of the primary.
    primary: String,
    schema: Schema,
    pool: Arc<Pool>,
    /// Shared connections. Client `n` uses the one at index `n` modulo their number.
    shared: Vec<OnceCell<Arc<Connection>>>,
    writers: Arc<logins::Writers>,
    is_fleet: bool,
}

/// Connections that are used by one client at a time.
struct Pool {
    /// One permit per open connection.
    permits: Semaphore,
    /// One permit per concurrent reader.
    read_permits: Semaphore,
    idle: Mutex<Vec<Arc<Connection>>>,
    /// Number of connections that may still be opened.
    unopened: AtomicUsize,
}

/// A connection borrowed from the pool. It is returned when this is dropped.
struct Borrowed<'a> {
    connection: Option<Arc<Connection>>,
    pool: &'a Pool,
    _permit: SemaphorePermit<'a>,
    read_permit: Option<SemaphorePermit<'a>>,
}

impl Pool {
    /// An empty pool, which may get this many connections.
    fn new(connections: usize, readers: usize) -> Arc<Self> {
        Arc::new(Pool {
            permits: Semaphore::new(0),
            read_permits: Semaphore::new(readers.max(1)),
            idle: Mutex::new(Vec::new()),
            unopened: AtomicUsize::new(connections),
        })
    }

    fn add(&self, connection: Arc<Connection>) {
        self.lock().push(connection);
        self.permits.add_permits(1);
    }

    async fn borrow_to_read(&self) -> Result<Borrowed<'_>, Failure> {
        let read_permit = self.read_permits.acquire().await.map_err(closed)?;
        let mut borrowed = self.borrow().await?;
        borrowed.read_permit = Some(read_permit);
        Ok(borrowed)
    }

    async fn borrow(&self) -> Result<Borrowed<'_>, Failure> {
        let permit = self.permits.acquire().await.map_err(closed)?;
        Ok(Borrowed {
            // The connection used last. This keeps the number of active backends low, and with it
            // the context switches.
            connection: self.lock().pop(),
            pool: self,
            _permit: permit,
            read_permit: None,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Connection>>> {
        self.idle.lock()
    }
}

fn closed(why: AcquireError) -> Failure {
    Failure::new(Class::Other, why.to_string())
}

impl Borrowed<'_> {
    fn get(&self) -> Result<&Connection, Failure> {
        let none = || Failure::new(Class::Other, "there are more permits than connections");
        self.connection.as_deref().ok_or_else(none)
    }
}

impl Drop for Borrowed<'_> {
    fn drop(&mut self) {
        self.pool.lock().extend(self.connection.take());
        self.read_permit.take();
    }
}

/// One connection with its prepared statements.
struct Connection {
    client: Client,
    create: Statement,
    update: Statement,
    overwrite: Statement,
    get: Statement,
    lookup: Statement,
    login_record: Statement,
    complete_login: OnceCell<Statement>,
    check: OnceCell<Statement>,
    extend: OnceCell<Statement>,
    imports: OnceCell<(Statement, Statement)>,
    items: OnceCell<items::Statements>,
}

impl Postgres {
    /// Opens no connections yet. Each session opens those that it needs.
    pub(crate) fn new(primary: String, schema: Schema, connections: usize, readers: usize) -> Self {
        Postgres {
            pool: Pool::new(connections, readers),
            shared: (0..readers.max(1)).map(|_| OnceCell::new()).collect(),
            // A lane waits for each page that it lacks, so a slow disk needs more.
            writers: Arc::new(logins::Writers::new(primary.clone(), (readers / 2).max(1))),
            primary,
            schema,
            is_fleet: false,
        }
    }

    /// In a fleet, each session has one connection of its own.
    pub(crate) fn for_fleet(self, is_fleet: bool) -> Self {
        Postgres { is_fleet, ..self }
    }

    async fn session_of_fleet(&self) -> Result<PostgresSession, Failure> {
        let (connection, pool) = (self.connection().await?, Pool::new(0, 1));
        pool.add(connection.clone());
        Ok(PostgresSession {
            writers: None,
            schema: self.schema,
            pool,
            shared: connection,
        })
    }

    /// Deletes what has expired every second, until `must_stop`.
    pub(crate) async fn expire(&self, must_stop: impl Fn() -> bool) -> Result<(), Failure> {
        let client = open(&self.primary).await?;
        while !must_stop() {
            let called = client.batch_execute("CALL expire()").await;
            called.map_err(|error| failure(&error))?;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(())
    }

    /// Creates the tables in an empty database.
    pub(crate) async fn create_tables(&self) -> Result<(), Failure> {
        let client = open(&self.primary).await?;
        client
            .batch_execute(self.schema.sql().schema)
            .await
            .map_err(|error| failure(&error))
    }

    async fn shared_by(&self, client: usize) -> Result<&Arc<Connection>, Failure> {
        let shared = &self.shared[client % self.shared.len()];
        shared.get_or_try_init(|| self.connection()).await
    }

    async fn connection(&self) -> Result<Arc<Connection>, Failure> {
        let client = open(&self.primary).await?;
        let sql = self.schema.sql();
        let prepare = async {
            Ok::<_, Error>(Connection {
                create: client.prepare(sql.create).await?,
                update: client.prepare(sql.update).await?,
                overwrite: client.prepare(sql.overwrite).await?,
                get: client.prepare(sql.get).await?,
                lookup: client.prepare(sql.lookup).await?,
                login_record: client.prepare(sql.login_record).await?,
                complete_login: OnceCell::new(),
                check: OnceCell::new(),
                extend: OnceCell::new(),
                imports: OnceCell::new(),
                items: OnceCell::new(),
                client,
            })
        };
        Ok(Arc::new(prepare.await.map_err(|error| failure(&error))?))
    }
}

impl Store for Postgres {
    type Session = PostgresSession;

    fn name(&self) -> &str {
        self.schema.name()
    }

    fn settings(&self) -> BTreeMap<String, String> {
        BTreeMap::from([("primary".to_owned(), self.primary.clone())])
    }

    async fn declare_sessions(&self) -> Result<(), Failure> {
        if self.schema == Schema::Bare {
            return Err(Failure::new(Class::Unsupported, "this schema has no sessions"));
        }
        let tables = include_str!("../../../settings/schema_sessions.sql");
        open(&self.primary)
            .await?
            .batch_execute(tables)
            .await
            .map_err(|error| failure(&error))
    }

    async fn session(&self, client: usize) -> Result<PostgresSession, Failure> {
        if self.is_fleet {
            return self.session_of_fleet().await;
        }
        let take_one = |left: usize| left.checked_sub(1);
        let unopened = &self.pool.unopened;
        if unopened
            .try_update(Ordering::Relaxed, Ordering::Relaxed, take_one)
            .is_ok()
        {
            self.pool.add(self.connection().await?);
        }
        Ok(PostgresSession {
            writers: Some(self.writers.clone()),
            schema: self.schema,
            pool: self.pool.clone(),
            shared: self.shared_by(client).await?.clone(),
        })
    }
}

pub(crate) struct PostgresSession {
    /// `None` in a fleet.
    writers: Option<Arc<logins::Writers>>,
    schema: Schema,
    pool: Arc<Pool>,
    shared: Arc<Connection>,
}

impl Connection {
    async fn find(&self, statement: &Statement, key: &str) -> Result<Option<Found>, Failure> {
        let row = self.client.query_opt(statement, &[&key]).await;
        let Some(row) = row.map_err(|error| failure(&error))? else {
            return Ok(None);
        };
        let payload: &[u8] = row.get(2);
        Ok(Some(Found {
            id: row.get(0),
            version: row.get::<_, i64>(1).unsigned_abs(),
            payload_bytes: payload.len(),
        }))
    }

    async fn insert(&self, record: Record, schema: Schema) -> Result<u64, Failure> {
        let (phone, profile, request) = (phone_of(&record), profile_of(&record), Uuid::now_v7());
        let Record {
            id,
            email,
            username,
            payload,
            ..
        } = &record;
        let values: [&(dyn ToSql + Sync); _] = [id, email, username, payload, &phone, &profile, &request];
        let made = self
            .client
            .execute(&self.create, schema.parameters(&values))
            .await;
        made.map_err(|error| failure(&error))?;
        Ok(1)
    }
}

impl Session for PostgresSession {
    async fn create(&mut self, record: Record) -> Result<u64, Failure> {
        let borrowed = self.pool.borrow().await?;
        borrowed.get()?.insert(record, self.schema).await
    }

    async fn update(&mut self, change: Change<'_>) -> Result<Updated, Failure> {
        let borrowed = self.pool.borrow().await?;
        let connection = borrowed.get()?;
        let client = &connection.client;
        let Change { id, version, payload } = change;
        let expected = i64::try_from(version).unwrap_or(i64::MAX);
        let values: [&(dyn ToSql + Sync); _] = [&id, &expected, &payload, &Uuid::now_v7()];
        let made = client
            .execute(&connection.update, self.schema.parameters(&values))
            .await;
        match made.map_err(|error| failure(&error))? {
            0 => Ok(Updated::Conflict { current: None }),
            _ => Ok(Updated::To(version + 1)),
        }
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        let borrowed = self.pool.borrow().await?;
        let connection = borrowed.get()?;
        let (client, statement) = (&connection.client, &connection.overwrite);
        let values: [&(dyn ToSql + Sync); _] = [&id, &payload, &Uuid::now_v7()];
        let made = client.execute(statement, self.schema.parameters(&values)).await;
        match made.map_err(|error| failure(&error))? {
            0 => Err(Failure::new(Class::Missing, "no such account")),
            _ => Ok(()),
        }
    }

    async fn get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        let borrowed = self.pool.borrow_to_read().await?;
        let connection = borrowed.get()?;
        connection.find(&connection.get, id).await
    }

    async fn lookup(&mut self, email: &str) -> Result<Option<Found>, Failure> {
        let borrowed = self.pool.borrow_to_read().await?;
        let connection = borrowed.get()?;
        connection.find(&connection.lookup, email).await
    }

    async fn login_record(&mut self, email: &str) -> Result<Option<String>, Failure> {
        Ok(self.read_login(email, false).await?.map(|row| row.get(0)))
    }

    async fn gathered_login_record(&mut self, email: &str) -> Result<Option<String>, Failure> {
        Ok(self.read_login(email, true).await?.map(|row| row.get(0)))
    }

    async fn login(&mut self, login: Login) -> Result<Option<LoginResponseSummary>, Failure> {
        let account = self.whole_login(login).await?;
        Ok(account.map(|account| LoginResponseSummary { account, version: 0 }))
    }

    async fn check_session(&mut self, key: &str) -> Result<Option<String>, Failure> {
        self.check(key).await
    }

    async fn extend_session(&mut self, extension: Extension<'_>) -> Result<bool, Failure> {
        self.extend(extension.key, extension.lifetime).await
    }

    async fn first_logins(&mut self, ids: Vec<String>) -> Result<(), Failure> {
        self.insert_logins(&ids).await
    }

    async fn gathered_get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.shared.find(&self.shared.get, id).await
    }

    async fn gathered_create(&mut self, record: Record) -> Result<u64, Failure> {
        self.shared.insert(record, self.schema).await
    }

    async fn import(&mut self, records: Vec<Record>, existing: ExistingAccountPolicy) -> Result<(), Failure> {
        let borrowed = self.pool.borrow().await?;
        let connection = borrowed.get()?;
        let client = &connection.client;
        let sql = self.schema.sql();
        let prepare = || async {
            Ok((
                client.prepare(sql.import).await?,
                client.prepare(sql.import_absent).await?,
            ))
        };
        let prepared = connection.imports.get_or_try_init(prepare).await;
        let (all, absent) = prepared.map_err(|error: Error| failure(&error))?;
        let statement = match existing {
            ExistingAccountPolicy::Refuse => all,
            ExistingAccountPolicy::Keep => absent,
        };
        let values: [&(dyn ToSql + Sync); _] = [
            &column(&records, |record| &record.id),
            &column(&records, |record| &record.email),
            &column(&records, |record| &record.username),
            &column(&records, |record| &record.payload),
            &column(&records, phone_of),
            &column(&records, profile_of),
            &column(&records, |record| Some(&record.profile.as_ref()?.password_hash)),
            &column(&records, |_| Uuid::now_v7()),
        ];
        let made = client.execute(statement, self.schema.parameters(&values)).await;
        made.map_err(|error| failure(&error))?;
        Ok(())
    }
}

async fn open(primary: &str) -> Result<Client, Failure> {
    let (host, port) = primary.rsplit_once(':').unwrap_or(("", "5432"));
    let options = format!("host={host} port={port} user=postgres dbname=postgres connect_timeout=5");
    let (client, connection) = tokio_postgres::connect(&options, NoTls)
        .await
        .map_err(|error| Failure::new(Class::Unavailable, describe(&error)))?;
    // This task ends with the client, or with an error that the client's calls then report.
    tokio::spawn(connection);
    Ok(client)
}

fn column<'a, R, T>(records: &'a [R], field: impl Fn(&'a R) -> T) -> Vec<T> {
    records.iter().map(field).collect()
}

fn phone_of(record: &Record) -> Option<&String> {
    record.profile.as_ref()?.phone.as_ref()
}

/// What a read of a realistic account returns, as JSON. It has the identifiers, as in Holdfast.
pub(super) fn profile_of(record: &Record) -> Option<String> {
    let fields = (&record.email, &record.username, record.profile.as_ref()?);
    Some(serde_json::to_string(&fields).expect("the fields are strings and numbers"))
}

fn failure(error: &Error) -> Failure {
    let class = match error.code() {
        Some(code) if *code == SqlState::UNIQUE_VIOLATION => Class::Refused,
        // Codes that start with 53: insufficient resources. 57P: the server is stopping or
        // starting.
        Some(code) if code.code().starts_with("53") => Class::Overloaded,
        Some(code) if code.code().starts_with("57P") => Class::Unknown,
        Some(_) => Class::Other,
        // The error did not come from the server, so the connection is broken.
        None => Class::Unknown,
    };
    Failure::new(class, describe(error))
}

/// The error with its causes. The error's own text is only "db error".
fn describe(error: &Error) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(cause) = source {
        let _ = write!(text, ": {cause}");
        source = cause.source();
    }
    text
}
