//! A move with TLS on both sides, and with roles.

use std::fs;

use holdfast_tests::cluster::fresh_address;

use super::site::Site;
use crate::certificates::{Authority, Secured};

fn call_as(site: &mut Site, authority: &Authority, caller: &str) {
    site.variables = vec![
        ("HOLDFAST_TLS_CA", authority.file("ca.pem")),
        ("HOLDFAST_TLS_CERT", authority.file(&format!("{caller}.pem"))),
        ("HOLDFAST_TLS_KEY", authority.file(&format!("{caller}.key"))),
        ("PGSSLMODE", "verify-full".to_owned()),
        ("PGSSLROOTCERT", authority.file("ca.pem")),
        ("PGUSER", "app".to_owned()),
        ("PGPASSWORD", "hunter2".to_owned()),
    ];
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_move_works_with_roles_and_tls() {
    let address = fresh_address();
    let authority = Authority::new(address, "365d");
    let cluster = async { Secured::start(&authority, address, 1).cluster };
    let Some(mut site) = Site::start("a_move_works_with_roles_and_tls", cluster).await else {
        return;
    };
    authority.create(&["create-client", "move.example"]);
    authority.create(&[
        "create-node",
        &site.postgres.address.ip().to_string(),
        "--file",
        "db",
    ]);
    let read = |name| fs::read_to_string(authority.file(name)).unwrap();
    site.postgres
        .secure(&read("db.pem"), &read("db.key"), "hunter2")
        .unwrap();
    site.open_shop("pause_seconds_max = 120");
    site.sql("GRANT mover TO app; DELETE FROM users WHERE id > 20");
    call_as(&mut site, &authority, "move.example");
    let roles = "access set move.example=operator shop.example=login,pipeline,mover *=";
    site.holdfast(roles, 0, "").await;
    site.expect("check", 0, "").await;
    site.set_up().await;
    let run = site.spawn("run");
    site.expect("verify", 0, "20").await;
    site.expect("switch", 0, "").await;

    // Only an operator can close the realm, so the fence must stay.
    call_as(&mut site, &authority, "shop.example");
    let force = format!("back --force --lost-cluster {}", site.cluster.cluster_id);
    site.expect(&force, 8, "operator").await;
    assert!(!site.source_takes_writes());
    site.holdfast("account update 2 --display-name Grace", 0, "")
        .await;

    call_as(&mut site, &authority, "move.example");
    site.expect("back", 0, "").await;
    assert_eq!(site.sql("SELECT name FROM users WHERE id = 2"), "Grace");
    site.expect("switch", 0, "").await;
    drop(run);
    site.expect("finish", 0, "over").await;
    site.holdfast("access audit --kind export --by move.example", 0, "WatchAccounts")
        .await;
}
