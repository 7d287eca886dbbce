//! The sessions of a life's people. Two services use them while people work.

use std::cell::Cell;
use std::time::Duration;

use holdfast_client::v1;
use holdfast_client::v1::credential::Value;
use tokio::time::sleep;

use super::calls::{WITNESS, change};
use super::{Judged, World};
use crate::history::{Ends, SessionFact};
use crate::judges::person::{Deed, FIRST, SECOND, Stage, Thing};
use crate::judges::{self, Violation};
use crate::privacy::{REALM, name};
use crate::trace;
use crate::workload::dice::Dice;
use crate::workload::sessions::Service;

/// The number of services.
const SERVICES: usize = 2;

impl World<'_> {
    /// Uses the sessions of everyone until `is_over`.
    pub(super) async fn use_sessions(&self, is_over: &Cell<bool>) -> Judged {
        let serve = async || {
            while self.configuration.workload.sessions && !is_over.get() {
                let people = self.people_who(|one| one.stage(FIRST) != Stage::Gone);
                let id = match people.get(self.below(people.len() + 1)) {
                    Some(who) => self.person(*who).ids[self.below(2)].clone(),
                    None => WITNESS.into(),
                };
                let mut service = self.service(self.below(usize::MAX) as u64);
                Box::pin(service.step(&id)).await;
                sleep(Duration::from_millis(self.below(150) as u64 + 1)).await;
            }
        };
        futures::future::join_all((0..SERVICES).map(|_| serve())).await;
        Ok(())
    }

    pub(super) fn service(&self, seed: u64) -> Service {
        Service {
            client: self.client.borrow().clone(),
            options: self.options(),
            recorder: self.recorder.clone(),
            realm: REALM,
            dice: Dice::new(seed, 0),
            known: self.sessions.clone(),
        }
    }

    /// Notes the effect of a request that was sent at `invoked`, also on the person's sessions.
    pub(super) fn note(&self, who: usize, side: usize, invoked: u64, deed: Deed) {
        let ended: &[usize] = match deed {
            Deed::Removed(Thing::Credential(_)) | Deed::Deleted { .. } | Deed::Purged => &[side],
            Deed::Merged(true) => &[SECOND],
            Deed::Merged(false) => &[FIRST, SECOND],
            _ => &[],
        };
        for side in ended {
            self.note_ending(&self.person(who).ids[*side], invoked, format!("{deed:?}"));
        }
        self.people.borrow_mut()[who].note(side, deed);
    }

    pub(super) fn note_ending(&self, id: &str, invoked: u64, cause: String) {
        let ended = SessionFact::Ended {
            cause,
            ends: Ends::All,
            is_certain: true,
        };
        self.service(0).note(id, invoked, ended);
    }

    /// Decides whether the restore of the moment `then` keeps sessions, and tells the judge.
    pub(super) fn restore_sessions(&self, then: u64) -> Judged<bool> {
        let keeps = self.configuration.workload.sessions && self.below(3) == 0;
        if keeps {
            self.judge_sessions()?;
            self.codes.borrow_mut().clear();
            self.count_fault("restore that keeps sessions");
            let now = trace::now();
            self.recorder
                .sessions(|events| judges::sessions::go_back(events, then, now));
        } else {
            self.note_ending("", trace::now(), "restore".into());
        }
        Ok(keeps)
    }

    /// Reads the newest sessions, and judges everything so far.
    pub(super) async fn read_sessions(&self) -> Judged {
        Box::pin(self.service(0).read_again()).await;
        self.judge_sessions()
    }

    fn judge_sessions(&self) -> Judged {
        let verdict = self.recorder.sessions(|events| judges::sessions::judge(events));
        verdict.violations.into_iter().next().map_or(Ok(()), Err)
    }

    /// Creates an account with a password, which it returns.
    pub(super) async fn create_with_password(&self, id: &str) -> Judged<v1::Credential> {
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
                name: name(id),
                credential: Some(password(2))
            }
        );
        Ok(added.and_then(|added| added.credential).unwrap_or_default())
    }

    /// Replaces a password by a stronger hash of it.
    pub(super) async fn rehash(&self, id: &str, old: v1::Credential) -> Judged {
        let replaced = change!(
            self,
            replace_credential,
            ReplaceCredentialRequest {
                name: name(id),
                credential_id: old.credential_id,
                credential: Some(password(3)),
                etag: old.etag,
                same_password: true
            }
        );
        let refused = || Violation::new("fence", format!("the rehash of {id} was refused"));
        replaced.map(drop).ok_or_else(refused)
    }
}

pub(super) fn password(passes: u32) -> v1::Credential {
    let hash = format!("$argon2id$v=19$m=19456,t={passes},p=1$c2FsdHNhbHRzYWx0$c3RhbmQtaW4gZm9yIGEgaGFzaA");
    v1::Credential {
        value: Some(Value::PasswordHash(v1::PasswordHash { hash })),
        ..Default::default()
    }
}
