//! RevokeCertificate. The revoked certificates are in the row of the access rules, so they reach
//! every node and every backup as the rules do.

use std::sync::Arc;

use holdfast_storage::schema;
use holdfast_types::{AccessRules, Millis, REVOKED_CERTIFICATES_MAX, SerialNumber};
use holdfast_wire::convert::access::{self as messages, RevokeCertificate};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::roles::is_certified;
use crate::base::admission::Permit;
use crate::base::failure::Failure;
use crate::calls::call::Call;
use crate::calls::router::Mutation;
use crate::core::Core;
use crate::observe::overview;
use crate::shard::reads::read_barrier;
use crate::shard::realms;
use crate::write::feature_level;
use crate::write::write_path::{self, ProposalOutcome, proposal_outcome, propose};

/// The feature level at which all members refuse revoked certificates.
const LEVEL: u32 = 3;
/// How many times the change is attempted while other requests change the row, too.
const ATTEMPTS: u32 = 3;

impl Mutation for v1::RevokeCertificateRequest {
    type Response = v1::RevokeCertificateResponse;
    const REPEATABLE: bool = true;

    async fn run(
        self,
        core: &Arc<Core>,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::RevokeCertificateResponse, Failure> {
        let revoke = messages::revoke_certificate(self)?;
        if !is_certified(core, &call.caller) {
            let why = "this caller has shown no certificate; use a connection with one, to nodes with tls.ca";
            let problem = Problem::new(Reason::OperatorNeeded, why);
            return Err(problem.fact("caller", call.caller.as_str()).into());
        }
        feature_level::ensure_level(core, LEVEL, call.deadline).await?;
        if !revoke.undo {
            refuse_if_in_use(core, call, &revoke.serial).await?;
        }
        for _ in 0..ATTEMPTS {
            read_barrier(core, call.deadline).await?;
            let term = write_path::leading(core)?;
            let unreadable = |error| core.stop_on_unreadable_row(&error);
            let (view, index) = core.group.view_at().map_err(unreadable)?;
            let found = core.access.read(&view).map_err(unreadable)?;
            let mut rules = found
                .as_ref()
                .map(|found| found.value.clone())
                .unwrap_or_default();
            let index = if change(&mut rules, &revoke, core.wall())? {
                let mutation = schema::access::change(found.as_deref(), &rules);
                match proposal_outcome(propose(core, mutation, term, ()).await)? {
                    ProposalOutcome::Applied { index } => index,
                    ProposalOutcome::LookAgain => continue,
                }
            } else {
                index
            };
            return Ok(v1::RevokeCertificateResponse {
                access: Some(messages::to_message(&rules)),
                consistency_token: core.token(realms::DEFAULT, index),
            });
        }
        Err(Failure::new(
            Reason::Contention,
            "other requests keep changing the rules",
        ))
    }
}

/// Changes the rules. Returns false if they already are as requested.
fn change(rules: &mut AccessRules, revoke: &RevokeCertificate, now: Millis) -> Result<bool, Problem> {
    match (revoke.undo, rules.revoked.contains_key(&revoke.serial)) {
        (false, true) | (true, false) => return Ok(false),
        (true, true) => rules.revoked.remove(&revoke.serial),
        (false, false) if rules.revoked.len() >= REVOKED_CERTIFICATES_MAX => {
            let why = format!(
                "at most {REVOKED_CERTIFICATES_MAX} certificates can be revoked; undo the revocation of some that have \
                 expired"
            );
            return Err(Problem::new(Reason::LimitExceeded, why)
                .fact("what", "revoked_certificates")
                .fact("limit", REVOKED_CERTIFICATES_MAX)
                .fact("actual", rules.revoked.len() + 1));
        }
        (false, false) => rules.revoked.insert(revoke.serial.clone(), now),
    };
    rules.revision += 1;
    Ok(true)
}

/// Refuses to lock out the caller, or to cut off running members. Nodes may share a certificate, so
/// one revocation could otherwise end the quorum that is needed to undo it.
async fn refuse_if_in_use(core: &Core, call: &Call, serial: &SerialNumber) -> Result<(), Failure> {
    let in_use = |why: String| Problem::new(Reason::CertificateInUse, why).fact("serial_number", serial);
    if call.serial_number() == serial.as_str() {
        let why = "this is the certificate that you are calling with; create a new one, and revoke this one with that";
        return Err(in_use(why.to_owned()).into());
    }
    let nodes = overview::of_cluster(core, call.deadline).await?.nodes;
    let users: Vec<String> = nodes
        .into_iter()
        .filter_map(|node| node.status)
        .filter(|status| status.certificate_serial_number == serial.as_str())
        .map(|status| status.node_id.to_string())
        .collect();
    if users.is_empty() {
        return Ok(());
    }
    let why = format!(
        "this certificate is in use on node {}; first give the node a new certificate, or remove it from the cluster",
        users.join(", ")
    );
    Err(in_use(why).fact("node_ids", users.join(",")).into())
}

#[cfg(test)]
mod tests {
    use holdfast_types::Actor;

    use super::*;

    #[test]
    fn a_repeated_revocation_changes_nothing_and_their_number_is_limited() {
        let request = |number: usize, undo| RevokeCertificate {
            serial: SerialNumber::from_bytes(&number.to_be_bytes()),
            undo,
            actor: Actor::default(),
        };
        let mut rules = AccessRules::default();
        for number in 0..REVOKED_CERTIFICATES_MAX {
            assert!(change(&mut rules, &request(number, false), Millis(1)).unwrap());
        }
        let full = rules.clone();
        assert!(!change(&mut rules, &request(0, false), Millis(2)).unwrap());
        let one_more = request(REVOKED_CERTIFICATES_MAX, false);
        let refused = change(&mut rules, &one_more, Millis(2)).unwrap_err();
        assert_eq!((refused.reason, &rules), (Reason::LimitExceeded, &full));
        assert!(change(&mut rules, &request(0, true), Millis(2)).unwrap());
        assert!(change(&mut rules, &one_more, Millis(2)).unwrap());
    }
}
