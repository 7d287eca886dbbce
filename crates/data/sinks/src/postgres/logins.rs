//! The table of login events. It is written in the same transaction as the accounts and the cursor.

use holdfast_external::AttemptError;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Transaction};

use super::rows::RowChanges;
use super::table::{create_shared_table, read_columns};

/// The table that holds the login events for all tables of accounts in the same schema. Its name is
/// fixed, so that no purge deletes from a table of the user's own.
const LOGIN_TABLE: &str = "holdfast_logins";

/// The login events that belong to one table of accounts.
pub(super) struct LoginTable {
    /// The table of events, with its quoted schema if there is one.
    name: String,
    /// The name of the table of accounts, without quotes and schema.
    key: String,
}

impl LoginTable {
    /// `schema` is empty, or quoted and followed by a dot.
    pub(super) fn new(schema: &str, key: &str) -> Self {
        LoginTable {
            name: format!("{schema}{LOGIN_TABLE}"),
            key: key.to_owned(),
        }
    }

    /// Creates the table if it is missing.
    pub(super) async fn prepare(&self, client: &mut Client) -> Result<(), AttemptError> {
        let (transaction, name) = (client.transaction().await?, &self.name);
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {name} (table_name text NOT NULL, event_id text NOT NULL, \
             account_id text NOT NULL, kind text NOT NULL, event_time timestamptz NOT NULL, \
             event jsonb NOT NULL, PRIMARY KEY (table_name, event_id)); \
             CREATE INDEX IF NOT EXISTS {LOGIN_TABLE}_account_id_idx ON {name} (account_id)"
        );
        create_shared_table(&transaction, name, &create).await?;
        Ok(transaction.commit().await?)
    }

    /// Whether any run has created the table.
    pub(super) async fn exists(&self, transaction: &Transaction<'_>) -> Result<bool, AttemptError> {
        Ok(!read_columns(transaction, &self.name).await?.is_empty())
    }

    /// Adds the new events, and deletes those of erased accounts.
    pub(super) async fn write(
        &self,
        transaction: &Transaction<'_>,
        rows: &RowChanges,
    ) -> Result<(), AttemptError> {
        let LoginTable { name, key } = self;
        if let Some(events) = &rows.logins {
            let insert = format!(
                "INSERT INTO {name} (table_name, event_id, account_id, kind, event_time, event) \
                 SELECT $1, e->'login'->>'event_id', e->>'account_id', e->>'kind', (e->>'change_time')::timestamptz, e \
                 FROM jsonb_array_elements($2::jsonb) AS new(e) ON CONFLICT DO NOTHING"
            );
            transaction
                .execute_typed(&insert, &[(key, Type::TEXT), (events, Type::TEXT)])
                .await?;
        }
        // A run without login events must still erase those of earlier runs.
        if !rows.erased.is_empty() && self.exists(transaction).await? {
            let delete = format!("DELETE FROM {name} WHERE table_name = $1 AND account_id = ANY($2)");
            transaction
                .execute_typed(&delete, &[(key, Type::TEXT), (&rows.erased, Type::TEXT_ARRAY)])
                .await?;
        }
        Ok(())
    }
}
