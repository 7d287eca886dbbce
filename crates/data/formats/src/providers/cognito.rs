//! Amazon Cognito: the output of `aws cognito-idp list-users`, and the CSV table that Cognito
//! imports. Neither has passwords.

use super::Service;
use super::draft::{AccountDraft, restore_plus_prefix};
use super::fields::{self, Fields};
use super::login_block::{self, LoginEffect};
use super::names;

/// Fields that Cognito keeps only for its own use.
const INTERNAL_FIELDS: [&str; 2] = ["UserLastModifiedDate", "updated_at"];
/// Fields that show that the user has a second factor. Cognito never exports its secret.
const MFA_FIELDS: [&str; 4] = [
    "cognito:mfa_enabled",
    "MFAOptions",
    "UserMFASettingList",
    "PreferredMfaSetting",
];

pub(super) fn read_user(draft: &mut AccountDraft, mut fields: Fields) -> Result<(), String> {
    flatten_attributes(&mut fields)?;
    draft.take_mapped_fields(&mut fields)?;
    let username = match fields.take_text("cognito:username")? {
        Some(name) => Some(name),
        None => fields.take_text("username")?,
    };
    let username_as_id = username.clone().filter(|name| is_uuid(name));
    if let Some(id) = fields.take_text("sub")?.or(username_as_id) {
        draft.set_id(Service::Cognito, &id);
    }
    draft.take_email(&mut fields)?;
    let verified = fields.take_bool("phone_number_verified")? == Some(true);
    if let Some(phone) = fields.take_text("phone_number")? {
        draft.add_phone(&restore_plus_prefix(phone), verified, true);
    }
    let subjects = take_identities(draft, &mut fields)?;
    // For users of other providers, Cognito generates a name such as `google_107691`. Do not import
    // such a generated user name.
    let is_made_up = |name: &str| is_uuid(name) || subjects.iter().any(|subject| name.ends_with(subject));
    if let Some(name) = username.filter(|name| !is_made_up(name)) {
        draft.add_username(&name);
    }
    if fields.take_bool("enabled")? == Some(false) {
        draft.restrict("Enabled", "disabled");
    }
    if let Some(status) = fields.take_text("UserStatus")? {
        match login_block::status_effect(&status) {
            LoginEffect::None => {}
            LoginEffect::Restrict(code, _) => draft.restrict("UserStatus", &code),
            LoginEffect::Deleted | LoginEffect::Unknown => draft.restrict("UserStatus", "unknown_status"),
        }
        if !matches!(status.as_str(), "CONFIRMED" | "EXTERNAL_PROVIDER") {
            draft.add_attribute("user_status", status.into());
        }
    }
    for name in MFA_FIELDS {
        if let Some(value) = fields.take(name) {
            draft.add_factor_flag(
                name,
                &fields::scalar_text(&value).unwrap_or_else(|| value.to_string()),
            );
        }
    }
    draft.set_create_time(fields.take("UserCreateDate"));
    draft.take_profile(&mut fields);
    draft.add_remaining_fields(fields, &INTERNAL_FIELDS)
}

/// Turns Cognito's list of attributes into fields, so that JSON has the same fields as CSV.
fn flatten_attributes(fields: &mut Fields) -> Result<(), String> {
    let mut attributes = fields.take_objects("Attributes")?;
    attributes.extend(fields.take_objects("UserAttributes")?);
    for mut attribute in attributes {
        let name = attribute.take_text("Name")?;
        if let (Some(name), Some(value)) = (name, attribute.take("Value")) {
            fields.add(name, value);
        }
    }
    Ok(())
}

/// Adds the user's identities at external providers. Returns their subjects.
fn take_identities(draft: &mut AccountDraft, fields: &mut Fields) -> Result<Vec<String>, String> {
    let mut subjects = Vec::new();
    for mut identity in fields.take_objects("identities")? {
        let provider = identity.take_text("providerName")?.unwrap_or_default();
        let kind = identity.take_text("providerType")?.unwrap_or_default();
        let issuer = identity.take_text("issuer")?;
        let Some(subject) = identity.take_text("userId")? else {
            continue;
        };
        let issuer = match (names::known_issuer(&kind), issuer) {
            (Some(known), _) => known.to_owned(),
            (None, Some(issuer)) => issuer,
            (None, None) => provider,
        };
        draft.add_external(&issuer, &subject);
        subjects.push(subject);
    }
    Ok(subjects)
}

/// Whether the text is a UUID. Cognito uses one as user name if users do not choose their own.
fn is_uuid(text: &str) -> bool {
    text.len() == 36
        && text.bytes().enumerate().all(|(at, byte)| match at {
            8 | 13 | 18 | 23 => byte == b'-',
            _ => byte.is_ascii_hexdigit(),
        })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::read;
    use super::*;

    #[test]
    fn a_listed_user_is_read() {
        let identities = r#"[{"userId":"107691","providerName":"Google","providerType":"Google","issuer":null,
                              "primary":true,"dateCreated":1601998535000}]"#;
        let (account, rest) = read(
            Service::Cognito,
            json!({
                "Username": "google_107691", "Enabled": false, "UserStatus": "EXTERNAL_PROVIDER",
                "UserCreateDate": 1_601_998_535.683, "UserLastModifiedDate": 1_601_998_535.683,
                "Attributes": [
                    { "Name": "sub", "Value": "8c5f2e17-6b3d-4a90-b1e8-d4f7a0c93b26" },
                    { "Name": "email", "Value": "ann@example.org" },
                    { "Name": "email_verified", "Value": "true" },
                    { "Name": "identities", "Value": identities },
                    { "Name": "custom:plan", "Value": "gold" },
                ],
            }),
        );
        let verified = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "account_id": "8c5f2e17-6b3d-4a90-b1e8-d4f7a0c93b26",
                "identifiers": [
                    { "kind": "email", "value": "ann@example.org", "verification": verified },
                    { "kind": "external", "issuer": "https://accounts.google.com", "value": "107691",
                      "verification": verified },
                ],
                "attributes": {
                    "created_at": { "timestamp": "2020-10-06T15:35:35.683Z" }, "custom.plan": "gold",
                },
                "restrictions": [{ "code": "disabled" }],
            })
        );
        assert_eq!(rest, ["UserLastModifiedDate"]);
    }

    #[test]
    fn a_row_of_the_table_is_read() {
        let (account, rest) = read(
            Service::Cognito,
            json!({
                "name": "Ann Smith", "email": "ann@example.org", "email_verified": "FALSE", "locale": "pt_PT",
                "zoneinfo": "Europe/Lisbon", "phone_number": "351211234567", "phone_number_verified": "TRUE",
                "cognito:mfa_enabled": "FALSE", "cognito:username": "ann",
            }),
        );
        assert_eq!(account.get("account_id"), None, "the table has no ids");
        assert_eq!(account["locale"], "pt-PT");
        assert_eq!(account["time_zone"], "Europe/Lisbon");
        let values: Vec<_> = account["identifiers"].as_array().unwrap().iter().collect();
        assert_eq!(values[0].get("verification"), None);
        assert_eq!(values[1]["value"], "+351211234567");
        assert_eq!(values[1]["verification"]["state"], "VERIFIED");
        assert_eq!(values[2]["value"], "ann");
        assert!(rest.is_empty(), "{rest:?}");
    }

    #[test]
    fn a_status_that_forbids_logins_is_kept() {
        for (status, code) in [
            ("COMPROMISED", "compromised"),
            ("ARCHIVED", "archived"),
            ("UNCONFIRMED", "unconfirmed"),
            ("NEW_IN_2030", "unknown_status"),
        ] {
            let (account, _) = read(
                Service::Cognito,
                json!({ "Username": "ann", "UserStatus": status }),
            );
            assert_eq!(account["restrictions"][0]["code"], code);
        }
        let (account, _) = read(
            Service::Cognito,
            json!({ "Username": "ann", "UserStatus": "UNCONFIRMED" }),
        );
        assert_eq!(account["attributes"]["user_status"], "UNCONFIRMED");
    }
}
