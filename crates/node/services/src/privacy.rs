//! PrivacyService. `consent`, `consumers` and `receipt` implement its calls.

use holdfast_node_calls::streams::personal_data;
use holdfast_wire::convert::privacy as messages;
use holdfast_wire::v1;
use tonic::Request;

use super::Service;
use super::handlers::handlers;
use crate::call_group::CallFuture;

handlers! {
    read ListConsentsRequest;
    read BatchGetPurposeKeysRequest;
    read GetErasureReceiptRequest;
    mutate RecordConsentRequest,
        |message| messages::record_consent(message, Default::default());
    mutate AcknowledgeChangesRequest,
        |message| messages::acknowledge_changes(&message);
    stream ExportPersonalDataRequest, export_personal_data;
}

fn export_personal_data(
    service: &Service,
    request: Request<v1::ExportPersonalDataRequest>,
) -> CallFuture<'_, personal_data::PersonalDataStream> {
    service.start_stream(request, async |message, call, permit| {
        let about = messages::parse_account_read(&message.name, message.consistency, message.context)?;
        personal_data::start(
            &service.streams,
            about,
            message.include_session_values,
            &call,
            permit,
        )
        .await
    })
}
