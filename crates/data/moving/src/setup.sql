-- The queue, the triggers and the fence of `holdfast move`. Run this as the owner of the tables.
-- It can be run again at any time, for example for another table or partition.
BEGIN;
SET LOCAL lock_timeout = '3s';
SET LOCAL client_min_messages = warning;
CREATE SCHEMA IF NOT EXISTS holdfast_move;

CREATE TABLE IF NOT EXISTS holdfast_move.state (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    move_id uuid NOT NULL DEFAULT gen_random_uuid(),
    target text,                      -- the cluster and the realm
    phase text NOT NULL DEFAULT 'mirroring',
    epoch bigint NOT NULL DEFAULT 0,  -- incremented with each phase, so a stale command has no effect
    deadline timestamptz,             -- when a switch or a return times out
    note text,                        -- why it was aborted, or the last error of `run`
    copied bigint NOT NULL DEFAULT 0,
    copied_through text,
    copied_per_second float8,
    is_copied boolean NOT NULL DEFAULT false,
    reading text,                     -- the mapping and the rules that `run` uses, or the ID of a load
    readings bigint NOT NULL DEFAULT 0, -- how often they have changed
    verify_time timestamptz,
    verified_with text,               -- hashes of everything that the verification depends on
    feed_cursor bytea,
    complete_time timestamptz         -- all earlier changes of Holdfast were put back
);
-- A move that began with an earlier release lacks these columns.
DO $$ BEGIN
    IF NOT EXISTS (SELECT FROM pg_attribute WHERE attrelid = 'holdfast_move.state'::regclass AND attname = 'witness') THEN
        ALTER TABLE holdfast_move.state
            ADD witness text NOT NULL DEFAULT '',     -- the last replicated change
            ADD generation bigint NOT NULL DEFAULT 0; -- the last known generation of the realm's mirror
    END IF;
    IF to_regclass('holdfast_move.protected') IS NULL THEN
        ALTER TABLE holdfast_move.state
            ADD is_listed boolean NOT NULL DEFAULT false; -- whether `protected` is complete
    END IF;
END $$;
INSERT INTO holdfast_move.state DEFAULT VALUES ON CONFLICT DO NOTHING;

-- A promoted standby has a new timeline, and may have missed the switch. So it refuses writes to
-- the tables until `holdfast move run` has made sure that Holdfast takes none.
CREATE TABLE IF NOT EXISTS holdfast_move.timeline (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    admitted text NOT NULL DEFAULT left(pg_walfile_name(pg_current_wal_lsn()), 8)
);
INSERT INTO holdfast_move.timeline DEFAULT VALUES ON CONFLICT DO NOTHING;

CREATE TABLE IF NOT EXISTS holdfast_move.queue (
    entry bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    queue_time timestamptz NOT NULL DEFAULT clock_timestamp(),
    compare_only boolean NOT NULL DEFAULT false,
    user_id text NOT NULL
);

CREATE TABLE IF NOT EXISTS holdfast_move.problems (
    user_id text PRIMARY KEY,
    kind text NOT NULL,
    detail text NOT NULL,
    accepted boolean NOT NULL DEFAULT false,
    find_time timestamptz NOT NULL DEFAULT now(),
    try_time timestamptz NOT NULL DEFAULT now()
);
CREATE INDEX IF NOT EXISTS problems_to_retry ON holdfast_move.problems (try_time)
    WHERE kind IN ('collision', 'unreadable');

-- A move that began with release 0.4.0 or 0.5.0 lacks what follows.
DO $$ BEGIN
    IF to_regclass('holdfast_move.protected') IS NULL THEN
        ALTER TABLE holdfast_move.problems
            ADD cause text,      -- set if the problem needs special handling
            ADD paths text[],    -- what differs
            ADD vanished bigint; -- how many users had vanished with this one
        -- The rows that were never copied to their accounts. No change is put back to them.
        CREATE TABLE holdfast_move.protected (
            user_id text PRIMARY KEY,
            reason text NOT NULL DEFAULT 'marked', -- or 'unread', or 'inherited'
            settled_revision bigint -- later revisions of the account overwrite the row
        );
        CREATE INDEX ON holdfast_move.protected (user_id) WHERE settled_revision IS NOT NULL;
    END IF;
END $$;

-- An operator who deletes the problem of a protected row allows `verify --repair` to overwrite the
-- row, once it is no longer soft-deleted.
CREATE OR REPLACE FUNCTION holdfast_move.unprotect() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE holdfast_move.protected SET settled_revision = 0
    WHERE user_id = OLD.user_id AND (SELECT is_listed FROM holdfast_move.state);
    RETURN NULL;
END $$;
CREATE OR REPLACE TRIGGER unprotect AFTER DELETE ON holdfast_move.problems FOR EACH ROW
    WHEN (OLD.kind = 'unreadable' OR OLD.cause = 'passkey_taken') EXECUTE FUNCTION holdfast_move.unprotect();

-- Only `put_back` bypasses the fence. The trigger's argument is the user of `holdfast move`.
CREATE OR REPLACE FUNCTION holdfast_move.fence() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF session_user = TG_ARGV[0] AND current_setting('holdfast_move.putting_back', true) = 'on' THEN
        RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
    END IF;
    RAISE 'the accounts have moved to Holdfast' USING ERRCODE = 'HF001';
END $$;

CREATE OR REPLACE FUNCTION holdfast_move.no_truncate() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'the move to Holdfast would miss a TRUNCATE; use DELETE' USING ERRCODE = 'HF002';
END $$;

-- Locks tables for a change of their triggers. A writer that holds one of them may wait for another.
-- So an attempt releases all its locks before that writer would see a deadlock. The next attempt
-- begins with the table that has blocked it.
CREATE OR REPLACE PROCEDURE holdfast_move.lock_all(tables regclass[], lock_mode text, attempts int)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $$
DECLARE
    one regclass;
    patience interval := least('300ms', current_setting('deadlock_timeout')::interval / 2);
    deadline timestamptz;
BEGIN
    -- This lock waits until autovacuum yields, and blocks no writer.
    FOREACH one IN ARRAY tables LOOP
        EXECUTE format('LOCK %s IN SHARE UPDATE EXCLUSIVE MODE', one);
    END LOOP;
    FOR attempt IN 1..attempts LOOP
        deadline := clock_timestamp() + patience;
        BEGIN
            FOREACH one IN ARRAY tables LOOP
                PERFORM set_config('lock_timeout', greatest(
                    1, 1000 * extract(epoch FROM deadline - clock_timestamp()))::int::text, true);
                EXECUTE format('LOCK %s IN %s MODE', one, lock_mode);
            END LOOP;
            RETURN;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            tables := one || array_remove(tables, one);
            PERFORM pg_sleep(0.2) WHERE attempt < attempts;
        END;
    END LOOP;
    RAISE 'a long transaction holds the table %', one
    USING ERRCODE = 'lock_not_available', HINT = 'Nothing was changed. Try again when it has ended.';
END $$;

CREATE OR REPLACE FUNCTION holdfast_move.set_fence(is_up boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '300ms' AS $$
DECLARE
    one regclass;
    tables regclass[] := ARRAY(
        SELECT tgrelid FROM pg_trigger
        WHERE tgname = 'holdfast_fence' AND tgenabled <> CASE WHEN is_up THEN 'A' ELSE 'D' END::"char"
        ORDER BY tgrelid);
BEGIN
    -- What was known about the rows holds only while the source cannot change them.
    IF NOT is_up THEN
        UPDATE holdfast_move.state SET is_listed = false WHERE is_listed;
        UPDATE holdfast_move.protected SET settled_revision = NULL WHERE settled_revision IS NOT NULL;
        DROP TABLE IF EXISTS holdfast_move.inactive; -- of release 0.5.0
    END IF;
    CALL holdfast_move.lock_all(tables, 'SHARE ROW EXCLUSIVE', 3);
    FOREACH one IN ARRAY tables LOOP
        EXECUTE format('ALTER TABLE %s %s TRIGGER holdfast_fence', one,
                       CASE WHEN is_up THEN 'ENABLE ALWAYS' ELSE 'DISABLE' END);
    END LOOP;
END $$;

-- The IDs for which some table has a row, even if the view hides them. The command's user may
-- lack the privilege to read the tables.
CREATE OR REPLACE FUNCTION holdfast_move.with_rows(ids text[]) RETURNS SETOF text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one record;
    -- An index is used only if the values have the column's type.
    numbers bigint[] := ARRAY(SELECT id FROM unnest(ids) id
                              WHERE CASE WHEN id ~ '^-?[0-9]+$' THEN abs(id::numeric) < 2.0 ^ 63 END);
    uuids uuid[] := ARRAY(SELECT id FROM unnest(ids) id WHERE id ~ '^([0-9a-f]{{4}}-?){{7}}[0-9a-f]{{4}}$');
BEGIN
    FOR one IN SELECT tgrelid::regclass, attname,
                      CASE WHEN typcategory = 'N' THEN '= ANY ($2)'
                           WHEN 'uuid'::regtype IN (t.oid, typbasetype) THEN '= ANY ($3)'
                           ELSE '::text = ANY ($1)' END AS test
               FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
               JOIN pg_attribute ON attrelid = tgrelid AND strpos(prosrc, format('(OLD.%I::text)', attname)) > 0
               JOIN pg_type t ON t.oid = atttypid
               WHERE tgname = 'holdfast_queue' AND tgparentid = 0 LOOP
        RETURN QUERY EXECUTE format('SELECT DISTINCT %1$I::text FROM %2$s WHERE %1$I %3$s',
                                    one.attname, one.tgrelid, one.test) USING ids, numbers, uuids;
    END LOOP;
END $$;

-- The IDs in some pages of a table, for finding the users that the view hides.
CREATE OR REPLACE FUNCTION holdfast_move.ids_in(watched regclass, first_page bigint, pages int) RETURNS SETOF text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY EXECUTE (
        SELECT format('SELECT DISTINCT %1$I::text FROM ONLY %2$s WHERE ctid >= $1 AND ctid < $2 AND %1$I IS NOT NULL',
                      attname, watched)
        FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid
        JOIN pg_attribute ON attrelid = tgrelid AND strpos(prosrc, format('(OLD.%I::text)', attname)) > 0
        WHERE tgname = 'holdfast_queue' AND tgrelid = watched)
    USING format('(%s,0)', first_page)::tid, format('(%s,0)', first_page + pages)::tid;
END $$;

-- For `holdfast move finish`.
CREATE OR REPLACE FUNCTION holdfast_move.remove(keeps_fence boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '3s' AS $$
DECLARE
    one regprocedure;
    tables regclass[] := ARRAY(SELECT tgrelid FROM pg_trigger WHERE tgname = 'holdfast_truncate' ORDER BY tgrelid);
BEGIN
    CALL holdfast_move.lock_all(tables, 'ACCESS EXCLUSIVE', 20);
    FOR one IN SELECT oid FROM pg_proc
               WHERE pronamespace = 'holdfast_move'::regnamespace AND NOT (keeps_fence AND proname = 'fence') LOOP
        EXECUTE format('DROP ROUTINE %s CASCADE', one);
    END LOOP;
    DROP TABLE IF EXISTS holdfast_move.state, holdfast_move.timeline, holdfast_move.queue, holdfast_move.problems,
                         holdfast_move.protected, holdfast_move.inactive;
    IF NOT keeps_fence THEN
        DROP SCHEMA holdfast_move;
    END IF;
END $$;

-- Gives a table and its partitions their triggers. ENABLE ALWAYS includes replicated writes.
CREATE OR REPLACE PROCEDURE holdfast_move.watch(watched regclass, id_column text, mover text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    enqueue text := 'holdfast_move.enqueue_' || watched::oid;
    child regclass;
BEGIN
    -- A partition inherits the triggers for rows.
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = watched AND tgname = 'holdfast_queue' AND tgparentid <> 0) THEN
        EXECUTE format(
            'CREATE OR REPLACE FUNCTION %s() RETURNS trigger
             LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L',
            enqueue, format(
            'DECLARE
                known text;
             BEGIN
                SELECT admitted INTO known FROM holdfast_move.timeline;
                IF known <> left(pg_walfile_name(pg_current_wal_lsn()), 8) THEN
                    IF (SELECT phase IN (''mirroring'', ''forced'') FROM holdfast_move.state) THEN
                        RAISE ''the accounts may have moved to Holdfast before this server was promoted''
                        USING ERRCODE = ''HF001'', HINT = ''See `holdfast move status`.'';
                    END IF;
                END IF;
                IF OLD.%1$I IS NOT NULL THEN
                    INSERT INTO holdfast_move.queue (user_id) VALUES (OLD.%1$I::text);
                END IF;
                IF NEW.%1$I IS NOT NULL AND NEW.%1$I IS DISTINCT FROM OLD.%1$I THEN
                    INSERT INTO holdfast_move.queue (user_id) VALUES (NEW.%1$I::text);
                END IF;
                RETURN NULL;
             END', id_column));
        EXECUTE format('CREATE OR REPLACE TRIGGER holdfast_queue AFTER INSERT OR UPDATE OR DELETE ON %s
                        FOR EACH ROW EXECUTE FUNCTION %s()', watched, enqueue);
        EXECUTE format('CREATE OR REPLACE TRIGGER holdfast_fence BEFORE INSERT OR UPDATE OR DELETE ON %s
                        FOR EACH ROW EXECUTE FUNCTION holdfast_move.fence(%L)', watched, mover);
    END IF;
    EXECUTE format('CREATE OR REPLACE TRIGGER holdfast_truncate BEFORE TRUNCATE ON %s
                    EXECUTE FUNCTION holdfast_move.no_truncate()', watched);
    EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER holdfast_queue, ENABLE ALWAYS TRIGGER holdfast_truncate', watched);
    FOR child IN SELECT inhrelid FROM pg_inherits WHERE inhparent = watched LOOP
        CALL holdfast_move.watch(child, id_column, mover);
    END LOOP;
END $$;

{tables}
DO $$ BEGIN
    PERFORM holdfast_move.set_fence(phase NOT IN ('mirroring', 'forced')) FROM holdfast_move.state;
END $$;

REVOKE ALL ON FUNCTION holdfast_move.set_fence, holdfast_move.with_rows, holdfast_move.ids_in, holdfast_move.remove
FROM PUBLIC;
GRANT EXECUTE ON FUNCTION holdfast_move.set_fence, holdfast_move.with_rows, holdfast_move.ids_in, holdfast_move.remove
TO {mover};
GRANT USAGE ON SCHEMA holdfast_move TO {mover};
GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA holdfast_move TO {mover};
COMMIT;
