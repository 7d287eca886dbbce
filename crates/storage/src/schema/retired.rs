//! Retired secrets: an account's former secrets. The row key is the key of the account's
//! credentials, followed by `/r`.

use bytes::Bytes;
use holdfast_types::{AccountId, Family, Realm, RetiredSecret, RowKind};

use super::{Damaged, credential, decode_message, encode_message, to_array};
use crate::proto;

const KIND: RowKind = RowKind::Retired;
const FAMILY: Family = KIND.family();
const SUFFIX: &[u8] = &KIND.suffix();

/// The key of an account's retired secrets.
pub fn key(realm: &Realm, account: &AccountId) -> Bytes {
    credential::auxiliary_key(realm, account, SUFFIX)
}

/// Encodes the retired secrets of an account.
pub fn encode(secrets: &[RetiredSecret]) -> Bytes {
    let secrets = secrets.iter().map(|secret| proto::RetiredSecret {
        fingerprint: Bytes::copy_from_slice(&secret.fingerprint),
        used: secret.used,
    });
    encode_message(&proto::RetiredSecrets {
        secrets: secrets.collect(),
    })
}

/// Decodes the retired secrets of an account.
pub fn decode(record: Bytes) -> Result<Vec<RetiredSecret>, Damaged> {
    let row: proto::RetiredSecrets = decode_message(FAMILY, record)?;
    let secret = |secret: proto::RetiredSecret| {
        Ok(RetiredSecret {
            fingerprint: to_array(FAMILY, "the fingerprint of a secret", &secret.fingerprint)?,
            used: secret.used,
        })
    };
    row.secrets.into_iter().map(secret).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::account;
    use crate::schema::arbitrary::{self, hex};

    #[test]
    fn golden_bytes() {
        let (realm, ann) = (arbitrary::realm(7), AccountId::new("ann").unwrap());
        let credentials = hex(&account::key(&realm, &ann));
        assert_eq!(hex(&key(&realm, &ann)), format!("{credentials}2f72"));
        let secrets = vec![RetiredSecret {
            fingerprint: [1; 16],
            used: 2,
        }];
        assert_eq!(hex(&encode(&secrets)), format!("0a140a10{}1002", "01".repeat(16)));
        assert_eq!(decode(encode(&secrets)), Ok(secrets));
    }
}
