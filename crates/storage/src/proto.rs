//! The stored records as protobuf, generated from `proto/holdfast/storage/v1`, whose comments
//! document them. Private to this crate: other crates use the types of `types`, `accounts` and
//! `machine`.
#![allow(missing_docs, unreachable_pub, clippy::enum_variant_names)]

include!(concat!(env!("OUT_DIR"), "/holdfast.storage.v1.rs"));

/// `Debug` for records with secrets, which must not appear in logs.
macro_rules! without_secrets {
    ($($record:ty),*) => {
        $(
            impl std::fmt::Debug for $record {
                fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                    f.write_str("[secret]")
                }
            }
        )*
    };
}

without_secrets!(
    PasswordHash,
    Totp,
    RecoveryCode,
    VerificationCode,
    Remains,
    Item,
    PurposeKey
);
