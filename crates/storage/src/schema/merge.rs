//! Merged accounts: the undo data of merges, and the merge fields of other records.
//!
//! The key is that of the survivor's credentials, followed by `/m`.

use bytes::Bytes;
use holdfast_accounts::{MovedByMerge, Remains};
use holdfast_types::{AccountId, CredentialId, Family, Merge, MergeObstacle, Millis, Realm, RowKind};

use super::{Damaged, account, activity, credential, decode_message, encode_message, lifecycle, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Remains;
const FAMILY: Family = KIND.family();
const SUFFIX: &[u8] = &KIND.suffix();

/// The key of the row with the data for undoing merges into the account `survivor`.
pub fn key(realm: &Realm, survivor: &AccountId) -> Bytes {
    credential::auxiliary_key(realm, survivor, SUFFIX)
}

/// Encodes the undo data of the merges into one account.
pub fn encode(remains: &[Remains]) -> Bytes {
    encode_message(&proto::Merges {
        remains: remains.iter().map(to_proto).collect(),
    })
}

/// Decodes the undo data of the merges into one account.
pub fn decode(record: Bytes) -> Result<Vec<Remains>, Damaged> {
    let row: proto::Merges = decode_message(FAMILY, record)?;
    row.remains.into_iter().map(from_proto).collect()
}

fn to_proto(remains: &Remains) -> proto::Remains {
    let moved = &remains.moved;
    let id = |id: &CredentialId| Bytes::copy_from_slice(id.as_bytes());
    proto::Remains {
        account_id: remains.account.id.as_str().to_owned(),
        account: account::encode(&remains.account),
        credentials: credential::encode(&remains.credentials),
        activity: activity::encode(&remains.activity),
        moved_attributes: moved.attributes.iter().cloned().collect(),
        moved_restrictions: moved.restrictions.iter().cloned().collect(),
        moved_credentials: moved.credentials.iter().map(id).collect(),
        restrictions_as_moved: moved
            .restrictions_as_moved
            .iter()
            .map(lifecycle::restriction_to_proto)
            .collect(),
    }
}

fn from_proto(remains: proto::Remains) -> Result<Remains, Damaged> {
    let id = AccountId::new(remains.account_id).map_err(|error| Damaged::new(FAMILY, error.reason))?;
    let credential_id =
        |id: Bytes| to_array(FAMILY, "the id of a credential", &id).map(CredentialId::from_bytes);
    Ok(Remains {
        account: account::decode(id, remains.account)?,
        credentials: credential::decode(remains.credentials)?,
        activity: activity::decode(remains.activity)?,
        moved: MovedByMerge {
            attributes: remains.moved_attributes.into_iter().collect(),
            restrictions: remains.moved_restrictions.into_iter().collect(),
            restrictions_as_moved: remains
                .restrictions_as_moved
                .into_iter()
                .map(lifecycle::restriction_from_proto)
                .collect(),
            credentials: remains
                .moved_credentials
                .into_iter()
                .map(credential_id)
                .collect::<Result<_, _>>()?,
        },
    })
}

pub(super) fn merge_to_proto(merge: &Merge) -> proto::Merge {
    proto::Merge {
        survivor: merge.survivor.as_str().to_owned(),
        undo_time_ms: merge.undo_time.map(|time| time.0),
    }
}

pub(super) fn merge_from_proto(merge: proto::Merge) -> Result<Merge, Damaged> {
    let survivor = AccountId::new(merge.survivor);
    Ok(Merge {
        survivor: survivor.map_err(|error| Damaged::new(Family::Account, error.reason))?,
        undo_time: merge.undo_time_ms.map(Millis),
    })
}

pub(super) fn obstacle_to_proto(obstacle: MergeObstacle) -> proto::MergeObstacle {
    match obstacle {
        MergeObstacle::NotFound => proto::MergeObstacle::NotFound,
        MergeObstacle::Deleted => proto::MergeObstacle::Deleted,
        MergeObstacle::Merged => proto::MergeObstacle::Merged,
        MergeObstacle::LegalHold => proto::MergeObstacle::LegalHold,
        MergeObstacle::HasMerges => proto::MergeObstacle::HasMerges,
        MergeObstacle::NotMerged => proto::MergeObstacle::NotMerged,
        MergeObstacle::Final => proto::MergeObstacle::Final,
    }
}

pub(super) fn obstacle_from_proto(number: i32) -> Result<MergeObstacle, Damaged> {
    match proto::MergeObstacle::try_from(number) {
        Ok(proto::MergeObstacle::NotFound) => Ok(MergeObstacle::NotFound),
        Ok(proto::MergeObstacle::Deleted) => Ok(MergeObstacle::Deleted),
        Ok(proto::MergeObstacle::Merged) => Ok(MergeObstacle::Merged),
        Ok(proto::MergeObstacle::LegalHold) => Ok(MergeObstacle::LegalHold),
        Ok(proto::MergeObstacle::HasMerges) => Ok(MergeObstacle::HasMerges),
        Ok(proto::MergeObstacle::NotMerged) => Ok(MergeObstacle::NotMerged),
        Ok(proto::MergeObstacle::Final) => Ok(MergeObstacle::Final),
        Ok(proto::MergeObstacle::Unspecified) | Err(_) => {
            let what = format!("{number} is not an obstacle to a merge");
            Err(Damaged::new(Family::Request, what))
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::LoginActivity;
    use proptest::prelude::*;

    use super::*;
    use crate::schema::arbitrary::{self, hex, merge_undo_data, minimal_account};

    proptest! {
        #[test]
        fn records_round_trip(remains in merge_undo_data()) {
            prop_assert_eq!(decode(encode(&remains)), Ok(remains));
        }

        #[test]
        fn damage_never_panics(record in any::<Vec<u8>>()) {
            let _ = decode(record.into());
        }
    }

    #[test]
    fn golden_bytes() {
        let realm = arbitrary::realm(7);
        let account = AccountId::new("ann").unwrap();
        let credentials = hex(&account::key(&realm, &account));
        assert_eq!(hex(&key(&realm, &account)), format!("{credentials}2f6d"));
        let remains = Remains {
            account: minimal_account("bob"),
            credentials: Vec::new(),
            activity: LoginActivity {
                failures: 2,
                ..LoginActivity::default()
            },
            moved: MovedByMerge {
                attributes: ["a".to_owned()].into(),
                restrictions: ["r".to_owned()].into(),
                credentials: [CredentialId::from_bytes([1; 16])].into(),
                restrictions_as_moved: Vec::new(),
            },
        };
        let moved = format!("2a01613201723a10{}", "01".repeat(16));
        assert_eq!(
            hex(&encode(&[remains])),
            format!("0a290a03626f62120608011001180122021802{moved}")
        );
    }

    #[test]
    fn golden_bytes_of_a_merged_account() {
        let mut account = minimal_account("bob");
        account.merge = Some(Merge {
            survivor: AccountId::new("ann").unwrap(),
            undo_time: Some(Millis(5)),
        });
        assert_eq!(hex(&account::encode(&account)), "08011001180142070a03616e6e1005");
    }
}
