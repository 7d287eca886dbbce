//! Users that a table has but the view hides, as with `WHERE deleted_at IS NULL`.
//!
//! The command's PostgreSQL user may lack the privilege to read the tables. So the setup has
//! `SECURITY DEFINER` functions for that.

use std::collections::BTreeSet;

use holdfast_external::AttemptError;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::view::{User, Users};
use crate::{RetryableResult, message_with_hint, refusal};

/// How many pages of a table are read at once.
const HEAP_PAGES_PER_READ: i32 = 64;

fn add_privilege_hint(name: &str, error: tokio_postgres::Error) -> AttemptError {
    match error.code() {
        Some(&SqlState::INSUFFICIENT_PRIVILEGE) => refusal(
            message_with_hint(&error.into()),
            format!("give the function holdfast_move.{name} an owner that may read all rows of the tables"),
        ),
        _ => error.into(),
    }
}

/// The IDs of the `users` that are absent from the view, but still have a row in a table.
pub(crate) async fn ids_hidden_by_view(db: &Client, users: &Users) -> RetryableResult<BTreeSet<String>> {
    let ids: Vec<&String> = users.keys().filter(|id| !users[*id].has_row()).collect();
    if ids.is_empty() {
        return Ok(BTreeSet::new());
    }
    let sql = "SELECT id FROM holdfast_move.with_rows($1) id WHERE id = ANY ($1)";
    let rows = db.query(sql, &[&ids]).await;
    let rows = rows.map_err(|error| add_privilege_hint("with_rows", error))?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Marks the users whose rows the view hides as soft-deleted.
pub(crate) async fn mark_hidden_users_soft_deleted(db: &Client, users: &mut Users) -> RetryableResult<()> {
    for id in ids_hidden_by_view(db, users).await? {
        users.insert(id, User::Absent { has_row: true });
    }
    Ok(())
}

/// A range of a table's heap pages. Reading by `ctid` needs no index and no sort order.
pub(crate) struct PageRange {
    table: u32,
    first_page: i64,
}

impl PageRange {
    /// The page ranges of all tables with triggers. The scan may miss a row that an update moves to
    /// another page, but the trigger queues that user.
    pub(crate) async fn list_for_all_tables(db: &Client) -> RetryableResult<Vec<Self>> {
        let sql = "SELECT tgrelid,
                          generate_series(0, pg_relation_size(tgrelid) / current_setting('block_size')::int - 1, $1::int)
                   FROM pg_trigger WHERE tgname = 'holdfast_queue'";
        let rows = db.query(sql, &[&HEAP_PAGES_PER_READ]).await?;
        let parts = rows.iter().map(|row| PageRange {
            table: row.get(0),
            first_page: row.get(1),
        });
        Ok(parts.collect())
    }

    /// The user IDs in the rows of this page range.
    pub(crate) async fn read_user_ids(&self, db: &Client) -> RetryableResult<BTreeSet<String>> {
        let sql = "SELECT holdfast_move.ids_in($1::oid, $2, $3)";
        let rows = db
            .query(sql, &[&self.table, &self.first_page, &HEAP_PAGES_PER_READ])
            .await;
        let rows = rows.map_err(|error| add_privilege_hint("ids_in", error))?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}
