-- The simplest schema for accounts with two unique identifiers: one table.
CREATE TABLE accounts (
    id       text PRIMARY KEY,
    email    text NOT NULL UNIQUE,
    username text NOT NULL UNIQUE,
    version  bigint NOT NULL DEFAULT 1,
    payload  bytea NOT NULL,
    -- Only realistic accounts have these.
    phone    text,
    profile  text,
    hash     text
);

CREATE UNIQUE INDEX ON accounts (phone) WHERE phone IS NOT NULL;
