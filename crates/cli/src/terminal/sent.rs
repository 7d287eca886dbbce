//! The request ID of the change that this command has sent.
//!
//! A node may apply a change although the command that sent it has been interrupted. A retry with a
//! new request ID could then create a second account. So the ID is generated here, not in the
//! client, and the message after an interruption can name it.

use std::sync::OnceLock;

use holdfast_client::new_request_id;

/// Set just before a change is sent. A command sends at most one change with a request ID.
static SENT_REQUEST: OnceLock<SentRequest> = OnceLock::new();

struct SentRequest {
    request_id: String,
    is_new: bool,
}

/// The request ID for a change that is about to be sent: the given one, or a new one.
pub(crate) fn request_id(given: Option<&str>) -> String {
    let request_id = given.map_or_else(|| new_request_id().to_string(), str::to_owned);
    let _ = SENT_REQUEST.set(SentRequest {
        request_id: request_id.clone(),
        is_new: given.is_none(),
    });
    request_id
}

/// The request ID that was sent, if any.
pub(crate) fn sent_request_id() -> Option<&'static str> {
    SENT_REQUEST.get().map(|sent| sent.request_id.as_str())
}

/// Whether this request ID was generated here, so that no earlier command can have used it.
pub(crate) fn was_generated_by_this_process(request_id: &str) -> bool {
    SENT_REQUEST
        .get()
        .is_some_and(|sent| sent.is_new && sent.request_id == request_id)
}
