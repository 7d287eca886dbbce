//! Avoids sending entries that a member already has, or would reject.
//!
//! A new leader searches for the end of each member's log, and openraft sends up to a megabyte with
//! each guess. After a broken stream, it also resends entries that arrived but were not
//! acknowledged. So before a stream begins with a large request, empty requests probe which entries
//! the member needs.

use holdfast_markers::{planted, reached, unlucky};
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::{Network, RpcError};
use crate::disk::entry;
use crate::type_config::{AppendAnswer, TypeConfig};

/// Requests below this size are sent without probing, which would cost more than it saves.
const LARGE_REQUEST_BYTES: usize = 32 << 10;

impl Network {
    /// Removes the entries that the member already has from a large request. Returns the answer to
    /// the request if nothing needs to be sent.
    pub(super) async fn skip_stored_entries(
        &self,
        request: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Result<Option<AppendAnswer>, RpcError> {
        let bytes: usize = request.entries.iter().map(|one| entry::encode(one).len()).sum();
        let stands_in = self.peers.stand_ins.for_node(self.target).is_some();
        // Simulations also treat some small requests as large, because most simulated entries are
        // too small to reach the code below.
        let is_large = bytes >= LARGE_REQUEST_BYTES
            || (bytes >= LARGE_REQUEST_BYTES / 8 && unlucky!("network.small-request-probed"));
        if !is_large || stands_in || planted!("append-times-out-on-slow-link") {
            return Ok(None);
        }
        // `ends[n]` is the member's last log ID if it has the first `n` of these entries.
        let ids = request.entries.iter().map(|one| Some(one.log_id));
        let ends: Vec<_> = std::iter::once(request.prev_log_id).chain(ids).collect();
        let all = request.entries.len();
        // Binary search: the member has `ends[..low]`, and nothing in `ends[high..]`.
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
            match self.append_with_timeout(question, self.stream_timeout()).await? {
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
