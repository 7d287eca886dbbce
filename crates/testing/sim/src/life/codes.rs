//! People without a password, who log in by mailed codes. One signs up before each checkpoint.
//!
//! After a restore or a recovery, no earlier code works, and a new one does. A first password ends
//! the sessions that began without it.

use holdfast_client::v1;

use super::calls::change;
use super::sessions::password_credential;
use super::{JudgeResult, LongLifeContext};
use crate::judges::Violation;
use crate::privacy::{REALM, account_name};
use crate::trace;

const JUDGE: &str = "codes";
const LOGIN_CODE_PURPOSE: i32 = v1::CodePurpose::LogIn as i32;

/// An account's id and its unused login code.
pub(super) type MailedCode = (String, String);

fn email(id: &str) -> String {
    format!("{id}@example.org")
}

impl LongLifeContext<'_> {
    /// Creates a login code and leaves it unused, to check later that a restore of the next
    /// checkpoint invalidates it.
    pub(super) async fn create_unused_login_code(&self) -> JudgeResult {
        if self.configuration.workload.sessions {
            let id = Box::pin(self.sign_up_by_mail()).await?;
            Box::pin(self.set_first_password(&id)).await?;
            let mailed = Box::pin(self.create_code(id)).await?;
            self.codes.borrow_mut().push(mailed);
        }
        Ok(())
    }

    /// Checks that the restored cluster refuses all earlier login codes, and accepts a new one.
    pub(super) async fn check_login_codes_after_restore(&self) -> JudgeResult {
        let earlier = self.codes.borrow().clone();
        for mailed in &earlier {
            if Box::pin(self.redeem_code(mailed)).await? {
                let why = format!("the code of {} has outlived a restore", mailed.0);
                return Err(Violation::new(JUDGE, why));
            }
        }
        if self.configuration.workload.sessions {
            let id = Box::pin(self.sign_up_by_mail()).await?;
            let mailed = Box::pin(self.create_code(id)).await?;
            if !Box::pin(self.redeem_code(&mailed)).await? {
                let why = format!("the new code of {} is refused after a restore", mailed.0);
                return Err(Violation::new(JUDGE, why));
            }
        }
        Ok(())
    }

    async fn sign_up_by_mail(&self) -> JudgeResult<String> {
        let id = format!("mailed-{}", trace::now());
        let identifiers = vec![v1::Identifier {
            kind: v1::IdentifierKind::Email.into(),
            value: email(&id),
            ..Default::default()
        }];
        let account = v1::Account {
            identifiers,
            ..Default::default()
        };
        change!(
            self,
            create_account,
            CreateAccountRequest {
                parent: REALM.into(),
                account_id: id.clone(),
                account: Some(account)
            }
        );
        Ok(id)
    }

    async fn set_first_password(&self, id: &str) -> JudgeResult {
        let mut service = self.session_client(self.random_below(usize::MAX) as u64);
        let session = Box::pin(service.take_random_action(id)).await;
        let invoked = trace::now();
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: account_name(id),
                credential: Some(password_credential(2)),
                end_sessions: true
            }
        );
        if added.is_some() {
            self.record_session_end(id, invoked, "first password".into());
        }
        if let Some(key) = session {
            Box::pin(service.look_up_session(id, &key)).await;
        }
        Ok(())
    }

    async fn create_code(&self, id: String) -> JudgeResult<MailedCode> {
        let identifier = v1::IdentifierReference {
            kind: v1::IdentifierKind::Email.into(),
            value: email(&id),
            ..Default::default()
        };
        let created = change!(
            self,
            create_verification_code,
            CreateVerificationCodeRequest {
                name: account_name(&id),
                identifier: Some(identifier),
                method: "email_link".into(),
                purpose: LOGIN_CODE_PURPOSE
            }
        );
        let created = created.ok_or_else(|| Violation::new(JUDGE, format!("{id} gets no code")))?;
        Ok((id, created.code))
    }

    /// Redeems a login code. Returns whether it was accepted.
    async fn redeem_code(&self, (id, code): &MailedCode) -> JudgeResult<bool> {
        let redeemed = change!(
            self,
            redeem_verification_code,
            RedeemVerificationCodeRequest {
                name: account_name(id),
                code: code.clone(),
                purpose: LOGIN_CODE_PURPOSE
            }
        );
        Ok(redeemed.is_some())
    }
}
