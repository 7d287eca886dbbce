//! Converts the requests that apply only to sessions, not to other items. Each becomes a
//! transaction with one step.

use holdfast_accounts::{ItemAction, ItemCondition, ItemKey, SessionAction};
use holdfast_types::{ItemValue, RealmId, Rejection, SessionId};

use super::single_step_transaction;
use crate::convert::check::Check;
use crate::convert::mutations::WriteRequest;
use crate::convert::read_mask::read_mask;
use crate::convert::time;
use crate::v1;

/// Parses and validates a SlideSession request.
pub fn slide_session(message: v1::SlideSessionRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    reject_account_wildcard(&mut check, "name", named.as_ref());
    if message.etag.is_empty() {
        check.wrong("etag", "is required");
    }
    let checked = check.required("check_time", message.check_time);
    let checked = checked.and_then(|time| time::read_timestamp_ms(&mut check, "check_time", time));
    let action = ItemAction::Session(SessionAction::Slide(checked.unwrap_or_default()));
    let condition = ItemCondition::Etag(message.etag);
    single_step_transaction(check, named, condition, action, &message.request_id, None)
}

/// Parses and validates a RotateSession request.
pub fn rotate_session(message: v1::RotateSessionRequest) -> Result<WriteRequest, Rejection> {
    use v1::rotate_session_request::Value;
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    check.check_item_key("new_key", &message.new_key);
    let first_key = Some(message.first_key).filter(|key| !key.is_empty());
    if let Some(key) = &first_key {
        check.check_item_key("first_key", key);
    }
    let mask = read_mask(&mut check, message.read_mask);
    let action = ItemAction::Session(SessionAction::Rotate {
        key: message.new_key,
        first_key,
        value: message.value.map(|value| match value {
            Value::Data(data) => ItemValue::Data(data),
            Value::Json(text) => ItemValue::Json(text),
        }),
    });
    let request = single_step_transaction(
        check,
        named,
        ItemCondition::Any,
        action,
        &message.request_id,
        None,
    )?;
    Ok(WriteRequest { mask, ..request })
}

/// Parses an `EndSession` request, which has only the session's ID. The leader later scans the
/// collection to fill in the session's key.
pub fn end_session(message: v1::EndSessionRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.collection_name("parent", &message.parent);
    reject_account_wildcard(&mut check, "parent", named.as_ref());
    let action = ItemAction::Session(SessionAction::End {
        id: SessionId::parse(&message.session_id),
        key: None,
    });
    single_step_transaction(
        check,
        named,
        ItemCondition::Any,
        action,
        &message.request_id,
        message.context,
    )
}

fn reject_account_wildcard(check: &mut Check, field: &str, named: Option<&(RealmId, ItemKey)>) {
    if named.is_some_and(|(_, key)| key.account.is_realm()) {
        check.wrong(field, "must have the session's account in place of `-`");
    }
}
