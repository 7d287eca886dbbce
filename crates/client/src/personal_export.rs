//! Everything that is stored about one person, as a stream.
//!
//! Opening the stream is retried like any call. Later failures end it, because another stream would
//! read a different snapshot.

use holdfast_api::v1;
use holdfast_api::v1::privacy_service_client::PrivacyServiceClient;
use tonic::Streaming;

use crate::call::CallEffect;
use crate::client::{Client, RESPONSE_BYTES_MAX};
use crate::config::CallOptions;
use crate::error::ClientError;
use crate::stream::next_export_message;

/// A running export of a person's data.
pub struct PersonalExport {
    first: Option<v1::ExportPersonalDataResponse>,
    stream: Streaming<v1::ExportPersonalDataResponse>,
}

impl Client {
    /// Opens an export of a person's data. The deadline of `options` applies only to opening it.
    pub async fn export_personal_data(
        &self,
        mut request: v1::ExportPersonalDataRequest,
        options: &CallOptions,
    ) -> Result<PersonalExport, ClientError> {
        request.consistency = request.consistency.or_else(|| options.consistency.clone());
        let (first, stream) = self
            .new_call(options, CallEffect::Read)
            .open_stream(request, Some, |channel, request| async move {
                let service = PrivacyServiceClient::new(channel);
                let mut service = service.max_decoding_message_size(RESPONSE_BYTES_MAX);
                service.export_personal_data(request).await
            })
            .await?;
        let first = Some(first);
        Ok(PersonalExport { first, stream })
    }
}

impl PersonalExport {
    /// The next message, or `None` once the export is complete. There is at least one.
    pub async fn next_message(&mut self) -> Result<Option<v1::ExportPersonalDataResponse>, ClientError> {
        match self.first.take() {
            None => next_export_message(&mut self.stream).await,
            first => Ok(first),
        }
    }
}
