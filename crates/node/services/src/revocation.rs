//! RevokeCertificate and StopCaller. Revoked certificates and stopped callers are stored in the
//! same row as the access rules, so they reach every node and every backup as the rules do.

use std::sync::Arc;

use holdfast_node_base::admission::Permit;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::Tls;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_calls::members::overviews;
use holdfast_node_calls::router::ExecuteOnLeader;
use holdfast_node_shard::write::change::{ChangeResult, ReadFreshness, WriteDecision};
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::schema;
use holdfast_types::{ACCESS_RULES_MAX, AccessRules, Millis, REVOKED_CERTIFICATES_MAX, SerialNumber};
use holdfast_wire::convert::access::{self as messages, RevokeCertificate};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use super::Service;
use super::roles::{check_token_caller_name, is_authenticated};

impl ExecuteOnLeader<Service> for v1::RevokeCertificateRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::RevokeCertificateResponse, Failure> {
        let revoke = messages::revoke_certificate(self)?;
        if !is_authenticated(&calls.node, &call.caller) {
            let why = "this caller has shown no certificate; use a connection with one, to nodes with tls.ca";
            let problem = Problem::new(Reason::OperatorNeeded, why);
            return Err(problem.fact("caller", call.caller.as_str()).into());
        }
        if !revoke.undo {
            require_certificate_unused(&calls.shard, call, &revoke.serial).await?;
        }
        let rules = change_access_rules(calls, call, |rules, now| {
            set_certificate_revoked(rules, &revoke, now)
        })
        .await?;
        Ok(v1::RevokeCertificateResponse {
            access: Some(messages::to_message(&rules.value)),
            consistency_token: calls.shard.token(realms::DEFAULT, rules.index),
        })
    }
}

/// StopCaller needs no admission permit, because the caller to be stopped may hold all permits.
impl ExecuteOnLeader<Service> for v1::StopCallerRequest {
    async fn run(
        self,
        calls: &Calls,
        call: &Call,
        _permit: Option<Arc<Permit>>,
    ) -> Result<v1::StopCallerResponse, Failure> {
        let request = messages::stop_caller(self)?;
        if !request.undo {
            check_token_caller_name(&calls.node, "caller", &request.caller, true)?;
        }
        let rules =
            change_access_rules(calls, call, |rules, now| set_caller_stopped(rules, &request, now)).await?;
        Ok(v1::StopCallerResponse {
            access: Some(messages::to_message(&rules.value)),
            consistency_token: calls.shard.token(realms::DEFAULT, rules.index),
        })
    }
}

/// Applies `edit` to the access rules, and stores them if it returns `true`.
async fn change_access_rules(
    calls: &Calls,
    call: &Call,
    edit: impl Fn(&mut AccessRules, Millis) -> Result<bool, Problem>,
) -> Result<ChangeResult<AccessRules>, Failure> {
    let basis = ReadFreshness::Acknowledged(call.deadline);
    let change = calls.writer.change("the rules", basis, |view| {
        let found = calls.shard.access.read(view);
        let found = found.map_err(|error| calls.shard.stop_on_unreadable_row(&error))?;
        let mut rules = found
            .as_ref()
            .map(|found| found.value.clone())
            .unwrap_or_default();
        Ok(match edit(&mut rules, calls.shard.steady_now())? {
            true => WriteDecision::write(schema::access::change(found.as_deref(), &rules), rules),
            false => WriteDecision::keep(rules),
        })
    });
    change.await
}

fn set_caller_stopped(
    rules: &mut AccessRules,
    stop: &v1::StopCallerRequest,
    now: Millis,
) -> Result<bool, Problem> {
    match (stop.undo, rules.stopped.contains_key(&stop.caller)) {
        (false, true) | (true, false) => return Ok(false),
        (true, true) => rules.stopped.remove(&stop.caller),
        (false, false) if rules.stopped.len() >= ACCESS_RULES_MAX => {
            let why = format!("at most {ACCESS_RULES_MAX} callers can be stopped; let some write again");
            return Err(Problem::new(Reason::LimitExceeded, why)
                .fact("what", "stopped_callers")
                .fact("limit", ACCESS_RULES_MAX)
                .fact("actual", rules.stopped.len() + 1));
        }
        (false, false) => rules.stopped.insert(stop.caller.clone(), now),
    };
    rules.revision += 1;
    Ok(true)
}

/// Adds or removes a revocation. Returns `false` if the rules already are as requested.
fn set_certificate_revoked(
    rules: &mut AccessRules,
    revoke: &RevokeCertificate,
    now: Millis,
) -> Result<bool, Problem> {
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

/// Refuses to revoke a certificate that the caller or a running member uses. Nodes may share a
/// certificate, so one revocation could otherwise break the quorum that is needed to undo it.
async fn require_certificate_unused(
    shard: &Shard,
    call: &Call,
    serial: &SerialNumber,
) -> Result<(), Failure> {
    let in_use = |why: String| Problem::new(Reason::CertificateInUse, why).fact("serial_number", serial);
    if call.serial_number() == serial.as_str() {
        let why = "this is the certificate that you are calling with; create a new one, and revoke this one with that";
        return Err(in_use(why.to_owned()).into());
    }
    let others = overviews::fetch_from_other_members(shard, call.deadline, false)
        .await
        .into_iter();
    let mut users: Vec<_> = others
        .filter_map(|node| node.status)
        .filter(|status| status.certificate_serial_number == serial.as_str())
        .map(|status| status.node_id)
        .collect();
    if shard.node.tls.as_ref().and_then(Tls::serial_number).as_ref() == Some(serial) {
        users.push(shard.node.id());
    }
    users.sort_unstable();
    let users: Vec<String> = users.iter().map(ToString::to_string).collect();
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
            assert!(set_certificate_revoked(&mut rules, &request(number, false), Millis(1)).unwrap());
        }
        let full = rules.clone();
        assert!(!set_certificate_revoked(&mut rules, &request(0, false), Millis(2)).unwrap());
        let one_more = request(REVOKED_CERTIFICATES_MAX, false);
        let refused = set_certificate_revoked(&mut rules, &one_more, Millis(2)).unwrap_err();
        assert_eq!((refused.reason, &rules), (Reason::LimitExceeded, &full));
        assert!(set_certificate_revoked(&mut rules, &request(0, true), Millis(2)).unwrap());
        assert!(set_certificate_revoked(&mut rules, &one_more, Millis(2)).unwrap());
    }
}
