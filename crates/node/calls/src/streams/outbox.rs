//! The bounded buffer of responses that a stream's caller has not read yet.
//!
//! An outbox holds only a few responses, which gives backpressure. A caller can also stop reading
//! and keep its connection open, because its HTTP/2 library still answers pings. So the producer
//! waits for space only for a limited time. The error that then ends the stream does not wait: if
//! there is no space for it, it replaces the unread responses.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Stream;
use futures::stream::poll_fn;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::lifecycle::Phase;
use holdfast_node_shard::Shard;
use holdfast_wire::status::{OutcomeView, Problem, Reason};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::sync::mpsc::error::TrySendError;
use tonic::Status;

/// The producer's end of a stream.
pub(crate) struct Outbox<T> {
    sender: mpsc::Sender<Result<T, Status>>,
    unread: Arc<Mutex<UnreadResponses<T>>>,
    timeout: Duration,
}

/// The responses that the caller has not read.
enum UnreadResponses<T> {
    Answers(mpsc::Receiver<Result<T, Status>>),
    /// The unread answers were dropped. Only this error is left.
    Failed(Option<Status>),
}

/// The caller's end of a stream. It is dropped when the caller disconnects. Then the producer must
/// not wait any longer, because it holds a permit and perhaps an open view.
struct Reader<T>(Arc<Mutex<UnreadResponses<T>>>);

impl<T> Reader<T> {
    fn unread(&self) -> MutexGuard<'_, UnreadResponses<T>> {
        self.0.lock()
    }
}

impl<T> Drop for Reader<T> {
    fn drop(&mut self) {
        *self.unread() = UnreadResponses::Failed(None);
    }
}

impl<T: Send + 'static> Outbox<T> {
    /// An outbox for at most `room` unread responses. The caller must read one within `timeout`.
    pub(crate) fn new(room: usize, timeout: Duration) -> Self {
        let (sender, receiver) = mpsc::channel(room);
        Outbox {
            sender,
            unread: Arc::new(Mutex::new(UnreadResponses::Answers(receiver))),
            timeout,
        }
    }

    /// The stream that the caller reads. Once the node has failed, the stream ends with an error
    /// instead of the unread answers.
    pub(crate) fn response_stream(
        &self,
        shard: Arc<Shard>,
    ) -> impl Stream<Item = Result<T, Status>> + Send + 'static {
        let reader = self.reader();
        poll_fn(move |context| {
            let mut unread = reader.unread();
            let answer = ready!(unread.poll(context));
            let health_failure = answer.as_ref().and_then(|_| shard.health_failure());
            Poll::Ready(match health_failure {
                Some(health_failure) => {
                    *unread = UnreadResponses::Failed(None);
                    Some(Err(health_failure.into()))
                }
                None => answer,
            })
        })
    }

    fn reader(&self) -> Reader<T> {
        Reader(self.unread.clone())
    }

    /// Adds an answer, as soon as there is space.
    ///
    /// # Errors
    /// If the caller has disconnected, or has read nothing for too long.
    pub(crate) async fn send(&self, answer: T) -> Result<(), Failure> {
        match tokio::time::timeout(self.timeout, self.sender.send(Ok(answer))).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(Failure::new(Reason::NodeNotServing, "the caller has left")),
            Err(_) => Err(self.read_timeout_error()),
        }
    }

    /// Runs `work`, which adds the answers, and waits until the caller has read all of them.
    ///
    /// # Errors
    /// The errors of `work`. Also if the caller does not read the last answers, or the node stops
    /// before `work` is done.
    pub(crate) async fn produce_and_wait_until_read(
        &self,
        shard: &Shard,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let mut stop = std::pin::pin!(shard.node.lifecycle.reached(Phase::Stopping));
        tokio::select! {
            biased;
            () = &mut stop => {
                let why = "this node is stopping; open the stream on another node";
                return Err(Failure::new(Reason::NodeNotServing, why));
            }
            done = work => done?,
        }
        tokio::select! {
            biased;
            // The node is stopping, but all responses are queued and the caller can still read
            // them.
            () = &mut stop => Ok(()),
            read = self.wait_until_read() => read,
        }
    }

    /// Waits until the caller has read all answers.
    pub(crate) async fn wait_until_read(&self) -> Result<(), Failure> {
        let all = self.sender.reserve_many(self.sender.max_capacity());
        match tokio::time::timeout(self.timeout, all).await {
            // An error means that the caller has disconnected, so there is nothing to wait for.
            Ok(_) => Ok(()),
            Err(_) => Err(self.read_timeout_error()),
        }
    }

    /// Ends the stream. If `result` is an error and the buffer is full, the error replaces the
    /// unread responses.
    pub(crate) fn end(self, result: Result<(), Failure>) {
        let Err(failure) = result else { return };
        if let Err(TrySendError::Full(error)) = self.sender.try_send(Err(failure.into())) {
            *self.unread.lock() = UnreadResponses::Failed(error.err());
        }
    }

    fn read_timeout_error(&self) -> Failure {
        let why = format!(
            "the caller read nothing of this stream for {} s, so it was ended; open another",
            self.timeout.as_secs()
        );
        Problem::new(Reason::DeadlineExceeded, why)
            .outcome(OutcomeView::Unknown)
            .into()
    }
}

impl<T> UnreadResponses<T> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T, Status>>> {
        match self {
            UnreadResponses::Answers(receiver) => receiver.poll_recv(context),
            UnreadResponses::Failed(status) => Poll::Ready(status.take().map(Err)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Weak;

    use futures::StreamExt;

    use super::*;

    /// Reads all responses that remain in the stream.
    async fn read_remaining(unread: Arc<Mutex<UnreadResponses<Arc<u32>>>>) -> Vec<Result<u32, String>> {
        let answers = poll_fn(move |context| unread.lock().poll(context));
        answers
            .map(|answer| {
                answer
                    .map(|number| *number)
                    .map_err(|status| status.message().to_owned())
            })
            .collect()
            .await
    }

    #[tokio::test]
    async fn unread_answers_are_dropped_if_the_caller_does_not_read() {
        // The read timeout is zero, so the test does not have to wait.
        let outbox = Outbox::new(2, Duration::ZERO);
        let unread = outbox.unread.clone();
        let mut held: Vec<Weak<u32>> = Vec::new();
        let mut put = |number| {
            let answer = Arc::new(number);
            held.push(Arc::downgrade(&answer));
            outbox.send(answer)
        };
        put(1).await.unwrap();
        put(2).await.unwrap();
        let failure = put(3).await.unwrap_err();
        assert_eq!(failure.reason(), Reason::DeadlineExceeded);
        assert_eq!(
            outbox.wait_until_read().await.unwrap_err().reason(),
            Reason::DeadlineExceeded
        );
        // Ending the stream does not wait for the caller, and drops the unread responses.
        outbox.end(Err(failure));
        assert!(held.iter().all(|answer| answer.upgrade().is_none()));
        // If the caller reads again, it gets the error that ended the stream.
        let rest = read_remaining(unread).await;
        assert!(
            matches!(&rest[..], [Err(why)] if why.contains("read nothing")),
            "{rest:?}"
        );
    }

    #[tokio::test]
    async fn a_producer_does_not_wait_for_a_caller_who_has_left() {
        let outbox = Outbox::new(1, Duration::from_secs(60));
        let reader = outbox.reader();
        outbox.send(Arc::new(1)).await.unwrap();
        drop(reader);
        let failure = outbox.send(Arc::new(2)).await.unwrap_err();
        assert_eq!(failure.reason(), Reason::NodeNotServing);
    }

    #[tokio::test]
    async fn an_error_follows_the_earlier_answers_if_there_is_space() {
        let outbox = Outbox::new(2, Duration::ZERO);
        let unread = outbox.unread.clone();
        outbox.send(Arc::new(1)).await.unwrap();
        outbox.end(Err(Failure::new(Reason::NodeNotServing, "stopped")));
        assert_eq!(read_remaining(unread).await, [Ok(1), Err("stopped".to_owned())]);
    }

    #[tokio::test]
    async fn a_stream_ends_once_everything_is_read() {
        let outbox = Outbox::new(2, Duration::from_secs(60));
        let unread = outbox.unread.clone();
        outbox.send(Arc::new(1)).await.unwrap();
        let (read, rest) = tokio::join!(
            async {
                outbox.wait_until_read().await.unwrap();
                outbox.end(Ok(()));
            },
            read_remaining(unread)
        );
        assert_eq!((read, rest), ((), vec![Ok(1)]));
    }
}
