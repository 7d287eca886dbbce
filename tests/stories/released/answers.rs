//! What the API answers about a store. Later releases must answer the same, and perhaps more.
//!
//! Lists to which a later release may add something become objects, whose keys stay the same.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use holdfast_client::{CallOptions, Client, v1};
use holdfast_tests::api;
use holdfast_tests::cluster::{Cluster, LEADER_LIMIT};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, EnumDescriptor};
use prost_types::Timestamp;
use serde_json::{Value, json};

/// How many accounts, changes or records are read at once.
const PAGE: i32 = 1_000;
const DAY: Duration = Duration::from_secs(86_400);
/// All states that an account can have.
const STATES: [v1::AccountState; 5] = [
    v1::AccountState::Active,
    v1::AccountState::Suspended,
    v1::AccountState::PendingDeletion,
    v1::AccountState::Deleted,
    v1::AccountState::Merged,
];
const CREDENTIALS: [v1::CredentialKind; 4] = [
    v1::CredentialKind::PasswordHash,
    v1::CredentialKind::Passkey,
    v1::CredentialKind::Totp,
    v1::CredentialKind::RecoveryCodes,
];
/// Addresses that accounts of the stories have, or have lost in different ways.
const EMAILS: [&str; 7] = [
    "ada1@example.com",
    "cleo1@example.com",
    "gone1@example.com",
    "moni1@example.com",
    "nina.old1@example.com",
    "olga1@example.com",
    "zoe1@example.com",
];

/// Everything that the API tells about the stored data, in protobuf's JSON format.
pub(super) async fn answers(cluster: &Cluster) -> Value {
    cluster.converge().await;
    let client = cluster.client();
    // Comes first, because the calls below are recorded, too.
    let audit = audit(&client).await;
    let realm = realm(&client).await;
    let mut answers = json!({
        "access": access(&client).await,
        "accounts": {},
        "audit": audit,
        "backup": newest_backup(&client).await,
        "changes": {},
        "identifiers": identifiers(&client).await,
        "logins": {},
        "realm": to_json("holdfast.v1.Realm", &realm),
        "searches": searches(&client, &realm).await,
    });
    for account in accounts(&client).await {
        let name = account.name.as_str();
        answers["accounts"][name] = to_json("holdfast.v1.Account", &account);
        answers["changes"][name] = changes(&client, name).await;
        if account.state() != v1::AccountState::Deleted {
            answers["logins"][name] = login_record(&client, name).await;
        }
        let collections = &realm.config.as_ref().unwrap().collections;
        if !collections.is_empty() && account.state() == v1::AccountState::Active {
            answers["items"][name] = items(&client, name).await;
            for (collection, _) in collections.iter().filter(|(_, rules)| rules.sessions()) {
                for session in list_items(&client, name, collection).await {
                    answers["sessions"][name][&session.name] = to_json("holdfast.v1.Item", &session);
                }
            }
        }
    }
    answers
}

fn options() -> CallOptions {
    CallOptions::deadline(LEADER_LIMIT)
}

async fn accounts(client: &Client) -> Vec<v1::Account> {
    let list = v1::ListAccountsRequest {
        parent: api::REALM.to_owned(),
        page_size: PAGE,
        states: STATES.map(i32::from).into(),
        ..Default::default()
    };
    let page = client.list_accounts(list, &options()).await.unwrap();
    assert!(page.next_page_token.is_empty(), "there are more accounts");
    page.accounts
}

async fn realm(client: &Client) -> v1::Realm {
    let get = v1::GetRealmRequest {
        name: api::REALM.to_owned(),
        consistency: None,
    };
    client.get_realm(get, &options()).await.unwrap().realm.unwrap()
}

/// The rules about who may do what.
async fn access(client: &Client) -> Value {
    let get = v1::GetAccessRequest::default();
    let access = client.get_access(get, &options()).await.unwrap().access;
    to_json("holdfast.v1.Access", &access.unwrap())
}

async fn newest_backup(client: &Client) -> Value {
    let overview = client.get_overview(&options()).await.unwrap();
    let backup = overview.last_backup.as_ref();
    backup.map_or(Value::Null, |backup| to_json("holdfast.v1.Backup", backup))
}

/// The changes of an account, by its revision after each.
async fn changes(client: &Client, name: &str) -> Value {
    let list = v1::ListAccountChangesRequest {
        name: name.to_owned(),
        page_size: PAGE,
        ..Default::default()
    };
    let page = client.list_account_changes(list, &options()).await.unwrap();
    assert!(page.next_page_token.is_empty(), "{name} has more changes");
    let change = |change: &v1::AccountChange| {
        let json = to_json("holdfast.v1.AccountChange", change);
        (change.revision.to_string(), json)
    };
    page.changes.iter().map(change).collect()
}

async fn list_items(client: &Client, name: &str, collection: &str) -> Vec<v1::Item> {
    let list = v1::ListItemsRequest {
        parent: format!("{name}/collections/{collection}"),
        ..Default::default()
    };
    let page = client.list_items(list, &options()).await.unwrap();
    assert!(page.next_page_token.is_empty(), "{name} has more items");
    page.items
}

/// The account's items, those that a hold keeps, and their changes.
async fn items(client: &Client, name: &str) -> Value {
    let mut found = json!({});
    for collection in ["-", "_held"] {
        for item in list_items(client, name, collection).await {
            found[&item.name] = to_json("holdfast.v1.Item", &item);
        }
    }
    let list = v1::ListAccountChangesRequest {
        name: name.to_owned(),
        of_items: true,
        ..Default::default()
    };
    let page = client.list_account_changes(list, &options()).await.unwrap();
    let changes = page.changes.iter();
    found["changes"] = changes
        .map(|change| to_json("holdfast.v1.AccountChange", change))
        .collect();
    found
}

/// The account's credentials with their secrets, and its last logins.
async fn login_record(client: &Client, name: &str) -> Value {
    let get = v1::GetLoginRecordRequest {
        name: name.to_owned(),
        credential_kinds: CREDENTIALS.map(i32::from).into(),
        ..Default::default()
    };
    let mut record = client.get_login_record(get, &options()).await.unwrap();
    record.consistency_token.clear();
    to_json("holdfast.v1.GetLoginRecordResponse", &record)
}

/// Whether each of [`EMAILS`] can be taken, and whose it is or was.
async fn identifiers(client: &Client) -> BTreeMap<&'static str, Value> {
    let mut found = BTreeMap::new();
    for email in EMAILS {
        let check = v1::CheckIdentifierRequest {
            parent: api::REALM.to_owned(),
            identifier: Some(api::reference(v1::IdentifierKind::Email, email)),
            consistency: None,
        };
        let mut checked = client.check_identifier(check, &options()).await.unwrap();
        checked.consistency_token.clear();
        found.insert(email, to_json("holdfast.v1.CheckIdentifierResponse", &checked));
    }
    found
}

/// For each search index, the names of the accounts in it, in its order.
async fn searches(client: &Client, realm: &v1::Realm) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::new();
    for index in &realm.search_indexes {
        let search = v1::SearchAccountsRequest {
            parent: api::REALM.to_owned(),
            field: index.field.clone(),
            page_size: PAGE,
            ..Default::default()
        };
        let page = client.search_accounts(search, &options()).await.unwrap();
        assert!(page.next_page_token.is_empty(), "{} has more", index.field);
        let names = page.accounts.into_iter().map(|account| account.name);
        found.insert(index.field.clone(), names.collect());
    }
    found
}

/// The audit log, by the time, node and method of each call.
async fn audit(client: &Client) -> Value {
    let list = v1::ListAuditRecordsRequest {
        page_size: PAGE,
        ..Default::default()
    };
    let page = client.list_audit_records(list, &options()).await.unwrap();
    assert!(page.next_page_token.is_empty(), "there are more records");
    let record = |record: &v1::AuditRecord| {
        let json = to_json("holdfast.v1.AuditRecord", record);
        let time = json["callTime"].as_str().unwrap();
        (format!("{time} {} {}", record.node_id, record.method), json)
    };
    page.records.iter().map(record).collect()
}

/// Removes from earlier answers the records of the audit log that are no longer kept.
pub(super) fn forget_old_records(then: &mut Value) {
    let Some(Value::Object(records)) = then.get_mut("audit") else {
        return;
    };
    records.retain(|_, record| {
        let time: Timestamp = record["callTime"].as_str().unwrap().parse().unwrap();
        let age = SystemTime::now().duration_since(time.try_into().unwrap());
        let days_kept = match record["kind"].as_str() {
            Some("AUDIT_KIND_ACT" | "AUDIT_KIND_EXPORT") => 400,
            _ => 90,
        };
        age.unwrap_or_default() < DAY * days_kept
    });
}

/// Removes from earlier answers the free text about purged accounts. The next erasure compaction
/// deletes it, and may be due as soon as the store opens.
pub(super) fn forget_text_about_purged(then: &mut Value) {
    let accounts = then["accounts"].as_object().into_iter().flatten();
    let purged = accounts.filter(|(_, account)| account["state"] == v1::AccountState::Deleted.as_str_name());
    let purged: Vec<String> = purged.map(|(name, _)| name.clone()).collect();
    let forget = |record: &mut Value| {
        record.as_object_mut().unwrap().remove("request");
        if let Some(Value::Object(context)) = record.get_mut("context") {
            context.remove("reason");
        }
    };
    for name in purged {
        if let Some(Value::Object(changes)) = then.get_mut("changes").and_then(|all| all.get_mut(&name)) {
            changes.values_mut().for_each(forget);
        }
        if let Some(Value::Object(audit)) = then.get_mut("audit") {
            let records = audit.values_mut().filter(|record| record["account"] == name);
            records.for_each(forget);
        }
    }
}

/// Fails if the answers lack a kind of change, or of record in the audit log. A sample should have
/// everything that its release can store. `protocols` has the descriptors of that release.
pub(super) fn assert_complete(answers: &Value, protocols: &Path) {
    let protocols = DescriptorPool::decode(fs::read(protocols).unwrap().as_slice()).unwrap();
    let enums = ["holdfast.v1.ChangeKind", "holdfast.v1.AuditKind"];
    let enums = enums.map(|name| protocols.get_enum_by_name(name).unwrap());
    let kinds = enums.iter().flat_map(EnumDescriptor::values);
    let kinds = kinds
        .filter(|kind| kind.number() != 0)
        .map(|kind| kind.name().to_owned());
    // An account in a snapshot is not a change, and is not stored as one.
    let kinds = kinds.filter(|kind| kind != v1::ChangeKind::Snapshot.as_str_name());
    let text = answers.to_string();
    let missing: Vec<String> = kinds.filter(|kind| !text.contains(kind)).collect();
    assert!(missing.is_empty(), "the store has no {missing:?}");
}

/// Converts a message to protobuf's JSON format, which is the same in all languages.
fn to_json(name: &str, message: &impl Message) -> Value {
    static MESSAGES: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(holdfast_wire::FILE_DESCRIPTOR_SET).unwrap());
    let descriptor = MESSAGES.get_message_by_name(name).unwrap();
    let message = DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice()).unwrap();
    serde_json::to_value(message).unwrap()
}

/// Asserts that `today` has all values of `then`. It may have more fields.
pub(super) fn assert_has_all_of(then: &Value, today: &Value, path: &str) {
    match (then, today) {
        (Value::Object(then), Value::Object(today)) => {
            for (name, value) in then {
                let found = today.get(name).unwrap_or(&Value::Null);
                assert_has_all_of(value, found, &format!("{path}/{name}"));
            }
        }
        (Value::Array(then), Value::Array(today)) => {
            assert_eq!(then.len(), today.len(), "{path}");
            for (at, (then, today)) in then.iter().zip(today).enumerate() {
                assert_has_all_of(then, today, &format!("{path}/{at}"));
            }
        }
        _ => assert_eq!(then, today, "{path}"),
    }
}
