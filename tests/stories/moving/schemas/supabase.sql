-- Users as Supabase keeps them: UUIDs, a schema of their own, JSON, and deletions that keep the row.
CREATE SCHEMA auth;
CREATE TABLE auth.users (
    id uuid PRIMARY KEY,
    email varchar(255),
    encrypted_password varchar(255),
    email_confirmed_at timestamptz,
    raw_user_meta_data jsonb NOT NULL DEFAULT '{}',
    is_anonymous boolean NOT NULL DEFAULT false,
    banned_until timestamptz,
    deleted_at timestamptz,
    created_at timestamptz DEFAULT now()
);
CREATE UNIQUE INDEX ON auth.users (email);
CREATE TABLE auth.identities (
    id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    user_id uuid NOT NULL REFERENCES auth.users ON DELETE CASCADE,
    provider text NOT NULL,
    provider_id text NOT NULL,
    UNIQUE (provider_id, provider)
);
CREATE INDEX ON auth.identities (user_id);
GRANT USAGE ON SCHEMA auth TO mover;
GRANT ALL ON ALL TABLES IN SCHEMA auth TO mover;

INSERT INTO auth.users (id, email, encrypted_password, email_confirmed_at, banned_until)
SELECT lpad(to_hex(n), 32, '0')::uuid, format('user%s@example.org', n), '$2a$10$' || lpad(n::text, 52, 'a') || 'e',
       CASE WHEN n % 2 = 0 THEN now() END, CASE WHEN n % 97 = 0 THEN timestamptz 'infinity' END
FROM generate_series(1, 1000) n;
INSERT INTO auth.identities (user_id, provider, provider_id)
SELECT id, 'github', md5(id::text) FROM auth.users WHERE email LIKE '%5@%';

CREATE VIEW holdfast_accounts AS
SELECT u.id AS account_id, email, email_confirmed_at IS NOT NULL AS email_verified,
       encrypted_password AS password_hash, raw_user_meta_data->>'full_name' AS display_name,
       is_anonymous AS "attributes.is_anonymous:bool", created_at AS create_time,
       CASE WHEN banned_until = 'infinity' THEN 'banned' END AS restrictions,
       (SELECT json_agg(json_build_object('kind', 'external', 'issuer', provider, 'value', provider_id,
                                          'verification', json_build_object('state', 'VERIFIED')))
        FROM auth.identities i WHERE i.user_id = u.id) AS identifiers
FROM auth.users u WHERE deleted_at IS NULL;

CREATE FUNCTION holdfast_put_back(account jsonb, changed text[]) RETURNS void LANGUAGE sql AS $$
    INSERT INTO auth.users AS u (id, email, created_at)
    VALUES ((account->>'account_id')::uuid,
            jsonb_path_query_first(account, '$.identifiers[*] ? (@.kind == "email")')->>'value',
            (account->>'create_time')::timestamptz)
    ON CONFLICT (id) DO NOTHING;
    UPDATE auth.users
    SET encrypted_password = jsonb_path_query_first(account, '$.credentials[*].password_hash')->>'hash',
        raw_user_meta_data = raw_user_meta_data || jsonb_build_object('full_name', account->>'display_name'),
        banned_until = CASE WHEN account->>'state' = 'SUSPENDED' THEN timestamptz 'infinity' END,
        deleted_at = CASE WHEN account->>'state' NOT IN ('ACTIVE', 'SUSPENDED') THEN now() END
    WHERE id = (account->>'account_id')::uuid;
$$;
