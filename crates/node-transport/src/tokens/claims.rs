//! The claims of a token (RFC 7519). A claim of the wrong type never counts as absent.

use holdfast_node_config::IssuerSection;
use holdfast_types::{Caller, Millis, TOKEN_CALLER};
use holdfast_wire::convert::access::CALLER_BYTES_MAX;
use holdfast_wire::status::Problem;
use serde_json::Value;

use crate::token::{invalid, require_unexpired};

/// How far the clock of an issuer may be ahead.
const AHEAD_MS_MAX: u64 = 60_000;

pub(super) struct Claims(Value);

impl Claims {
    /// They may refuse a token, but admit it only together with its signature.
    pub(super) fn unverified(token: &[u8]) -> Result<Self, Problem> {
        let claims = jsonwebtoken::dangerous::insecure_decode_claims(token);
        claims
            .map(Claims)
            .map_err(|_| invalid("format", "is not a JSON Web Token"))
    }

    pub(super) fn is_from(&self, issuer: &str) -> bool {
        self.0["iss"] == issuer
    }

    pub(super) fn is_for(&self, audience: &str) -> bool {
        match &self.0["aud"] {
            Value::Array(all) => all.iter().any(|one| one == audience),
            one => one == audience,
        }
    }

    pub(super) fn issued(&self) -> Option<Millis> {
        self.time("iat")
    }

    /// When the token expires, if it is valid now.
    pub(super) fn expiry(&self, now: Millis) -> Result<Millis, Problem> {
        let has_begun = self
            .time("nbf")
            .is_some_and(|from| from <= now.plus(AHEAD_MS_MAX));
        if self.0.get("nbf").is_some() && !has_begun {
            return Err(invalid(
                "time",
                "is not valid yet; check the clocks of this node and of the issuer",
            ));
        }
        let expires = self
            .time("exp")
            .ok_or_else(|| invalid("time", "needs a number in the claim `exp`"))?;
        require_unexpired(expires, now)?;
        Ok(expires)
    }

    fn time(&self, claim: &str) -> Option<Millis> {
        self.0[claim]
            .as_f64()
            .map(|seconds| Millis((seconds * 1e3) as u64))
    }

    pub(super) fn caller(&self, issuer: &IssuerSection) -> Result<Caller, Problem> {
        let IssuerSection { name, claim, .. } = issuer;
        let value = self.0[claim].as_str().unwrap_or_default();
        let caller = format!("{TOKEN_CALLER}{name}:{value}");
        // Other text has several spellings, and a rule with `none` would refuse only one of them.
        let is_plain =
            value.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') && value == value.trim();
        if value.is_empty() || caller.len() > CALLER_BYTES_MAX || !is_plain {
            let bytes_max = CALLER_BYTES_MAX - (caller.len() - value.len());
            return Err(invalid(
                "claim",
                format!(
                    "needs 1 to {bytes_max} printable ASCII characters in `{claim}`, with no space at an end"
                ),
            ));
        }
        if !issuer.names_by_email() {
            return Ok(Caller::new(caller));
        }
        // At many issuers, people can enter any address. Some issuers write the flag as text.
        let verified = &self.0["email_verified"];
        if *verified != true && *verified != "true" {
            return Err(invalid(
                "claim",
                "needs the claim `email_verified` with the value true",
            ));
        }
        Ok(Caller::new(caller.to_ascii_lowercase()))
    }
}
