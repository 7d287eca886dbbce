//! Consent: a person's decisions, and an encryption key for each purpose that the person consents
//! to.
//!
//! A merge moves decisions and keys to the survivor, marked with their origin, so that services can
//! still decrypt their data. Undoing the merge moves them back. Either way, an account ends up with
//! keys for exactly the purposes to which it consents.

use std::collections::BTreeSet;

use holdfast_types::{
    AccountId, AccountState, Consents, Decision, Erasure, Origin, PurposeKey, PurposeKeyId, Refusal, Secret,
    wildcard_purpose_key_id,
};

use crate::draft::{AccountEffect, OpResult, PlanDraft};
use crate::limits::{CONSENT_DECISIONS_MAX, CONSENT_TEXT_BYTES_MAX, DECISIONS_KEPT_PER_PURPOSE};
use crate::{ChangeKind, ImportedSecrets, NewConsent, Row, RowKey, View, kind};

pub(super) fn record_consent_decision<V: View>(
    draft: &mut PlanDraft<'_, V>,
    new: &NewConsent,
) -> OpResult<AccountEffect, V> {
    let id = &draft.request.account;
    let mut consents = draft.read_or_default::<kind::Consents>(id)?;
    let is_known = consents.decisions.iter().any(|one| one.purpose == new.purpose);
    let is_declared = draft.ctx.realm.config.purposes.contains_key(&new.purpose);
    let check = &mut draft.check;
    let undeclared = "is not a purpose that the realm has declared";
    check.require(
        is_declared || (is_known && new.key.is_none()),
        "purpose",
        undeclared,
    );
    let has_version = new.key.is_none() || !new.text_version.is_empty();
    check.require(has_version, "text_version", "is required for a grant");
    for (field, text) in [("text_version", &new.text_version), ("source", &new.source)] {
        let too_long = format_args!("must have at most {CONSENT_TEXT_BYTES_MAX} bytes");
        check.require(text.len() <= CONSENT_TEXT_BYTES_MAX, field, too_long);
    }
    check.finish()?;
    let before = super::read_existing_account(draft)?;
    // A merge by release 0.3.0 may have left encryption keys for purposes whose consent was
    // withdrawn.
    destroy_withdrawn_keys(draft, id, &mut consents);
    match &new.key {
        Some((key_id, key)) => {
            super::require_changeable(&before)?;
            if !has_own_purpose_key(&consents, &new.purpose) {
                consents.keys.push(PurposeKey {
                    purpose: new.purpose.clone(),
                    id: *key_id,
                    key: key.clone(),
                    origin: Origin::new(),
                });
            }
        }
        None => {
            destroy_purpose_keys(draft, id, &mut consents, |key| key.purpose == new.purpose);
            // Record the withdrawal for all keys of the purpose. A backup may still contain a key
            // that the current state has lost, through a restore or because secrets were discarded.
            draft.log_erasure(Erasure::Withdrawn {
                accounts: vec![id.clone()],
                key: wildcard_purpose_key_id(draft.ctx.realm, &new.purpose),
            });
        }
    }
    let decision = Decision {
        purpose: new.purpose.clone(),
        is_granted: new.key.is_some(),
        time: draft.ctx.now,
        text_version: new.text_version.clone(),
        source: new.source.clone(),
        origin: Origin::new(),
    };
    add_decision(&mut consents, decision);
    // The limit applies only to grants: a withdrawal must always succeed.
    if new.key.is_some() {
        super::check_count_limit(CONSENT_DECISIONS_MAX, "consents", consents.decisions.len())?;
    }
    store_consents(draft, id, consents);
    Ok(AccountEffect::new(
        ChangeKind::Updated,
        Some(before.clone()),
        before,
    ))
}

pub(super) fn reapply_withdrawal<V: View>(
    draft: &mut PlanDraft<'_, V>,
    key: PurposeKeyId,
) -> OpResult<AccountEffect, V> {
    let before = draft.account()?.ok_or(Refusal::AccountNotFound)?;
    let mut consents = draft.read_or_default::<kind::Consents>(&before.id)?;
    let realm = draft.ctx.realm;
    let is_named = |one: &PurposeKey| one.id == key || wildcard_purpose_key_id(realm, &one.purpose) == key;
    let gone = destroy_purpose_keys(draft, &before.id, &mut consents, is_named).pop();
    let Some(gone) = gone.filter(|_| before.state() != AccountState::Deleted) else {
        return Ok(AccountEffect::unchanged_account(before));
    };
    let decision = Decision {
        purpose: gone.purpose,
        is_granted: false,
        time: draft.ctx.now,
        text_version: String::new(),
        source: "repeated after a restore".into(),
        origin: gone.origin,
    };
    add_decision(&mut consents, decision);
    store_consents(draft, &before.id, consents);
    Ok(AccountEffect::new(
        ChangeKind::Updated,
        Some(before.clone()),
        before,
    ))
}

/// Replaces the account's consent decisions by imported ones. A purpose keeps its encryption key
/// unless it ends up without consent, or the import has a withdrawal that is newer than the stored
/// decisions. `before` is `None` for a new account.
pub(super) fn replace_consents<V: View>(
    draft: &mut PlanDraft<'_, V>,
    before: Option<Consents>,
    new: &ImportedSecrets,
) -> Result<(), Refusal> {
    let id = &draft.request.account;
    let (exists, before) = (before.is_some(), before.unwrap_or_default());
    let mut decisions = new.consents.decisions.clone();
    decisions.sort_by_key(|one| one.time);
    let is_news = |one: &&Decision| {
        let last = before.decisions.iter().rfind(|old| old.purpose == one.purpose);
        exists && last.is_none_or(|last| last.time < one.time)
    };
    let withdrawals = decisions.iter().filter(|one| !one.is_granted).filter(is_news);
    let withdrawn: BTreeSet<String> = withdrawals.map(|one| one.purpose.clone()).collect();
    let mut after = Consents {
        decisions: Vec::new(),
        keys: before.keys.clone(),
    };
    for decision in decisions {
        add_decision(&mut after, decision);
        super::check_count_limit(CONSENT_DECISIONS_MAX, "consents", after.decisions.len())?;
    }
    for purpose in &withdrawn {
        destroy_purpose_keys(draft, id, &mut after, |key| key.purpose == *purpose);
        draft.log_erasure(Erasure::Withdrawn {
            accounts: vec![id.clone()],
            key: wildcard_purpose_key_id(draft.ctx.realm, purpose),
        });
    }
    destroy_withdrawn_keys(draft, id, &mut after);
    for purpose in granted_purposes(&after) {
        for key in new.consents.keys.iter().filter(|key| key.purpose == purpose) {
            if before.keys.iter().all(|old| old.id != key.id) {
                // Services may have encrypted data with the current key, so it is kept for
                // decryption.
                let is_replaced = |old: &&mut PurposeKey| {
                    old.purpose == purpose && old.origin.is_empty() && key.origin.is_empty()
                };
                after
                    .keys
                    .iter_mut()
                    .filter(is_replaced)
                    .for_each(|old| old.origin.push(id.clone()));
                after.keys.push(key.clone());
            }
        }
        if let Some(seed) = new
            .key_seed
            .as_ref()
            .filter(|_| after.keys_for(&purpose).is_empty())
        {
            after.keys.push(derive_purpose_key(seed, purpose));
        }
    }
    super::check_count_limit(CONSENT_DECISIONS_MAX, "consents", after.keys.len())?;
    if after != before {
        store_consents(draft, id, after);
    }
    Ok(())
}

fn has_own_purpose_key(consents: &Consents, purpose: &str) -> bool {
    consents
        .keys
        .iter()
        .any(|key| key.purpose == purpose && key.origin.is_empty())
}

/// The purposes to which the person consents.
fn granted_purposes(consents: &Consents) -> BTreeSet<String> {
    let mut purposes: BTreeSet<String> = consents.decisions.iter().map(|one| one.purpose.clone()).collect();
    purposes.retain(|purpose| consents.is_granted(purpose));
    purposes
}

/// Destroys the encryption keys of all purposes to which the person does not consent.
fn destroy_withdrawn_keys<V: View>(
    draft: &mut PlanDraft<'_, V>,
    holder: &AccountId,
    consents: &mut Consents,
) {
    let granted = granted_purposes(consents);
    destroy_purpose_keys(draft, holder, consents, |key| !granted.contains(&key.purpose));
}

/// Derives a new encryption key for a consent purpose. The seed is never stored, so the key cannot
/// be derived again.
fn derive_purpose_key(seed: &Secret<[u8; 32]>, purpose: String) -> PurposeKey {
    let (mut id, mut key) = ([0; 8], [0; 32]);
    let mut bytes = blake3::Hasher::new_keyed(&seed.0)
        .update(purpose.as_bytes())
        .finalize_xof();
    bytes.fill(&mut key);
    bytes.fill(&mut id);
    PurposeKey {
        purpose,
        id,
        key: Secret(key),
        origin: Origin::new(),
    }
}

/// Removes keys, and records each in the erasure ledger.
fn destroy_purpose_keys<V: View>(
    draft: &mut PlanDraft<'_, V>,
    holder: &AccountId,
    consents: &mut Consents,
    is_chosen: impl Fn(&PurposeKey) -> bool,
) -> Vec<PurposeKey> {
    let gone: Vec<PurposeKey> = consents.keys.extract_if(.., |key| is_chosen(key)).collect();
    for key in &gone {
        let accounts = key.origin.iter().chain([holder]).cloned().collect();
        draft.log_erasure(Erasure::Withdrawn {
            accounts,
            key: key.id,
        });
    }
    gone
}

/// Appends a consent decision. If its purpose and origin then have too many decisions, drops the
/// oldest of them.
fn add_decision(consents: &mut Consents, mut new: Decision) {
    let all = &mut consents.decisions;
    // Keep times monotonic: the last decision wins, and a merge sorts by time. An earlier leader's
    // clock may have been ahead.
    new.time = all.last().map_or(new.time, |last| new.time.max(last.time));
    let is_alike = |one: &Decision| one.purpose == new.purpose && one.origin == new.origin;
    if all.iter().filter(|one| is_alike(one)).count() >= DECISIONS_KEPT_PER_PURPOSE
        && let Some(oldest) = all.iter().position(is_alike)
    {
        all.remove(oldest);
    }
    all.push(new);
}

/// Gives the survivor the decisions and keys of the merged account. The latest decision about each
/// purpose then takes effect as if the survivor had made it.
pub(super) fn merge_consents<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
    survivor: &AccountId,
    key_seed: Option<&Secret<[u8; 32]>>,
) -> OpResult<(), V> {
    let Some(mut moved) = draft.find_row::<kind::Consents>(merged)? else {
        return Ok(());
    };
    origins_mut(&mut moved).for_each(|origin| origin.push(merged.clone()));
    let mut all = draft.read_or_default::<kind::Consents>(survivor)?;
    destroy_withdrawn_keys(draft, survivor, &mut moved);
    destroy_withdrawn_keys(draft, survivor, &mut all);
    all.keys.extend(moved.keys);
    all.decisions.extend(moved.decisions);
    all.decisions.sort_by_key(|one| one.time);
    super::check_count_limit(
        CONSENT_DECISIONS_MAX,
        "consents",
        all.decisions.len().max(all.keys.len()),
    )?;
    destroy_withdrawn_keys(draft, survivor, &mut all);
    for purpose in granted_purposes(&all) {
        if let Some(seed) = key_seed.filter(|_| !has_own_purpose_key(&all, &purpose)) {
            all.keys.push(derive_purpose_key(seed, purpose));
        }
    }
    store_consents(draft, merged, Consents::default());
    store_consents(draft, survivor, all);
    Ok(())
}

/// Moves decisions and keys back to the merged account, except keys that were destroyed since.
pub(super) fn unmerge_consents<V: View>(
    draft: &mut PlanDraft<'_, V>,
    merged: &AccountId,
    survivor: &AccountId,
) -> OpResult<(), V> {
    let mut rest = draft.read_or_default::<kind::Consents>(survivor)?;
    let joint = rest.decisions.clone();
    let goes_back = |origin: &Origin| origin.last() == Some(merged);
    let mut back = Consents {
        decisions: rest
            .decisions
            .extract_if(.., |one| goes_back(&one.origin))
            .collect(),
        keys: rest.keys.extract_if(.., |one| goes_back(&one.origin)).collect(),
    };
    if back == Consents::default() {
        return Ok(());
    }
    origins_mut(&mut back).for_each(|origin| drop(origin.pop()));
    // If only the merged account consents to a purpose, the survivor's key was created for that
    // consent, and services have since encrypted the merged account's data with it. So give the key
    // to the merged account. Its `origin` is set so that undoing a later merge does not move it.
    let only_merged = &granted_purposes(&back) - &granted_purposes(&rest);
    for key in rest.keys.extract_if(.., |key| {
        key.origin.is_empty() && only_merged.contains(&key.purpose)
    }) {
        let origin = vec![survivor.clone(), merged.clone()];
        back.keys.push(PurposeKey { origin, ..key });
    }
    for (account, mut consents) in [(merged, back), (survivor, rest)] {
        // If either account withdrew consent while they were merged, the keys of both were
        // destroyed. So copy the withdrawal to an account that would otherwise have consent but no
        // key.
        for withdrawal in joint.iter().rev().filter(|one| !one.is_granted) {
            if consents.is_granted(&withdrawal.purpose) && consents.keys_for(&withdrawal.purpose).is_empty() {
                let origin = Origin::new();
                add_decision(
                    &mut consents,
                    Decision {
                        origin,
                        ..withdrawal.clone()
                    },
                );
            }
        }
        destroy_withdrawn_keys(draft, account, &mut consents);
        store_consents(draft, account, consents);
    }
    Ok(())
}

fn origins_mut(consents: &mut Consents) -> impl Iterator<Item = &mut Origin> {
    let of_keys = consents.keys.iter_mut().map(|key| &mut key.origin);
    of_keys.chain(consents.decisions.iter_mut().map(|one| &mut one.origin))
}

fn store_consents<V: View>(draft: &mut PlanDraft<'_, V>, account: &AccountId, consents: Consents) {
    let key = RowKey::Consents(account.clone());
    if consents == Consents::default() {
        draft.delete(key);
    } else {
        draft.put(key, Row::Consents(consents));
    }
}
