//! Finds source rows that remain although their accounts have been purged.
//!
//! A closed realm still allows purges, and no trigger reports them. So `verify`, `switch`, `back`
//! and `finish` search for such rows. They list the accounts, because the change log may have been
//! trimmed.

use holdfast_client::v1::AccountState::{Deleted, Merged};

use crate::problems::{KIND_PURGED, NEVER_RETRY_TIME_SQL};
use crate::session::Session;
use crate::{RetryableResult, hidden, queue};

impl Session<'_> {
    /// Stores the problem [`KIND_PURGED`] for each row whose account is purged, and removes that
    /// problem from all other users.
    pub(crate) async fn report_rows_of_purged_accounts(&self) -> RetryableResult<()> {
        let Session {
            db, view, migration, ..
        } = self;
        let (mut found, mut next) = (Vec::new(), Some(String::new()));
        while let Some(token) = next {
            let (states, later) = self.account_ids(&[Deleted, Merged], token).await?;
            let users = view.read_users(db, &states.keys().cloned().collect()).await?;
            let hidden = hidden::ids_hidden_by_view(db, &users).await?;
            for (id, state) in states {
                let is_soft_deleted = users[&id].is_soft_deleted() || hidden.contains(&id);
                let name = format!("{}/accounts/{id}", migration.realm);
                let remains = match state {
                    // Follow the merge chain only for a soft-deleted row. For any other row, the
                    // ordinary comparison already reports that its account is merged.
                    Merged => is_soft_deleted && Box::pin(self.merge_chain(name)).await?.ends_purged,
                    // A row that the view hides does not count: it may be anonymized, and kept only
                    // for foreign keys.
                    _ => users[&id].has_row(),
                };
                found.extend(remains.then_some(id));
            }
            next = later;
        }
        let sql = format!(
            "INSERT INTO holdfast_move.problems AS p (user_id, kind, detail, try_time)
             VALUES ($1, $2, 'the account was purged, but its row remains', {NEVER_RETRY_TIME_SQL})
             ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, detail = excluded.detail,
                 try_time = {NEVER_RETRY_TIME_SQL}, accepted = p.accepted AND p.kind = excluded.kind"
        );
        for id in &found {
            db.execute(&sql, &[id, &KIND_PURGED]).await?;
        }
        // Clear the `purged` problem of all other users, and compare them again. In a restored
        // cluster, their accounts may exist again, and differ from their rows.
        let sql = "WITH ended AS (DELETE FROM holdfast_move.problems
                                  WHERE kind = $1 AND user_id <> ALL ($2) RETURNING user_id)
                   INSERT INTO holdfast_move.queue (user_id, compare_only) SELECT user_id, true FROM ended";
        db.execute(sql, &[&KIND_PURGED, &found]).await?;
        // Queue the users for another comparison, because a row may have been deleted since it was
        // read.
        queue::add(db, &found, true).await
    }
}
