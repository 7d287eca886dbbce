//! What PostgreSQL's catalog says about the view, its tables and their triggers.

use std::collections::BTreeMap;

use holdfast_sinks::Error;
use tokio_postgres::{Client, Row};

use crate::Attempt;
use crate::settings::Settings;

/// `used`: the view `$1` and all that it reads. `watched`: the tables `$2` and their partitions.
const RELATIONS: &str = "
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
    /// With its schema, and quoted.
    pub(crate) name: String,
    /// The column with the user's ID, not quoted.
    pub(crate) column: String,
    pub(crate) has_index: bool,
}

/// The tables of the settings, without those that have no column for the user.
pub(crate) async fn listed(db: &Client, settings: &Settings) -> Attempt<Vec<Table>> {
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

/// Runs a query about [`RELATIONS`]. `with_constant` includes the tables that have no triggers.
async fn ask(db: &Client, settings: &Settings, with_constant: bool, query: &str) -> Attempt<Vec<Row>> {
    let tables = settings
        .tables
        .iter()
        .filter(|(_, column)| with_constant || !column.is_empty());
    let tables: Vec<&String> = tables.map(|(name, _)| name).collect();
    Ok(db
        .query(&format!("{RELATIONS} {query}"), &[&settings.view, &tables])
        .await?)
}

fn texts(rows: &[Row]) -> Vec<String> {
    rows.iter().map(|row| row.get(0)).collect()
}

/// Runs a query about `listed`: the tables of the settings, and their columns for the user.
async fn ask_columns(db: &Client, settings: &Settings, query: &str) -> Attempt<Vec<String>> {
    let (tables, columns): (Vec<&String>, Vec<&String>) = settings.tables.iter().unzip();
    let sql = format!(
        "WITH listed (id, name, key) AS (
             SELECT attrelid, attname, ARRAY[attnum] FROM unnest($1::text[], $2::text[]) s (tab, col)
             JOIN pg_attribute ON attrelid = to_regclass(tab) AND attname = col
         ) {query}"
    );
    Ok(texts(&db.query(&sql, &[&tables, &columns]).await?))
}

/// One sentence for each table that the view reads, but the settings lack, and for each whose
/// foreign key shows that they name the wrong column.
pub(crate) async fn unlisted(db: &Client, settings: &Settings) -> Attempt<Vec<String>> {
    let query =
        "SELECT format('the view reads %s, whose changes would be missed; add it to [tables]', oid::regclass)
                 FROM read WHERE relkind IN ('r', 'p', 'm', 'f') AND oid NOT IN (TABLE watched)";
    let mut all = texts(&ask(db, settings, true, query).await?);
    let query = ", links AS (
            SELECT child.id, child.name, confrelid, conkey = child.key AS is_listed FROM pg_constraint
            JOIN listed child ON conrelid = child.id
            JOIN listed parent ON confrelid = parent.id AND confkey = parent.key AND conrelid <> confrelid
        )
        SELECT DISTINCT format('[tables] names %I for %s, but another column refers to the user', name, id::regclass)
        FROM links l WHERE NOT EXISTS (SELECT FROM links WHERE is_listed AND l.id IN (id, confrelid))";
    all.extend(ask_columns(db, settings, query).await?);
    Ok(all)
}

/// One sentence for each table whose triggers are missing, disabled, or made for another column.
pub(crate) async fn unwatched(db: &Client, settings: &Settings) -> Attempt<Vec<String>> {
    let query =
        "SELECT format('a trigger of %s is missing or disabled; run the SQL of `holdfast move setup` again',
                               id::regclass)
                 FROM watched WHERE 3 <> (
                     SELECT count(*) FROM pg_trigger WHERE tgrelid = id AND (tgname = 'holdfast_fence'
                         OR tgname IN ('holdfast_queue', 'holdfast_truncate') AND tgenabled = 'A'))";
    let mut all = texts(&ask(db, settings, false, query).await?);
    let query = "
        SELECT format('the trigger of %s reads another column; run the SQL of `holdfast move setup` again', id::regclass)
        FROM listed JOIN pg_trigger ON tgrelid = id AND tgname = 'holdfast_queue' JOIN pg_proc p ON p.oid = tgfoid
        WHERE strpos(prosrc, format('(OLD.%I::text)', name)) = 0";
    all.extend(ask_columns(db, settings, query).await?);
    Ok(all)
}

/// One sentence for each other table that refers to the users.
pub(crate) async fn foreign_keys(db: &Client, settings: &Settings) -> Attempt<Vec<String>> {
    let query =
        "SELECT DISTINCT format('%s has a foreign key to %s, where new users arrive late after the switch',
                                        conrelid::regclass, confrelid::regclass)
                 FROM pg_constraint
                 WHERE conparentid = 0 AND confrelid IN (TABLE watched) AND conrelid NOT IN (TABLE watched)";
    Ok(texts(&ask(db, settings, false, query).await?))
}

/// All that can change users without an entry in the queue, by its name in messages. An `xmin`
/// also shows a change that was taken back. A table's file shows that it was rewritten.
pub(crate) async fn foundations(db: &Client, settings: &Settings) -> Attempt<BTreeMap<String, String>> {
    let query = "
        SELECT name, string_agg(fact, ' ' ORDER BY fact) FROM (
            SELECT 'the view', pg_get_viewdef(oid) FROM read WHERE relkind = 'v'
            UNION ALL SELECT 'the view', r.xmin::text FROM read JOIN pg_rewrite r ON ev_class = read.oid
            UNION ALL SELECT 'the view', p.xmin::text FROM used
                      JOIN pg_proc p ON class = 'pg_proc'::regclass AND oid = id
            UNION ALL SELECT 'a table or partition', concat(id, ':', pg_relation_filenode(id)) FROM watched
            UNION ALL SELECT 'a trigger', t.xmin::text FROM watched
                      JOIN pg_trigger t ON tgrelid = id AND tgname = 'holdfast_queue'
            UNION ALL SELECT 'the timeline (after a failover)', left(pg_walfile_name(pg_current_wal_lsn()), 8)
        ) facts (name, fact) GROUP BY name";
    let rows = ask(db, settings, false, query).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
}

/// Sentences about standbys that are disconnected, or whose progress this user may not see.
pub(crate) async fn unseen_standbys(db: &Client) -> Attempt<Vec<String>> {
    let query =
        "SELECT DISTINCT format('the progress of the standbys is hidden; GRANT pg_read_all_stats TO %I',
                                        session_user)
                 FROM pg_stat_replication WHERE state IS NULL
                 UNION ALL
                 SELECT format('the standby of the slot %s would miss the fence; connect it, or drop the slot', slot_name)
                 FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT active";
    Ok(texts(&db.query(query, &[]).await?))
}

/// Whether all connected standbys have stored the log up to this position.
pub(crate) async fn standbys_have(db: &Client, position: &str) -> Attempt<bool> {
    let query = "SELECT NOT EXISTS (
                     SELECT FROM pg_stat_replication WHERE replay_lsn IS NOT NULL AND flush_lsn < $1::text::pg_lsn
                     AND NOT EXISTS (SELECT FROM pg_replication_slots WHERE active_pid = pid AND slot_type = 'logical'))";
    Ok(db.query_one(query, &[&position]).await?.get(0))
}
