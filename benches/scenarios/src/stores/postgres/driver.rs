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
//! hardly any pool offers: clients share a few connections, on which concurrent statements are
//! pipelined. Each create is still a transaction of its own, and the next one on its connection
//! waits until it is committed. So compare gathered creates also with those from the pool.
//!
//! All operations go to the primary. Its reads are up to date unless another node was promoted
//! without its knowledge.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_bench::{Change, Class, Existing, Failure, Found, Record, Session, Store, Updated};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{AcquireError, OnceCell, Semaphore, SemaphorePermit};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, NoTls, Statement};
use uuid::Uuid;

/// Number of connections that gathered reads and creates share.
const SHARED_CONNECTIONS: usize = 8;

/// The tables to use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schema {
    /// One table.
    Bare,
    /// Accounts, identifiers, requests and an outbox.
    Equivalent,
}

/// The statements of a schema. The parameters `$n` have the same order in both schemas. The request
/// id, which only [`Schema::Equivalent`] has, is the last.
struct Sql {
    schema: &'static str,
    create: &'static str,
    update: &'static str,
    /// Like [`Sql::update`], but without the parameter for the version.
    overwrite: &'static str,
    get: &'static str,
    lookup: &'static str,
    import: &'static str,
    /// Like [`Sql::import`], but existing accounts are not changed.
    import_absent: &'static str,
}

const BARE: Sql = Sql {
    schema: include_str!("../../../settings/schema_bare.sql"),
    create: "INSERT INTO accounts (id, email, username, payload) VALUES ($1, $2, $3, $4)",
    update: "UPDATE accounts SET payload = $3, version = version + 1 WHERE id = $1 AND version = $2",
    overwrite: "UPDATE accounts SET payload = $2, version = version + 1 WHERE id = $1",
    get: "SELECT id, version, payload FROM accounts WHERE id = $1",
    lookup: "SELECT id, version, payload FROM accounts WHERE email = $1",
    import: "INSERT INTO accounts (id, email, username, payload) \
             SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[])",
    import_absent: "INSERT INTO accounts (id, email, username, payload) \
             SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[]) ON CONFLICT DO NOTHING",
};

const EQUIVALENT: Sql = Sql {
    schema: include_str!("../../../settings/schema_equivalent.sql"),
    create: "WITH account AS (INSERT INTO accounts (id, payload) VALUES ($1, $4)), \
             names AS (INSERT INTO identifiers (kind, value, account_id) VALUES (1, $2, $1), (2, $3, $1)), \
             request AS (INSERT INTO requests (request_id, account_id, version) VALUES ($5, $1, 1)) \
             INSERT INTO outbox (account_id, version, kind) VALUES ($1, 1, 1)",
    update: "WITH account AS (UPDATE accounts SET payload = $3, version = version + 1, updated = now() \
             WHERE id = $1 AND version = $2 RETURNING version), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT $4::uuid, $1::text, version FROM account) \
             INSERT INTO outbox (account_id, version, kind) SELECT $1::text, version, 2 FROM account",
    overwrite: "WITH account AS (UPDATE accounts SET payload = $2, version = version + 1, updated = now() \
             WHERE id = $1 RETURNING version), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT $3::uuid, $1::text, version FROM account) \
             INSERT INTO outbox (account_id, version, kind) SELECT $1::text, version, 2 FROM account",
    get: "SELECT id, version, payload FROM accounts WHERE id = $1",
    lookup: "SELECT a.id, a.version, a.payload FROM identifiers i JOIN accounts a ON a.id = i.account_id \
             WHERE i.kind = 1 AND i.value = $1",
    import: "WITH item AS (SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::uuid[]) \
             AS item (id, email, username, payload, request_id)), \
             account AS (INSERT INTO accounts (id, payload) SELECT id, payload FROM item), \
             names AS (INSERT INTO identifiers (kind, value, account_id) \
             SELECT 1, email, id FROM item UNION ALL SELECT 2, username, id FROM item), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT request_id, id, 1 FROM item) \
             INSERT INTO outbox (account_id, version, kind) SELECT id, 1, 1 FROM item",
    import_absent: "WITH item AS (SELECT * FROM unnest($1::text[], $2::text[], $3::text[], $4::bytea[], $5::uuid[]) \
             AS item (id, email, username, payload, request_id) \
             WHERE NOT EXISTS (SELECT FROM accounts a WHERE a.id = item.id)), \
             account AS (INSERT INTO accounts (id, payload) SELECT id, payload FROM item), \
             names AS (INSERT INTO identifiers (kind, value, account_id) \
             SELECT 1, email, id FROM item UNION ALL SELECT 2, username, id FROM item), \
             request AS (INSERT INTO requests (request_id, account_id, version) SELECT request_id, id, 1 FROM item) \
             INSERT INTO outbox (account_id, version, kind) SELECT id, 1, 1 FROM item",
};

impl Schema {
    fn sql(self) -> &'static Sql {
        match self {
            Schema::Bare => &BARE,
            Schema::Equivalent => &EQUIVALENT,
        }
    }

    /// Whether writes include the id of their request.
    fn remembers_requests(self) -> bool {
        self == Schema::Equivalent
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
    imports: OnceCell<(Statement, Statement)>,
}

impl Postgres {
    /// Opens no connections yet. Each session opens those that it needs.
    pub(crate) fn new(primary: String, schema: Schema, connections: usize, readers: usize) -> Self {
        Postgres {
            pool: Arc::new(Pool {
                permits: Semaphore::new(0),
                read_permits: Semaphore::new(readers.max(1)),
                idle: Mutex::new(Vec::new()),
                unopened: AtomicUsize::new(connections),
            }),
            shared: (0..SHARED_CONNECTIONS).map(|_| OnceCell::new()).collect(),
            primary,
            schema,
        }
    }

    /// Creates the tables in an empty database.
    pub(crate) async fn create_tables(&self) -> Result<(), Failure> {
        let client = self.open().await?;
        client
            .batch_execute(self.schema.sql().schema)
            .await
            .map_err(|error| failure(&error))
    }

    async fn open(&self) -> Result<Client, Failure> {
        let (host, port) = self.primary.rsplit_once(':').unwrap_or(("", "5432"));
        let options = format!("host={host} port={port} user=postgres dbname=postgres connect_timeout=5");
        let (client, connection) = tokio_postgres::connect(&options, NoTls)
            .await
            .map_err(|error| Failure::new(Class::Unavailable, describe(&error)))?;
        // This task ends with the client, or with an error that the client's calls then report.
        tokio::spawn(connection);
        Ok(client)
    }

    async fn connection(&self) -> Result<Arc<Connection>, Failure> {
        let client = self.open().await?;
        let sql = self.schema.sql();
        let prepare = async {
            Ok::<_, Error>(Connection {
                create: client.prepare(sql.create).await?,
                update: client.prepare(sql.update).await?,
                overwrite: client.prepare(sql.overwrite).await?,
                get: client.prepare(sql.get).await?,
                lookup: client.prepare(sql.lookup).await?,
                imports: OnceCell::new(),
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

    async fn session(&self, client: usize) -> Result<PostgresSession, Failure> {
        let take_one = |left: usize| left.checked_sub(1);
        let unopened = &self.pool.unopened;
        if unopened
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, take_one)
            .is_ok()
        {
            let connection = self.connection().await?;
            self.pool.lock().push(connection);
            self.pool.permits.add_permits(1);
        }
        let shared = &self.shared[client % self.shared.len()];
        Ok(PostgresSession {
            schema: self.schema,
            pool: self.pool.clone(),
            shared: shared.get_or_try_init(|| self.connection()).await?.clone(),
        })
    }
}

pub(crate) struct PostgresSession {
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
        let Record {
            id,
            email,
            username,
            payload,
            ..
        } = record;
        let made = if schema.remembers_requests() {
            let request = Uuid::now_v7();
            self.client
                .execute(&self.create, &[&id, &email, &username, &payload, &request])
                .await
        } else {
            self.client
                .execute(&self.create, &[&id, &email, &username, &payload])
                .await
        };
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
        let made = if self.schema.remembers_requests() {
            let request = Uuid::now_v7();
            client
                .execute(&connection.update, &[&id, &expected, &payload, &request])
                .await
        } else {
            client
                .execute(&connection.update, &[&id, &expected, &payload])
                .await
        };
        match made.map_err(|error| failure(&error))? {
            0 => Ok(Updated::Conflict { current: None }),
            _ => Ok(Updated::To(version + 1)),
        }
    }

    async fn overwrite(&mut self, id: &str, payload: Vec<u8>) -> Result<(), Failure> {
        let borrowed = self.pool.borrow().await?;
        let connection = borrowed.get()?;
        let (client, statement) = (&connection.client, &connection.overwrite);
        let made = if self.schema.remembers_requests() {
            let request = Uuid::now_v7();
            client.execute(statement, &[&id, &payload, &request]).await
        } else {
            client.execute(statement, &[&id, &payload]).await
        };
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

    async fn gathered_get(&mut self, id: &str) -> Result<Option<Found>, Failure> {
        self.shared.find(&self.shared.get, id).await
    }

    async fn gathered_create(&mut self, record: Record) -> Result<u64, Failure> {
        self.shared.insert(record, self.schema).await
    }

    async fn import(&mut self, records: Vec<Record>, existing: Existing) -> Result<(), Failure> {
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
            Existing::Refuse => all,
            Existing::Keep => absent,
        };
        let mut ids = Vec::new();
        let mut emails = Vec::new();
        let mut usernames = Vec::new();
        let mut payloads = Vec::new();
        let mut requests = Vec::new();
        for record in records {
            ids.push(record.id);
            emails.push(record.email);
            usernames.push(record.username);
            payloads.push(record.payload);
            requests.push(Uuid::now_v7());
        }
        let made = if self.schema.remembers_requests() {
            client
                .execute(statement, &[&ids, &emails, &usernames, &payloads, &requests])
                .await
        } else {
            client
                .execute(statement, &[&ids, &emails, &usernames, &payloads])
                .await
        };
        made.map_err(|error| failure(&error))?;
        Ok(())
    }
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
