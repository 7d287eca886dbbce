//! The reserved forms of caller names, and the patterns that match caller names.

/// The name of a caller that presents no certificate and gives no name.
pub const ANONYMOUS: &str = "anonymous";
/// The prefix that is added to the self-declared name of a caller without a certificate, if the
/// node asks for certificates. It keeps that name from matching a name from a certificate.
pub const UNVERIFIED_CALLER_PREFIX: &str = "unverified:";
/// The prefix of a caller name that comes from a JWT. It is followed by the issuer's name, a colon,
/// and the value of the JWT claim that identifies the caller.
pub const TOKEN_CALLER_PREFIX: &str = "token:";
/// The prefix of a pattern in a rule. Without it, `*` is a literal character, as in the name of a
/// wildcard certificate.
pub const CALLER_PATTERN_PREFIX: &str = "match:";

/// Whether this name is reserved, so that neither a certificate nor a header may claim it.
pub fn is_reserved_name(name: &str) -> bool {
    name.starts_with(TOKEN_CALLER_PREFIX) || name.starts_with(CALLER_PATTERN_PREFIX)
}

/// Whether a caller name was authenticated by a certificate or a token. Meaningful only on a node
/// that asks for them.
pub fn is_verified_name(name: &str) -> bool {
    name != ANONYMOUS && !name.starts_with(UNVERIFIED_CALLER_PREFIX)
}

/// A pattern that matches names by prefix and suffix.
#[derive(Debug, Clone, Copy)]
pub struct CallerPattern<'a> {
    begin: &'a str,
    end: &'a str,
}

impl<'a> CallerPattern<'a> {
    /// Parses the text after the prefix [`CALLER_PATTERN_PREFIX`].
    ///
    /// # Errors
    /// What the text must look like.
    pub fn parse(text: &'a str) -> Result<Self, &'static str> {
        let parts = text.split_once('*').filter(|(_, end)| !end.contains('*'));
        let (begin, end) = parts.ok_or("must have exactly one `*`, as in `match:*.shop.svc`")?;
        match begin.strip_prefix(TOKEN_CALLER_PREFIX) {
            Some(rest) if !rest.contains(':') => Err("must name the issuer, as in `match:token:sso:*`"),
            _ => Ok(CallerPattern { begin, end }),
        }
    }

    /// Whether the pattern matches a caller name. A pattern for certificate names never matches a
    /// JWT caller, because a JWT claim can imitate any name.
    pub fn matches(self, name: &str) -> bool {
        is_verified_name(name)
            && name.starts_with(TOKEN_CALLER_PREFIX) == self.begin.starts_with(TOKEN_CALLER_PREFIX)
            && name
                .strip_prefix(self.begin)
                .is_some_and(|rest| rest.ends_with(self.end))
    }
}
