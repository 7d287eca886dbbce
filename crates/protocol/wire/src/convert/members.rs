//! Converts requests that change the cluster: its members, its leader, the state of a node, or what
//! the cluster knows of its backups.

use holdfast_types::{Actor, Millis, NodeId, Rejection};

use super::check::{Check, optional_etag};
use super::time;
use crate::v1;

/// Maximum length of a log level with its targets.
const LOG_LEVEL_BYTES_MAX: usize = 1_024;
/// Maximum length of a backup's name.
const BACKUP_NAME_BYTES_MAX: usize = 100;

/// The options that all membership changes share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MembershipChangeOptions {
    /// The id that the current membership must have. `None`: any.
    pub expected_membership_id: Option<String>,
    /// Return the expected result, but change nothing.
    pub validate_only: bool,
    /// Who makes the request and why, as the caller states it.
    pub actor: Actor,
}

fn read_change_options(
    check: &mut Check,
    expected_membership_id: String,
    validate_only: bool,
    context: Option<v1::RequestContext>,
) -> MembershipChangeOptions {
    MembershipChangeOptions {
        expected_membership_id: optional_etag(expected_membership_id),
        validate_only,
        actor: check.actor(context),
    }
}

/// Reads an AddLearner request: the node, its addresses and the options.
pub fn add_learner(
    message: v1::AddLearnerRequest,
) -> Result<(NodeId, v1::MemberAddresses, MembershipChangeOptions), Rejection> {
    let mut check = Check::new();
    let node = read_node_id(&mut check, "node_id", message.node_id);
    let addresses = read_addresses(&mut check, message.addresses);
    let terms = read_change_options(
        &mut check,
        message.expected_membership_id,
        message.validate_only,
        message.context,
    );
    check.finish(
        node.zip(addresses)
            .map(|(node, addresses)| (node, addresses, terms)),
    )
}

/// Reads a PromoteMember request: the learner and the options.
pub fn promote_member(
    message: v1::PromoteMemberRequest,
) -> Result<(NodeId, MembershipChangeOptions), Rejection> {
    let mut check = Check::new();
    let node = read_node_id(&mut check, "node_id", message.node_id);
    let terms = read_change_options(
        &mut check,
        message.expected_membership_id,
        message.validate_only,
        message.context,
    );
    check.finish(node.map(|node| (node, terms)))
}

/// Reads a RemoveMember request: the member and the options.
pub fn remove_member(
    message: v1::RemoveMemberRequest,
) -> Result<(NodeId, MembershipChangeOptions), Rejection> {
    // RemoveMember has the same fields as PromoteMember.
    promote_member(v1::PromoteMemberRequest {
        node_id: message.node_id,
        expected_membership_id: message.expected_membership_id,
        validate_only: message.validate_only,
        context: message.context,
    })
}

/// A parsed ReplaceMember request.
#[derive(Debug, Clone, PartialEq)]
pub struct ReplaceMember {
    /// The member to remove.
    pub old: NodeId,
    /// The new member.
    pub new: NodeId,
    /// The addresses of the new member.
    pub addresses: v1::MemberAddresses,
    /// The options of the membership change.
    pub terms: MembershipChangeOptions,
}

/// Parses and validates a ReplaceMember request.
pub fn replace_member(message: v1::ReplaceMemberRequest) -> Result<ReplaceMember, Rejection> {
    let mut check = Check::new();
    let old = read_node_id(&mut check, "old_node_id", message.old_node_id);
    let new = read_node_id(&mut check, "new_node_id", message.new_node_id);
    if old.is_some() && old == new {
        check.wrong(
            "new_node_id",
            "must differ from the old id, because a node id is never reused",
        );
    }
    let addresses = read_addresses(&mut check, message.addresses);
    let terms = read_change_options(
        &mut check,
        message.expected_membership_id,
        message.validate_only,
        message.context,
    );
    let replace = (|| {
        Some(ReplaceMember {
            old: old?,
            new: new?,
            addresses: addresses?,
            terms,
        })
    })();
    check.finish(replace)
}

/// Reads a SetMemberAddresses request: the member, its addresses and the options.
pub fn set_member_addresses(
    message: v1::SetMemberAddressesRequest,
) -> Result<(NodeId, v1::MemberAddresses, MembershipChangeOptions), Rejection> {
    // SetMemberAddresses has the same fields as AddLearner.
    add_learner(v1::AddLearnerRequest {
        node_id: message.node_id,
        addresses: message.addresses,
        expected_membership_id: message.expected_membership_id,
        validate_only: message.validate_only,
        context: message.context,
    })
}

/// Reads a TransferLeadership request: the new leader (`None`: any other node), and the actor.
pub fn transfer_leadership(
    message: v1::TransferLeadershipRequest,
) -> Result<(Option<NodeId>, Actor), Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    check.finish(Some(((message.node_id != 0).then_some(message.node_id), actor)))
}

/// Reads a Drain request, and returns whether to undo the drain, and the actor.
pub fn drain(message: v1::DrainRequest) -> Result<(bool, Actor), Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    check.finish(Some((message.undo, actor)))
}

/// Reads a FinalizeUpgrade request, and returns the actor.
pub fn finalize_upgrade(message: v1::FinalizeUpgradeRequest) -> Result<Actor, Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    check.finish(Some(actor))
}

/// Reads a ConfirmTime request, and returns the time that the caller confirms, and the actor.
pub fn confirm_time(message: v1::ConfirmTimeRequest) -> Result<(Millis, Actor), Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    let time = check.required("time", message.time);
    let time = time.and_then(|time| time::read_timestamp_ms(&mut check, "time", time));
    check.finish(time.map(|time| (time, actor)))
}

/// Which checks may be skipped when a cluster is bootstrapped, if the location or nodes that they
/// contact are unreachable.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SkippableBootstrapChecks {
    /// Bootstrap even if the backup location is unreachable.
    pub place: bool,
    /// Bootstrap even if the nodes in `cluster.join` are unreachable.
    pub nodes: bool,
}

/// Parses and validates an InitCluster request.
pub fn init_cluster(message: v1::InitClusterRequest) -> Result<(SkippableBootstrapChecks, Actor), Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    let excused = SkippableBootstrapChecks {
        place: message.without_asking_backups,
        nodes: message.without_silent_nodes,
    };
    check.finish(Some((excused, actor)))
}

/// Reads a TriggerSnapshot request, and returns the actor.
pub fn trigger_snapshot(message: v1::TriggerSnapshotRequest) -> Result<Actor, Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    check.finish(Some(actor))
}

/// Reads a SetLogLevel request: the level (`None`: the configured level), and the actor.
pub fn set_log_level(message: v1::SetLogLevelRequest) -> Result<(Option<String>, Actor), Rejection> {
    let mut check = Check::new();
    let level = check.limit_length("level", message.level, LOG_LEVEL_BYTES_MAX);
    let actor = check.actor(message.context);
    let level = Some(level).filter(|level| !level.trim().is_empty());
    check.finish(Some((level, actor)))
}

/// A complete backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompleteBackup {
    /// The backup's name.
    pub name: String,
    /// The point in time whose state the backup contains.
    pub state_time: Millis,
    /// The backup's size in bytes.
    pub size_bytes: u64,
}

/// Reads a RecordBackup request: the backup and the actor.
pub fn record_backup(message: v1::RecordBackupRequest) -> Result<(CompleteBackup, Actor), Rejection> {
    let mut check = Check::new();
    let actor = check.actor(message.context);
    let backup = check.required("backup", message.backup).and_then(|backup| {
        if backup.name.is_empty() {
            check.wrong("backup.name", "is required");
        }
        let name = check.limit_length("backup.name", backup.name, BACKUP_NAME_BYTES_MAX);
        let state_time = check.required("backup.state_time", backup.state_time)?;
        Some(CompleteBackup {
            name,
            state_time: time::read_timestamp_ms(&mut check, "backup.state_time", state_time)?,
            size_bytes: backup.size_bytes,
        })
    });
    check.finish(backup.map(|backup| (backup, actor)))
}

fn read_node_id(check: &mut Check, field: &str, node: NodeId) -> Option<NodeId> {
    if node == 0 {
        check.wrong(field, "is required; node ids start at 1");
    }
    (node != 0).then_some(node)
}

fn read_addresses(check: &mut Check, addresses: Option<v1::MemberAddresses>) -> Option<v1::MemberAddresses> {
    let addresses = check.required("addresses", addresses)?;
    let all = [
        ("peer", &addresses.peer),
        ("client", &addresses.client),
        ("admin", &addresses.admin),
    ];
    for (name, address) in all {
        if !is_host_and_port(address) {
            check.wrong(format!("addresses.{name}"), "must have the form host:port");
        }
    }
    Some(addresses)
}

/// Whether the address is a host name or an IP address (IPv6 in brackets), followed by a port other
/// than 0.
fn is_host_and_port(address: &str) -> bool {
    let Some((host, port)) = address.rsplit_once(':') else {
        return false;
    };
    let plain = |host: &str| {
        host.bytes()
            .all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b))
    };
    let bracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    let host_ok = match bracketed {
        Some(host) => host.parse::<std::net::Ipv6Addr>().is_ok(),
        None => (1..=255).contains(&host.len()) && plain(host),
    };
    host_ok && port.parse::<u16>().is_ok_and(|port| port != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_needs_a_name_and_a_time() {
        let backup = v1::Backup {
            name: "20260102T030405Z".into(),
            state_time: Some(time::timestamp(Millis(5))),
            size_bytes: 7,
        };
        let read = |backup| {
            let context = None;
            record_backup(v1::RecordBackupRequest { backup, context })
        };
        let (complete, _) = read(Some(backup.clone())).unwrap();
        assert_eq!((complete.state_time, complete.size_bytes), (Millis(5), 7));
        let fields = |backup| -> Vec<String> {
            match read(backup) {
                Err(Rejection::Invalid(wrong)) => wrong.into_iter().map(|wrong| wrong.field).collect(),
                _ => Vec::new(),
            }
        };
        assert_eq!(fields(None), ["backup"]);
        assert_eq!(
            fields(Some(v1::Backup::default())),
            ["backup.name", "backup.state_time"]
        );
    }

    #[test]
    fn addresses_are_host_and_port() {
        for good in ["a:1", "10.0.0.1:7301", "[::1]:65535", "node-1.example.org:80"] {
            assert!(is_host_and_port(good), "{good}");
        }
        for bad in [
            "",
            ":1",
            "a",
            "a:0",
            "a:65536",
            "a b:1",
            "::1:80",
            "[x]:1",
            "http://a:1",
        ] {
            assert!(!is_host_and_port(bad), "{bad}");
        }
    }
}
