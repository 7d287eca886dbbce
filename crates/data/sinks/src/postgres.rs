//! A table in PostgreSQL that is kept equal to the accounts.
//!
//! Each transaction writes the changes that have arrived, and the position after them. So every
//! change takes effect exactly once, whichever process is killed and when.
//!
//! A transaction begins by replacing the position before the changes by the one after them. This
//! finds nothing to replace in three cases: the changes were committed already and only the
//! confirmation was lost, a standby that lacks the last transactions has taken over, or another
//! process writes to the table.

mod logins;
mod rows;
mod table;

use std::time::Duration;

use async_trait::async_trait;
use holdfast_client::v1;
use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_external::{Address, AttemptError, Error, ErrorKind, Notify, Outage, PostgresServer};
use holdfast_wire::convert::changes;
use tokio_postgres::Client;

use self::rows::RowChanges;
use self::table::{CursorUpdate, Table};
use crate::destination::Options;
use crate::opening;
use crate::sink::{Batch, RefusedCursor, Sink, Written};

/// The timeout of a transaction, which may wait for a lock.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(120);

/// A sink that keeps a PostgreSQL table equal to the accounts.
pub(crate) struct PostgresSink {
    server: PostgresServer,
    table: Table,
    /// Only accounts in these states have a row. Empty: all that are not purged.
    states: Vec<v1::AccountState>,
    /// The open connection. `None` after a failure.
    connection: Option<Client>,
    /// The position that is stored with the rows. Empty: nothing was written yet.
    cursor: Vec<u8>,
    /// Whether the table had rows after the last transaction.
    has_rows: bool,
    outage: Outage,
    notify: Notify,
}

impl PostgresSink {
    /// Connects. Creates the table if it does not exist.
    ///
    /// # Errors
    /// If the table is not a copy of accounts.
    pub(crate) async fn open(
        mut address: Address,
        password: Option<String>,
        options: Options<'_>,
    ) -> Result<Self, Error> {
        let Options {
            connect_timeout,
            notify,
            ..
        } = options;
        let table = address.take_option("table")?;
        let table = Table::parse(table.as_deref().unwrap_or("accounts"))?;
        let server = PostgresServer::with_pg_environment(address, password)?;
        let (connection, cursor, has_rows) =
            opening::retry_first_connect(&server.name, connect_timeout, notify, || {
                connect_and_prepare(&server, &table, options.has_logins)
            })
            .await?;
        Ok(PostgresSink {
            server,
            table,
            states: options.states.to_vec(),
            connection: Some(connection),
            has_rows,
            cursor,
            outage: Outage::new(notify),
            notify,
        })
    }

    /// Tries one transaction. If it fails, the next one uses a new connection.
    async fn commit(&mut self, rows: &RowChanges, cursor: &[u8]) -> Result<Written, AttemptError> {
        let mut client = match self.connection.take() {
            Some(client) if !client.is_closed() => client,
            _ => self.server.connect().await?,
        };
        let transaction = client.transaction().await?;
        let moved = self
            .table
            .compare_and_set_cursor(&transaction, &self.cursor, cursor)
            .await?;
        if matches!(&moved, CursorUpdate::Mismatch(Some(stored)) if self.may_precede_last_written_cursor(stored))
        {
            transaction.rollback().await?;
            (self.cursor, self.has_rows) = self.table.prepare(&mut client).await?;
            self.connection = Some(client);
            (self.notify)(&format!(
                "{}: the table has lost its last changes, as when a standby takes over; writing them again",
                self.server.name
            ));
            return Ok(Written::DestinationBehind);
        }
        // Do not write to an emptied table: new rows would make it look complete to the next run.
        if self.has_rows && !self.table.has_rows(&transaction).await? {
            let why = format!("the table {} was emptied or replaced", self.table.name);
            let hint = "run the command again, which copies all accounts";
            return Err(AttemptError::Lasting(
                Error::new(ErrorKind::Conflict, why).hint(hint),
            ));
        }
        match moved {
            CursorUpdate::Replaced => self.table.write(&transaction, rows).await?,
            CursorUpdate::AlreadyReplaced => {}
            CursorUpdate::Mismatch(_) => {
                let why = format!("another process has written to the table {}", self.table.name);
                let hint = "only one `holdfast watch` at a time can follow the accounts in a table";
                return Err(AttemptError::Lasting(
                    Error::new(ErrorKind::Conflict, why).hint(hint),
                ));
            }
        }
        let has_rows = self.table.has_rows(&transaction).await?;
        if !has_rows {
            self.table.mark_empty(&transaction, cursor).await?;
        }
        transaction.commit().await?;
        self.has_rows = has_rows;
        self.connection = Some(client);
        self.cursor = cursor.to_vec();
        Ok(Written::Stored)
    }

    /// Whether the stored cursor may be older than the last one that this process wrote, as after a
    /// failover to a lagging standby. A competing process would have stored a newer cursor.
    fn may_precede_last_written_cursor(&self, stored: &[u8]) -> bool {
        let position = |cursor: &[u8]| {
            let request = v1::WatchAccountsRequest {
                // Decoding a cursor needs only the stream's filter, so any realm name will do.
                parent: "realms/default".into(),
                states: self.states.iter().map(|state| (*state).into()).collect(),
                start: Some(Start::Cursor(cursor.to_vec().into())),
                ..v1::WatchAccountsRequest::default()
            };
            match changes::watch_accounts(request).ok()?.start {
                changes::Start::Cursor(cursor) => Some(cursor.position),
                _ => None,
            }
        };
        let Some((theirs, mine)) = position(stored).zip(position(&self.cursor)) else {
            return stored.is_empty();
        };
        // Two cursors inside one snapshot cannot be compared, because only the cluster knows the
        // order of its accounts. So a stored cursor in an unfinished snapshot counts as earlier.
        let order = (theirs.index, theirs.sequence).cmp(&(mine.index, mine.sequence));
        order.is_lt() || order.is_eq() && !theirs.accounts.is_complete()
    }
}

#[async_trait]
impl Sink for PostgresSink {
    async fn write(&mut self, batch: Batch) -> Result<Written, Error> {
        if batch.changes.is_empty() && batch.cursor == self.cursor {
            return Ok(Written::Stored);
        }
        let rows = RowChanges::new(batch.changes, &self.states)?;
        let written = loop {
            let commit = Box::pin(self.commit(&rows, &batch.cursor));
            let ended = tokio::time::timeout(TRANSACTION_TIMEOUT, commit).await;
            let why = match ended {
                Ok(Ok(written)) => break written,
                Ok(Err(AttemptError::Lasting(failure))) => {
                    return Err(opening::add_destination_name(&self.server.name, failure));
                }
                Ok(Err(AttemptError::Passing(why))) => why,
                Err(_) => format!("a transaction took more than {} s", TRANSACTION_TIMEOUT.as_secs()),
            };
            self.outage.wait(&format!("{}: {why}", self.server.name)).await;
        };
        self.outage.over();
        Ok(written)
    }

    fn start(&self) -> Option<Start> {
        Some(match self.cursor.is_empty() {
            true => Start::Snapshot(v1::SnapshotStart {}),
            false => Start::Cursor(self.cursor.clone().into()),
        })
    }

    fn needs_accounts(&self) -> bool {
        true
    }

    fn refused_cursor_hint(&self, refused: RefusedCursor) -> Option<String> {
        let table = &self.table.name;
        Some(match refused {
            RefusedCursor::Expired => {
                format!(
                    "drop or empty the table {table} and run the command again, which copies all accounts"
                )
            }
            RefusedCursor::OtherStream => format!(
                "the table {table} follows another cluster, realm or --state; name another one with ?table=NAME, \
                 or drop it"
            ),
        })
    }
}

/// Connects, prepares the table and reads its position and whether it has rows.
async fn connect_and_prepare(
    server: &PostgresServer,
    table: &Table,
    has_logins: bool,
) -> Result<(Client, Vec<u8>, bool), AttemptError> {
    let mut client = server.connect().await?;
    let (cursor, has_rows) = table.prepare(&mut client).await?;
    if has_logins {
        table.logins.prepare(&mut client).await?;
    }
    Ok((client, cursor, has_rows))
}
