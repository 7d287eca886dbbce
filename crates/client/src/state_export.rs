//! The whole state of a node as a stream, which backups store.
//!
//! Opening the stream is retried like any call. Later failures end it, because another stream would
//! have another position.

use bytes::Bytes;
use holdfast_api::v1;
use holdfast_api::v1::export_state_response::Payload;
use tonic::{Code, Streaming};

use crate::call::CallEffect;
use crate::cluster::{NodeClient, cluster_service};
use crate::config::CallOptions;
use crate::error::{ClientError, Outcome};
use crate::stream::next_export_message;

/// A running export of a node's state.
pub struct StateExport {
    /// The header that describes the exported state.
    pub header: v1::StateHeader,
    stream: Streaming<v1::ExportStateResponse>,
}

impl NodeClient {
    /// Opens a stream of everything that the node stores. The deadline of `options` applies only to
    /// opening it.
    pub async fn export_state(
        &self,
        request: v1::ExportStateRequest,
        options: &CallOptions,
    ) -> Result<StateExport, ClientError> {
        let (header, stream) = self
            .new_call(options, CallEffect::Read)
            .open_stream(request, into_state_header, |channel, request| async move {
                cluster_service(channel).export_state(request).await
            })
            .await?;
        Ok(StateExport { header, stream })
    }
}

impl StateExport {
    /// The next chunk, or `None` after the last one.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, ClientError> {
        let message = next_export_message(&mut self.stream).await?;
        match message.map(|message| message.payload) {
            None => Ok(None),
            Some(Some(Payload::Chunk(chunk))) => Ok(Some(chunk)),
            // An unknown message may contain a part of the state. Without it, the copy would be
            // incomplete.
            Some(_) => Err(ClientError::local(
                Code::Internal,
                "the node sent a message that this release does not know; use the node's release",
                Outcome::NotApplied,
            )),
        }
    }
}

fn into_state_header(first: v1::ExportStateResponse) -> Option<v1::StateHeader> {
    match first.payload {
        Some(Payload::Header(header)) => Some(header),
        _ => None,
    }
}
