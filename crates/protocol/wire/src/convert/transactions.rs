//! Converts the requests that change items. Each becomes a transaction, most with one step.

mod sessions;
mod transact;

use holdfast_accounts::limits::{ITEM_TTL_MS_MAX, ITEM_VALUE_BYTES_MAX};
use holdfast_accounts::{
    Expiry, ItemAction, ItemCondition, ItemKey, ItemStep, Operation, StepPath, Transaction,
};
use holdfast_types::{ItemPlace, ItemValue, RealmId, Rejection, SessionStamp};
use prost_types::{Duration, Timestamp};

pub use self::sessions::{end_session, rotate_session, slide_session};
pub use self::transact::{batch_transact, transact};
use super::check::{Check, optional_etag};
use super::mutations::{TargetAccount, WriteRequest};
use super::read_mask::read_mask;
use super::time;
use crate::v1;

/// Parses and validates a PutItem request.
pub fn put_item(message: v1::PutItemRequest) -> Result<WriteRequest, Rejection> {
    use v1::put_item_request::Value;
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    let value = match message.value {
        Some(Value::Data(data)) => ItemValue::Data(data),
        Some(Value::Json(text)) => ItemValue::Json(text),
        None => {
            check.wrong("data", "is required, or `json`");
            ItemValue::Data(Default::default())
        }
    };
    let condition = match (optional_etag(message.etag), message.if_absent) {
        (None, false) => ItemCondition::Any,
        (None, true) => ItemCondition::Absent,
        (Some(etag), if_absent) => {
            if if_absent {
                check.wrong("if_absent", "cannot be set together with `etag`");
            }
            ItemCondition::Etag(etag)
        }
    };
    let restored = message.restored_update_time;
    let action = ItemAction::Put {
        value,
        expiry: read_expiry(&mut check, StepPath::Alone, message.ttl, message.expire_time),
        restored: restored.and_then(|time| time::read_timestamp_ms(&mut check, "restored_update_time", time)),
        stamp: read_session_stamp(&mut check, StepPath::Alone, &message.session_stamp),
        waiver: Some(message.second_factor_waiver).filter(|why| !why.is_empty()),
        is_login: false,
    };
    single_step_transaction(
        check,
        named,
        condition,
        action,
        &message.request_id,
        message.context,
    )
}

/// Parses and validates an UpdateItem request.
pub fn update_item(message: v1::UpdateItemRequest) -> Result<WriteRequest, Rejection> {
    use v1::update_item_request::Value;
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    let value = message.value.map(|value| match value {
        Value::Data(data) => ItemValue::Data(data),
        Value::Json(text) => ItemValue::Json(text),
    });
    let expiry = read_expiry(&mut check, StepPath::Alone, message.ttl, message.expire_time);
    if message.remove_expiry && (value.is_some() || expiry != Expiry::Default) {
        check.wrong(
            "remove_expiry",
            "cannot be set together with a value or an expiry",
        );
    }
    let expiry = if message.remove_expiry {
        Expiry::Never
    } else {
        expiry
    };
    let action = build_update_action(&mut check, StepPath::Alone, value, expiry);
    let condition = optional_etag(message.etag).map_or(ItemCondition::Any, ItemCondition::Etag);
    single_step_transaction(
        check,
        named,
        condition,
        action,
        &message.request_id,
        message.context,
    )
}

/// Parses and validates a DeleteItem request.
pub fn delete_item(message: v1::DeleteItemRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    let condition = match optional_etag(message.etag) {
        Some(etag) => ItemCondition::Etag(etag),
        None if message.allow_missing => ItemCondition::Any,
        None => ItemCondition::Present,
    };
    single_step_transaction(
        check,
        named,
        condition,
        ItemAction::Delete,
        &message.request_id,
        message.context,
    )
}

/// Parses and validates a TakeItem request.
pub fn take_item(message: v1::TakeItemRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    single_step_transaction(
        check,
        named,
        ItemCondition::Any,
        ItemAction::Take,
        &message.request_id,
        message.context,
    )
}

/// Parses and validates an IncrementItem request.
pub fn increment_item(message: v1::IncrementItemRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    match (message.delta, message.increment) {
        (0, None) => check.wrong("delta", "is required, and must not be 0"),
        (0, _) | (_, None) => {}
        _ => check.wrong("delta", "cannot be set together with `increment`"),
    }
    let expiry = read_expiry(&mut check, StepPath::Alone, message.ttl, message.expire_time);
    let action = match message.increment {
        Some(bounded) => transact::read_increment(&mut check, StepPath::Alone, bounded, expiry),
        None => ItemAction::Add {
            delta: message.delta,
            bounds: None,
            expiry,
        },
    };
    single_step_transaction(
        check,
        named,
        ItemCondition::Any,
        action,
        &message.request_id,
        message.context,
    )
}

/// Parses and validates a DeleteCollection request.
pub fn delete_collection(message: v1::DeleteCollectionRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let named = check.collection_name("name", &message.name);
    single_step_transaction(
        check,
        named,
        ItemCondition::Any,
        ItemAction::Clear,
        &message.request_id,
        message.context,
    )
}

/// Parses the session that a login creates, as a transaction.
pub(super) fn read_login_session(check: &mut Check, message: v1::LoginSession) -> Transaction {
    use v1::login_session::Value;
    let (path, collection, key) = (StepPath::Session, message.collection, message.key);
    check.check_collection_name("session.collection", &collection);
    check.check_item_key("session.key", &key);
    let value = match message.value {
        Some(Value::Data(data)) => ItemValue::Data(data),
        Some(Value::Json(text)) => ItemValue::Json(text),
        None => {
            check.wrong("session.data", "is required, or `json`");
            ItemValue::Data(Default::default())
        }
    };
    let step = ItemStep {
        path,
        place: ItemPlace { collection, key },
        condition: ItemCondition::Any,
        action: ItemAction::Put {
            value,
            expiry: read_expiry(check, path, message.ttl, message.expire_time),
            restored: None,
            stamp: read_session_stamp(check, path, &message.session_stamp),
            waiver: None,
            is_login: false,
        },
    };
    check_item_value(check, &step);
    Transaction {
        steps: vec![step],
        ..Transaction::default()
    }
}

fn single_step_transaction(
    mut check: Check,
    named: Option<(RealmId, ItemKey)>,
    condition: ItemCondition,
    action: ItemAction,
    request_id: &str,
    context: Option<v1::RequestContext>,
) -> Result<WriteRequest, Rejection> {
    let request_id = check.request_id("request_id", request_id);
    let actor = check.actor(context);
    let mutation = named.and_then(|(realm, ItemKey { account, place })| {
        let by_key = account.is_realm();
        let account = match by_key {
            true => TargetAccount::OfKey(Box::new(place.clone())),
            false => TargetAccount::Named(account),
        };
        let step = ItemStep {
            path: StepPath::Alone,
            place,
            condition,
            action,
        };
        check_item_value(&mut check, &step);
        Some(WriteRequest {
            realm,
            account,
            request_id: request_id?,
            actor,
            operation: Operation::Transact(Transaction {
                steps: vec![step],
                by_key,
                ..Transaction::default()
            }),
            mask: read_mask(&mut check, None),
        })
    });
    check.finish(mutation)
}

fn build_update_action(
    check: &mut Check,
    path: StepPath,
    value: Option<ItemValue>,
    expiry: Expiry,
) -> ItemAction {
    if value.is_none() && expiry == Expiry::Default {
        check.wrong(path.field("ttl"), "is required, or `expire_time`, or a new value");
    }
    ItemAction::Update { value, expiry }
}

fn read_session_stamp(check: &mut Check, path: StepPath, text: &str) -> Option<SessionStamp> {
    let stamp = SessionStamp::parse(text);
    if stamp.is_none() && !text.is_empty() {
        check.wrong(path.field("session_stamp"), "is not as GetLoginRecord returns it");
    }
    stamp
}

/// Checks the rules for values that apply in every collection.
fn check_item_value(check: &mut Check, step: &ItemStep) {
    let Some(value) = step.value() else { return };
    let field = || step.value_field_path();
    let bytes = value.as_bytes().len();
    if bytes > ITEM_VALUE_BYTES_MAX as usize {
        check.wrong(
            field(),
            format!("has {bytes} bytes; no collection allows more than {ITEM_VALUE_BYTES_MAX}"),
        );
    } else if let ItemValue::Json(text) = value
        // `IgnoredAny` neither recurses nor builds a tree, and its errors quote no part of the
        // text.
        && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text)
    {
        check.wrong(field(), format!("is not JSON: {error}"));
    }
}

fn read_expiry(check: &mut Check, path: StepPath, ttl: Option<Duration>, time: Option<Timestamp>) -> Expiry {
    let read = match (ttl, time) {
        (None, None) => None,
        (Some(ttl), None) => read_ttl_ms(check, &path.field("ttl"), ttl).map(Expiry::After),
        (None, Some(time)) => {
            time::read_timestamp_ms(check, &path.field("expire_time"), time).map(Expiry::At)
        }
        (Some(_), Some(_)) => {
            check.wrong(path.field("ttl"), "cannot be set together with `expire_time`");
            None
        }
    };
    read.unwrap_or(Expiry::Default)
}

/// Reads the lifetime of an item, truncated to milliseconds.
pub(super) fn read_ttl_ms(check: &mut Check, field: &str, ttl: Duration) -> Option<u64> {
    let ms = u64::try_from(time::read_non_negative_duration(check, field, ttl)?.as_millis()).ok();
    let ms = ms.filter(|ms| (1..=ITEM_TTL_MS_MAX).contains(ms));
    if ms.is_none() {
        check.wrong(field, "must be 1 millisecond to 3,650 days");
    }
    ms
}
