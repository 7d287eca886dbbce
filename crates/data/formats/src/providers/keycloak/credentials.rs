//! The credentials of a Keycloak user.
//!
//! Since Keycloak 8, their data is JSON in the texts `secretData` and `credentialData`. Older
//! exports have the same fields in the credential itself.

use holdfast_wire::v1;
use serde_json::Value;

use crate::binary;
use crate::providers::credential::{self, Credential};
use crate::providers::draft::AccountDraft;
use crate::providers::fields::{self, Fields};
use crate::providers::password::{self, HashParts};

/// Keycloak's Argon2 parameters, each with the hash setting that it maps to.
const ARGON2_PARAMETERS: [(&str, &str); 5] = [
    ("hashLength", "length"),
    ("memory", "memory"),
    ("type", "type"),
    ("version", "version"),
    ("parallelism", "parallelism"),
];

const DAMAGED_CREDENTIAL_MESSAGE: &str = "is damaged or incomplete";

/// Adds a credential of the user with this id.
pub(super) fn add_credential(
    draft: &mut AccountDraft,
    mut fields: Fields,
    user: Option<&str>,
) -> Result<(), String> {
    let kind = fields.take_text("type")?.unwrap_or_default();
    let field = format!("credentials.{kind}");
    let name = fields.take_scalar("userLabel").unwrap_or_default();
    for part in ["secretData", "credentialData"] {
        // Ignore invalid JSON here. The fields that it lacks are reported below.
        let inner = fields.take_objects(part).unwrap_or_default();
        inner
            .into_iter()
            .flat_map(Fields::into_remaining)
            .for_each(|(name, value)| fields.add(name, value));
    }
    let factor = match kind.as_str() {
        "password" => {
            match parse_password(&mut fields) {
                Ok(parts) => draft.add_password(&field, parts),
                Err(why) => draft.report_lost_credential(&field, &why),
            }
            return Ok(());
        }
        "password-history" => {
            draft
                .rest
                .leave_out_credential(&field, "Holdfast keeps no earlier passwords");
            return Ok(());
        }
        "otp" | "totp" | "hotp" => parse_totp(&kind, &mut fields),
        "webauthn" | "webauthn-passwordless" => parse_passkey(&mut fields, user, kind == "webauthn")
            .ok_or_else(|| DAMAGED_CREDENTIAL_MESSAGE.to_owned()),
        "recovery-authn-codes" => {
            parse_recovery_codes(&mut fields).ok_or_else(|| DAMAGED_CREDENTIAL_MESSAGE.to_owned())
        }
        _ => Err("is a kind of credential that Holdfast does not store".to_owned()),
    };
    match factor {
        Ok(credential) => draft.add_credential(&field, credential.with_name(name)),
        Err(why) => draft.report_lost_factor(&field, &why),
    }
    Ok(())
}

/// The hash of a password, with its parameters.
fn parse_password(fields: &mut Fields) -> Result<HashParts, String> {
    let mut parts = HashParts::default();
    let hash = fields.take_text_with_alias(["hashedSaltedValue", "value"])?;
    parts.set(
        "hash",
        hash.ok_or("has no hash; Keycloak's API omits it, but `kc.sh export` writes it")?,
    );
    for (field, part) in [
        ("salt", "salt"),
        ("hashIterations", "iterations"),
        ("algorithm", "algorithm"),
    ] {
        parts.set(part, fields.take_text(field)?.unwrap_or_default());
    }
    // Keycloak's original algorithm, `pbkdf2` without a suffix, uses SHA-1.
    if parts
        .get("algorithm")
        .is_some_and(|name| name.eq_ignore_ascii_case("pbkdf2"))
    {
        parts.set("algorithm", "pbkdf2-sha1");
    }
    for (name, values) in fields
        .take_objects("additionalParameters")?
        .into_iter()
        .flat_map(Fields::into_remaining)
    {
        let known = ARGON2_PARAMETERS.iter().find(|(known, _)| *known == name);
        let (_, part) =
            known.ok_or_else(|| format!("has the parameter `{name}`, whose meaning is not known"))?;
        parts.set(
            part,
            fields::scalar_text(values.get(0).unwrap_or(&values)).unwrap_or_default(),
        );
    }
    parts.set_default("type", "id");
    parts.set("salt_encoding", "base64");
    Ok(parts)
}

/// The secret of an authenticator app.
fn parse_totp(kind: &str, fields: &mut Fields) -> Result<Credential, String> {
    if fields.take_text("subType")?.as_deref().unwrap_or(kind) != "totp" {
        return Err("has codes that depend on a counter (HOTP), which Holdfast does not store".to_owned());
    }
    let value = fields
        .take_text_with_alias(["hashedSaltedValue", "value"])?
        .ok_or(DAMAGED_CREDENTIAL_MESSAGE)?;
    let secret = match fields.take_text("secretEncoding")?.as_deref() {
        Some("BASE32") => binary::base32(&value).ok_or(DAMAGED_CREDENTIAL_MESSAGE)?,
        Some(_) => return Err("has a secret in an unknown encoding".to_owned()),
        None => value.into_bytes(),
    };
    let mut settings = Vec::new();
    for name in ["algorithm", "digits", "period"] {
        // In older exports, a TOTP setting of `0` means the realm's default.
        settings.extend(
            fields
                .take_text(name)?
                .filter(|value| value != "0")
                .map(|value| (name, value)),
        );
    }
    Ok(v1::credential::Value::Totp(credential::build_totp(secret, &settings)?).into())
}

/// A passkey, or a security key as a second factor. Keycloak stores both in the same way.
fn parse_passkey(fields: &mut Fields, user: Option<&str>, second_factor: bool) -> Option<Credential> {
    let transports = fields.take("transports");
    let transports = transports
        .as_ref()
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let mut bytes = |name: &str| binary::base64(&fields.take_scalar(name)?);
    let passkey = v1::Passkey {
        raw_id: bytes("credentialId")?.into(),
        public_key: bytes("credentialPublicKey")?.into(),
        sign_count: fields.take_scalar("counter")?.parse().ok()?,
        transports: transports.filter_map(fields::scalar_text).collect(),
        aaguid: match fields.take_scalar("aaguid") {
            Some(model) => uuid::Uuid::parse_str(&model).ok()?.as_bytes().to_vec().into(),
            None => Vec::new().into(),
        },
        // Keycloak registers a passkey with the user's id as its handle.
        user_handle: user
            .filter(|id| id.len() <= 64)
            .unwrap_or_default()
            .as_bytes()
            .to_vec()
            .into(),
        second_factor,
        ..v1::Passkey::default()
    };
    Some(v1::credential::Value::Passkey(passkey).into())
}

/// The recovery codes that are left. Each is stored as its SHA-512 digest, which older releases
/// call `RS512`.
fn parse_recovery_codes(fields: &mut Fields) -> Option<Credential> {
    let is_known = matches!(fields.take_scalar("algorithm")?.as_str(), "RS512" | "SHA-512")
        && fields
            .take_scalar("hashIterations")
            .is_none_or(|count| count == "1");
    let hash = |mut code: Fields| {
        let digest = binary::base64(&code.take_scalar("encodedHashedValue")?)?;
        (is_known && digest.len() == 64).then(|| password::format_phc("sha512", &[], &[], &digest))
    };
    let hashes: Option<Vec<String>> = fields.take_objects("codes").ok()?.into_iter().map(hash).collect();
    hashes.map(Credential::from_recovery_codes)
}
