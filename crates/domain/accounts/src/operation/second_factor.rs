//! Decides whether a login has proved each factor that its account requires, and counts the
//! failures of second factors.
//!
//! Those have their own count, because only someone who has the first factor can cause them. So
//! they can lock the account by default, and a right password does not reset them.

use holdfast_markers::{planted, reached};
use holdfast_types::{
    Account, AccountId, Credential, Feature, LoginActivity, Refusal, requires_second_factor,
};

use crate::draft::{OpResult, PlanDraft};
use crate::{
    ConsumedLoginProof, Context, FirstFactor, Login, PENDING_LOGIN_LIFETIME_MS, PendingLogin, View, kind,
};

/// Whether the store already refuses logins that lack a factor or an active account.
pub(super) fn checks_logins<V: View>(draft: &PlanDraft<'_, V>) -> bool {
    draft.has_feature(Feature::LoginChecks)
}

/// The authentic pending login that the request has, if any.
fn pending_login_of(
    ctx: &Context<'_>,
    login: &Login,
    account: &Account,
) -> Result<Option<PendingLogin>, Refusal> {
    let FirstFactor::Pending(token) = &login.first_factor else {
        return Ok(None);
    };
    let pending = PendingLogin::parse(&token.0).filter(|pending| pending.is_authentic(ctx.realm, account));
    pending.map(Some).ok_or(Refusal::PendingLoginNotFound)
}

/// Refuses a successful login that lacks a factor. Otherwise it uses up its pending login.
pub(super) fn admit<V: View>(
    draft: &PlanDraft<'_, V>,
    login: &Login,
    (account, credentials): (&Account, &[Credential]),
    activity: &mut LoginActivity,
) -> Result<(), Refusal> {
    let pending = pending_login_of(draft.ctx, login, account)?;
    if let Some(pending) = &pending {
        if !pending.is_open(activity, draft.ctx.now) {
            return Err(Refusal::PendingLoginNotFound);
        }
        reached!("logins.pending-used");
        activity.pending_logins_used_through = pending.end;
    }
    if proves_two_factors(login, pending.as_ref()) {
        activity.second_factor_failures = 0;
        return Ok(());
    }
    if planted!("password-resets-second-factor-failures") {
        activity.second_factor_failures = 0;
    }
    let is_waived = login.waiver.is_some() || planted!("one-factor-is-enough");
    if checks_logins(draft) && requires_second_factor(credentials) && !is_waived {
        reached!("logins.second-factor-missing");
        return Err(Refusal::SecondFactorRequired);
    }
    Ok(())
}

fn proves_two_factors(login: &Login, pending: Option<&PendingLogin>) -> bool {
    let (second, is_code) = match login.used.as_ref().map(|used| used.what) {
        None | Some(ConsumedLoginProof::Password) if login.has_own_second_factor => ("", true),
        None | Some(ConsumedLoginProof::Password) => return false,
        Some(ConsumedLoginProof::Passkey {
            user_verified: true, ..
        }) => return true,
        Some(ConsumedLoginProof::Passkey { .. }) => ("passkey", false),
        Some(ConsumedLoginProof::Totp { .. }) => ("totp", true),
        Some(ConsumedLoginProof::RecoveryCode { .. }) => ("recovery_code", true),
    };
    // RecordLogin has room for only one credential, and no service begins a login with a code.
    login.password.is_some()
        || login.first_factor == FirstFactor::Verified
        || pending.is_some_and(|pending| pending.method != second)
        || (is_code && login.session.is_none())
}

/// Counts a failed login if it follows a first factor. Returns whether that locks the account.
pub(super) fn count_failure(
    ctx: &Context<'_>,
    login: &Login,
    account: &Account,
    activity: &mut LoginActivity,
) -> Result<bool, Refusal> {
    // A guess that was checked just before its token ended must count, too.
    let is_stale = |pending: PendingLogin| pending.end.plus(PENDING_LOGIN_LIFETIME_MS) <= ctx.now;
    if pending_login_of(ctx, login, account)?.is_some_and(is_stale) {
        return Err(Refusal::PendingLoginNotFound);
    }
    if login.first_factor == FirstFactor::Unknown {
        return Ok(false);
    }
    activity.second_factor_failures += 1;
    // After a lockout, each further guess locks again. Otherwise every lockout would end with as
    // many new guesses.
    let max = u64::from(ctx.realm.config.second_factor_failures_max);
    Ok(max > 0 && activity.second_factor_failures >= max && !planted!("second-factor-never-locks"))
}

/// Refuses a session that is stored without a login or a waiver, if its account requires a second
/// factor.
pub(super) fn require_none<V: View>(draft: &mut PlanDraft<'_, V>, account: &AccountId) -> OpResult<(), V> {
    if checks_logins(draft)
        && requires_second_factor(&draft.read_with_pending_writes::<kind::Credentials>(account)?)
        && !planted!("stamped-put-skips-the-second-factor")
    {
        return Err(Refusal::SecondFactorRequired.into());
    }
    Ok(())
}
