//! A login in two steps: a right first factor gives a pending login, and a right second factor
//! turns that into a session.

use holdfast_api::v1;

use super::{SessionToken, Sessions};
use crate::error::{ClientError, Outcome};

const PENDING_LOGIN_BYTES_MAX: usize = 512;
/// Why the store refuses to go on with a pending login.
const LOGIN_ENDED: [&str; 5] = [
    "PENDING_LOGIN_NOT_FOUND",
    "SESSION_STAMP_OUTDATED",
    "STATE_FORBIDS",
    "ACCOUNT_NOT_FOUND",
    "ACCOUNT_PURGED",
];
const PROOF_SPENT: [&str; 3] = ["CREDENTIAL_USED", "CREDENTIAL_NOT_FOUND", "ETAG_MISMATCH"];

impl Sessions {
    /// After a right first factor with this method: a token to keep with the browser for
    /// [`Sessions::finish`]. It is no session. It ends after five minutes, with the account's
    /// sessions, or with a login.
    ///
    /// # Errors
    /// The errors of BeginLogin.
    pub async fn pend(
        &self,
        record: &v1::GetLoginRecordResponse,
        method: &str,
    ) -> Result<SessionToken, ClientError> {
        let request = v1::BeginLoginRequest {
            name: record.name.clone(),
            method: method.to_owned(),
            session_stamp: record.session_stamp.clone(),
        };
        let response = self.client.begin_login(request, &self.options).await?;
        Ok(SessionToken(response.pending_login))
    }

    /// The login record of a pending login, with its second factors. `None`: the token has ended,
    /// or the account is locked.
    ///
    /// # Errors
    /// The other errors of GetLoginRecord.
    pub async fn pending(&self, token: &str) -> Result<Option<v1::GetLoginRecordResponse>, ClientError> {
        use v1::CredentialKind::{Passkey, RecoveryCodes, Totp};
        if !(1..=PENDING_LOGIN_BYTES_MAX).contains(&token.len()) {
            return Ok(None);
        }
        let request = v1::GetLoginRecordRequest {
            parent: self.parent.clone(),
            pending_login: token.to_owned(),
            credential_kinds: [Totp, Passkey, RecoveryCodes].map(i32::from).into(),
            ..Default::default()
        };
        none_if_ended(self.client.get_login_record(request, &self.options).await)
    }

    /// Begins the session of a pending login. `check` returns the `login` of [`Sessions::begin`] if
    /// the second factor is right. Otherwise this counts a wrong guess.
    ///
    /// Returns the token and the login record. `None`: the factor is wrong or used, the pending
    /// login has ended, or the account is locked.
    ///
    /// # Errors
    /// The other errors of GetLoginRecord, CompleteLogin and RecordLogin.
    pub async fn finish(
        &self,
        pending_login: &str,
        check: impl FnOnce(&v1::GetLoginRecordResponse) -> Option<v1::CompleteLoginRequest>,
    ) -> Result<Option<(SessionToken, v1::GetLoginRecordResponse)>, ClientError> {
        let Some(record) = self.pending(pending_login).await? else {
            return Ok(None);
        };
        let other_factors = Some(v1::OtherFactors {
            first: Some(v1::other_factors::First::PendingLogin(pending_login.to_owned())),
            ..Default::default()
        });
        if let Some(mut login) = check(&record) {
            login.other_factors.clone_from(&other_factors);
            match self.begin(&record, login).await {
                Err(error) if is_refused(&error, &PROOF_SPENT) => {}
                begun => return Ok(none_if_ended(begun)?.map(|token| (token, record))),
            }
        }
        let failure = v1::RecordLoginRequest {
            name: record.name,
            result: v1::LoginResult::Failure.into(),
            method: "second_factor".into(),
            other_factors,
            ..Default::default()
        };
        none_if_ended(self.client.record_login(failure, &self.options).await).map(|_| None)
    }
}

fn is_refused(error: &ClientError, reasons: &[&str]) -> bool {
    error.outcome == Outcome::NotApplied && reasons.contains(&error.reason.as_str())
}

fn none_if_ended<T>(answer: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match answer {
        Err(error) if is_refused(&error, &LOGIN_ENDED) => Ok(None),
        answer => answer.map(Some),
    }
}
