//! The table of accounts, and the table with its cursor.

use holdfast_external::{AttemptError, Error};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Transaction};

use super::logins::LoginTable;
use super::rows::RowChanges;

/// The table that holds the cursors of all tables of accounts in the same schema.
const CURSOR_TABLE: &str = "holdfast_cursors";

/// The advisory lock under which shared tables are created. It spells `holdfast` in ASCII.
const CREATION_LOCK: i64 = 0x686f_6c64_6661_7374;

/// The maximum length of an SQL identifier. PostgreSQL truncates longer names.
const NAME_BYTES_MAX: usize = 63;

/// Each column's name, its SQL type, and the SQL expression that computes its value from `a`, the
/// account's JSON.
const COLUMNS: [(&str, &str, &str); 9] = [
    ("account_id", "text", "a->>'account_id'"),
    ("revision", "bigint", "(a->>'revision')::bigint"),
    ("state", "text", "a->>'state'"),
    ("display_name", "text", "coalesce(a->>'display_name', '')"),
    ("create_time", TIMESTAMP_TYPE, "(a->>'create_time')::timestamptz"),
    ("update_time", TIMESTAMP_TYPE, "(a->>'update_time')::timestamptz"),
    ("identifiers", "jsonb", "coalesce(a->'identifiers', '[]')"),
    ("attributes", "jsonb", "coalesce(a->'attributes', '{}')"),
    ("account", "jsonb", "a"),
];
const TIMESTAMP_TYPE: &str = "timestamp with time zone";

/// A table of accounts.
pub(super) struct Table {
    /// The quoted table name, with its schema if the URL names one.
    pub(super) name: String,
    /// The key of this table's row in the table of cursors: its name without quotes and schema.
    key: String,
    /// The table of cursors, quoted.
    cursors: String,
    pub(super) logins: LoginTable,
}

/// The result of an attempt to replace the cursor.
pub(super) enum CursorUpdate {
    /// This transaction has replaced the cursor, and still has to write the changes.
    Replaced,
    /// An earlier transaction has replaced the cursor, and has written the changes.
    AlreadyReplaced,
    /// The stored cursor is neither the old nor the new one. `None`: it was deleted.
    Mismatch(Option<Vec<u8>>),
}

impl Table {
    /// Parses a table name, which is `TABLE` or `SCHEMA.TABLE`.
    pub(super) fn parse(name: &str) -> Result<Self, Error> {
        let (schema, key) = match name.split_once('.') {
            Some((schema, key)) => (Some(schema), key),
            None => (None, name),
        };
        let is_wrong =
            |part: &str| part.is_empty() || part.len() > NAME_BYTES_MAX || part.contains(['.', '\0']);
        if is_wrong(key) || schema.is_some_and(is_wrong) {
            return Err(Error::invalid(format!(
                "the table in --to must be TABLE or SCHEMA.TABLE, each with 1 to {NAME_BYTES_MAX} bytes"
            )));
        }
        let schema = schema.map_or(String::new(), |schema| quote_identifier(schema) + ".");
        Ok(Table {
            name: format!("{schema}{}", quote_identifier(key)),
            key: key.to_owned(),
            cursors: format!("{schema}{}", quote_identifier(CURSOR_TABLE)),
            logins: LoginTable::new(&schema, key),
        })
    }

    /// Creates what is missing. Returns the stored cursor, and whether the table has rows. The
    /// cursor is empty if the table is new, or has no rows and was not [marked](Self::mark_empty).
    /// So users who want a new copy may empty the table instead of dropping it.
    ///
    /// # Errors
    /// If the table exists and is not a copy of accounts.
    pub(super) async fn prepare(&self, client: &mut Client) -> Result<(Vec<u8>, bool), AttemptError> {
        let transaction = client.transaction().await?;
        let Table { name, cursors, .. } = self;
        let create = format!(
            "CREATE TABLE IF NOT EXISTS {cursors} (table_name text PRIMARY KEY, cursor bytea NOT NULL)"
        );
        create_shared_table(&transaction, cursors, &create).await?;
        let found = read_columns(&transaction, name).await?;
        let mut has_rows = false;
        let stored = if found.is_empty() {
            transaction.batch_execute(&self.create_table_sql()).await?;
            None
        } else {
            let stored = self.read_cursor(&transaction, &self.key).await?;
            self.check_columns(&found, stored.is_none())?;
            has_rows = self.has_rows(&transaction).await?;
            let mark = self.read_cursor(&transaction, &self.empty_mark_key()).await?;
            stored.filter(|cursor| has_rows || mark.as_ref() == Some(cursor))
        };
        let cursor = match stored {
            Some(cursor) => cursor,
            None => {
                self.reset_cursor(&transaction).await?;
                Vec::new()
            }
        };
        transaction.commit().await?;
        Ok((cursor, has_rows))
    }

    /// Records that the table rightly has no rows at this cursor, so that the next run resumes
    /// there. A new snapshot would skip login events, and the purges that must delete them.
    pub(super) async fn mark_empty(
        &self,
        transaction: &Transaction<'_>,
        cursor: &[u8],
    ) -> Result<(), AttemptError> {
        if self.logins.exists(transaction).await? {
            self.store_cursor(transaction, &self.empty_mark_key(), cursor)
                .await?;
        }
        Ok(())
    }

    /// The key of that mark in the table of cursors. No table's own key has a dot.
    fn empty_mark_key(&self) -> String {
        format!("{}.empty", self.key)
    }

    /// Stores an empty cursor for an empty table.
    async fn reset_cursor(&self, transaction: &Transaction<'_>) -> Result<(), AttemptError> {
        if self.has_rows(transaction).await? {
            return Err(self.not_accounts_table_error("has rows that `holdfast watch` did not write"));
        }
        self.store_cursor(transaction, &self.key, &[]).await
    }

    async fn store_cursor(
        &self,
        transaction: &Transaction<'_>,
        key: &str,
        cursor: &[u8],
    ) -> Result<(), AttemptError> {
        // Upsert, because a dropped table of the same name may have left its cursor behind.
        let store = format!(
            "INSERT INTO {} (table_name, cursor) VALUES ($1, $2) \
             ON CONFLICT (table_name) DO UPDATE SET cursor = excluded.cursor",
            self.cursors
        );
        transaction
            .execute_typed(&store, &[(&key, Type::TEXT), (&cursor, Type::BYTEA)])
            .await?;
        Ok(())
    }

    /// Whether the table has any row.
    pub(super) async fn has_rows(&self, transaction: &Transaction<'_>) -> Result<bool, AttemptError> {
        let exists = format!("SELECT EXISTS (SELECT 1 FROM {})", self.name);
        Ok(transaction.query_typed_one(&exists, &[]).await?.get(0))
    }

    /// Replaces the cursor `from` by `to`. Other transactions that try the same wait for this one.
    pub(super) async fn compare_and_set_cursor(
        &self,
        transaction: &Transaction<'_>,
        from: &[u8],
        to: &[u8],
    ) -> Result<CursorUpdate, AttemptError> {
        let update = format!(
            "UPDATE {} SET cursor = $3 WHERE table_name = $1 AND cursor = $2",
            self.cursors
        );
        let moved = transaction
            .execute_typed(
                &update,
                &[(&self.key, Type::TEXT), (&from, Type::BYTEA), (&to, Type::BYTEA)],
            )
            .await?;
        if moved > 0 {
            return Ok(CursorUpdate::Replaced);
        }
        let stored = self.read_cursor(transaction, &self.key).await?;
        Ok(if stored.as_deref() == Some(to) {
            CursorUpdate::AlreadyReplaced
        } else {
            CursorUpdate::Mismatch(stored)
        })
    }

    /// Writes and removes rows.
    pub(super) async fn write(
        &self,
        transaction: &Transaction<'_>,
        rows: &RowChanges,
    ) -> Result<(), AttemptError> {
        if let Some(kept) = &rows.kept {
            transaction
                .execute_typed(&self.upsert_sql(), &[(kept, Type::TEXT)])
                .await?;
        }
        if !rows.removed.is_empty() {
            let delete = format!("DELETE FROM {} WHERE account_id = ANY($1)", self.name);
            transaction
                .execute_typed(&delete, &[(&rows.removed, Type::TEXT_ARRAY)])
                .await?;
        }
        self.logins.write(transaction, rows).await
    }

    /// The stored cursor. `None`: there is none for this key. If an earlier process was killed
    /// during its commit, this waits until that transaction has ended.
    async fn read_cursor(
        &self,
        transaction: &Transaction<'_>,
        key: &str,
    ) -> Result<Option<Vec<u8>>, AttemptError> {
        let select = format!(
            "SELECT cursor FROM {} WHERE table_name = $1 FOR UPDATE",
            self.cursors
        );
        let row = transaction
            .query_typed_opt(&select, &[(&key, Type::TEXT)])
            .await?;
        Ok(row.map(|row| row.get(0)))
    }

    /// Fails if the table lacks a required column. On first use, it also fails if the table has
    /// extra columns. Later, the table's owner may add some.
    fn check_columns(&self, found: &[(String, String)], is_first_use: bool) -> Result<(), AttemptError> {
        for (name, kind, _) in COLUMNS {
            if !found
                .iter()
                .any(|column| (column.0.as_str(), column.1.as_str()) == (name, kind))
            {
                return Err(self.not_accounts_table_error(&format!("has no column {name} of type {kind}")));
            }
        }
        let other = found
            .iter()
            .find(|(name, _)| COLUMNS.iter().all(|column| column.0 != name));
        match other {
            Some((name, _)) if is_first_use => {
                Err(self
                    .not_accounts_table_error(&format!("has a column {name}, which accounts do not have")))
            }
            _ => Ok(()),
        }
    }

    fn not_accounts_table_error(&self, why: &str) -> AttemptError {
        let why = format!("the table {} is not a copy of accounts: it {why}", self.name);
        let hint = "name another table in the URL with ?table=NAME; it is created if it does not exist";
        AttemptError::Lasting(Error::invalid(why).hint(hint))
    }

    fn create_table_sql(&self) -> String {
        let columns = COLUMNS.map(|(name, kind, _)| format!("{name} {kind} NOT NULL"));
        format!(
            "CREATE TABLE {} ({}, PRIMARY KEY (account_id))",
            self.name,
            columns.join(", ")
        )
    }

    /// Inserts or replaces the accounts in a JSON array.
    fn upsert_sql(&self) -> String {
        let names = COLUMNS.map(|(name, _, _)| name).join(", ");
        let values = COLUMNS.map(|(_, _, value)| value).join(", ");
        let new = COLUMNS.map(|(name, _, _)| format!("excluded.{name}")).join(", ");
        format!(
            "INSERT INTO {} ({names}) SELECT {values} FROM jsonb_array_elements($1::jsonb) AS new(a) \
             ON CONFLICT (account_id) DO UPDATE SET ({names}) = ({new})",
            self.name
        )
    }
}

/// Runs `create` if a table is missing that several commands share. They may start at once, and
/// `IF NOT EXISTS` alone does not see a table that is not committed yet.
pub(super) async fn create_shared_table(
    transaction: &Transaction<'_>,
    table: &str,
    create: &str,
) -> Result<(), AttemptError> {
    if read_columns(transaction, table).await?.is_empty() {
        let locked = format!("SELECT pg_advisory_xact_lock({CREATION_LOCK}); {create}");
        transaction.batch_execute(&locked).await?;
    }
    Ok(())
}

/// Name and type of each column of a table. Empty if it does not exist.
pub(super) async fn read_columns(
    transaction: &Transaction<'_>,
    table: &str,
) -> Result<Vec<(String, String)>, AttemptError> {
    let select = "SELECT attname::text, format_type(atttypid, NULL) FROM pg_attribute \
                  WHERE attrelid = to_regclass($1) AND attnum > 0 AND NOT attisdropped";
    let rows = transaction.query_typed(select, &[(&table, Type::TEXT)]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Quotes an SQL identifier.
fn quote_identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted() {
        let table = Table::parse("Crm.acc\"ounts; --").unwrap();
        assert_eq!(table.name, r#""Crm"."acc""ounts; --""#);
        assert_eq!(table.cursors, r#""Crm"."holdfast_cursors""#);
        assert_eq!(Table::parse("accounts").unwrap().name, r#""accounts""#);
        for wrong in ["", ".", "crm.", ".accounts", "a.b.c", "x".repeat(64).as_str()] {
            assert!(Table::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_a_copy_of_accounts_is_accepted() {
        let table = Table::parse("accounts").unwrap();
        let column = |name: &str, kind: &str| (name.to_owned(), kind.to_owned());
        let mut found = Vec::from(COLUMNS.map(|(name, kind, _)| column(name, kind)));
        assert!(table.check_columns(&found, true).is_ok());
        found.push(column("email", "text"));
        assert!(table.check_columns(&found, false).is_ok());
        assert!(table.check_columns(&found, true).is_err());
        found[1] = column("revision", "integer");
        let refused = table.check_columns(&found, false).unwrap_err();
        assert!(
            format!("{refused:?}").contains("revision of type bigint"),
            "{refused:?}"
        );
    }
}
