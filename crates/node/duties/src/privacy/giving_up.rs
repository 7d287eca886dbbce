//! Deletes the secrets of a lost root key. The leader first verifies that no member can still
//! decrypt them, and then runs the steps of [`give_up`].

use std::time::Duration;

use holdfast_keys::DataKey;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::members::overviews;
use holdfast_node_shard::Shard;
use holdfast_node_shard::write::{Writer, proposal};
use holdfast_storage::schema::give_up::{self, Progress};
use holdfast_storage::schema::keys::{self, Keys, WrappedKey};
use holdfast_wire::status::Reason;

use super::keys::{key_error, store_keys};
use crate::runner::{ScanStep, Task};

const ROTATE_HINT: &str = "`holdfast key rotate --root-key-lost` saves them under a new root key";

/// Replaces the data keys that were wrapped by a lost root key. Returns the generation of the new
/// keys.
pub async fn replace_lost_keys(writer: &Writer, lost_root_key: &str) -> Result<u64, Failure> {
    let shard = &writer.shard;
    let (term, mut stored) = (proposal::leader_term(shard)?, shard.read_applied(keys::read)?);
    if stored.value.giving_up {
        return Ok(stored.value.generation);
    }
    let not_lost = |why| Failure::new(Reason::SecretsNotLost, format!("nothing was given up: {why}"));
    require_key_lost_on_this_node(shard, &stored.value, lost_root_key)
        .await
        .map_err(not_lost)?;
    require_key_lost_on_other_nodes(shard).await.map_err(not_lost)?;
    let root = shard.keys.root().map_err(key_error)?;
    let receipt_key = shard.keys.new_receipt_key();
    let wrapped = root.wrap(&[receipt_key.seed().clone(), DataKey::random()]).await;
    let wrapped = wrapped.map_err(|error| key_error(error.to_string()))?;
    stored.value.give_up(&receipt_key, wrapped, shard.steady_now());
    store_keys(writer, &stored, term).await
}

/// Fails with an explanation if this node may still be able to decrypt the secrets.
async fn require_key_lost_on_this_node(
    shard: &Shard,
    stored: &Keys,
    lost_root_key: &str,
) -> Result<(), String> {
    if stored.keys.is_empty() {
        return Err("the secrets are not sealed".into());
    }
    if stored.keys.iter().all(|key| key.root_key != lost_root_key) {
        return Err(format!(
            "lost_root_key is not the one that the secrets need, which is \"{}\"",
            stored.root_key()
        ));
    }
    if !shard.keys.is_locked(stored) {
        return Err(format!("the leader has the keys; {ROTATE_HINT}"));
    }
    // The current root key is tested when it wraps the new data keys. The previous root key gets no
    // such test, and may only be unreachable rather than lost.
    if shard.node.config.previous_root_key.is_some() {
        return Err(
            "the leader's [previous_root_key] may only need a new token or path; fix it, or remove it".into(),
        );
    }
    let Ok(root) = shard.keys.root() else {
        return Ok(());
    };
    for keys in [&stored.keys, &stored.proposed] {
        let wrapped: Vec<_> = keys.iter().map(WrappedKey::to_wrapped).collect();
        match root.unwrap(&wrapped).await {
            Ok(opened) if !opened.is_empty() => return Err("the leader's root key opens the keys".into()),
            Err(error) if error.may_be_transient() => {
                return Err(format!("this may only be an outage: {error}"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Fails with an explanation if another member may still be able to decrypt the secrets.
async fn require_key_lost_on_other_nodes(shard: &Shard) -> Result<(), String> {
    for other in
        overviews::fetch_from_other_members(shard, Deadline::after(Duration::from_secs(3)), false).await
    {
        let id = other.node_id;
        match other.status.and_then(|status| status.privacy) {
            None => {
                return Err(format!(
                    "node {id} may have the keys, but does not report: {}",
                    other.error
                ));
            }
            Some(its) if its.keys_in_memory => {
                return Err(format!(
                    "node {id} has the keys, so do not restart it; once it leads, {ROTATE_HINT}"
                ));
            }
            Some(its) if its.key_problem.is_empty() => {
                return Err(format!("node {id} has not tried its root key yet; try again"));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Deletes the unreadable secrets, step by step.
pub(super) async fn delete_secrets(task: &Task) -> Result<(), Failure> {
    task.scan(Progress::default(), |input, progress| {
        Ok(
            give_up::step(&input.view, &input.state, progress)?.map(|(mutation, next)| {
                *progress = next;
                ScanStep::write(mutation)
            }),
        )
    })
    .await?;
    tracing::warn!("the secrets of the lost root key were deleted");
    Ok(())
}
