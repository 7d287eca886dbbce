//! Answers openraft in place of a lost member, while a half-done voter change is completed or
//! reverted. [`half_done`](crate::members::half_done) explains why that is safe.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt};
use openraft::errors::NetworkError;
use openraft::raft::AppendEntriesRequest;

use crate::network::peers::Peers;
use crate::network::stand_ins::LostMemberStandIn;
use crate::type_config::{AppendResult, TypeConfig};

/// The pause before checking again whether a majority has an entry.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Fakes a lost member's replication replies to openraft. A reply acknowledges an entry only once a
/// majority of the remaining voters has really stored it.
pub(super) fn lost_member_replies<S>(
    peers: Arc<Peers>,
    stand_in: Arc<LostMemberStandIn>,
    requests: S,
) -> impl Stream<Item = AppendResult>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let over = || Err(NetworkError::from_string("this node no longer stands in for the member").into());
    futures::stream::unfold(Some(requests), move |requests| {
        let (peers, stand_in) = (peers.clone(), stand_in.clone());
        async move {
            let mut requests = requests?;
            let reply = tokio::select! {
                biased;
                () = peers.stand_ins.wait_for_end() => None,
                reply = async {
                    let request = requests.next().await?;
                    let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
                    if let Some(last) = last {
                        let is_stored =
                            || peers.rollback_guard.majority_has_matched(stand_in.term, &stand_in.goal, last.index);
                        while !is_stored() {
                            tokio::time::sleep(POLL_INTERVAL).await;
                        }
                    }
                    Some(last)
                } => reply,
            };
            match reply {
                Some(last) => Some((Ok(Ok(last)), Some(requests))),
                None => Some((over(), None)),
            }
        }
    })
}
