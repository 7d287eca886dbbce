//! The limits that apply in every realm. Sizes are in bytes of UTF-8 unless the name says
//! otherwise.

/// Maximum number of consent purposes that a realm can declare.
pub const PURPOSES_MAX: usize = 32;
/// Number of consent decisions that an account keeps for each purpose.
pub const DECISIONS_KEPT_PER_PURPOSE: usize = 16;
/// Maximum number of consent decisions of an account, including those of merged accounts.
pub const CONSENT_DECISIONS_MAX: usize = 1_024;
/// Maximum length of a consent decision's `text_version`, and of its `source`.
pub const CONSENT_TEXT_BYTES_MAX: usize = 128;
/// Maximum number of identifiers of an account.
pub const IDENTIFIERS_MAX: usize = 32;
/// Maximum number of changes in one [`crate::ChangeIdentifiers`].
pub const IDENTIFIER_CHANGES_MAX: usize = 64;
/// Maximum number of attributes of an account.
pub const ATTRIBUTES_MAX: usize = 256;
/// Maximum number of labels of an account.
pub const LABELS_MAX: usize = 32;
/// Maximum number of restrictions of an account.
pub const RESTRICTIONS_MAX: usize = 32;
/// Maximum number of legal holds of an account.
pub const LEGAL_HOLDS_MAX: usize = 32;
/// Maximum number of merges into one account that can still be undone.
pub const UNDOABLE_MERGES_MAX: usize = 8;
/// Maximum length of a case reference.
pub const CASE_REFERENCE_BYTES_MAX: usize = 256;
/// Maximum number of strings in one attribute.
pub const ATTRIBUTE_STRINGS_MAX: usize = 1_024;
/// Maximum length of a display name in grapheme clusters (UAX #29).
pub const DISPLAY_NAME_CHARACTERS_MAX: usize = 256;
/// Maximum length of a display name in bytes. Scripts differ: one character takes one byte in
/// English, and often nine in Sinhala.
pub const DISPLAY_NAME_BYTES_MAX: usize = 1_024;
/// Maximum length of a language tag.
pub const LOCALE_BYTES_MAX: usize = 35;
/// Maximum length of a time zone name.
pub const TIME_ZONE_BYTES_MAX: usize = 64;
/// Maximum length of attribute and label names, label values, restriction codes and verification
/// methods.
pub const NAME_BYTES_MAX: usize = 63;
/// Maximum length of an attribute's `source`, the name of the system that supplied its value.
pub const ATTRIBUTE_SOURCE_BYTES_MAX: usize = 128;
/// Maximum length of an identifier, as typed and in its canonical form. Scripts differ: a user name
/// of 64 characters takes 64 bytes in English, and can take 768 in Hindi.
pub const IDENTIFIER_BYTES_MAX: usize = 1_024;
/// Maximum length of an external issuer.
pub const ISSUER_BYTES_MAX: usize = 255;
/// The highest value that a realm may set as its size limit for account records.
pub const RECORD_BYTES_MAX: u32 = 1_048_576;
/// Maximum number of credentials of an account.
pub const CREDENTIALS_MAX: usize = 32;
/// Maximum length of a credential's name.
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 256;
/// Maximum length of the hash of a password or recovery code.
pub const HASH_BYTES_MAX: usize = 1_024;
/// Maximum length of the id that an authenticator gives a passkey (Web Authentication, 4).
pub const PASSKEY_ID_BYTES_MAX: usize = 1_023;
/// Maximum length of a passkey's public key. The largest keys in use are those of ML-DSA-87, with
/// 2,592 bytes.
pub const PUBLIC_KEY_BYTES_MAX: usize = 4_096;
/// Maximum length of a passkey's user handle (Web Authentication, 5.4.3).
pub const USER_HANDLE_BYTES_MAX: usize = 64;
/// Maximum length of a relying party id, which is a domain name.
pub const RP_ID_BYTES_MAX: usize = 253;
/// Maximum length of a passkey's attestation object. TPMs make the largest ones, with about 6,000
/// bytes.
pub const ATTESTATION_BYTES_MAX: usize = 16_384;
/// Maximum length of the client data of a passkey's registration.
pub const CLIENT_DATA_BYTES_MAX: usize = 4_096;
/// Maximum number of replaced and revoked secrets that an account remembers.
pub const RETIRED_SECRETS_MAX: usize = 256;
/// Maximum number of transports of a passkey.
pub const PASSKEY_TRANSPORTS_MAX: usize = 8;
/// The allowed length of a TOTP secret. Shorter secrets can be guessed from a few codes.
pub const TOTP_SECRET_BYTES: std::ops::RangeInclusive<usize> = 10..=128;
/// Successful logins with the same method are written at most once in this many milliseconds, so
/// that frequent logins to one account do not rewrite its row each time.
pub const LOGIN_ACTIVITY_WRITE_INTERVAL_MS: u64 = 60_000;
/// The longest lockout after failed logins: 365 days, in milliseconds.
pub const LOGIN_LOCKOUT_MS_MAX: u64 = 365 * 86_400_000;
/// Maximum number of recovery codes of an account.
pub const RECOVERY_CODES_MAX: usize = 32;
/// Maximum number of search indexes of a realm.
pub const SEARCH_INDEXES_MAX: usize = 32;
/// Maximum number of values per account in one index, such as the words of its display name.
pub const INDEXED_VALUES_MAX: usize = 64;
/// How many bytes from the start of a text a search index contains.
pub const INDEXED_TEXT_BYTES_MAX: usize = 256;
/// Maximum number of verification codes of an account. A further code evicts an existing one,
/// preferably one that is no longer valid.
pub const VERIFICATION_CODES_MAX: usize = 32;
/// How long a verification code may be valid, in milliseconds: 1 minute to 30 days.
pub const VERIFICATION_CODE_LIFETIME_RANGE_MS: std::ops::RangeInclusive<u64> = 60_000..=30 * 86_400_000;
/// Maximum number of collections of a realm.
pub const COLLECTIONS_MAX: usize = 100;
/// The default item limit of a collection that the realm owns.
pub const REALM_ITEMS_MAX: u64 = 1_000_000_000;
/// Maximum number of callers in a collection's list of allowed callers.
pub const COLLECTION_CALLERS_MAX: usize = 32;
/// Maximum number of callers with their own rate limit or quota in a realm.
pub const CALLER_QUOTAS_MAX: usize = 1_000;
/// Maximum length of an item's key.
pub const ITEM_KEY_BYTES_MAX: usize = 512;
/// The highest value that a collection may set as its size limit for item values.
pub const ITEM_VALUE_BYTES_MAX: u32 = 262_144;
/// The longest lifetime of an item that expires: 3,650 days, in milliseconds.
pub const ITEM_TTL_MS_MAX: u64 = 3_650 * 86_400_000;
/// Maximum number of accounts in a transaction.
pub const TRANSACTION_PARTS_MAX: usize = 25;
/// Maximum number of conditions in a transaction. The same limit applies to its writes.
pub const TRANSACTION_STEPS_MAX: usize = 100;
/// Maximum total size of the values that a transaction writes.
pub const TRANSACTION_BYTES_MAX: usize = 1_048_576;
/// Maximum length of a request's actor.
pub const ACTOR_BYTES_MAX: usize = 256;
/// Maximum length of a request's reason.
pub const REASON_BYTES_MAX: usize = 1_024;
/// The times that clients can read, in seconds since the Unix epoch: the years 1 to 9999, as in
/// protobuf's Timestamp.
pub const TIMESTAMP_SECONDS_RANGE: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The longest grace period of a deletion: 3,650 days, in milliseconds.
pub const DELETION_GRACE_MS_MAX: u64 = 3_650 * 86_400_000;
/// How far in the future a caller-supplied time, such as a request id's creation time, may be. This
/// allows for a caller whose clock is ahead.
pub const CLOCK_SKEW_MS_MAX: u64 = 300_000;
