//! Replacements that spare two actors, `j` and `undo`. Each account has a history of its own.

use std::fs;

use holdfast_tests::cluster::Cluster;

use super::generations::{Site, now, start};

/// An account; its changes before the restored moment, in the first cluster and in the second,
/// divided by bars; and its fate in the second cluster at first and in the third.
type History = (&'static str, &'static str, [&'static str; 2]);

const FREE: &str = "active";
const BANNED: &str = "suspended fraud";
const DELETED: &str = "pending_deletion";
const GONE: &str = "gone";

/// Each change is an actor and a command. `@` is the account.
const HISTORIES: &[History] = &[
    ("own", "| j delete @, j undelete @ |", [FREE; 2]),
    (
        "again",
        "| kim delete @, j undelete @, j delete @ |",
        [DELETED; 2],
    ),
    (
        "twice",
        "| kim delete @, j undelete @, j delete @, j undelete @ |",
        [DELETED; 2],
    ),
    ("undone", "| j delete @, undo undelete @ |", [FREE; 2]),
    (
        "redone",
        "| kim delete @, j undelete @, undo delete @ |",
        [DELETED; 2],
    ),
    (
        "revived",
        "| kim delete @, j undelete @ | j undelete @",
        [DELETED; 2],
    ),
    (
        "early",
        "kim delete @ | j undelete @ | j undelete @",
        [DELETED; 2],
    ),
    ("hurried", "kim delete @ | j purge @ --reason r |", [DELETED; 2]),
    ("purged", "| j purge @ --reason r | kim delete @", [FREE, DELETED]),
    ("asked", "| j delete @, kim purge @ --reason r |", [GONE; 2]),
    (
        "shortened",
        "| kim restrict @ fraud, j restrict @ fraud --for 1s --shorten |",
        [BANNED; 2],
    ),
    (
        "extended",
        "| kim restrict @ fraud --for 1d, j restrict @ fraud, j unrestrict @ fraud |",
        [BANNED; 2],
    ),
    (
        "unbanned",
        "| j restrict @ fraud, undo unrestrict @ fraud |",
        [FREE; 2],
    ),
    (
        "pardoned",
        "| kim restrict @ fraud, j unrestrict @ fraud | kim unrestrict @ fraud",
        [BANNED, FREE],
    ),
    (
        "relifted",
        "| kim restrict @ fraud, j unrestrict @ fraud | j unrestrict @ fraud",
        [BANNED; 2],
    ),
    (
        "second",
        "| kim restrict @ fraud, kim unrestrict @ fraud, kim restrict @ fraud, j unrestrict @ fraud |",
        [BANNED; 2],
    ),
    (
        "cleared",
        "| kim restrict @ fraud, kim unrestrict @ fraud, j restrict @ fraud |",
        [FREE; 2],
    ),
    (
        "other",
        "| j restrict @ fraud | kim restrict @ spam",
        [FREE, "suspended spam"],
    ),
    (
        "renewed",
        "| kim restrict @ fraud --for 1d, j restrict @ fraud, kim restrict @ fraud --for 2d --shorten | j restrict @ fraud",
        [BANNED; 2],
    ),
    // Only the second cluster's start tells that its first change has lifted both.
    (
        "pair",
        "| kim update @ --restriction fraud --restriction spam, j update @ --clear-restrictions | kim update @ --clear-restrictions",
        ["suspended fraud spam", FREE],
    ),
    ("good", "||", [FREE; 2]),
    (
        "bad",
        "| kim restrict @ fraud, j merge good @, j unrestrict good fraud, j unmerge @ |",
        [BANNED; 2],
    ),
    ("host", "||", [FREE; 2]),
    (
        "guest",
        "| kim restrict @ fraud, lee merge host @, j unrestrict host fraud, lee unmerge @ |",
        [BANNED; 2],
    ),
    ("same", "||", [BANNED; 2]),
    (
        "double",
        "| kim restrict @ fraud, j unrestrict @ fraud, lee merge same @ |",
        [BANNED; 2],
    ),
    ("fraudster", "| kim restrict @ fraud |", [BANNED; 2]),
    ("stranger", "| j merge fraudster @ |", [FREE; 2]),
    ("leaver", "||", [GONE; 2]),
    (
        "victim",
        "| j merge leaver @, kim purge leaver --reason r |",
        [FREE; 2],
    ),
];

async fn play(site: &Site, cluster: &Cluster, histories: &[History], period: usize) {
    for (id, history, _) in histories {
        let changes = history.split('|').nth(period).unwrap().split(',');
        for (actor, words) in changes.filter_map(|change| change.trim().split_once(' ')) {
            let line = format!("account {} --actor {actor}", words.replace('@', id));
            site.ok(cluster, &line).await;
        }
    }
}

async fn check_fates(site: &Site, cluster: &Cluster, histories: &[History], generation: usize) {
    let ids = Vec::from_iter(histories.iter().map(|one| one.0));
    let fates = site.fates(cluster, &ids).await;
    let all = histories.iter().zip(fates);
    let wrong = Vec::from_iter(all.filter(|(one, fate)| one.2[generation] != fate));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

async fn check(site: &Site, cluster: &Cluster, generation: usize) {
    check_fates(site, cluster, HISTORIES, generation).await;
    let outdated = "suspended credentials_outdated -";
    let later = [FREE, "active -"][generation];
    assert_eq!(
        site.fates(cluster, &["twin", "apart", "both"]).await,
        [outdated, later, later]
    );
    for (id, has_end) in [("shortened", false), ("extended", true), ("renewed", true)] {
        let found = site.json(cluster, &format!("account get {id}")).await;
        let end = &found["account"]["restrictions"][0]["expire_time"];
        assert_eq!(end.is_string(), has_end, "{found}");
    }
    assert_eq!(
        site.fates(cluster, &["revoked", "parted", "moved"]).await,
        ["suspended credentials_outdated -", "active -", FREE]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_change_that_is_not_spared_counts() {
    let site = Site::new();
    let ids = Vec::from_iter(
        HISTORIES
            .iter()
            .map(|one| one.0)
            .chain(["revoked", "parted", "moved", "elder", "twin", "apart", "both"]),
    );
    let mut a = site.production("place", &ids).await;
    play(&site, &a, HISTORIES, 0).await;
    let merges = "account create --id first\naccount merge first parted\naccount create --id last\naccount create --id upper";
    site.ok(&a, merges).await;
    let moment = now().await;
    play(&site, &a, HISTORIES, 1).await;
    site.revoke(&a, "first", "owner").await;
    site.ok(&a, "account unmerge parted\naccount merge last moved")
        .await;
    site.revoke(&a, "last", "j").await;
    site.revoke(&a, "twin", "owner").await;
    site.ok(
        &a,
        "account merge elder twin\naccount merge upper apart --actor j",
    )
    .await;
    site.revoke(&a, "both", "j").await;
    site.revoke(&a, "revoked", "owner").await;
    site.ok(
        &a,
        "credential add revoked --kind password-hash --from AAAA --actor j",
    )
    .await;
    site.archived(&a, "place").await;
    a.kill(1);

    // The lines that the plan marks have the same effect as the actors.
    let restore = format!("backup restore place --config new.toml --replace --to-time {moment} --reason r");
    let actors = "--spare-by-actor j --spare-by-actor undo";
    let mut b = site.lay_out("place");
    site.ok(
        &b,
        &format!("{restore} {actors} --plan first\n{restore} --with-plan first"),
    )
    .await;
    start(&mut b).await;
    check(&site, &b, 0).await;
    play(&site, &b, HISTORIES, 2).await;
    for id in ["apart", "both"] {
        site.revoke(&b, id, "owner").await;
    }
    site.archived(&b, "place").await;
    b.kill(1);

    let mut c = site.lay_out("place");
    site.ok(
        &c,
        &format!("{restore} --plan second\n{restore} {actors} --with-plan second"),
    )
    .await;
    start(&mut c).await;
    check(&site, &c, 1).await;
    let plan = fs::read_to_string(site.path().join("second")).unwrap();
    assert!(!plan.contains("/other lifted"), "{plan}");
}

/// Here the third cluster goes back before all changes, and does not spare `j`.
const FURTHER_BACK: &[History] = &[
    ("good", "|| kim unrestrict @ fraud", [BANNED, FREE]),
    ("crook", "| kim restrict @ fraud, lee merge good @ |", [BANNED; 2]),
    ("late", "|| kim restrict @ fraud", [FREE, BANNED]),
    ("bystander", "| lee merge late @ |", [FREE; 2]),
    ("guilty", "| kim restrict @ fraud |", [BANNED; 2]),
    (
        "cleared",
        "| lee merge guilty @ | kim unrestrict @ fraud",
        [BANNED, FREE],
    ),
    (
        "slipped",
        "| lee merge guilty @ | undo unrestrict @ fraud",
        [BANNED; 2],
    ),
    ("host", "||", [FREE; 2]),
    (
        "guest",
        "kim restrict @ fraud, lee merge host @ | lee unmerge @ |",
        [BANNED; 2],
    ),
    (
        "back",
        "kim restrict @ fraud | kim unrestrict @ fraud |",
        [BANNED; 2],
    ),
    (
        "pardoned",
        "kim restrict @ fraud | kim unrestrict @ fraud | kim unrestrict @ fraud",
        [BANNED, FREE],
    ),
    ("leaver", "||", [GONE; 2]),
    (
        "victim",
        "| j merge leaver @, kim purge leaver --reason r |",
        [FREE; 2],
    ),
    ("leaving", "||", [DELETED; 2]),
    ("stranger", "| j merge leaving @, kim delete leaving |", [FREE; 2]),
    ("hurried", "| kim delete @, j purge @ --reason r |", [DELETED; 2]),
    ("whole", "||", [DELETED; 2]),
    (
        "part",
        "| lee merge whole @, kim delete whole, j purge whole --reason r |",
        [DELETED; 2],
    ),
    (
        "returned",
        "| kim delete @, j purge @ --reason r | kim undelete @",
        [DELETED, FREE],
    ),
    (
        "ended",
        "| kim delete @, j purge @ --reason r | kim purge @ --reason r",
        [DELETED, GONE],
    ),
    // Its survivor is new, takes its password, and gets another one in the second cluster.
    ("moved", "kim create --id empty | lee merge empty @ |", [FREE; 2]),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn going_further_back_keeps_the_bans_and_the_people_of_the_replaced_cluster() {
    let site = Site::new();
    let ids = Vec::from_iter(FURTHER_BACK.iter().map(|one| one.0));
    let mut a = site.production("place", &ids).await;
    site.ok(&a, "purpose set ads\nconsent grant back ads --text-version 1")
        .await;
    let beginning = now().await;
    play(&site, &a, FURTHER_BACK, 0).await;
    let moment = now().await;
    play(&site, &a, FURTHER_BACK, 1).await;
    site.ok(&a, "consent withdraw back ads").await;
    site.archived(&a, "place").await;
    a.kill(1);

    let restore = "backup restore place --config new.toml --replace --to-time";
    let mut b = site.lay_out("place");
    let lines = format!("{restore} {moment} --plan plan\n{restore} {moment} --spare-by-actor j --reason r");
    let said = site.ok(&b, &lines).await;
    assert!(said.contains("/victim is saved"), "{said}");
    let plan = fs::read_to_string(site.path().join("plan")).unwrap();
    assert_eq!(plan.matches("/back withdrawn").count(), 1, "{plan}");
    start(&mut b).await;
    check_fates(&site, &b, FURTHER_BACK, 0).await;
    play(&site, &b, FURTHER_BACK, 2).await;
    site.ok(&b, "credential add empty --kind password-hash --from BBBB")
        .await;
    site.archived(&b, "place").await;
    b.kill(1);

    let mut c = site.lay_out("place");
    let again = format!("{restore} {beginning} --spare-by-actor undo --reason r");
    site.refuses(&c, &again, 4, &["spared the changes of the actor \"j\""])
        .await;
    site.ok(
        &c,
        &format!("{restore} {beginning} --plan second\n{again} --with-plan second"),
    )
    .await;
    start(&mut c).await;
    check_fates(&site, &c, FURTHER_BACK, 1).await;
}
