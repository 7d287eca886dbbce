//! An undo in a cluster with TLS and roles.

use holdfast_tests::api;
use holdfast_tests::cluster::fresh_address;

use super::kinds::HASH;
use super::{Stage, backups};
use crate::certificates::{Authority, Secured};

const OPERATOR: &str = "ops.example";
const SHOP: &str = "shop.example";

fn act_as(stage: &mut Stage, name: &'static str) {
    stage.caller.as_mut().unwrap().1 = name;
}

#[tokio::test]
async fn only_an_operator_undoes_the_job_of_a_certificate() {
    let ((folder, settings), address) = (backups(), fresh_address());
    let authority = Authority::new(address, "365d");
    authority.create(&["create-client", OPERATOR]);
    let mut stage = Stage {
        cluster: Secured::start_with(&authority, address, 1, &settings).cluster,
        folder,
        before: String::new(),
        caller: Some((authority, OPERATOR)),
    };
    let before = "account create --id ada
        realm create other
        access set ops.example=operator shop.example=login *=
        access set shop.example=operator --in-realm other
        collection set tokens --feed true --secret true";
    stage.script("", before).await;
    stage.back_up().await;
    stage.write("hash", HASH);
    stage.ok("item put ada tokens key --json 1").await;
    let id = api::request_id();
    stage
        .ok(&format!(
            "credential add ada --kind password-hash --from hash --request-id {id}"
        ))
        .await;

    act_as(&mut stage, SHOP);
    let job =
        format!("account update ada --locale de\nitem delete ada tokens key\ncredential revoke ada {id}");
    // The name in the certificate counts.
    stage.script("--caller other", &job).await;
    let undo = "UNDO --by-caller shop.example ROOT --restore-credentials --apply";
    let refused = stage.ends(8, undo).await.stderr;
    assert!(refused.contains("needs the role operator"), "{refused}");
    assert_eq!(stage.count("has:locale").await, 1);

    act_as(&mut stage, OPERATOR);
    stage.ok("access stop shop.example").await;
    assert_eq!(stage.ok(undo).await.json()["fields"], 3);
    assert_eq!(stage.count("has:locale").await, 0);
    stage.ok("item get ada tokens key").await;
    let last = stage.ok("account past ada place --all ROOT").await.json();
    assert_eq!(last["events"][0]["caller"], OPERATOR);

    stage
        .ok("access set shop.example=operator --in-realm default")
        .await;
    act_as(&mut stage, SHOP);
    assert_eq!(stage.ok(undo).await.json()["fields"], 0);
    let stopped = stage
        .ends(8, "account where lacks:locale --set locale=de --apply")
        .await
        .stderr;
    assert!(
        stopped.contains("CALLER_STOPPED") && stopped.contains("may have changed"),
        "{stopped}"
    );
}
