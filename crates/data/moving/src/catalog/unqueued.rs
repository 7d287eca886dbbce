//! Finds everything that can change the view's result without a trigger queuing the user.

use std::collections::BTreeMap;

use tokio_postgres::Client;

use super::{first_column_texts, query_relations};
use crate::RetryableResult;
use crate::settings::Settings;

/// SQL CTEs. `reached` is every object that the view uses, also through functions, and `relations`
/// and `functions` are subsets of it. PostgreSQL records no dependencies for a function body given
/// as text, so that text is searched for names.
const DEPENDENCIES_SQL: &str = r#",
    reached (class, id) AS (
        TABLE used
        UNION SELECT next.* FROM reached LEFT JOIN pg_proc p ON class = 'pg_proc'::regclass AND p.oid = id, LATERAL (
            SELECT refclassid, refobjid FROM pg_depend
            WHERE classid = class AND objid = id AND class IN ('pg_proc'::regclass, 'pg_operator'::regclass)
            UNION ALL SELECT refclassid, refobjid FROM pg_rewrite r
            JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid
            WHERE class = 'pg_class'::regclass AND ev_class = id
            UNION ALL SELECT f.tableoid, f.oid FROM regexp_matches(p.prosrc, '(\w+)"?\s*\(', 'g') m
            JOIN pg_proc f ON f.proname IN (m[1]::name, lower(m[1])::name) JOIN pg_namespace n ON n.oid = f.pronamespace
            WHERE nspname <> 'pg_catalog' AND (nspname = ANY (current_schemas(false))
                OR strpos(lower(concat(p.prosrc, p.proconfig)), lower(nspname)) > 0)
            UNION ALL SELECT o.tableoid, o.oid FROM pg_operator o
            WHERE oprnamespace <> 'pg_catalog'::regnamespace AND strpos(p.prosrc, oprname) > 0
            UNION ALL SELECT t.tableoid, t.oid FROM regexp_matches(p.prosrc, '\w+', 'g') m
            JOIN pg_type t ON typname IN (m[1]::name, lower(m[1])::name) AND typtype IN ('e', 'd')
            UNION ALL SELECT c.tableoid, c.oid
            FROM regexp_matches(p.prosrc, '(?:\m(?:from|join|table)\M|,)[\s(]*(?:only\s+)?(?:"?(\w+)"?\.)?"?(\w+)', 'gi') m
            JOIN pg_class c ON relname IN (m[2]::name, lower(m[2])::name) JOIN pg_namespace n ON n.oid = relnamespace
            WHERE nspname <> 'pg_catalog' AND coalesce(lower(nspname) = lower(m[1]),
                pg_table_is_visible(c.oid) OR strpos(p.proconfig::text, nspname) > 0)
        ) next
    ), relations AS (
        SELECT c.* FROM reached JOIN pg_class c ON class = c.tableoid AND oid = id
    ), functions AS (
        SELECT p.* FROM reached JOIN pg_proc p ON class = p.tableoid AND oid = id
    )"#;

/// A message for each table that the view depends on, but whose changes no trigger would queue.
pub(crate) async fn unlisted_table_errors(db: &Client, settings: &Settings) -> RetryableResult<Vec<String>> {
    let query = "
        SELECT format('the view reads %s, whose changes would be missed; add it to [tables]', oid::regclass)
        FROM relations WHERE relkind IN ('r', 'p', 'm', 'f') AND oid NOT IN (TABLE watched)
        UNION ALL SELECT format('a crash would empty %s unnoticed; use ALTER TABLE with SET LOGGED', oid::regclass)
        FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' AND oid IN (TABLE watched)";
    Ok(first_column_texts(
        &query_relations(db, settings, true, &format!("{DEPENDENCIES_SQL} {query}")).await?,
    ))
}

/// A warning for each view or function whose result may change without a write to a table.
pub(crate) async fn volatility_warnings(db: &Client, settings: &Settings) -> RetryableResult<Vec<String>> {
    let query = r"
        SELECT format('%s reads the clock, but no trigger reports what changes with it; for the end of a ban, use '
                      'restriction_ends.CODE', oid::regclass)
        FROM relations WHERE relkind = 'v' AND pg_get_viewdef(oid) ~*
            '\m((now|(clock|statement|transaction)_timestamp)\(\)|current_(date|timestamp)\M|localtimestamp\M)'
        UNION ALL SELECT format('%s is not immutable; a change is lost if it reads the clock, or anything but the '
                                'rows of its user in [tables]', oid::regprocedure)
        FROM functions WHERE provolatile <> 'i'
        UNION ALL SELECT format('%s reads a setting or the user of the session, and no trigger reports what changes '
                                'with that', oid::regclass)
        FROM relations WHERE relkind = 'v' AND pg_get_viewdef(oid) ~* '\m(current_(setting|user|role)|session_user)\M'
        UNION ALL SELECT format('the move reads times in UTC, but other sessions use %s; give each conversion of a time, '
                                'and each column without a zone, an AT TIME ZONE in the view', reset_val)
        FROM pg_settings WHERE name = 'TimeZone' AND reset_val !~ '^(Etc/)?(UTC|GMT)$'";
    Ok(first_column_texts(
        &query_relations(db, settings, false, &format!("{DEPENDENCIES_SQL} {query}")).await?,
    ))
}

/// The key of the fingerprint for PostgreSQL's timeline, which changes at each failover.
pub(crate) const TIMELINE_FINGERPRINT_KEY: &str = "the timeline (after a failover)";

/// Fingerprints of the database objects whose change invalidates a verification, keyed by a name
/// for messages. `xmin` reveals even a reverted change, and the file node a rewritten table.
pub(crate) async fn fingerprints(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<BTreeMap<String, String>> {
    // Changes to a table's columns count only if a function may use them, or a view selects a whole
    // row.
    let query = format!("{DEPENDENCIES_SQL}, types (id) AS (
            SELECT id FROM reached WHERE class = 'pg_type'::regclass UNION SELECT reltype FROM relations
            UNION SELECT unnest(ARRAY[typelem, typbasetype, atttypid]) FROM types JOIN pg_type ON oid = id
                  LEFT JOIN pg_attribute ON attrelid = typrelid
        )
        SELECT name, string_agg(fact, ' ' ORDER BY fact) FROM (
            SELECT 'the view', pg_get_viewdef(oid) FROM relations WHERE relkind = 'v'
            UNION ALL SELECT 'the view', r.xmin::text FROM relations JOIN pg_rewrite r ON ev_class = relations.oid
            UNION ALL SELECT 'the view', xmin::text FROM pg_proc WHERE oid IN (SELECT oid FROM functions)
            UNION ALL SELECT 'the enum ' || enumtypid::regtype, concat(oid, ':', xmin) FROM pg_enum WHERE enumtypid IN (TABLE types)
            UNION ALL SELECT 'a column of ' || attrelid::regclass, concat(attname, ':', a.xmin)
                      FROM pg_type t JOIN pg_attribute a ON attrelid = typrelid
                      WHERE t.oid IN (TABLE types) AND attnum > 0 AND (
                          attrelid NOT IN (SELECT oid FROM relations) OR EXISTS (
                              SELECT FROM functions WHERE concat(prosrc, pg_get_function_sqlbody(oid)) ~* 'json|hstore|[*]'
                              OR strpos(lower(prosrc), lower(attname)) > 0) OR EXISTS (
                              SELECT FROM read JOIN pg_rewrite ON ev_class = read.oid WHERE ev_action::text ~ ':varattno 0 '))
            UNION ALL SELECT 'a table or partition', concat(id, ':', pg_relation_filenode(id)) FROM watched
            UNION ALL SELECT 'a trigger', t.xmin::text FROM watched
                      JOIN pg_trigger t ON tgrelid = id AND tgname = 'holdfast_queue'
            UNION ALL SELECT '{TIMELINE_FINGERPRINT_KEY}', left(pg_walfile_name(pg_current_wal_lsn()), 8)
        ) facts (name, fact) GROUP BY name");
    let rows = query_relations(db, settings, false, &query).await?;
    let facts = rows.iter().map(|row| (row.get(0), row.get(1)));
    Ok(facts
        .chain(untriggered_table_fingerprints(db, settings).await?)
        .collect())
}

/// A fingerprint of each table without triggers: its row count and sum of `xmin`. For a large or
/// unreadable table, PostgreSQL's write counters are used instead, which lag by seconds.
async fn untriggered_table_fingerprints(
    db: &Client,
    settings: &Settings,
) -> RetryableResult<Vec<(String, String)>> {
    let query = ", constant (id) AS (
            SELECT oid FROM relations UNION SELECT inhrelid FROM constant JOIN pg_inherits ON inhparent = id
        )
        SELECT id::regclass::text,
               has_schema_privilege(relnamespace, 'USAGE') AND has_table_privilege(id, 'SELECT')
                   AND NOT row_security_active(id) AND pg_relation_size(id) < (64 << 20),
               concat_ws(':', relfilenode, pg_stat_get_tuples_inserted(id), pg_stat_get_tuples_updated(id),
                         pg_stat_get_tuples_deleted(id))
        FROM constant JOIN pg_class ON oid = id WHERE relkind IN ('r', 'm') AND id NOT IN (TABLE watched)";
    let mut all = Vec::new();
    for row in query_relations(db, settings, false, &format!("{DEPENDENCIES_SQL} {query}")).await? {
        let table: &str = row.get(0);
        let sum = format!("SELECT concat(count(*), ':', sum(xmin::text::bigint)) FROM ONLY {table}");
        let fact = match row.get(1) {
            true => db.query_one(&sum, &[]).await?.get(0),
            false => row.get(2),
        };
        all.push((format!("the table {table}"), fact));
    }
    Ok(all)
}
