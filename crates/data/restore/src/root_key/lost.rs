//! Deletes the secrets of a restored state whose root key is lost. This runs before the later
//! erasures are re-applied, because those read sealed rows.

use std::error::Error;

use holdfast_backup::{BackupError, LaterErasures};
use holdfast_consensus::AmendableState;
use holdfast_keys::{ReceiptKey, WrappedDataKey};
use holdfast_machine::{Body, Mutation};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{audit, give_up, keys, realm};
use holdfast_types::{
    AccountId, Actor, AuditEntry, AuditGroup, AuditKind, AuditPosition, AuditedCall, Erasure, Millis,
};

/// The keys that replace the lost ones.
#[derive(Debug)]
pub(super) struct NewKeys {
    /// The receipt key of the new cluster.
    pub(super) receipt_key: ReceiptKey,
    /// The receipt key's seed and a data key, wrapped by the new root key.
    pub(super) wrapped: Vec<WrappedDataKey>,
}

/// Deletes all encrypted secrets. If `new` is given, first replaces the keys and records who
/// decided that. Otherwise, only finishes a deletion that the old cluster had begun. Returns
/// whether the secrets were given up.
///
/// # Errors
/// If the disk fails or a row is damaged. The state must then not be used.
pub(super) async fn give_up_secrets(
    state: &mut AmendableState,
    new: Option<&NewKeys>,
    actor: &Actor,
    now: Millis,
) -> Result<bool, BackupError> {
    let given_up = async {
        let then = state.state().stamp.millis();
        if let Some(new) = new {
            let decision = replace_keys(state, new, actor, now)?;
            state.apply(Body::Mutate(decision), then).await?;
        }
        let (mut progress, mut has_begun) = (give_up::Progress::default(), false);
        while let Some((step, next)) = give_up::step(&state.view(), state.state(), &progress)? {
            if !step.writes.is_empty() {
                state.apply(Body::Mutate(step), then).await?;
            }
            (progress, has_begun) = (next, true);
        }
        Ok::<_, Box<dyn Error + Send + Sync>>(has_begun)
    };
    given_up
        .await
        .map_err(|error| BackupError::Erasures(format!("the secrets cannot be given up: {error}")))
}

/// The account merges in the backup that the old cluster undid afterwards: the name of each merged
/// account, and its survivor. A restore without the root key cannot repeat the undo, because only
/// encrypted rows say which data belongs to whom.
pub(super) fn irreversible_merges(
    view: &dyn View,
    later: &LaterErasures,
) -> Result<Vec<(String, AccountId)>, EngineError> {
    let mut merges = Vec::new();
    for realm in realm::all(view) {
        let realm = realm?.value;
        for entry in later.entries.iter().filter(|entry| entry.is_of(&realm)) {
            if let Erasure::MergeUndone(id) = &entry.erasure
                && let Some(survivor) = give_up::survivor_of(view, &realm, id)?
            {
                merges.push((format!("realms/{}/accounts/{id}", realm.id), survivor));
            }
        }
    }
    Ok(merges)
}

/// Builds the mutation that stores the new keys, and records the decision in the audit log.
fn replace_keys(
    state: &AmendableState,
    new: &NewKeys,
    actor: &Actor,
    now: Millis,
) -> Result<Mutation, EngineError> {
    let view = state.view();
    let mut stored = keys::read(&*view)?;
    // Use the previous millisecond. The time is part of an audit record's key, and the audit record
    // of the erasures may be written at `now`.
    let place = AuditPosition {
        time: now.minus(1),
        node: 0,
        kind: AuditKind::Act,
    };
    let group = AuditGroup {
        call: AuditedCall {
            caller: "holdfast".into(),
            method: "restore".into(),
            actor: actor.actor.clone(),
            reason: actor.reason.clone(),
            ..AuditedCall::default()
        },
        entries: vec![AuditEntry {
            time: place.time,
            request: serde_json::json!({ "give_up_secrets": stored.value.root_key() }).to_string(),
            account: String::new(),
            count: 1,
            accounts_read: 0,
        }],
    };
    stored.value.give_up(&new.receipt_key, new.wrapped.clone(), now);
    let mut mutation = stored.mutation();
    let records = audit::encode(place.time, place.kind, &[group]);
    mutation.writes.push(audit::append(&*view, place, &records)?);
    Ok(mutation)
}
