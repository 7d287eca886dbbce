//! The first connection to a destination.

use std::time::{Duration, Instant};

use holdfast_external::{AttemptError, Error, ErrorKind, Notify, Outage};

/// Retries the first connection to a destination until it succeeds. After `connect_timeout`, a
/// transient error is returned too, because the address may be wrong.
pub(crate) async fn retry_first_connect<T, F>(
    name: &str,
    connect_timeout: Duration,
    notify: Notify,
    attempt: impl Fn() -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, AttemptError>>,
{
    let end = Instant::now() + connect_timeout;
    let mut outage = Outage::new(notify);
    loop {
        let why = match attempt().await {
            Ok(found) => return Ok(found),
            Err(AttemptError::Lasting(failure)) => return Err(add_destination_name(name, failure)),
            Err(AttemptError::Passing(why)) => format!("{name}: {why}"),
        };
        if Instant::now() >= end {
            let hint = "check --to; if it is right, the same command may succeed later";
            return Err(Error::new(ErrorKind::Unavailable, why).hint(hint));
        }
        outage.wait(&why).await;
    }
}

/// Adds the destination's name to the message of a failure.
pub(crate) fn add_destination_name(name: &str, mut failure: Error) -> Error {
    failure.message = format!("{name}: {}", failure.message);
    failure
}
