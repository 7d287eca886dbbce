-- Short lives for new sessions and for request records, and what removes them. The benchmark replaces LIFETIME and WINDOW,
-- and calls expire() every second. Autovacuum then frees the space.
ALTER TABLE sessions ALTER expires SET DEFAULT now() + interval 'LIFETIME', ALTER due SET DEFAULT now() + interval 'LIFETIME';

-- A session that was extended gets a later turn. The job waits for no lock, so it cannot deadlock with extensions.
-- A UUIDv7 begins with its time, so old requests need no index of their own.
CREATE PROCEDURE expire() LANGUAGE sql SET enable_seqscan = off AS $$
    WITH due AS (SELECT ctid, expires < now() AS is_over FROM sessions WHERE due < now() FOR UPDATE SKIP LOCKED),
         gone AS (DELETE FROM sessions WHERE ctid = ANY (ARRAY(SELECT ctid FROM due WHERE is_over)))
    UPDATE sessions SET due = expires WHERE ctid = ANY (ARRAY(SELECT ctid FROM due WHERE NOT is_over));
    DELETE FROM requests WHERE request_id <
        rpad(lpad(to_hex((extract(epoch FROM now() - interval 'WINDOW') * 1000)::bigint), 12, '0'), 32, '0')::uuid;
$$;
