//! Records which realms have had an account. Key: shard 0 (4 bytes), `a`, realm (4), in the meta
//! family.
//!
//! Some of a realm's rules determine the keys of its claims. They may change only before the
//! realm's first account is created. The realm's own row does not show whether there was an
//! account, because creating one does not write it. So the first create writes this row in the same
//! batch, and the row remains when the account is purged. A change of such a rule is guarded by the
//! absence of this row (see [`super::realm::change`]).
//!
//! Only the existence of the row matters; its record is empty.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_machine::{ExpectedRowState, Guard, Write};
use holdfast_types::{RealmNumber, RowKind};

use super::{SHARD, row};
use crate::engine::{EngineError, View};

const KIND: RowKind = RowKind::Inhabited;
const PREFIX: [u8; 5] = KIND.prefix(SHARD);

/// The key of the row that records that a realm has had an account.
pub fn key(realm: RealmNumber) -> Bytes {
    let mut key = BytesMut::with_capacity(9);
    key.put_slice(&PREFIX);
    key.put_u32(realm.0);
    key.freeze()
}

/// Whether the realm has had an account.
pub fn read(view: &dyn View, realm: RealmNumber) -> Result<bool, EngineError> {
    Ok(view.get(KIND.family(), &key(realm))?.is_some())
}

/// The write that records a realm's first account. It needs no guard: if several accounts are
/// created at once, they all write the same row.
pub fn write(realm: RealmNumber) -> Write {
    row::put(KIND, key(realm), Bytes::new())
}

/// The write precondition that the realm has never had an account.
pub fn no_account_guard(realm: RealmNumber) -> Guard {
    row::guard(KIND, key(realm), ExpectedRowState::Absent)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::arbitrary::hex;

    #[test]
    fn golden_bytes() {
        assert_eq!(hex(&key(RealmNumber(7))), "000000006100000007");
        let Write::Put { key_id, body, .. } = write(RealmNumber(7)) else {
            panic!("the row is stored")
        };
        assert_eq!((key_id, &body[..]), (0, &[][..]));
    }
}
