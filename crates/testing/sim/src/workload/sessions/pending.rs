//! Pending logins. Like sessions, they end with the stamp that they began with. They also end with
//! their use. They expire, too, so only their successes are judged.

use holdfast_client::v1;

use super::{SessionClient, pick_recent};
use crate::history::{EndScope, SessionFact, SessionOrStamp};
use crate::trace;

impl SessionClient {
    pub(super) async fn begin_or_finish_pending_login(&mut self, id: &str) -> Option<()> {
        let stamp = self.read_session_stamp(id).await?;
        let recent = pick_recent(&mut self.dice, &self.known.lock().get(id)?.pending_logins);
        match recent.filter(|_| self.dice.percent_chance(60)) {
            Some(token) => Box::pin(self.finish_login(id, stamp, token)).await,
            None => Box::pin(self.begin_login(id, stamp)).await,
        }
    }

    async fn begin_login(&mut self, id: &str, stamp: String) -> Option<()> {
        let request = v1::BeginLoginRequest {
            name: self.account_name(id),
            method: "password".into(),
            session_stamp: stamp.clone(),
        };
        let (invoked, from) = (trace::now(), SessionOrStamp::Stamp(stamp));
        let answer = self.client.begin_login(request, &self.options).await;
        self.record_session_or_stamp_use(id, invoked, &from, &answer, &["SESSION_STAMP_OUTDATED"]);
        let token = answer.ok()?.pending_login;
        let session = SessionOrStamp::PendingLogin(token.clone());
        self.record_fact(id, invoked, SessionFact::Created { session, from });
        self.known
            .lock()
            .entry(id.into())
            .or_default()
            .pending_logins
            .push(token);
        Some(())
    }

    /// Ends a pending login of any age with the current stamp, as the libraries do.
    async fn finish_login(&mut self, id: &str, stamp: String, token: String) -> Option<()> {
        let (invoked, key) = (trace::now(), self.request_id());
        let answer = self.complete_login(id, &key, &stamp, Some(token.clone())).await;
        let pending = SessionOrStamp::PendingLogin(token);
        self.record_session_or_stamp_use(id, invoked, &pending, &answer, &[]);
        self.record_session_ending_call(id, invoked, "login", EndScope::Only(pending), &answer);
        answer
            .ok()
            .map(|()| self.record_session_creation(id, invoked, key, SessionOrStamp::Stamp(stamp)))
    }
}
