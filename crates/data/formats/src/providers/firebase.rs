//! Firebase Authentication: what `firebase auth:export` writes, as JSON or as CSV, and the users of
//! the Admin SDK.
//!
//! The CSV file has no header. Its 28 columns are followed by an empty one, or by 24 columns for
//! further providers. A password hash can be checked only with the project's hash parameters, which
//! the Firebase console shows.

use serde_json::{Map, Value};

use super::draft::{AccountDraft, restore_plus_prefix};
use super::fields::{self, Fields};
use super::password::{self, HashParts};
use super::{Service, names};
use crate::table::cell;
use crate::{binary, json};

/// The columns of a CSV file, except for those of the providers.
const COLUMNS: [(usize, &str); 12] = [
    (0, "localId"),
    (1, "email"),
    (2, "emailVerified"),
    (3, "passwordHash"),
    (4, "salt"),
    (5, "displayName"),
    (6, "photoUrl"),
    (23, "createdAt"),
    (24, "lastSignedInAt"),
    (25, "phoneNumber"),
    (26, "disabled"),
    (CUSTOM_CLAIMS_COLUMN, "customAttributes"),
];
/// The position of the column with the custom claims.
pub(crate) const CUSTOM_CLAIMS_COLUMN: usize = 27;
/// The external identity providers, each with the position of the first of its four columns.
const FIRST_COLUMN_BY_PROVIDER: [(&str, usize); 10] = [
    ("google.com", 7),
    ("facebook.com", 11),
    ("twitter.com", 15),
    ("github.com", 19),
    ("apple.com", 28),
    ("microsoft.com", 32),
    ("gc.apple.com", 36),
    ("playgames.google.com", 40),
    ("linkedin.com", 44),
    ("yahoo.com", 48),
];
const PROVIDER_COLUMNS: [&str; 4] = ["rawId", "email", "displayName", "photoUrl"];
/// The number of CSV columns if those of all identity providers are present.
const COLUMN_COUNT: usize = 52;
/// The length of a hash of Firebase's own scrypt, in bytes.
const SCRYPT_HASH_BYTES: usize = 64;

/// The names of the columns, if these cells are a row of a CSV file.
pub(crate) fn detect_columns(cells: &[String]) -> Option<Vec<String>> {
    let is_row = cells.len() > CUSTOM_CLAIMS_COLUMN
        && !cells[0].is_empty()
        && matches!(cells[2].to_lowercase().as_str(), "true" | "false");
    if !is_row {
        return None;
    }
    let mut names = vec![String::new(); COLUMN_COUNT];
    for (at, name) in COLUMNS {
        name.clone_into(&mut names[at]);
    }
    for (provider, first) in FIRST_COLUMN_BY_PROVIDER {
        for (at, name) in PROVIDER_COLUMNS.into_iter().enumerate() {
            names[first + at] = format!("{provider}/{name}");
        }
    }
    Some(names)
}

/// Checks that the cells of a row are in their columns. Firebase quotes few values, so a line end
/// in one splits the row, and a comma moves all later cells.
pub(crate) fn check_row(cells: &[String]) -> Result<(), String> {
    let advice = "a value may contain a comma or a line end; put it in quotation marks, or export JSON";
    // Each provider has four columns, and an empty cell may follow the last one.
    let further = cells.len().checked_sub(CUSTOM_CLAIMS_COLUMN + 1);
    if further.is_none_or(|further| further % PROVIDER_COLUMNS.len() > 1) || cells.len() > COLUMN_COUNT + 1 {
        return Err(format!(
            "the row has {} cells instead of 28 or 29: {advice}",
            cells.len()
        ));
    }
    for (at, name) in COLUMNS {
        let text = cells[at].as_str();
        let is_time = || fields::parse_time(&Value::from(text)).is_some();
        let fits = match name {
            "emailVerified" | "disabled" => cell::parse_bool(text).is_ok(),
            "createdAt" => is_time(),
            "lastSignedInAt" => is_time() && !cells[at - 1].is_empty(),
            "customAttributes" => text.starts_with('{'),
            _ => true,
        };
        if !fits && !text.is_empty() {
            return Err(format!(
                "cell {} does not have the form of {name}: {advice}",
                at + 1
            ));
        }
    }
    Ok(())
}

/// Separates a row from its custom claims. Older versions of the Firebase command write the claims
/// as JSON without quotation marks around the cell. So the commas in them would count as
/// separators.
pub(crate) fn split_off_custom_claims(row: &str) -> Option<(String, &str)> {
    let begin = row.find(",{\"")? + 1;
    let end = row.rfind('}')? + 1;
    let claims = row.get(begin..end)?;
    // In a quoted cell, each quotation mark is doubled.
    let is_bare = !claims.starts_with("{\"\"");
    is_bare.then(|| (format!("{}{}", &row[..begin], &row[end..]), claims))
}

pub(super) fn read_user(draft: &mut AccountDraft, mut fields: Fields) -> Result<(), String> {
    draft.take_mapped_fields(&mut fields)?;
    if let Some(id) = fields.take_text_with_alias(["localId", "uid"])? {
        draft.set_id(Service::Firebase, &id);
    }
    draft.take_email(&mut fields)?;
    if let Some(phone) = fields.take_text("phoneNumber")? {
        // Firebase accepts a number only after an SMS code was entered, so it is verified.
        draft.add_phone(&restore_plus_prefix(phone), true, true);
    }
    for mut provider in take_identity_providers(&mut fields)? {
        let name = provider.take_text("providerId")?.unwrap_or_default();
        let subject = provider.take_text_with_alias(["rawId", "uid"])?;
        // `password` and `phone` are Firebase's built-in login methods, not external identities.
        // The account already has their email address and phone number.
        if let Some(subject) = subject.filter(|_| !matches!(name.as_str(), "password" | "phone")) {
            draft.add_external(names::known_issuer(&name).unwrap_or(&name), &subject);
            draft.leave_out_fields("providerUserInfo.", provider)?;
        }
    }
    if fields.take_bool("disabled")? == Some(true) {
        draft.restrict("disabled", "disabled");
    }
    for metadata in fields.take_objects("metadata")? {
        metadata
            .into_remaining()
            .for_each(|(name, value)| fields.add(name, value));
    }
    draft.set_create_time(fields.take("createdAt").or_else(|| fields.take("creationTime")));
    for name in ["lastSignedInAt", "lastLoginAt", "lastSignInTime"] {
        draft.add_time_attribute("last_login_at", fields.take(name));
    }
    draft.take_profile(&mut fields);
    if let Some(picture) = fields.take("photoUrl") {
        draft.add_attribute("picture", picture);
    }
    for name in ["customAttributes", "customClaims"] {
        if let Some(claims) = fields.take(name) {
            draft.add_field("custom_claims", parse_custom_claims(claims))?;
        }
    }
    let salt = fields.take_text_with_alias(["salt", "passwordSalt"])?;
    if let Some(hash) = fields.take_text("passwordHash")? {
        add_firebase_password_hash(draft, hash, salt);
    }
    if fields.take("mfaInfo").is_some() {
        draft.mark_has_second_factor("mfaInfo");
    }
    for mut factors in fields.take_objects("multiFactor")? {
        if factors.take("enrolledFactors").is_some() {
            draft.mark_has_second_factor("multiFactor");
        }
    }
    draft.leave_out_fields("", fields)
}

/// Adds a hash of Firebase's own scrypt, or one that was imported into Firebase.
fn add_firebase_password_hash(draft: &mut AccountDraft, hash: String, salt: Option<String>) {
    const HASH_FIELD: &str = "passwordHash";
    let hash = password::decode_hash_exported_as_bytes(hash);
    let bytes = binary::base64(&hash).unwrap_or_default();
    if bytes == b"REDACTED" {
        return draft.report_lost_credential(
            HASH_FIELD,
            "was withheld; export with the permission firebaseauth.configs.getHashConfig",
        );
    }
    if bytes.len() == SCRYPT_HASH_BYTES {
        return match salt.and_then(|salt| binary::base64(&salt)) {
            Some(salt) => draft.add_password_hash(
                HASH_FIELD,
                password::format_phc("firebase-scrypt", &[], &salt, &bytes),
            ),
            None => draft.report_lost_credential(HASH_FIELD, "has no salt in Base64 beside it"),
        };
    }
    let mut parts = HashParts::default();
    parts.set("hash", hash);
    parts.set("hash_encoding", "base64");
    parts.set("salt", salt.unwrap_or_default());
    parts.set("salt_encoding", "base64");
    draft.add_password(HASH_FIELD, parts);
}

/// Collects the identities at external providers: a list in JSON, or columns in CSV.
fn take_identity_providers(fields: &mut Fields) -> Result<Vec<Fields>, String> {
    let mut providers = fields.take_objects("providerUserInfo")?;
    providers.extend(fields.take_objects("providerData")?);
    for (provider, _) in FIRST_COLUMN_BY_PROVIDER {
        let mut info = Map::new();
        for name in PROVIDER_COLUMNS {
            if let Some(value) = fields.take(&format!("{provider}/{name}")) {
                info.insert(name.to_owned(), value);
            }
        }
        if !info.is_empty() {
            info.insert("providerId".to_owned(), Value::from(provider));
            providers.push(Fields::new(info));
        }
    }
    Ok(providers)
}

/// Parses the custom claims, which Firebase stores as a string that contains JSON.
fn parse_custom_claims(claims: Value) -> Value {
    let object = claims.as_str().and_then(|text| json::parse_object(text).ok());
    object.map_or(claims, Value::Object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::read;
    use super::*;

    #[test]
    fn an_exported_user_is_read() {
        let (account, rest) = read(
            Service::Firebase,
            json!({
                "localId": "h4G9sK2mQ7vX1cB5nL8dT3wE6rY0", "email": "ivo@example.org", "emailVerified": false,
                "passwordHash": "A".repeat(86), "salt": "c2FsdA==", "displayName": "Ivo",
                "createdAt": "1601998535000", "lastSignedInAt": "1701998535000", "disabled": true,
                "phoneNumber": "+12025550119", "customAttributes": "{\"role\":\"admin\"}",
                "providerUserInfo": [
                    { "providerId": "google.com", "rawId": "107691", "email": "ivo@example.org" },
                    { "providerId": "password", "rawId": "ivo@example.org" },
                ],
            }),
        );
        let verified = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "account_id": "h4G9sK2mQ7vX1cB5nL8dT3wE6rY0",
                "display_name": "Ivo",
                "identifiers": [
                    { "kind": "email", "value": "ivo@example.org" },
                    { "kind": "phone", "value": "+12025550119", "verification": verified },
                    { "kind": "external", "issuer": "https://accounts.google.com", "value": "107691",
                      "verification": verified },
                ],
                "attributes": {
                    "created_at": { "timestamp": "2020-10-06T15:35:35Z" }, "custom_claims.role": "admin",
                    "last_login_at": { "timestamp": "2023-12-08T01:22:15Z" },
                },
                "restrictions": [{ "code": "disabled" }],
            })
        );
        assert_eq!(rest, ["providerUserInfo.email", "password (firebase-scrypt)"]);
    }

    #[test]
    fn a_user_of_the_admin_sdk_is_read() {
        let (account, rest) = read(
            Service::Firebase,
            json!({
                "uid": "u1", "metadata": { "creationTime": "Tue, 06 Oct 2020 15:35:35 GMT" },
                "passwordHash": "A".repeat(86), "passwordSalt": "c2FsdA==", "customClaims": { "tier": 2 },
                "providerData": [{ "providerId": "github.com", "uid": "4711" }],
                "multiFactor": { "enrolledFactors": [{ "factorId": "phone" }] },
            }),
        );
        assert_eq!(
            (&account["account_id"], &account["identifiers"][0]["value"]),
            (&json!("u1"), &json!("4711"))
        );
        let attributes =
            json!({ "created_at": { "timestamp": "2020-10-06T15:35:35Z" }, "custom_claims.tier": 2 });
        assert_eq!(account["attributes"], attributes);
        assert_eq!(rest, ["password (firebase-scrypt)", "lost multiFactor"]);
    }

    #[test]
    fn only_a_hash_of_firebase_is_labelled_as_one() {
        let bcrypt = "JDJ5JDA1JHRBdDZscHhhb3lHTHZlSThpWDFhMXVDSGZPbk9sSFY1SnNmbnd5LmxCaUMzRzNYSGFHWk8y";
        for (hash, salt, expected) in [
            (bcrypt, "", "password (bcrypt)"),
            (&"A".repeat(86), "", "lost passwordHash"),
            (&"A".repeat(43), "c2FsdA==", "lost passwordHash"),
            ("UkVEQUNURUQ=", "c2FsdA==", "lost passwordHash"),
        ] {
            let user = json!({ "localId": "u1", "passwordHash": hash, "salt": salt });
            assert_eq!(read(Service::Firebase, user).1, [expected], "{hash}");
        }
    }

    #[test]
    fn bare_claims_are_separated_from_their_row() {
        let (row, claims) = split_off_custom_claims(r#"a,false,{"role":"admin","level":3},"#).unwrap();
        assert_eq!(
            (row.as_str(), claims),
            ("a,false,,", r#"{"role":"admin","level":3}"#)
        );
        assert_eq!(
            split_off_custom_claims(r#"a,false,"{""role"":""admin""}","#),
            None
        );
        assert_eq!(split_off_custom_claims("a,false,,"), None);
    }

    #[test]
    fn a_row_without_a_header_is_recognized() {
        let mut cells = vec![String::new(); 29];
        cells[0] = "Zk3Q".to_owned();
        assert_eq!(detect_columns(&cells), None);
        cells[2] = "false".to_owned();
        let names = detect_columns(&cells).unwrap();
        assert_eq!(names[7], "google.com/rawId");
        assert_eq!(names[51], "yahoo.com/photoUrl");
        let (account, _) = read(
            Service::Firebase,
            json!({ "localId": "Zk3Q", "emailVerified": "false", "github.com/rawId": "4711" }),
        );
        assert_eq!(account["identifiers"][0]["issuer"], "github");
    }
}
