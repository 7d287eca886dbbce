//! Keeps entries off the link that a member has already, or would refuse.
//!
//! A new leader searches for the end of each member's log, and openraft sends up to a megabyte with
//! each guess. After a broken stream, it also repeats what has arrived without an answer. So before
//! a stream begins with a large request, requests without entries find out which part is needed.

use holdfast_markers::{planted, reached, unlucky};
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::{Network, RpcError};
use crate::disk::entry;
use crate::type_config::{AppendAnswer, TypeConfig};

/// A smaller request costs less than the round trips.
const LARGE_BYTES: usize = 32 << 10;

impl Network {
    /// Removes the entries from a large request that the member has. Returns the answer to the
    /// request if nothing needs to be sent.
    pub(super) async fn skip_held(
        &self,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<AppendAnswer>, RpcError> {
        let bytes: usize = request.entries.iter().map(|one| entry::encode(one).len()).sum();
        let stands_in = self.peers.stand_ins.of(self.target).is_some();
        // Most simulated entries are tiny.
        let is_large =
            bytes >= LARGE_BYTES || (bytes >= LARGE_BYTES / 8 && unlucky!("network.small-request-probed"));
        if !is_large || stands_in || planted!("append-times-out-on-slow-link") {
            return Ok(None);
        }
        // The end of the member's log if it has none of the entries, one of them, and so on.
        let ids = request.entries.iter().map(|one| Some(one.log_id));
        let ends: Vec<_> = std::iter::once(request.prev_log_id).chain(ids).collect();
        let all = request.entries.len();
        // The member has the ends before `low`, and none from `high` on.
        let (mut low, mut high) = (0, ends.len());
        let mut likely = [all, 0, 1].into_iter();
        while low < high {
            let guess = likely.next().unwrap_or((low + high) / 2);
            let question = AppendEntriesRequest {
                vote: request.vote,
                prev_log_id: ends[guess],
                leader_commit: request.leader_commit,
                entries: Vec::new(),
            };
            match self.append_within(question, self.stream_ttl()).await? {
                Ok(_) if guess < all => low = guess + 1,
                Err(AppendError::Conflict { .. }) if guess > 0 => high = guess,
                answer => {
                    reached!("network.answered-without-entries");
                    return Ok(Some(answer));
                }
            }
        }
        request.prev_log_id = ends[low - 1];
        request.entries.drain(..low - 1);
        Ok(None)
    }
}
