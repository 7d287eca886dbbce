//! Realms: their rules and secret keys. Row key: shard 0 (4 bytes), `r`, realm (4), in the meta
//! family.
//!
//! Where an account is stored depends on its realm's secret keys. The realm's own row contains
//! them, so it is always stored in shard 0. It is written with [`mutation`] or [`change`], not by a
//! plan. One more row has the highest number so far, so that no number is used again.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::{Versioned, changes_claim_keys};
use holdfast_machine::{ExpectedRowState, Guard, Mutation};
use holdfast_types::{
    ClaimKey, Deletion, Family, IdentifierKind, Mirror, Realm, RealmConfig, RealmId, RealmNumber, RowKind,
    SearchField, SearchIndexes, Share, UnverifiedPolicy, Usage,
};

use super::cursor::Cursor;
use super::{
    Damaged, SHARD, account, collection, consent, decode_identifier_kind, decode_message, encode_message,
    inhabited, retaining, row, sweep, to_array, usage,
};
use crate::engine::{EngineError, View};
use crate::proto;

const KIND: RowKind = RowKind::Realm;
const FAMILY: Family = KIND.family();
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// The key of a realm.
pub fn key(realm: RealmNumber) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.freeze()
}

/// The mutation that stores a realm. `expect` is the row's state when it was read.
pub fn mutation(realm: &Realm, expect: ExpectedRowState) -> Mutation {
    row::put_if(KIND, key(realm.number), expect, encode(realm))
}

/// Gives a new realm the next realm number, and returns the mutation that stores the realm. The
/// mutation has no effect if another realm is created first.
pub fn create(view: &dyn View, realm: &mut Realm) -> Result<Mutation, EngineError> {
    let (last, expect) = last_number(view)?;
    let number = last.0 + 1;
    realm.number = RealmNumber(number);
    let record = encode_message(&proto::LastRealm { number });
    let mut mutation = row::put_if(
        RowKind::LastRealm,
        Bytes::from_static(&LAST_REALM_KEY),
        expect,
        record,
    );
    mutation
        .writes
        .push(row::put(KIND, key(realm.number), encode(realm)));
    mutation
        .writes
        .extend(usage::set_base_usage(realm.number, Usage::default()).writes);
    Ok(mutation)
}

const LAST_REALM_KEY: [u8; 5] = RowKind::LastRealm.prefix(SHARD);

/// The highest realm number assigned so far, and the expected state of the row that stores it.
pub fn last_number(view: &dyn View) -> Result<(RealmNumber, ExpectedRowState), EngineError> {
    let last = row::get(view, RowKind::LastRealm, &LAST_REALM_KEY, |record| {
        decode_message::<proto::LastRealm>(FAMILY, record)
    })?;
    // Without the row, only the default realm has been created. It has the number 1.
    Ok(last.map_or((RealmNumber(1), ExpectedRowState::Absent), |row| {
        (RealmNumber(row.value.number), ExpectedRowState::Stamp(row.stamp))
    }))
}

/// The mutation that changes a realm from `before` to `after`. A change that would alter the keys
/// of the identifier uniqueness index takes effect only if the realm never had an account. A change
/// of the search indexes restarts their build.
pub fn change(before: &Versioned<Realm>, after: &Realm) -> Mutation {
    let mut mutation = mutation(after, ExpectedRowState::Stamp(before.stamp));
    if before.value.config.search != after.config.search {
        mutation.writes.push(sweep::restart(after.number));
    }
    if changes_claim_keys(&before.value.config, &after.config) {
        mutation.guards.push(inhabited::no_account_guard(after.number));
    }
    mutation
}

/// The realm with its deletion set or cleared, and the mutation that stores it.
pub fn change_deletion_state(before: &Versioned<Realm>, deletion: Option<Deletion>) -> (Realm, Mutation) {
    let mut after = Realm {
        deletion,
        revision: before.value.revision + 1,
        ..before.value.clone()
    };
    if let (None, Some(deletion)) = (before.value.deletion, deletion) {
        // Deleting a realm ends its sessions and codes, so that undeleting it does not revive them.
        let material = [&after.session_seed[..], &deletion.request_time.0.to_be_bytes()].concat();
        let next = blake3::derive_key("holdfast 2027 next session seed", &material);
        after.session_seed.copy_from_slice(&next[..16]);
        after.code_generation = next_code_generation(before);
    }
    let mutation = change(before, &after);
    (after, mutation)
}

/// A generation above that of every code of the realm. A plain counter could repeat a value,
/// because the row lacks its generation if release 0.6.0 was the last to write it.
pub fn next_code_generation(realm: &Versioned<Realm>) -> u64 {
    realm.stamp.0.max(realm.value.code_generation + 1)
}

/// The mutation that ends all sessions of a realm, by replacing its session seed. It also
/// invalidates the realm's verification codes from before `code_generation`. The seed is random, so
/// that two restores of the same cluster get different seeds.
pub fn end_sessions(before: &Versioned<Realm>, code_generation: u64) -> Result<Mutation, getrandom::Error> {
    let mut after = Realm {
        code_generation,
        ..before.value.clone()
    };
    getrandom::fill(&mut after.session_seed)?;
    Ok(change(before, &after))
}

/// A guard (a write precondition) that the realm's row is unchanged since it was read. Every write
/// that was evaluated with the realm's rules and keys needs it.
pub fn guard(realm: &Versioned<Realm>) -> Guard {
    row::guard(
        KIND,
        key(realm.value.number),
        ExpectedRowState::Stamp(realm.stamp),
    )
}

/// The realm with this number.
pub fn read(view: &dyn View, realm: RealmNumber) -> Result<Option<Versioned<Realm>>, EngineError> {
    Ok(row::get(view, KIND, &key(realm), decode)?.map(with_dated_raises))
}

/// Dates each raise of an absolute timeout that the realm's last write has made.
fn with_dated_raises(mut realm: Versioned<Realm>) -> Versioned<Realm> {
    let collections = realm.value.config.collections.values_mut();
    for raise in collections.filter_map(|rules| rules.session_rules.raise.as_mut()) {
        raise.take_effect_at(realm.stamp);
    }
    realm
}

/// The realm with this number. Returns `known` if the row has not changed since it was read, and
/// otherwise decodes the row.
pub fn read_if_changed(
    view: &dyn View,
    realm: RealmNumber,
    known: Option<&Arc<Versioned<Realm>>>,
) -> Result<Option<Arc<Versioned<Realm>>>, EngineError> {
    let known = known.filter(|known| known.value.number == realm);
    let found = row::reread_if_changed(view, KIND, &key(realm), known, decode)?;
    Ok(found.map(
        |found| match known.is_some_and(|known| Arc::ptr_eq(known, &found)) {
            true => found,
            false => Arc::new(with_dated_raises(Arc::unwrap_or_clone(found))),
        },
    ))
}

/// All realms, sorted by number.
pub fn all(view: &dyn View) -> impl Iterator<Item = Result<Versioned<Realm>, EngineError>> + Send {
    let from = Bound::Included(Bytes::from_static(&PREFIX));
    let end = Bound::Included(key(RealmNumber(u32::MAX)));
    Cursor::new(view, FAMILY, from, end).map(|found| {
        let (key, value) = found?;
        Ok(with_dated_raises(row::open(KIND, &key, &value, decode)?))
    })
}

/// Encodes the record of a realm.
pub fn encode(realm: &Realm) -> Bytes {
    encode_message(&proto::Realm {
        id: realm.id.as_str().to_owned(),
        number: realm.number.0,
        slot_key: Bytes::copy_from_slice(&realm.slot_key),
        claim_keys: realm
            .claim_keys
            .iter()
            .map(|key| proto::ClaimKey {
                id: key.id.into(),
                key: Bytes::copy_from_slice(&key.key),
            })
            .collect(),
        config: Some(rules_to_proto(&realm.config)),
        deletion: realm.deletion.map(account::deletion_to_proto),
        session_seed: match realm.session_seed == [0; 16] {
            true => Bytes::new(),
            false => Bytes::copy_from_slice(&realm.session_seed),
        },
        code_generation: realm.code_generation,
        revision: realm.revision,
        // Normalizer version 1 is stored as 0, as in records of release 0.1.0, which lack it.
        oldest_normalizer: match realm.oldest_normalizer {
            1 => 0,
            later => later,
        },
    })
}

fn rules_to_proto(config: &RealmConfig) -> proto::RealmConfig {
    // Newer rules are stored only if they differ from these defaults.
    let unset = RealmConfig::default();
    proto::RealmConfig {
        quarantine_ms: config.quarantine_ms,
        deletion_grace_ms: config.deletion_grace_ms,
        request_window_ms: config.request_window_ms,
        max_record_bytes: config.max_record_bytes,
        unverified: match config.unverified {
            UnverifiedPolicy::LookupAndHold => proto::UnverifiedPolicy::LookupAndHold,
            UnverifiedPolicy::HoldOnly => proto::UnverifiedPolicy::HoldOnly,
        }
        .into(),
        email_local_part_case_insensitive: config.email_local_part_case_insensitive,
        default_phone_region: config.default_phone_region.clone(),
        change_retention_ms: Some(config.change_retention_ms),
        change_log_bytes_max: Some(config.change_log_bytes_max),
        login_events: config.login_events,
        login_event_retention_ms: Some(config.login_event_retention_ms)
            .filter(|ms| *ms != unset.login_event_retention_ms),
        login_event_bytes_max: Some(config.login_event_bytes_max)
            .filter(|max| *max != unset.login_event_bytes_max),
        displace_unverified: config.displace_unverified,
        search: (config.search != SearchIndexes::default()).then(|| search_indexes_to_proto(&config.search)),
        login_failures_max: config.login_failures_max,
        second_factor_failures_max: Some(config.second_factor_failures_max)
            .filter(|max| *max != unset.second_factor_failures_max),
        login_lockout_ms: Some(config.login_lockout_ms).filter(|ms| *ms != unset.login_lockout_ms),
        quarantine_by_kind: (config.quarantine_by_kind_ms != unset.quarantine_by_kind_ms)
            .then(|| quarantines_to_proto(&config.quarantine_by_kind_ms)),
        passkey_counter_may_reset: config.passkey_counter_may_reset,
        username_issuer: config.username_issuer.clone(),
        mirror: config.mirror.clone().map(mirror_to_proto),
        collections: config
            .collections
            .iter()
            .map(|(name, one)| (name.clone(), collection::to_proto(one)))
            .collect(),
        share: (config.share != Share::default()).then(|| collection::share_to_proto(config.share)),
        caller_shares: config
            .caller_shares
            .iter()
            .map(|(name, one)| (name.clone(), collection::share_to_proto(*one)))
            .collect(),
        purposes: consent::purposes_to_proto(&config.purposes),
        retention: retaining::rules_to_proto(&config.retention),
    }
}

/// Decodes the record of a realm.
pub fn decode(record: Bytes) -> Result<Realm, Damaged> {
    let realm: proto::Realm = decode_message(FAMILY, record)?;
    let config = realm
        .config
        .ok_or_else(|| Damaged::new(FAMILY, "a realm has no rules"))?;
    if realm.claim_keys.is_empty() {
        return Err(Damaged::new(FAMILY, "a realm has no claim key"));
    }
    Ok(Realm {
        id: RealmId::new(realm.id).map_err(|error| Damaged::new(FAMILY, error.reason))?,
        number: RealmNumber(realm.number),
        slot_key: to_array(FAMILY, "a slot key", &realm.slot_key)?,
        claim_keys: realm
            .claim_keys
            .iter()
            .map(claim_key_from_proto)
            .collect::<Result<_, _>>()?,
        config: rules_from_proto(config)?,
        deletion: realm.deletion.map(account::deletion_from_proto),
        revision: realm.revision,
        oldest_normalizer: realm.oldest_normalizer.max(1),
        code_generation: realm.code_generation,
        session_seed: match realm.session_seed.is_empty() {
            true => [0; 16],
            false => to_array(FAMILY, "a seed of sessions", &realm.session_seed)?,
        },
    })
}

fn rules_from_proto(config: proto::RealmConfig) -> Result<RealmConfig, Damaged> {
    // Records of release 0.1.0 lack some rules, which then get their defaults.
    let unset = RealmConfig::default();
    Ok(RealmConfig {
        quarantine_ms: config.quarantine_ms,
        deletion_grace_ms: config.deletion_grace_ms,
        request_window_ms: config.request_window_ms,
        max_record_bytes: config.max_record_bytes,
        unverified: unverified_policy_from_proto(config.unverified)?,
        displace_unverified: config.displace_unverified,
        email_local_part_case_insensitive: config.email_local_part_case_insensitive,
        default_phone_region: config.default_phone_region,
        change_retention_ms: config.change_retention_ms.unwrap_or(unset.change_retention_ms),
        change_log_bytes_max: config.change_log_bytes_max.unwrap_or(unset.change_log_bytes_max),
        login_events: config.login_events,
        login_event_retention_ms: config
            .login_event_retention_ms
            .unwrap_or(unset.login_event_retention_ms),
        login_event_bytes_max: config
            .login_event_bytes_max
            .unwrap_or(unset.login_event_bytes_max),
        search: config
            .search
            .map(search_indexes_from_proto)
            .transpose()?
            .unwrap_or_default(),
        login_failures_max: config.login_failures_max,
        second_factor_failures_max: config
            .second_factor_failures_max
            .unwrap_or(unset.second_factor_failures_max),
        login_lockout_ms: config.login_lockout_ms.unwrap_or(unset.login_lockout_ms),
        quarantine_by_kind_ms: match config.quarantine_by_kind {
            Some(stored) => quarantines_from_proto(&stored)?,
            None => unset.quarantine_by_kind_ms,
        },
        passkey_counter_may_reset: config.passkey_counter_may_reset,
        username_issuer: config.username_issuer,
        mirror: config.mirror.map(mirror_from_proto),
        collections: config
            .collections
            .into_iter()
            .map(|(name, one)| Ok((name, collection::from_proto(one)?)))
            .collect::<Result<_, Damaged>>()?,
        share: collection::share_from_proto(config.share.unwrap_or_default()),
        caller_shares: config
            .caller_shares
            .into_iter()
            .map(|(name, one)| (name, collection::share_from_proto(one)))
            .collect(),
        purposes: consent::purposes_from_proto(config.purposes),
        retention: retaining::rules_from_proto(config.retention),
    })
}

fn mirror_to_proto(mirror: Mirror) -> proto::Mirror {
    proto::Mirror {
        source: mirror.source,
        caller: mirror.caller,
        switched: mirror.is_switched,
        generation: mirror.generation,
    }
}

fn mirror_from_proto(mirror: proto::Mirror) -> Mirror {
    Mirror {
        source: mirror.source,
        caller: mirror.caller,
        is_switched: mirror.switched,
        generation: mirror.generation,
    }
}

fn quarantines_to_proto(lengths: &BTreeMap<IdentifierKind, u64>) -> proto::Quarantines {
    let kinds = lengths.iter().map(|(kind, length_ms)| proto::Quarantine {
        kind: *kind as i32,
        length_ms: *length_ms,
    });
    proto::Quarantines {
        kinds: kinds.collect(),
    }
}

fn quarantines_from_proto(stored: &proto::Quarantines) -> Result<BTreeMap<IdentifierKind, u64>, Damaged> {
    let read = |one: &proto::Quarantine| Ok((decode_identifier_kind(FAMILY, one.kind)?, one.length_ms));
    stored.kinds.iter().map(read).collect()
}

fn claim_key_from_proto(key: &proto::ClaimKey) -> Result<ClaimKey, Damaged> {
    Ok(ClaimKey {
        id: u8::try_from(key.id)
            .map_err(|_| Damaged::new(FAMILY, format!("{} is not a claim key id", key.id)))?,
        key: to_array(FAMILY, "a claim key", &key.key)?,
    })
}

fn search_indexes_to_proto(search: &SearchIndexes) -> proto::SearchIndexes {
    proto::SearchIndexes {
        fields: search.fields.iter().map(ToString::to_string).collect(),
        ready: search.ready.iter().map(ToString::to_string).collect(),
        sweeping: search.sweeping,
    }
}

fn search_indexes_from_proto(search: proto::SearchIndexes) -> Result<SearchIndexes, Damaged> {
    let fields = |names: Vec<String>| {
        let field = |name: String| {
            SearchField::named(&name)
                .ok_or_else(|| Damaged::new(FAMILY, "a search index has an unknown field"))
        };
        names.into_iter().map(field).collect::<Result<_, _>>()
    };
    Ok(SearchIndexes {
        fields: fields(search.fields)?,
        ready: fields(search.ready)?,
        sweeping: search.sweeping,
    })
}

fn unverified_policy_from_proto(number: i32) -> Result<UnverifiedPolicy, Damaged> {
    match proto::UnverifiedPolicy::try_from(number) {
        Ok(proto::UnverifiedPolicy::LookupAndHold) => Ok(UnverifiedPolicy::LookupAndHold),
        Ok(proto::UnverifiedPolicy::HoldOnly) => Ok(UnverifiedPolicy::HoldOnly),
        Ok(proto::UnverifiedPolicy::Unspecified) | Err(_) => Err(Damaged::new(
            FAMILY,
            format!("{number} is not a policy for unverified identifiers"),
        )),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_machine::{Write, envelope};
    use holdfast_types::Stamp;
    use proptest::prelude::*;

    use super::*;
    use crate::engine::Batch;
    use crate::memory_store::MemoryStore;
    use crate::schema::arbitrary::{self, any_realm, hex};

    proptest! {
        #[test]
        fn records_round_trip(realm in any_realm()) {
            prop_assert_eq!(decode(encode(&realm)), Ok(realm));
        }

        #[test]
        fn keys_sort_by_number(a: u32, b: u32) {
            prop_assert_eq!(key(RealmNumber(a)).cmp(&key(RealmNumber(b))), a.cmp(&b));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(hex(&key(RealmNumber(7))), "000000007200000007");
        assert_eq!(
            hex(&encode(&arbitrary::realm(7))),
            concat!(
                "0a0272371007",                                                                 // name, number
                "1a200707070707070707070707070707070707070707070707070707070707070707",         // slot key
                "222408011220c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7c7", // claim key
                "2a140801100218032004280230013a02434840054806",                                 // rules
                "3001",                                                                         // revision
            )
        );
        let later = Realm {
            oldest_normalizer: 2,
            ..arbitrary::realm(7)
        };
        assert!(hex(&encode(&later)).ends_with("30013802"));
        let restored = Realm {
            code_generation: 300,
            ..arbitrary::realm(7)
        };
        assert!(hex(&encode(&restored)).ends_with("300150ac02"));
        assert_eq!(decode(encode(&restored)), Ok(restored));
        let mut displacing = arbitrary::realm(7);
        displacing.config.displace_unverified = true;
        let rules = "2a160801100218032004280230013a024348400548065001";
        assert!(hex(&encode(&displacing)).ends_with(&format!("{rules}3001")));
    }

    #[test]
    fn golden_bytes_of_a_move() {
        let mut realm = arbitrary::realm(7);
        realm.config.username_issuer = "u".into();
        realm.config.mirror = Some(Mirror {
            source: "s".into(),
            caller: "c".into(),
            is_switched: true,
            generation: 9,
        });
        assert!(hex(&encode(&realm)).ends_with("4806aa010175b2010a0a0173120163180120093001"));
        assert_eq!(decode(encode(&realm)), Ok(realm));
    }

    #[test]
    fn golden_bytes_of_search_indexes() {
        let fields = ["email", "labels.a"].map(|name| SearchField::named(name).unwrap());
        let mut realm = arbitrary::realm(7);
        let without = encode(&realm);
        realm.config.search = SearchIndexes {
            ready: fields[..1].iter().cloned().collect(),
            fields: fields.into(),
            sweeping: true,
        };
        let with = hex(&encode(&realm));
        // The indexes are the last of the rules, and the revision follows the rules.
        let expected = hex(&without).replace("2a14", "2a30").replace(
            "48063001",
            "48065a1a0a05656d61696c0a086c6162656c732e611205656d61696c18013001",
        );
        assert_eq!(with, expected);
        assert_eq!(decode(encode(&realm)), Ok(realm));
    }

    #[test]
    fn golden_bytes_of_the_rule_for_failed_logins() {
        let plain = arbitrary::realm(7);
        let mut with_rule = plain.clone();
        with_rule.config.login_failures_max = 10;
        with_rule.config.login_lockout_ms = 5;
        let [plain, with_rule] = [plain, with_rule].map(|realm| hex(&encode(&realm)));
        // The two new fields are the last of the rules, and the revision follows the rules.
        let expected = plain
            .replace("2a1408", "2a1808")
            .replace("48063001", "4806600a68053001");
        assert_eq!(with_rule, expected);
    }

    #[test]
    fn a_known_realm_is_decoded_again_only_if_it_changed() {
        let engine = MemoryStore::default();
        let store = |stamp, realm: &Realm| {
            let mut batch = Batch::default();
            batch.put(
                FAMILY,
                key(realm.number),
                envelope::encode(0, stamp, &encode(realm)),
            );
            engine.write(batch);
        };
        let again = |known: Option<&Arc<Versioned<Realm>>>| {
            read_if_changed(&*engine.view(), RealmNumber(1), known)
                .unwrap()
                .unwrap()
        };
        store(Stamp(9), &arbitrary::realm(1));
        let first = again(None);
        assert!(Arc::ptr_eq(&first, &again(Some(&first))));
        let mut changed = arbitrary::realm(1);
        changed.revision = 2;
        store(Stamp(10), &changed);
        assert_eq!(again(Some(&first)).value, changed);
        let other = Arc::new(Versioned {
            value: arbitrary::realm(2),
            stamp: Stamp(10),
        });
        assert_eq!(
            again(Some(&other)).value,
            changed,
            "another realm of the same stamp"
        );
        assert_eq!(
            read_if_changed(&*engine.view(), RealmNumber(4), None).unwrap(),
            None
        );
    }

    #[test]
    fn realms_are_found_by_number_and_listed() {
        let engine = MemoryStore::default();
        let mut batch = Batch::default();
        for number in [3, 1, 2] {
            for write in mutation(&arbitrary::realm(number), ExpectedRowState::Absent).writes {
                let Write::Put {
                    family, key, body, ..
                } = write
                else {
                    panic!("a realm is stored")
                };
                batch.put(family, key, envelope::encode(0, Stamp(9), &body));
            }
        }
        // Neighbouring rows: the shard's own state, and a row of another shard.
        batch.put(FAMILY, [&PREFIX[..4], b"s"].concat(), "state");
        batch.put(FAMILY, [0, 0, 0, 1, b'r', 0, 0, 0, 1].to_vec(), "elsewhere");
        engine.write(batch);
        let view = engine.view();
        let found = read(&*view, RealmNumber(2)).unwrap().unwrap();
        assert_eq!(
            found,
            Versioned {
                value: arbitrary::realm(2),
                stamp: Stamp(9)
            }
        );
        assert_eq!(read(&*view, RealmNumber(4)).unwrap(), None);
        let numbers: Vec<u32> = all(&*view).map(|realm| realm.unwrap().value.number.0).collect();
        assert_eq!(numbers, [1, 2, 3]);
    }
}
