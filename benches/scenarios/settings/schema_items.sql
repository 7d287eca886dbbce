-- Tables with the features of Holdfast's items, beside those of schema_equivalent.sql. An item belongs to an account that
-- exists, has an etag that never comes again, and expires. A collection counts its items, and has a limit.
--
-- Left out in PostgreSQL's favour: the index and the job that remove expired items, the check of the account's state, and
-- the counts of items and bytes of the whole realm.
CREATE SEQUENCE IF NOT EXISTS etags;

CREATE TABLE IF NOT EXISTS items (
    account_id text NOT NULL REFERENCES accounts ON DELETE CASCADE,
    collection text NOT NULL,
    key        text NOT NULL,
    value      bytea NOT NULL,
    etag       bigint NOT NULL DEFAULT nextval('etags'),
    updated    timestamptz NOT NULL DEFAULT now(),
    expires    timestamptz DEFAULT now() + interval '1 day',
    PRIMARY KEY (account_id, collection, key)
);

CREATE TABLE IF NOT EXISTS collections (
    account_id text NOT NULL,
    collection text NOT NULL,
    items      bigint NOT NULL CHECK (items <= 100000000),
    PRIMARY KEY (account_id, collection)
);

-- Items with unique keys. The primary key finds those of an account, as "log out everywhere" and a purge need.
CREATE TABLE IF NOT EXISTS keyed_items (
    LIKE items INCLUDING ALL,
    FOREIGN KEY (account_id) REFERENCES accounts ON DELETE CASCADE,
    UNIQUE (collection, key)
);

CREATE TABLE IF NOT EXISTS counters (
    account_id text NOT NULL REFERENCES accounts ON DELETE CASCADE,
    collection text NOT NULL,
    key        text NOT NULL,
    value      bigint NOT NULL CHECK (value >= -1000000000),
    etag       bigint NOT NULL DEFAULT nextval('etags'),
    updated    timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (account_id, collection, key)
);

-- Counters without an account. Like Holdfast's, they have an index by their expiry.
CREATE TABLE IF NOT EXISTS limits (
    collection text NOT NULL,
    key        text NOT NULL,
    value      bigint NOT NULL,
    etag       bigint NOT NULL DEFAULT nextval('etags'),
    updated    timestamptz NOT NULL DEFAULT now(),
    expires    timestamptz NOT NULL,
    PRIMARY KEY (collection, key)
);
CREATE INDEX IF NOT EXISTS limits_by_expiry ON limits (expires);
