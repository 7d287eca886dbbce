//! Creates and redeems verification codes, and makes the changes that invalidate them.

use holdfast_client::v1;
use holdfast_client::v1::credential::Value;

use super::credentials::credential;
use super::{AccountIndex, LoginClient};
use crate::history::LoginFact;
use crate::trace;

const CODE_PURPOSES: [v1::CodePurpose; 3] = [
    v1::CodePurpose::Verify,
    v1::CodePurpose::LogIn,
    v1::CodePurpose::SetPassword,
];
/// Clients choose the code to redeem among this many of the newest codes.
const RECENT_CODE_COUNT: usize = 4;

/// A code that was sent to the email address of an account.
#[derive(Clone)]
pub(super) struct SentCode {
    side: AccountIndex,
    text: String,
    purpose: v1::CodePurpose,
}

impl LoginClient {
    /// Requests a verification code, and often a second one, like a user whose email is delayed.
    pub(super) async fn create_codes(&mut self, side: AccountIndex) -> Option<()> {
        let purpose = *self.dice.pick(&CODE_PURPOSES)?;
        for _ in 0..self.dice.between(1, 2) {
            self.create_code(side, purpose).await?;
        }
        Some(())
    }

    async fn create_code(&mut self, side: AccountIndex, purpose: v1::CodePurpose) -> Option<()> {
        let request = v1::CreateVerificationCodeRequest {
            name: self.account_name(side),
            identifier: Some(v1::IdentifierReference {
                kind: v1::IdentifierKind::Email.into(),
                value: self.pair.email(side),
                ..v1::IdentifierReference::default()
            }),
            method: "email_link".into(),
            purpose: purpose.into(),
            request_id: self.request_id(),
            ..v1::CreateVerificationCodeRequest::default()
        };
        let invoked = trace::now();
        let answer = self.client.create_verification_code(request, &self.options).await;
        let text = answer.ok()?.code;
        self.record_fact(invoked, side, LoginFact::CodeCreated { code: text.clone() });
        let mut codes = self.pair.codes.lock();
        codes.push(SentCode { side, text, purpose });
        Some(())
    }

    /// Redeems a recent code, whatever has happened since it was created.
    pub(super) async fn redeem_code(&mut self) -> Option<()> {
        let SentCode { side, text, purpose } = {
            let codes = self.pair.codes.lock();
            self.dice
                .pick(&codes[codes.len().saturating_sub(RECENT_CODE_COUNT)..])?
                .clone()
        };
        let sets_password = purpose == v1::CodePurpose::SetPassword;
        let request = v1::RedeemVerificationCodeRequest {
            name: self.account_name(side),
            code: text.clone(),
            purpose: purpose.into(),
            password_hash: sets_password.then(|| self.new_password()),
            request_id: self.request_id(),
            context: None,
            read_mask: None,
        };
        let invoked = trace::now();
        let answer = self.client.redeem_verification_code(request, &self.options).await;
        match sets_password {
            true => self.record_session_ending_call(side, invoked, "reset", &answer)?,
            false => drop(answer.ok()?),
        }
        let redeemed = LoginFact::CodeRedeemed {
            code: text,
            purpose: purpose.as_str_name().to_owned(),
            sets_password,
        };
        self.record_fact(invoked, side, redeemed);
        Some(())
    }

    /// Replaces the account's password. `kept` is the key of a session that the change must not
    /// end.
    pub(super) async fn change_password(&mut self, side: AccountIndex, kept: Option<String>) -> Option<()> {
        let id = self.read_password(side).await?.credential_id;
        let (kept_session, ends) = self.choose_kept_session(kept);
        let request = v1::ReplaceCredentialRequest {
            kept_session: kept_session.clone(),
            ..self.new_password_request(side, id)
        };
        let (invoked, account) = (trace::now(), self.pair.account_id(side));
        let answer = self.client.replace_credential(request, &self.options).await;
        self.sessions
            .record_kept_session_validity(&account, invoked, kept_session, &answer);
        self.sessions
            .record_session_ending_call(&account, invoked, "new password", ends, &answer);
        answer.ok()?;
        self.record_fact(invoked, side, LoginFact::PasswordChanged);
        Some(())
    }

    pub(super) async fn read_password(&mut self, side: AccountIndex) -> Option<v1::Credential> {
        self.read_login_record(side).await?;
        let is_password = |one: &&v1::Credential| matches!(one.value, Some(Value::PasswordHash(_)));
        self.read[side].iter().find(is_password).cloned()
    }

    pub(super) fn new_password_request(
        &mut self,
        side: AccountIndex,
        credential_id: String,
    ) -> v1::ReplaceCredentialRequest {
        v1::ReplaceCredentialRequest {
            name: self.account_name(side),
            credential_id,
            credential: Some(credential(Value::PasswordHash(self.new_password()))),
            request_id: self.request_id(),
            ..v1::ReplaceCredentialRequest::default()
        }
    }
}
