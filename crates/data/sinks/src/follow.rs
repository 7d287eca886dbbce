//! Hands the cluster's stream of changes to a sink, and stores the position after each batch.

use holdfast_client::v1::watch_accounts_request::Start;
use holdfast_client::{CallOptions, Client, ClientError, v1};
use holdfast_external::{Acknowledger, Error, ErrorKind, Notify};

use crate::cursor::CursorFile;
use crate::encoding::new_unique_name;
use crate::feed::ReadAheadFeed;
use crate::sink::{RefusedCursor, Sink, Written};

/// Writes the changes that `request` asks for to `sink`, until its reader wants no more.
///
/// The stream begins at the sink's own position, or else at the one in `cursor_file`. The start in
/// `request` counts only if neither has one. `call` applies to opening the stream. `acknowledger`
/// gets each position once the sink and the cursor file have it.
///
/// # Errors
/// If the stream cannot be opened, or a person must act. Once the stream is open, this waits for a
/// cluster or a destination that is down.
pub async fn follow(
    client: &Client,
    request: v1::WatchAccountsRequest,
    call: &CallOptions,
    sink: &mut dyn Sink,
    cursor_file: Option<&CursorFile>,
    acknowledger: Option<&Acknowledger>,
    notify: Notify,
) -> Result<(), Error> {
    let copying = Box::pin(copy_changes(
        client,
        request,
        call,
        sink,
        cursor_file,
        acknowledger,
        notify,
    ));
    let Some(acknowledger) = acknowledger else {
        return copying.await;
    };
    tokio::select! {
        biased;
        error = Box::pin(acknowledger.run()) => Err(error),
        ended = copying => ended,
    }
}

async fn copy_changes(
    client: &Client,
    mut request: v1::WatchAccountsRequest,
    call: &CallOptions,
    sink: &mut dyn Sink,
    cursor_file: Option<&CursorFile>,
    acknowledger: Option<&Acknowledger>,
    notify: Notify,
) -> Result<(), Error> {
    let mut snapshot = None;
    if let Some(stored) = cursor_file.map(CursorFile::read).transpose()?.flatten() {
        request.start = Some(Start::Cursor(stored.cursor.into()));
        snapshot = stored.snapshot;
    }
    let snapshot = snapshot.unwrap_or_else(new_unique_name);
    request.include_accounts |= sink.needs_accounts();
    loop {
        request.start = sink.start().or(request.start);
        let opened = client.watch_accounts(request.clone(), call).await;
        let stream = opened.map_err(|error| with_cursor_hint(error, sink))?;
        let mut feed = ReadAheadFeed::start(stream, snapshot.clone(), notify);
        loop {
            let batch = feed.next().await.map_err(|error| with_cursor_hint(error, sink))?;
            let (cursor, is_in_snapshot) = (batch.cursor.clone(), batch.is_in_snapshot);
            match sink.write(batch).await? {
                Written::Stored => {}
                Written::NoLongerWanted => return Ok(()),
                Written::DestinationBehind => break,
            }
            if let Some(file) = cursor_file {
                file.store(&cursor, is_in_snapshot.then_some(snapshot.as_str()))?;
            }
            if let Some(acknowledger) = acknowledger.filter(|_| !is_in_snapshot) {
                acknowledger.committed(cursor);
            }
        }
    }
}

/// Converts a client error, and adds a hint if the cluster refused the cursor.
fn with_cursor_hint(error: ClientError, sink: &dyn Sink) -> Error {
    let is_about_cursor = error.violations.iter().any(|wrong| wrong.field == "cursor");
    let refused = match error.reason.as_str() {
        // Only login events are lost, so the copy needs no new snapshot.
        "CURSOR_EXPIRED" if error.metadata.get("log").is_some_and(|log| log == "logins") => {
            let hint = "run the command without --logins until it has caught up, or begin with a new cursor";
            return Error {
                message: error.to_string(),
                hint: Some(hint.to_owned()),
                kind: ErrorKind::Cluster(Box::new(error)),
            };
        }
        "CURSOR_EXPIRED" => Some(RefusedCursor::Expired),
        "INVALID_FIELD" if is_about_cursor => Some(RefusedCursor::OtherStream),
        _ => None,
    };
    let advice = |refused| {
        sink.refused_cursor_hint(refused)
            .unwrap_or_else(|| cursor_file_hint(refused, &error))
    };
    Error {
        message: error.to_string(),
        hint: refused.map(advice),
        kind: ErrorKind::Cluster(Box::new(error)),
    }
}

/// The hint for a refused cursor that came from the cursor file, not from the sink.
fn cursor_file_hint(refused: RefusedCursor, error: &ClientError) -> String {
    match refused {
        RefusedCursor::Expired => format!(
            "delete the cursor file, if there is one, and begin again with --snapshot{}",
            oldest_available_time_hint(error)
        ),
        RefusedCursor::OtherStream => {
            "the cursor file belongs to another cluster, realm or set of filters; name another file, or \
             delete it and begin again with --snapshot"
                .to_owned()
        }
    }
}

/// A hint with the earliest time for `--since`. Empty if the error does not state it.
fn oldest_available_time_hint(error: &ClientError) -> String {
    let oldest = error
        .metadata
        .get("oldest_time_ms")
        .and_then(|millis| millis.parse().ok());
    let Some(oldest) = oldest.and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok()) else {
        return String::new();
    };
    format!("; all changes since {oldest} are kept")
}
