//! Refuses calls with a certificate that is revoked or outside its validity period.
//!
//! This is checked for each call and not in the handshake, for two reasons. A connection may be
//! older than the revocation or the expiry. And an error of a call can name its cause in every
//! client, which a failed handshake cannot.

use holdfast_node_base::failure::Failure;
use holdfast_node_base::transport::PeerCertificate;
use holdfast_node_shard::{Shard, rules};
use holdfast_types::Millis;
use holdfast_wire::convert::access::CALLER_BYTES_MAX;
use holdfast_wire::convert::time;
use holdfast_wire::status::{Problem, Reason};

use crate::call::Call;

/// Refuses a call because of its certificate, by the rules that this node has applied.
pub(super) fn check(shard: &Shard, call: &Call) -> Result<(), Failure> {
    let (Some(certificate), Some(tls)) = (&call.certificate, &shard.node.tls) else {
        return Ok(());
    };
    let rules = rules::enforced_rules(shard)?;
    // Refuse a caller name that is too long. It could get roles by matching a wildcard rule, but
    // would not fit into an exact rule that revokes them.
    if call.caller.as_str().len() > CALLER_BYTES_MAX
        && rules
            .as_ref()
            .is_some_and(|rules| rules.value.patterns().next().is_some())
    {
        let why =
            format!("while there are patterns, a name with more than {CALLER_BYTES_MAX} bytes has no role");
        return Err(Failure::new(Reason::RoleMissing, why));
    }
    let revoked = rules.and_then(|rules| rules.value.revoked.get(&certificate.serial).copied());
    let (name, now) = (call.caller.as_str(), shard.node.clock.now());
    match certificate_error(name, certificate, revoked, now) {
        None => {
            tls.record_client_certificate_use(name, certificate, now);
            Ok(())
        }
        Some(problem) => {
            tls.log_refusal(call.address, &problem.message);
            Err(problem.into())
        }
    }
}

/// Why a certificate is refused, if it is. `revoked` is the time of its revocation, if any.
fn certificate_error(
    name: &str,
    certificate: &PeerCertificate,
    revoked: Option<Millis>,
    now: Millis,
) -> Option<Problem> {
    let PeerCertificate {
        serial,
        valid_from,
        valid_until,
    } = certificate;
    let date = |time: &Millis| time::timestamp(*time).to_string();
    let (reason, what) = match revoked {
        Some(since) => (
            Reason::CertificateRevoked,
            format!("was revoked on {}; use a new one", date(&since)),
        ),
        None if now > *valid_until => (
            Reason::CertificateExpired,
            format!("expired on {}; use a new one", date(valid_until)),
        ),
        None if now < *valid_from => (
            Reason::CertificateExpired,
            format!(
                "is not valid before {}; check the clocks of this node and of the CA",
                date(valid_from)
            ),
        ),
        None => return None,
    };
    let message = format!("the certificate of {name:?} with the serial number {serial} {what}");
    let problem = Problem::new(reason, message).fact("serial_number", serial);
    Some(match reason {
        Reason::CertificateExpired => problem
            .fact("valid_from", date(valid_from))
            .fact("valid_until", date(valid_until)),
        _ => problem,
    })
}

#[cfg(test)]
mod tests {
    use holdfast_types::SerialNumber;

    use super::*;

    #[test]
    fn a_refusal_names_the_certificate_the_cause_and_the_date() {
        let certificate = PeerCertificate {
            serial: SerialNumber::from_bytes(&[0x4f]),
            valid_from: Millis(10_000),
            valid_until: Millis(20_000),
        };
        let refused = |revoked, now| certificate_error("crm", &certificate, revoked, Millis(now));
        assert!(refused(None, 10_000).is_none() && refused(None, 20_000).is_none());
        for (revoked, now, words) in [
            (None, 20_001, "expired on 1970-01-01T00:00:20Z"),
            (None, 9_999, "is not valid before 1970-01-01T00:00:10Z"),
            (
                Some(Millis(12_000)),
                15_000,
                "was revoked on 1970-01-01T00:00:12Z",
            ),
        ] {
            let problem = refused(revoked, now).unwrap();
            let expected = format!("of \"crm\" with the serial number 4f {words}");
            assert!(problem.message.contains(&expected), "{}", problem.message);
            assert_eq!(problem.retry_after, None);
        }
    }
}
