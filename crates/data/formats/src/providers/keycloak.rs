//! Keycloak: exported realms and files of users (`acme-realm.json`, `acme-users-0.json`), and the
//! lists of its API.

mod credentials;

use serde_json::Value;

use super::Service;
use super::draft::AccountDraft;
use super::fields::Fields;
use super::names;

/// Fields that Keycloak calculates from others.
const DERIVED_FIELDS: [&str; 3] = ["disableableCredentialTypes", "access", "self"];
/// Fields that decide what a user may do, each with the name of its attribute.
const ROLE_FIELDS: [(&str, &str); 5] = [
    ("realmRoles", "realm_roles"),
    ("clientRoles", "client_roles"),
    ("groups", "groups"),
    ("requiredActions", "required_actions"),
    ("serviceAccountClientId", "service_account"),
];

pub(super) fn read_user(draft: &mut AccountDraft, mut fields: Fields) -> Result<(), String> {
    draft.take_mapped_fields(&mut fields)?;
    let id = fields.take_text("id")?;
    if let Some(id) = &id {
        if id.starts_with("f:") {
            let why = "this user belongs to another user store, such as LDAP, and only the roles and attributes \
                       are in this file; export the user from there";
            return Err(format!("id: {why}"));
        }
        draft.set_id(Service::Keycloak, id);
    }
    draft.take_email(&mut fields)?;
    if let Some(name) = fields.take_text("username")? {
        draft.add_username(&name);
    }
    // Keycloak itself treats a user without `enabled` as disabled.
    if fields.take_bool("enabled")? != Some(true) {
        draft.restrict("enabled", "disabled");
    }
    draft.set_create_time(fields.take("createdTimestamp"));
    for mut identity in fields.take_objects("federatedIdentities")? {
        let provider = identity.take_text("identityProvider")?.unwrap_or_default();
        if let Some(subject) = identity.take_text("userId")? {
            draft.add_external(names::known_issuer(&provider).unwrap_or(&provider), &subject);
        }
        draft.leave_out_fields("federatedIdentities.", identity)?;
    }
    for credential in fields.take_objects("credentials")? {
        credentials::add_credential(draft, credential, id.as_deref())?;
    }
    if fields.take_bool("totp")? == Some(true) {
        draft.mark_has_second_factor("totp");
    }
    for (field, attribute) in ROLE_FIELDS
        .into_iter()
        .chain([("firstName", "given_name"), ("lastName", "family_name")])
    {
        if let Some(value) = fields.take(field) {
            draft.add_field(attribute, value)?;
        }
    }
    take_attributes(draft, &mut fields)?;
    for name in DERIVED_FIELDS {
        fields.take(name);
    }
    draft.leave_out_fields("", fields)
}

/// Takes the attributes that the realm defines. Keycloak keeps each of them as a list.
fn take_attributes(draft: &mut AccountDraft, fields: &mut Fields) -> Result<(), String> {
    let single = |value: Value| match value {
        Value::Array(mut list) if list.len() == 1 => list.remove(0),
        value => value,
    };
    let mut attributes = Fields::default();
    for (name, value) in fields
        .take_objects("attributes")?
        .into_iter()
        .flat_map(Fields::into_remaining)
    {
        attributes.add(name, single(value));
    }
    draft.take_mapped_fields(&mut attributes)?;
    let verified =
        matches!(attributes.take("phone_number_verified"), Some(Value::String(text)) if text == "true");
    match attributes.take("phone_number") {
        // Keycloak does not use the phone number for logins.
        Some(Value::String(number)) => draft.add_phone(&number, verified, false),
        number => draft.add_attribute("phone_number", number.unwrap_or_default()),
    }
    draft.take_profile(&mut attributes);
    for (name, value) in attributes.into_remaining() {
        // Users may edit these attributes. None may take the name of an attribute that holds roles,
        // or users could grant themselves roles.
        let attribute = names::to_attribute_name(&name);
        let first = attribute.split('.').next();
        if ROLE_FIELDS.iter().any(|(_, role)| first == Some(*role)) {
            let why = "the account's roles have this name";
            draft.rest.leave_out(&format!("attributes.{name}"), &value, why);
        } else {
            draft.add_field(&name, value)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{extra_data_labels, read};
    use super::*;

    #[test]
    fn an_exported_user_is_read() {
        let (account, rest) = read(
            Service::Keycloak,
            json!({
                "id": "3e9b6c1d-8a47-4f02-9d35-b7c0e1f2a684", "createdTimestamp": 1_585_699_200_000_i64,
                "username": "paul@example.org", "email": "paul@example.org", "emailVerified": true,
                "enabled": false, "firstName": "Paul", "lastName": "Ortiz", "totp": false, "notBefore": 0,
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
        let hash = json!({ "value": "Q".repeat(43), "salt": "c2FsdA==" });
        let parameters = json!({
            "type": ["id"], "version": ["1.3"], "memory": ["7168"], "parallelism": ["1"],
        });
        let user = json!({ "credentials": [
            credential("password", hash.clone(), json!({ "hashIterations": 27_500, "algorithm": "pbkdf2-sha256" })),
            credential("otp", json!({ "value": "twenty random digits" }), json!({
                "subType": "totp", "digits": 6, "period": 30, "algorithm": "HmacSHA1",
            })),
            credential("webauthn", json!({}), json!({})),
            credential("webauthn-passwordless", json!({}), json!({
                "credentialId": "_-8=", "counter": 7, "credentialPublicKey": "oQ", "transports": ["usb"],
            })),
            credential("recovery-authn-codes", json!({ "codes": [{ "encodedHashedValue": "A".repeat(86) }] }), json!({
                "algorithm": "RS512", "hashIterations": 1,
            })),
            { "type": "password-history", "hashedSaltedValue": "x" },
        ] });
        assert_eq!(
            extra_data_labels(Service::Keycloak, user),
            [
                "credentials.password-history",
                "password (pbkdf2-sha256)",
                "one-time codes",
                "passkey",
                "recovery codes",
                "lost credentials.webauthn",
            ]
        );
        let argon2 =
            json!({ "hashIterations": 5, "algorithm": "argon2", "additionalParameters": parameters });
        let bcrypt =
            json!({ "value": "$2y$05$tAt6lpxaoyGLveI8iX1a1uCHfOnOlHV5Jsfnwy.lBiC3G3XHaGZO2", "salt": "" });
        let old_app = json!({ "type": "totp", "hashedSaltedValue": "twenty random digits", "digits": 8 });
        for (credential, expected) in [
            (credential("password", hash, argon2), "password (argon2id)"),
            (
                credential(
                    "password",
                    bcrypt,
                    json!({ "algorithm": "bcrypt", "hashIterations": 5 }),
                ),
                "password (bcrypt)",
            ),
            (old_app, "one-time codes"),
            (
                json!({ "type": "password", "value": "correct horse" }),
                "lost credentials.password",
            ),
        ] {
            assert_eq!(
                extra_data_labels(Service::Keycloak, json!({ "credentials": [credential] })),
                [expected]
            );
        }
    }

    #[test]
    fn a_passkey_keeps_its_model_and_its_user_handle() {
        let data = json!({
            "credentialId": "_-8=", "counter": 7, "credentialPublicKey": "oQ",
            "aaguid": "01010101-0101-0101-0101-010101010101",
        });
        let user = json!({ "id": "u-1", "credentials": [{ "type": "webauthn", "credentialData": data.to_string() }] });
        let user = user.as_object().unwrap().clone();
        let (_, rest) = Service::Keycloak
            .convert_to_account(user, &std::sync::Arc::default())
            .unwrap();
        let holdfast_wire::v1::credential::Value::Passkey(passkey) = &rest.credentials[0].value else {
            panic!("a passkey")
        };
        assert_eq!(
            (&passkey.aaguid[..], &passkey.user_handle[..]),
            (&[1; 16][..], &b"u-1"[..])
        );
        assert!(passkey.second_factor);
    }

    #[test]
    fn doubt_restricts_a_user() {
        let counted = json!([{ "type": "hotp", "hashedSaltedValue": "twenty random digits" }]);
        for (user, code) in [
            (json!({ "id": "a" }), "disabled"),
            (
                json!({ "id": "a", "enabled": true, "totp": true }),
                "second_factor_lost",
            ),
            (
                json!({ "id": "a", "enabled": true, "credentials": counted }),
                "second_factor_lost",
            ),
        ] {
            assert_eq!(
                read(Service::Keycloak, user).0["restrictions"],
                json!([{ "code": code }])
            );
        }
    }

    #[test]
    fn attributes_may_be_in_a_list() {
        let user = json!({ "id": "a", "attributes": [{ "plan": ["gold"] }, { "team": ["red"] }] });
        assert_eq!(
            read(Service::Keycloak, user).0["attributes"],
            json!({ "plan": "gold", "team": "red" })
        );
    }

    #[test]
    fn a_user_of_another_store_is_rejected() {
        let Value::Object(user) = json!({ "id": "f:ldap:paul", "realmRoles": ["a"] }) else {
            panic!("an object")
        };
        let why = Service::Keycloak
            .convert_to_account(user, &std::sync::Arc::default())
            .unwrap_err();
        assert!(
            why.starts_with("field `id`: this user belongs to another user store"),
            "{why}"
        );
    }
}
