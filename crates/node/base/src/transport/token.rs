//! A bearer token that this node has verified. Its text is not kept, and no error repeats a part
//! of it.

use std::fmt::Display;
use std::sync::{Arc, Weak};

use holdfast_types::{Caller, Millis};
use holdfast_wire::convert::time;
use holdfast_wire::status::{Problem, Reason};

/// The claims of a verified token that the node needs.
#[derive(Debug)]
pub struct Token {
    /// The caller that the token identifies.
    pub caller: Caller,
    expires: Millis,
    /// A weak reference that stays alive as long as the issuer publishes the key that signed the
    /// token.
    trust: Weak<()>,
}

impl Token {
    pub(super) fn new(caller: Caller, expires: Millis, trust: &Arc<()>) -> Self {
        let trust = Arc::downgrade(trust);
        Token {
            caller,
            expires,
            trust,
        }
    }

    pub(super) fn is_key_still_published(&self) -> bool {
        self.trust.strong_count() > 0
    }

    /// Refuses the token once it has expired, or its issuer has withdrawn its key.
    pub fn check(&self, now: Millis) -> Result<(), Problem> {
        if !self.is_key_still_published() {
            // Report `TokenExpired`, because it makes the client libraries retry with a newer
            // token.
            let why = "the token has ended, because its issuer has withdrawn its key; use a new one";
            return Err(Problem::new(Reason::TokenExpired, why));
        }
        require_unexpired(self.expires, now)
    }
}

pub(super) fn require_unexpired(expires: Millis, now: Millis) -> Result<(), Problem> {
    if now < expires {
        return Ok(());
    }
    let why = format!("the token expired on {}; use a new one", time::timestamp(expires));
    Err(Problem::new(Reason::TokenExpired, why))
}

/// The refusal of a token. `cause` is one word, for programs and the audit log.
pub(super) fn invalid_token_error(cause: &str, what: impl Display) -> Problem {
    Problem::new(Reason::TokenInvalid, format!("the token {what}")).fact("cause", cause)
}
