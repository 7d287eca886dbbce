//! Keeps the fence as the phase says.
//!
//! The application's own work can change it. A bulk load may enable all triggers, and a migration
//! may replace a table.

use tokio_postgres::Client;

use crate::state::{self, State};
use crate::{Attempt, Move, catalog};

impl Move {
    /// What is wrong, if the fence is not as the phase says.
    pub(crate) async fn fence_fault(&self, db: &Client, state: &State) -> Attempt<Option<String>> {
        let is_up = state.phase.has_fence();
        let tables = catalog::fenced_otherwise(db, &self.settings, is_up)
            .await?
            .join(", ");
        // The fence changes with the phase.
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

    /// Raises or lifts the fence, if something else has changed it. Warns if that is not enough.
    pub(crate) async fn mend_fence(&self, db: &Client, state: &State) -> Attempt<()> {
        let Some(fault) = self.fence_fault(db, state).await? else {
            self.warned.lock().take();
            return Ok(());
        };
        if self.warned.lock().replace(fault.clone()).as_ref() != Some(&fault) {
            (self.notify)(&format!("warning: {fault}"));
            state::note(db, &fault).await?;
        }
        // The lock keeps the phase as it is.
        let sql = "SELECT holdfast_move.set_fence($2)
                   FROM (SELECT FROM holdfast_move.state WHERE epoch = $1 FOR UPDATE) s";
        db.execute(sql, &[&state.epoch, &state.phase.has_fence()]).await?;
        Ok(())
    }
}
