//! The limits that apply in every realm. Sizes are in bytes of UTF-8 unless the name says
//! otherwise.

/// Maximum number of purposes of a realm.
pub const PURPOSES_MAX: usize = 32;
/// Number of decisions that an account keeps for each purpose.
pub const DECISIONS_KEPT: usize = 16;
/// Maximum number of decisions of an account, with those of accounts that were merged into it.
pub const DECISIONS_MAX: usize = 1_024;
/// Maximum length of a decision's text version, and of its source.
pub const CONSENT_TEXT_BYTES_MAX: usize = 128;
/// Identifiers of an account.
pub const IDENTIFIERS_MAX: usize = 32;
/// Changes in one [`crate::ChangeIdentifiers`].
pub const CHANGES_MAX: usize = 64;
/// Attributes of an account.
pub const ATTRIBUTES_MAX: usize = 256;
/// Labels of an account.
pub const LABELS_MAX: usize = 32;
/// Restrictions of an account.
pub const RESTRICTIONS_MAX: usize = 32;
/// Legal holds of an account.
pub const LEGAL_HOLDS_MAX: usize = 32;
/// Accounts that were merged into one and can still be separated from it.
pub const MERGES_MAX: usize = 8;
/// The reference of a case.
pub const CASE_REFERENCE_BYTES_MAX: usize = 256;
/// Strings in one attribute.
pub const STRINGS_MAX: usize = 1_024;
/// Characters of a display name, as a reader counts them (grapheme clusters, UAX #29).
pub const DISPLAY_NAME_CHARACTERS_MAX: usize = 256;
/// Bytes of a display name. Scripts differ: one character takes one byte in English, and often nine
/// in Sinhala.
pub const DISPLAY_NAME_BYTES_MAX: usize = 1_024;
/// A language tag.
pub const LOCALE_BYTES_MAX: usize = 35;
/// A time zone's name.
pub const TIME_ZONE_BYTES_MAX: usize = 64;
/// Names of attributes and labels, codes of restrictions, methods of verification; values of
/// labels.
pub const NAME_BYTES_MAX: usize = 63;
/// The source of an attribute.
pub const SOURCE_BYTES_MAX: usize = 128;
/// An identifier, as typed and in its canonical form. Scripts differ: a user name of 64 characters
/// takes 64 bytes in English, and can take 768 in Hindi.
pub const IDENTIFIER_BYTES_MAX: usize = 1_024;
/// An external issuer.
pub const ISSUER_BYTES_MAX: usize = 255;
/// The highest limit that a realm may set for the record of an account.
pub const RECORD_BYTES_MAX: u32 = 1_048_576;
/// Credentials of an account.
pub const CREDENTIALS_MAX: usize = 32;
/// The name of a credential.
pub const CREDENTIAL_NAME_BYTES_MAX: usize = 256;
/// The hash of a password or recovery code.
pub const HASH_BYTES_MAX: usize = 1_024;
/// The id that an authenticator gives a passkey (Web Authentication, 4).
pub const PASSKEY_ID_BYTES_MAX: usize = 1_023;
/// The public key of a passkey. The largest keys in use are those of ML-DSA-87, with 2,592 bytes.
pub const PUBLIC_KEY_BYTES_MAX: usize = 4_096;
/// The user handle of a passkey (Web Authentication, 5.4.3).
pub const USER_HANDLE_BYTES_MAX: usize = 64;
/// The id of a relying party, which is a domain name.
pub const RP_ID_BYTES_MAX: usize = 253;
/// The attestation object of a passkey. Those of TPMs are the largest, with about 6,000 bytes.
pub const ATTESTATION_BYTES_MAX: usize = 16_384;
/// The client data of a passkey's registration.
pub const CLIENT_DATA_BYTES_MAX: usize = 4_096;
/// Replaced and revoked secrets that an account remembers.
pub const RETIRED_SECRETS_MAX: usize = 256;
/// Transports of a passkey.
pub const TRANSPORTS_MAX: usize = 8;
/// The secret of an authenticator app. Shorter ones can be guessed from a few codes.
pub const TOTP_SECRET_BYTES: std::ops::RangeInclusive<usize> = 10..=128;
/// Successful logins with the same method are written at most once in this many milliseconds, so
/// that frequent logins to one account do not rewrite its row each time.
pub const LOGIN_RESOLUTION_MS: u64 = 60_000;
/// The longest restriction after failed logins: 365 days, in milliseconds.
pub const LOGIN_LOCKOUT_MS_MAX: u64 = 365 * 86_400_000;
/// Recovery codes of an account.
pub const RECOVERY_CODES_MAX: usize = 32;
/// Search indexes of a realm.
pub const SEARCH_INDEXES_MAX: usize = 32;
/// Values by which one index finds an account, such as the words of its display name.
pub const INDEXED_VALUES_MAX: usize = 64;
/// The length up to which a text is indexed.
pub const INDEXED_TEXT_BYTES_MAX: usize = 256;
/// Verification codes of an account. One more replaces the oldest.
pub const VERIFICATION_CODES_MAX: usize = 32;
/// How long a verification code may be valid, in milliseconds: 1 minute to 30 days.
pub const VERIFICATION_CODE_MS: std::ops::RangeInclusive<u64> = 60_000..=30 * 86_400_000;
/// Collections of a realm.
pub const COLLECTIONS_MAX: usize = 100;
/// The most items in a collection of the realm, unless its rules say otherwise.
pub const REALM_ITEMS_MAX: u64 = 1_000_000_000;
/// Callers that a collection names.
pub const COLLECTION_CALLERS_MAX: usize = 32;
/// Callers with a share of their own in a realm.
pub const CALLER_SHARES_MAX: usize = 1_000;
/// The key of an item.
pub const ITEM_KEY_BYTES_MAX: usize = 512;
/// The highest limit that a collection may set for a value.
pub const ITEM_VALUE_BYTES_MAX: u32 = 262_144;
/// The longest lifetime of an item that expires: 3,650 days, in milliseconds.
pub const ITEM_TTL_MS_MAX: u64 = 3_650 * 86_400_000;
/// Accounts of a transaction.
pub const TRANSACTION_PARTS_MAX: usize = 25;
/// Conditions of a transaction, and its writes.
pub const TRANSACTION_STEPS_MAX: usize = 100;
/// The values that a transaction writes, together.
pub const TRANSACTION_BYTES_MAX: usize = 1_048_576;
/// The actor of a request.
pub const ACTOR_BYTES_MAX: usize = 256;
/// The reason of a request.
pub const REASON_BYTES_MAX: usize = 1_024;
/// The times that clients can read, in seconds since the Unix epoch: the years 1 to 9999, as in
/// protobuf's Timestamp.
pub const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// The longest grace period of a deletion: 3,650 days, in milliseconds.
pub const DELETION_GRACE_MS_MAX: u64 = 3_650 * 86_400_000;
/// How many milliseconds in the future a time sent by a caller may be, such as that of a request
/// id. The caller's clock may be ahead.
pub const CLOCK_SKEW_MS_MAX: u64 = 300_000;
