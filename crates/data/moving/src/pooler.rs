//! Refuses a connection pooler that shares server sessions among clients, as transaction mode does.
//!
//! A command's settings and advisory locks belong to its session. Through such a pooler, they would
//! leak to the application, and outlive the command. So this check uses only simple queries, which
//! leave no state behind.

use std::time::Duration;

use holdfast_external::{Error, PostgresServer};
use tokio_postgres::{Client, SimpleQueryMessage};

use crate::RetryableResult;

/// How many times the session is probed. In a busy pool, a client may get the same session again by
/// chance.
const SESSION_PROBE_ROUNDS: usize = 5;
/// The timeout for opening the second connection of the probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if the PostgreSQL backend behind `db` changes between queries, or also serves another
/// connection.
pub(crate) async fn require_unshared_session(db: &Client, server: &PostgresServer) -> RetryableResult<()> {
    let own = backend_pid(db).await?;
    // Ignore a failure to connect, which a connection limit may cause. A pooler that shares
    // sessions would accept the connection.
    let mut other = tokio::time::timeout(PROBE_TIMEOUT, server.connect())
        .await
        .ok()
        .and_then(Result::ok);
    for _ in 0..SESSION_PROBE_ROUNDS {
        // Query twice, because a pooler may hand out two sessions in turn.
        let mut is_shared = backend_pid(db).await? != own || backend_pid(db).await? != own;
        if let Some(client) = other.take()
            && let Ok(Ok(found)) = tokio::time::timeout(PROBE_TIMEOUT, backend_pid(&client)).await
        {
            is_shared |= found == own;
            other = Some(client);
        }
        if is_shared {
            let why = "`source` is a pooler that shares sessions, such as PgBouncer in transaction mode";
            let hint = "connect to PostgreSQL directly, or to a pool in session mode";
            return Err(Error::invalid(why).hint(hint).into());
        }
    }
    Ok(())
}

/// The process ID of the PostgreSQL backend that serves this connection.
async fn backend_pid(db: &Client) -> RetryableResult<Option<String>> {
    let messages = db.simple_query("SELECT pg_backend_pid()").await?;
    Ok(messages.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    }))
}
