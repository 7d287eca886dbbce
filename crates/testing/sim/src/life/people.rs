//! The requests of the simulated users in a long life (a run with restores). After each request,
//! the user's accounts are read back and compared with the model.

use std::cell::Cell;
use std::time::Duration;

use holdfast_client::v1;
use tokio::time::sleep;

use super::calls::{change, item_name};
use super::{JudgeResult, LongLifeContext};
use crate::judges::Violation;
use crate::judges::person::{Effect, ErasureStage, FIRST_ACCOUNT, OwnedRecord, Person, SECOND_ACCOUNT};
use crate::privacy::{CONSENT_PURPOSE, REALM, account_name, personal_data_marker};
use crate::trace;

/// The number of simulated users that each client serves at a time. It is small, so that each user
/// gets many requests.
const PEOPLE_PER_CLIENT: usize = 2;
/// An account with this many credentials, items and keys gets no more, so that it stays within the
/// realm's limits.
const OWNED_RECORDS_MAX: usize = 8;
const LEGAL_HOLD_CASE: &str = "case-1";

/// A kind of request. `Hold` and `Merge` are toggles: they lift an existing legal hold, or undo an
/// existing merge.
#[derive(Debug, Clone, Copy)]
pub(super) enum RequestKind {
    Create,
    Item,
    Credential,
    Remove,
    Grant,
    Withdraw,
    Merge,
    Hold,
    Delete,
    Undelete,
    Purge,
}

/// The kinds of request for an active account, and how often each is chosen.
const REQUEST_WEIGHTS_WHILE_ACTIVE: &[(RequestKind, usize)] = &[
    (RequestKind::Item, 3),
    (RequestKind::Credential, 2),
    (RequestKind::Remove, 3),
    (RequestKind::Grant, 3),
    (RequestKind::Withdraw, 2),
    (RequestKind::Merge, 5),
    (RequestKind::Hold, 2),
    (RequestKind::Delete, 3),
    (RequestKind::Purge, 1),
];
/// The kinds of request for an account whose deletion is pending, and how often each is chosen.
const REQUEST_WEIGHTS_WHILE_PENDING_DELETION: &[(RequestKind, usize)] = &[
    (RequestKind::Undelete, 4),
    (RequestKind::Hold, 3),
    (RequestKind::Withdraw, 1),
    (RequestKind::Merge, 1),
    (RequestKind::Purge, 1),
];

impl LongLifeContext<'_> {
    /// Sends random requests for the people of one client, until `is_over` is set.
    pub(super) async fn run_client(&self, client: usize, is_over: &Cell<bool>) -> JudgeResult {
        let prefix = format!("c{client}-");
        while !is_over.get() {
            let served = self.indexes_of_people_where(|one| {
                one.ids[FIRST_ACCOUNT].starts_with(&prefix)
                    && one.erasure_stage(FIRST_ACCOUNT) != ErasureStage::Gone
            });
            match served.get(self.random_below(PEOPLE_PER_CLIENT)) {
                Some(who) => self.send_random_request(*who).await?,
                None => drop(self.sign_up(&prefix).await?),
            }
            let pause_ms = self.random_below(2 * self.configuration.workload.pause_ms as usize + 1);
            sleep(Duration::from_millis(pause_ms as u64)).await;
        }
        Ok(())
    }

    /// The indexes of the people that `is_chosen` accepts.
    pub(super) fn indexes_of_people_where(&self, is_chosen: impl Fn(&Person) -> bool) -> Vec<usize> {
        let people = self.people.borrow();
        (0..people.len()).filter(|who| is_chosen(&people[*who])).collect()
    }

    pub(super) fn person(&self, who: usize) -> Person {
        self.people.borrow()[who].clone()
    }

    /// Adds a person whose accounts each have an item, a credential and a purpose key. Returns the
    /// person's index.
    pub(super) async fn sign_up(&self, prefix: &str) -> JudgeResult<usize> {
        let who = self.people.borrow().len();
        self.people
            .borrow_mut()
            .push(Person::new(&format!("{prefix}{who}")));
        for side in [FIRST_ACCOUNT, SECOND_ACCOUNT] {
            for wish in [
                RequestKind::Create,
                RequestKind::Item,
                RequestKind::Credential,
                RequestKind::Grant,
            ] {
                self.send_request(who, side, wish).await?;
            }
        }
        self.check_person_against_model(who).await.map(|()| who)
    }

    async fn send_random_request(&self, who: usize) -> JudgeResult {
        let person = self.person(who);
        let side =
            Some(self.random_below(2)).filter(|side| person.erasure_stage(*side) != ErasureStage::Gone);
        let side = person.surviving_account_index(side.unwrap_or(FIRST_ACCOUNT));
        let weights = if person.erasure_stage(side) == ErasureStage::Active {
            REQUEST_WEIGHTS_WHILE_ACTIVE
        } else {
            REQUEST_WEIGHTS_WHILE_PENDING_DELETION
        };
        let wishes: Vec<_> = weights
            .iter()
            .flat_map(|(wish, weight)| vec![*wish; *weight])
            .collect();
        let wish = match wishes[self.random_below(wishes.len())] {
            RequestKind::Item | RequestKind::Credential
                if person.owned_records(side).len() >= OWNED_RECORDS_MAX =>
            {
                RequestKind::Remove
            }
            wish => wish,
        };
        self.send_request(who, side, wish).await?;
        self.check_person_against_model(who).await
    }

    /// Makes a request, and records its effect in the model.
    pub(super) async fn send_request(&self, who: usize, side: usize, wish: RequestKind) -> JudgeResult {
        let person = self.person(who);
        let (id, invoked) = (&person.ids[side], trace::now());
        let deed = match wish {
            RequestKind::Create => self.create_account(id).await?,
            RequestKind::Item => self.put_item(id).await?,
            RequestKind::Credential => self.add_credential(id).await?,
            RequestKind::Remove => self.remove_owned_record(&person, side).await?,
            RequestKind::Grant => self.record_consent(id, v1::ConsentDecision::Granted).await?,
            RequestKind::Withdraw => self.record_consent(id, v1::ConsentDecision::Withdrawn).await?,
            RequestKind::Merge => self.merge_or_undo_merge(&person).await?,
            RequestKind::Hold => self.set_legal_hold(id, !person.accounts[side].is_held).await?,
            RequestKind::Delete => {
                // Subtracts 1 ms, because the simulator's clock and the cluster's round to
                // milliseconds at different instants.
                let due_ms = trace::now_ms() + self.configuration.realm.deletion_grace_ms - 1;
                change!(
                    self,
                    delete_account,
                    DeleteAccountRequest {
                        name: account_name(id)
                    }
                )
                .map(|_| Effect::Deleted { due_ms })
            }
            RequestKind::Undelete => change!(
                self,
                undelete_account,
                UndeleteAccountRequest {
                    name: account_name(id)
                }
            )
            .map(|_| Effect::Activated),
            RequestKind::Purge => change!(
                self,
                purge_account,
                PurgeAccountRequest {
                    name: account_name(id)
                }
            )
            .map(|_| Effect::Purged),
        };
        trace::event("person", &format!("account={id} wish={wish:?} deed={deed:?}"));
        if deed == Some(Effect::Purged) && person.accounts[side].is_held {
            return Err(Violation::new(
                "nothing lost",
                format!("{id} was purged under a legal hold"),
            ));
        }
        if let Some(deed) = deed {
            self.record_effect(who, side, invoked, deed);
        }
        Ok(())
    }

    async fn create_account(&self, id: &str) -> JudgeResult<Option<Effect>> {
        let account = v1::Account {
            display_name: personal_data_marker(id),
            ..Default::default()
        };
        let created = change!(
            self,
            create_account,
            CreateAccountRequest {
                parent: REALM.into(),
                account_id: id.into(),
                account: Some(account)
            }
        );
        Ok(created.map(|_| Effect::Activated))
    }

    async fn put_item(&self, id: &str) -> JudgeResult<Option<Effect>> {
        let key = self.request_id();
        let value = v1::put_item_request::Value::Data(key.clone().into_bytes().into());
        let put = change!(
            self,
            put_item,
            PutItemRequest {
                name: item_name(id, &key),
                value: Some(value)
            }
        );
        Ok(put.map(|_| Effect::Added(OwnedRecord::Item(key))))
    }

    pub(super) fn new_passkey(&self) -> v1::Credential {
        let passkey = v1::Passkey {
            raw_id: self.request_id().into_bytes().into(),
            // The shortest value that looks like a COSE key: a map with a key type.
            public_key: vec![0xa1, 1, 2].into(),
            ..Default::default()
        };
        v1::Credential {
            value: Some(v1::credential::Value::Passkey(passkey)),
            ..Default::default()
        }
    }

    pub(super) async fn add_credential(&self, id: &str) -> JudgeResult<Option<Effect>> {
        let new = self.new_passkey();
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: account_name(id),
                credential: Some(new)
            }
        );
        let added = added.and_then(|added| added.credential);
        Ok(added.map(|added| Effect::Added(OwnedRecord::Credential(added.credential_id))))
    }

    async fn remove_owned_record(&self, person: &Person, side: usize) -> JudgeResult<Option<Effect>> {
        let (id, things) = (&person.ids[side], Vec::from_iter(person.owned_records(side)));
        let thing = self.dice.borrow_mut().pick(&things).cloned();
        let is_done = match &thing {
            Some(OwnedRecord::Item(key)) => change!(
                self,
                take_item,
                TakeItemRequest {
                    name: item_name(id, key)
                }
            )
            .is_some(),
            Some(OwnedRecord::Credential(one)) => change!(
                self,
                revoke_credential,
                RevokeCredentialRequest {
                    name: account_name(id),
                    credential_id: one.clone()
                }
            )
            .is_some(),
            Some(OwnedRecord::Key(_)) | None => false,
        };
        Ok(thing.filter(|_| is_done).map(Effect::Removed))
    }

    async fn record_consent(&self, id: &str, decision: v1::ConsentDecision) -> JudgeResult<Option<Effect>> {
        let recorded = change!(
            self,
            record_consent,
            RecordConsentRequest {
                name: account_name(id),
                purpose: CONSENT_PURPOSE.into(),
                decision: decision.into(),
                text_version: "1".into()
            }
        );
        if recorded.is_none() || decision == v1::ConsentDecision::Withdrawn {
            return Ok(recorded.map(|_| Effect::Withdrew));
        }
        match self
            .read_purpose_keys(id)
            .await?
            .into_iter()
            .find(|key| !key.decrypt_only)
        {
            Some(key) => Ok(Some(Effect::Added(OwnedRecord::Key(key.id.into())))),
            None => Err(Violation::new(
                "nothing lost",
                format!("{id} has consented, but has no key"),
            )),
        }
    }

    async fn merge_or_undo_merge(&self, person: &Person) -> JudgeResult<Option<Effect>> {
        let [first, second] = person.ids.each_ref().map(|id| account_name(id));
        let is_done = if person.is_merged {
            change!(self, undo_merge, UndoMergeRequest { name: second }).is_some()
        } else {
            change!(
                self,
                merge_accounts,
                MergeAccountsRequest {
                    name: first,
                    merged_account: second
                }
            )
            .is_some()
        };
        Ok(is_done.then_some(Effect::Merged(!person.is_merged)))
    }

    async fn set_legal_hold(&self, id: &str, is_held: bool) -> JudgeResult<Option<Effect>> {
        let is_done = if is_held {
            change!(
                self,
                place_legal_hold,
                PlaceLegalHoldRequest {
                    name: account_name(id),
                    case_reference: LEGAL_HOLD_CASE.into()
                }
            )
            .is_some()
        } else {
            change!(
                self,
                lift_legal_hold,
                LiftLegalHoldRequest {
                    name: account_name(id),
                    case_reference: LEGAL_HOLD_CASE.into()
                }
            )
            .is_some()
        };
        Ok(is_done.then_some(Effect::Held(is_held)))
    }
}
