//! PrivacyService. `consent`, `consumers` and `receipt` implement its calls.

use holdfast_node_streams::personal_data;
use holdfast_wire::convert::privacy as messages;
use holdfast_wire::v1;
use holdfast_wire::v1::privacy_service_server::PrivacyService;
use tonic::{Request, Response, Status};

use super::Service;
use super::handlers::handlers;

#[tonic::async_trait]
impl PrivacyService for Service {
    handlers! {
        read list_consents(ListConsentsRequest);
        read batch_get_purpose_keys(BatchGetPurposeKeysRequest);
        read get_erasure_receipt(GetErasureReceiptRequest);
        mutate record_consent(RecordConsentRequest),
            |message| messages::record_consent(message, Default::default());
        mutate acknowledge_changes(AcknowledgeChangesRequest),
            |message| messages::acknowledge_changes(&message);
    }

    type ExportPersonalDataStream = personal_data::PersonalDataStream;

    async fn export_personal_data(
        &self,
        request: Request<v1::ExportPersonalDataRequest>,
    ) -> Result<Response<personal_data::PersonalDataStream>, Status> {
        self.call(request, async |message, call, permit| {
            let about = messages::parse_account_read(&message.name, message.consistency, message.context)?;
            personal_data::start(
                &self.streams,
                about,
                message.include_session_values,
                &call,
                permit,
            )
            .await
        })
        .await
    }
}
