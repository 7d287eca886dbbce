//! The row in the source that says how far the move is.

use holdfast_sinks::{Error, Trouble};
use serde::{Deserialize, Serialize};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::encoding::Encoding;
use crate::{Attempt, refusal};

/// The fence cannot change. `by` follows the sentence.
pub(crate) fn held_up(by: &str) -> Trouble {
    Trouble::Passing(format!("a long transaction on the tables holds up the fence{by}"))
}

/// Which side takes the writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The source does.
    Mirroring,
    /// Neither does. The queue is being emptied.
    Fenced,
    /// The realm has all changes, and is being opened.
    Opening,
    /// The realm does.
    Switched,
    /// The realm is being closed, and its last changes are put back.
    Closing,
    /// The source does, after `back --force`. `run` has not reached the realm since.
    Forced,
}

impl Phase {
    /// The name in the source and in reports.
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) fn has_fence(self) -> bool {
        !matches!(self, Phase::Mirroring | Phase::Forced)
    }
}

/// `setup.sql` describes the columns.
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
    pub(crate) reading: Option<String>,
    pub(crate) readings: u64,
    pub(crate) verify_time: Option<String>,
    pub(crate) verified_with: Option<String>,
    /// `None`: the table lacks the column.
    pub(crate) witness: Option<String>,
    /// `None`: the table lacks the column.
    pub(crate) generation: Option<u64>,
    /// `None`: the table lacks the column.
    pub(crate) is_listed: Option<bool>,
    /// `None` during a snapshot.
    pub(crate) complete_time: Option<String>,
    /// `None`: it is not known what the source lacks. Empty: a snapshot is to begin.
    #[serde(skip)]
    pub(crate) cursor: Option<Vec<u8>>,
    #[serde(skip)]
    pub(crate) is_overdue: bool,
}

impl State {
    pub(crate) async fn read(db: &Client) -> Attempt<Self> {
        let sql =
            "SELECT to_json(s)::text, feed_cursor, (deadline <= now()) IS TRUE FROM holdfast_move.state s";
        let row = db.query_one(sql, &[]).await.map_err(|error| match error.code() {
            Some(&SqlState::UNDEFINED_TABLE) => refusal(
                "this database has no move",
                "to begin one, run the SQL that `holdfast move setup` prints",
            ),
            _ => error.into(),
        })?;
        let state = serde_json::from_str(row.get(0));
        let state = state.map_err(|why| Error::invalid(format!("holdfast_move.state: {why}")))?;
        Ok(State {
            cursor: row.get(1),
            is_overdue: row.get(2),
            ..state
        })
    }

    /// `Mirror.source` of this move.
    pub(crate) fn source_name(&self) -> String {
        format!("postgres-{}", self.move_id)
    }

    /// Begins a phase, together with its fence and with this state's note and cursor. It is given
    /// up after `seconds_max`. Fails for now if another phase has begun since the state was read.
    pub(crate) async fn enter(&self, db: &Client, phase: Phase, seconds_max: Option<f64>) -> Attempt<()> {
        match self.try_enter(db, phase, seconds_max).await? {
            true => Ok(()),
            false => Err(held_up("")),
        }
    }

    /// The same, but returns `false` if a transaction holds up the fence.
    pub(crate) async fn try_enter(
        &self,
        db: &Client,
        phase: Phase,
        seconds_max: Option<f64>,
    ) -> Attempt<bool> {
        // Only `run` moves the cursor, and may have done so since another command read it.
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
            Ok(0) => Err(Trouble::Passing(
                "another command has changed the phase".to_owned(),
            )),
            entered => Ok(entered.map(|_| true)?),
        }
    }

    /// Ends a switch or a return, so that the side that took the writes takes them again.
    pub(crate) async fn give_up(mut self, db: &Client, why: String) -> Attempt<()> {
        self.note = Some(why);
        let phase = match self.phase {
            Phase::Fenced => Phase::Mirroring,
            _ => Phase::Opening,
        };
        self.enter(db, phase, None).await
    }

    /// Why a phase is given up at its deadline.
    pub(crate) fn lateness(&self) -> String {
        let cause = self.note.as_deref().unwrap_or("try again when the lag is small");
        format!("the pause reached pause_seconds_max: {cause}")
    }
}

/// Stores what `status` shows as the last trouble.
pub(crate) async fn note(db: &Client, text: &str) -> Attempt<()> {
    let sql = "UPDATE holdfast_move.state SET note = $1 WHERE note IS DISTINCT FROM $1";
    db.execute(sql, &[&Encoding::default().fit(db, text).await?])
        .await?;
    Ok(())
}
