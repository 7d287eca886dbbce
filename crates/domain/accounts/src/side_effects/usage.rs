//! Replay protection: a counter value, time step or recovery code that a login has used stays used.
//!
//! Usage is tracked per secret, not per credential. So each secret that a plan writes gets the
//! highest usage recorded for it in any credential of the plan's accounts. An account also
//! remembers its *retired* (replaced or revoked) secrets, in case they are added again.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_markers::planted;
use holdfast_types::{Credential, RetiredSecret};

use crate::draft::{AccountEffect, CredentialChange, OpResult, PlanDraft};
use crate::limits::RETIRED_SECRETS_MAX;
use crate::operation::store_credentials;
use crate::secrets::{highest_replay_counters, raise_replay_counters, secret_replay_counters};
use crate::{ChangeKind, Row, RowKey, View, kind};

pub(super) fn propagate_replay_counters<V: View>(
    draft: &mut PlanDraft<'_, V>,
    effect: &AccountEffect,
    changes: Vec<CredentialChange>,
) -> OpResult<(), V> {
    let realm = draft.ctx.realm;
    let fingerprints = |credentials: &[Credential]| -> BTreeSet<[u8; 16]> {
        secret_replay_counters(realm, credentials)
            .map(|secret| secret.fingerprint)
            .collect()
    };
    let comes_or_goes =
        |change: &CredentialChange| fingerprints(&change.before) != fingerprints(&change.after);
    let is_of_two = effect.kind.is_some_and(ChangeKind::involves_two_accounts);
    // Logins and new accounts need not read the replaced and revoked (retired) secrets: a login
    // replaces no secret, and a new account has no earlier ones.
    let remembers = effect.before.is_some() && (is_of_two || changes.iter().any(comes_or_goes));
    let mut stored = BTreeMap::new();
    for change in changes.iter().filter(|_| remembers) {
        stored.insert(
            change.account.clone(),
            draft.read_or_default::<kind::Retired>(&change.account)?,
        );
    }
    // The accounts of a merge belong to one person, so they share their retired secrets.
    let mut retired: Vec<RetiredSecret> = stored.values().flatten().copied().collect();
    let credentials = changes.iter().flat_map(|change| [&change.before, &change.after]);
    let known = credentials.flat_map(|credentials| secret_replay_counters(realm, credentials));
    let highest = highest_replay_counters(known.chain(retired.iter().copied()));
    let live: BTreeSet<_> = changes
        .iter()
        .flat_map(|change| fingerprints(&change.after))
        .collect();
    let is_merge = effect.kind == Some(ChangeKind::Merged);
    for change in &changes {
        // Record the old secrets as retired. A merge records only the used ones, to keep their
        // replay counters. It does not revoke them: credentials that do not move to the survivor
        // come back if the merge is undone.
        retired.extend(
            secret_replay_counters(realm, &change.before).filter(|secret| !is_merge || secret.used > 0),
        );
    }
    let mut seen = live;
    retired.retain(|secret| seen.insert(secret.fingerprint));
    for secret in &mut retired {
        secret.used = highest[&secret.fingerprint];
    }
    retired.drain(..retired.len().saturating_sub(RETIRED_SECRETS_MAX));
    for change in changes {
        let mut after = change.after.clone();
        raise_replay_counters(realm, &mut after, &highest);
        if after != change.after && !planted!("use-forgotten") {
            store_credentials(draft, &change.account, after);
        }
        let Some(stored) = stored.get(&change.account) else {
            continue;
        };
        let is_merged = is_merge && change.account != effect.after.id;
        let keeps = if is_merged { &[][..] } else { &retired };
        let key = RowKey::Retired(change.account);
        match keeps {
            _ if keeps == stored => {}
            [] => draft.delete(key),
            _ => draft.put(key, Row::Retired(keeps.to_vec())),
        }
    }
    Ok(())
}
