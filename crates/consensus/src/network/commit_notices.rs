//! Piggybacks commit notifications on the next log entry.
//!
//! After each commit, openraft sends every member a request without entries, a *commit notice*. The
//! member answers it, so notices are half of all replication messages. Every request carries the
//! commit index, and while clients write, the next one follows soon. So a notice is delayed
//! briefly, and is dropped if another request comes.
//!
//! The member then applies the entry slightly later. That would delay a linearizable read on a
//! follower, so the notice is sent at once if a follower has asked for a read index that needs it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::Fuse;
use futures::{FutureExt, Stream, StreamExt};
use holdfast_markers::reached;
use openraft::raft::AppendEntriesRequest;
use tokio::sync::watch;

use crate::runtime::timeout;
use crate::type_config::TypeConfig;

type Request = AppendEntriesRequest<TypeConfig>;

/// How long a commit notification waits for the next request. A client in the same data centre
/// sends its next change within this time.
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(2);

/// Delays the messages that only announce a new commit index, for all members.
#[derive(Default)]
pub(crate) struct CommitNotices {
    /// The highest log index that a follower must apply before it answers a read.
    awaited: watch::Sender<u64>,
}

impl CommitNotices {
    /// Sends commit notifications without delay until the members know that the entry at `index` is
    /// committed.
    pub(crate) fn disable_delay_until_committed(&self, index: u64) {
        self.awaited.send_if_modified(|awaited| {
            let is_higher = index > *awaited;
            *awaited = index.max(*awaited);
            is_higher
        });
    }

    /// Delays the commit notifications among the requests for a member. `requests` are those after
    /// `first`.
    pub(crate) fn coalesce<S: Stream<Item = Request>>(
        &self,
        first: &Request,
        requests: S,
    ) -> CoalescedRequests<S> {
        CoalescedRequests {
            requests: requests.fuse(),
            awaited: self.awaited.subscribe(),
            announced: commit_index(first),
            waiting: None,
        }
    }
}

/// The replication requests for one member, without the commit notifications that a later request
/// has made redundant.
pub(crate) struct CoalescedRequests<S> {
    requests: Fuse<S>,
    awaited: watch::Receiver<u64>,
    /// The commit index in the last request that was sent.
    announced: u64,
    waiting: Option<PendingNotice>,
}

/// A request that only announces a new commit index, and has not been sent yet.
struct PendingNotice {
    notice: Request,
    due: BoxFuture<'static, ()>,
}

impl<S: Stream<Item = Request> + Unpin> CoalescedRequests<S> {
    /// Holds back a commit notification. If it replaces an earlier notification, the earlier
    /// deadline still applies.
    fn defer_notice(&mut self, notice: Request) {
        let due = match self.waiting.take() {
            Some(earlier) => earlier.due,
            None => wait_until_notice_due(self.awaited.clone(), self.announced).boxed(),
        };
        self.waiting = Some(PendingNotice { notice, due });
    }

    fn poll_request(&mut self, context: &mut Context<'_>) -> Poll<Option<Request>> {
        loop {
            match self.requests.poll_next_unpin(context) {
                Poll::Ready(Some(request)) if request.entries.is_empty() => self.defer_notice(request),
                Poll::Ready(Some(request)) => {
                    if self.waiting.take().is_some() {
                        reached!("network.commit-sent-with-entries");
                    }
                    return Poll::Ready(Some(request));
                }
                Poll::Ready(None) => break,
                Poll::Pending => {
                    let Some(waiting) = &mut self.waiting else {
                        return Poll::Pending;
                    };
                    ready!(waiting.due.poll_unpin(context));
                    break;
                }
            }
        }
        Poll::Ready(self.waiting.take().map(|waiting| waiting.notice))
    }
}

impl<S: Stream<Item = Request> + Unpin> Stream for CoalescedRequests<S> {
    type Item = Request;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Request>> {
        let request = ready!(self.poll_request(context));
        if let Some(request) = &request {
            self.announced = commit_index(request);
        }
        Poll::Ready(request)
    }
}

/// Waits until a commit notification has waited long enough, or a read needs a higher index than
/// `announced`.
async fn wait_until_notice_due(mut awaited: watch::Receiver<u64>, announced: u64) {
    let needed = awaited.wait_for(|awaited| *awaited > announced);
    if timeout(COMMIT_NOTICE_DELAY, needed).await.is_ok() {
        reached!("network.commit-sent-for-a-read");
    }
}

fn commit_index(request: &Request) -> u64 {
    request.leader_commit.map_or(0, |id| id.index)
}

#[cfg(test)]
#[cfg(not(madsim))]
mod tests {
    use futures::channel::mpsc;
    use openraft::entry::RaftEntry;
    use tokio::time::Instant;

    use super::*;
    use crate::type_config::{LogEntry, Payload, Vote, log_id};

    /// A request with the entries after `before` up to `last`.
    fn request(before: u64, last: u64, committed: u64) -> Request {
        let entries = (before + 1..=last).map(|index| LogEntry::new(log_id(1, index), Payload::Blank));
        Request {
            vote: Vote::new_committed(1, 1),
            prev_log_id: Some(log_id(1, before)),
            entries: entries.collect(),
            leader_commit: Some(log_id(1, committed)),
        }
    }

    type SentRequests = CoalescedRequests<mpsc::UnboundedReceiver<Request>>;

    /// A stream whose member has the entries up to 5, and knows that 3 is committed. The notice
    /// that 4 is committed comes next.
    fn stream(notices: &CommitNotices) -> (mpsc::UnboundedSender<Request>, SentRequests) {
        let (raft, requests) = mpsc::unbounded();
        raft.unbounded_send(request(5, 5, 4)).unwrap();
        (raft, notices.coalesce(&request(4, 5, 3), requests))
    }

    /// The number of entries and the commit index of the request that is ready now.
    fn ready_request(sent: &mut SentRequests) -> Option<(usize, u64)> {
        let request = sent.next().now_or_never()??;
        Some((request.entries.len(), commit_index(&request)))
    }

    #[tokio::test]
    async fn entries_replace_a_notice() {
        let notices = CommitNotices::default();
        let (raft, mut sent) = stream(&notices);
        assert_eq!(ready_request(&mut sent), None);
        raft.unbounded_send(request(5, 6, 4)).unwrap();
        assert_eq!(ready_request(&mut sent), Some((1, 4)));
        drop(raft);
        assert!(sent.next().await.is_none());
    }

    #[tokio::test]
    async fn the_newest_notice_is_sent_if_no_entries_come() {
        let notices = CommitNotices::default();
        let (raft, mut sent) = stream(&notices);
        let began = Instant::now();
        raft.unbounded_send(request(5, 5, 5)).unwrap();
        assert_eq!(commit_index(&sent.next().await.unwrap()), 5);
        assert!(began.elapsed() >= COMMIT_NOTICE_DELAY);
        assert_eq!(ready_request(&mut sent), None);
    }

    #[tokio::test]
    async fn a_notice_is_sent_when_the_requests_end() {
        let notices = CommitNotices::default();
        let (raft, mut sent) = stream(&notices);
        drop(raft);
        assert_eq!(ready_request(&mut sent), Some((0, 4)));
        assert!(sent.next().await.is_none());
    }

    #[tokio::test]
    async fn only_a_notice_that_a_read_needs_is_sent_at_once() {
        let notices = CommitNotices::default();
        let (raft, mut sent) = stream(&notices);
        notices.disable_delay_until_committed(3);
        assert_eq!(ready_request(&mut sent), None);
        notices.disable_delay_until_committed(4);
        assert_eq!(ready_request(&mut sent), Some((0, 4)));
        raft.unbounded_send(request(5, 5, 5)).unwrap();
        assert_eq!(ready_request(&mut sent), None);
    }

    #[tokio::test]
    async fn a_read_may_ask_before_the_notice_exists() {
        let notices = CommitNotices::default();
        notices.disable_delay_until_committed(4);
        notices.disable_delay_until_committed(2);
        let (_raft, mut sent) = stream(&notices);
        assert_eq!(ready_request(&mut sent), Some((0, 4)));
    }
}
