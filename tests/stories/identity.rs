//! The identity of nodes and data directories. Every mistake of an operator leads to one clear
//! error, and a node never starts on a guess.

use std::fs;
use std::time::Duration;

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::load::{self, Load};
use holdfast_tests::{api, cli, eventually};
use tonic::Code;

/// Two processes use the same data directory. The second refuses to start, and the first keeps
/// working.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_process_on_a_data_directory_refuses_to_start() {
    let cluster = Cluster::start().await;
    let (_, output) = cluster.expect_refusal(2);
    assert!(output.contains("use another data directory"), "{output}");
    let load = Load::start(&cluster, 2);
    load.progress(20).await;
    load::verify_everywhere(&cluster, &load.stop().await).await;
}

/// The configuration of node 2 names the data directory of node 3.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_nodes_directory_is_refused() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 2);
    load.progress(20).await;
    cluster.kill(2);
    cluster.kill(3);
    cluster.write_config(2, true, &cluster.data_dir(3));
    let (_, output) = cluster.expect_refusal(2);
    assert!(output.contains("node 3") && output.contains("node 2"), "{output}");

    cluster.write_config(2, true, &cluster.data_dir(2));
    cluster.spawn(2);
    cluster.spawn(3);
    load.progress(20).await;
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// The data directory belongs to a node of another cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_of_another_cluster_is_refused() {
    let mut cluster = Cluster::start().await;
    cluster.kill(2);
    let own_id = cluster.cluster_id;
    cluster.cluster_id = uuid::Uuid::now_v7();
    cluster.write_config(2, true, &cluster.data_dir(2));
    let (_, output) = cluster.expect_refusal(2);
    assert!(
        output.contains(&own_id.to_string()),
        "the error does not name the directory's cluster:\n{output}"
    );
}

/// Waits until node `id` ends by itself to protect its data. Returns its only error line.
async fn error_after_stop(cluster: &mut Cluster, id: u64) -> String {
    let status = cluster.wait_stopped(id, Duration::from_secs(30));
    let log = cluster.log(id);
    let status = status.unwrap_or_else(|| panic!("node {id} still runs:\n{log}"));
    assert_eq!(status.code(), Some(9), "{log}");
    let mut errors = log.lines().filter(|line| line.starts_with("error: "));
    let error = errors
        .next()
        .unwrap_or_else(|| panic!("node {id} does not say why:\n{log}"));
    assert_eq!(
        errors.next(),
        None,
        "node {id} printed more than one error:\n{log}"
    );
    error.to_owned()
}

/// Configures node 4 of the cluster `stranger` with addresses of the cluster `ours`.
fn configure_stranger(ours: &Cluster, stranger: &Cluster) {
    let mut text = format!(
        "[node]\nid = 4\ndata_dir = \"{}\"\n\n[cluster]\nid = \"{}\"\ninitial_members = [\n",
        stranger.data_dir(4).display(),
        stranger.cluster_id
    );
    for id in [1, 2, 4] {
        text.push_str(&format!(
            "  {{ id = {id}, peer = \"{}\", client = \"{}\", admin = \"{}\" }},\n",
            ours.peer_address(id),
            ours.client_address(id),
            ours.admin_address(id)
        ));
    }
    text.push_str(&format!(
        "]\n\n[listen]\nclient = \"{}\"\nadmin = \"{}\"\npeer = \"{}\"\nmetrics = \"{}\"\n[disk]\nreserve_mib = 16\nballast_mib = 1\n",
        ours.client_address(4),
        ours.admin_address(4),
        ours.peer_address(4),
        ours.metrics_address(4)
    ));
    fs::write(stranger.config_path(4), text).unwrap();
}

/// A node of another cluster is configured with addresses of this cluster. It gets an error that
/// says so, and stops. The members that it contacted reject and log its request, and keep working.
/// The node cannot be added to this cluster either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_cluster_is_rejected() {
    let ours = Cluster::start().await;
    let load = Load::start(&ours, 2);
    load.progress(20).await;
    let leader = ours.leader().await;
    let term = ours.shard(leader).await.unwrap().term;

    // The stranger is node 4. Its initial members include nodes 1 and 2 of our cluster.
    let mut stranger = Cluster::lay_out(Options {
        address: Some(ours.address),
        ..Options::default()
    });
    configure_stranger(&ours, &stranger);
    stranger.spawn(4);
    let output = error_after_stop(&mut stranger, 4).await;
    let data_dir = stranger.data_dir(4).display().to_string();
    for word in [
        &stranger.cluster_id.to_string(),
        &ours.cluster_id.to_string(),
        &data_dir,
        "set cluster.id",
    ] {
        assert!(output.contains(word), "{output}");
    }
    let stranger_id = stranger.cluster_id.to_string();
    let logged = [1, 2].into_iter().find(|id| ours.log(*id).contains(&stranger_id));
    assert!(logged.is_some(), "no member logged the stranger's request");

    // Without initial members, the stranger waits until it is added to a cluster.
    fs::remove_dir_all(stranger.data_dir(4)).unwrap();
    stranger.write_config(4, false, &stranger.data_dir(4));
    stranger.spawn(4);
    eventually("the stranger answers", async || {
        stranger.status(4).await.is_some()
    })
    .await;
    let add = [
        "cluster",
        "add-learner",
        "4",
        "--peer",
        &ours.peer_address(4),
        "--client",
        &ours.client_address(4),
        "--admin",
        &ours.admin_address(4),
    ];
    let output = cli::run(&ours, &add).await;
    assert_ne!(
        output.code,
        Some(0),
        "a node of another cluster was added:\n{}",
        output.stdout
    );
    assert!(output.stderr.contains("another cluster"), "{}", output.stderr);

    load.progress(50).await;
    assert_eq!(
        ours.shard(leader).await.unwrap().term,
        term,
        "the stranger disturbed the leader"
    );
    load::verify_everywhere(&ours, &load.stop().await).await;
}

/// One of three founders has a wrong cluster id. It starts first, so no other node can report the
/// mistake yet. It stops once the others are running. They wait for it, and the three create the
/// cluster after its id is corrected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_with_a_wrong_cluster_id_stops_and_the_others_wait_for_it() {
    let mut cluster = Cluster::lay_out(Options::default());
    let own_id = cluster.cluster_id;
    let wrong_id = uuid::Uuid::now_v7();
    cluster.cluster_id = wrong_id;
    cluster.write_config(3, true, &cluster.data_dir(3));
    cluster.cluster_id = own_id;
    cluster.spawn(3);
    eventually("node 3 answers", async || cluster.status(3).await.is_some()).await;
    cluster.spawn(1);
    cluster.spawn(2);
    let output = error_after_stop(&mut cluster, 3).await;
    for word in [wrong_id.to_string(), own_id.to_string()] {
        assert!(output.contains(&word), "{output}");
    }
    for id in [1, 2] {
        eventually("the node answers", async || cluster.status(id).await.is_some()).await;
        let shard = cluster.shard(id).await.unwrap();
        assert_eq!(shard.term, 0, "node {id} has created a cluster without node 3");
    }

    cluster.wipe(3);
    cluster.write_config(3, true, &cluster.data_dir(3));
    cluster.spawn(3);
    let load = Load::start(&cluster, 2);
    load.progress(20).await;
    let counters = load.stop().await;
    cluster.converge().await;
    load::verify_everywhere(&cluster, &counters).await;
}

/// A member is removed while its machine is down. When it starts again, it reports its removal and
/// stops, instead of waiting for a leader. It does so with its data directory and without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_reports_its_removal_and_stops() {
    let mut cluster = Cluster::start().await;
    let gone = cluster.follower().await;
    cluster.kill(gone);
    let output = cli::run(
        &cluster,
        &["cluster", "remove", &gone.to_string(), "--timeout", "30s"],
    )
    .await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);
    let leader = cluster.leader().await;
    let membership = cluster.shard(leader).await.unwrap().membership.unwrap();

    for wipe in [false, true] {
        if wipe {
            cluster.wipe(gone);
        }
        let (status, output) = cluster.expect_refusal(gone);
        assert_eq!(status.code(), Some(9), "{output}");
        let words = format!(
            "was removed from its cluster, by membership {}",
            membership.membership_id
        );
        let errors: Vec<&str> = output
            .lines()
            .filter(|line| line.starts_with("error: "))
            .collect();
        assert_eq!(errors.len(), 1, "{output}");
        assert!(
            errors[0].contains(&words) && errors[0].contains("holdfast cluster add-learner"),
            "{output}"
        );
    }
    cluster.converge().await;
}

/// A node restarts with its old id after its data directory was wiped. It has lost votes and
/// entries that the others rely on, so the cluster must not accept it as the old node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_cannot_rejoin_with_its_old_id() {
    let mut cluster = Cluster::start().await;
    let load = Load::start(&cluster, 4);
    load.progress(100).await;
    let wiped = cluster.follower().await;
    cluster.kill(wiped);
    cluster.wipe(wiped);
    let (_, output) = cluster.expect_refusal(wiped);
    assert!(
        output.contains("holdfast cluster replace"),
        "the error does not say what to do:\n{output}"
    );
    load.progress(50).await;
    load::verify_everywhere(&cluster, &load.stop().await).await;
}

/// The id of a removed member can never be used again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_id_of_a_removed_node_cannot_be_reused() {
    let mut cluster = Cluster::start().await;
    let gone = cluster.follower().await;
    cluster.kill(gone);
    cluster.wipe(gone);
    let output = cli::run(
        &cluster,
        &["cluster", "remove", &gone.to_string(), "--timeout", "30s"],
    )
    .await;
    assert_eq!(output.code, Some(0), "{}{}", output.stdout, output.stderr);

    let leader = cluster.leader().await;
    let mut admin = api::cluster_service(&cluster.admin_address(leader))
        .await
        .unwrap();
    let add = holdfast_wire::v1::AddLearnerRequest {
        node_id: gone,
        addresses: Some(holdfast_wire::v1::MemberAddresses {
            peer: cluster.peer_address(gone),
            client: cluster.client_address(gone),
            admin: cluster.admin_address(gone),
        }),
        ..Default::default()
    };
    let answer = admin.add_learner(api::request(add, api::CALL_LIMIT)).await;
    api::assert_status(answer, Code::AlreadyExists, "MEMBER_EXISTS");
}

/// The data directory was written by a later release.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_format_on_disk_is_refused() {
    let mut cluster = Cluster::start().await;
    cluster.kill(3);
    let format = cluster.data_dir(3).join("FORMAT");
    let text = fs::read_to_string(&format).unwrap();
    let newer: String = text
        .chars()
        .map(|c| if c.is_ascii_digit() { '9' } else { c })
        .collect();
    assert_ne!(text, newer, "{text}");
    fs::write(&format, newer).unwrap();
    let (_, output) = cluster.expect_refusal(3);
    assert!(output.contains("newer release"), "{output}");

    fs::write(&format, text).unwrap();
    cluster.spawn(3);
    cluster.converge().await;
}
