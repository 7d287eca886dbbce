//! Users that a table has but the view hides, as with `WHERE deleted_at IS NULL`.
//!
//! The user of `holdfast move` may have no right to read the tables, so functions of the setup do.

use std::collections::BTreeSet;

use holdfast_sinks::Trouble;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::released::Setup;
use crate::view::{User, Users};
use crate::{Attempt, refusal, told};

/// How many pages of a table are read at once.
const PAGES: i32 = 64;

fn of_function(name: &str, error: tokio_postgres::Error) -> Trouble {
    match error.code() {
        Some(&SqlState::INSUFFICIENT_PRIVILEGE) => refusal(
            told(&error.into()),
            format!("give the function holdfast_move.{name} an owner that may read all rows of the tables"),
        ),
        _ => error.into(),
    }
}

/// Those of the users that are hidden.
pub(crate) async fn among(db: &Client, users: &Users) -> Attempt<BTreeSet<String>> {
    let ids: Vec<&String> = users.keys().filter(|id| !users[*id].has_row()).collect();
    if ids.is_empty() || Setup::of(db).await? == Setup::Release4 {
        return Ok(BTreeSet::new());
    }
    let sql = "SELECT id FROM holdfast_move.with_rows($1) id WHERE id = ANY ($1)";
    let rows = db.query(sql, &[&ids]).await;
    let rows = rows.map_err(|error| of_function("with_rows", error))?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Makes the hidden users look like those that are marked as deleted.
pub(crate) async fn mark(db: &Client, users: &mut Users) -> Attempt<()> {
    for id in among(db, users).await? {
        users.insert(id, User::Absent { has_row: true });
    }
    Ok(())
}

/// Some pages of a table. Reading by pages needs no index, and no order that fits the view's.
pub(crate) struct Part {
    table: u32,
    first_page: i64,
}

impl Part {
    /// The parts of all tables with triggers. A row that moves to a later page is queued.
    pub(crate) async fn all(db: &Client) -> Attempt<Vec<Self>> {
        let sql = "SELECT tgrelid,
                          generate_series(0, pg_relation_size(tgrelid) / current_setting('block_size')::int - 1, $1::int)
                   FROM pg_trigger WHERE tgname = 'holdfast_queue'";
        let rows = db.query(sql, &[&PAGES]).await?;
        let parts = rows.iter().map(|row| Part {
            table: row.get(0),
            first_page: row.get(1),
        });
        Ok(parts.collect())
    }

    /// The IDs in its rows.
    pub(crate) async fn ids(&self, db: &Client) -> Attempt<BTreeSet<String>> {
        let sql = "SELECT holdfast_move.ids_in($1::oid, $2, $3)";
        let rows = db.query(sql, &[&self.table, &self.first_page, &PAGES]).await;
        let rows = rows.map_err(|error| of_function("ids_in", error))?;
        Ok(rows.iter().map(|row| row.get(0)).collect())
    }
}
