//! The methods of CredentialService. A mutation without a request id gets a new one. If a read's
//! request has no consistency, it gets the one of its `CallOptions`.

use holdfast_api::v1;
use holdfast_api::v1::credential_service_client::CredentialServiceClient;
use tonic::transport::Channel;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::error::ClientError;

fn service(channel: Channel) -> CredentialServiceClient<Channel> {
    CredentialServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// Adds a credential to an account.
    pub async fn add_credential(
        &self,
        request: v1::AddCredentialRequest,
        options: &CallOptions,
    ) -> Result<v1::AddCredentialResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).add_credential(request).await },
        )
        .await
    }

    /// Replaces a credential, such as an old password hash at a login.
    pub async fn replace_credential(
        &self,
        request: v1::ReplaceCredentialRequest,
        options: &CallOptions,
    ) -> Result<v1::ReplaceCredentialResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).replace_credential(request).await },
        )
        .await
    }

    /// Removes a credential permanently.
    pub async fn revoke_credential(
        &self,
        request: v1::RevokeCredentialRequest,
        options: &CallOptions,
    ) -> Result<v1::RevokeCredentialResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).revoke_credential(request).await },
        )
        .await
    }

    /// Lists the credentials of an account without their secrets.
    pub async fn list_credentials(
        &self,
        mut request: v1::ListCredentialsRequest,
        options: &CallOptions,
    ) -> Result<v1::ListCredentialsResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).list_credentials(request).await
        })
        .await
    }

    /// Reads all that a login needs: the account that has an identifier or a name, its state, and
    /// its credentials with their secrets.
    pub async fn get_login_record(
        &self,
        mut request: v1::GetLoginRecordRequest,
        options: &CallOptions,
    ) -> Result<v1::GetLoginRecordResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).get_login_record(request).await
        })
        .await
    }

    /// Records a login that has succeeded or failed.
    pub async fn record_login(
        &self,
        request: v1::RecordLoginRequest,
        options: &CallOptions,
    ) -> Result<v1::RecordLoginResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).record_login(request).await },
        )
        .await
    }
}
