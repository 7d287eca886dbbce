//! The sessions of the simulated users in a long life (a run with restores). Two clients use them,
//! concurrently with the other requests.

use std::cell::Cell;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_client::v1::credential::Value;
use tokio::time::sleep;

use super::calls::{PROBE_ACCOUNT, change};
use super::{JudgeResult, LongLifeContext};
use crate::history::{EndScope, SessionFact};
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, OwnedRecord, SECOND_ACCOUNT};
use crate::judges::{self, Violation};
use crate::privacy::{REALM, account_name};
use crate::trace;
use crate::workload::dice::Dice;
use crate::workload::sessions::SessionClient;

/// The number of clients that use sessions concurrently.
const SESSION_CLIENT_COUNT: usize = 2;

impl LongLifeContext<'_> {
    /// Takes random actions with the sessions of all people, until `is_over` is set.
    pub(super) async fn use_sessions(&self, is_over: &Cell<bool>) -> JudgeResult {
        let serve = async || {
            while self.configuration.workload.sessions && !is_over.get() {
                let people = self
                    .indexes_of_people_where(|one| one.erasure_stage(FIRST_ACCOUNT) != ErasureStage::Gone);
                let id = match people.get(self.random_below(people.len() + 1)) {
                    Some(who) => self.person(*who).ids[self.random_below(2)].clone(),
                    None => PROBE_ACCOUNT.into(),
                };
                let mut service = self.session_client(self.random_below(usize::MAX) as u64);
                Box::pin(service.take_random_action(&id)).await;
                sleep(Duration::from_millis(self.random_below(150) as u64 + 1)).await;
            }
        };
        futures::future::join_all((0..SESSION_CLIENT_COUNT).map(|_| serve())).await;
        Ok(())
    }

    pub(super) fn session_client(&self, seed: u64) -> SessionClient {
        SessionClient {
            client: self.client.borrow().clone(),
            options: self.call_options(),
            recorder: self.recorder.clone(),
            realm: REALM,
            dice: Dice::new(seed, 0),
            known: self.sessions.clone(),
        }
    }

    /// Applies the effect of a request to the model, and records which of the user's sessions the
    /// request ends. `invoked` is the time at which it was sent.
    pub(super) fn record_effect(&self, who: usize, side: usize, invoked: u64, deed: Effect) {
        let ended: &[usize] = match deed {
            Effect::Removed(OwnedRecord::Credential(_)) | Effect::Deleted { .. } | Effect::Purged => &[side],
            Effect::Merged(true) => &[SECOND_ACCOUNT],
            Effect::Merged(false) => &[FIRST_ACCOUNT, SECOND_ACCOUNT],
            _ => &[],
        };
        for side in ended {
            self.record_session_end(&self.person(who).ids[*side], invoked, format!("{deed:?}"));
        }
        self.people.borrow_mut()[who].apply(side, deed);
    }

    pub(super) fn record_session_end(&self, id: &str, invoked: u64, cause: String) {
        let ended = SessionFact::Ended {
            cause,
            ends: EndScope::All,
            is_certain: true,
        };
        self.session_client(0).record_fact(id, invoked, ended);
    }

    /// Decides at random whether the restore to the point in time `then` keeps sessions. Updates
    /// the recorded session events to match.
    pub(super) fn decide_if_restore_keeps_sessions(&self, then: u64) -> JudgeResult<bool> {
        let keeps = self.configuration.workload.sessions && self.random_below(3) == 0;
        if keeps {
            self.check_recorded_sessions()?;
            self.codes.borrow_mut().clear();
            self.count_fault("restore that keeps sessions");
            let now = trace::now();
            self.recorder
                .with_session_events(|events| judges::sessions::rewind_events_for_restore(events, then, now));
        } else {
            self.record_session_end("", trace::now(), "restore".into());
        }
        Ok(keeps)
    }

    /// Reads the newest sessions again, and checks all session events so far.
    pub(super) async fn reread_and_check_sessions(&self) -> JudgeResult {
        Box::pin(self.session_client(0).reread_newest_sessions()).await;
        self.check_recorded_sessions()
    }

    fn check_recorded_sessions(&self) -> JudgeResult {
        let verdict = self
            .recorder
            .with_session_events(|events| judges::sessions::check_session_events(events));
        verdict.violations.into_iter().next().map_or(Ok(()), Err)
    }

    /// Creates an account with a password. Returns the password's credential.
    pub(super) async fn create_with_password(&self, id: &str) -> JudgeResult<v1::Credential> {
        change!(
            self,
            create_account,
            CreateAccountRequest {
                parent: REALM.into(),
                account_id: id.into(),
                account: Some(v1::Account::default())
            }
        );
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: account_name(id),
                credential: Some(password_credential(2))
            }
        );
        Ok(added.and_then(|added| added.credential).unwrap_or_default())
    }

    /// Replaces a password by a stronger hash of it.
    pub(super) async fn rehash_password(&self, id: &str, old: v1::Credential) -> JudgeResult {
        let replaced = change!(
            self,
            replace_credential,
            ReplaceCredentialRequest {
                name: account_name(id),
                credential_id: old.credential_id,
                credential: Some(password_credential(3)),
                etag: old.etag,
                same_password: true
            }
        );
        let refused = || Violation::new("fence", format!("the rehash of {id} was refused"));
        replaced.map(drop).ok_or_else(refused)
    }
}

pub(super) fn password_credential(passes: u32) -> v1::Credential {
    let hash = format!("$argon2id$v=19$m=19456,t={passes},p=1$c2FsdHNhbHRzYWx0$c3RhbmQtaW4gZm9yIGEgaGFzaA");
    v1::Credential {
        value: Some(Value::PasswordHash(v1::PasswordHash { hash })),
        ..Default::default()
    }
}
