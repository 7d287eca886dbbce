//! Request records: the results of request ids. Key: bucket of the account (2 bytes), request id
//! (16), realm (4), keyed hash of the caller (8).
//!
//! A request id begins with its creation time, so within a bucket records are sorted by age, and
//! one range delete expires them. Realm and caller are part of the key, because request ids need to
//! be unique only for one caller in one realm. The caller's name is hashed because its length is
//! not limited.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_accounts::{
    AccountPartResult, ImportAction, ItemStepResults, Outcome, RequestKey, RequestRecord,
};
use holdfast_types::{
    AccountId, AccountState, Caller, Family, ItemObstacle, Millis, Realm, Refusal, RowKind,
};

use super::{Damaged, account, decode_identifier_kind, decode_message, encode_message, merge, to_array};
use crate::proto;
use crate::proto::item_refused::Obstacle;

const KIND: RowKind = RowKind::Request;
const FAMILY: Family = KIND.family();

/// The key of a request record.
pub fn key(realm: &Realm, request: &RequestKey) -> Bytes {
    let mut key = BytesMut::with_capacity(30);
    key.put_u16(account::slot(realm, &request.home).bucket().0);
    key.put_slice(request.request.as_bytes());
    key.put_u32(realm.number.0);
    key.put_slice(&caller_hash(realm, &request.caller));
    key.freeze()
}

/// A keyed hash of the caller's name. 64 bits are enough: two request keys collide only if their
/// request ids are equal too, and callers choose those at random.
pub(super) fn caller_hash(realm: &Realm, caller: &Caller) -> [u8; 8] {
    let mut hasher = blake3::Hasher::new_keyed(&realm.slot_key);
    hasher.update(b"caller");
    hasher.update(caller.as_str().as_bytes());
    let mut hash = [0; 8];
    hash.copy_from_slice(&hasher.finalize().as_bytes()[..8]);
    hash
}

/// Encodes the record of a request.
pub fn encode(record: &RequestRecord) -> Bytes {
    use proto::request_record::Outcome as Kind;
    encode_message(&proto::RequestRecord {
        digest: Bytes::copy_from_slice(&record.digest),
        outcome: Some(match &record.outcome {
            Outcome::Done {
                account,
                revision,
                action,
            } => Kind::Done(proto::Done {
                account: account.as_str().to_owned(),
                revision: *revision,
                action: action_to_proto(*action).into(),
            }),
            Outcome::Transacted {
                account,
                revision,
                items,
            } => Kind::Transacted(proto::Transacted {
                account: account.as_str().to_owned(),
                revision: *revision,
                item_revision: items.revision,
                expire_time_ms: items.expire_time.map(|time| time.0),
                number: items.number,
                is_all_announced: items.is_all_announced,
                counters: items.counters.clone(),
                parts: items
                    .parts
                    .iter()
                    .map(|part| proto::TransactedPart {
                        revision: part.revision,
                        item_revision: part.item_revision,
                    })
                    .collect(),
            }),
            Outcome::Refused { account, refusal } => Kind::Refused(proto::Refused {
                account: account.as_str().to_owned(),
                refusal: Some(refusal_to_proto(refusal)),
                part: match refusal {
                    Refusal::InPart { part, .. } => Some(*part),
                    _ => None,
                },
            }),
        }),
    })
}

/// Decodes the record of a request.
pub fn decode(record: Bytes) -> Result<RequestRecord, Damaged> {
    use proto::request_record::Outcome as Kind;
    let record: proto::RequestRecord = decode_message(FAMILY, record)?;
    let outcome = record
        .outcome
        .ok_or_else(|| Damaged::new(FAMILY, "its outcome has an unknown kind"))?;
    Ok(RequestRecord {
        digest: to_array(FAMILY, "the digest", &record.digest)?,
        outcome: match outcome {
            Kind::Done(done) => Outcome::Done {
                action: action_from_proto(done.action()),
                account: decode_account_id(done.account)?,
                revision: done.revision,
            },
            Kind::Transacted(done) => Outcome::Transacted {
                account: decode_account_id(done.account)?,
                revision: done.revision,
                items: ItemStepResults {
                    revision: done.item_revision,
                    expire_time: done.expire_time_ms.map(Millis),
                    number: done.number,
                    is_all_announced: done.is_all_announced,
                    counters: done.counters,
                    parts: done
                        .parts
                        .iter()
                        .map(|part| AccountPartResult {
                            revision: part.revision,
                            item_revision: part.item_revision,
                        })
                        .collect(),
                },
            },
            Kind::Refused(refused) => Outcome::Refused {
                account: decode_account_id(refused.account)?,
                refusal: match (refused.part, refusal_from_proto(refused.refusal)?) {
                    (Some(part), refusal) => Refusal::InPart {
                        part,
                        refusal: Box::new(refusal),
                    },
                    (None, refusal) => refusal,
                },
            },
        },
    })
}

fn decode_account_id(id: String) -> Result<AccountId, Damaged> {
    AccountId::of_owner(id).map_err(|error| Damaged::new(FAMILY, error.reason))
}

pub(super) fn action_to_proto(action: Option<ImportAction>) -> proto::ImportAction {
    match action {
        None => proto::ImportAction::Unspecified,
        Some(ImportAction::Created) => proto::ImportAction::Created,
        Some(ImportAction::Updated) => proto::ImportAction::Updated,
        Some(ImportAction::Skipped) => proto::ImportAction::Skipped,
    }
}

pub(super) fn action_from_proto(action: proto::ImportAction) -> Option<ImportAction> {
    match action {
        proto::ImportAction::Unspecified => None,
        proto::ImportAction::Created => Some(ImportAction::Created),
        proto::ImportAction::Updated => Some(ImportAction::Updated),
        proto::ImportAction::Skipped => Some(ImportAction::Skipped),
    }
}

fn refusal_to_proto(refusal: &Refusal) -> proto::refused::Refusal {
    use proto::refused::Refusal as Kind;
    match refusal {
        Refusal::InPart { refusal, .. } => refusal_to_proto(refusal),
        Refusal::AccountExists => Kind::AccountExists(proto::AccountExists {}),
        Refusal::AccountNotFound => Kind::AccountNotFound(proto::AccountNotFound {}),
        Refusal::AccountPurged => Kind::AccountPurged(proto::AccountPurged {}),
        Refusal::StateForbids { state } => Kind::StateForbids(proto::StateForbids {
            state: state_to_proto(*state).into(),
        }),
        Refusal::IdentifierUnavailable { kind, index } => {
            Kind::IdentifierUnavailable(proto::IdentifierUnavailable {
                kind: *kind as i32,
                index: *index,
            })
        }
        Refusal::IdentifierNotFound { index } => {
            Kind::IdentifierNotFound(proto::IdentifierNotFound { index: *index })
        }
        Refusal::LimitExceeded { what, limit, actual } => Kind::LimitExceeded(proto::LimitExceeded {
            what: what.clone(),
            limit: *limit,
            actual: *actual,
        }),
        Refusal::CredentialNotFound => Kind::CredentialNotFound(proto::CredentialNotFound {}),
        Refusal::CredentialExists => Kind::CredentialExists(proto::CredentialExists {}),
        Refusal::CredentialUsed => Kind::CredentialUsed(proto::CredentialUsed {}),
        Refusal::SecondFactorRequired => Kind::SecondFactorRequired(true),
        Refusal::PendingLoginNotFound => Kind::PendingLoginNotFound(true),
        Refusal::SessionTokenReused => Kind::SessionTokenReused(true),
        Refusal::IdentifierSpellingDiffers => Kind::IdentifierSpellingDiffers(true),
        Refusal::RestrictionWeakened { code } => Kind::RestrictionWeakened(code.clone()),
        Refusal::MergeConflict { field } => Kind::MergeConflict(field.clone()),
        Refusal::CollectionUndecided { collections } => {
            Kind::CollectionUndecided(proto::CollectionUndecided {
                collections: collections.clone(),
            })
        }
        Refusal::VerificationCodeNotFound => {
            Kind::VerificationCodeNotFound(proto::VerificationCodeNotFound {})
        }
        Refusal::VerificationCodeUsed => Kind::VerificationCodeUsed(proto::VerificationCodeUsed {}),
        Refusal::VerificationCodeExpired => Kind::VerificationCodeExpired(proto::VerificationCodeExpired {}),
        Refusal::RestrictionNotFound => Kind::RestrictionNotFound(proto::RestrictionNotFound {}),
        Refusal::LegalHoldNotFound => Kind::LegalHoldNotFound(proto::LegalHoldNotFound {}),
        Refusal::RealmMirrored => Kind::RealmMirrored(proto::RealmMirrored {}),
        Refusal::LegalHold => Kind::LegalHold(proto::HeldForLegalReasons {}),
        Refusal::Item { index, obstacle } => Kind::Item(proto::ItemRefused {
            index: *index,
            obstacle: Some(match *obstacle {
                ItemObstacle::Absent => Obstacle::IsAbsent(true),
                ItemObstacle::Exists => Obstacle::Exists(true),
                ItemObstacle::Revision(revision) => Obstacle::Revision(revision),
                ItemObstacle::NoCounter => Obstacle::IsNoCounter(true),
                ItemObstacle::KeyUnavailable => Obstacle::KeyIsUnavailable(true),
                ItemObstacle::BelowMinimum => Obstacle::IsBelowMinimum(true),
                ItemObstacle::AboveMaximum => Obstacle::IsAboveMaximum(true),
                ItemObstacle::OtherValue => Obstacle::HasOtherValue(true),
                ItemObstacle::StampMissing => Obstacle::StampIsMissing(true),
                ItemObstacle::StampOutdated => Obstacle::StampIsOutdated(true),
                ItemObstacle::LifetimeMissing => Obstacle::LifetimeIsMissing(true),
            }),
        }),
        Refusal::EtagAhead { current } => Kind::EtagAhead(proto::EtagAhead { current: *current }),
        Refusal::MergeForbidden(obstacle) => Kind::MergeForbidden(proto::MergeForbidden {
            obstacle: merge::obstacle_to_proto(*obstacle).into(),
        }),
    }
}

fn refusal_from_proto(refusal: Option<proto::refused::Refusal>) -> Result<Refusal, Damaged> {
    use proto::refused::Refusal as Kind;
    let refusal = refusal.ok_or_else(|| Damaged::new(FAMILY, "its refusal has an unknown kind"))?;
    Ok(match refusal {
        Kind::AccountExists(_) => Refusal::AccountExists,
        Kind::AccountNotFound(_) => Refusal::AccountNotFound,
        Kind::AccountPurged(_) => Refusal::AccountPurged,
        Kind::StateForbids(forbids) => Refusal::StateForbids {
            state: state_from_proto(forbids.state)?,
        },
        Kind::IdentifierUnavailable(taken) => Refusal::IdentifierUnavailable {
            kind: decode_identifier_kind(FAMILY, taken.kind)?,
            index: taken.index,
        },
        Kind::IdentifierNotFound(missing) => Refusal::IdentifierNotFound { index: missing.index },
        Kind::LimitExceeded(exceeded) => Refusal::LimitExceeded {
            what: exceeded.what,
            limit: exceeded.limit,
            actual: exceeded.actual,
        },
        Kind::CredentialNotFound(_) => Refusal::CredentialNotFound,
        Kind::CredentialExists(_) => Refusal::CredentialExists,
        Kind::CredentialUsed(_) => Refusal::CredentialUsed,
        Kind::SecondFactorRequired(_) => Refusal::SecondFactorRequired,
        Kind::PendingLoginNotFound(_) => Refusal::PendingLoginNotFound,
        Kind::SessionTokenReused(_) => Refusal::SessionTokenReused,
        Kind::IdentifierSpellingDiffers(_) => Refusal::IdentifierSpellingDiffers,
        Kind::RestrictionWeakened(code) => Refusal::RestrictionWeakened { code },
        Kind::MergeConflict(field) => Refusal::MergeConflict { field },
        Kind::CollectionUndecided(proto::CollectionUndecided { collections }) => {
            Refusal::CollectionUndecided { collections }
        }
        Kind::VerificationCodeNotFound(_) => Refusal::VerificationCodeNotFound,
        Kind::VerificationCodeUsed(_) => Refusal::VerificationCodeUsed,
        Kind::VerificationCodeExpired(_) => Refusal::VerificationCodeExpired,
        Kind::RestrictionNotFound(_) => Refusal::RestrictionNotFound,
        Kind::LegalHoldNotFound(_) => Refusal::LegalHoldNotFound,
        Kind::RealmMirrored(_) => Refusal::RealmMirrored,
        Kind::LegalHold(_) => Refusal::LegalHold,
        Kind::Item(proto::ItemRefused { index, obstacle }) => Refusal::Item {
            index,
            obstacle: match obstacle.ok_or_else(|| Damaged::new(FAMILY, "its refusal has an unknown kind"))? {
                Obstacle::IsAbsent(_) => ItemObstacle::Absent,
                Obstacle::Exists(_) => ItemObstacle::Exists,
                Obstacle::Revision(revision) => ItemObstacle::Revision(revision),
                Obstacle::IsNoCounter(_) => ItemObstacle::NoCounter,
                Obstacle::KeyIsUnavailable(_) => ItemObstacle::KeyUnavailable,
                Obstacle::IsBelowMinimum(_) => ItemObstacle::BelowMinimum,
                Obstacle::IsAboveMaximum(_) => ItemObstacle::AboveMaximum,
                Obstacle::HasOtherValue(_) => ItemObstacle::OtherValue,
                Obstacle::StampIsMissing(_) => ItemObstacle::StampMissing,
                Obstacle::StampIsOutdated(_) => ItemObstacle::StampOutdated,
                Obstacle::LifetimeIsMissing(_) => ItemObstacle::LifetimeMissing,
            },
        },
        Kind::EtagAhead(proto::EtagAhead { current }) => Refusal::EtagAhead { current },
        Kind::MergeForbidden(forbidden) => {
            Refusal::MergeForbidden(merge::obstacle_from_proto(forbidden.obstacle)?)
        }
    })
}

fn state_to_proto(state: AccountState) -> proto::AccountState {
    match state {
        AccountState::Active => proto::AccountState::Active,
        AccountState::Suspended => proto::AccountState::Suspended,
        AccountState::PendingDeletion => proto::AccountState::PendingDeletion,
        AccountState::Deleted => proto::AccountState::Deleted,
        AccountState::Merged => proto::AccountState::Merged,
    }
}

fn state_from_proto(number: i32) -> Result<AccountState, Damaged> {
    match proto::AccountState::try_from(number) {
        Ok(proto::AccountState::Active) => Ok(AccountState::Active),
        Ok(proto::AccountState::Suspended) => Ok(AccountState::Suspended),
        Ok(proto::AccountState::PendingDeletion) => Ok(AccountState::PendingDeletion),
        Ok(proto::AccountState::Deleted) => Ok(AccountState::Deleted),
        Ok(proto::AccountState::Merged) => Ok(AccountState::Merged),
        Ok(proto::AccountState::Unspecified) | Err(_) => {
            Err(Damaged::new(FAMILY, format!("{number} is not an account state")))
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_machine::layout;
    use holdfast_types::{Bucket, IdentifierKind, MergeObstacle, Millis, RequestId};
    use proptest::prelude::*;

    use super::*;
    use crate::schema::arbitrary::{self, account_id, hex, request_record};

    proptest! {
        #[test]
        fn records_round_trip(record in request_record()) {
            prop_assert_eq!(decode(encode(&record)), Ok(record));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }

        /// The state machine's range delete removes exactly the requests created before its bound.
        #[test]
        fn keys_sort_by_bucket_and_birth(
            home in account_id(),
            birth in 0..1_u64 << 48,
            bound in 0..1_u64 << 48,
            entropy: [u8; 10],
        ) {
            let realm = arbitrary::realm(1);
            let request = RequestId::from_parts(Millis(birth), entropy);
            let bucket = account::slot(&realm, &home).bucket();
            let key = key(&realm, &RequestKey { home, request, caller: Caller::new("c") });
            prop_assert!(key >= layout::first_request_key_since(bucket, Millis(0)));
            prop_assert_eq!(key < layout::first_request_key_since(bucket, Millis(bound)), birth < bound);
            if bucket.0 + 1 < Bucket::COUNT {
                prop_assert!(key < layout::first_request_key_since(Bucket(bucket.0 + 1), Millis(0)));
            }
        }
    }

    #[test]
    fn callers_and_realms_scope_the_id() {
        let (one, two) = (arbitrary::realm(1), arbitrary::realm(2));
        let request = |caller: &str| RequestKey {
            home: AccountId::new("ann").unwrap(),
            request: RequestId::from_parts(Millis(5), [1; 10]),
            caller: Caller::new(caller),
        };
        assert_eq!(key(&one, &request("a")), key(&one, &request("a")));
        assert_ne!(key(&one, &request("a")), key(&one, &request("b")));
        assert_ne!(key(&one, &request("a")), key(&two, &request("a")));
    }

    /// Every refusal, with its bytes.
    fn refusals() -> [(Refusal, &'static str); 13] {
        [
            (Refusal::AccountExists, "1200"),
            (Refusal::AccountNotFound, "1a00"),
            (Refusal::AccountPurged, "2200"),
            (
                Refusal::StateForbids {
                    state: AccountState::PendingDeletion,
                },
                "2a020803",
            ),
            (
                Refusal::IdentifierUnavailable {
                    kind: IdentifierKind::Phone,
                    index: 2,
                },
                "320408021002",
            ),
            (Refusal::IdentifierNotFound { index: 2 }, "3a020802"),
            (
                Refusal::LimitExceeded {
                    what: "x".into(),
                    limit: 1,
                    actual: 2,
                },
                "42070a017810011802",
            ),
            (Refusal::CredentialNotFound, "4a00"),
            (Refusal::CredentialExists, "5200"),
            (Refusal::CredentialUsed, "5a00"),
            (Refusal::VerificationCodeNotFound, "6200"),
            (Refusal::VerificationCodeUsed, "6a00"),
            (Refusal::VerificationCodeExpired, "7200"),
        ]
    }

    #[test]
    fn golden_bytes() {
        let realm = arbitrary::realm(7);
        let account = AccountId::new("ann").unwrap();
        let request = RequestKey {
            home: account.clone(),
            request: RequestId::from_parts(Millis(0x0102_0304_0506), [0xaa; 10]),
            caller: Caller::new("c"),
        };
        assert_eq!(
            hex(&key(&realm, &request)),
            concat!(
                "0be5",                             // bucket
                "0102030405067aaaaaaaaaaaaaaaaaaa", // request id
                "00000007",                         // realm
                "217e0196675281d4",                 // caller
            )
        );
        let digest = [1; 32];
        let prefix = format!("0a20{}", "01".repeat(32));
        let done = |action, expected: &str| {
            let outcome = Outcome::Done {
                account: account.clone(),
                revision: 3,
                action,
            };
            let record = RequestRecord { digest, outcome };
            assert_eq!(hex(&encode(&record)), format!("{prefix}{expected}"));
        };
        done(None, "12070a03616e6e1003");
        done(Some(ImportAction::Created), "12090a03616e6e10031801");
        done(Some(ImportAction::Updated), "12090a03616e6e10031802");
        done(Some(ImportAction::Skipped), "12090a03616e6e10031803");
        for (refusal, expected) in refusals() {
            let outcome = Outcome::Refused {
                account: account.clone(),
                refusal,
            };
            let length = 5 + expected.len() / 2;
            let expected = format!("{prefix}1a{length:02x}0a03616e6e{expected}");
            assert_eq!(hex(&encode(&RequestRecord { digest, outcome })), expected);
        }
    }

    #[test]
    fn golden_bytes_of_refusals_about_the_lifecycle() {
        let refusals = [
            (Refusal::RestrictionNotFound, "7a00"),
            (Refusal::LegalHoldNotFound, "820100"),
            (Refusal::RealmMirrored, "b20100"),
            (Refusal::LegalHold, "8a0100"),
            (Refusal::MergeForbidden(MergeObstacle::Final), "9201020807"),
            (Refusal::SecondFactorRequired, "b80101"),
            (Refusal::PendingLoginNotFound, "c00101"),
            (Refusal::SessionTokenReused, "c80101"),
            (Refusal::IdentifierSpellingDiffers, "d00101"),
            (Refusal::RestrictionWeakened { code: "a".into() }, "da010161"),
            (Refusal::MergeConflict { field: "a".into() }, "e2010161"),
            (
                Refusal::CollectionUndecided {
                    collections: vec!["a".into()],
                },
                "ea01030a0161",
            ),
        ];
        for (refusal, expected) in refusals {
            let account = AccountId::new("ann").unwrap();
            let record = RequestRecord {
                digest: [1; 32],
                outcome: Outcome::Refused { account, refusal },
            };
            let record = hex(&encode(&record));
            let length = 5 + expected.len() / 2;
            let end = format!("1a{length:02x}0a03616e6e{expected}");
            assert!(record.ends_with(&end), "{record}");
        }
    }

    #[test]
    fn golden_bytes_of_transactions_with_parts() {
        let account = AccountId::new("a").unwrap();
        let items = ItemStepResults {
            counters: vec![-1, 2],
            parts: vec![AccountPartResult {
                revision: 3,
                item_revision: 4,
            }],
            ..ItemStepResults::default()
        };
        let refused = |obstacle| Outcome::Refused {
            account: account.clone(),
            refusal: Refusal::InPart {
                part: 0,
                refusal: Box::new(Refusal::Item { index: 1, obstacle }),
            },
        };
        for (outcome, expected) in [
            (
                refused(ItemObstacle::KeyUnavailable),
                "1a0d0a0161a2010408013001a80100",
            ),
            (
                refused(ItemObstacle::BelowMinimum),
                "1a0d0a0161a2010408013801a80100",
            ),
            (
                refused(ItemObstacle::AboveMaximum),
                "1a0d0a0161a2010408014001a80100",
            ),
            (
                Outcome::Transacted {
                    account: account.clone(),
                    revision: 3,
                    items,
                },
                "220f0a01611003320201043a0408031004",
            ),
        ] {
            let record = RequestRecord {
                digest: [0; 32],
                outcome,
            };
            assert_eq!(hex(&encode(&record)[34..]), expected);
            assert_eq!(decode(encode(&record)), Ok(record));
        }
    }
}
