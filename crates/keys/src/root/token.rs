//! The lifetime of a transit server's token: when to renew it, and when to warn of its expiry.

use std::time::Duration;

/// The longest time before a token's expiry at which a warning is given, in seconds.
const EXPIRY_WARNING_LEAD_S_MAX: u64 = 7 * 86_400;

/// The state of a Vault token, just after the attempt to renew it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Token {
    pub(super) source: String,
    /// The lifetime that the token was created with, in seconds. `0` means that it never expires.
    pub(super) lifetime_s: u64,
    pub(super) left_s: u64,
    /// Why the token was not renewed.
    pub(super) refusal: Option<String>,
}

impl Token {
    /// The delay until the next renewal, which leaves time for one retry. `None` if the token never
    /// expires.
    pub fn renew_after(&self) -> Option<Duration> {
        (self.lifetime_s > 0).then(|| Duration::from_secs((self.left_s / 3).max(1)))
    }

    /// A warning if the token is in the last tenth of its lifetime. If a Vault agent writes the
    /// token file, the agent replaces the token before this warning is due.
    pub fn warning(&self) -> Option<String> {
        if self.lifetime_s == 0 || self.left_s > (self.lifetime_s / 10).min(EXPIRY_WARNING_LEAD_S_MAX) {
            return None;
        }
        let why = self
            .refusal
            .as_deref()
            .unwrap_or("it has reached its maximum lifetime");
        Some(format!(
            "the token for the {} ends within {} h, and cannot be renewed: {why}; put a new one into transit_token_file",
            self.source,
            self.left_s / 3_600 + 1
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_near_its_end_causes_a_warning() {
        let token = |lifetime_days: u64, left_days: u64| Token {
            source: "transit server".into(),
            lifetime_s: lifetime_days * 86_400,
            left_s: left_days * 86_400,
            refusal: None,
        };
        assert!(token(32, 3).warning().unwrap().contains("ends within 73 h"));
        for fine in [token(32, 4), token(365, 8), token(0, 0)] {
            assert_eq!(fine.warning(), None);
        }
        assert_eq!(token(0, 0).renew_after(), None);
        assert_eq!(token(32, 3).renew_after(), Some(Duration::from_secs(86_400)));
    }
}
