//! Auth0: exports of the dashboard, the API and its extension (JSON Lines or CSV), exports of
//! password hashes, and the array that Auth0 itself imports.

use serde_json::Value;

use super::Service;
use super::draft::{AccountDraft, restore_plus_prefix};
use super::fields::{self, Fields};
use super::names;
use super::password::HashParts;

/// Fields that Auth0 keeps only for its own use.
const INTERNAL_FIELDS: [&str; 11] = [
    "updated_at",
    "last_ip",
    "logins_count",
    "last_password_reset",
    "password_set_date",
    "multifactor_last_modified",
    "tenant",
    "connection",
    "identities[0].connection",
    "identities.[0].connection",
    "_tmp_is_unique",
];

/// The fields of `custom_password_hash`, each with the hash setting that it maps to.
const CUSTOM_HASH_FIELDS: [(&str, &str); 14] = [
    ("algorithm", "algorithm"),
    ("hash.value", "hash"),
    ("hash.encoding", "hash_encoding"),
    ("hash.digest", "type"),
    ("hash.key.value", "key"),
    ("hash.key.encoding", "key_encoding"),
    ("salt.value", "salt"),
    ("salt.encoding", "salt_encoding"),
    ("salt.position", "salt_position"),
    ("password.encoding", "encoding"),
    ("keylen", "length"),
    ("cost", "cost"),
    ("blockSize", "block_size"),
    ("parallelization", "parallelism"),
];
/// Auth0's defaults for hash settings that are absent.
const DEFAULT_HASH_SETTINGS: [(&str, &str); 6] = [
    ("salt_encoding", "utf8"),
    ("key_encoding", "utf8"),
    ("salt_position", "prefix"),
    ("cost", "16384"),
    ("block_size", "8"),
    ("parallelism", "1"),
];

pub(super) fn read_user(draft: &mut AccountDraft, mut fields: Fields) -> Result<(), String> {
    fields.strip_spreadsheet_apostrophes();
    draft.take_mapped_fields(&mut fields)?;
    let id = user_id(&mut fields)?;
    if let Some(id) = &id {
        draft.set_id(Service::Auth0, id);
    }
    if fields.take_bool("deleted")? == Some(true) {
        return draft.mark_deleted().map_err(|why| format!("deleted: {why}"));
    }
    draft.take_email(&mut fields)?;
    let verified = fields.take_bool("phone_verified")? == Some(true);
    if let Some(phone) = fields.take_text("phone_number")? {
        draft.add_phone(&restore_plus_prefix(phone), verified, true);
    }
    if let Some(name) = fields.take_text("username")? {
        draft.add_username(&name);
    }
    take_identifiers(draft, &mut fields)?;
    take_identities(draft, &mut fields, id.as_deref())?;
    if fields.take_bool("blocked")? == Some(true) {
        draft.restrict("blocked", "blocked");
    }
    // Auth0 blocks this user only from some IP addresses, after failed logins. Holdfast cannot do
    // that, so its restriction applies to all addresses.
    if fields.take("blocked_for").is_some_and(|list| list != "[]") {
        draft.restrict("blocked_for", "brute_force");
    }
    draft.set_create_time(fields.take("created_at"));
    draft.add_time_attribute("last_login_at", fields.take("last_login"));
    take_credentials(draft, &mut fields)?;
    draft.take_profile(&mut fields);
    // The remaining fields are metadata, and profile data from other identity providers.
    draft.add_remaining_fields(fields, &INTERNAL_FIELDS)
}

/// The user's id as in Auth0's tokens, such as `auth0|64b7…`. An export of password hashes has only
/// the ID's part after `|`.
fn user_id(fields: &mut Fields) -> Result<Option<String>, String> {
    if let Some(id) = fields.take_text("user_id")? {
        return Ok(Some(id));
    }
    let chosen = fields.take_text("alt_id")?;
    Ok(match fields.take("id") {
        Some(Value::Object(id)) => {
            let id = chosen.or_else(|| id.get("$oid").and_then(fields::scalar_text));
            id.map(|id| format!("auth0|{id}"))
        }
        id => id.as_ref().and_then(fields::scalar_text),
    })
}

/// Takes the list of identifiers with which the user can log in.
fn take_identifiers(draft: &mut AccountDraft, fields: &mut Fields) -> Result<(), String> {
    for mut identifier in fields.take_objects("identifiers")? {
        let verified = identifier.take_bool("verified")? == Some(true);
        let Some(value) = identifier.take_text("value")? else {
            continue;
        };
        match identifier.take_text("type")?.as_deref() {
            Some("email") => draft.add_email(&value, verified),
            Some("phone" | "phone_number") => draft.add_phone(&value, verified, true),
            _ => draft.add_username(&value),
        }
    }
    Ok(())
}

/// Adds the user's identities at external providers. A CSV export has no list of them, but the
/// user's id begins with the first provider and the subject there.
fn take_identities(draft: &mut AccountDraft, fields: &mut Fields, id: Option<&str>) -> Result<(), String> {
    let identities = fields.take_objects("identities")?;
    if identities.is_empty()
        && let Some((provider, subject)) = id.and_then(|id| id.split_once('|'))
    {
        add_external_identity(draft, provider, None, subject);
    }
    for mut identity in identities {
        let provider = identity.take_text("provider")?.unwrap_or_default();
        let connection = identity.take_text("connection")?;
        if let Some(subject) = identity.take_text("user_id")? {
            add_external_identity(draft, &provider, connection.as_deref(), &subject);
        }
        identity.take("isSocial");
        draft.leave_out_fields("identities.", identity)?;
    }
    Ok(())
}

fn add_external_identity(draft: &mut AccountDraft, provider: &str, connection: Option<&str>, subject: &str) {
    // These are Auth0's own login methods. The account already has their email and phone number.
    if matches!(provider, "" | "auth0" | "email" | "sms") {
        return;
    }
    match (names::known_issuer(provider), subject.split_once('|')) {
        (Some(issuer), _) => draft.add_external(issuer, subject),
        // The provider is only a protocol such as `samlp`, so use the connection as the issuer.
        (None, Some((connection, subject))) => draft.add_external(connection, subject),
        (None, None) => draft.add_external(connection.unwrap_or(provider), subject),
    }
}

fn take_credentials(draft: &mut AccountDraft, fields: &mut Fields) -> Result<(), String> {
    if let Some(hash) = fields.take_text("password_hash")? {
        draft.add_password_part("password_hash", "hash", hash);
    }
    for custom in fields.take_objects("custom_password_hash")? {
        match parse_custom_hash(custom) {
            Ok(parts) => draft.add_password("custom_password_hash", parts),
            Err(why) => draft.report_lost_credential("custom_password_hash", &why),
        }
    }
    for factor in fields.take_objects("mfa_factors")? {
        for (kind, factor) in factor.into_remaining() {
            let field = format!("mfa_factors.{kind}");
            match factor.get("secret").and_then(fields::scalar_text) {
                Some(secret) if kind == "totp" => draft.add_totp(&field, &secret),
                _ => draft
                    .report_lost_factor(&field, "is a kind of second factor that Holdfast does not store"),
            }
        }
    }
    for name in ["multifactor", "guardian_authenticators"] {
        if fields.take(name).is_some_and(|list| list != "[]") {
            draft.mark_has_second_factor(name);
        }
    }
    Ok(())
}

/// Reads a hash in the form in which Auth0 imports the users of other systems.
fn parse_custom_hash(custom: Fields) -> Result<HashParts, String> {
    let mut parts = HashParts::default();
    let mut open: Vec<(String, Value)> = custom.into_remaining().collect();
    while let Some((path, value)) = open.pop() {
        let known = CUSTOM_HASH_FIELDS.iter().find(|(known, _)| *known == path);
        match (value, known) {
            (Value::Object(inner), _) => {
                open.extend(
                    inner
                        .into_iter()
                        .map(|(name, value)| (format!("{path}.{name}"), value)),
                );
            }
            (Value::Null, _) => {}
            (value, Some((_, part))) if let Some(text) = fields::scalar_text(&value) => parts.set(part, text),
            _ => return Err(format!("has the field `{path}`, whose meaning is not known")),
        }
    }
    if let (Some(algorithm), Some(digest)) = (parts.get("algorithm"), parts.get("type")) {
        parts.set("algorithm", format!("{algorithm}-{digest}"));
    }
    for (part, value) in DEFAULT_HASH_SETTINGS {
        parts.set_default(part, value);
    }
    Ok(parts)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{extra_data_labels, read};
    use super::*;

    const AUTH0: Service = Service::Auth0;
    const BCRYPT: &str = "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2";

    #[test]
    fn an_export_of_profiles_is_read() {
        let (account, rest) = read(
            AUTH0,
            json!({
                "user_id": "auth0|64b7f0c2a9d1e30012ab3401", "email": "Ann@example.org", "email_verified": true,
                "username": "ann", "name": "ann@example.org", "given_name": "Ann", "blocked": true,
                "created_at": "2020-10-06T15:35:35.000Z", "last_login": "2026-01-31T12:00:00.000Z",
                "last_ip": "198.51.100.7", "logins_count": 12,
                "identities": [
                    { "provider": "auth0", "user_id": "64b7f0c2a9d1e30012ab3401", "isSocial": false,
                      "connection": "Username-Password-Authentication" },
                    { "provider": "google-oauth2", "user_id": "107691", "isSocial": true,
                      "connection": "google-oauth2" },
                    { "provider": "samlp", "user_id": "acme|a.smith", "connection": "acme" },
                ],
                "app_metadata": { "plan": "gold" },
            }),
        );
        let verified = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "account_id": "auth0|64b7f0c2a9d1e30012ab3401",
                "display_name": "Ann",
                "identifiers": [
                    { "kind": "email", "value": "Ann@example.org", "verification": verified },
                    { "kind": "username", "value": "ann" },
                    { "kind": "external", "issuer": "https://accounts.google.com", "value": "107691",
                      "verification": verified },
                    { "kind": "external", "issuer": "acme", "value": "a.smith", "verification": verified },
                ],
                "attributes": {
                    "app_metadata.plan": "gold", "created_at": { "timestamp": "2020-10-06T15:35:35Z" },
                    "given_name": "Ann", "last_login_at": { "timestamp": "2026-01-31T12:00:00Z" },
                },
                "restrictions": [{ "code": "blocked" }],
            })
        );
        assert_eq!(rest, ["last_ip", "logins_count"]);
    }

    /// The export extension names its fields like columns. In CSV, each text begins with an
    /// apostrophe.
    #[test]
    fn renamed_fields_and_marked_cells_are_read() {
        let (account, _) = read(
            AUTH0,
            json!({
                "Id": "'google-oauth2|107691", "Email": "'ann@example.org", "Email Verified": "true",
                "Name": "''t Hooft", "Connection": "'google-oauth2", "Created At": "2020-10-06T15:35:35.000Z",
                "user_metadata.theme": "'light",
            }),
        );
        assert_eq!(account["account_id"], "google-oauth2|107691");
        assert_eq!(account["display_name"], "'t Hooft");
        assert_eq!(account["identifiers"][1]["value"], "107691");
        assert_eq!(account["attributes"]["user_metadata.theme"], "light");
    }

    #[test]
    fn an_export_of_password_hashes_is_read() {
        let (account, rest) = read(
            AUTH0,
            json!({
                "_id": { "$oid": "64b7f0c2a9d1e30012ab3402" }, "passwordHash": BCRYPT,
                "identifiers": [{ "type": "email", "value": "ann@example.org", "verified": true }],
                "_tmp_is_unique": true, "tenant": "acme",
            }),
        );
        assert_eq!(account["account_id"], "auth0|64b7f0c2a9d1e30012ab3402");
        assert_eq!(account["identifiers"][0]["verification"]["state"], "VERIFIED");
        assert_eq!(rest, ["tenant", "_tmp_is_unique", "password (bcrypt)"]);
    }

    #[test]
    fn hashes_of_other_systems_are_read() {
        let bcrypt = json!({ "algorithm": "bcrypt", "hash": { "value": BCRYPT } });
        let sha = json!({
            "algorithm": "sha256", "hash": { "value": "0f".repeat(32), "encoding": "hex" },
            "salt": { "value": "salt", "position": "prefix" },
        });
        let scrypt =
            json!({ "algorithm": "scrypt", "hash": { "value": "Q".repeat(43), "encoding": "base64" } });
        for (hash, kind) in [
            (bcrypt, "password (bcrypt)"),
            (sha, "password (sha256)"),
            (scrypt, "password (scrypt)"),
            (
                json!({ "algorithm": "rot13", "hash": { "value": "x" } }),
                "lost custom_password_hash",
            ),
            (
                json!({ "algorithm": "bcrypt", "hash": { "value": BCRYPT }, "pepper": "x" }),
                "lost custom_password_hash",
            ),
            (
                json!({ "algorithm": "BCRYPT", "hash": { "value": BCRYPT }, "salt": { "value": "more" } }),
                "password (wrapped)",
            ),
        ] {
            let user = json!({ "user_id": "u-1", "custom_password_hash": hash });
            assert_eq!(extra_data_labels(AUTH0, user), [kind]);
        }
    }

    #[test]
    fn a_user_whose_second_factor_is_not_in_the_file_is_restricted() {
        let app = json!([{ "totp": { "secret": "GEZDGNBVGY3TQOJQ" } }]);
        let sms = json!([{ "phone": { "value": "+12025550119" } }]);
        for (factors, besides, is_restricted) in [
            (app, "one-time codes", false),
            (sms, "lost mfa_factors.phone", true),
            (json!([]), "lost multifactor", true),
        ] {
            let user = json!({ "user_id": "a", "multifactor": ["guardian"], "mfa_factors": factors });
            let (account, rest) = read(AUTH0, user);
            assert_eq!(rest, [besides]);
            assert_eq!(
                account["restrictions"][0]["code"] == "second_factor_lost",
                is_restricted
            );
        }
        let (account, _) = read(
            AUTH0,
            json!({ "user_id": "a", "blocked_for": [{ "ip": "192.0.2.7" }] }),
        );
        assert_eq!(account["restrictions"][0]["code"], "brute_force");
    }
}
