//! Runs scenarios (stories) in sequence, each about two new accounts. A request is retried until it
//! has an answer, so only a run's last request can have an unknown outcome.

use std::time::Duration;

use holdfast_client::{ClientError, v1};
use tokio::time::{Instant, sleep};

use super::consumer::Consumer;
use super::{
    CONSENT_PURPOSE, DataSubject, EXPIRING_ATTRIBUTE, ErasureProgress, PrivacyWorkload, REALM, account_name,
    personal_data_marker, purpose_keys, retry_until, set_retention,
};
use crate::history::PERSON_ID_PREFIX;
use crate::judges::person::{Effect, FIRST_ACCOUNT, OwnedRecord, Person, SECOND_ACCOUNT};
use crate::trace;
use crate::workload::convert::token_log_index;
use crate::workload::dice::Dice;
use crate::workload::request::request_id;

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 400;

struct ErasureScenario<'s> {
    people: &'s PrivacyWorkload,
    dice: Dice,
    until: Instant,
}

/// Sends a change of the account `$id`. The request's reason contains the account's marker (the
/// string that disks are searched for). Returns the log index.
macro_rules! change {
    ($story:ident, $id:expr, $method:ident, $request:ident { $($field:ident: $value:expr),* }) => {{
        let request = v1::$request {
            $($field: $value,)*
            request_id: request_id(&mut $story.dice, 0).to_string(),
            context: Some(v1::RequestContext { reason: personal_data_marker($id), ..Default::default() }),
            ..Default::default()
        };
        let answer = retry_until!($story.people, $story.until, |client, options| client.$method(request.clone(), options))?;
        trace::event("person", &format!("account={} done={}", $id, stringify!($method)));
        token_log_index(&answer.consistency_token).unwrap_or_default()
    }};
}

impl PrivacyWorkload {
    pub(super) async fn run_scenarios(&self, until: Instant) {
        let (dice, mut consumer) = (
            Dice::new(self.configuration.seed, RNG_STREAM),
            Consumer::default(),
        );
        let mut story = ErasureScenario {
            people: self,
            dice,
            until,
        };
        for number in 1.. {
            drop(Box::pin(consumer.catch_up(self)).await);
            let person = Person::new(&format!("{PERSON_ID_PREFIX}{number}"));
            if Box::pin(story.run_scenario(&person, &mut consumer))
                .await
                .is_err()
                || Instant::now() >= until
            {
                return;
            }
            sleep(Duration::from_millis(story.dice.between(100, 1_500))).await;
        }
    }
}

impl ErasureScenario<'_> {
    async fn run_scenario(&mut self, person: &Person, consumer: &mut Consumer) -> Result<(), ClientError> {
        let [id, other] = &person.ids;
        Box::pin(self.create_account(person, FIRST_ACCOUNT)).await?;
        let mut moments = vec![Box::pin(self.create_account(person, SECOND_ACCOUNT)).await?];
        let is_undone = self.dice.percent_chance(40);
        let merges = self.dice.percent_chance(70);
        if merges {
            // The merge's reason text is stored in the histories of both accounts. So put only the
            // marker of the account that is kept into it. A marker is the unique string that the
            // disks are searched for after an erasure.
            let about = if is_undone { other } else { id };
            moments.push(change!(
                self,
                about,
                merge_accounts,
                MergeAccountsRequest {
                    name: account_name(id),
                    merged_account: account_name(other)
                }
            ));
            self.record_effect(id, Effect::Merged(true));
        }
        if self.dice.percent_chance(40) {
            self.record_unanswered_request(id, Effect::Withdrew);
            Box::pin(self.record_consent(id, v1::ConsentDecision::Withdrawn)).await?;
            self.record_effect(id, Effect::Withdrew);
        }
        if merges && is_undone {
            change!(
                self,
                other,
                undo_merge,
                UndoMergeRequest {
                    name: account_name(other)
                }
            );
            self.record_effect(id, Effect::Merged(false));
        }
        self.people.notes.lock().moments.extend(&moments);
        let (client, options) = (self.people.cluster.operators_client(), self.people.call_options());
        if self.dice.percent_chance(60) {
            self.record_unanswered_request(id, Effect::Purged);
            change!(
                self,
                id,
                purge_account,
                PurgeAccountRequest {
                    name: account_name(id)
                }
            );
            self.record_effect(id, Effect::Purged);
            if merges && !is_undone {
                self.people.notes.lock().before_a_merge = Some(moments[0]);
            }
            if self.dice.percent_chance(50) {
                drop(Box::pin(consumer.catch_up(self.people)).await);
            }
            drop(Box::pin(consumer.check_erasure_receipt(self.people, id)).await);
            drop(Box::pin(self.people.request_compaction(&client, &options)).await);
        } else {
            drop(Box::pin(set_retention(&client, self.dice.between(1, 30), &options)).await);
        }
        Ok(())
    }

    /// Records that a request about the person's first account, `id`, is in progress, and may take
    /// effect at any time.
    fn record_unanswered_request(&self, id: &str, deed: Effect) {
        if let Some(subject) = self.people.notes.lock().people.get_mut(id) {
            subject.pending = Some(deed);
        }
    }

    /// Records that a request about the first account, `id`, has succeeded.
    fn record_effect(&self, id: &str, deed: Effect) {
        if let Some(subject) = self.people.notes.lock().people.get_mut(id) {
            subject.pending = None;
            subject.person.apply(FIRST_ACCOUNT, deed);
        }
    }

    /// Records that an account is fully created. The first account must be recorded before the
    /// second.
    fn record_account_created(&self, person: &Person, side: usize, key: Vec<u8>, complete_at: u64) {
        let mut notes = self.people.notes.lock();
        let entry = notes.people.entry(person.ids[FIRST_ACCOUNT].clone());
        let subject = entry.or_insert_with(|| DataSubject {
            person: person.clone(),
            pending: None,
            progress: Vec::new(),
        });
        subject.person.apply(side, Effect::Activated);
        subject.person.apply(side, Effect::Added(OwnedRecord::Key(key)));
        subject.progress.push(ErasureProgress {
            complete_at,
            number: None,
            is_checked: false,
        });
    }

    /// Creates an account with an item and a purpose key. Returns the log index after that.
    async fn create_account(&mut self, person: &Person, side: usize) -> Result<u64, ClientError> {
        let id = person.ids[side].as_str();
        let attribute = v1::Attribute {
            value: Some(v1::attribute::Value::StringValue("192.0.2.1".into())),
            ..Default::default()
        };
        let account = v1::Account {
            display_name: personal_data_marker(id),
            attributes: [(EXPIRING_ATTRIBUTE.into(), attribute)].into(),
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
        // Put the marker in the item's key, because a disk search cannot find it in the encrypted
        // value.
        let item = format!(
            "{}/collections/notes/items/{}",
            account_name(id),
            personal_data_marker(id)
        );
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
        let complete_at = Box::pin(self.record_consent(id, v1::ConsentDecision::Granted)).await?;
        let keys = retry_until!(self.people, self.until, |client, options| purpose_keys(
            client, id, options
        ))?;
        let key = keys.first().map(|key| key.id.to_vec()).unwrap_or_default();
        self.record_account_created(person, side, key, complete_at);
        Ok(complete_at)
    }

    async fn record_consent(&mut self, id: &str, decision: v1::ConsentDecision) -> Result<u64, ClientError> {
        Ok(change!(
            self,
            id,
            record_consent,
            RecordConsentRequest {
                name: account_name(id),
                purpose: CONSENT_PURPOSE.into(),
                decision: decision.into(),
                text_version: "1".into()
            }
        ))
    }
}
