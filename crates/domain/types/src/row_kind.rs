//! Every kind of row that a node stores, in one table. It says where the rows of a kind are, what
//! they belong to, and how sensitive they are. All crates build their keys from this table, and a
//! test checks that no two kinds can have the same key.
//!
//! The rest of a key and the record are defined beside the code that uses them: in
//! `storage/src/schema` for the replicated state, and in `consensus` for Raft. Numbers in keys are
//! big-endian with a fixed width, so keys sort like their parts.

mod fate;
mod ways_in;

pub use self::fate::Fate;
pub use self::ways_in::WayIn;
use std::collections::BTreeMap;
use std::sync::LazyLock;

use crate::{Family, ShardId};

/// The length of a key prefix: the shard id and the letter of the row kind.
const PREFIX_BYTES: usize = 5;
/// The length of the part of an account's key before its id: placement, slot and realm.
const ACCOUNT_KEY_PREFIX_BYTES: usize = 8;
/// Ends an account id in a key. No id contains this byte.
const SEPARATOR: u8 = b'/';
/// The first byte of keys that must sort after all keys that begin with a bucket number. No bucket
/// number begins with this byte.
const SORTS_AFTER_BUCKETS_BYTE: u8 = 0xff;

/// How the keys of one row kind are told apart from the other keys in its column family. The
/// letters are stored, and must never change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyFormat {
    /// The family has no other kind of row, so its keys need no marker.
    Any,
    /// The key consists only of a shard id and this letter, so each shard has one such row.
    Single(u8),
    /// The key begins with a shard and this letter.
    Prefix(u8),
    /// The key is the same as the key of the account's record.
    OfAccount,
    /// The key begins with the key of an account, `/` and this letter.
    Suffix(u8),
    /// The key begins with a bucket.
    Bucketed,
    /// The key begins with [`SORTS_AFTER_BUCKETS_BYTE`] and a shard.
    AfterBuckets,
}

/// What a row belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The row belongs to one account.
    Account,
    /// The row belongs to a realm, but to no single account.
    Realm,
    /// The row is replicated, but belongs to no single realm.
    Cluster,
    /// The row is local to this node. Snapshots and backups do not contain it.
    Node,
}

/// How sensitive a row's key or record is. Each level may also include data of the lower levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Content {
    /// Ids, times, counts, rules and keyed hashes.
    Plain,
    /// Data about a person, or free text that may contain such data.
    Personal,
    /// Key material, or data that helps to log in to an account.
    Secret,
}

/// An entry of the table of row kinds.
struct RowLayout {
    family: Family,
    form: KeyFormat,
    owner: Owner,
    key: Content,
    record: Content,
}

macro_rules! row_kinds {
    ($($(#[$doc:meta])* $kind:ident: $family:ident, $form:expr, $owner:ident, $key:ident, $record:ident;)*) => {
        /// A kind of row. The comment on each variant ends with the parts of its key.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum RowKind {
            $($(#[$doc])* $kind,)*
        }

        impl RowKind {
            /// Every kind.
            pub const ALL: &[RowKind] = &[$(RowKind::$kind),*];

            const fn layout(self) -> &'static RowLayout {
                use KeyFormat::*;
                const LAYOUTS: &[RowLayout] = &[$(RowLayout {
                    family: Family::$family,
                    form: $form,
                    owner: Owner::$owner,
                    key: Content::$key,
                    record: Content::$record,
                }),*];
                &LAYOUTS[self as usize]
            }
        }
    };
}

// The columns after each kind: column family, key format, owner, sensitivity of the key, and
// sensitivity of the record.
row_kinds! {
    /// An account, or its tombstone. Key: placement, slot, realm, account id.
    Account: Account, Any, Account, Plain, Personal;
    /// The credentials of an account. Key: the account's key.
    Credentials: Credential, OfAccount, Account, Plain, Secret;
    /// The verification codes of an account. Key: the account's key, suffix.
    VerificationCodes: Credential, Suffix(b'v'), Account, Plain, Secret;
    /// An account's replaced and revoked secrets. Key: the account's key, suffix.
    Retired: Credential, Suffix(b'r'), Account, Plain, Secret;
    /// The undo data of merges. Key: the survivor's key, suffix.
    Remains: Credential, Suffix(b'm'), Account, Plain, Secret;
    /// A copy of an account revision that a legal hold preserves. Key: the account's key, suffix,
    /// revision.
    Held: Credential, Suffix(b'h'), Account, Plain, Personal;
    /// A person's consent decisions and purpose keys. Key: the account's key, suffix.
    Consents: Credential, Suffix(b'k'), Account, Plain, Secret;
    /// The last logins to an account. Key: the account's key.
    Activity: Activity, OfAccount, Account, Plain, Personal;
    /// The metadata of an account's items. Key: the account's key, suffix.
    Inventory: Activity, Suffix(b'c'), Account, Plain, Personal;
    /// An item. Key: the account's key, suffix, collection, `/`, the item's key.
    Item: Activity, Suffix(b'i'), Account, Personal, Secret;
    /// When an item of the realm expires. Key: the key of the realm's placeholder account, suffix,
    /// stamp, collection, `/`, its key.
    Expiry: Activity, Suffix(b'e'), Realm, Personal, Plain;
    /// The owner of an identifier, a passkey or a unique key. Key: placement, slot, realm,
    /// namespace, key id, HMAC.
    Claim: Claim, Any, Account, Plain, Personal;
    /// The outcome of a request. Key: bucket, request id, realm, the caller's hash.
    Request: Request, Any, Account, Plain, Plain;
    /// A deadline. Key: bucket, deadline, realm, account id, action.
    Due: Due, Bucketed, Account, Plain, Plain;
    /// The deadline of a session. Key: prefix, realm, deadline, account id, `/`, collection, `/`,
    /// the session's key.
    SessionDue: Due, AfterBuckets, Account, Personal, Plain;
    /// A change of an account, with its actor and reason, or a login event. Key: a prefix for login
    /// events, shard, log index, sequence.
    Change: Change, Any, Account, Plain, Personal;

    /// An entry of a search index. Key: prefix, realm, field, state, value, account id.
    Index: Search, Prefix(b'i'), Account, Personal, Plain;
    /// The list of an account's index entries. Key: prefix, realm, account id.
    Indexed: Search, Prefix(b'a'), Account, Plain, Personal;
    /// A part of the audit log. Key: prefix, kind of call, time, node id.
    Audit: Audit, Prefix(b'u'), Cluster, Plain, Personal;
    /// An entry of the erasure ledger. Key: prefix, number.
    Erasure: Audit, Prefix(b'e'), Cluster, Plain, Plain;
    /// The number of the erasure ledger entry for an account's purge. Key: prefix, realm, account
    /// id.
    Erased: Audit, Prefix(b'm'), Account, Plain, Plain;
    /// The tombstone of a purged realm. Key: prefix, name, `/`, realm.
    PurgedRealm: Audit, Prefix(b'p'), Cluster, Plain, Plain;
    /// The tombstone of an account in a purged realm. Key: prefix, realm, account id.
    FormerAccount: Audit, Prefix(b'o'), Cluster, Plain, Plain;

    /// The rules and keys of a realm. Key: prefix, realm.
    Realm: Meta, Prefix(b'r'), Realm, Plain, Secret;
    /// Marks a realm in which an account was created at some point. Key: prefix, realm.
    Inhabited: Meta, Prefix(b'a'), Realm, Plain, Plain;
    /// The progress of an import. Key: prefix, realm, import id, the caller's hash.
    Import: Meta, Prefix(b'i'), Realm, Plain, Plain;
    /// How far the search indexes have been built. Key: prefix, realm.
    Sweep: Meta, Prefix(b'x'), Realm, Plain, Plain;
    /// A storage usage counter of a realm or a caller. Key: prefix, realm, part.
    Usage: Meta, Prefix(b'u'), Realm, Plain, Plain;
    /// A registered consumer of the change log. The row stays after its realm is purged. Key:
    /// prefix, realm, name.
    Consumer: Meta, Prefix(b'c'), Cluster, Plain, Plain;
    /// The progress of applying the retention rules. Key: prefix, realm.
    Retaining: Meta, Prefix(b't'), Realm, Plain, Plain;
    /// The number of the newest entry in the erasure ledger. Key: only the prefix.
    LastErasure: Meta, Single(b'e'), Cluster, Plain, Plain;
    /// How far the entries of the erasure ledger have been processed, and the requested erasure
    /// compactions. Key: only the prefix.
    Stages: Meta, Single(b'g'), Cluster, Plain, Plain;
    /// The data keys and the key that signs erasure receipts, wrapped by the root key. Key: only
    /// the prefix.
    Keys: Meta, Single(b'k'), Cluster, Plain, Plain;
    /// The progress of the periodic scan of all rows. Key: only the prefix.
    Visit: Meta, Single(b'v'), Cluster, Plain, Plain;
    /// The highest number that a realm has had. Key: only the prefix.
    LastRealm: Meta, Single(b'l'), Cluster, Plain, Plain;
    /// The progress of the scan that adds the missing uniqueness claims for passkeys stored by
    /// older releases. Key: only the prefix.
    PasskeySweep: Meta, Single(b'p'), Cluster, Plain, Plain;
    /// A node id that was used. Key: prefix, node id.
    Member: Meta, Prefix(b'n'), Cluster, Plain, Plain;
    /// The newest backup. Key: only the prefix.
    Backup: Meta, Single(b'b'), Cluster, Plain, Plain;
    /// The feature level that the cluster was bootstrapped with. Key: only the prefix.
    Founding: Meta, Single(b'f'), Cluster, Plain, Plain;
    /// How far the log clock may be ahead of the true time, and the corrections that have set it
    /// back. Key: only the prefix.
    Clock: Meta, Single(b'z'), Cluster, Plain, Plain;
    /// The roles of callers, and revoked certificates. Key: only the prefix.
    Access: Meta, Single(b'w'), Cluster, Plain, Plain;
    /// The state machine's clock, epoch, cutoffs for request ids and change events, and feature
    /// level. Key: only the prefix.
    State: Meta, Single(b's'), Cluster, Plain, Plain;
    /// The id of the last applied log entry. Key: only the prefix.
    Applied: Meta, Single(b'a'), Cluster, Plain, Plain;
    /// The membership as of the last applied entry. Key: only the prefix.
    Membership: Meta, Single(b'm'), Cluster, Plain, Plain;

    /// An entry of Raft's log, which may contain any row. Key: shard, log index.
    LogEntry: RaftLog, Any, Node, Plain, Secret;
    /// Raft's vote. Key: only the prefix.
    Vote: RaftMeta, Single(b'v'), Node, Plain, Plain;
    /// The id of the last purged log entry. Key: only the prefix.
    Purged: RaftMeta, Single(b'p'), Node, Plain, Plain;
    /// The snapshot that is being installed. Key: only the prefix.
    Installing: RaftMeta, Single(b'i'), Node, Plain, Plain;
    /// A row of an incoming snapshot, which releases up to 0.2.0 stored here before installing it.
    /// Key: prefix, the row's family and key.
    Staged: RaftMeta, Prefix(b's'), Node, Personal, Secret;
    /// The last committed log index that a member is known to have stored. Key: prefix, node id.
    HeldLog: RaftMeta, Prefix(b'k'), Node, Plain, Plain;
    /// A log index after which a voter's state differs from this node's. Key: prefix, node id.
    Dispute: RaftMeta, Prefix(b'x'), Node, Plain, Plain;
    /// The progress of a restore. It is sensitive, because it contains parts of the rows that the
    /// restore checked last. Key: only the prefix.
    Restoring: RaftMeta, Single(b'r'), Node, Plain, Secret;
    /// The last erasure for which this node has run an erasure compaction. Key: only the prefix.
    Cleaned: RaftMeta, Single(b'c'), Node, Plain, Plain;
    /// The identity of the data directory. Key: only the prefix.
    Identity: RaftMeta, Single(b'n'), Node, Plain, Plain;
    /// The identity of the data directory with which a peer first connected. Key: prefix, node id.
    PeerDirectory: RaftMeta, Prefix(b'd'), Node, Plain, Plain;
    /// The data directory of a node that bootstrapped the cluster. Key: prefix, node id.
    Founder: RaftMeta, Prefix(b'f'), Node, Plain, Plain;
}

impl RowKind {
    /// The family that has these rows.
    #[inline]
    pub const fn family(self) -> Family {
        self.layout().family
    }

    /// What a row belongs to.
    pub const fn owner(self) -> Owner {
        self.layout().owner
    }

    /// How sensitive the key of a row is.
    pub const fn key_sensitivity(self) -> Content {
        self.layout().key
    }

    /// How sensitive the record of a row is.
    pub const fn record_sensitivity(self) -> Content {
        self.layout().record
    }

    /// The prefix of this kind's keys in a shard: the shard id and the kind's letter.
    ///
    /// # Panics
    /// If the kind has no prefix. In a constant, that is a compile error.
    pub const fn prefix(self, shard: ShardId) -> [u8; PREFIX_BYTES] {
        let [a, b, c, d] = shard.0.to_be_bytes();
        match self.layout().form {
            KeyFormat::Single(letter) | KeyFormat::Prefix(letter) => [a, b, c, d, letter],
            KeyFormat::AfterBuckets => [SORTS_AFTER_BUCKETS_BYTE, a, b, c, d],
            _ => panic!("this kind of row has no prefix"),
        }
    }

    /// The exclusive upper bound of the keys that begin with this kind's [prefix](Self::prefix).
    pub const fn prefix_end(self, shard: ShardId) -> [u8; PREFIX_BYTES] {
        let [a, b, c, d, letter] = self.prefix(shard);
        [a, b, c, d, letter + 1]
    }

    /// The two bytes that follow the account's key in the keys of this kind.
    ///
    /// # Panics
    /// If the kind has no suffix. In a constant, that is a compile error.
    pub const fn suffix(self) -> [u8; 2] {
        let KeyFormat::Suffix(letter) = self.layout().form else {
            panic!("this kind of row has no suffix");
        };
        [SEPARATOR, letter]
    }

    /// Whether a key in the kind's family belongs to this kind.
    pub fn has_key(self, key: &[u8]) -> bool {
        let after_id = || {
            let id = key.get(ACCOUNT_KEY_PREFIX_BYTES..)?;
            Some(&id[id.iter().position(|byte| *byte == SEPARATOR)?..])
        };
        match self.layout().form {
            KeyFormat::Any => true,
            KeyFormat::Single(letter) => key.len() == PREFIX_BYTES && key[PREFIX_BYTES - 1] == letter,
            KeyFormat::Prefix(letter) => key.len() > PREFIX_BYTES && key[PREFIX_BYTES - 1] == letter,
            KeyFormat::Bucketed => key.first() != Some(&SORTS_AFTER_BUCKETS_BYTE),
            KeyFormat::AfterBuckets => key.first() == Some(&SORTS_AFTER_BUCKETS_BYTE),
            KeyFormat::OfAccount => after_id().is_none(),
            KeyFormat::Suffix(letter) => after_id().is_some_and(|rest| rest.get(1) == Some(&letter)),
        }
    }

    /// The row kinds that are stored in this column family.
    pub fn in_family(family: Family) -> impl Iterator<Item = RowKind> {
        // Cached, because every read and write of an item calls this.
        static KINDS: LazyLock<BTreeMap<Family, Vec<RowKind>>> = LazyLock::new(|| {
            let all = || RowKind::ALL.iter().copied();
            Family::ALL
                .map(|family| (family, all().filter(|kind| kind.family() == family).collect()))
                .into()
        });
        KINDS[&family].iter().copied()
    }

    /// Whether the row with this key is encrypted at rest (sealed), if the cluster has a data key.
    /// Sealed rows hold the secrets of accounts. A realm's own secret keys are not sealed, because
    /// every call needs them.
    pub fn is_sealed(family: Family, key: &[u8]) -> bool {
        let is_secret =
            |kind: &RowKind| (kind.owner(), kind.record_sensitivity()) == (Owner::Account, Content::Secret);
        matches!(family, Family::Credential | Family::Activity)
            && RowKind::in_family(family)
                .filter(is_secret)
                .any(|kind| kind.has_key(key))
    }

    /// Whether a column family may have keys that must not appear in logs.
    pub fn has_sensitive_keys(family: Family) -> bool {
        RowKind::in_family(family).any(|kind| kind.key_sensitivity() > Content::Plain)
    }
}

#[cfg(test)]
mod tests {
    use super::KeyFormat::*;
    use super::*;

    /// Whether no key of one form is a key of the other, or lies in a scan of the other's prefix.
    fn are_disjoint(one: KeyFormat, other: KeyFormat) -> bool {
        match (one, other) {
            (Single(one) | Prefix(one), Single(other) | Prefix(other)) => one != other,
            (Suffix(one), Suffix(other)) => one != other,
            (OfAccount, Suffix(_)) | (Suffix(_), OfAccount) => true,
            (Bucketed, AfterBuckets) | (AfterBuckets, Bucketed) => true,
            _ => false,
        }
    }

    /// A key of this kind. The realm in an account's key is 47, which is also the byte for `/`.
    fn example_key(kind: RowKind) -> Vec<u8> {
        let account = &b"\0\0\0\0\0\0\0/ann"[..];
        match kind.layout().form {
            Any | OfAccount | Bucketed => account.to_vec(),
            Single(_) => kind.prefix(ShardId(0)).to_vec(),
            Prefix(_) | AfterBuckets => [&kind.prefix(ShardId(0))[..], &[0]].concat(),
            Suffix(_) => [account, &kind.suffix()].concat(),
        }
    }

    #[test]
    fn no_two_kinds_collide() {
        let mut sharing = Vec::new();
        for one in RowKind::ALL {
            for other in RowKind::in_family(one.family()).filter(|other| other > one) {
                if !are_disjoint(one.layout().form, other.layout().form) {
                    sharing.push((*one, other));
                }
            }
        }
        // These two have shared a letter since 0.1.0. Their keys differ in length, and no code
        // scans their prefix. Do not add to this list.
        assert_eq!(sharing, [(RowKind::Inhabited, RowKind::Applied)]);
    }

    #[test]
    fn a_key_belongs_to_one_kind() {
        for kind in RowKind::ALL {
            let key = example_key(*kind);
            let kinds = RowKind::in_family(kind.family()).filter(|kind| kind.has_key(&key));
            assert_eq!(kinds.collect::<Vec<_>>(), [*kind]);
        }
    }

    #[test]
    fn snapshots_have_all_rows_but_those_of_the_node() {
        for kind in RowKind::ALL {
            let is_replicated = Family::STATE.contains(&kind.family());
            assert_eq!(is_replicated, kind.owner() != Owner::Node, "{kind:?}");
        }
    }

    #[test]
    fn the_keys_of_searches_and_items_are_hidden_also_while_they_are_staged() {
        let hidden = Family::ALL
            .into_iter()
            .filter(|family| RowKind::has_sensitive_keys(*family));
        assert_eq!(
            hidden.collect::<Vec<_>>(),
            [Family::Activity, Family::Due, Family::Search, Family::RaftMeta]
        );
    }
}
