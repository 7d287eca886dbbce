//! The methods of AccessService. If a read's request has no consistency, it gets the one of its
//! `CallOptions`.

use holdfast_api::v1;
use holdfast_api::v1::access_service_client::AccessServiceClient;
use tonic::transport::Channel;

use crate::call::Effect;
use crate::client::{ANSWER_BYTES_MAX, Client};
use crate::config::CallOptions;
use crate::error::ClientError;

fn service(channel: Channel) -> AccessServiceClient<Channel> {
    AccessServiceClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

impl Client {
    /// The name by which the cluster knows this client, and its roles.
    pub async fn get_caller(
        &self,
        mut request: v1::GetCallerRequest,
        options: &CallOptions,
    ) -> Result<v1::GetCallerResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.admin_call(options, Effect::Read)?
            .run(request, |channel, request| async move {
                service(channel).get_caller(request).await
            })
            .await
    }

    /// The rules that give callers their roles.
    pub async fn get_access(
        &self,
        mut request: v1::GetAccessRequest,
        options: &CallOptions,
    ) -> Result<v1::GetAccessResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.admin_call(options, Effect::Read)?
            .run(request, |channel, request| async move {
                service(channel).get_access(request).await
            })
            .await
    }

    /// Changes rules. There is no request id: if the outcome is unknown, read the rules and
    /// compare.
    pub async fn update_access(
        &self,
        request: v1::UpdateAccessRequest,
        options: &CallOptions,
    ) -> Result<v1::UpdateAccessResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).update_access(request).await
            })
            .await
    }

    /// Revokes a certificate, or accepts it again. If the outcome is unknown, repeat the call.
    pub async fn revoke_certificate(
        &self,
        request: v1::RevokeCertificateRequest,
        options: &CallOptions,
    ) -> Result<v1::RevokeCertificateResponse, ClientError> {
        self.admin_call(options, Effect::Plain)?
            .run(request, |channel, request| async move {
                service(channel).revoke_certificate(request).await
            })
            .await
    }

    /// A page of the audit log, newest records first.
    pub async fn list_audit_records(
        &self,
        mut request: v1::ListAuditRecordsRequest,
        options: &CallOptions,
    ) -> Result<v1::ListAuditRecordsResponse, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        self.admin_call(options, Effect::Read)?
            .run(request, |channel, request| async move {
                service(channel).list_audit_records(request).await
            })
            .await
    }
}
