//! Keycloak: exported realms and files of users (`acme-realm.json`, `acme-users-0.json`), and the
//! lists of its API.

use holdfast_client::v1;
use prost_types::Duration;
use serde_json::Value;

use super::Service;
use super::credential::{self, Credential};
use super::draft::Draft;
use super::fields::{self, Fields};
use super::names;
use crate::{binary, json};

/// Fields that Keycloak calculates from others.
const DERIVED: [&str; 4] = ["totp", "disableableCredentialTypes", "access", "self"];
/// Fields that decide what a user may do, each with the name of its attribute.
const ROLES: [(&str, &str); 5] = [
    ("realmRoles", "realm_roles"),
    ("clientRoles", "client_roles"),
    ("groups", "groups"),
    ("requiredActions", "required_actions"),
    ("serviceAccountClientId", "service_account"),
];

pub(super) fn account(mut fields: Fields) -> Result<Draft, String> {
    let mut draft = Draft::default();
    if let Some(id) = fields.text("id")? {
        if id.starts_with("f:") {
            let why = "this user belongs to another user store, such as LDAP, and only the roles and attributes \
                       are in this file; export the user from there";
            return Err(format!("id: {why}"));
        }
        draft.id(Service::Keycloak, &id);
    }
    draft.take_email(&mut fields)?;
    if let Some(name) = fields.text("username")? {
        draft.username(&name);
    }
    if fields.truth("enabled")? == Some(false) {
        draft.restrict("disabled");
    }
    draft.created(fields.take("createdTimestamp"));
    for mut identity in fields.objects("federatedIdentities")? {
        let provider = identity.text("identityProvider")?.unwrap_or_default();
        if let Some(subject) = identity.text("userId")? {
            draft.external(names::issuer(&provider).unwrap_or(&provider), &subject);
        }
        draft.leave_out("federatedIdentities.", identity);
    }
    for credential in fields.objects("credentials")? {
        take_credential(&mut draft, credential)?;
    }
    for (field, attribute) in ROLES
        .into_iter()
        .chain([("firstName", "given_name"), ("lastName", "family_name")])
    {
        if let Some(value) = fields.take(field) {
            draft.attribute(attribute, value);
        }
    }
    take_attributes(&mut draft, &mut fields);
    for name in DERIVED {
        fields.take(name);
    }
    draft.leave_out("", fields);
    Ok(draft)
}

/// Takes the attributes that the realm defines. Keycloak keeps each of them as a list.
fn take_attributes(draft: &mut Draft, fields: &mut Fields) {
    let Some(Value::Object(attributes)) = fields.take("attributes") else {
        return;
    };
    let single = |value: Value| match value {
        Value::Array(mut list) if list.len() == 1 => list.remove(0),
        value => value,
    };
    let attributes = attributes.into_iter();
    let mut attributes = Fields::new(attributes.map(|(name, value)| (name, single(value))).collect());
    let verified =
        matches!(attributes.take("phone_number_verified"), Some(Value::String(text)) if text == "true");
    match attributes.take("phone_number") {
        // Keycloak does not use the phone number for logins.
        Some(Value::String(number)) => draft.phone(&number, verified, false),
        number => draft.attribute("phone_number", number.unwrap_or_default()),
    }
    draft.take_profile(&mut attributes);
    for (name, value) in attributes.rest() {
        // Users may edit these attributes, so none of them may get the name of a role attribute.
        let attribute = names::attribute(&name).unwrap_or_default();
        let first = attribute.split('.').next();
        if ROLES.iter().any(|(_, role)| first == Some(*role)) {
            let why = "the account's roles have this name";
            draft.rest.leave_out(&format!("attributes.{name}"), &value, why);
        } else {
            draft.attribute(&name, value);
        }
    }
}

fn take_credential(draft: &mut Draft, mut fields: Fields) -> Result<(), String> {
    let kind = fields.text("type")?.unwrap_or_default();
    let name = fields.take_single("userLabel").unwrap_or_default();
    let mut part = |name: &str| match fields.take(name) {
        Some(Value::String(text)) => json::object(&text).map(Value::Object).unwrap_or_default(),
        _ => Value::Null,
    };
    let (secret, data) = (part("secretData"), part("credentialData"));
    let credential = match kind.as_str() {
        "password" => password(&secret, &data),
        "otp" => one_time_codes(&secret, &data),
        "webauthn" | "webauthn-passwordless" => passkey(&data),
        _ => None,
    };
    match credential {
        Some(credential) => draft.rest.credentials.push(credential.named(name)),
        None => {
            let why = "its kind is unknown, or its data is damaged";
            draft
                .rest
                .leave_out(&format!("credentials.{kind}"), &Value::from(true), why);
        }
    }
    Ok(())
}

/// The hash of a password, with its parameters.
fn password(secret: &Value, data: &Value) -> Option<Credential> {
    let bytes = |name: &str| credential::bytes(secret.get(name)?.as_str()?, "base64");
    let (hash, salt) = (bytes("value")?, bytes("salt")?);
    let iterations = data.get("hashIterations")?.as_u64()?;
    let (algorithm, parameters) = match data.get("algorithm")?.as_str()? {
        "argon2" => {
            let parameter = |name: &str| data.pointer(&format!("/additionalParameters/{name}/0"))?.as_str();
            let version = if parameter("version") == Some("1.0") {
                16
            } else {
                19
            };
            let (memory, lanes) = (parameter("memory")?, parameter("parallelism")?);
            (
                format!("argon2{}$v={version}", parameter("type").unwrap_or("id")),
                format!("m={memory},t={iterations},p={lanes}"),
            )
        }
        algorithm => {
            // Keycloak's first algorithm has no suffix and uses SHA-1.
            let algorithm = if algorithm == "pbkdf2" {
                "pbkdf2-sha1"
            } else {
                algorithm
            };
            (algorithm.to_owned(), format!("i={iterations},l={}", hash.len()))
        }
    };
    Some(Credential::from_parts(&algorithm, &parameters, &salt, &hash))
}

/// The secret of an authenticator app.
fn one_time_codes(secret: &Value, data: &Value) -> Option<Credential> {
    if data.get("subType")?.as_str()? != "totp" {
        return None;
    }
    let value = secret.get("value")?.as_str()?;
    let secret = match data.get("secretEncoding").and_then(Value::as_str) {
        Some("BASE32") => binary::base32(value)?,
        _ => value.as_bytes().to_vec(),
    };
    let algorithm = match data.get("algorithm")?.as_str()? {
        "HmacSHA1" => v1::TotpAlgorithm::Sha1,
        "HmacSHA256" => v1::TotpAlgorithm::Sha256,
        "HmacSHA512" => v1::TotpAlgorithm::Sha512,
        _ => return None,
    };
    let number = |name: &str| fields::text(data.get(name)?)?.parse::<u32>().ok();
    let totp = v1::Totp {
        secret: secret.into(),
        algorithm: algorithm.into(),
        digits: number("digits")?,
        period: Some(Duration {
            seconds: number("period")?.into(),
            nanos: 0,
        }),
    };
    Some(v1::credential::Value::Totp(totp).into())
}

/// A passkey, or a security key as a second factor. Keycloak stores both in the same way.
fn passkey(data: &Value) -> Option<Credential> {
    let bytes = |name: &str| binary::base64(data.get(name)?.as_str()?);
    let transports = data.get("transports").and_then(Value::as_array);
    let passkey = v1::Passkey {
        raw_id: bytes("credentialId")?.into(),
        public_key: bytes("credentialPublicKey")?.into(),
        sign_count: data.get("counter")?.as_u64()?.try_into().ok()?,
        transports: transports
            .into_iter()
            .flatten()
            .filter_map(fields::text)
            .collect(),
        ..Default::default()
    };
    Some(v1::credential::Value::Passkey(passkey).into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{kinds, read};
    use super::*;

    #[test]
    fn an_exported_user_is_read() {
        let (account, rest) = read(
            Service::Keycloak,
            json!({
                "id": "3e9b6c1d-8a47-4f02-9d35-b7c0e1f2a684", "createdTimestamp": 1_585_699_200_000_i64,
                "username": "paul@example.org", "email": "paul@example.org", "emailVerified": true,
                "enabled": false, "firstName": "Paul", "lastName": "Ortiz", "totp": true, "notBefore": 0,
                "attributes": {
                    "phoneNumber": ["+44 20 7946 0020"], "locale": ["de"], "Marketing-Mail.Weekly": ["true"],
                    "realm_roles": ["admin"],
                },
                "federatedIdentities": [
                    { "identityProvider": "google", "userId": "107691", "userName": "paul" },
                ],
                "realmRoles": ["offline_access"], "clientRoles": { "account": ["view-profile"] }, "groups": [],
            }),
        );
        let verified = json!({ "state": "VERIFIED", "method": "import" });
        assert_eq!(
            account,
            json!({
                "account_id": "3e9b6c1d-8a47-4f02-9d35-b7c0e1f2a684",
                "display_name": "Paul Ortiz",
                "locale": "de",
                "identifiers": [
                    { "kind": "email", "value": "paul@example.org", "verification": verified },
                    { "kind": "external", "issuer": "https://accounts.google.com", "value": "107691",
                      "verification": verified },
                    { "kind": "phone", "value": "+44 20 7946 0020", "login_enabled": false },
                ],
                "attributes": {
                    "client_roles.account": ["view-profile"],
                    "created_at": { "timestamp": "2020-04-01T00:00:00Z" },
                    "family_name": "Ortiz", "given_name": "Paul", "marketing_mail.weekly": "true",
                    "realm_roles": ["offline_access"],
                },
                "restrictions": [{ "code": "disabled" }],
            })
        );
        assert_eq!(rest, ["federatedIdentities.userName", "attributes.realm_roles"]);
    }

    #[test]
    fn credentials_are_recognized() {
        let credential = |kind: &str, secret: Value, data: Value| json!({ "type": kind, "secretData": secret.to_string(), "credentialData": data.to_string() });
        let hash = json!({ "value": "aGFzaA==", "salt": "c2FsdA==" });
        let parameters = json!({
            "type": ["id"], "version": ["1.3"], "memory": ["7168"], "parallelism": ["1"],
        });
        let user = json!({ "credentials": [
            credential("password", hash.clone(), json!({ "hashIterations": 27_500, "algorithm": "pbkdf2-sha256" })),
            credential("password", hash, json!({
                "hashIterations": 5, "algorithm": "argon2", "additionalParameters": parameters,
            })),
            credential("otp", json!({ "value": "secret" }), json!({
                "subType": "totp", "digits": 6, "period": 30, "algorithm": "HmacSHA1",
            })),
            credential("webauthn", json!({}), json!({})),
            credential("webauthn-passwordless", json!({}), json!({
                "credentialId": "_-8=", "counter": 7, "credentialPublicKey": "oQ", "transports": ["usb"],
            })),
            { "type": "password", "value": "correct horse" },
        ] });
        assert_eq!(
            kinds(Service::Keycloak, user),
            [
                "credentials.webauthn",
                "credentials.password",
                "password (pbkdf2-sha256)",
                "password (argon2id)",
                "one-time codes",
                "passkey",
            ]
        );
    }

    #[test]
    fn a_user_of_another_store_is_rejected() {
        let Value::Object(user) = json!({ "id": "f:ldap:paul", "realmRoles": ["a"] }) else {
            panic!("an object")
        };
        let why = Service::Keycloak.account(user).unwrap_err();
        assert!(
            why.starts_with("field `id`: this user belongs to another user store"),
            "{why}"
        );
    }
}
