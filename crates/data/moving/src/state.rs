//! The row `holdfast_move.state`, which stores the phase and the progress of the move.

use holdfast_external::{AttemptError, Error};
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::encoding::EncodingSupport;
use crate::{RetryableResult, refusal};

/// The error for a timeout while locking the source's tables to change the fence. `by` is appended
/// to the message.
pub(crate) fn fence_lock_timeout_error(by: &str) -> AttemptError {
    AttemptError::Passing(format!("a long transaction on the tables holds up the fence{by}"))
}

/// The phase of a migration, which decides whether the source database or Holdfast takes the
/// writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The source takes the writes, and they are replicated to the realm.
    Mirroring,
    /// Neither side takes writes, while the queue is drained.
    Fenced,
    /// The realm has all of the source's changes, and is being opened for writes.
    Opening,
    /// The realm takes the writes, and they are replicated to the source.
    Switched,
    /// A rollback is in progress: the realm is being closed for writes, and its last changes are
    /// written to the source.
    Closing,
    /// The source takes the writes after `back --force`. `run` has not reached the realm since.
    Forced,
}

impl Phase {
    /// The phase's name, as stored in the source and shown in reports.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn has_fence(self) -> bool {
        !matches!(self, Phase::Mirroring | Phase::Forced)
    }
}

/// The row of `holdfast_move.state`. `setup.sql` describes the columns.
#[derive(Deserialize)]
pub(crate) struct State {
    pub(crate) move_id: String,
    pub(crate) target: Option<String>,
    pub(crate) phase: Phase,
    pub(crate) epoch: i64,
    pub(crate) note: Option<String>,
    pub(crate) copied: u64,
    pub(crate) copied_through: Option<String>,
    pub(crate) copied_per_second: Option<f64>,
    pub(crate) is_copied: bool,
    #[serde(rename = "reading")]
    pub(crate) conversion_id: Option<String>,
    #[serde(rename = "readings")]
    pub(crate) conversion_changes: u64,
    pub(crate) verify_time: Option<String>,
    pub(crate) verified_with: Option<String>,
    /// The last replicated change, which reveals a rewound cluster.
    pub(crate) witness: String,
    /// The mirror's last known generation.
    pub(crate) generation: u64,
    /// Whether the list of protected rows is complete.
    pub(crate) is_listed: bool,
    /// The source has all of Holdfast's changes before this time. `None` during a snapshot.
    pub(crate) complete_time: Option<String>,
    /// The position in the change feed. `None`: it is lost. Empty: a snapshot must be read first.
    #[serde(skip)]
    pub(crate) cursor: Option<Vec<u8>>,
    #[serde(skip)]
    pub(crate) is_overdue: bool,
}

impl State {
    /// Reads the state. Fails if the setup is outdated, so each command calls this before it
    /// changes anything.
    pub(crate) async fn read(db: &Client) -> RetryableResult<Self> {
        let sql = "SELECT to_json(s)::text, feed_cursor, (deadline <= now()) IS TRUE,
                          to_regclass('holdfast_move.protected') IS NULL
                   FROM holdfast_move.state s";
        let row = db.query_one(sql, &[]).await.map_err(|error| match error.code() {
            Some(&SqlState::UNDEFINED_TABLE) => refusal(
                "this database has no move",
                "to begin one, run the SQL that `holdfast move setup` prints",
            ),
            _ => error.into(),
        })?;
        if row.get(3) {
            return Err(refusal(
                "the setup in this database is that of an earlier release, so nothing was changed",
                "as the owner of the tables, run the SQL that `holdfast move setup` prints again; it keeps the \
                 state of the move. Then repeat this command",
            ));
        }
        let state = serde_json::from_str(row.get(0));
        let state = state.map_err(|why| Error::invalid(format!("holdfast_move.state: {why}")))?;
        Ok(State {
            cursor: row.get(1),
            is_overdue: row.get(2),
            ..state
        })
    }

    /// The value of `Mirror.source` that marks a realm as the mirror of this move.
    pub(crate) fn mirror_source_name(&self) -> String {
        format!("postgres-{}", self.move_id)
    }

    /// Enters a phase, and in the same transaction sets the fence and stores this state's note and
    /// cursor. The phase times out after `seconds_max`. Fails with a transient error if another
    /// command has changed the phase since this state was read.
    pub(crate) async fn enter_phase(
        &self,
        db: &Client,
        phase: Phase,
        seconds_max: Option<f64>,
    ) -> RetryableResult<()> {
        match self.try_enter_phase(db, phase, seconds_max).await? {
            true => Ok(()),
            false => Err(fence_lock_timeout_error("")),
        }
    }

    /// Like [`enter_phase`](Self::enter_phase), but returns `false` if a transaction blocks the
    /// fence's locks.
    pub(crate) async fn try_enter_phase(
        &self,
        db: &Client,
        phase: Phase,
        seconds_max: Option<f64>,
    ) -> RetryableResult<bool> {
        // `coalesce` keeps a stored cursor, because `run` may have advanced it since this state was
        // read.
        let sql = "UPDATE holdfast_move.state
                   SET phase = $2, epoch = epoch + 1, deadline = now() + make_interval(secs => $3), note = $4,
                       feed_cursor = CASE WHEN $2 = 'mirroring' THEN NULL ELSE coalesce(feed_cursor, $5) END
                   WHERE epoch = $1 RETURNING holdfast_move.set_fence($6)";
        let (name, is_up) = (phase.name(), phase.has_fence());
        let entered = db
            .execute(
                sql,
                &[&self.epoch, &name, &seconds_max, &self.note, &self.cursor, &is_up],
            )
            .await;
        match entered {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => Ok(false),
            Ok(0) => Err(AttemptError::Passing(
                "another command has changed the phase".to_owned(),
            )),
            entered => Ok(entered.map(|_| true)?),
        }
    }

    /// Aborts a cutover or a rollback. The side that took the writes before takes them again.
    pub(crate) async fn abort(mut self, db: &Client, why: String) -> RetryableResult<()> {
        self.note = Some(why);
        let phase = match self.phase {
            Phase::Fenced => Phase::Mirroring,
            _ => Phase::Opening,
        };
        self.enter_phase(db, phase, None).await
    }

    /// The message for a phase that has timed out.
    pub(crate) fn timeout_reason(&self) -> String {
        let cause = self.note.as_deref().unwrap_or("try again when the lag is small");
        format!("the pause reached pause_seconds_max: {cause}")
    }
}

/// Stores the last error, which `status` shows.
pub(crate) async fn store_last_error(db: &Client, text: &str) -> RetryableResult<()> {
    let sql = "UPDATE holdfast_move.state SET note = $1 WHERE note IS DISTINCT FROM $1";
    db.execute(
        sql,
        &[&EncodingSupport::default().replace_unsupported(db, text).await?],
    )
    .await?;
    Ok(())
}
