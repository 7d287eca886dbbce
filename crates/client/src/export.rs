//! An export: all accounts of a realm, as of one position in the change log.
//!
//! Opening an export is retried like any call. Once it has returned accounts, a failure ends it,
//! because a new stream would have a different position. The caller then has to start again.

use holdfast_api::v1;
use holdfast_api::v1::export_accounts_response::Payload;
use tonic::{Code, Streaming};

use crate::call::CallEffect;
use crate::client::Client;
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};
use crate::methods::account_service;
use crate::stream::next_export_message;

/// A running export.
pub struct Export {
    /// The position of the export in the change log.
    pub header: v1::ExportHeader,
    stream: Streaming<v1::ExportAccountsResponse>,
}

impl Client {
    /// Opens an export. The deadline of `options` applies only to opening it.
    pub async fn export_accounts(
        &self,
        mut request: v1::ExportAccountsRequest,
        options: &CallOptions,
    ) -> Result<Export, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        let needs_secrets = request.include_secrets;
        let (header, stream) = self
            .new_call(options, CallEffect::Read)
            .open_stream(request, into_export_header, |channel, request| async move {
                account_service(channel).export_accounts(request).await
            })
            .await?;
        if needs_secrets && !header.secrets {
            return Err(ClientError::server_too_old("the export has no secrets"));
        }
        Ok(Export { header, stream })
    }
}

impl Export {
    /// The next accounts, or `None` after the last ones.
    pub async fn next_batch(&mut self) -> Result<Option<Vec<v1::Account>>, ClientError> {
        Ok(self.next_with_secrets().await?.map(|batch| batch.accounts))
    }

    /// Like [`next_batch`](Self::next_batch), with the secrets if the request has asked for them.
    pub async fn next_with_secrets(&mut self) -> Result<Option<v1::ExportBatch>, ClientError> {
        loop {
            let message = next_export_message(&mut self.stream).await?;
            match message.map(|message| message.payload) {
                None => return Ok(None),
                Some(Some(Payload::Batch(batch))) => {
                    return Ok(Some(batch));
                }
                // An unknown kind of message, from a later release.
                Some(None) => {}
                Some(Some(Payload::Header(_))) => {
                    return Err(ClientError::local(
                        Code::Internal,
                        "the service sent a second header during an export",
                        Outcome::NotApplied,
                    ));
                }
            }
        }
    }
}

fn into_export_header(first: v1::ExportAccountsResponse) -> Option<v1::ExportHeader> {
    match first.payload {
        Some(Payload::Header(header)) => Some(header),
        _ => None,
    }
}
