//! CredentialService: the passwords and other credentials that a login service checks.
//!
//! Only [`login_rows::login_record`] returns secrets.

use std::sync::Arc;

use holdfast_accounts::{self as accounts, ItemStepResults, View as _, kind};
use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::mutations::execute;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_calls::{Calls, audit};
use holdfast_node_shard::write::Done;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema::RowView;
use holdfast_types::{AccountId, CredentialId};
use holdfast_wire::convert::credentials as messages;
use holdfast_wire::convert::mutations;
use holdfast_wire::{convert, v1};

use super::handlers::handlers;
use super::{Service, login_rows};
use crate::exchange::{Afterwards, TypedExchange};
use crate::jobs::Local;
use crate::leader_reads::{self, Read};

handlers! {
    mutate AddCredentialRequest, messages::add_credential;
    mutate ReplaceCredentialRequest, messages::replace_credential;
    mutate RevokeCredentialRequest, messages::revoke_credential;
    read ListCredentialsRequest;
    read BeginLoginRequest;
    mutate RecordLoginRequest, messages::record_login;
    mutate CompleteLoginRequest, messages::complete_login;
    local GetLoginRecordRequest;
}

impl Local for v1::GetLoginRecordRequest {
    type Response = v1::GetLoginRecordResponse;

    async fn answer_here(
        self,
        service: &Service,
        call: &Call,
    ) -> Result<v1::GetLoginRecordResponse, Failure> {
        let has_secrets = !self.credential_kinds.is_empty();
        let context = self.context.clone().unwrap_or_default();
        let mut read = TypedExchange::of_read(self);
        leader_reads::answer(&service.calls, &mut read, call, Afterwards::Discard).await?;
        let mut record = read.response.decoded();
        service.redactor(call).redact(&mut record.account);
        // This node audits the read, even if the leader has answered it.
        if has_secrets {
            audit::record_credentials_read(&service.calls, call, context, &record.name);
        }
        Ok(record)
    }
}

impl Read for v1::ListCredentialsRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::ListCredentialsResponse, Failure> {
        login_rows::read_credential_list(&calls.shard, messages::list_credentials(self)?, call.deadline).await
    }
}

impl Read for v1::BeginLoginRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::BeginLoginResponse, Failure> {
        login_rows::begin_login(&calls.shard, messages::begin_login(self)?, call.deadline).await
    }
}

impl Read for v1::GetLoginRecordRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<v1::GetLoginRecordResponse, Failure> {
        login_rows::login_record(&calls.shard, messages::get_login_record(self)?, call.deadline).await
    }
}

/// Executes a mutation. Returns its result, the rows after it, and their log index.
async fn execute_and_view_rows(
    calls: &Calls,
    mutation: mutations::WriteRequest,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<(Done, RowView, u64), Failure> {
    let (_, done) = execute(calls, mutation, call, permit).await?;
    let view = calls.shard.group.view_at();
    let (view, index) = view.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
    let realm = realms::by_number(&calls.shard, &view, done.realm)?;
    Ok((done, calls.shard.rows(view, realm), index))
}

/// The current state of a credential, without its secrets. `None`: it was revoked.
fn read_credential(
    shard: &Shard,
    rows: &RowView,
    account: &AccountId,
    id: CredentialId,
) -> Result<Option<v1::Credential>, Failure> {
    let (credentials, _) =
        accounts::read_credentials(rows, account).map_err(|error| shard.stop_on_unreadable_row(&error))?;
    let found = credentials.into_iter().find(|credential| credential.id == id);
    Ok(found.map(|credential| messages::to_message(credential, false)))
}

/// The ID of the credential that a mutation adds or replaces.
fn credential_id_of(operation: &accounts::Operation) -> Option<CredentialId> {
    match operation {
        accounts::Operation::AddCredential { id, .. } => Some(*id),
        accounts::Operation::ReplaceCredential(replacement) => Some(replacement.id),
        _ => None,
    }
}

/// Implements the mutations whose response contains the credential.
macro_rules! credential_mutations {
    ($($request:ident => $convert:path;)*) => {
        $(
            impl ExecuteOnLeader<Service> for v1::$request {
                async fn run(
                    self,
                    calls: &Calls,
                    call: &Call,
                    permit: Option<Arc<Permit>>,
                ) -> Result<Self::Response, Failure> {
                    let mutation = $convert(self)?;
                    let id = credential_id_of(&mutation.operation);
                    let (done, rows, index) = execute_and_view_rows(calls, mutation, call, permit).await?;
                    let credential = match id {
                        Some(id) => read_credential(&calls.shard, &rows, &done.account.id, id)?,
                        None => None,
                    };
                    Ok(Self::Response {
                        credential,
                        revision: done.revision,
                        consistency_token: calls.shard.token(done.realm, index),
                    })
                }
            }
        )*
    };
}

credential_mutations! {
    AddCredentialRequest => messages::add_credential;
    ReplaceCredentialRequest => messages::replace_credential;
}

impl ExecuteOnLeader<Service> for v1::RevokeCredentialRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::RevokeCredentialResponse, Failure> {
        let (_, done) = execute(calls, messages::revoke_credential(self)?, call, permit).await?;
        Ok(v1::RevokeCredentialResponse {
            revision: done.revision,
            consistency_token: calls.shard.token(done.realm, done.index),
        })
    }
}

impl ExecuteOnLeader<Service> for v1::RecordLoginRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::RecordLoginResponse, Failure> {
        Ok(execute_login(calls, messages::record_login(self)?, call, permit)
            .await?
            .0)
    }
}

impl ExecuteOnLeader<Service> for v1::CompleteLoginRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        permit: Option<Arc<Permit>>,
    ) -> Result<v1::CompleteLoginResponse, Failure> {
        let has_session = self.result() == v1::LoginResult::Success;
        let (recorded, session) = execute_login(calls, messages::complete_login(self)?, call, permit).await?;
        Ok(v1::CompleteLoginResponse {
            activity: recorded.activity,
            state: recorded.state,
            consistency_token: recorded.consistency_token,
            session_etag: match has_session {
                true => session.revision.to_string(),
                false => String::new(),
            },
            session_expire_time: session.expire_time.map(convert::time::timestamp),
        })
    }
}

/// Records a login. Also returns the result of writing its session.
async fn execute_login(
    calls: &Calls,
    login: mutations::WriteRequest,
    call: &Call,
    permit: Option<Arc<Permit>>,
) -> Result<(v1::RecordLoginResponse, ItemStepResults), Failure> {
    let (done, rows, index) = execute_and_view_rows(calls, login, call, permit).await?;
    let row = rows
        .get::<kind::Activity>(&done.account.id)
        .map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
    let activity = row.map(|row| row.value).unwrap_or_default();
    let response = v1::RecordLoginResponse {
        activity: Some(messages::activity_to_message(activity)),
        state: convert::accounts::state(done.account.state()).into(),
        consistency_token: calls.shard.token(done.realm, index),
    };
    Ok((response, done.items))
}
