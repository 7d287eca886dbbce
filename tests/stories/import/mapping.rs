//! A dry run drafts a mapping, a person corrects it, and the import then guesses nothing.

use std::fs;

use holdfast_tests::cluster::Cluster;
use serde_json::json;

use super::secrets::{HASH, exported, fails, run, write};

/// Gives columns other meanings, and saves the file as an editor on Windows can.
fn correct(cluster: &Cluster, meanings: &[(&str, &str)]) {
    let path = cluster.path().join("m.toml");
    let mut text = fs::read_to_string(&path).unwrap();
    assert!(
        [HASH, "example.org", "Bern"]
            .iter()
            .all(|value| !text.contains(value)),
        "{text}"
    );
    for (column, meaning) in meanings {
        let line = text
            .lines()
            .find(|line| line.replace('"', "").starts_with(&format!("{column} = ")));
        text = text.replace(line.expect(column), &format!("'{column}' = '{meaning}'"));
    }
    let saved = format!("\u{feff}{text}").replace('\n', "\r\n");
    fs::write(
        path,
        saved
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    )
    .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_table_is_imported_as_its_mapping_says() {
    let cluster = &Cluster::single().await;
    let row = |id| {
        format!(
            "u{id},u{id}@example.org,HASH,f,{},560001,Bern,202-555-01\n",
            id == 0
        )
    };
    let table = format!(
        "id,email,password,approved,out,pin_code,city,phone\n{}",
        (0..10).map(row).collect::<String>()
    );
    write(cluster, "users", &table);
    run(cluster, "realm update --default-phone-region US", 0).await;
    fails(cluster, "import users --from csv", 2, "would restrict 10 of 10").await;
    let guessed = run(
        cluster,
        "import users --from csv --map ignore=approved --dry-run",
        0,
    )
    .await;
    assert_eq!(
        guessed.json()["guessed_attributes"],
        json!(["out", "pin_code", "city"])
    );

    let (draft, import) = (
        "import users --from csv --dry-run --write-mapping m.toml",
        "import --from csv --mapping m.toml",
    );
    fails(cluster, draft, 2, "decision about approved").await;
    fails(cluster, draft, 2, "m.toml exists").await;
    fails(
        cluster,
        &format!("{import} users"),
        2,
        "undecided columns: approved",
    )
    .await;
    correct(
        cluster,
        &[
            ("approved", "ignore"),
            ("out", "restrictions.out"),
            ("pin_code", "attributes.postcode"),
        ],
    );
    write(cluster, "wider", &table.replace('\n', ",more\n"));
    fails(
        cluster,
        &format!("{import} - < wider"),
        2,
        "the mapping lacks: more",
    )
    .await;
    assert!(exported(cluster, "export").await.is_empty());

    assert_eq!(
        run(cluster, &format!("{import} users"), 0).await.json()["credentials"],
        10
    );
    let accounts = exported(cluster, "export").await;
    assert_eq!(
        [&accounts[0]["state"], &accounts[1]["state"]],
        ["SUSPENDED", "ACTIVE"]
    );
    assert_eq!(
        accounts[1]["attributes"],
        json!({ "postcode": "560001", "city": "Bern", "phone_number": "202-555-01" })
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_json_is_imported_by_its_paths() {
    let cluster = &Cluster::single().await;
    let users = json!({ "data": [
        { "_id": { "$oid": "a1" }, "emails": [{ "address": "a@example.org" }], "profile": null, "password": HASH },
        { "_id": { "$oid": "b2" }, "username": "john doe", "profile": { "city": "Bern", "age": 7, "banned": true },
          "tokens": { "Bern": "x" }, "more": "{\"tokens\":{\"Bern\":\"x\"}}",
          "friends": { "a@example.org": 1 }, "identities": [{ "provider": "github", "id": 1001 }] },
    ] });
    write(cluster, "users", &users.to_string());
    run(cluster, "realm update --username-issuer old", 0).await;
    let draft = "import users --from json --users-in data --dry-run --write-mapping m.toml";
    fails(cluster, draft, 2, "profile.banned").await;
    correct(
        cluster,
        &[
            ("tokens", "ignore"),
            ("more.tokens", "ignore"),
            ("profile.banned", "restrictions.banned"),
            ("identities[github].id", "external:github"),
        ],
    );
    let import = "import --from json --mapping m.toml";
    write(cluster, "renamed", &users.to_string().replace("banned", "barred"));
    fails(
        cluster,
        &format!("{import} renamed"),
        2,
        "no user has the field profile.banned",
    )
    .await;
    fails(
        cluster,
        &format!("{import} --dry-run - < renamed"),
        2,
        "`profile.barred` is not in the mapping",
    )
    .await;

    assert_eq!(
        run(cluster, &format!("{import} - < users"), 0).await.json()["credentials"],
        1
    );
    let accounts = exported(cluster, "export").await;
    assert_eq!(accounts[0]["identifiers"][0]["value"], "a@example.org");
    assert_eq!(
        (&accounts[1]["state"], &accounts[1]["attributes"]["profile.age"]),
        (&json!("SUSPENDED"), &json!(7))
    );
    assert_eq!(
        [0, 1].map(|at| &accounts[1]["identifiers"][at]["issuer"]),
        ["github", "old"]
    );

    write(
        cluster,
        "auth0",
        r#"{"user_id":"auth0|1","app_metadata":{"out":true}}"#,
    );
    let mistyped = "import --from auth0 --map restrictions.x=app_metadata.otu";
    fails(cluster, &format!("{mistyped} auth0"), 2, "app_metadata.otu").await;
    fails(
        cluster,
        &format!("{mistyped} --dry-run - < auth0"),
        7,
        "app_metadata.otu",
    )
    .await;
    run(cluster, &format!("{} auth0", mistyped.replace("otu", "out")), 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_that_are_keys_are_not_shown() {
    const OF_TEAM: &str = "kQzXwPbnRtYvLmHsJdGf";
    let cluster = &Cluster::single().await;
    // Only its rarity tells a user's own token from a name.
    let devices =
        |id| json!({ format!("bakelo{id}"): { "blocked": true }, OF_TEAM: HASH, "quarantined": true });
    let line = |id| format!("{}\n", json!({ "id": id, "devices": devices(id) }));
    let row = |id| format!("{id},\"{}\"\n", devices(id).to_string().replace('"', "\"\""));
    write(cluster, "json", &('a'..='j').map(line).collect::<String>());
    write(
        cluster,
        "csv",
        &format!("id,devices\n{}", ('a'..='j').map(row).collect::<String>()),
    );
    for (from, others) in [("csv", "devices"), ("json", "devices.*")] {
        let import = format!("import {from} --from {from}");
        let guessed = run(cluster, &format!("{import} --dry-run"), 2).await;
        assert!(!guessed.stderr.contains(OF_TEAM), "{}", guessed.stderr);
        let drafted = run(cluster, &format!("{import} --dry-run --write-mapping m.toml"), 2).await;
        let path = cluster.path().join("m.toml");
        let shown = fs::read_to_string(&path).unwrap() + &drafted.stdout + &drafted.stderr;
        assert!(!shown.contains("bakelo") && !shown.contains(OF_TEAM), "{shown}");
        assert!(
            shown
                .replace('"', "")
                .contains(&format!("\n{others} = undecided")),
            "{shown}"
        );
        correct(
            cluster,
            &[
                (others, "attributes.devices"),
                ("devices.quarantined", "restrictions.held"),
            ],
        );
        run(cluster, &format!("realm create {from}"), 0).await;
        run(cluster, &format!("{import} --mapping m.toml --realm {from}"), 0).await;
        let accounts = exported(cluster, &format!("export --realm {from}")).await;
        assert_eq!(accounts[0]["state"], "SUSPENDED");
        let kept = accounts[0]["attributes"]["devices"].as_str().unwrap();
        assert!(
            kept.contains("bakeloa") && !kept.contains("quarantined"),
            "{kept}"
        );
        fs::remove_file(path).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_entry_of_a_list_is_chosen_by_the_value_of_a_key() {
    let cluster = &Cluster::single().await;
    let login = |kind, issuer, id| json!({ "signInType": kind, "issuer": issuer, "issuerAssignedId": id });
    let (email, name) = (
        login("emailAddress", "shop", "b@example.org"),
        login("userName", "shop", "bobby"),
    );
    let users = json!({ "value": [
        { "id": "a", "identities": [login("emailAddress", "shop", "a@example.org")] },
        { "id": "b", "identities": [name, email] },
        { "id": "c", "identities": [login("federated", "google.com", "108")] },
    ] });
    write(cluster, "users", &users.to_string());
    let logins = async || {
        let accounts = exported(cluster, "export").await;
        let logins = accounts
            .iter()
            .flat_map(|one| one["identifiers"].as_array().unwrap());
        logins
            .map(|one| one["value"].as_str().unwrap().to_owned())
            .collect::<Vec<_>>()
    };
    run(
        cluster,
        "import users --from json --users-in value --dry-run --write-mapping m.toml",
        0,
    )
    .await;
    correct(
        cluster,
        &[("identities[google].issuerAssignedId", "external:google")],
    );
    run(cluster, "import users --from json --mapping m.toml", 0).await;
    assert_eq!(logins().await, ["a@example.org", "b@example.org", "bobby", "108"]);

    // Any key can choose.
    let contacts =
        json!([{ "use": "work", "to": "w@example.org" }, { "use": "home", "to": "h@example.org" }]);
    write(
        cluster,
        "more",
        &json!([{ "id": "d", "contacts": contacts }]).to_string(),
    );
    let mapping = "[columns]\nid = 'account_id'\ncontacts = 'ignore'\n'contacts[use=home].to' = 'email'";
    write(cluster, "m.toml", mapping);
    run(cluster, "import more --from json --mapping m.toml", 0).await;
    assert_eq!(logins().await[4..], ["h@example.org"]);
}
