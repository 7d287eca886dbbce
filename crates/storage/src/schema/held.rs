//! Earlier revisions of an account that legal holds preserve. The row key is the key of the
//! account's credentials, followed by `/h` and the revision (8 bytes). The record has the format of
//! an account.

use bytes::Bytes;
use holdfast_types::{Account, AccountId, Realm, RowKind};

use super::{account, credential, row};
use crate::engine::{EngineError, View};

const KIND: RowKind = RowKind::Held;
const SUFFIX: &[u8] = &KIND.suffix();

/// The key of an account revision that a legal hold keeps.
pub fn key(realm: &Realm, account: &AccountId, revision: u64) -> Bytes {
    credential::auxiliary_key(realm, account, &[SUFFIX, &revision.to_be_bytes()].concat())
}

/// The account as it was at this revision, if a legal hold keeps the revision.
pub fn read(
    view: &dyn View,
    realm: &Realm,
    id: &AccountId,
    revision: u64,
) -> Result<Option<Account>, EngineError> {
    let decode = |record| account::decode(id.clone(), record);
    let row = row::get(view, KIND, &key(realm, id, revision), decode)?;
    Ok(row.map(|row| row.value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::arbitrary::{self, hex};

    #[test]
    fn golden_bytes() {
        let (realm, ann) = (arbitrary::realm(7), AccountId::new("ann").unwrap());
        let credentials = hex(&account::key(&realm, &ann));
        assert_eq!(
            hex(&key(&realm, &ann, 5)),
            format!("{credentials}2f680000000000000005")
        );
    }
}
