//! Makes every voter change use joint consensus.
//!
//! openraft adds or removes a single voter with one entry. If the new voters then lose their
//! majority, nothing can be committed or reverted. A joint membership can be
//! [reverted](super::half_done).

use std::collections::BTreeMap;

use holdfast_types::NodeId;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::membership::RaftMembershipEdit;
use openraft::raft::ClientWriteResponse;
use openraft::{ChangeMembers, Precondition};

use crate::apply::Raft;
use crate::config::PeerAddresses;
use crate::type_config::{Membership, Payload, StoredMembership, TypeConfig};

type MembershipEdit = ChangeMembers<NodeId, PeerAddresses>;

/// Commits a membership change, unless the membership is no longer `before`. `retain`: whether
/// removed voters stay as learners.
#[expect(
    clippy::result_large_err,
    reason = "the error is openraft's, and membership changes are rare"
)]
pub(super) async fn commit_change(
    raft: &Raft,
    before: &StoredMembership,
    edit: MembershipEdit,
    retain: bool,
) -> Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>> {
    let follows = |id| {
        [Precondition::LastMembershipLogId {
            last_membership_log_id: id,
        }]
    };
    let mut last = *before.log_id();
    if let Some(joint) = joint_membership(before.membership(), edit.clone()) {
        let appended = raft.append_membership(joint, Payload::Blank, follows(last));
        last = Some(appended.await?.log_id);
    }
    // openraft applies the edit to the last voter set, which already includes it. So this only
    // drops the old set and leaves joint consensus.
    raft.change_membership_if(edit, retain, follows(last)).await
}

/// The joint membership for an edit. `None`: the voters do not change, or openraft will refuse the
/// edit.
fn joint_membership(before: &Membership, edit: MembershipEdit) -> Option<Membership> {
    let after = edit.apply(before, true).ok()?;
    let (old, new) = (before.get_joint_config(), after.get_joint_config());
    if old == new {
        return None;
    }
    let sets = old.iter().chain(new).cloned().collect();
    let nodes: BTreeMap<_, _> = before.nodes().map(|(id, node)| (*id, node.clone())).collect();
    Membership::new(sets, nodes).ok()
}
