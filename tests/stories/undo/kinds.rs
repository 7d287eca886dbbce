//! What comes back, what needs an option, and what never does.

use holdfast_tests::api;
use serde_json::json;

use super::{Stage, call, conflicts, now};

pub(super) const HASH: &str = "$pbkdf2-sha256$i=1000$c2FsdA$c3RhbmQtaW4gZm9yIGEgaGFzaA";
const BEFORE: &str = "realm update --quarantine 0s --displace-unverified true
    collection set cart --feed true
    collection set tokens --feed true --secret true
    credential add ada --kind password-hash --from hash
    item put ada tokens hush-key --json \"hush-value\"
    item put ada cart coupon --json 1
    account identifiers bob --verify email=bob@example.com";
const JOB: &str = "account restrict ada spam
    item delete ada tokens hush-key
    item take ada cart coupon
    account identifiers bob --remove email=bob@example.com
    account create --id new
    account create --id used
    account hold held --case case-1
    account merge kept merged
    account update erased --display-name Erased-name
    account purge erased --reason mistake";

pub(super) async fn stage_with(accounts: &[&str]) -> Stage {
    let stage = Stage::start(1).await;
    for id in accounts {
        stage
            .ok(&format!("account create --id {id} --email {id}@example.com"))
            .await;
    }
    stage
}

async fn after_a_job() -> Stage {
    let mut stage = stage_with(&["ada", "bob", "held", "kept", "merged", "erased"]).await;
    let (client, name) = (stage.cluster.client(), api::account_name("ada"));
    stage.write("hash", HASH);
    stage.script("", BEFORE).await;
    let codes = json!({ "codes": [{ "hash": HASH }, { "hash": HASH.replace("1000", "2000") }] });
    let added = call!(client, add_credential, { "name": name, "credential": { "recovery_codes": codes } });
    stage.back_up().await;
    let used =
        json!({ "credential_id": added.unwrap().credential.unwrap().credential_id, "index": 0, "etag": "1" });
    call!(client, record_login, { "name": name, "result": 1, "method": "code", "recovery_code": used })
        .unwrap();
    for one in call!(client, list_credentials, { "name": name })
        .unwrap()
        .credentials
    {
        stage
            .ok(&format!(
                "credential revoke ada {} --caller job",
                one.credential_id
            ))
            .await;
    }
    stage.script("--caller job", JOB).await;
    stage.ok("account create --id heir --email bob@example.com").await;
    call!(client, record_login, { "name": api::account_name("used"), "result": 1, "method": "link" })
        .unwrap();
    stage
}

#[tokio::test]
async fn bans_and_secrets_need_options_and_the_rest_is_listed() {
    let stage = after_a_job().await;
    let (client, name) = (stage.cluster.client(), api::account_name("ada"));
    let first = stage.ends(7, "UNDO --by-caller job ROOT --apply").await.stdout;
    let count = |name: &str| conflicts(&first).iter().filter(|one| one[2] == name).count();
    assert_eq!(
        (count("RESTORES_SECRET"), count("LIFTS_RESTRICTION")),
        (3, 1),
        "{first}"
    );
    assert!(api::password_hashes(&client, "ada@example.com").await.is_empty());
    assert_eq!(stage.count("has:restrictions.spam").await, 1);
    let second = stage
        .ends(
            7,
            "UNDO --by-caller job ROOT --apply --lift-restrictions --restore-credentials",
        )
        .await
        .stdout;
    let left = [
        ["ada", "items.cart/coupon", "ITEM_TAKEN"],
        ["bob", "identifiers.email", "IDENTIFIER_TAKEN"],
        ["erased", "account", "PURGED"],
        ["held", "legal_holds", "NOT_UNDONE"],
        ["kept", "merge.merged", "NOT_UNDONE"],
        ["merged", "account", "MERGED"],
        ["used", "deletion", "USED"],
    ];
    assert_eq!(conflicts(&second), left, "{second}");
    assert_eq!(api::password_hashes(&client, "ada@example.com").await, [HASH]);
    assert_eq!(stage.count("has:restrictions.spam").await, 0);
    assert!(
        stage
            .ok("item get ada tokens hush-key")
            .await
            .stdout
            .contains("hush-value")
    );
    assert!(
        stage
            .ok("account get new")
            .await
            .stdout
            .contains("PENDING_DELETION")
    );
    stage.ends(3, "item get ada cart coupon").await;
    let record = call!(client, get_login_record, { "name": name, "credential_kinds": [4] }).unwrap();
    let Some(holdfast_client::v1::credential::Value::RecoveryCodes(back)) = &record.credentials[0].value
    else {
        panic!("the recovery codes are not back")
    };
    assert!(back.codes.len() == 1 && back.codes[0].hash != HASH);

    let history = stage.ok("account past ada place --all ROOT").await.stdout;
    assert!(
        history.contains("credentials.password") && history.contains("items.tokens/#"),
        "{history}"
    );
    let printed = first + &second + &history;
    for hidden in ["hush", "pbkdf2", "Erased-name", "erased@"] {
        assert!(!printed.contains(hidden), "{printed}");
    }
}

#[tokio::test]
async fn the_past_shows_no_erased_person() {
    let mut stage = stage_with(&["ada", "erased", "alias"]).await;
    stage.back_up().await;
    stage.ok("account merge ada erased").await;
    let merged = format!("account past ada place --at {}", now().await);
    stage
        .ok("account identifiers ada --add email=job@example.com --actor job")
        .await;
    stage
        .script(
            "",
            "account unmerge erased\naccount merge erased alias\naccount update ada --locale de",
        )
        .await;
    assert!(stage.ok(&merged).await.stdout.contains("erased@"));
    stage.ok("account purge erased --reason asked").await;

    stage.ends(3, &merged).await;
    stage.ends(3, "account past erased place").await;
    stage.ends(3, "account past alias place --at BEFORE").await;
    let before = stage.ok("account past ada place --at BEFORE").await.json();
    assert_eq!(before["account"]["etag"], "1");
    let history = stage.ok("account past ada place").await;
    assert_eq!(
        history.json()["changes"],
        json!([{ "field": "locale", "from": null, "to": "de" }])
    );
    let printed = history.stdout + &stage.ends(7, "UNDO --by-actor job").await.stdout;
    assert!(!printed.contains("erased@"), "{printed}");
}

#[tokio::test]
async fn a_ban_that_the_job_has_removed_in_the_same_log_entry_is_a_conflict() {
    let mut stage = stage_with(&["ada"]).await;
    stage.back_up().await;
    let change = |actor: &str, mask: &str, mut account: serde_json::Value| {
        account["name"] = json!(api::account_name("ada"));
        json!({ "update": { "account": account, "update_mask": mask, "context": { "actor": actor } } })
    };
    let mut changes = [
        change(
            "support",
            "restrictions",
            json!({ "restrictions": [{ "code": "fraud" }] }),
        ),
        change("job", "restrictions,locale", json!({ "locale": "de" })),
    ];
    changes[1]["update"]["lift_restrictions"] = json!(["fraud"]);
    let client = stage.cluster.client();
    call!(client, batch_change_accounts, { "parent": api::REALM, "changes": changes }).unwrap();
    let output = stage.ends(7, "UNDO --by-actor job --apply").await;
    assert_eq!(conflicts(&output.stdout), [["ada", "restrictions", "SAME_ENTRY"]]);
    assert_eq!(stage.count("has:locale").await, 0);
}

#[tokio::test]
async fn a_shortened_ban_comes_back_and_a_replaced_one_is_not_lifted() {
    let mut stage = stage_with(&["ada", "bob"]).await;
    let before = "collection set cart --feed true
        item put ada cart book --json 1
        account update ada --set plan=gold --restriction fraud
        account restrict bob fraud";
    stage.script("", before).await;
    stage.back_up().await;
    let job = "item put ada cart book --json 1 --ttl 1s
        account restrict ada fraud --for 1s --shorten
        account update bob --remove-restriction fraud --add-restriction banned
        account create --id new
        item put new cart book --json 1
        account hold new --case case-1";
    stage.script("--actor job", job).await;
    stage.ok("account restrict bob fraud --for 1s").await;
    holdfast_tests::eventually("the bans have ended", async || {
        stage.count("has:restrictions.fraud").await == 0
    })
    .await;
    let output = stage
        .ends(7, "UNDO --by-actor job ROOT --apply --lift-restrictions")
        .await;
    let left = [
        ["bob", "restrictions.banned", "REPLACEMENT"],
        ["bob", "restrictions.fraud", "CHANGED"],
        ["new", "legal_holds", "NOT_UNDONE"],
    ];
    assert_eq!(conflicts(&output.stdout), left);
    assert_eq!(
        stage
            .count("has:restrictions.fraud attributes.plan=\"gold\"")
            .await,
        1
    );
    assert_eq!(stage.count("has:restrictions.banned").await, 1);
    stage.ok("item get ada cart book").await;
}

#[tokio::test]
async fn earlier_bans_and_rules_still_count() {
    let mut stage = stage_with(&["ada", "bob"]).await;
    let before = "collection set cart --feed true
        collection set tokens --feed true --secret true
        account restrict bob fraud";
    stage.script("", before).await;
    stage.back_up().await;
    let since = "collection set cart --feed false
        item put ada cart book --json 1 --actor job
        collection set cart --feed true
        item put ada tokens hush-key --json \"hush-value\"
        collection set tokens --secret false
        account update bob --remove-restriction fraud --add-restriction spam --actor job
        account restrict bob fraud --for 1h
        account delete bob --actor job";
    stage.script("", since).await;
    let output = stage
        .ends(7, "UNDO --by-actor job --apply --lift-restrictions")
        .await;
    let left = [
        ["*", "items.cart", "NO_FEED"],
        ["bob", "deletion", "REPLACEMENT"],
        ["bob", "restrictions.fraud", "CHANGED"],
        ["bob", "restrictions.spam", "DELETED"],
    ];
    assert_eq!(conflicts(&output.stdout), left);
    assert!(
        stage
            .ok("account get bob")
            .await
            .stdout
            .contains("PENDING_DELETION")
    );
    assert!(output.stderr.contains("nor undone: cart"), "{}", output.stderr);
    let past = stage.ok("account past ada place --all ROOT").await.stdout;
    assert!(
        past.contains("items.tokens/#") && !past.contains("hush"),
        "{past}"
    );
}

#[tokio::test]
async fn a_collection_without_a_feed_is_a_conflict_until_it_is_accepted() {
    let mut stage = stage_with(&["ada"]).await;
    stage
        .script("", "collection set cart\ncollection set sessions")
        .await;
    stage.back_up().await;
    let job = "account update ada --locale de\nitem put ada cart book --json 1";
    stage.script("--actor job", job).await;
    let both = [["*", "items.cart", "NO_FEED"], ["*", "items.sessions", "NO_FEED"]];

    let shown = stage.ends(7, "UNDO --by-actor job").await;
    assert_eq!(conflicts(&shown.stdout), both);
    assert!(
        shown.stderr.contains("--accept-no-feed cart,sessions"),
        "{}",
        shown.stderr
    );
    let undo = "UNDO --by-actor job --apply --quiet --accept-no-feed";
    let mistyped = stage.ends(7, &format!("{undo} crat,sessions")).await;
    assert_eq!(conflicts(&mistyped.stdout), both[..1]);
    assert_eq!(mistyped.json_with_code(7)["conflicts"], 1);
    assert_eq!(stage.count("has:locale").await, 0);
    stage.ok(&format!("{undo} cart,sessions")).await;
}
