//! The JSON form of an account, used by imports, exports and the output of commands, and that of a
//! change ([`ChangeJson`]).
//!
//! The field names are those of the API. An exported line can be imported again. Of the fields that
//! the service sets, an ordinary import uses only the state and the canonical values of
//! identifiers. A restore also uses the times ([`ServerFields`]). The resource name supplies a
//! missing account id. An unknown field is an error, because a misspelt field would otherwise be
//! lost silently. `null` means that a field is absent.
//!
//! An attribute is a bare value if JSON determines its type (string, integer, number, boolean,
//! array of strings) and it has no source. Otherwise it is an object that names the type, such as
//! `{"string":"premium","source":"crm"}` or `{"timestamp":"2026-01-31T12:00:00Z"}`. Both forms can
//! be read everywhere.

mod attribute;
mod change;
mod item;
mod lifecycle;
mod names;
mod numbers;
mod read;
mod secrets;
mod strict;
mod time;

use std::collections::BTreeMap;

use holdfast_wire::v1;
use prost_types::Timestamp;
use serde::{Deserialize, Serialize};

pub use self::attribute::{AttributeForm, AttributeJson};
pub use self::change::{ChangeJson, account_id};
pub use self::item::ItemJson;
pub use self::lifecycle::{LegalHoldJson, RestrictionJson};
pub use self::names::{change_kind, kind, kind_name, state, state_name};
pub use self::read::field_error;
pub(crate) use self::read::{account as read, parse_list, parse_object};
pub(crate) use self::secrets::CredentialJson;
pub use self::time::{time, time_text};

/// Which of the fields that the server sets (state and timestamps) an import takes from its input.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerFields {
    /// The state, but no times. The state is needed so that a deleted account is not created again.
    State,
    /// The state and all times, to restore the account exactly.
    All,
}

/// An account as JSON, with the fields of [`v1::Account`] and [`v1::AccountSecrets`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct AccountJson {
    #[serde(
        alias = "id",
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub account_id: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub etag: String,
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "strict::value")]
    pub revision: u64,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub state: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub display_name: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub locale: String,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub time_zone: String,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strict::value")]
    pub identifiers: Vec<IdentifierJson>,
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "strict::entries"
    )]
    pub attributes: BTreeMap<String, AttributeForm>,
    #[serde(
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "strict::entries"
    )]
    pub labels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strict::value")]
    pub restrictions: Vec<RestrictionJson>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strict::value")]
    pub legal_holds: Vec<LegalHoldJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub update_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purge_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty", deserialize_with = "strict::value")]
    pub merged_into: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub merge_undo_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secure_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) credentials: Option<Vec<CredentialJson>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) activity: Option<secrets::ActivityJson>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strict::value")]
    pub(crate) consents: Vec<secrets::ConsentJson>,
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "strict::value")]
    pub(crate) consent_keys: Vec<secrets::KeyJson>,
}

/// An identifier as JSON, with the fields of [`v1::Identifier`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct IdentifierJson {
    pub kind: String,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub issuer: String,
    pub value: String,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub canonical_value: String,
    #[serde(
        default,
        skip_serializing_if = "is_zero_u32",
        deserialize_with = "strict::value"
    )]
    pub normalizer_version: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login_enabled: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verification: Option<VerificationJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_time: Option<String>,
}

/// A verification as JSON, with the fields of [`v1::Verification`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct VerificationJson {
    pub state: String,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub method: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify_time: Option<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_zero_u32(number: &u32) -> bool {
    *number == 0
}

impl AccountJson {
    /// Converts the account to its API message, or returns the error of a field. `account_id` is
    /// not part of the message, because requests contain it separately.
    pub fn into_account(mut self, take: ServerFields) -> Result<v1::Account, String> {
        if self.take_secrets()?.is_some() {
            return Err(
                "credentials: only `holdfast import` stores credentials, logins and consents".to_owned(),
            );
        }
        let state = self.validated_state()?;
        let mut identifiers = Vec::with_capacity(self.identifiers.len());
        for (at, identifier) in self.identifiers.into_iter().enumerate() {
            let identifier = identifier.into_proto(take);
            identifiers.push(identifier.map_err(|why| format!("identifiers[{at}].{why}"))?);
        }
        let mut attributes = BTreeMap::new();
        for (name, form) in self.attributes {
            let attribute = form.into_proto(take);
            attributes.insert(
                name.clone(),
                attribute.map_err(|why| format!("attributes.{name}: {why}"))?,
            );
        }
        let mut restrictions = Vec::with_capacity(self.restrictions.len());
        for (at, restriction) in self.restrictions.into_iter().enumerate() {
            restrictions.push(restriction.into_proto(&format!("restrictions[{at}]"), take)?);
        }
        let mut legal_holds = Vec::with_capacity(self.legal_holds.len());
        for (at, hold) in self.legal_holds.into_iter().enumerate() {
            legal_holds.push(hold.into_proto(&format!("legal_holds[{at}]"), take)?);
        }
        Ok(v1::Account {
            state: state.into(),
            display_name: self.display_name,
            locale: self.locale,
            time_zone: self.time_zone,
            identifiers,
            attributes,
            labels: self.labels,
            restrictions,
            legal_holds,
            create_time: take.parse_time("create_time", self.create_time)?,
            delete_time: take.parse_time("delete_time", self.delete_time)?,
            purge_time: take.parse_time("purge_time", self.purge_time)?,
            merged_into: self.merged_into,
            secure_time: take.parse_time("secure_time", self.secure_time)?,
            ..v1::Account::default()
        })
    }

    /// Whether the account was deleted or merged.
    pub(crate) fn is_deleted_or_merged(&self) -> bool {
        use v1::AccountState::{Deleted, Merged, PendingDeletion};
        matches!(self.validated_state(), Ok(PendingDeletion | Deleted | Merged))
    }

    /// Parses and validates the `state` field. The server derives an account's state from its
    /// restrictions and deletion. So `SUSPENDED` without a restriction is rejected, because the
    /// import would give that user access again.
    fn validated_state(&self) -> Result<v1::AccountState, String> {
        if self.state.is_empty() {
            return Ok(v1::AccountState::Unspecified);
        }
        let state = state(&self.state).map_err(|why| format!("state: {why}"))?;
        if state == v1::AccountState::Suspended && self.restrictions.is_empty() {
            return Err(
                "state: a SUSPENDED account needs at least one restriction, such as \
                 \"restrictions\":[{\"code\":\"fraud\"}]"
                    .to_owned(),
            );
        }
        Ok(state)
    }

    /// Converts an account to the JSON for an exact restore, in which every attribute has its type
    /// and the time it was set.
    pub(crate) fn restorable(mut account: v1::Account) -> Self {
        let attributes = std::mem::take(&mut account.attributes);
        AccountJson {
            attributes: attributes
                .into_iter()
                .map(|(name, attribute)| (name, AttributeForm::Typed(attribute.into())))
                .collect(),
            ..AccountJson::from(account)
        }
    }
}

impl ServerFields {
    /// Parses a timestamp that the server has set. `None` unless the import is a restore.
    fn parse_time(self, path: &str, text: Option<String>) -> Result<Option<Timestamp>, String> {
        match (self, text) {
            (ServerFields::All, Some(text)) => time(&text).map(Some).map_err(|why| format!("{path}: {why}")),
            _ => Ok(None),
        }
    }
}

impl From<v1::Account> for AccountJson {
    fn from(account: v1::Account) -> Self {
        AccountJson {
            state: state_name(account.state()).to_owned(),
            account_id: account.account_id,
            name: account.name,
            etag: account.etag,
            revision: account.revision,
            display_name: account.display_name,
            locale: account.locale,
            time_zone: account.time_zone,
            identifiers: account
                .identifiers
                .into_iter()
                .map(IdentifierJson::from)
                .collect(),
            attributes: account
                .attributes
                .into_iter()
                .map(|(name, attribute)| (name, attribute.into()))
                .collect(),
            labels: account.labels,
            restrictions: account
                .restrictions
                .into_iter()
                .map(RestrictionJson::from)
                .collect(),
            legal_holds: account.legal_holds.into_iter().map(LegalHoldJson::from).collect(),
            create_time: account.create_time.map(time_text),
            update_time: account.update_time.map(time_text),
            delete_time: account.delete_time.map(time_text),
            purge_time: account.purge_time.map(time_text),
            merged_into: account.merged_into,
            merge_undo_time: account.merge_undo_time.map(time_text),
            secure_time: account.secure_time.map(time_text),
            ..AccountJson::default()
        }
    }
}

impl IdentifierJson {
    fn into_proto(self, take: ServerFields) -> Result<v1::Identifier, String> {
        let verification = self.verification.map(VerificationJson::into_proto).transpose()?;
        Ok(v1::Identifier {
            kind: kind(&self.kind).map_err(|why| format!("kind: {why}"))?.into(),
            issuer: self.issuer,
            value: self.value,
            // Keep the exported canonical value, because the normalization rules may have changed.
            canonical_value: self.canonical_value,
            normalizer_version: self.normalizer_version,
            primary: self.primary,
            login_enabled: self.login_enabled,
            verification,
            create_time: take.parse_time("create_time", self.create_time)?,
        })
    }
}

impl From<v1::Identifier> for IdentifierJson {
    fn from(identifier: v1::Identifier) -> Self {
        IdentifierJson {
            kind: kind_name(identifier.kind()),
            issuer: identifier.issuer,
            value: identifier.value,
            canonical_value: identifier.canonical_value,
            normalizer_version: identifier.normalizer_version,
            primary: identifier.primary,
            login_enabled: identifier.login_enabled,
            verification: identifier.verification.map(VerificationJson::from),
            create_time: identifier.create_time.map(time_text),
        }
    }
}

impl VerificationJson {
    pub(crate) fn is_verified(&self) -> bool {
        names::parse_verification(&self.state) == Ok(v1::VerificationState::Verified)
    }

    fn into_proto(self) -> Result<v1::Verification, String> {
        let state =
            names::parse_verification(&self.state).map_err(|why| format!("verification.state: {why}"))?;
        let verify_time = match self.verify_time {
            Some(text) => Some(time(&text).map_err(|why| format!("verification.verify_time: {why}"))?),
            None => None,
        };
        Ok(v1::Verification {
            state: state.into(),
            method: self.method,
            verify_time,
        })
    }
}

impl From<v1::Verification> for VerificationJson {
    fn from(verification: v1::Verification) -> Self {
        VerificationJson {
            state: match verification.state() {
                v1::VerificationState::Verified => "VERIFIED",
                _ => "UNVERIFIED",
            }
            .to_owned(),
            method: verification.method,
            verify_time: verification.verify_time.map(time_text),
        }
    }
}

#[cfg(test)]
mod tests {
    use v1::attribute::Value as TypedValue;

    use super::*;

    const ACCOUNT_LINE: &str = r#"{"account_id":"a-1","display_name":"Zoë","identifiers":[
        {"kind":"email","value":"Z@Example.org","primary":true,
         "verification":{"state":"VERIFIED","method":"import","verify_time":"2026-01-31T12:00:00Z"}},
        {"kind":"EXTERNAL","issuer":"https://id.example","value":"42","login_enabled":false}],
        "attributes":{"plan":{"string":"premium","source":"crm"},"year":1990,"score":1.5,"ok":true,
         "tags":["a","b"],"raw":{"bytes":"AQID"},"since":{"timestamp":"1969-12-31T23:59:59.5Z"}},
        "labels":{"source":"migration"},"restrictions":[{"code":"fraud"}]}"#;

    #[test]
    fn a_line_is_converted_to_its_message() {
        let json: AccountJson = serde_json::from_str(ACCOUNT_LINE).unwrap();
        assert_eq!(json.account_id, "a-1");
        let account = json.into_account(ServerFields::State).unwrap();
        assert_eq!(account.display_name, "Zoë");
        assert_eq!(account.identifiers[0].kind(), v1::IdentifierKind::Email);
        assert_eq!(account.identifiers[0].login_enabled, None);
        assert_eq!(account.identifiers[1].login_enabled, Some(false));
        assert_eq!(account.attributes["plan"].source, "crm");
        assert_eq!(
            account.attributes["year"].value,
            Some(TypedValue::Int64Value(1990))
        );
        assert_eq!(
            account.attributes["score"].value,
            Some(TypedValue::DoubleValue(1.5))
        );
        let Some(TypedValue::TimestampValue(since)) = account.attributes["since"].value else {
            panic!()
        };
        assert_eq!((since.seconds, since.nanos), (-1, 500_000_000));
        assert_eq!(account.restrictions[0].code, "fraud");
    }

    #[test]
    fn what_was_exported_can_be_imported() {
        let account = serde_json::from_str::<AccountJson>(ACCOUNT_LINE)
            .unwrap()
            .into_account(ServerFields::State)
            .unwrap();
        let exported = v1::Account {
            name: "realms/default/accounts/a-1".into(),
            account_id: "a-1".into(),
            etag: "3".into(),
            revision: 3,
            state: v1::AccountState::Suspended.into(),
            create_time: Some(Timestamp {
                seconds: 1_700_000_000,
                nanos: 5_000_000,
            }),
            ..account.clone()
        };
        let line = serde_json::to_string(&AccountJson::from(exported)).unwrap();
        assert!(!line.contains('\n'));
        let again: AccountJson = serde_json::from_str(&line).unwrap();
        assert_eq!(
            (again.account_id.as_str(), again.state.as_str()),
            ("a-1", "SUSPENDED")
        );
        assert_eq!(again.create_time.as_deref(), Some("2023-11-14T22:13:20.005Z"));
        let restored = again.clone().into_account(ServerFields::All).unwrap();
        assert_eq!(restored.create_time.unwrap().nanos, 5_000_000);
        let imported = again.into_account(ServerFields::State).unwrap();
        assert_eq!(imported.state(), v1::AccountState::Suspended);
        assert_eq!(v1::Account { state: 0, ..imported }, account);
    }

    #[test]
    fn a_complete_export_has_the_time_of_each_attribute() {
        let line = r#"{"attributes":{"plan":"gold","score":{"double":3},"at":{"string":"x","update_time":"2026-01-31T12:00:00Z"}}}"#;
        let account = serde_json::from_str::<AccountJson>(line)
            .unwrap()
            .into_account(ServerFields::All);
        let account = account.unwrap();
        let complete = serde_json::to_value(AccountJson::restorable(account.clone())).unwrap();
        assert_eq!(complete["attributes"]["plan"]["string"], "gold");
        assert_eq!(
            complete["attributes"]["at"]["update_time"],
            "2026-01-31T12:00:00Z"
        );
        let again: AccountJson = serde_json::from_value(complete).unwrap();
        assert_eq!(again.into_account(ServerFields::All).unwrap(), account);
    }

    #[test]
    fn null_means_an_absent_field() {
        let line = r#"{"account_id":null,"display_name":null,"locale":null,"state":null,"revision":null,"identifiers":null,
            "attributes":{"plan":null,"tier":{"string":"gold","source":null}},"labels":{"team":null},
            "restrictions":null,"create_time":null}"#;
        let json: AccountJson = serde_json::from_str(line).unwrap();
        let account = json.into_account(ServerFields::All).unwrap();
        assert_eq!(account.attributes.keys().collect::<Vec<_>>(), ["tier"]);
        assert!(account.labels.is_empty() && account.create_time.is_none());
        let line = r#"{"identifiers":[{"kind":"email","issuer":null,"value":"a@b.example","primary":null,"verification":null}]}"#;
        assert!(serde_json::from_str::<AccountJson>(line).is_ok());
    }

    #[test]
    fn a_number_with_its_type_may_be_text() {
        let line = r#"{"attributes":{"a":{"int64":"9223372036854775807"},"b":{"double":"3"},"c":"3"}}"#;
        let json: AccountJson = serde_json::from_str(line).unwrap();
        let account = json.into_account(ServerFields::State).unwrap();
        let value = |name: &str| account.attributes[name].value.clone().unwrap();
        assert_eq!(value("a"), TypedValue::Int64Value(i64::MAX));
        assert_eq!(value("b"), TypedValue::DoubleValue(3.0));
        assert_eq!(value("c"), TypedValue::StringValue("3".to_owned()));
    }

    #[test]
    fn a_state_that_would_be_lost_is_refused() {
        let state = |line: &str| {
            let json: AccountJson = serde_json::from_str(line).unwrap();
            json.into_account(ServerFields::State)
                .map(|account| account.state())
        };
        assert_eq!(state(r#"{"state":"DELETED"}"#), Ok(v1::AccountState::Deleted));
        assert_eq!(
            state(r#"{"state":"suspended","restrictions":[{"code":"fraud"}]}"#),
            Ok(v1::AccountState::Suspended)
        );
        assert!(
            state(r#"{"state":"SUSPENDED"}"#)
                .unwrap_err()
                .starts_with("state: ")
        );
        assert!(state(r#"{"state":"blocked"}"#).unwrap_err().contains("blocked"));
    }

    #[test]
    fn errors_contain_the_path_of_the_field() {
        let wrong = |text: &str| match serde_json::from_str::<AccountJson>(text) {
            Err(error) => error.to_string(),
            Ok(json) => json.into_account(ServerFields::State).unwrap_err(),
        };
        assert!(wrong(r#"{"displayname":"x"}"#).contains("displayname"));
        assert!(wrong(r#"{"identifiers":[{"kind":"fax","value":"1"}]}"#).starts_with("identifiers[0].kind"));
        assert!(wrong(r#"{"attributes":{"a":{"string":"x","bool":true}}}"#).starts_with("attributes.a: "));
        assert!(wrong(r#"{"attributes":{"a":{"bytes":"?"}}}"#).contains("base64"));
        assert!(wrong(r#"{"attributes":{"a":{"strng":"?"}}}"#).contains("strng"));
        assert!(wrong(r#"{"attributes":{"a":18446744073709551615}}"#).contains("64-bit"));
        assert!(wrong(r#"{"attributes":{"a":[1]}}"#).contains("only strings"));
        assert!(
            wrong(r#"{"identifiers":[{"kind":"email","value":"x","verification":{"state":"maybe"}}]}"#)
                .contains("verification.state")
        );
    }
}
