//! A job is mixed with other writers, merges and purges. A second realm gets only the changes of
//! the others. After the undo, each field is as in that realm, or is listed as a conflict.
//!
//! Each pair of accounts has a history of its own. `HOLDFAST_UNDO_SEED` chooses other histories.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::{StreamExt, stream};
use holdfast_client::{Client, ClientError};
use holdfast_types::SplitMix64;
use serde_json::json;

use super::{Stage, call, conflicts};

const PAIRS: u64 = 80;
const REALMS: [&str; 2] = ["default", "twin"];
const UNDO: &str = "UNDO --by-actor job ROOT --lift-restrictions --restore-credentials --memory-mib 1";

type Fields = BTreeMap<String, String>;

fn name(realm: &str, account: u64) -> String {
    format!("realms/{realm}/accounts/a{account}")
}

async fn fields(client: &Client, realm: &str, account: u64) -> Fields {
    let name = name(realm, account);
    let account = match call!(client, get_account, { "name": name }) {
        Err(error) if error.reason == "ACCOUNT_PURGED" => {
            return [("account".into(), "purged".into())].into();
        }
        read => read.unwrap().account.unwrap(),
    };
    if !account.merged_into.is_empty() {
        return [("account".into(), "merged".into())].into();
    }
    let emails: Vec<_> = account
        .identifiers
        .iter()
        .map(|one| (&one.value, one.primary))
        .collect();
    let mut all = Fields::from([
        ("display_name".into(), account.display_name),
        ("deletion".into(), account.delete_time.is_some().to_string()),
        ("identifiers.email".into(), format!("{emails:?}")),
    ]);
    all.extend(
        account
            .attributes
            .iter()
            .map(|(key, one)| (format!("attributes.{key}"), format!("{:?}", one.value))),
    );
    all.extend(
        account
            .labels
            .into_iter()
            .map(|(key, text)| (format!("labels.{key}"), text)),
    );
    all.extend(
        account
            .restrictions
            .into_iter()
            .map(|one| (format!("restrictions.{}", one.code), one.case_reference)),
    );
    for one in call!(client, list_credentials, { "name": name })
        .unwrap()
        .credentials
    {
        all.insert("credentials.password".into(), one.display_name);
    }
    for one in call!(client, list_items, { "parent": format!("{name}/collections/cart") })
        .unwrap()
        .items
    {
        all.insert(
            format!("items.cart/{}", one.name.rsplit('/').next().unwrap()),
            format!("{:?}", one.value),
        );
    }
    all
}

async fn everything(client: &Client, realm: &str) -> Vec<Fields> {
    stream::iter(0..2 * PAIRS)
        .map(|account| fields(client, realm, account))
        .buffered(16)
        .collect()
        .await
}

/// A change. Its value occurs only once.
#[derive(Debug)]
struct Act {
    account: u64,
    actor: &'static str,
    kind: u64,
    key: &'static str,
    value: String,
}

async fn act(client: &Client, realm: &str, act: &Act) -> Result<(), ClientError> {
    let Act { key, value, .. } = act;
    let (other, name, by) = (
        name(realm, act.account ^ 1),
        name(realm, act.account),
        json!({ "actor": act.actor, "reason": "test" }),
    );
    let mut account = call!(client, get_account, { "name": name })?.account.unwrap();
    let (cart, named) = (format!("{name}/collections/cart"), json!({ "name": name }));
    let item = format!("{cart}/items/{key}");
    match act.kind {
        0..4 => call!(client, update_account, { "account": named, "set_attributes": { *key: { "string_value": value } }, "context": by }).map(drop),
        4..6 => call!(client, update_account, { "account": { "name": name, "display_name": value }, "update_mask": "displayName", "context": by }).map(drop),
        6..8 => {
            account.labels.insert((*key).into(), value.clone());
            call!(client, update_account, { "account": { "name": name, "labels": account.labels }, "update_mask": "labels", "context": by }).map(drop)
        }
        8..10 => {
            let new = json!({ "kind": 1, "value": format!("{value}@example.com") });
            let change = match account.identifiers.iter().find(|one| one.primary() && *key == "a") {
                Some(old) => json!({ "replace": { "old_identifier": { "kind": 1, "value": old.value }, "new_identifier": new } }),
                None => json!({ "add": new }),
            };
            call!(client, change_identifiers, { "name": name, "changes": [change], "context": by }).map(drop)
        }
        10..12 => call!(client, add_restriction, { "name": name, "code": key, "case_reference": value, "context": by }).map(drop),
        12..16 => call!(client, put_item, { "name": item, "json": json!(value).to_string(), "context": by }).map(drop),
        16..20 => {
            let hash = format!("$pbkdf2-sha256$i=1{}$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA", &value[1..]);
            let new = json!({ "display_name": value, "password_hash": { "hash": hash } });
            match (call!(client, list_credentials, named)?.credentials.pop(), act.kind) {
                (None, 19) => Ok(()),
                (None, _) => call!(client, add_credential, { "name": name, "credential": new, "context": by }).map(drop),
                (Some(old), 19) => call!(client, revoke_credential, { "name": name, "credential_id": old.credential_id, "context": by }).map(drop),
                (Some(old), _) => call!(client, replace_credential, { "name": name, "credential_id": old.credential_id, "credential": new, "context": by }).map(drop),
            }
        }
        20..22 => call!(client, update_account, { "account": named, "remove_attributes": [key], "context": by }).map(drop),
        22..24 => call!(client, remove_restriction, { "name": name, "code": key, "context": by }).map(drop),
        24 => call!(client, delete_item, { "name": item, "context": by }).map(drop),
        25 => call!(client, take_item, { "name": item, "context": by }).map(drop),
        26..28 => call!(client, delete_collection, { "name": cart, "context": by }).map(drop),
        28 if *key == "a" => call!(client, purge_account, { "name": name, "context": by }).map(drop),
        28..30 => call!(client, delete_account, { "name": name, "context": by }).map(drop),
        30 => call!(client, merge_accounts, { "name": name, "merged_account": other, "keep_survivor_values": true, "context": by }).map(drop),
        _ if account.merged_into.is_empty() => call!(client, undelete_account, { "name": name, "context": by }).map(drop),
        _ => call!(client, undo_merge, { "name": name, "context": by }).map(drop),
    }
}

/// Whether an act was accepted. Only the state of its account may refuse it.
async fn tried(client: &Client, realm: &str, one: &Act) -> bool {
    let result = act(client, realm, one).await;
    assert!(
        result
            .as_ref()
            .err()
            .is_none_or(|error| error.violations.is_empty() && !error.is_retryable()),
        "{result:?}"
    );
    result.is_ok()
}

/// Takes these steps in the history of each pair. Returns the acts that had an effect.
async fn live(client: &Client, seed: u64, steps: Range<u64>, has_job: bool) -> Vec<Vec<Act>> {
    let history = async |pair: u64| {
        let (mut random, mut acts) = (
            SplitMix64::new((seed << 32) + (pair << 8) + steps.start),
            Vec::new(),
        );
        for step in steps.clone() {
            let (actor, kinds) = match has_job {
                false => ("owner", 19),
                true => [("job", 30), ("owner", 36)][random.below(2) as usize],
            };
            let one = Act {
                account: 2 * pair + random.below(2),
                actor,
                kind: random.below(kinds),
                key: ["a", "b"][random.below(2) as usize],
                value: format!("v{pair:02}{step:02}"),
            };
            // A write that changes nothing leaves no trace, so the twin does not get it.
            let seen = async || match one.kind {
                19..28 => Some(fields(client, "default", one.account).await),
                _ => None,
            };
            let before = seen().await;
            if tried(client, "default", &one).await && (before.is_none() || before != seen().await) {
                if actor != "job" {
                    tried(client, "twin", &one).await;
                }
                acts.push(one);
            }
        }
        acts
    };
    stream::iter(0..PAIRS).map(&history).buffered(40).collect().await
}

/// Some earlier values are in the full backup, and some in the log.
async fn prepare(seed: u64) -> Stage {
    let mut stage = Stage::start(1).await;
    let (client, mut random) = (stage.cluster.client(), SplitMix64::new(seed));
    // The padding makes several files of the backup, and several passes over the log.
    let line = |account| {
        let padding: String = (0..400).map(|_| random.next_u64().to_string()).collect();
        json!({ "account_id": format!("a{account}"), "attributes": { "padding": padding } }).to_string()
            + "\n"
    };
    let lines: String = (0..2 * PAIRS).map(line).collect();
    stage.ok("realm create twin").await;
    for realm in REALMS {
        stage.write(&format!("{realm}.jsonl"), &lines);
        stage
            .script(
                &format!("--realm {realm}"),
                &format!("collection set cart --feed true\nimport {realm}.jsonl"),
            )
            .await;
    }
    live(&client, seed, 0..8, false).await;
    stage.back_up().await;
    live(&client, seed, 8..11, false).await;
    stage
}

#[tokio::test]
async fn each_field_is_as_if_the_job_had_never_run_or_is_listed() {
    let seed = std::env::var("HOLDFAST_UNDO_SEED").map_or(1, |text| text.parse().unwrap());
    let stage = prepare(seed).await;
    let client = stage.cluster.client();
    let acts = live(&client, seed, 11..25, true).await;
    let damaged = everything(&client, "default").await;
    let foreseen = conflicts(&stage.ends(7, UNDO).await.stdout);
    assert!(
        everything(&client, "default").await == damaged,
        "the dry run has written"
    );
    let listed = conflicts(&stage.ends(7, &format!("{UNDO} --apply")).await.stdout);
    assert_eq!(listed, foreseen);

    let (repaired, twins) = (
        everything(&client, "default").await,
        everything(&client, "twin").await,
    );
    let mut reverted = Vec::new();
    for (at, (found, twin)) in repaired.iter().zip(&twins).enumerate() {
        let (acts, of) = (&acts[at / 2], |at: usize| {
            listed.iter().filter(move |one| one[0] == format!("a{at}"))
        });
        let has_cause = acts
            .iter()
            .any(|one| one.kind >= 25 || (one.actor != "job" && one.account == at as u64));
        assert!(
            has_cause || of(at).next().is_none(),
            "a{at} has a needless conflict: {acts:#?}"
        );
        // A conflict with a merge is about both accounts.
        let is_merged = acts.iter().any(|one| one.kind == 30)
            && of(at)
                .chain(of(at ^ 1))
                .any(|one| one[2] == "MERGED" || one[2] == "PURGED");
        for field in found
            .keys()
            .chain(twin.keys())
            .chain(damaged[at].keys())
            .collect::<BTreeSet<_>>()
        {
            let is_unchanged = found.get(field) == damaged[at].get(field);
            if of(at).any(|one| one[1] == *field || one[1] == "account") {
                assert!(
                    is_unchanged,
                    "{field} of a{at} is listed, but was written: {acts:#?}"
                );
            } else if !is_merged {
                assert_eq!(found.get(field), twin.get(field), "{field} of a{at}: {acts:#?}");
                reverted.extend(field.split('.').next().filter(|_| !is_unchanged));
            }
        }
    }
    assert_eq!(
        BTreeSet::from_iter(&reverted).len(),
        8,
        "not each kind of field went back: {reverted:?}"
    );
    assert!(
        reverted.len() > listed.len(),
        "{} went back, but not {listed:?}",
        reverted.len()
    );
    for name in ["CHANGED", "MERGED", "PURGED"] {
        assert!(listed.iter().any(|one| one[2] == name), "no {name}");
    }
    let again = stage.ends(7, &format!("{UNDO} --apply")).await;
    assert_eq!(
        (conflicts(&again.stdout), &again.json_with_code(7)["fields"]),
        (listed, &json!(0))
    );
}
