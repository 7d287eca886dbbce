//! The JSON form of a change.

use holdfast_wire::v1;
use serde::Serialize;
use serde_json::json;

use super::names::{change_kind_name, kind_name};
use super::time::time_text;
use super::{AccountJson, is_zero};

/// A change as JSON, with the fields of [`v1::AccountChange`].
#[derive(Debug, Clone, PartialEq, Serialize)]
#[expect(missing_docs, reason = "the API describes the fields")]
pub struct ChangeJson {
    pub account_id: String,
    pub kind: &'static str,
    #[serde(skip_serializing_if = "is_zero")]
    pub revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_time: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub other_account_id: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub identifier_kinds: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub login: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub caller: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub actor: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub trace_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request_id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub import_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<AccountJson>,
}

impl From<v1::AccountChange> for ChangeJson {
    fn from(change: v1::AccountChange) -> Self {
        let context = change.context.clone().unwrap_or_default();
        ChangeJson {
            account_id: account_id(&change.name),
            other_account_id: account_id(&change.other_account),
            kind: change_kind_name(change.kind()),
            revision: change.revision,
            change_time: change.change_time.map(time_text),
            identifier_kinds: change.identifier_kinds().map(kind_name).collect(),
            fields: change.fields,
            items: change
                .items
                .iter()
                .map(
                    |item| json!({ "collection": item.collection, "key": item.key, "deleted": item.deleted }),
                )
                .collect(),
            login: change.login.map(login_to_json),
            caller: change.caller,
            actor: context.actor,
            reason: context.reason,
            trace_id: context.trace_id,
            request_id: change.request_id,
            import_id: change.import_id,
            account: change.account.map(AccountJson::from),
        }
    }
}

/// The fields of a login event that are set.
fn login_to_json(login: v1::LoginEvent) -> serde_json::Value {
    let cause = match login.cause() {
        v1::SessionEndCause::Unspecified => "",
        cause => cause.as_str_name().trim_start_matches("SESSION_END_CAUSE_"),
    };
    let texts = [
        ("event_id", login.event_id),
        ("method", login.method),
        ("second_factor_waiver", login.second_factor_waiver),
        ("collection", login.collection),
        ("session_id", login.session_id),
        ("kept_session_id", login.kept_session_id),
        ("cause", cause.to_owned()),
    ];
    let mut json: serde_json::Value = texts.into_iter().filter(|(_, text)| !text.is_empty()).collect();
    if login.second_factor {
        json["second_factor"] = true.into();
    }
    json
}

/// Extracts the account ID from an account's resource name.
pub fn account_id(name: &str) -> String {
    name.rsplit('/').next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_one_short_line() {
        let change = v1::AccountChange {
            name: "realms/default/accounts/ann".into(),
            revision: 2,
            change_time: Some(prost_types::Timestamp::default()),
            kind: v1::ChangeKind::IdentifiersChanged.into(),
            fields: vec!["identifiers".into()],
            identifier_kinds: vec![v1::IdentifierKind::Email.into()],
            context: Some(v1::RequestContext {
                actor: "clerk-7".into(),
                ..v1::RequestContext::default()
            }),
            ..v1::AccountChange::default()
        };
        let line = serde_json::to_string(&ChangeJson::from(change)).unwrap();
        let expected = "{\"account_id\":\"ann\",\"kind\":\"IDENTIFIERS_CHANGED\",\"revision\":2,\
                        \"change_time\":\"1970-01-01T00:00:00Z\",\"fields\":[\"identifiers\"],\
                        \"identifier_kinds\":[\"email\"],\"actor\":\"clerk-7\"}";
        assert_eq!(line, expected);
    }
}
