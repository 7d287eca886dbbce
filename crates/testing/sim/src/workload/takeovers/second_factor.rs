//! The story of an intruder who knows the password of an account with an authenticator app.

use holdfast_client::v1;
use holdfast_client::v1::other_factors::First;

use super::{Story, Teller, ask, forbid, must, refused};
use crate::workload::sessions::COLLECTION;

/// How many wrong second factors lock an account by default.
const GUESSES_MAX: u32 = 10;

/// What a login proves besides a code.
fn pending(token: &str) -> v1::OtherFactors {
    v1::OtherFactors {
        first: Some(First::PendingLogin(token.into())),
        ..Default::default()
    }
}

impl Teller {
    pub(crate) async fn attack_second_factor(&mut self) -> Story {
        let id = &self.sign_up(&[]).await?;
        let totp = v1::Totp {
            secret: id.clone().into_bytes().into(),
            ..Default::default()
        };
        let totp = self.add_credential(id, v1::credential::Value::Totp(totp)).await?;
        // These steps are long past, so that no clock takes them for future ones.
        let code = |time_step| {
            Some(v1::TotpUse {
                credential_id: totp.credential_id.clone(),
                etag: String::new(),
                time_step,
            })
        };
        let token = self.begin_login(id).await?;
        let is_in = self.complete(id, None, pending(&token)).await?.is_ok()
            || self
                .complete(id, code(1), v1::OtherFactors::default())
                .await?
                .is_ok()
            || self.put(id, COLLECTION).await?.is_ok();
        forbid(is_in, id, "one factor gives a session")?;
        let owners = self.complete(id, code(2), pending(&token)).await?;
        owners.map_err(|reason| refused("complete_login", &reason))?;
        let is_in = self.complete(id, code(3), pending(&token)).await?.is_ok();
        forbid(is_in, id, "a pending login works twice")?;

        self.guess(id, GUESSES_MAX / 2).await?;
        let trusted = v1::OtherFactors {
            second_factor_waiver: "trusted_device".into(),
            ..Default::default()
        };
        let owners = self.complete(id, None, trusted).await?;
        owners.map_err(|reason| refused("complete_login", &reason))?;
        let token = self.guess(id, GUESSES_MAX / 2).await?;
        let is_in = self.complete(id, code(4), pending(&token)).await?.is_ok();
        forbid(is_in, id, "wrong codes have not locked the account")
    }

    /// Passes the first factor, and reports wrong codes. Returns the pending login.
    async fn guess(&mut self, id: &str, count: u32) -> Story<String> {
        let token = self.begin_login(id).await?;
        for _ in 0..count {
            must!(
                self,
                record_login,
                RecordLoginRequest {
                    name: self.name(id),
                    result: v1::LoginResult::Failure.into(),
                    method: "totp".into(),
                    other_factors: Some(pending(&token)),
                }
            );
        }
        Ok(token)
    }

    async fn complete(
        &mut self,
        id: &str,
        code: Option<v1::TotpUse>,
        others: v1::OtherFactors,
    ) -> Story<Result<(), String>> {
        let session = v1::LoginSession {
            collection: COLLECTION.into(),
            session_stamp: self.session_stamp(id).await?,
            key: self.request_id(),
            value: Some(v1::login_session::Value::Json("1".into())),
            ..Default::default()
        };
        let answer = ask!(
            self,
            complete_login,
            CompleteLoginRequest {
                name: self.name(id),
                result: v1::LoginResult::Success.into(),
                method: "password".into(),
                used: code.map(v1::complete_login_request::Used::Totp),
                session: Some(session),
                other_factors: Some(others),
                request_id: self.request_id(),
            }
        );
        Ok(answer.map(drop))
    }
}
