//! Requests to another node on a stream that stays open. Answers arrive in the order of the
//! requests.
//!
//! This is for requests that are sent many times per second and answered within microseconds. A
//! separate call would cost several times as much as the request itself.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::{Response, Status, Streaming};

/// Maximum number of requests that wait to be sent.
const QUEUED_REQUESTS_MAX: usize = 64;

/// A stream of requests `Q` and answers `A`. Any error ends it.
pub(crate) struct RequestStream<Q, A> {
    questions: mpsc::Sender<Q>,
    answers: Responses<A>,
    /// The send times of the unanswered requests. The list stays short, because callers either wait
    /// for an answer before they send again, or close the stream once [`Self::oldest_request_age`]
    /// is too high.
    owed: VecDeque<Instant>,
}

/// The requests, in the order they are sent.
pub(crate) struct Requests<Q>(mpsc::Receiver<Q>);

impl<Q> Stream for Requests<Q> {
    type Item = Q;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Q>> {
        self.0.poll_recv(context)
    }
}

enum Responses<A> {
    Opening(BoxFuture<'static, Result<Response<Streaming<A>>, Status>>),
    Open(Box<Streaming<A>>),
}

impl<Q: Send + 'static, A> RequestStream<Q, A> {
    /// Opens a stream. `call` starts the gRPC call, which runs only while an answer is awaited.
    pub(crate) fn open<F>(call: impl FnOnce(Requests<Q>) -> F) -> Self
    where
        F: Future<Output = Result<Response<Streaming<A>>, Status>> + Send + 'static,
    {
        let (questions, asked) = mpsc::channel(QUEUED_REQUESTS_MAX);
        RequestStream {
            questions,
            answers: Responses::Opening(Box::pin(call(Requests(asked)))),
            owed: VecDeque::new(),
        }
    }

    /// Sends a request. Returns false if the stream has ended or too many requests wait to be sent.
    pub(crate) fn send_request(&mut self, question: Q) -> bool {
        let sent = self.questions.try_send(question).is_ok();
        if sent {
            self.owed.push_back(Instant::now());
        }
        sent
    }

    /// How long the oldest unanswered request has waited.
    pub(crate) fn oldest_request_age(&self) -> Duration {
        self.owed.front().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// The next answer. After an error the stream cannot be used again.
    pub(crate) fn poll_answer(&mut self, context: &mut Context<'_>) -> Poll<Result<A, Status>> {
        loop {
            match &mut self.answers {
                Responses::Opening(opening) => match ready!(opening.poll_unpin(context)) {
                    Ok(answers) => self.answers = Responses::Open(Box::new(answers.into_inner())),
                    Err(status) => return Poll::Ready(Err(status)),
                },
                Responses::Open(answers) => {
                    let answer = ready!(answers.poll_next_unpin(context));
                    self.owed.pop_front();
                    return Poll::Ready(
                        answer.unwrap_or_else(|| Err(Status::unavailable("the stream has ended"))),
                    );
                }
            }
        }
    }

    /// Waits for the next answer.
    pub(crate) async fn next_answer(&mut self) -> Result<A, Status> {
        poll_fn(|context| self.poll_answer(context)).await
    }
}
