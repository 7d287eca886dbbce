//! A connection to the source, and the advisory locks that make commands mutually exclusive.
//!
//! A command works on the connection that holds its lock. So one that has lost the lock can change
//! nothing more in the source.

use holdfast_client::v1;
use holdfast_external::Error;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::ids::IdColumnCheck;
use crate::released::MIGRATED_SUFFIX;
use crate::view::View;
use crate::{Move, RetryableResult, catalog, pooler, refusal};

/// The settings of every connection to the source. `row_security = off` raises an error where a
/// policy would make a row look deleted. Text formats are fixed, whatever the server's defaults.
/// Keepalives free a dead command's locks within 30 s. Statement and idle-session timeouts are off,
/// because one connection may be idle while another reads all users.
const SESSION_SETTINGS: &str = "
    SET row_security = off; SET default_transaction_isolation = 'read committed'; SET jit = off;
    SET TimeZone = 'UTC'; SET DateStyle = 'ISO'; SET extra_float_digits = 1; SET bytea_output = 'hex';
    SET tcp_keepalives_idle = 10; SET tcp_keepalives_interval = 5; SET tcp_keepalives_count = 3;
    SET idle_in_transaction_session_timeout = '30s'; SET lock_timeout = '3s';
    SELECT set_config(name, '0', false) FROM pg_settings
    WHERE name IN ('idle_session_timeout', 'statement_timeout', 'transaction_timeout');
    SELECT set_config('synchronous_commit', 'on', false)
    WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// The first key of the advisory locks.
const LOCK_NAMESPACE: i32 = i32::from_be_bytes(*b"hfmv");

/// The advisory locks: one for `run` and `load`, and one for the commands that change the phase.
#[derive(Clone, Copy)]
pub(crate) enum AdvisoryLock {
    Run = 1,
    Step = 2,
}

/// A move with its connection and its view.
pub(crate) struct Session<'m> {
    pub(crate) migration: &'m Move,
    pub(crate) db: &'m Client,
    pub(crate) view: View,
}

impl Move {
    pub(crate) async fn connect(&self) -> RetryableResult<Client> {
        let db = self.server.connect().await?;
        Box::pin(pooler::require_unshared_session(&db, &self.server)).await?;
        let is_old = "SELECT current_setting('server_version_num')::int < 140000";
        if db.query_one(is_old, &[]).await?.get(0) {
            return Err(Error::invalid("a move needs PostgreSQL 14 or later").into());
        }
        db.batch_execute(SESSION_SETTINGS).await?;
        Ok(db)
    }

    /// Opens a session. Fails if the triggers would queue IDs that do not match the view's.
    pub(crate) async fn session<'m>(&'m self, db: &'m Client) -> RetryableResult<Session<'m>> {
        Box::pin(self.session_with_id_check(db, self.session_without_id_check(db))).await
    }

    /// Awaits `session`, and fails if the triggers would queue IDs that do not match the view's.
    pub(crate) async fn session_with_id_check<'m>(
        &self,
        db: &Client,
        session: impl Future<Output = RetryableResult<Session<'m>>>,
    ) -> RetryableResult<Session<'m>> {
        let broken = catalog::broken_trigger_errors(db).await?;
        if !broken.is_empty() {
            let hint =
                "name the new column in [tables], run the SQL of `holdfast move setup` again, and verify";
            return Err(refusal(broken.join("; "), hint));
        }
        let session = session.await?;
        let id_check = Box::pin(IdColumnCheck::analyze_view(
            db,
            &self.settings,
            session.view.id_at,
        ))
        .await?;
        id_check.require_consistent_id_columns()?;
        let wrong = catalog::triggers_on_wrong_column(db, &self.settings).await?;
        if !wrong.is_empty() {
            let hint = "run the SQL of `holdfast move setup` again, and verify";
            return Err(refusal(wrong.join("; "), hint));
        }
        Ok(session)
    }

    pub(crate) async fn session_without_id_check<'m>(
        &'m self,
        db: &'m Client,
    ) -> RetryableResult<Session<'m>> {
        let rules = self.get_realm().await?.config.unwrap_or_default();
        self.session_with_rules(db, &rules).await
    }

    /// Like [`session_without_id_check`](Self::session_without_id_check), with given rules instead
    /// of a cluster.
    pub(crate) async fn session_with_rules<'m>(
        &'m self,
        db: &'m Client,
        rules: &v1::RealmConfig,
    ) -> RetryableResult<Session<'m>> {
        Ok(Session {
            migration: self,
            db,
            view: View::open(db, &self.settings, rules).await?,
        })
    }
}

impl Session<'_> {
    /// Identifies how this command converts rows. A verification counts only if `run` has the same
    /// ID.
    pub(crate) fn conversion_id(&self) -> String {
        format!("{}{MIGRATED_SUFFIX}", self.view.conversion_id)
    }
}

impl AdvisoryLock {
    /// Holds the lock until the connection ends. Waits a moment for a command that was just killed.
    pub(crate) async fn take(self, db: &Client) -> RetryableResult<()> {
        match db
            .execute(
                "SELECT pg_advisory_lock($1, $2)",
                &[&LOCK_NAMESPACE, &(self as i32)],
            )
            .await
        {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Err(match self {
                AdvisoryLock::Run => refusal(
                    "`holdfast move run` is running for this database, or `load` is",
                    "stop it first",
                ),
                AdvisoryLock::Step => refusal(
                    "another switch, back or finish is running",
                    "wait for it, or stop it",
                ),
            }),
            taken => Ok(taken.map(drop)?),
        }
    }
}

/// Whether `run` is connected.
pub(crate) async fn is_run_command_connected(db: &Client) -> RetryableResult<bool> {
    let sql = "SELECT EXISTS (SELECT FROM pg_locks JOIN pg_database d ON d.oid = database
               WHERE locktype = 'advisory' AND granted AND datname = current_database()
               AND classid = $1::int AND objid = $2::int)";
    Ok(db
        .query_one(sql, &[&LOCK_NAMESPACE, &(AdvisoryLock::Run as i32)])
        .await?
        .get(0))
}

/// Waits a few seconds for `run`, which may be starting or connecting again.
pub(crate) async fn require_run_command_connected(db: &Client) -> RetryableResult<()> {
    for _ in 0..200 {
        if is_run_command_connected(db).await? {
            return Ok(());
        }
        tokio::time::sleep(crate::POLL_INTERVAL).await;
    }
    Err(refusal(
        "`holdfast move run` is not running",
        "start it: it continues where it was",
    ))
}
