//! Conversions between openraft's types and the peer protocol.

use holdfast_wire::internal as wire;
use openraft::raft::{AppendEntriesRequest, AppendError, VoteRequest, VoteResponse};
use tonic::Status;

use crate::disk::entry;
use crate::network::compression::Compressible;
use crate::type_config::{AppendAnswer, LogEntry, LogId, TypeConfig, Vote, log_id};

pub(crate) fn log_id_to_wire(id: &LogId) -> wire::LogId {
    wire::LogId {
        term: id.leader_id.term,
        index: id.index,
    }
}

pub(crate) fn log_id_from_wire(id: wire::LogId) -> LogId {
    log_id(id.term, id.index)
}

pub(crate) fn vote_to_wire(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        node_id: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote_from_wire(vote: Option<wire::Vote>) -> Result<Vote, Status> {
    let vote = vote.ok_or_else(|| Status::invalid_argument("the vote is missing"))?;
    Ok(if vote.committed {
        Vote::new_committed(vote.term, vote.node_id)
    } else {
        Vote::new(vote.term, vote.node_id)
    })
}

pub(crate) fn append_to_wire(
    request: AppendEntriesRequest<TypeConfig>,
    header: Option<wire::PeerHeader>,
) -> wire::AppendRequest {
    wire::AppendRequest {
        header,
        vote: Some(vote_to_wire(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(log_id_to_wire),
        leader_commit: request.leader_commit.as_ref().map(log_id_to_wire),
        entries: request.entries.iter().map(entry::encode).collect(),
        compressed: Default::default(),
    }
}

/// Every entry's checksum and form are checked here, before Raft sees any of them.
pub(crate) fn append_from_wire(
    request: wire::AppendRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
    let request = request.decompress()?;
    let entries: Result<Vec<LogEntry>, _> = request.entries.iter().map(entry::decode).collect();
    Ok(AppendEntriesRequest {
        vote: vote_from_wire(request.vote)?,
        prev_log_id: request.prev_log_id.map(log_id_from_wire),
        leader_commit: request.leader_commit.map(log_id_from_wire),
        entries: entries.map_err(|error| Status::data_loss(error.to_string()))?,
    })
}

pub(crate) fn append_reply_to_wire(result: AppendAnswer) -> wire::AppendReply {
    use wire::append_reply::Result as Kind;
    let result = match result {
        Ok(matched) => Kind::Matched(wire::Matched {
            log_id: matched.as_ref().map(log_id_to_wire),
        }),
        // The peer protocol carries no conflict hint, so the leader searches for the last entry
        // that both logs share.
        Err(AppendError::Conflict { log_id: id, hint: _ }) => Kind::Conflict(log_id_to_wire(&id)),
        Err(AppendError::HigherVote(vote)) => Kind::HigherVote(vote_to_wire(&vote)),
    };
    wire::AppendReply { result: Some(result) }
}

pub(crate) fn append_reply_from_wire(reply: wire::AppendReply) -> Result<AppendAnswer, Status> {
    use wire::append_reply::Result as Kind;
    match reply.result {
        Some(Kind::Matched(matched)) => Ok(Ok(matched.log_id.map(log_id_from_wire))),
        Some(Kind::Conflict(id)) => Ok(Err(AppendError::Conflict {
            log_id: log_id_from_wire(id),
            hint: None,
        })),
        Some(Kind::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote_from_wire(Some(vote))?))),
        None => Err(Status::internal(
            "a peer sent an append reply that this release does not know",
        )),
    }
}

pub(crate) fn vote_request_to_wire(
    request: &VoteRequest<TypeConfig>,
    header: wire::PeerHeader,
) -> wire::VoteRequest {
    wire::VoteRequest {
        header: Some(header),
        vote: Some(vote_to_wire(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_to_wire),
        leadership_transfer: request.leadership_transfer_from.is_some(),
        leader_is_gone: false,
    }
}

/// Decodes a vote request. `own` is the receiver's vote. After a leadership transfer, the request
/// does not name the old leader, so this assumes the leader of the term before the candidate's.
pub(crate) fn vote_request_from_wire(
    request: wire::VoteRequest,
    own: Option<Vote>,
) -> Result<VoteRequest<TypeConfig>, Status> {
    let mut out = VoteRequest::<TypeConfig>::new(
        vote_from_wire(request.vote)?,
        request.last_log_id.map(log_id_from_wire),
    );
    let before = out.vote.leader_id.term.checked_sub(1);
    out.leadership_transfer_from =
        own.filter(|own| request.leadership_transfer && own.committed && Some(own.leader_id.term) == before);
    Ok(out)
}

pub(crate) fn vote_reply_to_wire(reply: &VoteResponse<TypeConfig>) -> wire::VoteReply {
    wire::VoteReply {
        vote: Some(vote_to_wire(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.as_ref().map(log_id_to_wire),
    }
}

pub(crate) fn vote_reply_from_wire(reply: wire::VoteReply) -> Result<VoteResponse<TypeConfig>, Status> {
    Ok(VoteResponse::new(
        vote_from_wire(reply.vote)?,
        reply.last_log_id.map(log_id_from_wire),
        reply.granted,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_handover_ends_only_the_lease_of_the_term_before() {
        let leader = Vote::new_committed(4, 1);
        let arrives = |from, own| {
            let mut request = VoteRequest::new(Vote::new(5, 2), None);
            request.leadership_transfer_from = from;
            let sent = vote_request_to_wire(&request, wire::PeerHeader::default());
            vote_request_from_wire(sent, own)
                .unwrap()
                .leadership_transfer_from
        };
        assert_eq!(arrives(Some(leader), Some(leader)), Some(leader));
        assert_eq!(arrives(None, Some(leader)), None);
        assert_eq!(arrives(Some(leader), Some(Vote::new_committed(3, 1))), None);
        assert_eq!(arrives(Some(leader), None), None);
    }
}
