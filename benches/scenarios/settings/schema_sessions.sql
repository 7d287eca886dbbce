-- Sessions, beside the tables of schema_equivalent.sql. A session counts while it has the stamp of its account, so one
-- update ends them all.
--
-- `expires` has no index, so an extension stays in its page and changes no index. The job of expiry.sql goes by `due`.
--
-- Left out in PostgreSQL's favour: the foreign key, the limit on an account's sessions, and the realm's usage.
CREATE TABLE IF NOT EXISTS sessions (
    key        text PRIMARY KEY,
    account_id text NOT NULL,
    stamp      integer NOT NULL,
    value      bytea NOT NULL,
    etag       bigint NOT NULL DEFAULT 1,
    expires    timestamptz NOT NULL DEFAULT now() + interval '1 day',
    due        timestamptz NOT NULL DEFAULT now() + interval '1 day'
) WITH (fillfactor = 85);
CREATE INDEX IF NOT EXISTS sessions_of_accounts ON sessions (account_id);
CREATE INDEX IF NOT EXISTS sessions_by_due ON sessions (due);
