//! The SQL that prepares the source. PostgreSQL itself quotes all names in it.

use holdfast_client::v1;
use holdfast_external::Error;
use holdfast_formats::providers::{self, Mapping};
use tokio_postgres::Client;

use crate::ids::IdColumnCheck;
use crate::view::{ViewColumns, mapping_error};
use crate::{Move, RetryableResult, catalog, message_with_hint, without_retry};

impl Move {
    /// The SQL for queue, triggers and fence. Changes nothing. Refuses triggers that would queue
    /// other IDs than the view has.
    pub async fn setup(&self) -> Result<String, Error> {
        without_retry(Box::pin(async {
            let db = self.connect().await?;
            let listed = catalog::tables_listed_in_settings(&db, &self.settings).await?;
            let names: Vec<&String> = listed.iter().map(|table| &table.name).collect();
            let lock = "SELECT format(E'CALL holdfast_move.lock_all(%L, %L, 60);\\n', $1::text[], 'SHARE ROW EXCLUSIVE')";
            let mut tables: String = db.query_one(lock, &[&names]).await?.get(0);
            for table in &listed {
                let call = "SELECT format(E'CALL holdfast_move.watch(%L, %L, %L);\\n', $1::text, $2::text, session_user)";
                tables.push_str(db.query_one(call, &[&table.name, &table.column]).await?.get(0));
            }
            match self.id_column(&db).await {
                Ok(id_at) => {
                    let id_check = IdColumnCheck::analyze_view(&db, &self.settings, id_at).await?;
                    id_check.require_consistent_id_columns()?;
                    for doubt in &id_check.warnings {
                        (self.notify)(&format!("warning: {doubt}"));
                    }
                }
                // The setup may run before the view exists. `run` repeats this check before it
                // copies any user.
                Err(trouble) => (self.notify)(&format!(
                    "warning: only `run` will compare [tables] with the view's ID: {}",
                    message_with_hint(&trouble)
                )),
            }
            let mover: String = db.query_one("SELECT quote_ident(session_user)", &[]).await?.get(0);
            Ok(format!(include_str!("setup.sql"), tables = tables, mover = mover))
        }))
        .await
    }

    /// The position of the view's ID. Without a mapping, it is what `check` would guess.
    async fn id_column(&self, db: &Client) -> RetryableResult<usize> {
        let columns = ViewColumns::read(db, &self.settings).await?;
        let mapping = match self.settings.mapping.exists() {
            true => Mapping::load(&self.settings.mapping).map_err(mapping_error)?,
            false => Mapping::default(),
        };
        // The realm's rules do not choose the column, and the cluster may not exist yet.
        let view = providers::SqlViewLayout::new(&mapping, &columns.names, &v1::RealmConfig::default());
        let id_at = view.map_err(mapping_error)?.id_column();
        Ok(id_at.ok_or_else(|| Error::invalid("no column is mapped to account_id"))?)
    }
}
