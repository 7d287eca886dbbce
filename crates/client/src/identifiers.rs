//! The methods of IdentifierService. A mutation without a request id gets a new one. If a read's
//! request has no consistency, it gets the one of its `CallOptions`.

use holdfast_api::v1;
use holdfast_api::v1::identifier_service_client::IdentifierServiceClient;
use tonic::transport::Channel;

use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::error::ClientError;

fn service(channel: Channel) -> IdentifierServiceClient<Channel> {
    IdentifierServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// Says whether an identifier is free, taken or in quarantine, and which account has or had it.
    /// Do not show the answer to strangers: it tells them who has an account.
    pub async fn check_identifier(
        &self,
        mut request: v1::CheckIdentifierRequest,
        options: &CallOptions,
    ) -> Result<v1::CheckIdentifierResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.read(request, options, |channel, request| async move {
            service(channel).check_identifier(request).await
        })
        .await
    }

    /// Ends the quarantine of an identifier early.
    pub async fn release_identifier(
        &self,
        request: v1::ReleaseIdentifierRequest,
        options: &CallOptions,
    ) -> Result<v1::ReleaseIdentifierResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).release_identifier(request).await },
        )
        .await
    }

    /// Creates a code to send to an identifier, whose owner returns it as a proof of control.
    pub async fn create_verification_code(
        &self,
        request: v1::CreateVerificationCodeRequest,
        options: &CallOptions,
    ) -> Result<v1::CreateVerificationCodeResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).create_verification_code(request).await },
        )
        .await
    }

    /// Verifies the identifier for which a code was created.
    pub async fn redeem_verification_code(
        &self,
        request: v1::RedeemVerificationCodeRequest,
        options: &CallOptions,
    ) -> Result<v1::RedeemVerificationCodeResponse, ClientError> {
        self.mutate(
            request,
            |m| &mut m.request_id,
            options,
            |channel, request| async move { service(channel).redeem_verification_code(request).await },
        )
        .await
    }
}
