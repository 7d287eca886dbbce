//! The life of the cluster's keys.
//!
//! New keys are first *proposed*. They take effect once every member has opened them with its own
//! root key. So a member with a wrong or missing root key stops a rotation before anything depends
//! on it, and no member needs the key service while it serves.

use std::sync::Arc;
use std::time::Duration;

use holdfast_keys::{DataKey, note};
use holdfast_machine::Mutation;
use holdfast_markers::{planted, reached};
use holdfast_storage::schema::keys::{self, Keys, RECEIPT_KEY, WrappedKey};
use holdfast_storage::schema::{Record, ledger, realm, visit};
use holdfast_types::Erasure;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use tokio::time::Instant;

use super::Privacy;
use crate::base::failure::Failure;
use crate::duties::TICK;
use crate::shard::{Shard, realms};
use crate::write::{Writer, proposal};

/// The pause after the root key could not be used.
const RETRY: Duration = Duration::from_secs(3);

/// Opens the keys that the applied state has, as long as the node runs.
pub(crate) async fn keep_open(shard: Arc<Shard>) {
    while let (applied, Ok(stored)) = (shard.group.applied_index(), shard.look(keys::read)) {
        shard.keys.open(&stored.value).await;
        if stored.stamp.is_none() && shard.keys.root().is_ok() {
            // The keys of a new cluster are used at once.
            let _timeout = shard.group.wait_applied(applied + 1, Instant::now() + TICK).await;
        } else if shard.keys.opened().problem.is_some() {
            tokio::time::sleep(RETRY).await;
        } else {
            tokio::time::sleep(TICK).await;
        }
    }
}

/// The rows with which a new cluster is founded: its keys, if this node has a root key.
pub(crate) async fn first(shard: &Shard) -> Result<Mutation, Failure> {
    let (mut stored, mut visit) = (shard.look(keys::read)?, shard.look(visit::read)?);
    let mut mutation = Mutation::default();
    if shard.keys.root().is_ok() {
        propose_first(shard, &mut stored.value).await?;
        stored.value.keys = std::mem::take(&mut stored.value.proposed);
        stored.value.resealed = true;
        mutation = stored.mutation();
    }
    visit.value = visit::Visit::of_nothing(stored.value.current());
    mutation.extend(visit.mutation());
    Ok(mutation)
}

async fn propose_first(shard: &Shard, stored: &mut Keys) -> Result<(), Failure> {
    let proposed = propose(shard, stored, false).await;
    let why = proposed
        .as_ref()
        .err()
        .map(|failure| failure.clone().for_node().message().to_owned());
    shard.keys.note_problem(why);
    proposed
}

/// Proposes the keys, wrapped by the newest root key. Unless `root_only`, there is a new data key.
async fn propose(shard: &Shard, stored: &mut Keys, root_only: bool) -> Result<(), Failure> {
    let unusable = |why: String| {
        Failure::new(
            Reason::RootKeyMissing,
            format!("the leader cannot use the root key: {why}"),
        )
    };
    let root = shard.keys.root().map_err(unusable)?;
    stored.generation += 1;
    let mut all = stored.keys.clone();
    let mut plain: Vec<DataKey> = all
        .iter()
        .map(|key| shard.keys.get(key.key_id()))
        .collect::<Result<_, _>>()?;
    let create_time_ms = shard.wall().0;
    let mut add = |id: u32, key: DataKey| {
        all.push(WrappedKey {
            id,
            create_time_ms,
            ..WrappedKey::default()
        });
        plain.push(key);
    };
    if stored.keys.is_empty() {
        let key = DataKey::random();
        stored.verifier_key = note::verifier_key(&format!("holdfast/{}", shard.node.cluster_id()), &key);
        add(RECEIPT_KEY.into(), key);
    }
    if stored.keys.is_empty() || !root_only {
        // A key that was proposed in vain may be in some rings, so its id is not used again soon.
        let id = ((stored.generation - 1) % 255 + 1) as u32;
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
        .map_err(|error| unusable(error.to_string()))?;
    for (key, wrapped) in all.iter_mut().zip(wrapped) {
        (key.root_key, key.wrapped) = (wrapped.root_key, wrapped.bytes.into());
    }
    stored.proposed = all;
    Ok(())
}

/// Begins a rotation, and returns its generation.
pub(crate) async fn rotate(writer: &Writer, request: &v1::RotateKeysRequest) -> Result<u64, Failure> {
    let term = proposal::leading(&writer.shard)?;
    let mut stored = writer.shard.look(keys::read)?;
    if !request.root_key_lost
        && !stored.value.keys.is_empty()
        && let Err(why) = writer.shard.keys.unwrap(&stored.value.keys).await
    {
        let why =
            format!("the leader's root key does not open the present keys, so nothing was changed: {why}");
        return Err(Failure::new(Reason::RootKeyMissing, why));
    }
    propose(&writer.shard, &mut stored.value, request.root_only).await?;
    match writer.mutate(stored.mutation(), term).await? {
        true => Ok(stored.value.generation),
        false => Err(Failure::new(
            Reason::Contention,
            "the keys have just changed; try again",
        )),
    }
}

/// The leader's duty: gives a cluster its first keys, lets proposed ones take effect, and makes way
/// for another leader if it lacks them.
pub(crate) async fn lead(privacy: &Privacy) -> Result<(), Failure> {
    let shard = &privacy.shard;
    let (term, mut stored) = (proposal::leading(shard)?, shard.look(keys::read)?);
    let is_founded = shard.look(|view| realm::read(view, realms::DEFAULT))?.is_some();
    if stored.stamp.is_none() && is_founded && privacy.has_level() && shard.keys.root().is_ok() {
        propose_first(shard, &mut stored.value).await?;
        return privacy.writer.mutate(stored.mutation(), term).await.map(drop);
    }
    let is_stuck = shard.keys.is_locked(&stored.value) && shard.keys.opened().problem.is_some();
    if stored.value.proposed.is_empty() && !is_stuck {
        return Ok(());
    }
    let Some(members) = privacy.of_all_members().await else {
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
        // If no member has the keys, this one stays, because accounts can still be changed.
        for other in able {
            reached!("keys.leadership-handed-over");
            if shard
                .group
                .transfer_leadership(Some(other), &[], Instant::now() + RETRY)
                .await
                .is_ok()
            {
                break;
            }
        }
    } else if able.len() == members.len() || planted!("keys-used-before-all-have-them") {
        let switch = switch(shard, stored)?;
        privacy.writer.mutate(switch, term).await?;
        reached!("keys.switched");
    }
    Ok(())
}

/// The mutation with which the proposed keys take effect.
fn switch(shard: &Shard, mut stored: Record<Keys>) -> Result<Mutation, Failure> {
    let before = stored.value.current();
    stored.value.keys = std::mem::take(&mut stored.value.proposed);
    stored.value.resealed &= stored.value.current() == before;
    let mut mutation = stored.mutation();
    // The files still have the keys under the earlier root key. After a new data key, the end of
    // the visit asks for the pass.
    if stored.value.resealed {
        mutation.extend(shard.look(|view| ledger::append(view, [(None, &Erasure::Replaced)]))?);
    }
    Ok(mutation)
}
