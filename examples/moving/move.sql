-- What the shop's team writes for the move.

-- The way in: one row for each user.
CREATE VIEW holdfast_accounts AS
SELECT id AS account_id, email, email_verified, name AS display_name, password_hash,
       plan AS "attributes.plan",
       CASE WHEN banned THEN 'banned' END AS restrictions,
       created_at AS create_time,
       (SELECT json_agg(json_build_object('totp', json_build_object(
                   'secret', replace(encode(totp_secret, 'base64'), E'\n', ''))) ORDER BY totp_secret)
        FROM factors WHERE user_id = id) AS credentials,
       (SELECT json_agg(json_build_object('purpose', purpose, 'granted', granted, 'time', decided_at)
                        ORDER BY decided_at)
        FROM consents WHERE user_id = id) AS consents
FROM users;

-- The way back. `account` is the account as it is now, and `changed` names the fields to write.
CREATE FUNCTION holdfast_put_back(account jsonb, changed text[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    who bigint;
    is_new boolean;
    address jsonb := jsonb_path_query_first(account, '$.identifiers[*] ? (@.kind == "email" && @.primary == true)');
BEGIN
    -- An error would hold up all later changes. What is skipped becomes a problem of this user.
    IF account->>'account_id' !~ '^[1-9][0-9]{0,17}$' THEN
        RETURN;
    END IF;
    who := account->>'account_id';
    IF account->>'state' NOT IN ('ACTIVE', 'SUSPENDED') THEN
        DELETE FROM users WHERE id = who;
        RETURN;
    END IF;
    INSERT INTO users (id, created_at) VALUES (who, (account->>'create_time')::timestamptz) ON CONFLICT DO NOTHING;
    is_new := FOUND;

    IF is_new OR 'identifiers' = ANY (changed) THEN
        -- The change of the address's last owner may come later.
        UPDATE users SET email = NULL WHERE email = address->>'value' AND id <> who;
        UPDATE users SET email = address->>'value',
                         email_verified = (upper(address#>>'{verification,state}') = 'VERIFIED') IS TRUE
        WHERE id = who;
    END IF;
    IF is_new OR 'display_name' = ANY (changed) THEN
        UPDATE users SET name = account->>'display_name' WHERE id = who;
    END IF;
    IF is_new OR 'attributes.plan' = ANY (changed) THEN
        -- An attribute is a plain value, or an object if it has more, such as a source.
        UPDATE users SET plan = coalesce(account#>>'{attributes,plan,string}', account#>>'{attributes,plan}')
        WHERE id = who;
    END IF;
    IF is_new OR 'restrictions' = ANY (changed) THEN
        UPDATE users SET banned = account->>'state' = 'SUSPENDED' WHERE id = who;
    END IF;
    IF is_new OR 'credentials' = ANY (changed) THEN
        UPDATE users SET password_hash = jsonb_path_query_first(account, '$.credentials[*].password_hash')->>'hash'
        WHERE id = who;
        DELETE FROM factors WHERE user_id = who;
        INSERT INTO factors SELECT DISTINCT who, decode(totp->>'secret', 'base64')
        FROM jsonb_path_query(account, '$.credentials[*].totp') totp;
    END IF;
    IF is_new OR 'consents' = ANY (changed) THEN
        DELETE FROM consents WHERE user_id = who;
        INSERT INTO consents SELECT who, one->>'purpose', (one->'granted' = 'true') IS TRUE, (one->>'time')::timestamptz
        FROM jsonb_path_query(account, '$.consents[*]') one;
    END IF;
END $$;
