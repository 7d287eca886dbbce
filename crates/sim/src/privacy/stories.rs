//! One story after the other, each about two new accounts. A request is repeated until it has an
//! answer, so only the last one of a run can have an unknown outcome.

use std::time::Duration;

use holdfast_client::{ClientError, v1};
use tokio::time::{Instant, sleep};

use super::consumer::Consumer;
use super::{EXPIRING, Fate, PURPOSE, People, Person, REALM, insist, marker, name, purpose_keys, retain};
use crate::history::PEOPLE_ACCOUNTS;
use crate::trace;
use crate::workload::convert::position;
use crate::workload::dice::Dice;
use crate::workload::request::request_id;

/// Separates the random choices of these stories from those of the clients.
const CHOICES: u64 = 400;

struct Story<'s> {
    people: &'s People,
    dice: Dice,
    until: Instant,
}

/// Sends a change about the account `$id`, whose reason has its marker. Returns the log index.
macro_rules! change {
    ($story:ident, $id:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* }) => {{
        let request = v1::$request {
            $($field: $value,)*
            request_id: request_id(&mut $story.dice, 0).to_string(),
            context: Some(v1::RequestContext { reason: marker($id), ..Default::default() }),
            ..Default::default()
        };
        let answer = insist!($story.people, $story.until, |client, options| client.$method(request.clone(), options))?;
        trace::event("person", &format!("account={} done={}", $id, stringify!($method)));
        position(&answer.consistency_token).unwrap_or_default()
    }};
}

impl People {
    pub(super) async fn tell_stories(&self, until: Instant) {
        let (dice, mut consumer) = (Dice::new(self.configuration.seed, CHOICES), Consumer::default());
        let mut story = Story {
            people: self,
            dice,
            until,
        };
        for number in 1.. {
            drop(Box::pin(consumer.catch_up(self)).await);
            let ids = ["a", "b"].map(|side| format!("{PEOPLE_ACCOUNTS}{number}{side}"));
            if Box::pin(story.tell(&ids, &mut consumer)).await.is_err() || Instant::now() >= until {
                return;
            }
            sleep(Duration::from_millis(story.dice.between(100, 1_500))).await;
        }
    }
}

impl Story<'_> {
    async fn tell(&mut self, ids: &[String; 2], consumer: &mut Consumer) -> Result<(), ClientError> {
        let [id, other] = ids;
        Box::pin(self.create(id)).await?;
        let mut moments = vec![Box::pin(self.create(other)).await?];
        let mut person = &ids[..1];
        let is_undone = self.dice.percent(40);
        if self.dice.percent(70) {
            // The reason is in the histories of both accounts, so it stays with the one that is
            // kept.
            let about = if is_undone { other } else { id };
            moments.push(change!(
                self,
                about,
                merge_accounts,
                MergeAccountsRequest {
                    name: name(id),
                    merged_account: name(other)
                }
            ));
            person = ids;
        }
        if self.dice.percent(40) {
            self.note(person, |one| one.key_fate = Fate::Unknown);
            Box::pin(self.decide(id, v1::ConsentDecision::Withdrawn)).await?;
            self.note(person, |one| one.key_fate = Fate::Removed);
        }
        if person.len() > 1 && is_undone {
            change!(self, other, undo_merge, UndoMergeRequest { name: name(other) });
            person = &ids[..1];
        }
        self.people.notes.lock().moments.extend(&moments);
        let (client, options) = (self.people.cluster.operators_client(), self.people.options());
        if self.dice.percent(60) {
            self.note(person, |one| one.fate = Fate::Unknown);
            change!(self, id, purge_account, PurgeAccountRequest { name: name(id) });
            self.note(person, |one| one.fate = Fate::Removed);
            if person.len() > 1 {
                self.people.notes.lock().before_a_merge = Some(moments[0]);
            }
            if self.dice.percent(50) {
                drop(Box::pin(consumer.catch_up(self.people)).await);
            }
            drop(Box::pin(consumer.judge_receipt(self.people, id)).await);
            drop(Box::pin(self.people.forget(&client, &options)).await);
        } else {
            drop(Box::pin(retain(&client, self.dice.between(1, 30), &options)).await);
        }
        Ok(())
    }

    fn note(&self, ids: &[String], change: impl Fn(&mut Person)) {
        let mut notes = self.people.notes.lock();
        let chosen = notes.people.iter_mut().filter(|(id, _)| ids.contains(id));
        chosen.for_each(|(_, person)| change(person));
    }

    /// Creates an account with an item and a purpose key. Returns the log index after that.
    async fn create(&mut self, id: &str) -> Result<u64, ClientError> {
        let attribute = v1::Attribute {
            value: Some(v1::attribute::Value::StringValue("192.0.2.1".into())),
            ..Default::default()
        };
        let account = v1::Account {
            display_name: marker(id),
            attributes: [(EXPIRING.into(), attribute)].into(),
            ..Default::default()
        };
        change!(
            self,
            id,
            create_account,
            CreateAccountRequest {
                parent: REALM.into(),
                account_id: id.into(),
                account: Some(account)
            }
        );
        // Values of items are sealed, but their keys are not.
        let item = format!("{}/collections/notes/items/{}", name(id), marker(id));
        let one = Some(v1::put_item_request::Value::Json("1".into()));
        change!(
            self,
            id,
            put_item,
            PutItemRequest {
                name: item,
                value: one
            }
        );
        let complete_at = Box::pin(self.decide(id, v1::ConsentDecision::Granted)).await?;
        let keys = insist!(self.people, self.until, |client, options| purpose_keys(
            client, id, options
        ))?;
        let person = Person {
            complete_at,
            fate: Fate::Kept,
            key: keys.first().map(|key| key.id.clone()).unwrap_or_default(),
            key_fate: Fate::Kept,
            number: None,
            is_checked: false,
        };
        self.people.notes.lock().people.insert(id.to_owned(), person);
        Ok(complete_at)
    }

    async fn decide(&mut self, id: &str, decision: v1::ConsentDecision) -> Result<u64, ClientError> {
        Ok(change!(
            self,
            id,
            record_consent,
            RecordConsentRequest {
                name: name(id),
                purpose: PURPOSE.into(),
                decision: decision.into(),
                text_version: "1".into()
            }
        ))
    }
}
