//! Helpers shared by the schema's tests: fixed realms, and strategies for every record.

use std::collections::BTreeMap;

use holdfast_accounts::{
    ChangeEvent, ChangeKind, Claim, ClaimState, ImportAction, MovedByMerge, Outcome, Remains, RequestRecord,
};
use holdfast_types::{
    Account, AccountId, AccountState, Actor, Attribute, AttributeValue, Caller, CanonicalIdentifier,
    ClaimKey, CodePurpose, Credential, CredentialId, CredentialValue, Deletion, Identifier, IdentifierKind,
    LegalHold, LoginActivity, LoginAttempt, Merge, MergeObstacle, Millis, Passkey, PasskeyDetails,
    PendingIdentifier, Realm, RealmConfig, RealmId, RealmNumber, RecoveryCode, Refusal, RequestId,
    Restriction, SearchField, SearchIndexes, Secret, Stamp, Totp, TotpAlgorithm, UnverifiedPolicy,
    Verification, VerificationCode,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

pub(super) fn hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// A realm with fixed keys. Its name and number are derived from `number`.
pub(super) fn realm(number: u32) -> Realm {
    Realm {
        id: RealmId::new(format!("r{number}")).unwrap(),
        number: RealmNumber(number),
        slot_key: [number as u8; 32],
        claim_keys: vec![ClaimKey {
            id: 1,
            key: [0xc0 | number as u8; 32],
        }],
        config: RealmConfig {
            quarantine_ms: 1,
            deletion_grace_ms: 2,
            request_window_ms: 3,
            max_record_bytes: 4,
            unverified: UnverifiedPolicy::HoldOnly,
            displace_unverified: false,
            email_local_part_case_insensitive: true,
            default_phone_region: "CH".into(),
            change_retention_ms: 5,
            change_log_bytes_max: 6,
            ..RealmConfig::default()
        },
        revision: 1,
        oldest_normalizer: 1,
        deletion: None,
        session_seed: [0; 16],
        code_generation: 0,
    }
}

/// An account without identifiers, attributes or labels.
pub(super) fn minimal_account(id: &str) -> Account {
    Account {
        id: AccountId::new(id).unwrap(),
        revision: 1,
        display_name: String::new(),
        locale: String::new(),
        time_zone: String::new(),
        identifiers: Vec::new(),
        attributes: BTreeMap::new(),
        labels: BTreeMap::new(),
        restrictions: Vec::new(),
        legal_holds: Vec::new(),
        deletion: None,
        merge: None,
        create_time: Millis(1),
        update_time: Millis(1),
        sessions_ended_ms: 0,
        is_unclaimed: false,
        secure_time: None,
    }
}

pub(super) fn account_id() -> impl Strategy<Value = AccountId> {
    vec(select((b'!'..=b'~').collect::<Vec<u8>>()), 1..64).prop_filter_map("account ids", |bytes| {
        AccountId::new(String::from_utf8(bytes).unwrap()).ok()
    })
}

fn text() -> impl Strategy<Value = String> {
    vec(any::<char>(), 0..12).prop_map(String::from_iter)
}

fn millis() -> impl Strategy<Value = Millis> {
    any::<u64>().prop_map(Millis)
}

fn identifier_kind() -> impl Strategy<Value = IdentifierKind> {
    select(vec![
        IdentifierKind::Email,
        IdentifierKind::Phone,
        IdentifierKind::Username,
        IdentifierKind::External,
    ])
}

/// Generates short identifiers from a small alphabet, so that duplicates occur.
pub(super) fn canonical_identifier() -> impl Strategy<Value = CanonicalIdentifier> {
    (identifier_kind(), "[ab]{0,2}", "[ab]{0,2}", 0..3_u32).prop_map(|(kind, issuer, text, normalizer)| {
        CanonicalIdentifier {
            kind,
            issuer,
            text,
            normalizer,
        }
    })
}

fn identifier() -> impl Strategy<Value = Identifier> {
    let verification = (text(), millis()).prop_map(|(method, time)| Verification { method, time });
    (
        text(),
        canonical_identifier(),
        any::<bool>(),
        any::<bool>(),
        option::of(verification),
        millis(),
    )
        .prop_map(
            |(value, canonical, primary, login_enabled, verification, create_time)| Identifier {
                value,
                canonical,
                primary,
                login_enabled,
                verification,
                create_time,
                origin: Default::default(),
            },
        )
}

fn attribute() -> impl Strategy<Value = Attribute> {
    let value = prop_oneof![
        text().prop_map(AttributeValue::String),
        any::<i64>().prop_map(AttributeValue::Int64),
        any::<f64>().prop_map(AttributeValue::Double),
        any::<bool>().prop_map(AttributeValue::Bool),
        any::<Vec<u8>>().prop_map(AttributeValue::Bytes),
        (any::<i64>(), any::<i32>()).prop_map(|(seconds, nanos)| AttributeValue::Timestamp(seconds, nanos)),
        vec(text(), 0..4).prop_map(AttributeValue::Strings),
    ];
    (value, text(), millis()).prop_map(|(value, source, update_time)| Attribute {
        value,
        source,
        update_time,
    })
}

pub(super) fn account() -> impl Strategy<Value = Account> {
    let restriction = (text(), millis(), option::of(millis()), text(), text()).prop_map(
        |(code, create_time, expire_time, actor, case_reference)| Restriction {
            code,
            create_time,
            expire_time,
            actor,
            case_reference,
        },
    );
    let hold = (text(), text(), millis(), any::<Option<u64>>()).prop_map(
        |(case_reference, actor, create_time, kept_revision)| LegalHold {
            case_reference,
            actor,
            create_time,
            kept_revision,
        },
    );
    let deletion =
        (millis(), millis(), any::<bool>()).prop_map(|(request_time, purge_time, purged)| Deletion {
            request_time,
            purge_time,
            purged,
        });
    let merge =
        (account_id(), option::of(millis())).prop_map(|(survivor, undo_time)| Merge { survivor, undo_time });
    let body = (
        (text(), text(), text()),
        vec(identifier(), 0..4),
        btree_map(text(), attribute(), 0..6),
        btree_map(text(), text(), 0..4),
    );
    let header = (
        account_id(),
        any::<u64>(),
        (vec(restriction, 0..3), vec(hold, 0..3)),
        (option::of(deletion), option::of(merge)),
        millis(),
        millis(),
    );
    (header, body).prop_map(
        |(
            (id, revision, (restrictions, legal_holds), (deletion, merge), create_time, update_time),
            ((display_name, locale, time_zone), identifiers, attributes, labels),
        )| Account {
            id,
            revision,
            display_name,
            locale,
            time_zone,
            identifiers,
            attributes,
            labels,
            restrictions,
            legal_holds,
            deletion,
            merge,
            create_time,
            update_time,
            sessions_ended_ms: 0,
            is_unclaimed: false,
            secure_time: None,
        },
    )
}

pub(super) fn claim() -> impl Strategy<Value = Claim> {
    let state = prop_oneof![
        any::<bool>().prop_map(|verified| ClaimState::Held { verified }),
        millis().prop_map(|until| ClaimState::Quarantined { until }),
    ];
    (account_id(), state).prop_map(|(owner, state)| Claim { owner, state })
}

fn passkey_details() -> impl Strategy<Value = PasskeyDetails> {
    (
        any::<[Option<bool>; 3]>(),
        any::<[Vec<u8>; 4]>(),
        text(),
        any::<bool>(),
    )
        .prop_map(
            |(
                [backup_eligible, backup_state, user_verified],
                [
                    aaguid,
                    user_handle,
                    attestation_object,
                    attestation_client_data_json,
                ],
                rp_id,
                is_second_factor,
            )| PasskeyDetails {
                is_second_factor,
                backup_eligible,
                backup_state,
                user_verified,
                aaguid,
                user_handle,
                rp_id,
                attestation_object,
                attestation_client_data_json,
            },
        )
}

fn credential_value() -> impl Strategy<Value = CredentialValue> {
    let passkey = (
        any::<Vec<u8>>(),
        any::<Vec<u8>>(),
        any::<u32>(),
        vec(text(), 0..3),
        passkey_details().prop_map(Box::new),
    )
        .prop_map(|(raw_id, public_key, sign_count, transports, details)| Passkey {
            details,
            raw_id,
            public_key,
            sign_count,
            transports,
        });
    let algorithm = select(vec![
        TotpAlgorithm::Sha1,
        TotpAlgorithm::Sha256,
        TotpAlgorithm::Sha512,
    ]);
    let totp = (any::<Vec<u8>>(), algorithm, any::<[u32; 2]>(), any::<u64>()).prop_map(
        |(secret, algorithm, [digits, period_seconds], used_until_s)| Totp {
            used_until_s,
            secret: Secret(secret),
            algorithm,
            digits,
            period_seconds,
        },
    );
    let code = (text(), option::of(millis())).prop_map(|(hash, use_time)| RecoveryCode {
        hash: Secret(hash),
        use_time,
    });
    prop_oneof![
        text().prop_map(|hash| CredentialValue::PasswordHash(Secret(hash))),
        passkey.prop_map(CredentialValue::Passkey),
        totp.prop_map(CredentialValue::Totp),
        vec(code, 0..3).prop_map(CredentialValue::RecoveryCodes),
    ]
}

pub(super) fn credentials() -> impl Strategy<Value = Vec<Credential>> {
    let credential = (
        any::<[u8; 16]>(),
        any::<u64>(),
        text(),
        millis(),
        millis(),
        credential_value(),
        option::of(millis()),
        any::<bool>(),
    )
        .prop_map(
            |(id, revision, display_name, create_time, update_time, value, last_use_time, imported)| {
                Credential {
                    last_use_time,
                    imported,
                    id: CredentialId::from_bytes(id),
                    revision,
                    display_name,
                    create_time,
                    update_time,
                    value,
                    password_set: None,
                }
            },
        );
    vec(credential, 0..4)
}

pub(super) fn login_activity() -> impl Strategy<Value = LoginActivity> {
    let attempt = || option::of((text(), millis()).prop_map(|(method, time)| LoginAttempt { method, time }));
    (attempt(), attempt(), any::<u64>()).prop_map(|(last_success, last_failure, failures)| LoginActivity {
        last_success,
        last_failure,
        failures,
        ..LoginActivity::default()
    })
}

pub(super) fn verification_codes() -> impl Strategy<Value = Vec<VerificationCode>> {
    let hashes = any::<[[u8; 32]; 2]>();
    let purpose = select(vec![
        CodePurpose::Verify,
        CodePurpose::LogIn,
        CodePurpose::SetPassword,
        CodePurpose::NewIdentifier,
        CodePurpose::Return,
    ]);
    let pending = (identifier_kind(), text(), text(), any::<Option<[u8; 32]>>()).prop_map(
        |(kind, issuer, value, replaces)| PendingIdentifier {
            kind,
            issuer,
            value,
            replaces,
        },
    );
    let code = (
        hashes,
        text(),
        millis(),
        option::of(millis()),
        purpose,
        option::of(pending),
        any::<u64>(),
    )
        .prop_map(
            |([hash, identifier], method, expire_time, use_time, purpose, pending, generation)| {
                VerificationCode {
                    session_stamp: None,
                    generation,
                    purpose,
                    pending,
                    hash: Secret(hash),
                    identifier,
                    method,
                    expire_time,
                    use_time,
                }
            },
        );
    vec(code, 0..4)
}

pub(super) fn merge_undo_data() -> impl Strategy<Value = Vec<Remains>> {
    let texts = || btree_set(text(), 0..3);
    let ids = btree_set(any::<[u8; 16]>().prop_map(CredentialId::from_bytes), 0..3);
    let moved =
        (texts(), texts(), ids, account()).prop_map(|(attributes, restrictions, credentials, account)| {
            MovedByMerge {
                restrictions_as_moved: account.restrictions,
                attributes,
                restrictions,
                credentials,
            }
        });
    let remains = (account(), credentials(), login_activity(), moved).prop_map(
        |(account, credentials, activity, moved)| Remains {
            account,
            credentials,
            activity,
            moved,
        },
    );
    vec(remains, 0..3)
}

fn refusal() -> impl Strategy<Value = Refusal> {
    let state = select(vec![
        AccountState::Active,
        AccountState::Suspended,
        AccountState::PendingDeletion,
        AccountState::Deleted,
        AccountState::Merged,
    ]);
    let without_facts = select(vec![
        Refusal::AccountExists,
        Refusal::AccountNotFound,
        Refusal::AccountPurged,
        Refusal::CredentialNotFound,
        Refusal::CredentialExists,
        Refusal::CredentialUsed,
        Refusal::VerificationCodeNotFound,
        Refusal::VerificationCodeUsed,
        Refusal::VerificationCodeExpired,
        Refusal::RestrictionNotFound,
        Refusal::LegalHoldNotFound,
        Refusal::LegalHold,
        Refusal::MergeForbidden(MergeObstacle::NotFound),
        Refusal::MergeForbidden(MergeObstacle::Deleted),
        Refusal::MergeForbidden(MergeObstacle::Merged),
        Refusal::MergeForbidden(MergeObstacle::LegalHold),
        Refusal::MergeForbidden(MergeObstacle::HasMerges),
        Refusal::MergeForbidden(MergeObstacle::NotMerged),
        Refusal::MergeForbidden(MergeObstacle::Final),
    ]);
    prop_oneof![
        3 => without_facts,
        1 => state.prop_map(|state| Refusal::StateForbids { state }),
        1 => (identifier_kind(), any::<u32>()).prop_map(|(kind, index)| Refusal::IdentifierUnavailable { kind, index }),
        1 => any::<u64>().prop_map(|current| Refusal::EtagAhead { current }),
        1 => any::<u32>().prop_map(|index| Refusal::IdentifierNotFound { index }),
        1 => (text(), any::<u64>(), any::<u64>()).prop_map(|(what, limit, actual)| Refusal::LimitExceeded {
            what,
            limit,
            actual
        }),
    ]
}

pub(super) fn request_record() -> impl Strategy<Value = RequestRecord> {
    let action = select(vec![
        None,
        Some(ImportAction::Created),
        Some(ImportAction::Updated),
        Some(ImportAction::Skipped),
    ]);
    let outcome = prop_oneof![
        (account_id(), any::<u64>(), action).prop_map(|(account, revision, action)| Outcome::Done {
            account,
            revision,
            action,
        }),
        (account_id(), refusal()).prop_map(|(account, refusal)| Outcome::Refused { account, refusal }),
    ];
    (any::<[u8; 32]>(), outcome).prop_map(|(digest, outcome)| RequestRecord { digest, outcome })
}

pub(super) fn change_event() -> impl Strategy<Value = ChangeEvent> {
    let what = select(vec![
        ChangeKind::Created,
        ChangeKind::Updated,
        ChangeKind::IdentifiersChanged,
        ChangeKind::DeletionRequested,
        ChangeKind::Undeleted,
        ChangeKind::Purged,
        ChangeKind::CredentialsChanged,
        ChangeKind::IdentifierDisplaced,
        ChangeKind::IdentifierReleased,
        ChangeKind::VerificationRequested,
        ChangeKind::Merged,
        ChangeKind::MergeUndone,
    ]);
    let actor = (text(), text(), text()).prop_map(|(actor, reason, trace_id)| Actor {
        actor,
        reason,
        trace_id,
        import: None,
    });
    let request = (0..1_u64 << 48, any::<[u8; 10]>())
        .prop_map(|(birth, entropy)| RequestId::from_parts(Millis(birth), entropy));
    (
        what,
        account_id(),
        any::<u64>(),
        vec(text(), 0..4),
        vec(identifier_kind(), 0..4),
        actor,
        option::of(request),
        option::of(any::<u64>().prop_map(Stamp)),
        option::of(account_id()),
        option::of("[a-z.]{1,9}".prop_map(Caller::new)),
    )
        .prop_map(
            |(
                kind,
                account,
                revision,
                fields,
                identifier_kinds,
                actor,
                request_id,
                previous,
                other_account,
                caller,
            )| ChangeEvent {
                kind,
                account,
                revision,
                fields,
                identifier_kinds,
                actor,
                request_id,
                previous,
                other_account,
                caller,
                items: Vec::new(),
                login: None,
            },
        )
}

fn any_search_indexes() -> impl Strategy<Value = SearchIndexes> {
    let field = select(vec![
        "email",
        "display_name",
        "create_time",
        "attributes.a.b",
        "labels.c",
    ]);
    let fields = btree_set(field.prop_map(|name| SearchField::named(name).unwrap()), 0..4);
    (fields.clone(), fields, any::<bool>()).prop_map(|(fields, ready, sweeping)| SearchIndexes {
        fields,
        ready,
        sweeping,
    })
}

fn any_realm_config() -> impl Strategy<Value = RealmConfig> {
    let policy = select(vec![UnverifiedPolicy::LookupAndHold, UnverifiedPolicy::HoldOnly]);
    (
        any::<[u64; 6]>(),
        any::<[u32; 3]>(),
        policy,
        any::<[bool; 3]>(),
        text(),
        any_search_indexes(),
        btree_map(identifier_kind(), any::<u64>(), 0..3),
    )
        .prop_map(
            |(
                [
                    quarantine_ms,
                    deletion_grace_ms,
                    request_window_ms,
                    change_retention_ms,
                    change_log_bytes_max,
                    login_lockout_ms,
                ],
                [max_record_bytes, login_failures_max, second_factor_failures_max],
                unverified,
                [fold, displace_unverified, passkey_counter_may_reset],
                region,
                search,
                quarantine_by_kind_ms,
            )| {
                RealmConfig {
                    quarantine_ms,
                    deletion_grace_ms,
                    request_window_ms,
                    max_record_bytes,
                    unverified,
                    displace_unverified,
                    email_local_part_case_insensitive: fold,
                    default_phone_region: region,
                    change_retention_ms,
                    change_log_bytes_max,
                    login_events: !fold,
                    login_event_retention_ms: !change_retention_ms,
                    login_event_bytes_max: !change_log_bytes_max,
                    search,
                    login_failures_max,
                    second_factor_failures_max,
                    login_lockout_ms,
                    quarantine_by_kind_ms,
                    passkey_counter_may_reset,
                    username_issuer: String::new(),
                    mirror: None,
                    caller_shares: Default::default(),
                    collections: Default::default(),
                    share: Default::default(),
                    purposes: Default::default(),
                    retention: Default::default(),
                }
            },
        )
}

pub(super) fn any_realm() -> impl Strategy<Value = Realm> {
    let claim_key = (any::<u8>(), any::<[u8; 32]>()).prop_map(|(id, key)| ClaimKey { id, key });
    (
        "[a-z][a-z0-9]{0,8}",
        any::<u32>(),
        any::<[u8; 32]>(),
        vec(claim_key, 1..4),
        any_realm_config(),
        any::<u64>(),
        1..4_u32,
    )
        .prop_map(
            |(id, number, slot_key, claim_keys, config, revision, oldest_normalizer)| Realm {
                id: RealmId::new(id).unwrap(),
                number: RealmNumber(number),
                slot_key,
                claim_keys,
                config,
                revision,
                oldest_normalizer,
                deletion: None,
                session_seed: [0; 16],
                code_generation: 0,
            },
        )
}
