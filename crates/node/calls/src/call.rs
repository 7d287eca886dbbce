//! The context of a call: its caller, trace and deadline.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_api::methods::Method;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::trace::TraceContext;
use holdfast_node_base::transport::{self, ClientIdentity, PeerCertificate, Token};
use holdfast_node_shard::node::Node;
use holdfast_types::{
    ANONYMOUS, Actor, Caller, FieldViolation, RealmId, UNVERIFIED_CALLER_PREFIX, is_reserved_name,
};
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;
use tonic::Extensions;
use tonic::metadata::MetadataMap;

use crate::{Calls, audit};

/// The metadata key with which a caller without a certificate gives its name.
const CALLER_HEADER: &str = "holdfast-caller";
/// Maximum length of the name that a caller gives, bytes.
const CALLER_BYTES_MAX: usize = 128;
/// The name under which the cluster itself makes changes.
pub const CLUSTER_CALLER: &str = "holdfast";

/// The context of a call.
#[derive(Debug, Clone)]
pub struct Call {
    /// The caller. Two callers may use the same request ID without a conflict.
    pub caller: Caller,
    /// The realm that the call addresses, if any. The caller's roles in that realm apply.
    pub realm: Option<RealmId>,
    /// The client certificate that the caller presented, if any.
    pub certificate: Option<Arc<PeerCertificate>>,
    /// The bearer token that identifies the caller, if any. It is not forwarded.
    pub token: Option<Arc<Token>>,
    /// Where the call comes from. `None`: not known, as for a forwarded call.
    pub address: Option<IpAddr>,
    /// The trace that the call belongs to.
    pub trace: TraceContext,
    /// When the caller must have its answer.
    pub deadline: Deadline,
}

impl Call {
    /// Reads the context of a public call.
    ///
    /// # Errors
    /// If the caller has no usable name or a bad token, or lacks an identity that is required.
    pub fn of(
        calls: &Calls,
        metadata: &MetadataMap,
        connection: &Extensions,
        method: &Method,
        trace: &TraceContext,
    ) -> Result<Self, Problem> {
        let node = &calls.node;
        let identity = node
            .tls
            .as_ref()
            .map_or(ClientIdentity::NotAsked, |tls| tls.identity(connection));
        let has_certificate = matches!(identity, ClientIdentity::Name(_) | ClientIdentity::Nameless(_));
        let (named, token) = match verify_token(node, &identity, metadata, connection) {
            Ok(Some(token)) => (Ok(token.caller.clone()), Ok(Some(token))),
            Ok(None) => (caller_name(identity, metadata), Ok(None)),
            // Ignore the name in the `holdfast-caller` header. Otherwise an unauthenticated client
            // could flood the audit log with distinct names.
            Err(problem) => (caller_name(identity, &MetadataMap::new()), Err(problem)),
        };
        let (caller, token) = match named {
            // Defer the error, so that the call's audit record gets the serial number of the
            // unusable certificate.
            Err(problem) if has_certificate => (Caller::new(ANONYMOUS), Err(problem)),
            named => (named?, token),
        };
        let call = Call {
            caller,
            realm: None,
            certificate: transport::caller_certificate(connection),
            token: None,
            address: transport::caller_address(connection),
            trace: trace.clone(),
            deadline: Deadline::of_call(metadata, method.deadline, method.deadline_max),
        };
        let token = token
            .inspect_err(|problem| audit::record_failed_authentication(calls, &call, method, problem))?;
        Ok(Call { token, ..call })
    }

    /// The context of internal work, with a deadline `within` from now.
    pub fn internal(within: Duration) -> Self {
        Call {
            caller: Caller::new(CLUSTER_CALLER),
            realm: None,
            certificate: None,
            token: None,
            address: None,
            trace: TraceContext::fresh(),
            deadline: Deadline::after(within),
        }
    }

    /// The serial number of the caller's certificate. Empty if it presented none.
    pub fn serial_number(&self) -> String {
        let certificate = self.certificate.as_ref();
        certificate.map_or_else(String::new, |certificate| certificate.serial.to_string())
    }

    /// The same call, with a deadline at most `budget` from now.
    pub fn at_most(&self, budget: Duration) -> Self {
        Call {
            deadline: self.deadline.at_most(budget),
            ..self.clone()
        }
    }

    /// Copies this call's trace ID into `actor`, for the change log, unless `actor` already has a
    /// trace ID.
    pub fn fill_trace_id(&self, actor: &mut Actor) {
        if actor.trace_id.is_empty() {
            actor.trace_id.push_str(&self.trace.trace_id);
        }
    }
}

/// The actor and the reason for an internal request.
pub fn internal_context(reason: &str) -> v1::RequestContext {
    v1::RequestContext {
        actor: CLUSTER_CALLER.to_owned(),
        reason: reason.to_owned(),
        ..v1::RequestContext::default()
    }
}

/// Verifies the bearer token of a call. An invalid token is refused even with a valid certificate.
fn verify_token(
    node: &Node,
    identity: &ClientIdentity,
    metadata: &MetadataMap,
    connection: &Extensions,
) -> Result<Option<Arc<Token>>, Problem> {
    let (Some(tls), Some(section)) = (&node.tls, &node.config.tls) else {
        return Ok(None);
    };
    let token = tls.token(metadata, connection, &*node.clock)?;
    if token.is_none() && *identity == ClientIdentity::Nothing && section.require_identity {
        return Err(Problem::new(
            Reason::IdentityNeeded,
            "this node needs a client certificate or a token",
        ));
    }
    Ok(token)
}

/// The name of a caller without a token: from its certificate, or else from the `holdfast-caller`
/// header. An invalid name is refused, not replaced, because retries are deduplicated per caller
/// name.
pub(crate) fn caller_name(identity: ClientIdentity, metadata: &MetadataMap) -> Result<Caller, Problem> {
    let apart = match identity {
        ClientIdentity::Name(name) if is_reserved_name(&name) => {
            let otherwise = "must not have a name that begins with `token:` or `match:`";
            return Err(Problem::invalid(vec![FieldViolation::new(
                "client certificate",
                otherwise,
            )]));
        }
        ClientIdentity::Name(name) => return Ok(Caller::new(name)),
        ClientIdentity::Nameless(otherwise) => {
            return Err(Problem::invalid(vec![FieldViolation::new(
                "client certificate",
                otherwise,
            )]));
        }
        ClientIdentity::Nothing => UNVERIFIED_CALLER_PREFIX,
        ClientIdentity::NotAsked => "",
    };
    let Some(value) = metadata.get(CALLER_HEADER) else {
        return Ok(Caller::new(ANONYMOUS));
    };
    match value.to_str() {
        Ok(name) if (1..=CALLER_BYTES_MAX).contains(&name.len()) => {
            let apart = if is_reserved_name(name) {
                UNVERIFIED_CALLER_PREFIX
            } else {
                apart
            };
            Ok(Caller::new(format!("{apart}{name}")))
        }
        _ => {
            let otherwise = format!("must be 1 to {CALLER_BYTES_MAX} bytes of printable ASCII");
            Err(Problem::invalid(vec![FieldViolation::new(
                CALLER_HEADER,
                otherwise,
            )]))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificates_name_has_precedence_over_the_given_one() {
        let mut metadata = MetadataMap::new();
        let named = |identity: &ClientIdentity, metadata: &MetadataMap| {
            caller_name(identity.clone(), metadata).map(|caller| caller.as_str().to_owned())
        };
        let certificate = ClientIdentity::Name("crm.example".into());
        assert_eq!(named(&ClientIdentity::NotAsked, &metadata).unwrap(), "anonymous");
        assert_eq!(named(&ClientIdentity::Nothing, &metadata).unwrap(), "anonymous");
        metadata.insert(CALLER_HEADER, "billing".parse().unwrap());
        assert_eq!(named(&ClientIdentity::NotAsked, &metadata).unwrap(), "billing");
        assert_eq!(named(&certificate, &metadata).unwrap(), "crm.example");
        // A caller without a certificate cannot take the name in the certificate of another caller.
        assert_eq!(
            named(&ClientIdentity::Nothing, &metadata).unwrap(),
            "unverified:billing"
        );
        let problem = named(&ClientIdentity::Nameless("has no name"), &metadata).unwrap_err();
        assert_eq!(problem.violations[0].field, "client certificate");
        for bad in [String::new(), "x".repeat(129)] {
            metadata.insert(CALLER_HEADER, bad.parse().unwrap());
            let problem = named(&ClientIdentity::NotAsked, &metadata).unwrap_err();
            assert_eq!(problem.violations[0].field, CALLER_HEADER);
            assert_eq!(named(&certificate, &metadata).unwrap(), "crm.example");
        }
    }
}
