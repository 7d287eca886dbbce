//! Failures of calls: a problem found on this node, or the status that another node returned.

use holdfast_accounts::Request;
use holdfast_markers::reached;
use holdfast_types::Rejection;
use holdfast_wire::convert::batch;
use holdfast_wire::status::{ErrorView, OutcomeView, Problem, Reason, THIS_CALL_KEY};
use holdfast_wire::v1;
use tonic::Status;

/// A failure that is returned to the caller.
#[derive(Debug, Clone)]
pub enum Failure {
    /// Raised on this node.
    Local(Box<Problem>),
    /// Returned by the node that the call was forwarded to, and passed on unchanged.
    Remote(Box<Status>),
    /// [`Rejection::SessionsUntrimmed`], with the request to repeat. So no login needs to keep a
    /// copy of its request for this rare case.
    Untrimmed(Box<Request>),
}

impl Failure {
    /// The failure of a call that had no effect.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Problem::new(reason, message).into()
    }

    /// No leader is known, or the leader could not confirm that it still leads.
    pub fn no_leader(why: impl std::fmt::Display) -> Self {
        Failure::new(
            Reason::NoLeader,
            format!("the shard has no leader that can answer: {why}"),
        )
    }

    /// No leader is known, and this node will not hear of one, because it is not a member of a
    /// cluster.
    pub fn not_a_member() -> Self {
        Self::no_leader("this node is not a member of a cluster; send the request to a member")
    }

    /// Converts the failure for the client of a public call. If the call has a request ID, an
    /// earlier call with that ID may have executed the request. Then most failures can promise only
    /// that *this* call had no effect.
    ///
    /// Some reasons are internal, and concern forwarding to the leader. For a client they become
    /// [`Reason::NoLeader`].
    pub fn for_client(self, has_request_id: bool) -> Self {
        let mut problem = match self.into_problem() {
            Ok(problem) => problem,
            Err(status) => return Failure::Remote(status),
        };
        if matches!(problem.reason, Reason::NotLeader | Reason::WrongCluster) {
            reached!("failure.between-nodes-not-told");
            let why = format!("the shard has no leader that can answer: {}", problem.message);
            problem = Problem {
                metadata: problem.metadata,
                ..Problem::new(Reason::NoLeader, why).outcome(problem.outcome)
            };
        }
        if has_request_id {
            problem = problem.covering_earlier_attempts();
        }
        problem.into()
    }

    /// Marks the outcome as unknown, because the call may have had an effect before it failed.
    /// `effect` describes that effect, and is put before the message.
    pub fn after(self, effect: &str) -> Self {
        let mut problem = match self.into_problem() {
            Ok(problem) => problem,
            Err(status) => return Failure::Remote(status),
        };
        problem.message = format!("{effect}: {}", problem.message);
        problem.metadata.remove(THIS_CALL_KEY);
        problem.outcome(OutcomeView::Unknown).into()
    }

    /// Converts the failure into the error of one entry in a batch response.
    pub fn into_batch_error(self) -> v1::BatchError {
        match self.for_client(true).into_problem() {
            Ok(problem) => batch::error(&problem),
            Err(status) => v1::BatchError {
                code: status.code() as i32,
                message: status.message().to_owned(),
                ..v1::BatchError::default()
            },
        }
    }

    /// Extracts the problem. Returns a remote status unchanged if this release does not know its
    /// reason.
    fn into_problem(self) -> Result<Problem, Box<Status>> {
        match self {
            Failure::Local(problem) => Ok(*problem),
            Failure::Remote(status) => Problem::from_grpc_status(&status).ok_or(status),
            Failure::Untrimmed(_) => Ok(Problem::rejected(&Rejection::SessionsUntrimmed)),
        }
    }

    /// Converts the failure for another node, keeping internal reasons.
    pub fn into_peer_status(self) -> Status {
        match self {
            Failure::Local(problem) => problem.to_status(),
            Failure::Remote(status) => *status,
            Failure::Untrimmed(_) => Problem::rejected(&Rejection::SessionsUntrimmed).to_status(),
        }
    }

    /// The machine-readable reason. `Unspecified` if a remote status has none that this release
    /// knows.
    pub fn reason(&self) -> Reason {
        match self {
            Failure::Local(problem) => problem.reason,
            Failure::Untrimmed(_) => Reason::Contention,
            Failure::Remote(status) => {
                ErrorView::of(status).map_or(Reason::Unspecified, |view| view.known_reason())
            }
        }
    }

    /// Whether this attempt may have taken effect despite the failure.
    pub fn may_have_applied(&self) -> bool {
        match self {
            Failure::Local(problem) => {
                problem.outcome == OutcomeView::Unknown && !problem.metadata.contains_key(THIS_CALL_KEY)
            }
            Failure::Remote(status) => {
                ErrorView::of(status).is_none_or(|view| view.this_call_may_have_applied())
            }
            Failure::Untrimmed(_) => false,
        }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Failure::Local(Box::new(problem))
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        Problem::rejected(&rejection).into()
    }
}

/// For clients. Other nodes get [`Failure::into_peer_status`].
impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        failure.for_client(false).into_peer_status()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_between_nodes_become_no_leader_for_clients() {
        let not_leader = || Problem::new(Reason::NotLeader, "ask node 2").fact("leader", "10.0.0.2:7102");
        let stranger = || Problem::new(Reason::WrongCluster, "of another cluster");
        for problem in [not_leader(), stranger()] {
            let there = Failure::Remote(Box::new(problem.to_status()));
            for failure in [Failure::from(problem.clone()), there] {
                assert_eq!(failure.clone().into_peer_status().code(), problem.code());
                let view = ErrorView::of(&Status::from(failure)).unwrap();
                assert_eq!(view.known_reason(), Reason::NoLeader);
                assert_eq!(
                    view.metadata, problem.metadata,
                    "the leader's address helps clients, too"
                );
            }
        }
    }

    #[test]
    fn the_outcome_of_a_request_that_may_have_run_before_is_unknown() {
        let failure = Failure::no_leader("none is known");
        assert!(!failure.may_have_applied());
        let outcome = |failure: &Failure| {
            ErrorView::of(&failure.clone().into_peer_status())
                .unwrap()
                .outcome
        };
        assert_eq!(
            outcome(&failure.clone().for_client(false)),
            OutcomeView::NotApplied
        );
        let returned = failure.for_client(true);
        assert_eq!(outcome(&returned), OutcomeView::Unknown);
        assert!(!returned.may_have_applied(), "this call had no effect");
        let after = returned.after("an item was imported");
        assert!(after.may_have_applied(), "{after:?}");
    }
}
