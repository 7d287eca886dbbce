//! An import of another program's users loses no person, bar, password or second factor silently.

use std::fs;

use holdfast_tests::cli::{self, CommandOutput};
use holdfast_tests::cluster::Cluster;
use serde_json::{Value, json};

/// Imports a file with this content.
async fn import(cluster: &Cluster, content: &str, options: &str) -> CommandOutput {
    let path = cluster.path().join("users");
    fs::write(&path, content).unwrap();
    let mut arguments = vec!["import", path.to_str().unwrap(), "--output", "json"];
    arguments.extend(options.split(' '));
    cli::run(cluster, &arguments).await
}

/// The account with this id, or null.
async fn account(cluster: &Cluster, id: &str) -> Value {
    let output = cli::run(cluster, &["account", "get", id, "--output", "json"]).await;
    match output.code {
        Some(3) => Value::Null,
        _ => output.json()["account"].clone(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_doubtful_column_stops_an_import_before_it_writes() {
    let cluster = Cluster::single().await;
    let table = "id,email,On hold,mfa_enabled,password\n\
                 ann,ann@example.org,,f,\n\
                 ben,ben@example.org,banned,f,\n\
                 cy,cy@example.org,,t,\n\
                 di,di@example.org,,f,hunter2\n";
    let stopped = import(&cluster, table, "--from csv").await;
    assert_eq!(stopped.code, Some(2), "{}", stopped.stderr);
    let said = format!("{}{}", stopped.stdout, stopped.stderr);
    assert!(
        said.contains("line 3") && said.contains("--map 'ignore=On hold'"),
        "{said}"
    );
    assert_eq!(account(&cluster, "ann").await, Value::Null);

    let table = table.replace("On hold", "hold");
    let done = import(&cluster, &table, "--from csv --map status=hold").await;
    assert_eq!(done.json_with_code(7)["rejected"], 2);
    for words in ["line 4", "second_factor_lost", "line 5", "never stored"] {
        assert!(done.stderr.contains(words), "{words}: {}", done.stderr);
    }
    assert!(!done.stderr.contains("hunter2"), "{}", done.stderr);
    for (id, state) in [
        ("ann", "ACTIVE"),
        ("ben", "SUSPENDED"),
        ("cy", "SUSPENDED"),
        ("di", "ACTIVE"),
    ] {
        assert_eq!(account(&cluster, id).await["state"], state, "{id}");
    }

    let nameless = import(&cluster, "id,contact\neve,eve@example.org\n", "--from csv").await;
    assert_eq!(nameless.json()["without_identifier"], 1);
    assert!(
        nameless.stderr.contains("--map email=COLUMN"),
        "{}",
        nameless.stderr
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_order_of_a_file_does_not_decide_who_gets_an_address() {
    let cluster = Cluster::single().await;
    let users = [
        ("auth0|abandoned", false),
        ("google-oauth2|7", true),
        ("auth0|real", true),
        ("auth0|late", true),
    ];
    let line =
        |(id, verified)| json!({ "user_id": id, "email": "kim@example.org", "email_verified": verified });
    let users = users.map(|user| line(user).to_string()).join("\n");
    for options in ["--from auth0 --dry-run", "--from auth0"] {
        let done = import(&cluster, &users, options).await;
        assert_eq!(
            done.json_with_code(7)["rejected_by_reason"],
            json!({ "IDENTIFIER_UNAVAILABLE": 3 })
        );
        assert_eq!(
            done.stderr.matches("the user in line 3 has").count(),
            3,
            "{}",
            done.stderr
        );
    }
    assert_eq!(
        account(&cluster, "auth0|real").await["identifiers"][0]["value"],
        "kim@example.org"
    );

    let again = import(
        &cluster,
        &users,
        "--from auth0 --mode skip --shared-identifiers attribute",
    )
    .await;
    assert_eq!(again.json()["created"], 3);
    let social = account(&cluster, "google-oauth2|7").await;
    assert_eq!(social["identifiers"].as_array().unwrap().len(), 1);
    assert_eq!(
        social["attributes"]["shared_identifiers"],
        json!(["kim@example.org"])
    );
}
