//! Keeps a promoted standby from taking writes.
//!
//! A standby cannot know whether it has missed a switch, and the source does not know all its
//! standbys. But each promotion begins a new timeline. So the triggers refuse writes on any
//! timeline but the one on which the realm was last closed.

use tokio_postgres::Client;

use crate::{RetryableResult, message_with_hint, refusal};

pub(crate) const WRITES_REFUSED_MESSAGE: &str =
    "after a failover, the source refuses writes until `holdfast move run` reaches both sides";

const IS_NEW_TIMELINE_SQL: &str = "admitted <> left(pg_walfile_name(pg_current_wal_lsn()), 8)";

/// Fails if the functions for the WAL position are unavailable. The triggers would fail each write.
pub(crate) async fn require_wal_functions(db: &Client) -> RetryableResult<()> {
    let sql = "SELECT pg_walfile_name(pg_current_wal_lsn()), pg_current_wal_flush_lsn()";
    db.batch_execute(sql).await.map_err(|error| {
        refusal(
            format!(
                "the triggers and the switch need the server's WAL position ({})",
                message_with_hint(&error.into())
            ),
            "a managed service may need a grant, or wal_level = logical",
        )
    })
}

/// Allows writes on the current PostgreSQL timeline whenever the fence is disabled. The realm must
/// be closed.
pub(crate) async fn allow_writes(db: &Client) -> RetryableResult<()> {
    let sql = "UPDATE holdfast_move.timeline SET admitted = DEFAULT";
    Ok(db.batch_execute(sql).await?)
}

/// Whether a standby has been promoted since the realm was last closed.
pub(crate) async fn has_unhandled_failover(db: &Client) -> RetryableResult<bool> {
    let sql = format!("SELECT {IS_NEW_TIMELINE_SQL} FROM holdfast_move.timeline");
    Ok(db.query_one(&sql, &[]).await?.get(0))
}

/// Whether the source rejects writes because of a failover, although the phase would allow them.
pub(crate) async fn refuses_writes(db: &Client) -> RetryableResult<bool> {
    let sql = format!(
        "SELECT {IS_NEW_TIMELINE_SQL} AND phase IN ('mirroring', 'forced') FROM holdfast_move.timeline, holdfast_move.state"
    );
    Ok(db.query_one(&sql, &[]).await?.get(0))
}
