//! The credentials of a Keycloak user.
//!
//! Since Keycloak 8, their data is JSON in the texts `secretData` and `credentialData`. Older
//! exports have the same fields in the credential itself.

use holdfast_wire::v1;
use serde_json::Value;

use crate::binary;
use crate::providers::credential::{self, Credential};
use crate::providers::draft::Draft;
use crate::providers::fields::{self, Fields};
use crate::providers::password::{self, Parts};

/// Keycloak's parameters of Argon2, with the parts of a password that they are.
const PARAMETERS: [(&str, &str); 5] = [
    ("hashLength", "length"),
    ("memory", "memory"),
    ("type", "type"),
    ("version", "version"),
    ("parallelism", "parallelism"),
];

const DAMAGED: &str = "is damaged or incomplete";

/// Adds a credential of the user with this id.
pub(super) fn take(draft: &mut Draft, mut fields: Fields, user: Option<&str>) -> Result<(), String> {
    let kind = fields.text("type")?.unwrap_or_default();
    let field = format!("credentials.{kind}");
    let name = fields.take_single("userLabel").unwrap_or_default();
    for part in ["secretData", "credentialData"] {
        // What is missing of a damaged part shows below.
        let inner = fields.objects(part).unwrap_or_default();
        inner
            .into_iter()
            .flat_map(Fields::rest)
            .for_each(|(name, value)| fields.add(name, value));
    }
    let factor = match kind.as_str() {
        "password" => {
            match password(&mut fields) {
                Ok(parts) => draft.password(&field, parts),
                Err(why) => draft.lose(&field, &why),
            }
            return Ok(());
        }
        "password-history" => {
            draft
                .rest
                .leave_out_credential(&field, "Holdfast keeps no earlier passwords");
            return Ok(());
        }
        "otp" | "totp" | "hotp" => one_time_codes(&kind, &mut fields),
        "webauthn" | "webauthn-passwordless" => passkey(&mut fields, user).ok_or_else(|| DAMAGED.to_owned()),
        "recovery-authn-codes" => recovery_codes(&mut fields).ok_or_else(|| DAMAGED.to_owned()),
        _ => Err("is a kind of credential that Holdfast does not store".to_owned()),
    };
    match factor {
        Ok(credential) => draft.credential(&field, credential.named(name)),
        Err(why) => draft.lose_factor(&field, &why),
    }
    Ok(())
}

/// The hash of a password, with its parameters.
fn password(fields: &mut Fields) -> Result<Parts, String> {
    let mut parts = Parts::default();
    let hash = fields.text_of(["hashedSaltedValue", "value"])?;
    parts.set(
        "hash",
        hash.ok_or("has no hash; Keycloak's API omits it, but `kc.sh export` writes it")?,
    );
    for (field, part) in [
        ("salt", "salt"),
        ("hashIterations", "iterations"),
        ("algorithm", "algorithm"),
    ] {
        parts.set(part, fields.text(field)?.unwrap_or_default());
    }
    // Keycloak's first algorithm has no suffix and uses SHA-1.
    if parts
        .get("algorithm")
        .is_some_and(|name| name.eq_ignore_ascii_case("pbkdf2"))
    {
        parts.set("algorithm", "pbkdf2-sha1");
    }
    for (name, values) in fields
        .objects("additionalParameters")?
        .into_iter()
        .flat_map(Fields::rest)
    {
        let known = PARAMETERS.iter().find(|(known, _)| *known == name);
        let (_, part) =
            known.ok_or_else(|| format!("has the parameter `{name}`, whose meaning is not known"))?;
        parts.set(
            part,
            fields::text(values.get(0).unwrap_or(&values)).unwrap_or_default(),
        );
    }
    parts.assume("type", "id");
    parts.set("salt_encoding", "base64");
    Ok(parts)
}

/// The secret of an authenticator app.
fn one_time_codes(kind: &str, fields: &mut Fields) -> Result<Credential, String> {
    if fields.text("subType")?.as_deref().unwrap_or(kind) != "totp" {
        return Err("has codes that depend on a counter (HOTP), which Holdfast does not store".to_owned());
    }
    let value = fields.text_of(["hashedSaltedValue", "value"])?.ok_or(DAMAGED)?;
    let secret = match fields.text("secretEncoding")?.as_deref() {
        Some("BASE32") => binary::base32(&value).ok_or(DAMAGED)?,
        Some(_) => return Err("has a secret in an unknown encoding".to_owned()),
        None => value.into_bytes(),
    };
    let mut settings = Vec::new();
    for name in ["algorithm", "digits", "period"] {
        // Older exports have 0 for the realm's usual value.
        settings.extend(
            fields
                .text(name)?
                .filter(|value| value != "0")
                .map(|value| (name, value)),
        );
    }
    Ok(v1::credential::Value::Totp(credential::totp_of(secret, &settings)?).into())
}

/// A passkey, or a security key as a second factor. Keycloak stores both in the same way.
fn passkey(fields: &mut Fields, user: Option<&str>) -> Option<Credential> {
    let transports = fields.take("transports");
    let transports = transports
        .as_ref()
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let mut bytes = |name: &str| binary::base64(&fields.take_single(name)?);
    let passkey = v1::Passkey {
        raw_id: bytes("credentialId")?.into(),
        public_key: bytes("credentialPublicKey")?.into(),
        sign_count: fields.take_single("counter")?.parse().ok()?,
        transports: transports.filter_map(fields::text).collect(),
        aaguid: match fields.take_single("aaguid") {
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
        ..v1::Passkey::default()
    };
    Some(v1::credential::Value::Passkey(passkey).into())
}

/// The recovery codes that are left. Each is stored as its SHA-512 digest, which older releases
/// call `RS512`.
fn recovery_codes(fields: &mut Fields) -> Option<Credential> {
    let is_known = matches!(fields.take_single("algorithm")?.as_str(), "RS512" | "SHA-512")
        && fields
            .take_single("hashIterations")
            .is_none_or(|count| count == "1");
    let hash = |mut code: Fields| {
        let digest = binary::base64(&code.take_single("encodedHashedValue")?)?;
        (is_known && digest.len() == 64).then(|| password::phc("sha512", &[], &[], &digest))
    };
    let hashes: Option<Vec<String>> = fields.objects("codes").ok()?.into_iter().map(hash).collect();
    hashes.map(Credential::of_recovery_codes)
}
