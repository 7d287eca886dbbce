//! RecordLogin and CompleteLogin: store the last logins to an account, which recovery codes, time
//! steps and passkey signatures they used up, and their sessions. The account's row does not
//! change, so neither does its etag. The exceptions are a lockout after too many failures, and a
//! recovery code during a migration from another database.
//!
//! Logins may be reported late, and so out of order.

use holdfast_markers::planted;
use holdfast_types::{
    Account, AccountState, Credential, CredentialValue, FieldViolation, LoginActivity, LoginAttempt, Millis,
    Passkey, PasswordUse, Refusal, Rejection, Restriction, Totp,
};

use super::second_factor;
use crate::draft::{AccountEffect, OpResult, OperationError, PlanDraft};
use crate::limits::{CLOCK_SKEW_MS_MAX, LOGIN_ACTIVITY_WRITE_INTERVAL_MS, RESTRICTIONS_MAX};
use crate::{ChangeKind, ConsumedLoginProof, Context, Login, Row, RowKey, View, kind};

/// The code of the restriction that locks an account after too many failed logins.
pub const LOCKED_OUT: &str = "login_failures";
/// The reason of the change that adds or extends a lockout.
pub const LOCKOUT_REASON: &str = "too many failed logins";
/// The actor that is recorded with a lockout.
const LOCKOUT_ACTOR: &str = "holdfast";

pub(crate) fn record_login<'a, V: View>(
    draft: &mut PlanDraft<'a, V>,
    login: &'a Login,
) -> OpResult<AccountEffect, V> {
    // Store a session only for a successful login. Otherwise an error in the session could prevent
    // a failed login from being counted.
    let stores = login.succeeded || planted!("failed-login-stores-its-session");
    let session = login.session.as_deref().filter(|_| stores);
    draft.check.validate_login(login);
    if let Some(session) = session {
        draft.check.validate_transaction(session, false);
    }
    draft.check.finish()?;
    let id = &draft.request.account;
    let standing = super::require_existing_account(draft.read_account_for_state(id)?)?;
    let state = standing.state();
    let lets_in = login.succeeded && !login.is_past;
    let must_be_active = session.is_some() || (lets_in && second_factor::checks_logins(draft));
    if must_be_active && state != AccountState::Active && !planted!("restricted-account-gets-a-session") {
        return Err(Refusal::StateForbids { state }.into());
    }
    let attempt = LoginAttempt {
        method: login.method.clone(),
        time: login.time.unwrap_or(draft.ctx.now),
    };
    let before = draft.read_with_pending_writes::<kind::Activity>(id)?;
    let mut activity = before.clone();
    let credentials = match lets_in || login.password.is_some() || login.used.is_some() {
        true => draft.credentials_with_last_use(id, &activity)?,
        false => Vec::new(),
    };
    if lets_in {
        second_factor::admit(draft, login, (&standing, &credentials), &mut activity)?;
    }
    let is_guessing =
        !login.succeeded && second_factor::count_failure(draft.ctx, login, &standing, &mut activity)?;
    consume_login_credentials(draft, login, (credentials, attempt.time), &mut activity)?;
    // A login attempt dated in the future would stop failed logins from being counted until then.
    let latest = draft.ctx.now.plus(CLOCK_SKEW_MS_MAX);
    for last in [&mut activity.last_success, &mut activity.last_failure] {
        if let Some(last) = last.as_mut().filter(|last| last.time > latest) {
            last.time = attempt.time;
        }
    }
    record_attempt(&mut activity, login.succeeded, attempt);
    let max = u64::from(draft.ctx.realm.config.login_failures_max);
    let is_too_many = activity.failures > before.failures && max > 0 && activity.failures.is_multiple_of(max);
    if activity != before {
        draft.put(RowKey::Activity(id.clone()), Row::Activity(activity));
    }
    // During a live migration, using a recovery code must produce a change event, so that the other
    // database learns of it and does not accept the code again.
    let is_followed = draft.ctx.realm.config.mirror.is_some()
        && (login.used.as_ref())
            .is_some_and(|used| matches!(used.what, ConsumedLoginProof::RecoveryCode { .. }));
    let effect = if is_too_many || is_guessing {
        let account = super::read_existing_account(draft)?;
        match with_lockout(draft.ctx, &account) {
            Some(restricted) => {
                AccountEffect::new(ChangeKind::Updated, Some(account), restricted).with_reason(LOCKOUT_REASON)
            }
            None => AccountEffect::unchanged_account(account),
        }
    } else if is_followed {
        let account = super::read_existing_account(draft)?;
        AccountEffect::new(ChangeKind::CredentialsChanged, Some(account.clone()), account)
    } else {
        AccountEffect::unchanged_account(standing)
    };
    let stored = session.map(|session| super::transact(draft, session));
    Ok(AccountEffect {
        items: stored.transpose()?.and_then(|stored| stored.items),
        ..effect
    })
}

/// The account with a lockout restriction for too many failures. `None` if it cannot be locked.
fn with_lockout(ctx: &Context<'_>, account: &Account) -> Option<Account> {
    let config = &ctx.realm.config;
    // An account that is pending deletion needs no lockout, because it cannot be used anyway.
    if !matches!(account.state(), AccountState::Active | AccountState::Suspended) {
        return None;
    }
    let old = account.restrictions.iter().find(|one| one.code == LOCKED_OUT);
    if old.is_none() && account.restrictions.len() >= RESTRICTIONS_MAX {
        return None;
    }
    let mut restricted = account.clone();
    let restriction = Restriction {
        code: LOCKED_OUT.into(),
        create_time: ctx.now,
        // Restrictions expire by `Context::safe_time`, which lags while the log clock may be ahead.
        // That lag must not make a lockout last longer.
        expire_time: Some(
            ctx.now
                .minus(ctx.doubt.unconfirmed_ms)
                .plus(config.login_lockout_ms),
        ),
        actor: LOCKOUT_ACTOR.into(),
        case_reference: String::new(),
    };
    super::restriction::add_or_extend_restriction(&mut restricted, restriction).then_some(restricted)
}

/// Marks the credentials of a login as used. Refuses the login if it replays a recovery code, a
/// TOTP step or a passkey counter.
fn consume_login_credentials<V: View>(
    draft: &mut PlanDraft<'_, V>,
    login: &Login,
    (mut credentials, time): (Vec<Credential>, Millis),
    activity: &mut LoginActivity,
) -> OpResult<(), V> {
    let (account, mut has_changed) = (&draft.request.account, false);
    for used in login.password.iter().chain(&login.used) {
        let credential = credentials.iter_mut().find(|credential| credential.id == used.id);
        let credential = credential.ok_or(Refusal::CredentialNotFound)?;
        super::check_etag::<V>(credential.revision, used.etag.as_deref())?;
        let value = credential.value.clone();
        consume_credential(draft, credential, used.what, time)?;
        let is_recent = |last: Millis| time < last.plus(LOGIN_ACTIVITY_WRITE_INTERVAL_MS);
        if credential.value == value && credential.last_use_time.is_some_and(is_recent) {
            continue;
        }
        credential.last_use_time = credential.last_use_time.max(Some(time));
        if used.what == ConsumedLoginProof::Password {
            activity.password_use = Some(PasswordUse {
                credential: credential.id,
                revision: credential.revision,
                time,
            });
        } else {
            has_changed = true;
        }
    }
    if has_changed {
        super::store_credentials(draft, account, credentials);
    }
    Ok(())
}

fn consume_credential<V: View>(
    draft: &PlanDraft<'_, V>,
    credential: &mut Credential,
    what: ConsumedLoginProof,
    time: Millis,
) -> OpResult<(), V> {
    match (&mut credential.value, what) {
        (CredentialValue::PasswordHash(_), ConsumedLoginProof::Password) => {}
        (
            CredentialValue::Passkey(passkey),
            ConsumedLoginProof::Passkey {
                sign_count,
                backup_state,
                user_verified,
            },
        ) => {
            advance_sign_count(
                passkey,
                sign_count,
                draft.ctx.realm.config.passkey_counter_may_reset,
            )?;
            let details = &mut passkey.details;
            details.backup_state = backup_state.or(details.backup_state);
            details.user_verified = user_verified.then_some(true).or(details.user_verified);
        }
        (CredentialValue::RecoveryCodes(codes), ConsumedLoginProof::RecoveryCode { index }) => {
            let code = codes.get_mut(index as usize).ok_or(Refusal::CredentialNotFound)?;
            if code.use_time.replace(time).is_some() {
                return Err(OperationError::Refused(Refusal::CredentialUsed));
            }
        }
        (CredentialValue::Totp(totp), ConsumedLoginProof::Totp { time_step }) => {
            consume_totp_step(totp, time_step, draft.ctx.now)?
        }
        _ => return Err(OperationError::Refused(Refusal::CredentialNotFound)),
    }
    Ok(())
}

fn advance_sign_count(passkey: &mut Passkey, sign_count: u32, may_reset: bool) -> Result<(), Refusal> {
    // An authenticator without a counter always sends 0 (Web Authentication, 6.1.1).
    if sign_count == 0 && (passkey.sign_count == 0 || may_reset) {
        return Ok(());
    }
    if sign_count <= passkey.sign_count {
        return Err(Refusal::CredentialUsed);
    }
    passkey.sign_count = sign_count;
    Ok(())
}

fn consume_totp_step<E>(totp: &mut Totp, step: u64, now: Millis) -> Result<(), OperationError<E>> {
    let period = u64::from(totp.period_seconds);
    let begin_s = step.saturating_mul(period);
    // A time step in the future would mark all earlier steps as used, which would lock the owner
    // out until then. Login services accept the step after the current one, too.
    if step == 0 || begin_s > now.plus(CLOCK_SKEW_MS_MAX).0 / 1_000 + period {
        let otherwise = "is missing or in the future; send the seconds since 1970 divided by the period";
        let violation = FieldViolation::new("totp.time_step", otherwise);
        return Err(OperationError::Rejected(Rejection::Invalid(vec![violation])));
    }
    if begin_s < totp.used_until_s && !planted!("totp-step-reused") {
        return Err(OperationError::Refused(Refusal::CredentialUsed));
    }
    totp.used_until_s = begin_s + period;
    Ok(())
}

/// Records a login attempt. A failure counts unless a later success is known. A success resets the
/// count of failures unless a later failure is known.
fn record_attempt(activity: &mut LoginActivity, succeeded: bool, attempt: LoginAttempt) {
    let LoginActivity {
        last_success,
        last_failure,
        failures,
        ..
    } = activity;
    let newest = |last: &Option<LoginAttempt>| last.as_ref().is_none_or(|last| last.time <= attempt.time);
    let (after_success, after_failure) = (newest(last_success), newest(last_failure));
    let ends_count = succeeded && after_failure && *failures > 0;
    if ends_count {
        *failures = 0;
    }
    if !succeeded && after_success {
        *failures += 1;
    }
    let (last, is_newest) = match succeeded {
        true => {
            let is_kept = ends_count || !is_recent_duplicate(&attempt, last_success.as_ref());
            (last_success, after_success && is_kept)
        }
        false => (last_failure, after_failure),
    };
    if is_newest {
        *last = Some(attempt);
    }
}

/// Whether a login attempt repeats the method of the last one within a short time. Such an attempt
/// is not stored, so that frequent logins do not rewrite the activity row each time.
fn is_recent_duplicate(attempt: &LoginAttempt, last: Option<&LoginAttempt>) -> bool {
    last.is_some_and(|last| {
        last.method == attempt.method && attempt.time < last.time.plus(LOGIN_ACTIVITY_WRITE_INTERVAL_MS)
    })
}
