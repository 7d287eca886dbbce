//! The page token of ListAccounts. Its position is a slot (2 bytes) and an account ID.
//!
//! The digest covers only the parameters that select accounts, so a client may change the page size
//! between pages.

use std::collections::BTreeSet;

use holdfast_types::{AccountId, AccountState, RealmId, Slot};

use super::opaque::{self, INVALID_TOKEN, take_bytes};

/// The end of a page. The next page begins after this account, in (slot, id) order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The hash slot of the last account read.
    pub slot: Slot,
    /// The ID of the last account read.
    pub account: AccountId,
}

/// The parameters that select the accounts of a list. A token is valid only for the same
/// parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListParameters {
    /// The realm that the request addresses.
    pub realm: RealmId,
    /// The requested states.
    pub states: BTreeSet<AccountState>,
}

impl ListParameters {
    fn digest(&self) -> [u8; 8] {
        let mut hasher = blake3::Hasher::new();
        hasher.update(self.realm.as_str().as_bytes());
        for state in &self.states {
            hasher.update(b"/").update(state.name().as_bytes());
        }
        opaque::digest(&hasher.finalize())
    }
}

/// The token for the page after `position`.
pub fn encode(parameters: &ListParameters, position: &Position) -> String {
    let mut bytes = position.slot.0.to_be_bytes().to_vec();
    bytes.extend_from_slice(position.account.as_str().as_bytes());
    opaque::to_page_token(parameters.digest(), &bytes)
}

/// Decodes the end of the previous page. The error says what is wrong with the token.
pub fn decode(parameters: &ListParameters, token: &str) -> Result<Position, &'static str> {
    const WRONG_LIST_ERROR: &str =
        "belongs to another list; the other fields must be the same as for the previous page";
    let position = opaque::from_page_token(parameters.digest(), token, WRONG_LIST_ERROR)?;
    decode_position(&position).ok_or(INVALID_TOKEN)
}

fn decode_position(mut rest: &[u8]) -> Option<Position> {
    let slot = Slot(u16::from_be_bytes(take_bytes(&mut rest)?));
    let account = AccountId::new(std::str::from_utf8(rest).ok()?).ok()?;
    Some(Position { slot, account })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_come_back_and_belong_to_one_list() {
        let parameters = ListParameters {
            realm: RealmId::default_realm(),
            states: [AccountState::Active].into_iter().collect(),
        };
        let position = Position {
            slot: Slot(40_000),
            account: AccountId::new("user-1").unwrap(),
        };
        let token = encode(&parameters, &position);
        assert_eq!(decode(&parameters, &token), Ok(position.clone()));

        let other = ListParameters {
            states: BTreeSet::new(),
            ..parameters.clone()
        };
        assert!(decode(&other, &token).unwrap_err().contains("another list"));
        for at in 0..token.len() {
            let mut bad = token.clone().into_bytes();
            bad[at] = if bad[at] == b'A' { b'B' } else { b'A' };
            let bad = String::from_utf8(bad).unwrap();
            assert!(decode(&parameters, &bad).is_err(), "changed at {at}");
        }
        for bad in ["", "x", "AAAA", "ü", &"A".repeat(4_000)] {
            assert!(decode(&parameters, bad).is_err(), "{bad:?}");
        }
    }
}
