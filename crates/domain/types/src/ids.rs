//! Names and numbers that identify things. The constructors of [`RealmId`], [`AccountId`] and
//! [`RequestId`] check the format, so that all other code can rely on it.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use uuid::Uuid;

/// A Raft node. A node id is never reused: a machine whose data was wiped gets a new one.
pub type NodeId = u64;

/// Identifies a cluster permanently. Chosen at random when the cluster is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub Uuid);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The text is not a valid name or id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct InvalidName {
    /// What is wrong, in a sentence for the caller.
    pub reason: String,
}

fn invalid_name(reason: impl Into<String>) -> InvalidName {
    InvalidName {
        reason: reason.into(),
    }
}

/// The name of a realm: lower-case letters, digits and hyphens, 1 to 63 bytes. It starts with a
/// letter and does not end with a hyphen (AIP-122).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RealmId(SmolStr);

impl RealmId {
    /// Checks and wraps a realm name.
    pub fn new(name: impl AsRef<str>) -> Result<Self, InvalidName> {
        let name = name.as_ref();
        let ok = (1..=63).contains(&name.len())
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && !name.ends_with('-')
            && name
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if ok {
            Ok(RealmId(name.into()))
        } else {
            Err(invalid_name(
                "a realm name must be 1 to 63 lower-case letters, digits or hyphens, start with a letter and not end with a hyphen",
            ))
        }
    }

    /// The realm that always exists.
    pub fn default_realm() -> Self {
        RealmId("default".into())
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for RealmId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The number that represents a realm in keys. The default realm is 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RealmNumber(pub u32);

/// The id of an account within its realm: 1 to 63 bytes of printable ASCII without space, `/`, `%`,
/// `?` and `#`. The ids `-`, `.` and `..` are reserved.
///
/// The caller chooses the id of a new account, or it is [derived](Self::derive) from the request.
/// An id is never reused, because a purged account leaves a tombstone.
///
/// Ids are case-sensitive. UUIDs are an exception, because some tools write them in upper case and
/// others in lower case (RFC 9562, 4). If no account has the UUID as the caller spells it, its
/// [other spellings](Self::other_spellings) are tried.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccountId(Arc<str>);

impl AccountId {
    /// The longest id, in bytes.
    pub const MAX_LEN: usize = 63;

    /// Checks and wraps an account id.
    pub fn new(id: impl AsRef<str>) -> Result<Self, InvalidName> {
        let id = id.as_ref();
        if id.is_empty() || id.len() > Self::MAX_LEN {
            return Err(invalid_name(format!(
                "an account id must have 1 to {} bytes, but this one has {}",
                Self::MAX_LEN,
                id.len()
            )));
        }
        match id
            .bytes()
            .find(|b| !b.is_ascii_graphic() || matches!(b, b'/' | b'%' | b'?' | b'#'))
        {
            Some(_) => Err(invalid_name(
                "an account id must be printable ASCII without space, '/', '%', '?' and '#'",
            )),
            None if id == "-" || id == "." || id == ".." => Err(invalid_name("this account id is reserved")),
            None => Ok(AccountId(id.into())),
        }
    }

    /// `-`, the placeholder account id for items that the realm owns. No account has it.
    pub fn realm() -> Self {
        AccountId("-".into())
    }

    /// Whether this is [`Self::realm`].
    pub fn is_realm(&self) -> bool {
        self.as_str() == "-"
    }

    /// Checks and wraps the id of an owner of items: an account, or [the realm](Self::realm).
    pub fn of_owner(id: impl AsRef<str>) -> Result<Self, InvalidName> {
        match id.as_ref() {
            "-" => Ok(Self::realm()),
            id => Self::new(id),
        }
    }

    /// Derives the id of a new account if the caller has not chosen one. Every retry of the request
    /// gets the same id, so the retry reaches the same shard and finds the request's record. The id
    /// is 128 bits of a keyed hash, written as a version-8 UUID (RFC 9562).
    pub fn derive(key: &[u8; 32], realm: RealmNumber, caller: &Caller, request: RequestId) -> Self {
        let mut hasher = blake3::Hasher::new_keyed(key);
        hasher.update(b"account-id");
        hasher.update(&realm.0.to_be_bytes());
        hasher.update(request.as_bytes());
        hasher.update(caller.as_str().as_bytes());
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
        AccountId(
            uuid::Builder::from_custom_bytes(bytes)
                .into_uuid()
                .to_string()
                .into(),
        )
    }

    /// The lower-case and upper-case spellings of this UUID, without the current one. Empty if the
    /// id is not a UUID in its usual form (`xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx`), or contains no
    /// letters.
    ///
    /// Also empty for a version-8 UUID in lower case, which saves reads: such ids are usually
    /// [derived](Self::derive), and a derived id has no other spelling.
    pub fn other_spellings(&self) -> Vec<AccountId> {
        const UUID_TEXT_LEN: usize = 36;
        if self.0.len() != UUID_TEXT_LEN {
            return Vec::new();
        }
        let Ok(uuid) = Uuid::try_parse(&self.0) else {
            return Vec::new();
        };
        let lower = self.0.to_ascii_lowercase();
        if lower == *self.0 && uuid.get_version_num() == 8 {
            return Vec::new();
        }
        let mut spellings = vec![
            AccountId(self.0.to_ascii_uppercase().into()),
            AccountId(lower.into()),
        ];
        spellings.dedup();
        spellings.retain(|spelling| spelling != self);
        spellings
    }

    /// The spelling under which a new account with this caller-chosen id is stored. Usually the id
    /// is unchanged.
    ///
    /// A mixed-case UUID and an upper-case version-8 UUID are converted to lower case. Otherwise
    /// the lower-case spelling could become the id of a second account, because
    /// [`Self::other_spellings`] of that spelling does not include them.
    pub fn spelling_for_new_account(&self) -> AccountId {
        let leads_here = |other: &AccountId| other.other_spellings().contains(self);
        match self.other_spellings().iter().all(leads_here) {
            true => self.clone(),
            false => AccountId(self.0.to_ascii_lowercase().into()),
        }
    }

    /// The id.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for AccountId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The caller's idempotency key: a UUIDv7, scoped by realm and caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId(Uuid);

impl RequestId {
    /// Parses the textual form. Only version-7 UUIDs are accepted.
    pub fn parse(text: &str) -> Result<Self, InvalidName> {
        let id = Uuid::parse_str(text)
            .map_err(|_| invalid_name("a request id must be a UUID of version 7 (RFC 9562)"))?;
        Self::from_uuid(id)
    }

    /// Wraps a version-7 UUID.
    ///
    /// The variant (RFC 9562, 4.1) is not checked, because it does not affect the creation time,
    /// and some callers' own generators set only the version.
    pub fn from_uuid(id: Uuid) -> Result<Self, InvalidName> {
        if id.get_version_num() == 7 {
            Ok(RequestId(id))
        } else {
            Err(invalid_name(
                "a request id must be a UUID of version 7, because its creation time decides whether the request may still run",
            ))
        }
    }

    /// A request id with the creation time `birth` and 74 bits of `entropy` (the rest is ignored).
    pub fn from_parts(birth: crate::Millis, entropy: [u8; 10]) -> Self {
        RequestId(uuid::Builder::from_unix_timestamp_millis(birth.0, &entropy).into_uuid())
    }

    /// The creation time, from the first 48 bits.
    pub fn birth(self) -> crate::Millis {
        let bytes = self.0.as_bytes();
        let mut wide = [0; 8];
        wide[2..].copy_from_slice(&bytes[..6]);
        crate::Millis(u64::from_be_bytes(wide))
    }

    /// The sixteen bytes. They sort by creation time.
    pub fn as_bytes(&self) -> &[u8; 16] {
        self.0.as_bytes()
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The sender of a request: the name that the transport authenticated (from the certificate), or
/// `anonymous`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Caller(SmolStr);

impl Caller {
    /// Wraps an authenticated name.
    pub fn new(name: impl AsRef<str>) -> Self {
        Caller(SmolStr::new(name))
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The actor behind a mutation, and the reason for it. Recorded in the change log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Actor {
    /// Opaque id of the person or service that makes the change, at most 256 bytes.
    pub actor: String,
    /// The reason, at most 1,024 bytes.
    pub reason: String,
    /// W3C trace id, 32 hex digits, or empty.
    pub trace_id: String,
    /// The id of the bulk import that made this change, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub import: Option<RequestId>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Millis;

    #[test]
    fn account_ids_are_checked() {
        assert!(AccountId::new("user-1@x").is_ok());
        for bad in ["", "a/b", "a b", "é", "-", "..", &"x".repeat(64)] {
            assert!(AccountId::new(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn only_uuids_have_other_spellings() {
        let others = |id: &str| -> Vec<String> {
            let others = AccountId::new(id).unwrap().other_spellings();
            others.iter().map(ToString::to_string).collect()
        };
        let (lower, upper) = (
            "e621e1f8-c36c-495a-93fc-0c247a3e6e5f",
            "E621E1F8-C36C-495A-93FC-0C247A3E6E5F",
        );
        assert_eq!(others(lower), [upper]);
        assert_eq!(others(upper), [lower]);
        assert_eq!(others("E621e1f8-c36c-495a-93fc-0c247a3e6e5f"), [upper, lower]);
        for alone in [
            "ann",
            "00000000-0000-4000-9000-000000000000",
            "e621e1f8xc36cx495ax93fcx0c247a3e6e5f",
        ] {
            assert_eq!(others(alone), [""; 0], "{alone}");
        }
        let derived = AccountId::derive(
            &[1; 32],
            RealmNumber(1),
            &Caller::new("x"),
            RequestId::from_parts(Millis(5), [0; 10]),
        );
        assert_eq!(others(derived.as_str()), [""; 0]);
        assert_eq!(others(&derived.0.to_uppercase()), [derived.as_str()]);
    }

    #[test]
    fn every_spelling_of_a_uuid_leads_to_the_id_of_its_new_account() {
        for version in ["4", "7", "8"] {
            let lower = format!("e621e1f8-c36c-{version}95a-93fc-0c247a3e6e5f");
            let mixed = lower.replace("fc", "Fc");
            for chosen in [&lower, &lower.to_uppercase(), &mixed] {
                let stored = AccountId::new(chosen).unwrap().spelling_for_new_account();
                for typed in [&lower, &lower.to_uppercase(), &mixed] {
                    let typed = AccountId::new(typed).unwrap();
                    let leads = typed == stored || typed.other_spellings().contains(&stored);
                    assert!(leads, "{typed} does not lead to {stored}");
                }
            }
        }
        for kept in ["Ann", "E621E1F8-C36C-495A-93FC-0C247A3E6E5F"] {
            assert_eq!(
                AccountId::new(kept).unwrap().spelling_for_new_account().as_str(),
                kept
            );
        }
    }

    #[test]
    fn a_request_id_needs_the_version_and_not_the_variant() {
        for variant in ["8", "b", "0", "f"] {
            let id = format!("018bcfe5-687b-7abc-{variant}bcd-0123456789ab");
            assert_eq!(
                RequestId::parse(&id).map(RequestId::birth),
                Ok(Millis(0x018b_cfe5_687b)),
                "{id}"
            );
        }
    }

    #[test]
    fn request_ids_carry_their_birth() {
        let id = RequestId::from_parts(Millis(1_700_000_000_123), [7; 10]);
        assert_eq!(id.birth(), Millis(1_700_000_000_123));
        assert_eq!(RequestId::parse(&id.to_string()), Ok(id));
        assert!(RequestId::parse("67e55044-10b1-426f-9247-bb680e5fe0c8").is_err());
    }

    #[test]
    fn derived_ids_depend_on_everything() {
        let id = RequestId::from_parts(Millis(5), [0; 10]);
        let a = AccountId::derive(&[1; 32], RealmNumber(1), &Caller::new("x"), id);
        assert_eq!(
            a,
            AccountId::derive(&[1; 32], RealmNumber(1), &Caller::new("x"), id)
        );
        assert_ne!(
            a,
            AccountId::derive(&[1; 32], RealmNumber(2), &Caller::new("x"), id)
        );
        assert_ne!(
            a,
            AccountId::derive(&[1; 32], RealmNumber(1), &Caller::new("y"), id)
        );
        assert!(AccountId::new(a.as_str()).is_ok());
    }
}
