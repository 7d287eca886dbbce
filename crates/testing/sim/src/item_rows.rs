//! Compares the usage counters of a replica with its rows, at the end of a run, and searches for
//! rows that a purge has left behind.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Unbounded;
use std::sync::Arc;

use holdfast_accounts::{ItemKey, SessionDueKey, View as _, item_bytes, kind, unique_key_claim, usage_of};
use holdfast_keys::Keyring;
use holdfast_machine::envelope;
use holdfast_storage::engine::{Direction, EngineError, View};
use holdfast_storage::schema::item::{self, Scope};
use holdfast_storage::schema::{self, RowView, usage};
use holdfast_types::{
    Account, AccountId, AccountState, CollectionCounts, Family, IdentifierNamespace, ItemPlace, Millis,
    Owner, ROTATIONS_COLLECTION, RowKind, SessionId, Stamp, Usage,
};

use crate::history::ITEM_ACCOUNT_PREFIX;
use crate::privacy::keys::read_keyring;

/// Describes each inconsistency of the items and realms in this view. The cluster must have been
/// idle long enough to complete its purges.
///
/// # Errors
/// If something stored cannot be read.
pub(crate) fn find_item_inconsistencies(
    view: &Arc<dyn View>,
    log_clock: Millis,
) -> Result<Vec<String>, EngineError> {
    let (mut problems, mut realms) = (Vec::new(), BTreeSet::new());
    let ring = read_keyring(&**view)?;
    for realm in schema::realm::all(&**view) {
        let rows = RowView::new(Arc::clone(view), Arc::new(realm?)).with_decryption_keys(&ring);
        let (realm, id) = (rows.realm(), &rows.realm().id);
        realms.insert(realm.number.0.to_be_bytes());
        if realm
            .deletion
            .is_some_and(|deletion| deletion.purge_time <= log_clock)
        {
            problems.push(format!("the realm {id} was not purged"));
        }
        let mut scanned = Usage::default();
        for account in schema::account::accounts_after(&**view, realm, None) {
            let account = account?.value;
            scanned = scanned + usage_of(&account);
            problems.extend(check_item_inventory(&**view, &ring, &rows, &account)?);
        }
        problems.extend(check_item_inventory(&**view, &ring, &rows, &Account::of_realm())?);
        problems.extend(check_expiry_index(&ring, &rows)?);
        problems.extend(check_session_indexes(&ring, &rows)?);
        problems.extend(check_rotation_trails(&ring, &rows)?);
        problems.extend(check_unique_key_claims(&ring, &rows, log_clock)?);
        let mut callers: BTreeMap<String, Usage> = BTreeMap::new();
        for row in item::scan(&**view, &ring, realm, Scope::Realm, None) {
            let Some((key, item)) = row?.item else { continue };
            let one = Usage {
                items: i64::from(!key.place.is_internal()),
                item_bytes: item_bytes(&key.place, &item).cast_signed(),
                ..Usage::default()
            };
            let caller = item.payer.map(|payer| callers.entry(payer).or_default());
            for sum in caller.into_iter().chain([&mut scanned]) {
                *sum = *sum + one;
            }
        }
        let counted = (
            usage::of_realm(&**view, realm.number)?,
            usage::usage_by_caller(&**view, realm.number)?,
        );
        // After an upgrade, the realm's usage counter may not exist yet. Tolerate that only in a
        // realm without collections, which has no items to count.
        let is_known = counted.0.is_some() || !realm.config.collections.is_empty();
        let scanned = (Some(scanned), callers);
        if is_known && counted != scanned {
            problems.push(format!(
                "the realm {id} has counted {counted:?}, but stores {scanned:?}"
            ));
        }
    }
    problems.extend(check_orphan_rows(&**view, &realms)?);
    Ok(problems)
}

fn check_item_inventory(
    view: &dyn View,
    ring: &Keyring,
    rows: &RowView,
    account: &Account,
) -> Result<Option<String>, EngineError> {
    let stored = rows.get::<kind::Inventory>(&account.id)?.map(|row| row.value);
    let is_left = stored.is_some();
    let inventory = stored.unwrap_or_default();
    let mut scanned: BTreeMap<String, [u64; 3]> = BTreeMap::new();
    for row in item::scan(view, ring, rows.realm(), Scope::Account(&account.id), None) {
        let Some((key, item)) = row?.item else { continue };
        let is_deleted = inventory.has_deleted(&key.place.collection, &item);
        let counts = scanned.entry(key.place.collection).or_default();
        counts[usize::from(is_deleted)] += 1;
        counts[2] += u64::from(item.is_claimed && !is_deleted);
    }
    let tallies = inventory.collections.iter();
    let counted: BTreeMap<_, _> = tallies
        .map(|(name, tally)| (name.clone(), [tally.items, tally.deleted, tally.claimed]))
        .collect();
    // A collection's stored item count must have a session stamp exactly if it counts sessions. The
    // count includes ended sessions until the next write, and only an outdated stamp marks them as
    // ended.
    let is_stamped_wrongly = |(name, tally): (&String, &CollectionCounts)| {
        tally.items > 0 && tally.stamp.is_some() != rows.realm().config.is_session_collection(name)
    };
    let wrong = if account.state() == AccountState::Deleted && (is_left || !scanned.is_empty()) {
        "is purged, but has rows of items"
    } else if counted != scanned {
        "has other items than it has counted"
    } else if inventory.collections.iter().any(is_stamped_wrongly) {
        "has sessions without a stamp, or other items with one"
    } else if inventory.moving.is_some() || scanned.values().any(|[_, deleted, _]| *deleted > 0) {
        "has items that no cleanup has moved or removed"
    } else {
        return Ok(None);
    };
    let (id, realm) = (&account.id, &rows.realm().id);
    Ok(Some(format!(
        "account {id} of the realm {realm} {wrong}: {scanned:?}, {inventory:?}"
    )))
}

/// Checks that the expiry index has an entry for each of the realm's own items that expires, and no
/// others.
fn check_expiry_index(ring: &Keyring, rows: &RowView) -> Result<Option<String>, EngineError> {
    let (view, realm, owner) = (rows.stored(), rows.realm(), AccountId::realm());
    let index = item::inventory(view, realm, &owner)?.unwrap_or_default().expiries;
    let mut expiring = BTreeSet::new();
    for row in item::scan(view, ring, realm, Scope::Account(&owner), None) {
        expiring.extend(
            row?.item
                .and_then(|(key, item)| item.expire_time.map(|_| key.place)),
        );
    }
    let mut is_sound = true;
    for entry in schema::expiry::entries(view, realm, Stamp(0)) {
        let (entry, _) = entry?;
        is_sound &= expiring.remove(&entry.place)
            && index.due.is_some()
            && index.first.is_some_and(|first| first <= entry.end);
    }
    Ok((!is_sound || !expiring.is_empty()).then(|| {
        format!(
            "the index of expiries of the realm {} is wrong: {index:?}, lacking {expiring:?}",
            realm.id
        )
    }))
}

/// Checks that the index of session deadlines matches the stored sessions exactly, and that each
/// account's eviction list names only existing sessions.
fn check_session_indexes(ring: &Keyring, rows: &RowView) -> Result<Vec<String>, EngineError> {
    let (view, realm) = (rows.stored(), rows.realm());
    let all =
        schema::session::session_deadlines_due_at(view, Millis(u64::MAX), None, usize::MAX)?.into_iter();
    let mut deadlines: BTreeSet<_> = all
        .filter(|due| due.realm == realm.number)
        .map(|due| due.key)
        .collect();
    let mut problems = Vec::new();
    for row in item::scan(view, ring, realm, Scope::Realm, None) {
        let Some((key, item)) = row?.item else { continue };
        let Some(deadline) = item.due() else { continue };
        let inventory = item::inventory(view, realm, &key.account)?.unwrap_or_default();
        for (name, tally) in &inventory.collections {
            for listed in &tally.logins {
                let listed = ItemKey::new(&key.account, &ItemPlace::new(name, listed));
                let row = rows.get::<kind::Item>(&listed)?;
                if row.is_none_or(|row| inventory.has_deleted(name, &row.value)) {
                    problems.push(format!("{listed:?} is listed for eviction, but is gone"));
                }
            }
        }
        let due = SessionDueKey { deadline, item: key };
        if !deadlines.remove(&due) {
            problems.push(format!("a session lacks its deadline {due:?}"));
        }
    }
    problems.extend(
        deadlines
            .iter()
            .map(|due| format!("the deadline {due:?} has outlived its session")),
    );
    Ok(problems)
}

/// Checks that what reveals the reuse of a session's tokens goes with the session's row.
fn check_rotation_trails(ring: &Keyring, rows: &RowView) -> Result<Vec<String>, EngineError> {
    let (mut trails, mut sessions) = (BTreeSet::new(), BTreeSet::new());
    for row in item::scan(rows.stored(), ring, rows.realm(), Scope::Realm, None) {
        let Some((key, item)) = row?.item else { continue };
        if let Some(session) = item.session {
            sessions.insert((key.account, session.id.to_string()));
        } else if key.place.collection == ROTATIONS_COLLECTION && SessionId::parse(&key.place.key).is_some() {
            trails.insert((key.account, key.place.key));
        }
    }
    let left = trails.difference(&sessions);
    Ok(left
        .map(|trail| format!("the trail {trail:?} has outlived its session"))
        .collect())
}

/// Checks that each item with a unique key has a claim (a row that reserves that key), and that
/// each such claim has an item.
fn check_unique_key_claims(
    ring: &Keyring,
    rows: &RowView,
    log_clock: Millis,
) -> Result<Vec<String>, EngineError> {
    let (view, realm) = (rows.stored(), rows.realm());
    let (mut problems, mut explained) = (Vec::new(), BTreeSet::new());
    for row in item::scan(view, ring, realm, Scope::Realm, None) {
        let Some((key, item)) = row?.item else { continue };
        let (name, rules) = (
            unique_key_claim(&key.place),
            realm.config.collections.get(&key.place.collection),
        );
        if rows
            .claim(&name)?
            .is_some_and(|claim| claim.value.owner == key.account)
        {
            explained.extend(schema::claim::keys(realm, &name));
        } else if rules.is_some_and(|rules| rules.unique_keys) && !item.has_expired(log_clock) {
            problems.push(format!(
                "{key:?} of the realm {} lacks the claim on its key",
                realm.id
            ));
        }
    }
    // Passkeys and external identifiers have claims with the same key prefix as unique item keys.
    // They do not interfere, because the accounts of the item workload have neither.
    let prefix = [
        &realm.number.0.to_be_bytes()[..],
        &[IdentifierNamespace::External as u8],
    ]
    .concat();
    for row in view.scan(Family::Claim, Unbounded, Unbounded, Direction::Forward) {
        let (key, value) = row?;
        let stored = envelope::decode(&value).map_err(|error| EngineError::Damaged {
            message: error.to_string(),
        })?;
        let owner = schema::claim::decode(stored.body)?.owner;
        if key[4..].starts_with(&prefix)
            && owner.as_str().starts_with(ITEM_ACCOUNT_PREFIX)
            && !explained.contains(&key)
        {
            problems.push(format!(
                "a key of {owner} in the realm {} has outlived its item",
                realm.id
            ));
        }
    }
    Ok(problems)
}

/// Reports each row kind that still has rows of a realm that no longer exists.
fn check_orphan_rows(view: &dyn View, realms: &BTreeSet<[u8; 4]>) -> Result<BTreeSet<String>, EngineError> {
    /// Rows of these kinds survive the purge of their realm, until they expire.
    const KINDS_THAT_SURVIVE_REALM_PURGE: [RowKind; 3] = [RowKind::Request, RowKind::Due, RowKind::Change];
    let mut problems = BTreeSet::new();
    for kind in RowKind::ALL {
        if !matches!(kind.owner(), Owner::Account | Owner::Realm)
            || KINDS_THAT_SURVIVE_REALM_PURGE.contains(kind)
        {
            continue;
        }
        // The offset of the realm's number in a key depends on the column family. The number
        // follows either a prefix, or the key's placement and slot fields.
        let at = if matches!(
            kind.family(),
            Family::Meta | Family::Search | Family::Audit | Family::Due
        ) {
            5
        } else {
            4
        };
        for row in view.scan(kind.family(), Unbounded, Unbounded, Direction::Forward) {
            let (key, _) = row?;
            if kind.has_key(&key) && !realms.iter().any(|realm| key[at..].starts_with(realm)) {
                problems.insert(format!("a purged realm has left rows of the kind {kind:?}"));
            }
        }
    }
    Ok(problems)
}
