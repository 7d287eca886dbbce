//! `Debug` for messages with secrets, which must not appear in logs, traces and error messages. The
//! list is in build/main.rs.

use std::fmt;

use crate::{internal, v1};

macro_rules! without_secrets {
    ($($message:ty),* $(,)?) => {
        $(
            impl fmt::Debug for $message {
                fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                    f.write_str("[secret]")
                }
            }
        )*
    };
}

without_secrets!(
    v1::BatchedCall,
    v1::BatchedAnswer,
    v1::Item,
    v1::item::Value,
    v1::ItemCondition,
    v1::item_condition::Expected,
    v1::ItemWrite,
    v1::item_write::Change,
    v1::ItemUpdate,
    v1::item_update::Value,
    v1::LoginSession,
    v1::login_session::Value,
    v1::LookupItemRequest,
    v1::UpdateItemRequest,
    v1::update_item_request::Value,
    v1::PutItemRequest,
    v1::put_item_request::Value,
    v1::PasswordHash,
    v1::PurposeKey,
    v1::ConsentKey,
    v1::Totp,
    v1::RecoveryCode,
    v1::CreateVerificationCodeRequest,
    v1::CreateVerificationCodeResponse,
    v1::RedeemVerificationCodeRequest,
    v1::ExportStateResponse,
    internal::ForwardRequest,
    internal::ForwardReply,
    internal::AppendRequest,
    internal::SnapshotChunk,
    internal::snapshot_chunk::Part,
    internal::SnapshotRow,
);
