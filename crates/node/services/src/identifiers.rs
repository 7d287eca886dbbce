//! IdentifierService: whether an identifier is free, its quarantine, and its verification.

use std::sync::Arc;

use holdfast_accounts::{self as accounts, IdentifierOperation, Operation, Versioned, View as _, kind};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::realms;
use holdfast_node_shard::rows::fresh_rows;
use holdfast_node_shard::write::Done;
use holdfast_storage::engine::EngineError;
use holdfast_types::{FieldViolation, Realm, Rejection, RequestId, Secret, VerificationCode};
use holdfast_wire::convert::reads::LOOKUP_VALUE_FIELD;
use holdfast_wire::convert::{accounts as account_messages, identifiers as messages, time};
use holdfast_wire::status::Reason;
use holdfast_wire::v1;

use super::Service;
use super::handlers::handlers;
use crate::leader_reads::Read;

handlers! {
    read CheckIdentifierRequest;
    mutate ReleaseIdentifierRequest, messages::release_identifier;
    mutate CreateVerificationCodeRequest, messages::create_verification_code;
    mutate RedeemVerificationCodeRequest, messages::redeem_verification_code;
}

impl Read for v1::CheckIdentifierRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::CheckIdentifierResponse, Failure> {
        let read = messages::check_identifier(self)?;
        let fresh = fresh_rows(&calls.shard, &read.realm, &read.freshness, call.deadline).await?;
        let (realm, typed) = (fresh.realm(), &read.identifier);
        let named = accounts::normalize::canonicalize_for_lookup(typed, &realm.config)
            .map_err(|wrong| Rejection::Invalid(vec![FieldViolation::new(LOOKUP_VALUE_FIELD, wrong)]))?;
        let safe_time = calls.shard.safe_time(&*fresh.view)?;
        let found = fresh.read(|rows| accounts::availability(rows, typed, &named, realm, safe_time));
        Ok(v1::CheckIdentifierResponse {
            consistency_token: fresh.token(),
            ..messages::availability_to_message(&realm.id, found.await?)
        })
    }
}

impl ExecuteOnLeader<Service> for v1::ReleaseIdentifierRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::ReleaseIdentifierResponse, Failure> {
        let (_, done) = execute(calls, messages::release_identifier(self)?, call, permit).await?;
        Ok(v1::ReleaseIdentifierResponse {
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

impl ExecuteOnLeader<Service> for v1::RedeemVerificationCodeRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::RedeemVerificationCodeResponse, Failure> {
        let mutation = messages::redeem_verification_code(self)?;
        let Operation::Identifier(IdentifierOperation::RedeemCode(redemption)) = &mutation.operation else {
            return Err(Failure::new(
                Reason::Internal,
                "the request does not redeem a code",
            ));
        };
        let (code, mask) = (redemption.code.clone(), mutation.mask.clone());
        let (realm, done) = execute(calls, mutation, call, permit).await?;
        let stored = StoredCodes::read(calls, &done)?;
        let stamp = stored.find(&code).and_then(|stored| stored.session_stamp);
        Ok(v1::RedeemVerificationCodeResponse {
            session_stamp: stamp.map(|stamp| stamp.to_string()).unwrap_or_default(),
            account: Some(mask.apply(account_messages::to_message(&realm, done.account))),
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

/// The seed of the verification code that this operation creates.
fn verification_code_seed(operation: &Operation) -> Option<Secret<RequestId>> {
    match operation {
        Operation::Identifier(IdentifierOperation::CreateCode(new)) => Some(new.seed.clone()),
        _ => None,
    }
}

impl ExecuteOnLeader<Service> for v1::CreateVerificationCodeRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::CreateVerificationCodeResponse, Failure> {
        let mutation = messages::create_verification_code(self)?;
        let Some(seed) = verification_code_seed(&mutation.operation) else {
            return Err(Failure::new(
                Reason::Internal,
                "the request does not create a code",
            ));
        };
        let (_, done) = execute(calls, mutation, call, permit).await?;
        let codes = StoredCodes::read(calls, &done)?;
        let realm = &codes.realm.value;
        let code = accounts::verification_code(realm, &call.caller, &done.account.id, &seed);
        let stored = codes.find(&code);
        let recipient = stored.and_then(|stored| accounts::code_recipient(realm, &done.account, stored));
        Ok(v1::CreateVerificationCodeResponse {
            expire_time: stored.map(|stored| time::timestamp(stored.expire_time)),
            recipient: recipient.unwrap_or_default().to_owned(),
            code: code.0,
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, codes.index),
        })
    }
}

/// The codes of an account after a request. Responses come from them, so a retry gets the same one.
struct StoredCodes {
    realm: Arc<Versioned<Realm>>,
    codes: Vec<VerificationCode>,
    /// The log index at which they were read.
    index: u64,
}

impl StoredCodes {
    fn read(calls: &Calls, done: &Done) -> Result<Self, Failure> {
        let unreadable = |error: EngineError| calls.shard.stop_on_unreadable_row(&error);
        let (view, index) = calls.shard.group.view_at().map_err(unreadable)?;
        let realm = realms::by_number(&calls.shard, &view, done.realm)?;
        let rows = calls.shard.rows(view, realm.clone());
        let codes = rows
            .get::<kind::VerificationCodes>(&done.account.id)
            .map_err(unreadable)?;
        let codes = codes.map(|row| row.value).unwrap_or_default();
        Ok(StoredCodes { realm, codes, index })
    }

    fn find(&self, code: &Secret<String>) -> Option<&VerificationCode> {
        self.codes
            .iter()
            .find(|stored| accounts::matches_stored_code(stored, code))
    }
}
