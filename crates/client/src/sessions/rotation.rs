//! Replaces the token of a session, and reports the reuse of an earlier one.

use holdfast_api::v1;

use super::token::{SessionToken, first_key_of_token, item_key_of_token, new_token};
use super::{Sessions, mask_of, none_if_not_found};
use crate::error::ClientError;

type Rotated = (SessionToken, v1::RotateSessionResponse);

impl Sessions {
    /// Checks a refresh token and replaces it, in one call. Returns the new token, and the session
    /// with these fields of its account. `None`: the token has no session.
    ///
    /// # Errors
    /// The errors of RotateSession. SESSION_TOKEN_REUSED: the token may be stolen, and its session
    /// has now ended. After an unknown outcome, the person may have to log in again.
    pub async fn refresh(
        &self,
        token: &str,
        fields: &[&str],
    ) -> Result<Option<(SessionToken, v1::RotateSessionResponse)>, ClientError> {
        match self.send_rotation(token, None, fields).await? {
            Some((_, response)) if response.account_state() == v1::AccountState::Unspecified => Err(
                ClientError::server_too_old("the rotation has not returned its session"),
            ),
            rotated => Ok(rotated.filter(|(_, response)| response.item.is_some())),
        }
    }

    /// Gives a session a new token, and optionally a new value. `None`: the session has ended.
    ///
    /// # Errors
    /// As for [`Sessions::refresh`], but a reuse is only logged.
    pub async fn rotate(
        &self,
        token: &str,
        value: Option<v1::rotate_session_request::Value>,
    ) -> Result<Option<SessionToken>, ClientError> {
        match self.send_rotation(token, value, &[]).await {
            Err(error) if error.reason == "SESSION_TOKEN_REUSED" => {
                tracing::warn!(%error, "a session has ended, because an earlier token was reused");
                Ok(None)
            }
            rotated => Ok(rotated?.map(|(new, _)| new)),
        }
    }

    async fn send_rotation(
        &self,
        token: &str,
        value: Option<v1::rotate_session_request::Value>,
        fields: &[&str],
    ) -> Result<Option<Rotated>, ClientError> {
        let first_key = first_key_of_token(token);
        let new = format!("{first_key}.{}", new_token()?);
        let request = v1::RotateSessionRequest {
            name: self.session_resource_name(token),
            new_key: item_key_of_token(&new),
            first_key,
            value,
            read_mask: mask_of(fields),
            ..Default::default()
        };
        let response = none_if_not_found(self.client.rotate_session(request, &self.options).await)?;
        Ok(response.map(|response| (SessionToken(new), response)))
    }
}
