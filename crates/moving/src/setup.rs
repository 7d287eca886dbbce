//! The SQL that prepares the source. PostgreSQL itself quotes all names in it.

use holdfast_sinks::Error;

use crate::{Move, catalog, once};

impl Move {
    /// The SQL for queue, triggers and fence. Changes nothing.
    pub async fn setup(&self) -> Result<String, Error> {
        once(Box::pin(async {
            let db = self.connect().await?;
            let mut tables = String::new();
            for table in catalog::listed(&db, &self.settings).await? {
                let call = "SELECT format(E'CALL holdfast_move.watch(%L, %L, %L);\\n', $1::text, $2::text, session_user)";
                tables.push_str(db.query_one(call, &[&table.name, &table.column]).await?.get(0));
            }
            let mover: String = db.query_one("SELECT quote_ident(session_user)", &[]).await?.get(0);
            Ok(format!(include_str!("setup.sql"), tables = tables, mover = mover))
        }))
        .await
    }
}
