-- Short lives for sessions and request records, and what removes them. The benchmark replaces LIFETIME, and calls
-- expire() every second. Autovacuum then frees the space.
ALTER TABLE items ALTER expires SET DEFAULT now() + interval 'LIFETIME';
CREATE INDEX ON items (expires);

-- A UUIDv7 begins with its time, so old requests need no index of their own.
CREATE PROCEDURE expire() LANGUAGE sql AS $$
    WITH gone AS (DELETE FROM items WHERE expires < now() RETURNING account_id, collection),
         counted AS (SELECT account_id, collection, count(*) AS items FROM gone GROUP BY 1, 2)
    UPDATE collections c SET items = c.items - counted.items FROM counted
    WHERE (c.account_id, c.collection) = (counted.account_id, counted.collection);
    DELETE FROM requests WHERE request_id <
        rpad(lpad(to_hex((extract(epoch FROM now() - interval 'LIFETIME') * 1000)::bigint), 12, '0'), 32, '0')::uuid;
$$;
