//! Pending logins: tokens that say that the first factor of a login was right.
//!
//! The token is signed, and not stored. So it evicts nothing, no session check can find it, and
//! someone who knows the password cannot fill the store with them. The signature covers the
//! account's session stamp, so whatever ends sessions ends pending logins, too.

use holdfast_markers::planted;
use holdfast_types::{Account, AccountId, LoginActivity, Millis, Realm, Secret, SessionStamp};

use crate::limits::CLOCK_SKEW_MS_MAX;

/// How long a person has for the second factor.
pub const PENDING_LOGIN_LIFETIME_MS: u64 = 5 * 60_000;

/// What a token says. [`Self::is_authentic`] tells whether it is true.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingLogin {
    /// The account, spelled as it is stored.
    pub account: AccountId,
    /// The method of the first factor.
    pub method: String,
    /// When the token ends.
    pub end: Millis,
    signature: Secret<blake3::Hash>,
}

impl PendingLogin {
    /// A pending login that begins `now`. `method` must be a valid name, so it has no dot.
    pub fn issue(
        realm: &Realm,
        account: &Account,
        activity: &LoginActivity,
        method: &str,
        now: Millis,
    ) -> Self {
        let end = now
            .plus(PENDING_LOGIN_LIFETIME_MS)
            .max(used_through(activity, now).plus(1));
        PendingLogin {
            account: account.id.clone(),
            method: method.to_owned(),
            end,
            signature: Secret(sign(realm, account, method, end)),
        }
    }

    /// The token, which is safe in a URL or a cookie.
    pub fn token(&self) -> Secret<String> {
        let account = hex::encode(self.account.as_str());
        Secret(format!(
            "{account}.{}.{}.{}",
            self.method, self.end.0, self.signature.0
        ))
    }

    /// Reads what [`Self::token`] writes.
    pub fn parse(token: &str) -> Option<Self> {
        let mut parts = token.splitn(4, '.');
        let account = String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?;
        Some(PendingLogin {
            account: AccountId::new(&account).ok()?,
            method: parts.next()?.to_owned(),
            end: Millis(parts.next()?.parse().ok()?),
            signature: Secret(blake3::Hash::from_hex(parts.next()?).ok()?),
        })
    }

    /// Whether the store has issued it for this account, and no change has ended the account's
    /// sessions since.
    pub fn is_authentic(&self, realm: &Realm, account: &Account) -> bool {
        // Hashes are compared in constant time.
        self.account == account.id && self.signature.0 == sign(realm, account, &self.method, self.end)
    }

    /// Whether a login can still succeed with it. A login ends its token and all earlier ones.
    pub fn is_open(&self, activity: &LoginActivity, now: Millis) -> bool {
        let is_unused = self.end > used_through(activity, now) || planted!("pending-login-works-twice");
        is_unused && now < self.end && self.end <= latest_end(now)
    }
}

/// A later end comes from a wrong clock.
fn latest_end(now: Millis) -> Millis {
    now.plus(PENDING_LOGIN_LIFETIME_MS + CLOCK_SKEW_MS_MAX)
}

/// The end of the last token that was used. A time from a wrong clock would block all new ones.
fn used_through(activity: &LoginActivity, now: Millis) -> Millis {
    let used = activity.pending_logins_used_through;
    if used <= latest_end(now) { used } else { Millis(0) }
}

fn sign(realm: &Realm, account: &Account, method: &str, end: Millis) -> blake3::Hash {
    let stamp = match planted!("pending-login-survives-the-stamp") {
        true => SessionStamp([0; 16]),
        false => SessionStamp::of(realm, account),
    };
    blake3::Hasher::new_keyed(&realm.slot_key)
        .update(b"pending-login")
        .update(&stamp.0)
        .update(&end.0.to_be_bytes())
        .update(method.as_bytes())
        .update(b".")
        .update(account.id.as_str().as_bytes())
        .finalize()
}
