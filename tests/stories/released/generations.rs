//! A backup place in which a release has replaced a cluster, and its plan for another replacement.

use std::fs;
use std::process::Command;

use super::{new_release, releases_with};
use crate::backup::generations::{Site, now, start};
use crate::clients::run;

/// The name of the file, in the folder of a release.
const FILE: &str = "generations.tar.gz";
const ACCOUNTS: [&str; 4] = ["ann", "bob", "cy", "dan"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plan_of_a_release_restores_across_its_generations() {
    for release in releases_with(FILE) {
        let site = Site::new();
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--file"]).arg(release.join(FILE));
        run(tar.current_dir(site.path())).unwrap();
        let restore = fs::read_to_string(site.path().join("command")).unwrap();
        let mut third = site.lay_out("place");
        site.ok(
            &third,
            &format!("{restore} --with-plan plan.txt --reason mistake"),
        )
        .await;
        start(&mut third).await;
        // The plan spares Ann. The first generation has changed Bob and Cy, and the second Dan.
        let fates = ["active", "suspended fraud", "gone", "suspended review"];
        assert_eq!(site.fates(&third, &ACCOUNTS).await, fates);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run it for a new release only, with HOLDFAST_BIN and HOLDFAST_RELEASE=VERSION"]
async fn keep_a_release() {
    let site = Site::new();
    let mut first = site.production("place", &ACCOUNTS).await;
    let replace = format!(
        "backup restore place --config new.toml --replace --to-time {}",
        now().await
    );
    site.ok(
        &first,
        "account restrict bob fraud --actor desk\naccount purge cy --reason asked",
    )
    .await;
    site.archived(&first, "place").await;
    first.kill_all();

    let mut second = site.lay_out("place");
    site.ok(&second, &format!("{replace} --fence {}", first.cluster_id))
        .await;
    start(&mut second).await;
    site.ok(
        &second,
        "account restrict ann fraud --actor job7\naccount restrict dan review --actor desk",
    )
    .await;
    site.archived(&second, "place").await;
    second.kill_all();

    let command = format!("{replace} --fence {}", second.cluster_id);
    site.ok(&site.lay_out("place"), &format!("{command} --plan plan.txt"))
        .await;
    let plan = fs::read_to_string(site.path().join("plan.txt")).unwrap();
    let spared = plan.replace(
        "repeat realms/default/accounts/ann",
        "spare realms/default/accounts/ann",
    );
    assert_ne!(spared, plan);
    fs::write(site.path().join("plan.txt"), spared).unwrap();
    fs::write(site.path().join("command"), command).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--file"])
        .arg(new_release().join(FILE));
    run(tar
        .args(["place", "key", "plan.txt", "command"])
        .current_dir(site.path()))
    .unwrap();
}
