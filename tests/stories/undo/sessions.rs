//! An undo logs out whoever came in by the job's identifiers.

use super::kinds::HASH;
use super::{Stage, call};

/// Gives an account a session with its id as the key.
async fn log_in(stage: &Stage, id: &str) {
    let (client, name) = (stage.cluster.client(), format!("realms/default/accounts/{id}"));
    let stamp = call!(client, get_login_record, { "name": name })
        .unwrap()
        .session_stamp;
    let name = format!("{name}/collections/sessions/items/{id}");
    call!(client, put_item, { "name": name, "json": "1", "sessionStamp": stamp }).unwrap();
}

async fn logged_in(stage: &Stage) -> Vec<String> {
    let parent = "realms/default/accounts/-/collections/sessions";
    let items = call!(stage.cluster.client(), list_items, { "parent": parent })
        .unwrap()
        .items;
    let key = |name: &str| name.rsplit('/').next().unwrap().to_owned();
    let mut ids: Vec<_> = items.iter().map(|item| key(&item.name)).collect();
    ids.sort();
    ids
}

async fn change_address(stage: &Stage, id: &str, change: &str, actor: &str) {
    let address =
        serde_json::json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": format!("{id}@stranger.example") });
    let name = format!("realms/default/accounts/{id}");
    call!(stage.cluster.client(), change_identifiers, { "name": name, "changes": [{ change: address }], "context": { "actor": actor } })
        .unwrap();
}

#[tokio::test]
async fn an_account_that_loses_an_identifier_of_the_job_is_logged_out_once() {
    let (mut stage, people) = (Stage::start(1).await, ["ada", "bob", "cy", "dee"]);
    let rules = "collection set sessions --sessions --default-ttl 30m
collection set plain --unique-keys true --feed true";
    stage.script("", rules).await;
    for id in people {
        stage
            .ok(&format!("account create --id {id} --email {id}@example.com"))
            .await;
    }
    stage.back_up().await;
    for id in ["ada", "bob", "cy"] {
        change_address(&stage, id, "add", "job").await;
    }
    stage.ok("account update dee --locale de --actor job").await;
    for id in people {
        log_in(&stage, id).await;
    }
    // An undo that was interrupted right after a removal, and a job that has covered its tracks.
    change_address(&stage, "bob", "remove", "undo").await;
    change_address(&stage, "cy", "remove", "job").await;

    let planned = stage.ok("UNDO --by-actor job --output human").await.stdout;
    assert_eq!(logged_in(&stage).await, people);
    let said = stage
        .ok("UNDO --by-actor job --apply --output human")
        .await
        .stdout;
    assert_eq!(logged_in(&stage).await, ["dee"]);
    assert!(planned.contains("planned   bob  sessions end"), "{planned}");
    for part in [
        "the sessions of 3 accounts have ended in: sessions",
        "`holdfast item delete realms/default/accounts/ACCOUNT plain --all`",
        "`holdfast realm end-sessions default --confirm default`",
    ] {
        assert!(said.contains(part), "{said}");
    }

    log_in(&stage, "ada").await;
    let again = stage.ok("UNDO --by-actor job --apply").await.json();
    assert_eq!(again["sessions"]["accounts"], 0);
    assert_eq!(logged_in(&stage).await, ["ada", "dee"]);
}

/// Redeems a code that was mailed to the stranger's address.
async fn follow_link(stage: &Stage, id: &str, purpose: &str) {
    let (client, name) = (stage.cluster.client(), format!("realms/default/accounts/{id}"));
    let address =
        serde_json::json!({ "kind": "IDENTIFIER_KIND_EMAIL", "value": format!("{id}@stranger.example") });
    let created = call!(client, create_verification_code, { "name": name, "identifier": address, "method": "email_link", "purpose": purpose });
    let code = created.unwrap().code;
    call!(client, redeem_verification_code, { "name": name, "code": code, "purpose": purpose }).unwrap();
}

#[tokio::test]
async fn a_stranger_who_has_followed_a_mailed_link_is_logged_out_or_named() {
    let (mut stage, people) = (Stage::start(1).await, ["ada", "bob", "cy"]);
    stage
        .ok("collection set sessions --sessions --default-ttl 30m")
        .await;
    for id in people {
        stage
            .ok(&format!("account create --id {id} --email {id}@example.com"))
            .await;
    }
    change_address(&stage, "cy", "add", "cy").await;
    stage.back_up().await;
    for id in ["ada", "bob"] {
        change_address(&stage, id, "add", "job").await;
    }
    for id in ["ada", "cy"] {
        let verify = format!("account identifiers {id} --verify email={id}@stranger.example --actor job");
        stage.ok(&verify).await;
    }
    follow_link(&stage, "ada", "CODE_PURPOSE_LOG_IN").await;
    // This may be the owner, so the address must stay.
    follow_link(&stage, "bob", "CODE_PURPOSE_VERIFY").await;
    for id in people {
        log_in(&stage, id).await;
    }

    let said = stage
        .ends(7, "UNDO --by-actor job --apply --output human")
        .await
        .stdout;
    assert_eq!(logged_in(&stage).await, ["bob"], "{said}");
    assert!(
        said.contains("stays in 1 account, so a stranger may still log in"),
        "{said}"
    );
    assert!(said.contains("\n  bob\n"), "{said}");
    let ada = stage.ok("account get ada").await.stdout;
    assert!(!ada.contains("stranger"), "{ada}");
}

#[tokio::test]
async fn an_account_in_which_a_stranger_may_have_added_a_way_in_is_named() {
    let mut stage = Stage::start(1).await;
    let set_password = async |stage: &Stage, id: &str, actor: &str| {
        let name = format!("realms/default/accounts/{id}");
        let password = serde_json::json!({ "passwordHash": { "hash": HASH } });
        call!(stage.cluster.client(), add_credential, { "name": name, "credential": password, "context": { "actor": actor } })
            .unwrap();
    };
    for id in ["ada", "bob", "cy", "dee", "eve", "fay"] {
        stage
            .ok(&format!("account create --id {id} --email {id}@example.com"))
            .await;
    }
    stage.back_up().await;
    change_address(&stage, "ada", "add", "job").await;
    set_password(&stage, "ada", "stranger").await;
    set_password(&stage, "bob", "reset").await;
    change_address(&stage, "bob", "add", "stranger").await;
    // These came before the job's address, or after a change that let nobody in.
    set_password(&stage, "cy", "owner").await;
    change_address(&stage, "cy", "add", "job").await;
    stage.ok("account update dee --locale de --actor job").await;
    set_password(&stage, "dee", "owner").await;
    set_password(&stage, "eve", "reset").await;
    change_address(&stage, "fay", "add", "reset").await;
    set_password(&stage, "fay", "stranger").await;

    // Only the second job makes the undo read credentials. No run may take the writes of the one
    // before it for a stranger's.
    let reset = ("reset ROOT --restore-credentials", vec!["bob", "fay"]);
    for (job, expected) in [("job", vec!["ada"]), reset.clone(), reset] {
        let undone = stage.ok(&format!("UNDO --apply --by-actor {job}")).await.json();
        let mut open = undone["sessions"]["accounts_left_open"]
            .as_array()
            .unwrap()
            .clone();
        open.sort_by_key(ToString::to_string);
        assert_eq!(open, expected, "{undone}");
    }
}
