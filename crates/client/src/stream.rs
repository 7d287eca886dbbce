//! Streams of responses. Opening one is retried like any call, until its first message has arrived.

use std::future::Future;
use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use crate::call::Call;
use crate::error::{ClientError, Outcome};

/// Maximum time between two messages of an export.
const EXPORT_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long opening a stream waits for the first list of nearby nodes.
const NODE_LIST_WAIT_MAX: Duration = Duration::from_secs(1);

impl Call<'_> {
    /// Opens a stream and reads its first message. `header_of` returns what the caller needs from
    /// that message, or `None` if it is not the message that begins such a stream. The deadline
    /// applies only to opening the stream.
    pub(crate) async fn open_stream<M, T, H, F, S>(
        self,
        message: M,
        header_of: fn(T) -> Option<H>,
        send: S,
    ) -> Result<(H, Streaming<T>), ClientError>
    where
        M: Clone,
        S: Fn(Channel, Request<M>) -> F,
        F: Future<Output = Result<Response<Streaming<T>>, Status>>,
    {
        // A stream stays on its node, so wait briefly until the nearby nodes are known.
        if let Some(nearby) = self.nearby {
            let mut has_asked = nearby.has_asked.subscribe();
            drop(tokio::time::timeout(NODE_LIST_WAIT_MAX, has_asked.wait_for(|has| *has)).await);
        }
        let call = Call {
            opens_stream: true,
            ..self
        };
        call.run(message, |channel, request| {
            let response = send(channel, request);
            async move {
                let (metadata, mut stream, extensions) = response.await?.into_parts();
                let Some(first) = stream.message().await? else {
                    return Err(Status::unavailable("the stream ended before its first message"));
                };
                match header_of(first) {
                    Some(header) => Ok(Response::from_parts(metadata, (header, stream), extensions)),
                    None => Err(Status::internal("the stream did not begin with its header")),
                }
            }
        })
        .await
    }
}

/// The next message of an export, or `None` after the last one.
pub(crate) async fn next_export_message<T>(stream: &mut Streaming<T>) -> Result<Option<T>, ClientError> {
    let message = match tokio::time::timeout(EXPORT_IDLE_TIMEOUT, stream.message()).await {
        Ok(message) => message,
        Err(_) => Err(Status::unavailable(
            "the service stopped sending during an export",
        )),
    };
    message.map_err(|status| {
        let mut error = ClientError::from_status(&status);
        error.outcome = Outcome::NotApplied;
        error
    })
}
