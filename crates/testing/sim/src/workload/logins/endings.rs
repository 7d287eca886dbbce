//! Two more clients for each pair of accounts. They use sessions, and make both changes that must
//! end sessions and changes that must not.

use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_client::v1::identifier_change::Change;
use holdfast_client::{ClientError, v1};
use tokio::time::{Instant, sleep};

use super::{AccountIndex, LOCKOUT_CODE, LoginClient};
use crate::history::{EndScope, LoginFact, SessionFact, SessionOrStamp};
use crate::trace;
use crate::workload::request::REALM;
use crate::workload::sessions::COLLECTION;

/// The number of steps that a session client takes while the login clients work on the same
/// accounts. It takes [`SESSION_STEPS_AFTER_LOGINS`] more after those clients have finished.
const SESSION_STEPS_DURING_LOGINS: u64 = 100;
const SESSION_STEPS_AFTER_LOGINS: u64 = 15;
const EXTERNAL_ID_ISSUER: &str = "https://id.example.net";

/// The prefix of the codes of all bans of one account.
fn ban_code_prefix(side: AccountIndex) -> String {
    format!("ban_{side}_")
}

impl LoginClient {
    /// Builds the request field that exempts the session `key` when a change of credentials ends
    /// the account's sessions. Also returns which sessions are then expected to end. Half of the
    /// requests require the exempt session to be valid.
    pub(super) fn choose_kept_session(&mut self, key: Option<String>) -> (Option<v1::KeptSession>, EndScope) {
        let ends = key
            .clone()
            .map(SessionOrStamp::Session)
            .map_or(EndScope::All, EndScope::AllBut);
        let kept = key.map(|key| v1::KeptSession {
            collection: COLLECTION.into(),
            key,
            required: self.dice.percent_chance(50),
        });
        (kept, ends)
    }

    /// Uses sessions, and makes changes that end them. Only the final steps may delete accounts,
    /// because the login judge expects the sessions of the login clients to remain.
    pub(super) async fn use_sessions(&mut self, may_delete: bool, until: Instant) {
        for _ in 0..if may_delete {
            SESSION_STEPS_AFTER_LOGINS
        } else {
            SESSION_STEPS_DURING_LOGINS
        } {
            if Instant::now() >= until {
                return;
            }
            let side = self.dice.below(2) as AccountIndex;
            let id = self.pair.account_id(side);
            if self.dice.percent_chance(80) {
                Box::pin(self.take_random_session_action(side, &id)).await;
            } else if Box::pin(self.change_account(side, may_delete)).await.is_some() {
                self.sessions.check_session(&id).await;
            }
            sleep(Duration::from_millis(self.dice.between(1, 50))).await;
        }
    }

    /// Takes one random action with the account's sessions. A new session is also recorded as a
    /// login event, for the check that no restricted account gets a session.
    async fn take_random_session_action(&mut self, side: AccountIndex, id: &str) -> Option<()> {
        let invoked = trace::now();
        let Some(key) = self.sessions.take_random_action(id).await else {
            // Sometimes lift the restrictions, because the other clients soon cause a lockout that
            // would last for the rest of the run.
            self.dice.percent_chance(10).then_some(())?;
            return Box::pin(self.lift_restrictions(side)).await;
        };
        self.sessions.look_up_session(id, &key).await?;
        let completed = LoginFact::Completed {
            succeeded: true,
            has_session: true,
        };
        self.record_fact(invoked, side, completed);
        Some(())
    }

    async fn change_account(&mut self, side: AccountIndex, may_delete: bool) -> Option<()> {
        let kept = self.sessions.recent_session(&self.pair.account_id(side));
        match self.dice.below(24) {
            0..=15 if may_delete => Box::pin(self.delete_or_purge(side)).await,
            0..=2 => Box::pin(self.ban_account(side)).await,
            3..=6 => Box::pin(self.rehash_password(side)).await,
            7..=9 => Box::pin(self.change_password(side, kept)).await,
            10 => Box::pin(self.revoke_and_add_credential(side, kept)).await,
            11 => Box::pin(self.end_sessions(side, kept)).await,
            12 | 13 => Box::pin(self.add_and_remove_external_id(side)).await,
            14 if self.pair.may_end_realm && self.dice.percent_chance(30) => {
                Box::pin(self.end_realm_sessions(side, kept)).await
            }
            _ => Box::pin(self.lift_restrictions(side)).await,
        }
    }

    /// Bans an account. Each ban has its own code, so it is always a new restriction. Most bans are
    /// lifted at once, because otherwise few logins would succeed.
    async fn ban_account(&mut self, side: AccountIndex) -> Option<()> {
        let request = v1::AddRestrictionRequest {
            name: self.account_name(side),
            code: format!("{}{}", ban_code_prefix(side), self.dice.below(1 << 40)),
            request_id: self.request_id(),
            ..Default::default()
        };
        let invoked = trace::now();
        let answer = self.client.add_restriction(request, &self.options).await;
        self.record_session_ending_call(side, invoked, "ban", &answer)?;
        self.sessions.check_session(&self.pair.account_id(side)).await;
        if self.dice.percent_chance(80) {
            Box::pin(self.lift_restrictions(side)).await?;
        }
        Some(())
    }

    /// Lifts bans and lockouts, unless the login checks expect these accounts to keep their
    /// restrictions for the whole run.
    async fn lift_restrictions(&mut self, side: AccountIndex) -> Option<()> {
        (!self.pair.is_restricted.load(Ordering::Relaxed)).then_some(())?;
        let request = v1::GetAccountRequest {
            name: self.account_name(side),
            ..Default::default()
        };
        let found = self.client.get_account(request, &self.options).await.ok()?;
        for restriction in found.account?.restrictions {
            let request = v1::RemoveRestrictionRequest {
                name: self.account_name(side),
                code: restriction.code,
                request_id: self.request_id(),
                ..Default::default()
            };
            self.client
                .remove_restriction(request, &self.options)
                .await
                .ok()?;
        }
        Some(())
    }

    async fn rehash_password(&mut self, side: AccountIndex) -> Option<()> {
        let password = self.read_password(side).await?;
        let request = v1::ReplaceCredentialRequest {
            etag: password.etag,
            same_password: true,
            ..self.new_password_request(side, password.credential_id)
        };
        self.client
            .replace_credential(request, &self.options)
            .await
            .ok()
            .map(drop)
    }

    async fn end_sessions(&mut self, side: AccountIndex, kept: Option<String>) -> Option<()> {
        let kept = kept.filter(|_| self.dice.percent_chance(50));
        let (kept_session, ends) = self.choose_kept_session(kept);
        let request = v1::EndSessionsRequest {
            name: self.account_name(side),
            request_id: self.request_id(),
            context: None,
            kept_session,
        };
        let (invoked, id) = (trace::now(), self.pair.account_id(side));
        let answer = self.client.end_sessions(request, &self.options).await;
        self.sessions
            .record_session_ending_call(&id, invoked, "EndSessions", ends, &answer);
        answer
            .ok()
            .map(|_| self.record_fact(invoked, side, LoginFact::SessionsEnded))
    }

    /// Ends all sessions of the realm, and looks up one session before and after. The call changes
    /// none of that session's rows, so a bug could let the second lookup still find it.
    async fn end_realm_sessions(&mut self, side: AccountIndex, session: Option<String>) -> Option<()> {
        let id = self.pair.account_id(side);
        if let Some(key) = &session {
            Box::pin(self.sessions.look_up_session(&id, key)).await;
        }
        let request = v1::EndRealmSessionsRequest {
            name: REALM.into(),
            confirm: REALM.trim_start_matches("realms/").into(),
            context: None,
        };
        let invoked = trace::now();
        let answer = self.client.end_realm_sessions(request, &self.options).await;
        self.sessions
            .record_session_ending_call("", invoked, "EndRealmSessions", EndScope::All, &answer);
        if let Some(key) = &session {
            Box::pin(self.sessions.look_up_session(&id, key)).await;
        }
        answer.ok().map(drop)
    }

    /// Adds an external identifier, and removes it again. Only the removal ends sessions.
    async fn add_and_remove_external_id(&mut self, side: AccountIndex) -> Option<()> {
        let (kind, value) = (v1::IdentifierKind::External.into(), self.request_id());
        let added = Change::Add(v1::Identifier {
            kind,
            issuer: EXTERNAL_ID_ISSUER.into(),
            value: value.clone(),
            ..Default::default()
        });
        self.change_identifier(side, added).await.ok()?;
        self.sessions.check_session(&self.pair.account_id(side)).await;
        let removed = Change::Remove(v1::IdentifierReference {
            kind,
            issuer: EXTERNAL_ID_ISSUER.into(),
            value,
            login_only: false,
        });
        let invoked = trace::now();
        let answer = self.change_identifier(side, removed).await;
        self.record_session_ending_call(side, invoked, "unlinked identifier", &answer)
    }

    async fn change_identifier(&mut self, side: AccountIndex, change: Change) -> Result<(), ClientError> {
        let request = v1::ChangeIdentifiersRequest {
            name: self.account_name(side),
            changes: vec![v1::IdentifierChange { change: Some(change) }],
            request_id: self.request_id(),
            ..Default::default()
        };
        self.client
            .change_identifiers(request, &self.options)
            .await
            .map(drop)
    }

    /// Purges the account, or deletes and undeletes it.
    async fn delete_or_purge(&mut self, side: AccountIndex) -> Option<()> {
        let (invoked, name, request_id) = (trace::now(), self.account_name(side), self.request_id());
        if self.dice.percent_chance(30) {
            let request = v1::PurgeAccountRequest {
                name,
                request_id,
                context: Some(v1::RequestContext {
                    reason: "asked for".into(),
                    ..Default::default()
                }),
                ..Default::default()
            };
            let answer = self.client.purge_account(request, &self.options).await;
            return self.record_session_ending_call(side, invoked, "purge", &answer);
        }
        let request = v1::DeleteAccountRequest {
            name: name.clone(),
            request_id,
            ..Default::default()
        };
        let answer = self.client.delete_account(request, &self.options).await;
        self.record_session_ending_call(side, invoked, "deletion", &answer)?;
        self.sessions.check_session(&self.pair.account_id(side)).await;
        let request = v1::UndeleteAccountRequest {
            name,
            request_id: self.request_id(),
            ..Default::default()
        };
        self.client
            .undelete_account(request, &self.options)
            .await
            .ok()
            .map(drop)
    }

    /// Records whether a merge has ended the surviving account's sessions. A merge does so only if
    /// it transfers a ban. `restrictions` are the surviving account's restrictions right after the
    /// merge, if the response shows them.
    pub(super) fn record_if_merge_ended_sessions(
        &self,
        invoked: u64,
        restrictions: Option<&[v1::Restriction]>,
    ) {
        let has = |is_chosen: &dyn Fn(&str) -> bool| {
            restrictions.map(|all| all.iter().any(|one| is_chosen(&one.code)))
        };
        // Even the survivor's own bans may have been transferred by this merge, because undoing an
        // earlier merge copies them to both accounts.
        if has(&|code| code != LOCKOUT_CODE) != Some(false) {
            let is_certain = has(&|code| code.starts_with(&ban_code_prefix(1))) == Some(true);
            self.record_sessions_ended(0, invoked, "merge with a ban", is_certain);
        }
    }

    /// Records that a successful call has ended the account's sessions, or may have if `is_certain`
    /// is false.
    pub(super) fn record_sessions_ended(
        &self,
        side: AccountIndex,
        invoked: u64,
        cause: &str,
        is_certain: bool,
    ) {
        let ended = SessionFact::Ended {
            cause: cause.into(),
            ends: EndScope::All,
            is_certain,
        };
        self.sessions
            .record_fact(&self.pair.account_id(side), invoked, ended);
    }

    /// Records a call that ends all sessions of an account. Returns `None` if the call failed.
    pub(super) fn record_session_ending_call<T>(
        &self,
        side: AccountIndex,
        invoked: u64,
        cause: &str,
        answer: &Result<T, ClientError>,
    ) -> Option<()> {
        let id = self.pair.account_id(side);
        self.sessions
            .record_session_ending_call(&id, invoked, cause, EndScope::All, answer);
        answer
            .is_ok()
            .then(|| self.record_fact(invoked, side, LoginFact::SessionsEnded))
    }
}
