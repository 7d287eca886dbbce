//! The parts of an account that change independently, and their values.

use std::collections::BTreeMap;
use std::fmt;

use holdfast_client::v1;
use holdfast_formats::json::{AttributeForm, IdentifierJson, ItemJson, RestrictionJson, kind_name};
use holdfast_types::{Credential, CredentialValue, Item, ItemPlace, Millis, Realm};
use holdfast_wire::convert::{items, time};
use serde_json::json;

/// A field of an account. Its displayed name never contains a secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Field {
    /// `display_name`, `locale` or `time_zone`.
    Text(&'static str),
    /// An attribute.
    Attribute(String),
    /// A label.
    Label(String),
    /// All identifiers of one kind. They form one field, because one may have replaced another.
    Identifiers(v1::IdentifierKind),
    /// A restriction.
    Restriction(String),
    /// The pending deletion.
    Deletion,
    /// A credential. The name does not use the credential's ID, because a restored credential gets
    /// a new ID.
    Credential(String),
    /// An item. In a secret collection, an alias is shown instead of its key.
    Item(ItemPlace, Option<String>),
    /// A field that an undo never writes. The string is its name in change events.
    Other(String),
}

pub(crate) const TEXT_FIELDS: [&str; 3] = ["display_name", "locale", "time_zone"];

/// The value of a field. It has no `Debug`, because it may be secret.
#[derive(Clone, PartialEq)]
pub enum Value {
    /// The value of a text field, such as `display_name`, or of a label.
    Text(String),
    /// An attribute.
    Attribute(v1::Attribute),
    /// The identifiers of a kind.
    Identifiers(Vec<v1::Identifier>),
    /// A restriction.
    Restriction(v1::Restriction),
    /// A deletion is pending.
    Pending,
    /// A credential, without its used recovery codes.
    Credential(Credential),
    /// An item.
    Item(Item),
}

impl Field {
    /// The name under which change events report this field, such as `labels` for any label.
    pub(crate) fn name_in_change_events(&self) -> String {
        match self {
            Field::Label(_) => "labels".into(),
            Field::Identifiers(_) => "identifiers".into(),
            Field::Restriction(_) => "restrictions".into(),
            Field::Credential(_) => "credentials".into(),
            Field::Item(place, _) => format!("items.{}", place.collection),
            _ => self.to_string(),
        }
    }

    pub(crate) fn is_secret(&self) -> bool {
        matches!(self, Field::Credential(_) | Field::Item(_, Some(_)))
    }

    pub(crate) fn for_item(realm: &Realm, place: &ItemPlace) -> Self {
        let rules = realm.config.collections.get(&place.collection);
        let is_secret = rules.is_none_or(|rules| rules.is_secret() || rules.may_have_tokens());
        Field::Item(
            place.clone(),
            is_secret.then(|| secret_fingerprint(realm, place.key.as_bytes())),
        )
    }

    /// A value of this field as JSON for display, with secrets redacted.
    pub fn to_redacted_json(&self, value: Option<&Value>) -> serde_json::Value {
        match value.cloned() {
            None => serde_json::Value::Null,
            Some(Value::Text(text)) => json!(text),
            Some(Value::Attribute(one)) => json!(AttributeForm::from(v1::Attribute {
                update_time: None,
                ..one
            })),
            Some(Value::Identifiers(all)) => all
                .into_iter()
                .map(|one| json!(IdentifierJson::from(one)))
                .collect(),
            Some(Value::Restriction(one)) => json!(RestrictionJson::from(one)),
            Some(Value::Pending) => json!("pending"),
            Some(Value::Item(item)) if !self.is_secret() => {
                let mut shown = json!(ItemJson::from(items::to_message(String::new(), item)));
                if let Some(parts) = shown.as_object_mut() {
                    parts.retain(|name, part| part != "" && name != "etag" && name != "update_time");
                }
                shown
            }
            Some(Value::Item(_) | Value::Credential(_)) => json!("[secret]"),
        }
    }
}

impl fmt::Display for Field {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Field::Text(name) => f.write_str(name),
            Field::Attribute(name) => write!(f, "attributes.{name}"),
            Field::Label(name) => write!(f, "labels.{name}"),
            Field::Identifiers(kind) => write!(f, "identifiers.{}", kind_name(*kind).to_lowercase()),
            Field::Restriction(code) => write!(f, "restrictions.{code}"),
            Field::Deletion => f.write_str("deletion"),
            Field::Credential(name) => write!(f, "credentials.{name}"),
            Field::Item(place, alias) => {
                write!(
                    f,
                    "items.{}/{}",
                    place.collection,
                    alias.as_ref().unwrap_or(&place.key).escape_debug()
                )
            }
            Field::Other(name) => f.write_str(name),
        }
    }
}

impl Value {
    /// A copy for comparisons, without the parts that no request can set or that logins change.
    fn normalized_for_comparison(&self) -> Value {
        let mut value = self.clone();
        match &mut value {
            Value::Text(_) | Value::Pending => {}
            Value::Attribute(one) => one.update_time = None,
            Value::Identifiers(all) => all
                .iter_mut()
                .for_each(|one| (one.create_time, one.normalizer_version) = (None, 0)),
            Value::Restriction(one) => (one.create_time, one.actor) = (None, String::new()),
            Value::Credential(one) => match &mut one.value {
                CredentialValue::Passkey(key) => {
                    (
                        key.sign_count,
                        key.details.backup_state,
                        key.details.user_verified,
                    ) = (0, None, None);
                }
                CredentialValue::Totp(totp) => totp.used_until_s = 0,
                CredentialValue::PasswordHash(_) | CredentialValue::RecoveryCodes(_) => {}
            },
            Value::Item(_) => {}
        }
        value
    }

    /// Whether the value has not expired at `now`.
    pub(crate) fn is_unexpired(&self, now: Millis) -> bool {
        match self {
            Value::Restriction(one) => {
                let now = time::timestamp(now);
                restriction_expiry_sort_key(one) > (now.seconds, now.nanos)
            }
            Value::Item(item) => !item.has_expired(now),
            _ => true,
        }
    }
}

/// When a restriction ends, in a form that can be compared.
pub(crate) fn restriction_expiry_sort_key(restriction: &v1::Restriction) -> (i64, i32) {
    restriction
        .expire_time
        .map_or((i64::MAX, 0), |end| (end.seconds, end.nanos))
}

/// Whether two values are equal, ignoring timestamps, revisions and IDs.
pub(crate) fn is_same_value(one: Option<&Value>, other: Option<&Value>) -> bool {
    match (
        one.map(Value::normalized_for_comparison),
        other.map(Value::normalized_for_comparison),
    ) {
        (Some(Value::Credential(a)), Some(Value::Credential(b))) => {
            (a.value, a.display_name) == (b.value, b.display_name)
        }
        (Some(Value::Item(a)), Some(Value::Item(b))) => (a.value, a.expire_time) == (b.value, b.expire_time),
        (one, other) => one == other,
    }
}

/// Whether two values differ only in details that a login updates. That includes an email address's
/// verification, which a login by emailed link renews.
pub(crate) fn is_same_ignoring_login_updates(one: Option<&Value>, other: Option<&Value>) -> bool {
    let without_proofs = |all: &[v1::Identifier]| {
        let mut all = all.to_vec();
        let proofs = all.iter_mut().filter_map(|one| one.verification.as_mut());
        proofs.for_each(|proof| (proof.method, proof.verify_time) = (String::new(), None));
        Value::Identifiers(all).normalized_for_comparison()
    };
    match (one, other) {
        (Some(Value::Identifiers(one)), Some(Value::Identifiers(other))) => {
            without_proofs(one) == without_proofs(other)
        }
        (Some(Value::Credential(_)), _) => is_same_value(one, other),
        _ => false,
    }
}

/// The fields of an account's record. An empty string counts as absent.
pub(crate) fn account_fields(account: v1::Account) -> BTreeMap<Field, Value> {
    let mut fields = BTreeMap::new();
    let texts = TEXT_FIELDS
        .into_iter()
        .zip([account.display_name, account.locale, account.time_zone]);
    fields.extend(
        texts
            .filter(|(_, text)| !text.is_empty())
            .map(|(name, text)| (Field::Text(name), Value::Text(text))),
    );
    for (name, one) in account.attributes {
        fields.insert(Field::Attribute(name), Value::Attribute(one));
    }
    for (name, text) in account.labels {
        fields.insert(Field::Label(name), Value::Text(text));
    }
    for all in account.identifiers.chunk_by(|one, next| one.kind == next.kind) {
        fields.insert(
            Field::Identifiers(all[0].kind()),
            Value::Identifiers(all.to_vec()),
        );
    }
    for one in account.restrictions {
        fields.insert(Field::Restriction(one.code.clone()), Value::Restriction(one));
    }
    fields.extend(account.delete_time.map(|_| (Field::Deletion, Value::Pending)));
    fields
}

pub(crate) fn credential_fields(realm: &Realm, all: Vec<Credential>) -> BTreeMap<Field, Value> {
    let mut fields = BTreeMap::new();
    for mut credential in all {
        let mut name = match &mut credential.value {
            CredentialValue::PasswordHash(_) => "password".to_owned(),
            CredentialValue::Passkey(key) => format!("passkey{}", secret_fingerprint(realm, &key.raw_id)),
            CredentialValue::Totp(totp) => format!("totp{}", secret_fingerprint(realm, &totp.secret.0)),
            CredentialValue::RecoveryCodes(codes) => {
                codes.retain(|code| code.use_time.is_none());
                "recovery_codes".to_owned()
            }
        };
        // An account may have the same TOTP secret twice, so append `+` until the name is unique.
        while fields.contains_key(&Field::Credential(name.clone())) {
            name.push('+');
        }
        fields.insert(Field::Credential(name), Value::Credential(credential));
    }
    fields
}

/// A keyed hash that identifies a secret without revealing it.
fn secret_fingerprint(realm: &Realm, secret: &[u8]) -> String {
    let key = blake3::derive_key("holdfast 2026 alias of a secret v1", &realm.slot_key);
    format!("#{}", &blake3::keyed_hash(&key, secret).to_hex()[..16])
}
