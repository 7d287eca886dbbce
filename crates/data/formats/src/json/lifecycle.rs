//! The JSON form of restrictions and legal holds.

use holdfast_wire::v1;
use serde::{Deserialize, Serialize};

use super::{ServerFields, strict, time, time_text};

/// A restriction as JSON, with the fields of [`v1::Restriction`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct RestrictionJson {
    pub code: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_time: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expire_time: Option<String>,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub case_reference: String,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub actor: String,
}

/// A legal hold as JSON, with the fields of [`v1::LegalHold`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct LegalHoldJson {
    pub case_reference: String,
    #[serde(
        default,
        skip_serializing_if = "String::is_empty",
        deserialize_with = "strict::value"
    )]
    pub actor: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub create_time: Option<String>,
}

impl RestrictionJson {
    /// A restriction with only a code.
    pub fn new(code: impl Into<String>) -> Self {
        RestrictionJson {
            code: code.into(),
            ..RestrictionJson::default()
        }
    }

    /// Converts the restriction at this JSON path. Every import keeps `expire_time`, even if `take`
    /// ignores times, because the restriction would otherwise never end.
    pub(super) fn into_proto(self, path: &str, take: ServerFields) -> Result<v1::Restriction, String> {
        let expire_time = match self.expire_time {
            Some(text) => Some(time(&text).map_err(|why| format!("{path}.expire_time: {why}"))?),
            None => None,
        };
        Ok(v1::Restriction {
            code: self.code,
            create_time: take.parse_time(&format!("{path}.create_time"), self.create_time)?,
            expire_time,
            case_reference: self.case_reference,
            actor: self.actor,
        })
    }
}

impl From<v1::Restriction> for RestrictionJson {
    fn from(restriction: v1::Restriction) -> Self {
        RestrictionJson {
            code: restriction.code,
            create_time: restriction.create_time.map(time_text),
            expire_time: restriction.expire_time.map(time_text),
            case_reference: restriction.case_reference,
            actor: restriction.actor,
        }
    }
}

impl LegalHoldJson {
    /// Converts the legal hold to its API message. `path` is its JSON path, for errors.
    pub(super) fn into_proto(self, path: &str, take: ServerFields) -> Result<v1::LegalHold, String> {
        Ok(v1::LegalHold {
            case_reference: self.case_reference,
            actor: self.actor,
            create_time: take.parse_time(&format!("{path}.create_time"), self.create_time)?,
        })
    }
}

impl From<v1::LegalHold> for LegalHoldJson {
    fn from(hold: v1::LegalHold) -> Self {
        LegalHoldJson {
            case_reference: hold.case_reference,
            actor: hold.actor,
            create_time: hold.create_time.map(time_text),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::AccountJson;

    #[test]
    fn ends_and_legal_holds_survive_an_export() {
        let line = r#"{"account_id":"ann","state":"SUSPENDED",
            "restrictions":[{"code":"fraud","create_time":"2026-01-31T12:00:00Z",
                "expire_time":"2026-02-01T12:00:00Z","case_reference":"4711","actor":"clerk"}],
            "legal_holds":[{"case_reference":"4712","create_time":"2026-01-31T12:00:00Z"}]}"#;
        let read = |take| {
            let json: AccountJson = serde_json::from_str(line).unwrap();
            json.into_account(take).unwrap()
        };
        let ordinary = &read(ServerFields::State).restrictions[0];
        assert!(ordinary.create_time.is_none() && ordinary.expire_time.is_some());
        let restored = read(ServerFields::All);
        let again = AccountJson::restorable(restored.clone()).into_account(ServerFields::All);
        assert_eq!(again, Ok(restored));
    }
}
