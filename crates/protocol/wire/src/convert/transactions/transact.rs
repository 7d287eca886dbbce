//! Converts Transact and BatchTransact, with their parts, conditions and writes.

use std::collections::BTreeSet;
use std::mem::take;

use holdfast_accounts::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_PARTS_MAX, TRANSACTION_STEPS_MAX};
use holdfast_accounts::{
    ChangeIdentifiers, Expiry, ItemAction, ItemCondition, ItemStep, Operation, Part, StepPath, Transaction,
    Update,
};
use holdfast_types::{AccountId, FieldViolation, ItemPlace, ItemValue, RealmId, Rejection};

use super::{build_update_action, check_item_value, read_expiry, read_session_stamp};
use crate::convert::accounts::read_new_account;
use crate::convert::batch::check_batch_size;
use crate::convert::check::{Check, read_either_etag};
use crate::convert::mutations::{self, TargetAccount, WriteRequest};
use crate::convert::read_mask::read_mask;
use crate::status::MESSAGE;
use crate::v1;

/// Parses and validates a Transact request.
pub fn transact(mut message: v1::TransactRequest) -> Result<WriteRequest, Rejection> {
    let mut check = Check::new();
    let (realm, account, transaction, field) = if message.parts.is_empty() && message.parent.is_empty() {
        let (realm, account) = check.item_owner_name("name", &message.name).unzip();
        let transaction = read_single_account_transaction(&mut check, realm.as_ref(), &mut message);
        if let Some((owner, transaction)) = account.as_ref().zip(transaction.as_ref()) {
            reject_account_fields_for_realm_owner(&mut check, owner, transaction);
        }
        (realm, account, transaction, "writes")
    } else {
        let realm = check.realm_name("parent", &message.parent);
        let account = id_of_new_account(&mut check, &message.parts);
        let transaction = read_multi_account_transaction(&mut check, realm.as_ref(), &mut message);
        (realm, account, transaction, "parts")
    };
    if let Some(transaction) = &transaction {
        check_transaction(&mut check, field, transaction);
    }
    let request_id = check.request_id("request_id", &message.request_id);
    let actor = check.actor(message.context);
    let mask = read_mask(&mut check, message.read_mask);
    let mutation = realm
        .zip(request_id)
        .zip(transaction)
        .map(|((realm, request_id), transaction)| WriteRequest {
            realm,
            account: TargetAccount::new(account, request_id),
            request_id,
            actor,
            operation: Operation::Transact(transaction),
            mask,
        });
    check.finish(mutation)
}

/// Reads a BatchTransact request. An invalid transaction does not affect the others.
pub fn batch_transact(
    message: v1::BatchTransactRequest,
) -> Result<Vec<Result<WriteRequest, Rejection>>, Rejection> {
    let mut check = Check::new();
    let realm = check.realm_name("parent", &message.parent);
    check_batch_size(&mut check, "transactions", message.transactions.len());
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

fn read_single_account_transaction(
    check: &mut Check,
    realm: Option<&RealmId>,
    message: &mut v1::TransactRequest,
) -> Option<Transaction> {
    check_max_count(
        check,
        "conditions",
        message.conditions.len(),
        TRANSACTION_STEPS_MAX,
        "entries",
    )?;
    check_max_count(
        check,
        "writes",
        message.writes.len(),
        TRANSACTION_STEPS_MAX,
        "entries",
    )?;
    let only = v1::TransactionPart {
        name: String::new(),
        conditions: take(&mut message.conditions),
        writes: take(&mut message.writes),
        account_etag: take(&mut message.account_etag),
        account: take(&mut message.account),
        update_mask: take(&mut message.update_mask),
        set_attributes: take(&mut message.set_attributes),
        remove_attributes: take(&mut message.remove_attributes),
        new_account: None,
        lift_restrictions: take(&mut message.lift_restrictions),
    };
    let transaction = read_part(check, only);
    let changes = take(&mut message.identifier_changes);
    let changes = mutations::read_identifier_changes(check, "identifier_changes", realm, changes)?;
    Some(Transaction {
        identifiers: (!changes.is_empty()).then_some(ChangeIdentifiers {
            etag: None,
            kept_session: None,
            changes,
        }),
        ..transaction
    })
}

/// Parses a transaction on several accounts, with one part per account. Such a request has no
/// `name` field.
fn read_multi_account_transaction(
    check: &mut Check,
    realm: Option<&RealmId>,
    message: &mut v1::TransactRequest,
) -> Option<Transaction> {
    for (field, is_unset) in [
        ("name", message.name.is_empty()),
        ("conditions", message.conditions.is_empty()),
        ("writes", message.writes.is_empty()),
        ("account_etag", message.account_etag.is_empty()),
        ("account", message.account.is_none()),
        ("update_mask", message.update_mask.is_none()),
        ("set_attributes", message.set_attributes.is_empty()),
        ("remove_attributes", message.remove_attributes.is_empty()),
        ("lift_restrictions", message.lift_restrictions.is_empty()),
        ("identifier_changes", message.identifier_changes.is_empty()),
        ("read_mask", message.read_mask.is_none()),
    ] {
        if !is_unset {
            check.wrong(field, "cannot be set together with `parent` or `parts`");
        }
    }
    let parts = take(&mut message.parts);
    let conditions = parts.iter().map(|part| part.conditions.len()).sum();
    let writes = parts.iter().map(|part| part.writes.len()).sum();
    check_max_count(check, "parts", parts.len(), TRANSACTION_PARTS_MAX, "accounts")?;
    check_max_count(
        check,
        "parts",
        conditions,
        TRANSACTION_STEPS_MAX,
        "conditions together",
    )?;
    check_max_count(check, "parts", writes, TRANSACTION_STEPS_MAX, "writes together")?;
    let read = |check: &mut Check, mut message: v1::TransactionPart| {
        if let Some(new) = message.new_account.take() {
            return Some(read_account_creation_part(check, new, message));
        }
        let (its_realm, account) = check.item_owner_name("name", &message.name)?;
        if realm.is_some_and(|realm| *realm != its_realm) {
            check.wrong(
                "name",
                "is not in the realm named by `parent`; a transaction covers one realm",
            );
        }
        let transaction = read_part(check, message);
        reject_account_fields_for_realm_owner(check, &account, &transaction);
        Some(Part {
            account: Some(account),
            transaction,
        })
    };
    let parts = (0..)
        .zip(parts)
        .map(|(at, message)| check.read_list_element("parts", at, |check| read(check, message)));
    Some(Transaction {
        parts: parts.collect::<Option<_>>()?,
        ..Transaction::default()
    })
}

/// The account ID that the request specifies for the account that it creates, if any.
fn id_of_new_account(check: &mut Check, parts: &[v1::TransactionPart]) -> Option<AccountId> {
    let mut all = parts
        .iter()
        .enumerate()
        .filter_map(|(at, part)| Some((at, part.new_account.as_ref()?)));
    let (at, new) = all.next()?;
    if let Some((second, _)) = all.next() {
        check.wrong(
            format!("parts[{second}].new_account"),
            "a transaction can create only one account",
        );
    }
    check.optional_account_id(&format!("parts[{at}].new_account.account_id"), &new.account_id)?
}

/// Parses a transaction part that creates its account. Such a part has no `name`, so earlier
/// releases reject it.
fn read_account_creation_part(check: &mut Check, new: v1::NewAccount, mut rest: v1::TransactionPart) -> Part {
    let writes = take(&mut rest.writes);
    if rest != v1::TransactionPart::default() {
        check.wrong("new_account", "can be set together only with `writes`");
    }
    let account = read_new_account(check, "new_account.account", new.account.unwrap_or_default());
    let transaction = Transaction {
        create: Some(Box::new(account)),
        steps: read_steps(check, Vec::new(), writes),
        ..Transaction::default()
    };
    Part {
        account: None,
        transaction,
    }
}

fn reject_account_fields_for_realm_owner(check: &mut Check, owner: &AccountId, transaction: &Transaction) {
    if owner.is_realm()
        && (transaction.changes_account() || transaction.needs_active || transaction.etag.is_some())
    {
        check.wrong(
            "name",
            "has `-`, which stands for the realm's items; only an account has fields, a state and an etag",
        );
    }
}

fn check_max_count(check: &mut Check, field: &str, count: usize, max: usize, what: &str) -> Option<()> {
    if count > max {
        check.wrong(field, format!("must have at most {max} {what}, but has {count}"));
    }
    (count <= max).then_some(())
}

/// Checks the limits and requirements that apply to the transaction as a whole.
fn check_transaction(check: &mut Check, field: &str, transaction: &Transaction) {
    let values = transaction.all_steps().filter_map(ItemStep::value);
    let bytes: usize = values.map(|value| value.as_bytes().len()).sum();
    if bytes > TRANSACTION_BYTES_MAX {
        check.wrong(
            field,
            format!("must have values of at most {TRANSACTION_BYTES_MAX} bytes together, but has {bytes}"),
        );
    }
    if !transaction.adds_data()
        && transaction
            .all_steps()
            .all(|step| step.action == ItemAction::Keep)
    {
        check.wrong(
            field,
            "changes no item, and no account changes either, so there is nothing to do",
        );
    }
}

/// Reads all fields of a part except its name.
fn read_part(check: &mut Check, message: v1::TransactionPart) -> Transaction {
    let account = message.account.unwrap_or_default();
    let mut update = mutations::read_account_update(
        check,
        &account,
        message.update_mask,
        message.set_attributes,
        message.remove_attributes,
    );
    update.lift_restrictions.extend(message.lift_restrictions);
    Transaction {
        etag: read_either_etag(check, message.account_etag, "account.etag", &account.etag),
        needs_active: message.conditions.iter().any(is_account_condition),
        update: (update != Update::default()).then(|| Box::new(update)),
        steps: read_steps(check, message.conditions, message.writes),
        ..Transaction::default()
    }
}

/// Builds a transaction's steps: first the conditions, then the writes. The order matters, because
/// a stored refusal identifies the failed step by its index.
fn read_steps(
    check: &mut Check,
    conditions: Vec<v1::ItemCondition>,
    writes: Vec<v1::ItemWrite>,
) -> Vec<ItemStep> {
    let mut steps: Vec<ItemStep> = (0..)
        .zip(conditions)
        .filter(|(_, one)| !is_account_condition(one))
        .map(|(at, one)| read_condition(check, at, one))
        .collect();
    let first_write = steps.len();
    steps.extend((0..).zip(writes).map(|(at, one)| read_write(check, at, one)));
    let mut written = BTreeSet::new();
    for step in &steps[first_write..] {
        check_item_value(check, step);
        if !written.insert(&step.place) {
            check.wrong(step.path.field("key"), "is written twice in this transaction");
        }
    }
    steps
}

fn is_account_condition(condition: &v1::ItemCondition) -> bool {
    condition.expected == Some(v1::item_condition::Expected::AccountActive(true))
        && condition.collection.is_empty()
        && condition.key.is_empty()
}

fn read_condition(check: &mut Check, at: usize, message: v1::ItemCondition) -> ItemStep {
    use v1::item_condition::Expected;
    let path = StepPath::Condition(at);
    let condition = match message.expected {
        Some(Expected::Exists(true)) => ItemCondition::Present,
        Some(Expected::Exists(false)) => ItemCondition::Absent,
        Some(Expected::Etag(etag)) if !etag.is_empty() => ItemCondition::Etag(etag),
        Some(Expected::Data(data)) => ItemCondition::Value(ItemValue::Data(data)),
        Some(Expected::Json(text)) => ItemCondition::Value(ItemValue::Json(text)),
        Some(Expected::AccountActive(_)) => {
            check.wrong(path.field("account_active"), "must be true, and stand alone");
            ItemCondition::Any
        }
        _ => {
            check.wrong(
                path.field("exists"),
                "is required, or `etag`, `data`, `json` or `account_active`",
            );
            ItemCondition::Any
        }
    };
    let place = read_item_path(check, path, message.collection, message.key);
    ItemStep {
        path,
        place,
        condition,
        action: ItemAction::Keep,
    }
}

fn read_write(check: &mut Check, at: usize, message: v1::ItemWrite) -> ItemStep {
    use v1::item_write::Change;
    let path = StepPath::Write(at);
    let expiry = read_expiry(check, path, message.ttl, message.expire_time);
    let stamp = read_session_stamp(check, path, &message.session_stamp);
    if stamp.is_some() && !matches!(message.change, Some(Change::Data(_) | Change::Json(_))) {
        check.wrong(
            path.field("session_stamp"),
            "can be set only with `data` or `json`",
        );
    }
    if message.is_login && message.session_stamp.is_empty() {
        check.wrong(path.field("is_login"), "can be set only with `session_stamp`");
    }
    let put = |value| ItemAction::Put {
        value,
        expiry,
        restored: None,
        stamp,
        is_login: message.is_login,
        waiver: Some(message.second_factor_waiver).filter(|why| !why.is_empty()),
    };
    let action = match message.change {
        Some(Change::Data(data)) => put(ItemValue::Data(data)),
        Some(Change::Json(text)) => put(ItemValue::Json(text)),
        Some(Change::Increment(message)) => read_increment(check, path, message, expiry),
        Some(Change::Update(message)) => {
            let value = message.value.map(|value| match value {
                v1::item_update::Value::Data(data) => ItemValue::Data(data),
                v1::item_update::Value::Json(text) => ItemValue::Json(text),
            });
            build_update_action(check, path, value, expiry)
        }
        Some(Change::Delete(true)) => {
            if expiry != Expiry::Default {
                check.wrong(path.field("delete"), "cannot be set together with an expiry");
            }
            ItemAction::Delete
        }
        Some(Change::Take(true)) => {
            if expiry != Expiry::Default {
                check.wrong(path.field("take"), "cannot be set together with an expiry");
            }
            ItemAction::Take
        }
        Some(Change::Delete(false) | Change::Take(false)) | None => {
            check.wrong(
                path.field("data"),
                "is required, or `json`, `increment` or `update`, or `delete` or `take` must be true",
            );
            ItemAction::Delete
        }
    };
    let place = read_item_path(check, path, message.collection, message.key);
    ItemStep {
        path,
        place,
        condition: ItemCondition::Any,
        action,
    }
}

pub(super) fn read_increment(
    check: &mut Check,
    path: StepPath,
    message: v1::ItemIncrement,
    expiry: Expiry,
) -> ItemAction {
    let v1::ItemIncrement {
        delta,
        minimum,
        maximum,
    } = message;
    if delta == 0 {
        check.wrong(path.field("increment.delta"), "is required, and must not be 0");
    }
    let bounds = minimum.unwrap_or(i64::MIN)..=maximum.unwrap_or(i64::MAX);
    if bounds.is_empty() {
        check.wrong(path.field("increment.minimum"), "is greater than `maximum`");
    }
    ItemAction::Add {
        delta,
        bounds: Some(bounds),
        expiry,
    }
}

fn read_item_path(check: &mut Check, path: StepPath, collection: String, key: String) -> ItemPlace {
    check.check_collection_name(&path.field("collection"), &collection);
    check.check_item_key(&path.field("key"), &key);
    ItemPlace { collection, key }
}
