//! What people ask for. After each request, the person is read back and judged.

use std::cell::Cell;
use std::time::Duration;

use holdfast_client::v1;
use tokio::time::sleep;

use super::calls::{change, item};
use super::{Judged, World};
use crate::judges::Violation;
use crate::judges::person::{Deed, FIRST, Person, SECOND, Stage, Thing};
use crate::privacy::{PURPOSE, REALM, marker, name};
use crate::trace;

/// The number of people that a client serves at a time. With few, much happens to each.
const SERVED: usize = 2;
/// An account with this many things gets no more, so that it stays within the realm's limits.
const THINGS_MAX: usize = 8;
const CASE: &str = "case-1";

/// A kind of request. `Hold` and `Merge` undo their effect if it is there.
#[derive(Debug, Clone, Copy)]
pub(super) enum Wish {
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

/// The wishes about an active account, and how often each is chosen.
const WHILE_ACTIVE: &[(Wish, usize)] = &[
    (Wish::Item, 3),
    (Wish::Credential, 2),
    (Wish::Remove, 3),
    (Wish::Grant, 3),
    (Wish::Withdraw, 2),
    (Wish::Merge, 5),
    (Wish::Hold, 2),
    (Wish::Delete, 3),
    (Wish::Purge, 1),
];
/// The same for an account whose deletion is pending.
const WHILE_PENDING: &[(Wish, usize)] = &[
    (Wish::Undelete, 4),
    (Wish::Hold, 3),
    (Wish::Withdraw, 1),
    (Wish::Merge, 1),
    (Wish::Purge, 1),
];

impl World<'_> {
    /// Serves the people of one client until `is_over`.
    pub(super) async fn work(&self, client: usize, is_over: &Cell<bool>) -> Judged {
        let prefix = format!("c{client}-");
        while !is_over.get() {
            let served =
                self.people_who(|one| one.ids[FIRST].starts_with(&prefix) && one.stage(FIRST) != Stage::Gone);
            match served.get(self.below(SERVED)) {
                Some(who) => self.ask_anything(*who).await?,
                None => drop(self.sign_up(&prefix).await?),
            }
            let pause_ms = self.below(2 * self.configuration.workload.pause_ms as usize + 1);
            sleep(Duration::from_millis(pause_ms as u64)).await;
        }
        Ok(())
    }

    /// The numbers of the chosen people.
    pub(super) fn people_who(&self, is_chosen: impl Fn(&Person) -> bool) -> Vec<usize> {
        let people = self.people.borrow();
        (0..people.len()).filter(|who| is_chosen(&people[*who])).collect()
    }

    pub(super) fn person(&self, who: usize) -> Person {
        self.people.borrow()[who].clone()
    }

    /// Adds a person whose accounts have one thing of each kind. Returns their number.
    pub(super) async fn sign_up(&self, prefix: &str) -> Judged<usize> {
        let who = self.people.borrow().len();
        self.people
            .borrow_mut()
            .push(Person::new(&format!("{prefix}{who}")));
        for side in [FIRST, SECOND] {
            for wish in [Wish::Create, Wish::Item, Wish::Credential, Wish::Grant] {
                self.ask(who, side, wish).await?;
            }
        }
        self.judge(who).await.map(|()| who)
    }

    async fn ask_anything(&self, who: usize) -> Judged {
        let person = self.person(who);
        let side = Some(self.below(2)).filter(|side| person.stage(*side) != Stage::Gone);
        let side = person.holder(side.unwrap_or(FIRST));
        let weights = if person.stage(side) == Stage::Active {
            WHILE_ACTIVE
        } else {
            WHILE_PENDING
        };
        let wishes: Vec<_> = weights
            .iter()
            .flat_map(|(wish, weight)| vec![*wish; *weight])
            .collect();
        let wish = match wishes[self.below(wishes.len())] {
            Wish::Item | Wish::Credential if person.things(side).len() >= THINGS_MAX => Wish::Remove,
            wish => wish,
        };
        self.ask(who, side, wish).await?;
        self.judge(who).await
    }

    /// Makes a request, and notes its effect.
    pub(super) async fn ask(&self, who: usize, side: usize, wish: Wish) -> Judged {
        let person = self.person(who);
        let (id, invoked) = (&person.ids[side], trace::now());
        let deed = match wish {
            Wish::Create => self.create(id).await?,
            Wish::Item => self.put_item(id).await?,
            Wish::Credential => self.add_credential(id).await?,
            Wish::Remove => self.remove(&person, side).await?,
            Wish::Grant => self.decide(id, v1::ConsentDecision::Granted).await?,
            Wish::Withdraw => self.decide(id, v1::ConsentDecision::Withdrawn).await?,
            Wish::Merge => self.merge(&person).await?,
            Wish::Hold => self.hold(id, !person.accounts[side].is_held).await?,
            Wish::Delete => {
                // The two clocks round to milliseconds at different moments.
                let due_ms = trace::now_ms() + self.configuration.realm.deletion_grace_ms - 1;
                change!(self, delete_account, DeleteAccountRequest { name: name(id) })
                    .map(|_| Deed::Deleted { due_ms })
            }
            Wish::Undelete => change!(self, undelete_account, UndeleteAccountRequest { name: name(id) })
                .map(|_| Deed::Activated),
            Wish::Purge => {
                change!(self, purge_account, PurgeAccountRequest { name: name(id) }).map(|_| Deed::Purged)
            }
        };
        trace::event("person", &format!("account={id} wish={wish:?} deed={deed:?}"));
        if deed == Some(Deed::Purged) && person.accounts[side].is_held {
            return Err(Violation::new(
                "nothing lost",
                format!("{id} was purged under a legal hold"),
            ));
        }
        if let Some(deed) = deed {
            self.note(who, side, invoked, deed);
        }
        Ok(())
    }

    async fn create(&self, id: &str) -> Judged<Option<Deed>> {
        let account = v1::Account {
            display_name: marker(id),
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
        Ok(created.map(|_| Deed::Activated))
    }

    async fn put_item(&self, id: &str) -> Judged<Option<Deed>> {
        let key = self.request_id();
        let value = v1::put_item_request::Value::Data(key.clone().into_bytes().into());
        let put = change!(
            self,
            put_item,
            PutItemRequest {
                name: item(id, &key),
                value: Some(value)
            }
        );
        Ok(put.map(|_| Deed::Added(Thing::Item(key))))
    }

    pub(super) fn passkey(&self) -> v1::Credential {
        let passkey = v1::Passkey {
            raw_id: self.request_id().into_bytes().into(),
            // The shortest thing that looks like a COSE key: a map with a key type.
            public_key: vec![0xa1, 1, 2].into(),
            ..Default::default()
        };
        v1::Credential {
            value: Some(v1::credential::Value::Passkey(passkey)),
            ..Default::default()
        }
    }

    pub(super) async fn add_credential(&self, id: &str) -> Judged<Option<Deed>> {
        let new = self.passkey();
        let added = change!(
            self,
            add_credential,
            AddCredentialRequest {
                name: name(id),
                credential: Some(new)
            }
        );
        let added = added.and_then(|added| added.credential);
        Ok(added.map(|added| Deed::Added(Thing::Credential(added.credential_id))))
    }

    async fn remove(&self, person: &Person, side: usize) -> Judged<Option<Deed>> {
        let (id, things) = (&person.ids[side], Vec::from_iter(person.things(side)));
        let thing = self.dice.borrow_mut().pick(&things).cloned();
        let is_done = match &thing {
            Some(Thing::Item(key)) => {
                change!(self, take_item, TakeItemRequest { name: item(id, key) }).is_some()
            }
            Some(Thing::Credential(one)) => change!(
                self,
                revoke_credential,
                RevokeCredentialRequest {
                    name: name(id),
                    credential_id: one.clone()
                }
            )
            .is_some(),
            Some(Thing::Key(_)) | None => false,
        };
        Ok(thing.filter(|_| is_done).map(Deed::Removed))
    }

    async fn decide(&self, id: &str, decision: v1::ConsentDecision) -> Judged<Option<Deed>> {
        let recorded = change!(
            self,
            record_consent,
            RecordConsentRequest {
                name: name(id),
                purpose: PURPOSE.into(),
                decision: decision.into(),
                text_version: "1".into()
            }
        );
        if recorded.is_none() || decision == v1::ConsentDecision::Withdrawn {
            return Ok(recorded.map(|_| Deed::Withdrew));
        }
        match self.keys(id).await?.into_iter().find(|key| !key.decrypt_only) {
            Some(key) => Ok(Some(Deed::Added(Thing::Key(key.id.into())))),
            None => Err(Violation::new(
                "nothing lost",
                format!("{id} has consented, but has no key"),
            )),
        }
    }

    async fn merge(&self, person: &Person) -> Judged<Option<Deed>> {
        let [first, second] = person.ids.each_ref().map(|id| name(id));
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
        Ok(is_done.then_some(Deed::Merged(!person.is_merged)))
    }

    async fn hold(&self, id: &str, is_held: bool) -> Judged<Option<Deed>> {
        let is_done = if is_held {
            change!(
                self,
                place_legal_hold,
                PlaceLegalHoldRequest {
                    name: name(id),
                    case_reference: CASE.into()
                }
            )
            .is_some()
        } else {
            change!(
                self,
                lift_legal_hold,
                LiftLegalHoldRequest {
                    name: name(id),
                    case_reference: CASE.into()
                }
            )
            .is_some()
        };
        Ok(is_done.then_some(Deed::Held(is_held)))
    }
}
