//! Converts the requests that change items. Each becomes a transaction, most with one step.

use std::collections::BTreeSet;

use holdfast_accounts::limits::{
    ITEM_TTL_MS_MAX, ITEM_VALUE_BYTES_MAX, TRANSACTION_BYTES_MAX, TRANSACTION_STEPS_MAX,
};
use holdfast_accounts::{
    ChangeIdentifiers, Expiry, ItemAction, ItemCondition, ItemKey, ItemStep, Operation, StepPath,
    Transaction, Update,
};
use holdfast_types::{FieldViolation, ItemPlace, ItemValue, RealmId, Rejection};
use prost_types::{Duration, Timestamp};

use super::batch::check_count;
use super::check::{Check, etag};
use super::mutations::{self, Mutation, finish, finish_masked};
use super::time;
use crate::status::MESSAGE;
use crate::v1;

/// Reads a PutItem request.
pub fn put_item(message: v1::PutItemRequest) -> Result<Mutation, Rejection> {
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
    check_value(&mut check, StepPath::Alone, &value);
    let condition = match (etag(message.etag), message.if_absent) {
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
        expiry: expiry(&mut check, StepPath::Alone, message.ttl, message.expire_time),
        restored: restored.and_then(|time| time::millis(&mut check, "restored_update_time", time)),
    };
    alone(
        check,
        named,
        condition,
        action,
        &message.request_id,
        message.context,
    )
}

/// Reads a DeleteItem request.
pub fn delete_item(message: v1::DeleteItemRequest) -> Result<Mutation, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    let condition = match etag(message.etag) {
        Some(etag) => ItemCondition::Etag(etag),
        None if message.allow_missing => ItemCondition::Any,
        None => ItemCondition::Present,
    };
    alone(
        check,
        named,
        condition,
        ItemAction::Delete,
        &message.request_id,
        message.context,
    )
}

/// Reads a TakeItem request.
pub fn take_item(message: v1::TakeItemRequest) -> Result<Mutation, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    alone(
        check,
        named,
        ItemCondition::Any,
        ItemAction::Take,
        &message.request_id,
        message.context,
    )
}

/// Reads an IncrementItem request.
pub fn increment_item(message: v1::IncrementItemRequest) -> Result<Mutation, Rejection> {
    let mut check = Check::new();
    let named = check.item_name("name", &message.name);
    if message.delta == 0 {
        check.wrong("delta", "is required, and must not be 0");
    }
    let action = ItemAction::Add {
        delta: message.delta,
        expiry: expiry(&mut check, StepPath::Alone, message.ttl, message.expire_time),
    };
    alone(
        check,
        named,
        ItemCondition::Any,
        action,
        &message.request_id,
        message.context,
    )
}

/// Reads a DeleteCollection request.
pub fn delete_collection(message: v1::DeleteCollectionRequest) -> Result<Mutation, Rejection> {
    let mut check = Check::new();
    let named = check.collection_name("name", &message.name);
    alone(
        check,
        named,
        ItemCondition::Any,
        ItemAction::Clear,
        &message.request_id,
        message.context,
    )
}

fn alone(
    mut check: Check,
    named: Option<(RealmId, ItemKey)>,
    condition: ItemCondition,
    action: ItemAction,
    request_id: &str,
    context: Option<v1::RequestContext>,
) -> Result<Mutation, Rejection> {
    let request_id = check.request_id("request_id", request_id);
    let actor = check.actor(context);
    let (name, place) = named
        .map(|(realm, key)| ((realm, key.account), key.place))
        .unzip();
    let operation = place.map(|place| {
        let path = StepPath::Alone;
        Operation::Transact(Transaction {
            steps: vec![ItemStep {
                path,
                place,
                condition,
                action,
            }],
            ..Transaction::default()
        })
    });
    finish(check, name, request_id, actor, operation)
}

/// Reads a Transact request.
pub fn transact(message: v1::TransactRequest) -> Result<Mutation, Rejection> {
    let mut check = Check::new();
    let name = check.account_name("name", &message.name);
    let account = message.account.unwrap_or_default();
    let update = mutations::update(
        &mut check,
        &account,
        message.update_mask,
        message.set_attributes,
        message.remove_attributes,
    );
    let realm = name.as_ref().map(|(realm, _)| realm);
    let changes = mutations::identifier_changes(
        &mut check,
        "identifier_changes",
        realm,
        message.identifier_changes,
    );
    let changes = changes.filter(|changes| !changes.is_empty());
    let has_writes = !message.writes.is_empty();
    let transaction = Transaction {
        etag: etag(message.account_etag),
        update: (update != Update::default()).then(|| Box::new(update)),
        identifiers: changes.map(|changes| ChangeIdentifiers { etag: None, changes }),
        steps: steps(&mut check, message.conditions, message.writes),
    };
    if !has_writes && !transaction.changes_account() {
        check.wrong(
            "writes",
            "is empty, and the account does not change either, so there is nothing to do",
        );
    }
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    finish_masked(
        check,
        name,
        request_id,
        actor,
        Some(Operation::Transact(transaction)),
        message.read_mask,
    )
}

/// Reads a BatchTransact request. An invalid transaction does not affect the others.
pub fn batch_transact(
    message: v1::BatchTransactRequest,
) -> Result<Vec<Result<Mutation, Rejection>>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check_count(&mut check, "transactions", message.transactions.len());
    let realm = check.finish(realm)?;
    let read = |message| match transact(message)? {
        mutation if mutation.realm == realm => Ok(mutation),
        _ => {
            let why = "is not about the realm in the `parent` of the batch";
            Err(Rejection::Invalid(vec![FieldViolation::new(MESSAGE, why)]))
        }
    };
    Ok(message.transactions.into_iter().map(read).collect())
}

/// The conditions come first, so that the index in a refusal is a position among them.
fn steps(check: &mut Check, conditions: Vec<v1::ItemCondition>, writes: Vec<v1::ItemWrite>) -> Vec<ItemStep> {
    for (field, count) in [("conditions", conditions.len()), ("writes", writes.len())] {
        if count > TRANSACTION_STEPS_MAX {
            check.wrong(
                field,
                format!("must have at most {TRANSACTION_STEPS_MAX} entries, but has {count}"),
            );
            return Vec::new();
        }
    }
    let mut steps: Vec<ItemStep> = (0..)
        .zip(conditions)
        .map(|(at, one)| condition(check, at, one))
        .collect();
    let first_write = steps.len();
    steps.extend((0..).zip(writes).map(|(at, one)| write(check, at, one)));
    let (mut written, mut bytes) = (BTreeSet::new(), 0);
    for step in &steps[first_write..] {
        if !written.insert(&step.place) {
            check.wrong(step.path.field("key"), "is written twice in this transaction");
        }
        if let ItemAction::Put { value, .. } = &step.action {
            bytes += value.as_bytes().len();
        }
    }
    if bytes > TRANSACTION_BYTES_MAX {
        check.wrong(
            "writes",
            format!("must have values of at most {TRANSACTION_BYTES_MAX} bytes together, but has {bytes}"),
        );
    }
    steps
}

fn condition(check: &mut Check, at: usize, message: v1::ItemCondition) -> ItemStep {
    use v1::item_condition::Expected;
    let path = StepPath::Condition(at);
    let condition = match message.expected {
        Some(Expected::Exists(true)) => ItemCondition::Present,
        Some(Expected::Exists(false)) => ItemCondition::Absent,
        Some(Expected::Etag(etag)) if !etag.is_empty() => ItemCondition::Etag(etag),
        _ => {
            check.wrong(path.field("exists"), "is required, or `etag`");
            ItemCondition::Any
        }
    };
    let place = place(check, path, message.collection, message.key);
    ItemStep {
        path,
        place,
        condition,
        action: ItemAction::Keep,
    }
}

fn write(check: &mut Check, at: usize, message: v1::ItemWrite) -> ItemStep {
    use v1::item_write::Change;
    let path = StepPath::Write(at);
    let expiry = expiry(check, path, message.ttl, message.expire_time);
    let value = match message.change {
        Some(Change::Data(data)) => Some(ItemValue::Data(data)),
        Some(Change::Json(text)) => Some(ItemValue::Json(text)),
        Some(Change::Delete(true)) if expiry == Expiry::Default => None,
        Some(Change::Delete(true)) => {
            check.wrong(path.field("delete"), "cannot be set together with an expiry");
            None
        }
        Some(Change::Delete(false)) | None => {
            check.wrong(
                path.field("data"),
                "is required, or `json`, or `delete` must be true",
            );
            None
        }
    };
    let action = value.map_or(ItemAction::Delete, |value| {
        check_value(check, path, &value);
        ItemAction::Put {
            value,
            expiry,
            restored: None,
        }
    });
    let place = place(check, path, message.collection, message.key);
    ItemStep {
        path,
        place,
        condition: ItemCondition::Any,
        action,
    }
}

fn place(check: &mut Check, path: StepPath, collection: String, key: String) -> ItemPlace {
    check.collection(&path.field("collection"), &collection);
    check.item_key(&path.field("key"), &key);
    ItemPlace { collection, key }
}

/// Checks what holds in every collection.
fn check_value(check: &mut Check, path: StepPath, value: &ItemValue) {
    let field = || {
        path.field(if matches!(value, ItemValue::Json(_)) {
            "json"
        } else {
            "data"
        })
    };
    let bytes = value.as_bytes().len();
    if bytes > ITEM_VALUE_BYTES_MAX as usize {
        check.wrong(
            field(),
            format!("has {bytes} bytes; no collection allows more than {ITEM_VALUE_BYTES_MAX}"),
        );
    } else if let ItemValue::Json(text) = value
        // This neither recurses nor builds a tree, and its errors repeat no part of the text.
        && let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text)
    {
        check.wrong(field(), format!("is not JSON: {error}"));
    }
}

fn expiry(check: &mut Check, path: StepPath, ttl: Option<Duration>, time: Option<Timestamp>) -> Expiry {
    let read = match (ttl, time) {
        (None, None) => None,
        (Some(ttl), None) => ttl_ms(check, &path.field("ttl"), ttl).map(Expiry::After),
        (None, Some(time)) => time::millis(check, &path.field("expire_time"), time).map(Expiry::At),
        (Some(_), Some(_)) => {
            check.wrong(path.field("ttl"), "cannot be set together with `expire_time`");
            None
        }
    };
    read.unwrap_or(Expiry::Default)
}

/// Reads the lifetime of an item, truncated to milliseconds.
pub(super) fn ttl_ms(check: &mut Check, field: &str, ttl: Duration) -> Option<u64> {
    let ms = u64::try_from(time::not_negative(check, field, ttl)?.as_millis()).ok();
    let ms = ms.filter(|ms| (1..=ITEM_TTL_MS_MAX).contains(ms));
    if ms.is_none() {
        check.wrong(field, "must be 1 millisecond to 3,650 days");
    }
    ms
}
