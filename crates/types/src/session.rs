//! The session stamp, which changes whenever the sessions of an account end.
//!
//! It is computed from the account's header and the realm's row. So one small write ends any number
//! of sessions, of one account or of all.

use std::fmt;

use crate::{Account, Realm};

/// What the sessions of one account have in common until they end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionStamp(pub [u8; 16]);

impl SessionStamp {
    /// That of an account now. Inventories store it, so this must never change.
    pub fn of(realm: &Realm, account: &Account) -> Self {
        let mut stamp = [0; 16];
        blake3::Hasher::new_keyed(&realm.slot_key)
            .update(b"session-stamp")
            .update(&realm.session_seed)
            .update(&account.sessions_ended_ms.to_be_bytes())
            .update(account.id.as_str().as_bytes())
            .finalize_xof()
            .fill(&mut stamp);
        SessionStamp(stamp)
    }

    /// Reads the text that [`fmt::Display`] writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut stamp = [0; 16];
        hex::decode_to_slice(text, &mut stamp).ok()?;
        Some(SessionStamp(stamp))
    }
}

impl fmt::Display for SessionStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}
