//! Creates and rotates the cluster's data keys.
//!
//! New keys are first *proposed*. They take effect once every member has unwrapped them with its
//! own root key. So a member with a wrong or missing root key stops a rotation before anything
//! depends on it, and no member needs the key service while it serves.

use std::time::Duration;

use holdfast_keys::DataKey;
use holdfast_machine::Mutation;
use holdfast_markers::{planted, reached};
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::write::{Writer, proposal};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema::keys::{self, Keys, RECEIPT_KEY_ID, WrappedKey};
use holdfast_storage::schema::{Record, ledger, realm, visit};
use holdfast_types::Erasure;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::Privacy;
use crate::runner::Task;

/// How long a leader that cannot unwrap the data keys waits for another member to take over.
const LEADER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// The rows for a new cluster's encryption keys. They hold keys only if this node has a root key.
pub(crate) async fn initial_keys_mutation(shard: &Shard) -> Result<Mutation, Failure> {
    let (mut stored, mut visit) = (shard.read_applied(keys::read)?, shard.read_applied(visit::read)?);
    let mut mutation = Mutation::default();
    if shard.keys.root().is_ok() {
        propose_first_keys(shard, &mut stored.value).await?;
        stored.value.keys = std::mem::take(&mut stored.value.proposed);
        stored.value.resealed = true;
        mutation = stored.mutation();
    }
    visit.value = visit::Visit::completed_without_accounts(stored.value.current());
    mutation.extend(visit.mutation());
    Ok(mutation)
}

async fn propose_first_keys(shard: &Shard, stored: &mut Keys) -> Result<(), Failure> {
    let proposed = propose_next_keys(shard, stored, &v1::RotateKeysRequest::default()).await;
    let why = proposed
        .as_ref()
        .err()
        .map(|failure| failure.clone().into_peer_status().message().to_owned());
    shard.keys.note_problem(why);
    proposed
}

/// The error that the leader returns if it cannot use its root key.
pub(super) fn key_error(why: String) -> Failure {
    Failure::new(
        Reason::RootKeyMissing,
        format!("the leader cannot use the root key: {why}"),
    )
}

/// Puts the next generation of data keys into `stored.proposed`, wrapped by the newest root key.
/// `wanted` says which keys to replace.
async fn propose_next_keys(
    shard: &Shard,
    stored: &mut Keys,
    wanted: &v1::RotateKeysRequest,
) -> Result<(), Failure> {
    let root = shard.keys.root().map_err(key_error)?;
    stored.generation += 1;
    let mut all = stored.keys.clone();
    let mut plain: Vec<DataKey> = all
        .iter()
        .map(|key| shard.keys.get(stored, key.key_id()))
        .collect::<Result<_, _>>()?;
    let create_time_ms = shard.steady_now().0;
    // If a pending rotation replaces the key that signs receipts, the rotation that supersedes it
    // must do so too, because that key may be stolen.
    if !all.is_empty() && (wanted.receipt_key || !stored.proposed_verifier_key.is_empty()) {
        let key = shard.keys.new_receipt_key();
        stored.proposed_verifier_key = key.verifier_key();
        (all[0].create_time_ms, plain[0]) = (create_time_ms, key.seed().clone());
    }
    let mut add = |id: u32, key: DataKey| {
        all.push(WrappedKey {
            id,
            create_time_ms,
            ..WrappedKey::default()
        });
        plain.push(key);
    };
    if stored.keys.is_empty() {
        let key = shard.keys.new_receipt_key();
        stored.verifier_key = key.verifier_key();
        add(RECEIPT_KEY_ID.into(), key.seed().clone());
    }
    if stored.keys.is_empty() || !wanted.root_only {
        let id = stored.new_data_key_id();
        if stored.keys.iter().any(|key| key.id == id) {
            let why =
                "the id of the next data key is still in use; rotate once with `root_only`, which skips it";
            return Err(Failure::new(Reason::LimitExceeded, why));
        }
        add(id, DataKey::random());
    }
    let wrapped = root
        .wrap(&plain)
        .await
        .map_err(|error| key_error(error.to_string()))?;
    for (key, wrapped) in all.iter_mut().zip(wrapped) {
        (key.root_key, key.wrapped) = (wrapped.root_key, wrapped.bytes.into());
    }
    stored.proposed = all;
    Ok(())
}

/// Begins a key rotation, and returns the generation of the new keys.
pub async fn rotate(writer: &Writer, request: &v1::RotateKeysRequest) -> Result<u64, Failure> {
    let term = proposal::leader_term(&writer.shard)?;
    let mut stored = writer.shard.read_applied(keys::read)?;
    if stored.value.giving_up {
        return Err(key_error(
            "the secrets are being given up; rotate when `holdfast key status` shows the end".into(),
        ));
    }
    if !request.root_key_lost
        && !stored.value.keys.is_empty()
        && let Err(why) = writer.shard.keys.unwrap(&stored.value.keys).await
    {
        let why =
            format!("the leader's root key does not open the present keys, so nothing was changed: {why}");
        return Err(Failure::new(Reason::RootKeyMissing, why));
    }
    propose_next_keys(&writer.shard, &mut stored.value, request).await?;
    store_keys(writer, &stored, term).await
}

/// Stores the data keys of a rotation that an operator has requested, and returns their generation.
pub(super) async fn store_keys(writer: &Writer, stored: &Record<Keys>, term: u64) -> Result<u64, Failure> {
    match writer.mutate(stored.mutation(), term).await? {
        true => Ok(stored.value.generation),
        false => Err(Failure::new(
            Reason::Contention,
            "the keys have just changed; try again",
        )),
    }
}

/// The leader's background task: creates a cluster's first keys, activates proposed keys, and
/// transfers leadership if this node cannot unwrap them.
pub(crate) async fn advance_rotation(privacy: &Privacy, task: &Task) -> Result<(), Failure> {
    let shard = &privacy.shard;
    let (term, mut stored) = (proposal::leader_term(shard)?, shard.read_applied(keys::read)?);
    if stored.value.giving_up {
        return super::giving_up::delete_secrets(task).await;
    }
    let has_realm = shard
        .read_applied(|view| realm::read(view, realms::DEFAULT))?
        .is_some();
    if stored.stamp.is_none() && has_realm && shard.keys.root().is_ok() {
        propose_first_keys(shard, &mut stored.value).await?;
        return privacy.writer.mutate(stored.mutation(), term).await.map(drop);
    }
    let is_stuck = shard.keys.is_locked(&stored.value) && shard.keys.progress().problem.is_some();
    if stored.value.proposed.is_empty() && !is_stuck {
        return Ok(());
    }
    let Some(members) = privacy.privacy_statuses_if_membership_unchanged().await else {
        return Ok(());
    };
    let able = members.iter().filter(|member| {
        member
            .privacy
            .as_ref()
            .is_some_and(|one| one.key_generation >= stored.value.generation)
    });
    let able: Vec<u64> = able.map(|member| member.node_id).collect();
    if is_stuck {
        // If no member can unwrap the data keys, this node stays the leader, because it can still
        // change accounts.
        for other in able {
            reached!("keys.leadership-handed-over");
            if shard
                .group
                .transfer_leadership(Some(other), &[], Instant::now() + LEADER_TRANSFER_TIMEOUT)
                .await
                .is_ok()
            {
                break;
            }
        }
    } else if able.len() == members.len() || planted!("keys-used-before-all-have-them") {
        let switch = activate_proposed_keys(shard, stored)?;
        privacy.writer.mutate(switch, term).await?;
        reached!("keys.switched");
    }
    Ok(())
}

/// Builds the mutation that makes the proposed data keys the active ones.
fn activate_proposed_keys(shard: &Shard, mut stored: Record<Keys>) -> Result<Mutation, Failure> {
    let before = stored.value.current();
    let verifier_key = std::mem::take(&mut stored.value.proposed_verifier_key);
    if !verifier_key.is_empty() {
        if shard.keys.is_receipt_key_inherited(&stored.value) {
            let derived = shard.keys.signer(&stored.value)?.verifier_key();
            stored.value.replace_verifier_key(derived);
        }
        stored.value.replace_verifier_key(verifier_key);
    }
    stored.value.keys = std::mem::take(&mut stored.value.proposed);
    stored.value.resealed &= stored.value.current() == before;
    let mut mutation = stored.mutation();
    // The data files still contain data keys wrapped by the old root key, so request a compaction
    // that rewrites the files. If the data key has changed too, the re-encryption scan requests
    // that compaction when it ends.
    if stored.value.resealed {
        mutation.extend(shard.read_applied(|view| ledger::append(view, [(None, &Erasure::Replaced)]))?);
    }
    Ok(mutation)
}
