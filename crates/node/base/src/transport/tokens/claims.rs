//! The claims of a token (RFC 7519). A claim of the wrong type is treated as invalid, not as
//! absent.

use crate::config::IssuerSection;
use holdfast_types::{Caller, Millis, TOKEN_CALLER_PREFIX};
use holdfast_wire::convert::access::CALLER_BYTES_MAX;
use holdfast_wire::status::Problem;
use serde_json::Value;

use crate::transport::token::invalid_token_error;

/// How far an issuer's clock may be ahead, in milliseconds.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

pub(super) struct Claims(Value);

impl Claims {
    /// Decodes the claims without verifying the signature. They may be used to refuse a token, but
    /// never to accept one.
    pub(super) fn decode_unverified(token: &[u8]) -> Result<Self, Problem> {
        let claims = jsonwebtoken::dangerous::insecure_decode_claims(token);
        claims
            .map(Claims)
            .map_err(|_| invalid_token_error("format", "is not a JSON Web Token"))
    }

    pub(super) fn is_from(&self, issuer: &IssuerSection) -> bool {
        issuer
            .accepted_iss_values()
            .any(|spelling| self.0["iss"] == **spelling)
    }

    /// Whether a claim has this value, or lists it.
    pub(super) fn claim_contains(&self, claim: &str, value: &str) -> bool {
        match &self.0[claim] {
            Value::Array(all) => all.iter().any(|one| one == value),
            Value::Bool(flag) => value.parse() == Ok(*flag),
            one => one == value,
        }
    }

    pub(super) fn issued_at(&self) -> Option<Millis> {
        self.time_claim("iat")
    }

    /// When the token expires. Fails if it is not valid yet.
    pub(super) fn expiry(&self, now: Millis) -> Result<Millis, Problem> {
        let has_begun = self
            .time_claim("nbf")
            .is_some_and(|from| from <= now.plus(CLOCK_SKEW_MS_MAX));
        if self.0.get("nbf").is_some() && !has_begun {
            return Err(invalid_token_error(
                "time",
                "is not valid yet; check the clocks of this node and of the issuer",
            ));
        }
        self.time_claim("exp")
            .ok_or_else(|| invalid_token_error("time", "needs a number in the claim `exp`"))
    }

    fn time_claim(&self, claim: &str) -> Option<Millis> {
        self.0[claim]
            .as_f64()
            .map(|seconds| Millis((seconds * 1e3) as u64))
    }

    pub(super) fn caller(&self, issuer: &IssuerSection) -> Result<Caller, Problem> {
        let IssuerSection { name, claim, .. } = issuer;
        if let Some((lacking, _)) = issuer
            .require_claims
            .iter()
            .find(|(one, value)| !self.claim_contains(one, value))
        {
            let what = format!("lacks the value of `{lacking}` that require_claims names");
            return Err(invalid_token_error("claim", what));
        }
        let value = self.0[claim].as_str().unwrap_or_default();
        let caller = format!("{TOKEN_CALLER_PREFIX}{name}:{value}");
        // Only ASCII names are accepted. Other text has several Unicode spellings, and an access
        // rule that denies a caller (`none`) would match only one of them.
        let is_plain =
            value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') && value == value.trim();
        if value.is_empty() || caller.len() > CALLER_BYTES_MAX || !is_plain {
            let bytes_max = CALLER_BYTES_MAX - (caller.len() - value.len());
            return Err(invalid_token_error(
                "claim",
                format!(
                    "needs 1 to {bytes_max} printable ASCII characters in `{claim}`, with no space at an end"
                ),
            ));
        }
        if !issuer.names_callers_by_email() {
            return Ok(Caller::new(caller));
        }
        // Many issuers let people enter any email address, so it must be verified. Some issuers
        // write that flag as text.
        let verified = &self.0["email_verified"];
        if *verified != true && *verified != "true" {
            return Err(invalid_token_error(
                "claim",
                "needs the claim `email_verified` with the value true",
            ));
        }
        Ok(Caller::new(caller.to_ascii_lowercase()))
    }
}
