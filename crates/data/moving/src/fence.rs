//! Keeps the fence, the trigger that rejects writes to the source, enabled or disabled as the
//! migration's phase requires.
//!
//! The application can change the fence by accident. A bulk load may enable all triggers, and a
//! schema migration may replace a table.

use tokio_postgres::Client;

use crate::state::{self, State};
use crate::{Move, RetryableResult, catalog};

impl Move {
    /// An error message if the fence is enabled or disabled contrary to the migration's phase.
    pub(crate) async fn describe_fence_mismatch(
        &self,
        db: &Client,
        state: &State,
    ) -> RetryableResult<Option<String>> {
        let is_up = state.phase.has_fence();
        let tables = catalog::tables_with_wrong_fence_state(db, &self.settings, is_up)
            .await?
            .join(", ");
        // Ignore a mismatch if another command has changed the phase since `state` was read.
        if tables.is_empty() || State::read(db).await?.epoch != state.epoch {
            return Ok(None);
        }
        Ok(Some(match is_up {
            true => format!(
                "both sides take writes, because the fence of {tables} is gone; run the SQL of `holdfast move \
                 setup` again, and verify"
            ),
            false => format!(
                "neither side takes writes, because the fence of {tables} was enabled; `holdfast move run` lifts it"
            ),
        }))
    }

    /// Makes the fence match the phase again. Warns once for each fault.
    pub(crate) async fn repair_fence(&self, db: &Client, state: &State) -> RetryableResult<()> {
        let Some(fault) = self.describe_fence_mismatch(db, state).await? else {
            self.warned.lock().take();
            return Ok(());
        };
        if self.warned.lock().replace(fault.clone()).as_ref() != Some(&fault) {
            (self.notify)(&format!("warning: {fault}"));
            state::store_last_error(db, &fault).await?;
        }
        // The row lock prevents a concurrent change of the phase.
        let sql = "SELECT holdfast_move.set_fence($2)
                   FROM (SELECT FROM holdfast_move.state WHERE epoch = $1 FOR UPDATE) s";
        db.execute(sql, &[&state.epoch, &state.phase.has_fence()]).await?;
        Ok(())
    }
}
