//! Rows whose accounts are purged.
//!
//! A closed realm still allows purges, and no trigger reports them. So `verify` and each step look
//! for such rows. They list the accounts, because the change log may no longer have the purges.

use holdfast_client::v1::AccountState::{Deleted, Merged};

use crate::problems::{HELD, PURGED};
use crate::session::Session;
use crate::{Attempt, hidden, queue};

impl Session<'_> {
    /// Gives exactly these rows the problem [`PURGED`].
    pub(crate) async fn find_purged(&self) -> Attempt<()> {
        let Session { db, view, of, .. } = self;
        let (mut found, mut next) = (Vec::new(), Some(String::new()));
        while let Some(token) = next {
            let (states, later) = self.account_ids(&[Deleted, Merged], token).await?;
            let users = view.users(db, &states.keys().cloned().collect()).await?;
            let hidden = hidden::among(db, &users).await?;
            for (id, state) in states {
                let is_marked = users[&id].is_marked() || hidden.contains(&id);
                let name = format!("{}/accounts/{id}", of.realm);
                let remains = match state {
                    // A comparison finds its row, unless that is marked as deleted.
                    Merged => is_marked && Box::pin(self.line_from(name)).await?.ends_purged,
                    // A hidden row may be an emptied one, which stays for foreign keys.
                    _ => users[&id].has_row(),
                };
                found.extend(remains.then_some(id));
            }
            next = later;
        }
        let sql = format!(
            "INSERT INTO holdfast_move.problems AS p (user_id, kind, detail, try_time)
             VALUES ($1, $2, 'the account was purged, but its row remains', {HELD})
             ON CONFLICT (user_id) DO UPDATE SET kind = excluded.kind, detail = excluded.detail,
                 try_time = {HELD}, accepted = p.accepted AND p.kind = excluded.kind"
        );
        for id in &found {
            db.execute(&sql, &[id, &PURGED]).await?;
        }
        // In a restored cluster, the account may exist again, and differ.
        let sql = "WITH ended AS (DELETE FROM holdfast_move.problems
                                  WHERE kind = $1 AND user_id <> ALL ($2) RETURNING user_id)
                   INSERT INTO holdfast_move.queue (user_id, compare_only) SELECT user_id, true FROM ended";
        db.execute(sql, &[&PURGED, &found]).await?;
        // A row may have been deleted since it was read.
        queue::add(db, &found, true).await
    }
}
