//! Random files with chains of collisions give the same accounts and rejects as their imports.

use std::fs;

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_types::SplitMix64;
use serde_json::{Value, json};

use crate::import::secrets::{HASH, exported, run, write};

const LINES: u64 = 400;

/// An ID in one of two spellings. About every sixth line repeats one.
fn id(random: &mut SplitMix64) -> String {
    let id = format!("abcdef00-0000-4000-8000-{:012}", random.below(3 * LINES));
    if random.below(4) == 0 {
        id.to_uppercase()
    } else {
        id
    }
}

fn email(random: &mut SplitMix64) -> String {
    format!(
        "{}{}@example.org",
        ["ann", "Ann"][random.below(2) as usize],
        random.below(2 * LINES)
    )
}

fn own_line(random: &mut SplitMix64) -> String {
    let identifiers: Value = (0..random.below(4))
        .map(|_| {
            let proof = (random.below(2) == 0).then(|| json!({ "state": "VERIFIED", "method": "link" }));
            json!({ "kind": "email", "value": email(random), "verification": proof })
        })
        .collect();
    let mut line = json!({ "account_id": id(random), "identifiers": identifiers, "display_name": format!("n{}", random.below(9)) });
    let (past, few) = ("2020-01-01T00:00:00Z", random.below(9));
    match random.below(20) {
        0 => return "{\"cut\n".to_owned(),
        1 => return "\n".to_owned(),
        2 => line["locale"] = json!("no locale"),
        3 => line["restrictions"] = json!([{ "code": "fraud", "expire_time": "2099-01-01T00:00:00Z" }]),
        4 => line["legal_holds"] = json!([{ "case_reference": "c1", "create_time": past }]),
        5 => {
            line = json!({ "account_id": id(random), "state": "DELETED", "delete_time": past, "purge_time": past })
        }
        6 => {
            line["credentials"] =
                json!([{ "passkey": { "raw_id": format!("AQI{few}"), "public_key": "pQECAyYgAQ==" } }])
        }
        7 => line["credentials"] = json!([{ "password_hash": { "hash": HASH } }]),
        8 => line["identifiers"] = json!([{ "kind": "username", "value": format!("strasse{few}") }]),
        9 => {
            let old = format!("straße{few}");
            line["identifiers"] = json!([{ "kind": "username", "value": old, "canonical_value": old, "normalizer_version": 1 }]);
        }
        _ => {}
    }
    format!("{line}\n")
}

fn foreign_row(random: &mut SplitMix64) -> String {
    let hash = [HASH, HASH, "", "$2y$05$cut"][random.below(4) as usize];
    format!(
        "{},{},{},{},{hash}\n",
        id(random),
        email(random),
        random.below(2) == 0,
        random.below(5) == 0
    )
}

/// Removes what each run makes anew.
fn lasting(value: &mut Value) {
    const NEW: [&str; 9] = [
        "create_time",
        "update_time",
        "verify_time",
        "credential_id",
        "import_id",
        "elapsed_ms",
        "stages",
        "cluster_id",
        "data_dir",
    ];
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !NEW.contains(&name.as_str()));
            fields.values_mut().for_each(lasting);
        }
        Value::Array(entries) => entries.iter_mut().for_each(lasting),
        _ => {}
    }
}

/// The summary, the usage, what a search finds, each rejected line and each account.
async fn result(cluster: &Cluster, realm: &str, summary: Value) -> Vec<Value> {
    let usage = run(cluster, &format!("realm get {realm}"), 0).await.json()["realm"]["usage"].take();
    let mut all = vec![summary, usage];
    all.extend(
        fs::read_to_string(cluster.path().join("rejects"))
            .unwrap()
            .lines()
            .map(Value::from),
    );
    all.extend(exported(cluster, &format!("export --credentials --restorable {realm}")).await);
    all.extend(exported(cluster, &format!("account search email ann1 {realm}")).await);
    all.iter_mut().for_each(lasting);
    all
}

#[tokio::test]
async fn a_load_gives_the_accounts_and_rejects_of_an_import() {
    let imported = Cluster::single().await;
    run(&imported, "realm update --add-search-index email", 0).await;
    let options = [
        "",
        " --mode skip",
        " --mode upsert",
        " --restore",
        " --from csv",
        " --from csv --mode skip --shared-identifiers attribute",
        " --from csv --mode upsert --replace",
    ];
    for (seed, options) in (0..).zip(options) {
        let (mut random, realm) = (SplitMix64::new(seed), format!("--realm r{seed}"));
        let text: String = match options.contains("csv") {
            true => (0..LINES).fold(
                "id,email,email_verified,banned,password_hash\n".to_owned(),
                |text, _| text + &foreign_row(&mut random),
            ),
            false => (0..LINES).map(|_| own_line(&mut random)).collect(),
        };
        run(&imported, &format!("realm create r{seed} --rules-of default"), 0).await;
        run(
            &imported,
            &format!("realm update {realm} --displace-unverified {}", seed % 2 == 0),
            0,
        )
        .await;
        let mut loaded = Cluster::lay_out(Options::one_node());
        write(
            &loaded,
            "rules",
            &run(&imported, &format!("realm get {realm}"), 0).await.stdout,
        );
        let fill = async |cluster: &Cluster, command: &str| {
            write(cluster, "users", &text);
            run(
                cluster,
                &format!("{command} users {realm} --rejects rejects{options}"),
                7,
            )
            .await
            .json_with_code(7)
        };
        let expected = result(&imported, &realm, fill(&imported, "import").await).await;
        assert!(
            expected[0]["created"].as_u64() > Some(LINES / 4),
            "{}",
            expected[0]
        );
        let summary = fill(&loaded, "load --config node1.toml --rules rules").await;
        loaded.spawn(1);
        loaded.leader().await;
        let found = result(&loaded, &realm, summary).await;
        for (found, expected) in found.iter().zip(&expected) {
            assert_eq!(found, expected, "seed {seed},{options}");
        }
        assert_eq!(found.len(), expected.len());
    }
}
