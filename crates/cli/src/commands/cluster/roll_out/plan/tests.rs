use holdfast_types::{FEATURE_LEVEL, LEVEL_MIN};

use super::*;

/// Builds a view from a test description. Each word is a node: its ID, then flag letters. Node 1 is
/// the leader.
///
/// `o`: outdated. `x`: crashed. `d`: drained. `l`: a learner. `f`: in another region.
/// `u`: not ready. `c`: cut off from the leader. `e`: empty, and waiting to join under a new id.
/// `k`: has keys in memory, but cannot read its root key.
fn parse_view(nodes: &str) -> ClusterView {
    let mut shard = v1::ShardStatus {
        leader_node_id: 1,
        ..Default::default()
    };
    let (mut pods, mut running) = (Vec::new(), Vec::new());
    for word in nodes.split(' ') {
        let (node_id, runs) = (word[..1].parse::<u64>().unwrap(), !word.contains('x'));
        let admin = format!("{node_id}.nodes:7200");
        let role = if word.contains('l') {
            v1::MemberRole::Learner
        } else {
            v1::MemberRole::Voter
        };
        shard.membership.get_or_insert_default().members.push(v1::Member {
            node_id,
            role: role.into(),
            addresses: Some(v1::MemberAddresses {
                admin: admin.clone(),
                ..Default::default()
            }),
            location: None,
        });
        shard.progress.push(v1::MemberProgress {
            node_id,
            matched_index: Some(9),
            last_heard: (runs && !word.contains('c')).then(Default::default),
            ..Default::default()
        });
        pods.extend((!word.contains('f')).then(|| Pod {
            name: node_id.to_string(),
            is_outdated: word.contains('o'),
            is_running: runs,
            is_ready: runs && !word.contains('u'),
            ..Pod::default()
        }));
        running.extend(runs.then_some((node_id, admin, word)));
    }
    let found = running.into_iter().map(|(node_id, address, word)| {
        let (node, mut shard) = (node_status(node_id, word), shard.clone());
        let node_id = node.node_id;
        if node_id == 1 {
            shard.set_role(v1::ReplicaRole::Leader);
        }
        let status = Ok(v1::GetStatusResponse {
            node: Some(node),
            shards: vec![shard],
            ..Default::default()
        });
        NodeReport {
            address,
            node_id: Some(node_id),
            status,
        }
    });
    ClusterView {
        found: found.collect(),
        pods,
    }
}

/// The status of a running node with the flags in `word`; see [`parse_view`].
fn node_status(id: u64, word: &str) -> v1::NodeStatus {
    let serving = match word.contains('d') {
        true => v1::ServingState::Draining,
        false => v1::ServingState::Serving,
    };
    v1::NodeStatus {
        node_id: id + if word.contains('e') { 1_000_000 } else { 0 },
        serving: serving.into(),
        privacy: word.contains('k').then(|| v1::NodePrivacy {
            keys_in_memory: true,
            key_problem: "unreachable".to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    }
}

/// Parses a layout such as `123+6`: the voters' IDs, then those of the other nodes after a `+`.
fn parse_layout(ids: &str) -> PodLayout {
    let (voters, others) = ids.split_once('+').unwrap_or((ids, ""));
    let [voters, others] = [voters, others].map(|ids| ids.chars().map(String::from).collect::<Vec<_>>());
    PodLayout { voters, others }
}

fn action_text(step: Result<Action, Failure>) -> String {
    match step {
        Ok(Action::ReplaceBroken(pod)) => format!("replace broken {}", pod.name),
        Ok(Action::Restart { pod, .. }) => format!("restart {}", pod.name),
        Ok(Action::HandOver(node_id)) => format!("hand over to {node_id}"),
        Ok(Action::Remove(request)) => format!("remove {}", request.node_id),
        Ok(Action::Replace(request)) => format!("replace {} by {}", request.old_node_id, request.new_node_id),
        Ok(Action::Done) => "done".to_owned(),
        Err(failure) if failure.exit == Exit::Unavailable => format!("wait: {}", failure.message),
        Err(failure) => format!("refuse: {}", failure.message),
    }
}

#[test]
fn pods_are_replaced_only_while_the_cluster_can_spare_them() {
    for (nodes, wanted, expected) in [
        ("1o 2o 3o", "123", "restart 2"),
        ("1o 2 3", "123", "restart 1"),
        ("1 2 3", "123", "done"),
        ("1o 2x 3o", "123", "wait: pod 2"),
        ("1o 2x 3ox", "123", "wait: pod 2"),
        ("1 2ox 3", "123", "replace broken 2"),
        ("1 2ox 3ox", "123", "replace broken 2"),
        ("1o 2fx 3fx", "123", "wait: the cluster has no leader"),
        ("1o 2o 3fx", "123", "wait: node 3 does not respond"),
        ("1o 2od 3fd", "123", "wait: node 2 is draining"),
        ("1f 2o 3fc", "123", "wait: node 3 does not answer the leader"),
        ("1o 2o 3ou", "123", "restart 3"),
        ("1o 2o 3ouc", "123", "restart 3"),
        ("1 2 3ouce", "123", "replace broken 3"),
        ("1 2 3 4ouc 5ouc", "12345", "replace broken 4"),
        ("1 2 3uce", "123", "wait: pod 3"),
        ("1 2 3ouck", "123", "wait: node 3 has a problem"),
        ("1ou 2ouc 3ouc", "123", "wait: the cluster has no leader"),
        ("1 2 3 4lx", "123", "refuse: pod 4 is not in the values"),
        ("1 2 3 4 5l", "12345", "wait: 4 of 5 voters"),
        ("1f 2 3 4l", "12345", "done"),
        ("1f 2f 3f", "123", "refuse: found no stateful set"),
    ] {
        let step = action_text(parse_view(nodes).plan_update(&parse_layout(wanted)));
        assert!(step.starts_with(expected), "{nodes}: {step}");
    }
}

#[test]
fn members_are_removed_before_their_pods() {
    for (nodes, wanted, expected) in [
        ("1x 2x 3x", "123", "done"),
        ("1x 2x 3x 4l", "123", "wait: the cluster has no leader"),
        ("1 2 3 4 5 6l", "123", "remove 6"),
        ("1 2 3 4 5x", "123", "remove 5"),
        ("1 2 3 4 5", "234", "remove 5"),
        ("1 2 3 4", "234", "hand over to 2"),
        ("1 2 3x 4 5", "123", "wait: node 3 does not respond"),
        ("1 2 3 4f 5f", "123", "done"),
        ("1 2 3 4l", "124", "replace 3 by 4"),
        ("1 2 3", "124", "refuse: only 2 of 3 voters"),
        ("1 2 3 4 5 6l", "123+6", "refuse: standbys would take"),
        ("1 2 3", "123+9", "refuse: new pods would get the claims"),
        ("1f 2f 3f", "123", "done"),
        ("1f 2f 3f 9fl", "123", "refuse: found no stateful set"),
    ] {
        let step = action_text(parse_view(nodes).plan_removals(&parse_layout(wanted), &["9".to_owned()]));
        assert!(step.starts_with(expected), "{nodes}: {step}");
    }
}

#[test]
fn an_image_that_cannot_read_the_data_is_refused() {
    let mut view = parse_view("1 2 3");
    view.found[0].status.as_mut().unwrap().shards[0].feature_level = FEATURE_LEVEL + 1;
    assert!(action_text(view.plan_removals(&parse_layout("123"), &[])).starts_with("refuse: the upgrade"));
}

/// A cluster below the floor. Its outdated pods run a release that supports the level `old`.
fn view_below_the_floor(nodes: &str, old: u32) -> ClusterView {
    let mut view = parse_view(nodes);
    for found in &mut view.found {
        let is_old = |pod: &Pod| pod.is_outdated && pod.name == pod_of_address(&found.address);
        let supported = if view.pods.iter().any(is_old) {
            old
        } else {
            FEATURE_LEVEL
        };
        let status = found.status.as_mut().unwrap();
        status.node.as_mut().unwrap().supported_feature_level = supported;
        status.shards[0].applied_index = 9;
        status.shards[0].feature_level = LEVEL_MIN - 1;
    }
    view
}

#[test]
fn a_cluster_below_the_floor_loses_no_pod_and_no_member() {
    let layout = parse_layout("123");
    for (old, way) in [(LEVEL_MIN - 1, "`stopped: true`"), (LEVEL_MIN, "--finalize")] {
        for nodes in ["1o 2o 3o", "1o 2u 3o", "1o 2ox 3o"] {
            let view = view_below_the_floor(nodes, old);
            let shrunk = view.plan_removals(&parse_layout("12"), &[]);
            for step in [
                view.plan_removals(&layout, &[]),
                shrunk,
                view.plan_update(&layout),
            ] {
                let refusal = step.unwrap_err();
                assert_eq!(refusal.exit, Exit::Conflict, "{nodes}");
                assert!(refusal.hint.unwrap().contains(way), "{nodes}");
            }
        }
    }
    let crashed = view_below_the_floor("1ox 2u 3ox", LEVEL_MIN - 1).plan_update(&layout);
    assert!(action_text(crashed).starts_with("refuse: the cluster has feature level"));
}

#[test]
fn after_a_full_stop_the_rollout_waits_for_the_raise() {
    let layout = parse_layout("123");
    for nodes in ["1x 2x 3x", "1u 2x 3x", "1u 2u 3u"] {
        let view = view_below_the_floor(nodes, LEVEL_MIN - 1);
        assert_eq!(action_text(view.plan_removals(&layout, &[])), "done", "{nodes}");
        assert!(
            action_text(view.plan_update(&layout)).starts_with("wait: pod"),
            "{nodes}"
        );
    }
}
