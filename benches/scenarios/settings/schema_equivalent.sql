-- Tables with the features of Holdfast: accounts; identifiers of any kind, each unique; a row per request, which makes
-- retries safe; and an outbox from which other systems learn of changes.
--
-- Left out in PostgreSQL's favour, though most teams would need them: foreign keys, the index from an account to its
-- identifiers, the relay that reads and empties the outbox, and the change itself in the outbox. Old requests are
-- deleted only in loads with expiry.
CREATE TABLE accounts (
    id      text PRIMARY KEY,
    version bigint NOT NULL DEFAULT 1,
    state   smallint NOT NULL DEFAULT 1,
    session_stamp integer NOT NULL DEFAULT 0,
    payload bytea NOT NULL,
    profile text, -- of a realistic account: JSON that the server neither checks nor parses
    created timestamptz NOT NULL DEFAULT now(),
    updated timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE identifiers (
    kind       smallint NOT NULL,
    value      text NOT NULL,
    account_id text NOT NULL,
    PRIMARY KEY (kind, value)
);

CREATE TABLE passwords (
    account_id text PRIMARY KEY,
    hash       text NOT NULL,
    version    integer NOT NULL DEFAULT 1
);

-- All that a login changes is in one row. Each page has room, so that no index changes.
CREATE TABLE logins (
    account_id text PRIMARY KEY,
    method     text NOT NULL,
    succeeded  timestamptz,
    failed     timestamptz,
    password_used timestamptz,
    failures   integer NOT NULL DEFAULT 0
) WITH (fillfactor = 90);

CREATE TABLE requests (
    request_id uuid PRIMARY KEY,
    account_id text NOT NULL,
    version    bigint NOT NULL,
    born       timestamptz NOT NULL DEFAULT now()
);

CREATE TABLE outbox (
    position   bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    account_id text NOT NULL,
    version    bigint NOT NULL,
    kind       smallint NOT NULL
);
