//! What PostgreSQL's catalog says about the view, its tables and their triggers.

mod unqueued;

use std::collections::BTreeMap;

use holdfast_external::Error;
use tokio_postgres::{Client, Row};

pub(crate) use self::unqueued::{
    TIMELINE_FINGERPRINT_KEY, fingerprints, unlisted_table_errors, volatility_warnings,
};
use crate::RetryableResult;
use crate::settings::Settings;

/// Two SQL CTEs. `used` is the view `$1` and every relation that it reads. `watched` is the tables
/// `$2` and their partitions.
const RELATIONS_SQL: &str = "
    WITH RECURSIVE used (class, id) AS (
        SELECT 'pg_class'::regclass::oid, $1::text::regclass::oid
        UNION SELECT refclassid, refobjid FROM used
        JOIN pg_rewrite r ON class = 'pg_class'::regclass AND ev_class = id
        JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
    ), read AS (
        SELECT oid, relkind FROM used JOIN pg_class ON class = 'pg_class'::regclass AND oid = id
    ), watched (id) AS (
        SELECT unnest($2::text[])::regclass::oid
        UNION SELECT inhrelid FROM watched JOIN pg_inherits ON inhparent = id
    )";

/// A table whose changes are queued.
pub(crate) struct Table {
    /// The table's quoted name, with its schema.
    pub(crate) name: String,
    /// The column with the user's ID, not quoted.
    pub(crate) column: String,
    pub(crate) has_index: bool,
}

/// The tables that the settings list, except those without a column for the user's ID.
pub(crate) async fn tables_listed_in_settings(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<Vec<Table>> {
    let sql = "SELECT format('%s.%I', relnamespace::regnamespace, relname),
                      EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indkey[0] = attnum)
               FROM pg_class c JOIN pg_attribute ON attrelid = c.oid
               WHERE c.oid = to_regclass($1) AND attname = $2::text AND relkind IN ('r', 'p')";
    let mut tables = Vec::new();
    for (name, column) in settings.tables.iter().filter(|(_, column)| !column.is_empty()) {
        let row = db.query_opt(sql, &[name, column]).await?;
        let missing = || {
            Error::invalid(format!(
                "[tables]: there is no table {name} with a column {column}"
            ))
        };
        let row = row.ok_or_else(missing)?;
        tables.push(Table {
            name: row.get(0),
            column: column.clone(),
            has_index: row.get(1),
        });
    }
    Ok(tables)
}

/// Runs a query that uses the CTEs of [`RELATIONS_SQL`]. `with_untriggered` includes the listed
/// tables that have no triggers.
async fn query_relations(
    db: &Client,
    settings: &Settings,
    with_untriggered: bool,
    query: &str,
) -> RetryableResult<Vec<Row>> {
    let tables = settings
        .tables
        .iter()
        .filter(|(_, column)| with_untriggered || !column.is_empty());
    let tables: Vec<&String> = tables.map(|(name, _)| name).collect();
    Ok(db
        .query(&format!("{RELATIONS_SQL} {query}"), &[&settings.view, &tables])
        .await?)
}

fn first_column_texts(rows: &[Row]) -> Vec<String> {
    rows.iter().map(|row| row.get(0)).collect()
}

/// A message for each table whose triggers are missing or disabled.
pub(crate) async fn missing_triggers(db: &Client, settings: &Settings) -> RetryableResult<Vec<String>> {
    let query =
        "SELECT format('a trigger of %s is missing or disabled; run the SQL of `holdfast move setup` again',
                               id::regclass)
                 FROM watched WHERE 3 <> (
                     SELECT count(*) FROM pg_trigger WHERE tgrelid = id AND (tgname = 'holdfast_fence'
                         OR tgname IN ('holdfast_queue', 'holdfast_truncate') AND tgenabled = 'A'))";
    Ok(first_column_texts(
        &query_relations(db, settings, false, query).await?,
    ))
}

/// The tables whose fence (the trigger that rejects writes) is not in the expected state: enabled
/// if `is_up`, else disabled. A missing trigger counts as disabled.
pub(crate) async fn tables_with_wrong_fence_state(
    db: &Client,
    settings: &Settings,
    is_up: bool,
) -> RetryableResult<Vec<String>> {
    let query = format!(
        "SELECT id::regclass::text FROM watched LEFT JOIN pg_trigger ON tgrelid = id AND tgname = 'holdfast_fence'
         WHERE coalesce(tgenabled, 'D') <> '{}' ORDER BY 1",
        if is_up { 'A' } else { 'D' }
    );
    Ok(first_column_texts(
        &query_relations(db, settings, false, &query).await?,
    ))
}

/// A message for each table whose trigger reads a column that no longer exists.
pub(crate) async fn broken_trigger_errors(db: &Client) -> RetryableResult<Vec<String>> {
    let query = "
        SELECT format('each write to %s fails, because the column that its trigger reads was renamed or dropped',
                      tgrelid::regclass)
        FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
        WHERE tgname = 'holdfast_queue' AND tgparentid = 0 AND NOT EXISTS (
            SELECT FROM pg_attribute WHERE attrelid = tgrelid AND strpos(prosrc, format('(OLD.%I::text)', attname)) > 0)";
    Ok(first_column_texts(&db.query(query, &[]).await?))
}

/// Describes the oldest other transaction that writes to the tables or locks their rows, for an
/// error message.
pub(crate) async fn describe_oldest_writer(db: &Client, settings: &Settings) -> RetryableResult<String> {
    let query = "
        SELECT concat('process ', pid, ' of ', usename, ', open since ' || date_trunc('second', xact_start))
        FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE relation IN (TABLE watched) AND database = datid AND datname = current_database() AND granted
        AND mode NOT IN ('AccessShareLock', 'ShareUpdateExclusiveLock') AND pid <> pg_backend_pid()
        ORDER BY age(backend_xid) DESC NULLS LAST, xact_start LIMIT 1";
    let oldest = first_column_texts(&query_relations(db, settings, false, query).await?).pop();
    Ok(oldest.unwrap_or_else(|| "it has ended since".to_owned()))
}

/// A message for each table whose trigger was created for another ID column than the settings name.
pub(crate) async fn triggers_on_wrong_column(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<Vec<String>> {
    let (tables, columns): (Vec<&String>, Vec<&String>) = settings.tables.iter().unzip();
    let query = "
        SELECT format('the trigger of %s reads another column than %I', tgrelid::regclass, col)
        FROM unnest($1::text[], $2::text[]) s (tab, col)
        JOIN pg_trigger ON tgrelid = to_regclass(tab) AND tgname = 'holdfast_queue' JOIN pg_proc p ON p.oid = tgfoid
        WHERE col <> '' AND strpos(prosrc, format('(OLD.%I::text)', col)) = 0";
    Ok(first_column_texts(&db.query(query, &[&tables, &columns]).await?))
}

/// A message for each listed ID column that is virtual, so that a trigger reads it as NULL.
pub(crate) async fn virtual_id_column_errors(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<Vec<String>> {
    let (tables, columns): (Vec<&String>, Vec<&String>) = settings.tables.iter().unzip();
    let query = "
        WITH RECURSIVE listed (id, col) AS (
            SELECT to_regclass(tab)::oid, col FROM unnest($1::text[], $2::text[]) s (tab, col)
            UNION SELECT inhrelid, col FROM listed JOIN pg_inherits ON inhparent = id
        )
        SELECT format('%s.%I is a virtual column, which triggers cannot read, so changes of that table would be '
                      'lost; declare it STORED', id::regclass, col)
        FROM listed JOIN pg_attribute ON attrelid = id AND attname = col AND attgenerated = 'v'";
    Ok(first_column_texts(&db.query(query, &[&tables, &columns]).await?))
}

/// A column of a table, with quoted names. A partition's column counts as that of its listed
/// parent.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TableColumn {
    pub(crate) table: String,
    pub(crate) name: String,
    /// Whether the settings name this column as the user's ID.
    pub(crate) is_listed: bool,
    /// The kind of the column's type, see [`type_kind_sql`].
    pub(crate) kind: String,
}

/// The catalog data that shows which columns hold the same values. A column is identified by its
/// table's OID and its number.
pub(crate) struct Schema {
    pub(crate) view: u32,
    /// The stored query trees of the view and of the views that it reads, each with the view's OID.
    pub(crate) queries: Vec<(u32, String)>,
    /// The equality operators by OID, each with the [kind of type](type_kind_sql) that it compares.
    pub(crate) equalities: BTreeMap<u32, String>,
    /// Whether the view's ID is text, so that only its exact spelling finds a user.
    pub(crate) has_text_id: bool,
    /// The nondeterministic collations, in which different strings can be equal. Excludes the
    /// collation of the view's ID.
    pub(crate) loose_collations: Vec<u32>,
    /// The columns of all tables that are read or listed.
    pub(crate) columns: BTreeMap<(u32, u32), TableColumn>,
    pub(crate) foreign_keys: Vec<((u32, u32), (u32, u32))>,
}

/// SQL for the kind of the type with this OID: `text`, `integer`, or the name of any other.
fn type_kind_sql(oid: &str) -> String {
    format!(
        "(SELECT CASE WHEN base = ANY ('{{text,varchar,bpchar,name}}'::regtype[]) THEN 'text'
                      WHEN base = ANY ('{{int2,int4,int8}}'::regtype[]) THEN 'integer' ELSE base::text END
          FROM pg_type t, LATERAL (SELECT coalesce(nullif(typbasetype, 0), t.oid)::regtype) b (base)
          WHERE t.oid = {oid})"
    )
}

/// Reads the [`Schema`] from the catalog. `id_number` is the number of the view's ID column.
pub(crate) async fn read_schema(db: &Client, settings: &Settings, id_number: u32) -> RetryableResult<Schema> {
    let kind_of_column = type_kind_sql("atttypid");
    let query = format!(
        "SELECT attrelid, {kind_of_column} = 'text',
                ARRAY(SELECT oid FROM pg_collation WHERE NOT collisdeterministic AND oid <> attcollation)
         FROM pg_attribute WHERE attrelid = $1::text::regclass AND attnum::int::oid = $2"
    );
    let first = db.query_one(&query, &[&settings.view, &id_number]).await?;
    let query = format!(
        "SELECT o.oid, {} FROM pg_operator o WHERE oprname = '=' AND oprleft <> 0",
        type_kind_sql("oprleft")
    );
    let equalities = db.query(&query, &[]).await?;
    let query = "SELECT ev_class, ev_action::text FROM read JOIN pg_rewrite ON ev_class = read.oid
                 WHERE relkind = 'v' AND ev_type = '1'";
    let queries = query_relations(db, settings, false, query).await?;
    let query = format!(
        "{RELATIONS_SQL}, listed (id, root, col, depth) AS (
             SELECT to_regclass(tab)::oid, to_regclass(tab)::oid, col, 0 FROM unnest($2::text[], $3::text[]) s (tab, col)
             UNION ALL SELECT inhrelid, root, col, depth + 1 FROM listed JOIN pg_inherits ON inhparent = id
         )
         SELECT DISTINCT ON (attrelid, attnum) attrelid, attnum::int::oid, coalesce(root, attrelid)::regclass::text,
                quote_ident(attname), (attname = col) IS TRUE, {kind_of_column}
         FROM pg_attribute LEFT JOIN listed ON id = attrelid
         WHERE attnum > 0 AND NOT attisdropped AND attrelid = ANY (ARRAY(SELECT oid FROM read UNION SELECT root FROM listed))
         ORDER BY attrelid, attnum, depth"
    );
    let (tables, names): (Vec<&String>, Vec<&String>) = settings.tables.iter().unzip();
    let columns = db.query(&query, &[&settings.view, &tables, &names]).await?;
    let query = "SELECT conrelid, child::int::oid, confrelid, parent::int::oid
                 FROM pg_constraint, unnest(conkey, confkey) k (child, parent)
                 WHERE contype = 'f' AND conrelid = ANY ($1)";
    let tables: Vec<u32> = columns.iter().map(|row| row.get(0)).collect();
    let keys = db.query(query, &[&tables]).await?;
    let column = |row: &Row, at: usize| (row.get(at), row.get(at + 1));
    let named = |row: &Row| TableColumn {
        table: row.get(2),
        name: row.get(3),
        is_listed: row.get(4),
        kind: row.get(5),
    };
    Ok(Schema {
        view: first.get(0),
        has_text_id: first.get(1),
        loose_collations: first.get(2),
        equalities: equalities.iter().map(|row| (row.get(0), row.get(1))).collect(),
        queries: queries.iter().map(|row| (row.get(0), row.get(1))).collect(),
        columns: columns.iter().map(|row| (column(row, 0), named(row))).collect(),
        foreign_keys: keys.iter().map(|row| (column(row, 0), column(row, 2))).collect(),
    })
}

/// A warning for each unlisted table with a foreign key to the users.
pub(crate) async fn foreign_key_warnings(db: &Client, settings: &Settings) -> RetryableResult<Vec<String>> {
    let query =
        "SELECT DISTINCT format('%s has a foreign key to %s, where new users arrive late after the switch',
                                        conrelid::regclass, confrelid::regclass)
                 FROM pg_constraint
                 WHERE conparentid = 0 AND confrelid IN (TABLE watched) AND conrelid NOT IN (TABLE watched)";
    Ok(first_column_texts(
        &query_relations(db, settings, false, query).await?,
    ))
}

/// A warning for each listed table with columns that the view does not read.
pub(crate) async fn warnings_for_columns_outside_view(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<Vec<String>> {
    let query = "
        SELECT format('after the switch, the fence also refuses writes to these columns of %s, which the view '
                      'does not read: %s', attrelid::regclass, string_agg(quote_ident(attname), ', ' ORDER BY attnum))
        FROM pg_attribute
        WHERE attrelid IN (SELECT unnest($2::text[])::regclass) AND attnum > 0 AND NOT attisdropped AND NOT EXISTS (
            SELECT FROM read JOIN pg_rewrite r ON ev_class = read.oid
            JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
            WHERE refclassid = 'pg_class'::regclass AND refobjid = attrelid AND refobjsubid = attnum)
        GROUP BY attrelid ORDER BY 1";
    Ok(first_column_texts(
        &query_relations(db, settings, false, query).await?,
    ))
}

/// Warnings about standbys that are disconnected, or whose progress this PostgreSQL user may not
/// see.
pub(crate) async fn standby_warnings(db: &Client) -> RetryableResult<Vec<String>> {
    let query =
        "SELECT DISTINCT format('the progress of the standbys is hidden; GRANT pg_read_all_stats TO %I',
                                        session_user)
                 FROM pg_stat_replication WHERE state IS NULL
                 UNION ALL
                 SELECT format('the standby of the slot %s would miss the fence; connect it, or drop the slot', slot_name)
                 FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active";
    Ok(first_column_texts(&db.query(query, &[]).await?))
}

/// Whether all connected physical standbys have flushed the WAL up to this position.
pub(crate) async fn standbys_have_flushed(db: &Client, position: &str) -> RetryableResult<bool> {
    let query = "SELECT NOT EXISTS (
                     SELECT FROM pg_stat_replication WHERE replay_lsn IS NOT NULL AND flush_lsn < $1::text::pg_lsn
                     AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical'))";
    Ok(db.query_one(query, &[&position]).await?.get(0))
}
