//! Services that keep items under accounts, in two realms with the same account ids and keys.
//!
//! In each realm, two clients work on a pair of accounts, and then move on to a new pair. They use
//! every method for items, place legal holds, merge the accounts and separate them again, and purge
//! them in the end. `judges::items` checks the answers. `realms` declares the collections, and
//! repeatedly creates and deletes a third realm.

mod calls;
mod realms;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use holdfast_client::CallOptions;
use tokio::time::{Instant, sleep};

use self::calls::{
    AccountPairClient, BRIEF_COLLECTION_TTL_MS, COLLECTIONS, KEYS, UNIQUE_COLLECTIONS, all_items,
    items_of_account, key_count,
};
pub(super) use self::realms::declare_collections;
use super::Recorder;
use super::dice::Dice;
use super::request::{REALM, request_id};
use super::retries::DeferredRetry;
use crate::cluster::Cluster;
use crate::config::Configuration;
use crate::history::{
    AccountIndex, Collection, ConditionalWrites, ItemAddress, ItemAnswer, ItemCall, ItemEvent, Precondition,
    REALM_PSEUDO_ACCOUNT,
};

/// The id of this module's random number stream, which keeps its choices independent of other
/// modules.
const RNG_STREAM: u64 = 600;
/// The number of steps that each client takes with one pair of accounts. Only the steps after
/// `STEPS_BEFORE_PURGE_ALLOWED` may purge an account.
const STEPS_PER_ACCOUNT_PAIR: u64 = 60;
const STEPS_BEFORE_PURGE_ALLOWED: u64 = 48;
/// The pause before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Runs the item clients in all three test realms until the given time. Always returns an empty
/// list, because these clients leave no requests to retry at the end of the run.
pub(super) fn run(
    configuration: &Configuration,
    cluster: &Arc<Cluster>,
    recorder: &Recorder,
    until: Instant,
) -> impl Future<Output = Vec<DeferredRetry>> + use<> {
    let options = CallOptions::deadline(Duration::from_millis(configuration.workload.deadline_ms));
    let [first, second, third] = [
        (0, REALM),
        (1, realms::SECOND_REALM),
        (2, realms::TEMPORARY_REALM),
    ]
    .map(|(whose, realm)| ItemClient {
        pair: AccountPairClient {
            client: cluster.operators_client(),
            options: options.clone(),
            realm: realm.into(),
            number: 0,
        },
        recorder: recorder.clone(),
        dice: Dice::new(configuration.seed, RNG_STREAM + whose),
        etags: BTreeMap::new(),
        codes: BTreeMap::new(),
        until,
    });
    let cluster = Arc::clone(cluster);
    async move {
        futures::join!(
            Box::pin(first.run_steps_on_new_account_pairs(&cluster)),
            Box::pin(second.run_steps_on_new_account_pairs(&cluster)),
            Box::pin(third.create_and_delete_realm_repeatedly(&cluster))
        );
        Vec::new()
    }
}

/// Reads all items of all pairs of accounts once more, so that the judge sees their final state.
pub async fn read_items(cluster: &Cluster, recorder: &Recorder) {
    let (client, own) = (cluster.operators_client(), recorder.clone());
    let work = cluster.operators_machine().spawn(async move {
        let events = own.history().items.into_iter();
        for (realm, number) in events
            .map(|event| (event.realm, event.pair))
            .collect::<BTreeSet<_>>()
        {
            let (client, options) = (client.clone(), CallOptions::deadline(Duration::from_secs(30)));
            let (pair, invoked) = (
                AccountPairClient {
                    client,
                    options,
                    realm,
                    number,
                },
                now_ns(),
            );
            let all: Vec<ItemAddress> = all_items().collect();
            match Box::pin(pair.batch_get(&all)).await {
                Ok(answer) => record_call(&own, &pair, invoked, ItemCall::Read(None, all), Some(answer)),
                Err(error) => {
                    own.record_violation(format!("the items of pair {number} cannot be read: {error}"))
                }
            }
        }
    });
    if let Err(error) = work.await {
        recorder.record_violation(format!("the last reads of items ended unexpectedly: {error}"));
    }
}

/// True time in nanoseconds since the Unix epoch.
fn now_ns() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |now| now.as_nanos() as u64)
}

/// Records a call that has just ended.
fn record_call(
    recorder: &Recorder,
    pair: &AccountPairClient,
    invoked: u64,
    call: ItemCall,
    answer: Option<ItemAnswer>,
) {
    let (realm, pair, returned) = (pair.realm.clone(), pair.number, now_ns());
    recorder.record_item(ItemEvent {
        realm,
        pair,
        invoked,
        returned,
        call,
        answer,
    });
}

/// A client waits this long at most for an item to expire.
const EXPIRY_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long before and after its expiry an item is looked up. The time is long enough for one write
/// to complete, but too short for writes to invalidate every cached lookup.
const LOOKUP_MARGIN_AROUND_EXPIRY: Duration = Duration::from_millis(80);

/// A client that reads and writes the items of a pair of accounts.
#[derive(Clone)]
struct ItemClient {
    pair: AccountPairClient,
    recorder: Recorder,
    dice: Dice,
    /// The etags as this client last saw them. They may be out of date.
    etags: BTreeMap<ItemAddress, u64>,
    /// The values that this client last put into the realm's items.
    codes: BTreeMap<ItemAddress, String>,
    until: Instant,
}

impl ItemClient {
    async fn run_steps_on_new_account_pairs(mut self, cluster: &Cluster) {
        while Instant::now() < self.until {
            self.pair.number += 1;
            self.pair.client = cluster.operators_client();
            if self.pair.create_account(0).await.is_err() || self.pair.create_account(1).await.is_err() {
                sleep(RETRY_DELAY).await;
                continue;
            }
            let [one, other] = [1, 2].map(|whose| ItemClient {
                dice: Dice::new(self.dice.below(u64::MAX), whose),
                ..self.clone()
            });
            futures::join!(Box::pin(one.run_steps()), Box::pin(other.run_steps()));
        }
    }

    /// Runs this client's steps on the current pair of accounts. Returns `None` if the time is
    /// over, or if the outcome of a change stays unknown.
    async fn run_steps(mut self) -> Option<()> {
        for step in 0..STEPS_PER_ACCOUNT_PAIR {
            (Instant::now() < self.until).then_some(())?;
            let side = self.dice.below(2) as AccountIndex;
            match self.dice.below(25) {
                20 => Box::pin(self.read_realm_items()).await,
                21.. => {
                    let call = self.draw_realm_item_change(side);
                    Box::pin(self.send_changes(&[call])).await?;
                }
                0..=5 => Box::pin(self.read_random_items(side)).await,
                6 => Box::pin(self.put_and_look_up_item(side)).await?,
                7 => {
                    let batch = [side, 0].map(|side| self.draw_transaction(side));
                    Box::pin(self.send_changes(&batch)).await?;
                }
                _ => {
                    let call = self.draw_change(side, step);
                    Box::pin(self.send_changes(&[call])).await?;
                }
            }
            sleep(Duration::from_millis(self.dice.between(5, 120))).await;
        }
        Some(())
    }

    fn draw_change(&mut self, side: AccountIndex, step: u64) -> ItemCall {
        let place = self.draw_item(side, &COLLECTIONS);
        let alone = |service: &mut Self, value, ttl_ms| ConditionalWrites {
            conditions: service.draw_condition(place).into_iter().collect(),
            values: vec![(place, value)],
            ttl_ms,
        };
        match self.dice.below(52) {
            _ if step >= STEPS_BEFORE_PURGE_ALLOWED && self.dice.percent_chance(20) => ItemCall::Purge(side),
            0..=12 => {
                let (value, ttl_ms) = (self.unique_value(), self.draw_ttl_ms(place));
                ItemCall::Put(alone(self, Some(value), ttl_ms))
            }
            13..=15 => {
                let mut writes = alone(self, None, None);
                writes
                    .conditions
                    .retain(|(_, expected)| *expected != Precondition::Exists(false));
                ItemCall::Delete(writes)
            }
            16..=20 => ItemCall::Take(place),
            21..=25 => {
                ItemCall::Increment(place, self.dice.between(1, 1_000) as i64, self.draw_ttl_ms(place))
            }
            26..=31 => self.draw_transaction(side),
            32 => ItemCall::Clear(side, place.1),
            33 | 34 => ItemCall::Hold(side, self.dice.percent_chance(35)),
            35 => ItemCall::Merge,
            36..=40 => self.draw_transfer(side),
            41..=43 => self.draw_update(place),
            44..=47 => {
                let place = self.draw_item(0, &UNIQUE_COLLECTIONS);
                let call = match self.dice.below(5) {
                    0 | 1 => ItemCall::Take(place),
                    2 => ItemCall::Increment(place, 1, None),
                    _ => self.draw_update(place),
                };
                ItemCall::ByKey(Box::new(call))
            }
            _ => ItemCall::Undo,
        }
    }

    /// Draws a change of the realm's own items. It never deletes the whole collection, because all
    /// pairs of accounts share that collection.
    fn draw_realm_item_change(&mut self, side: AccountIndex) -> ItemCall {
        let place = self.draw_item(REALM_PSEUDO_ACCOUNT, &[Collection::Unowned]);
        match self.dice.below(10) {
            0..=3 => {
                let (value, ttl_ms) = (self.unique_value(), self.draw_ttl_ms(place));
                self.codes.insert(place, value.clone());
                ItemCall::Put(ConditionalWrites {
                    conditions: self.draw_condition(place).into_iter().collect(),
                    values: vec![(place, Some(value))],
                    ttl_ms,
                })
            }
            4 => ItemCall::Take(place),
            5 | 6 => ItemCall::Increment(place, self.dice.between(1, 1_000) as i64, self.draw_ttl_ms(place)),
            7 => self.draw_update(place),
            _ => ItemCall::Redeem(
                place,
                self.codes.remove(&place),
                (self.draw_item(side, &[Collection::Aside]), self.unique_value()),
            ),
        }
    }

    async fn read_realm_items(&mut self) {
        let (invoked, place) = (
            now_ns(),
            self.draw_item(REALM_PSEUDO_ACCOUNT, &[Collection::Unowned]),
        );
        let answer = calls::answer_if_outcome_known(self.pair.get(place).await);
        self.record_read(invoked, ItemCall::Read(None, vec![place]), answer);
        self.list_items(place).await;
    }

    fn draw_update(&mut self, place: ItemAddress) -> ItemCall {
        let ttl_ms = self.draw_ttl_ms(place);
        let value = self
            .dice
            .percent_chance(if ttl_ms.is_none() { 80 } else { 30 })
            .then(|| self.unique_value());
        ItemCall::Update(place, value, ttl_ms)
    }

    /// Generates a random transfer of credit between the accounts. The same transaction may also
    /// move a unique key from the sender to the receiver, and set the receiver's display name.
    fn draw_transfer(&mut self, from: AccountIndex) -> ItemCall {
        let mut values = Vec::new();
        if self.dice.percent_chance(50) {
            let key = self.draw_item(from, &UNIQUE_COLLECTIONS);
            values.extend([(key, None), (key.in_other_account(), Some(self.unique_value()))]);
        }
        if self.dice.percent_chance(30) {
            values.push((
                ItemAddress(1 - from, Collection::DisplayName, 0),
                Some(self.unique_value()),
            ));
        }
        ItemCall::Transfer(from, self.dice.between(1, 100) as i64, values)
    }

    /// Generates a random transaction. Its items never expire, because the response would not
    /// include their expiry time.
    fn draw_transaction(&mut self, side: AccountIndex) -> ItemCall {
        let [put, other] = [(); 2].map(|()| self.draw_item(side, &[Collection::Aside, Collection::Moved]));
        let checked = self.draw_item(side, &COLLECTIONS);
        let mut conditions: Vec<_> = self.draw_condition(checked).into_iter().collect();
        conditions.extend(
            self.dice
                .percent_chance(20)
                .then_some((put, Precondition::Exists(false))),
        );
        let mut values = vec![(put, Some(self.unique_value()))];
        if other != put {
            values.push((other, self.dice.percent_chance(50).then(|| self.unique_value())));
        }
        if self.dice.percent_chance(40) {
            values.push((
                ItemAddress(side, Collection::DisplayName, 0),
                Some(self.unique_value()),
            ));
        }
        ItemCall::Transact(ConditionalWrites {
            conditions,
            values,
            ttl_ms: None,
        })
    }

    fn draw_item(&mut self, side: AccountIndex, collections: &[Collection]) -> ItemAddress {
        let collection = collections[self.dice.below(collections.len() as u64) as usize];
        ItemAddress(
            side,
            collection,
            self.dice.below(key_count(collection) as u64) as usize,
        )
    }

    fn draw_condition(&mut self, place: ItemAddress) -> Option<(ItemAddress, Precondition)> {
        let expected = match self.dice.below(6) {
            0 => Precondition::Exists(false),
            1 | 2 => Precondition::Etag(self.etags.get(&place)? + u64::from(self.dice.percent_chance(25))),
            _ => return None,
        };
        Some((place, expected))
    }

    /// A JSON text that no other request writes.
    fn unique_value(&mut self) -> String {
        format!("\"{}-{}\"", self.pair.realm, self.dice.below(1 << 40))
    }

    fn draw_ttl_ms(&mut self, place: ItemAddress) -> Option<u64> {
        match place {
            // The surviving account's items in `Moved` never expire. A merge may still be moving
            // items after its response. If these items expired, the check could not tell whether a
            // moved item collided with an existing key.
            ItemAddress(0, Collection::Moved, _) => None,
            _ if self.dice.percent_chance(40) => Some(self.dice.between(1, 2_000)),
            ItemAddress(_, collection, _) => {
                (collection == Collection::Brief).then_some(BRIEF_COLLECTION_TTL_MS)
            }
        }
    }

    /// Retries changes until their outcomes are known. Sometimes resends them afterwards, to check
    /// that the answers are the same.
    async fn send_changes(&mut self, calls: &[ItemCall]) -> Option<()> {
        let ids: Vec<String> = calls
            .iter()
            .map(|_| request_id(&mut self.dice, 0).to_string())
            .collect();
        let invoked = now_ns();
        let mut answers = self.pair.send(calls, &ids).await;
        while answers.contains(&None) && Instant::now() < self.until {
            sleep(RETRY_DELAY).await;
            answers = self.pair.send(calls, &ids).await;
        }
        for (call, answer) in calls.iter().zip(&answers) {
            if let (ItemCall::Put(writes) | ItemCall::Transact(writes), Some(ItemAnswer::Written(etag, _))) =
                (call, answer)
            {
                self.etags.insert(writes.values[0].0, *etag);
            }
            record_call(&self.recorder, &self.pair, invoked, call.clone(), answer.clone());
        }
        (!answers.contains(&None)).then_some(())?;
        if self.dice.percent_chance(15) {
            let invoked = now_ns();
            let again = self.pair.send(calls, &ids).await;
            for ((call, first), again) in calls.iter().zip(answers).zip(again) {
                if again
                    .as_ref()
                    .is_some_and(|again| call.is_take_retry_after_purge(again))
                {
                    // Record the retry's response too. An account purge may explain why it differs
                    // from the first response, and only the final check of the history can tell.
                    record_call(&self.recorder, &self.pair, invoked, call.clone(), again);
                } else if again.is_some() && again != first {
                    self.recorder.record_violation(format!(
                        "{call:?} had the answer {first:?}, and its retry {again:?}"
                    ));
                }
            }
        }
        Some(())
    }

    async fn read_random_items(&mut self, side: AccountIndex) {
        let (invoked, place) = (now_ns(), self.draw_item(side, &COLLECTIONS));
        let (call, result) = match self.dice.below(13) {
            0..=3 => (
                ItemCall::Read(Some(side), vec![place]),
                self.pair.get(place).await,
            ),
            4..=6 => {
                let all: Vec<ItemAddress> = all_items().collect();
                (ItemCall::Read(None, all.clone()), self.pair.batch_get(&all).await)
            }
            7 => {
                let place = ItemAddress(side, Collection::DisplayName, 0);
                let Some(answer) = self.pair.read_display_name_as_item(place).await else {
                    return;
                };
                (ItemCall::Read(Some(side), vec![place]), Ok(answer))
            }
            8..=10 => {
                let place = self.draw_item(side, &UNIQUE_COLLECTIONS);
                return Box::pin(self.look_up_key(place)).await;
            }
            _ => return self.list_items(place).await,
        };
        self.record_read(invoked, call, calls::answer_if_outcome_known(result));
    }

    /// Puts an item with a unique key, and looks it up. This tests the lookup cache, because other
    /// lookups rarely find an item.
    async fn put_and_look_up_item(&mut self, side: AccountIndex) -> Option<()> {
        let place = self.draw_item(side, &UNIQUE_COLLECTIONS);
        let put = ItemCall::Put(ConditionalWrites {
            conditions: Vec::new(),
            values: vec![(place, Some(self.unique_value()))],
            ttl_ms: self.draw_ttl_ms(place),
        });
        self.send_changes(&[put]).await?;
        self.look_up_key(place).await;
        Some(())
    }

    /// Looks up a key. If its item expires soon, does so again just before and just after that.
    async fn look_up_key(&mut self, place: ItemAddress) {
        loop {
            let (invoked, result) = (now_ns(), self.pair.lookup(place).await);
            let expire_ms = match &result {
                Ok(ItemAnswer::Items(items)) => items.iter().find_map(|(_, item)| item.expire_ms),
                _ => None,
            };
            let call = ItemCall::Read(None, vec![place, place.in_other_account()]);
            self.record_read(invoked, call, calls::answer_if_outcome_known(result));
            let now = Duration::from_nanos(now_ns());
            match expire_ms.and_then(|time| Duration::from_millis(time).checked_sub(now)) {
                Some(left) if left < LOOKUP_MARGIN_AROUND_EXPIRY => {
                    sleep(left + LOOKUP_MARGIN_AROUND_EXPIRY).await
                }
                Some(left) if left < EXPIRY_WAIT_MAX => {
                    sleep(left.saturating_sub(LOOKUP_MARGIN_AROUND_EXPIRY / 2)).await
                }
                _ => return,
            }
        }
    }

    /// Lists the given item's collection, or all collections. Each page is recorded as a read of
    /// all keys in its range.
    async fn list_items(&mut self, ItemAddress(side, collection, _): ItemAddress) {
        let collection = (side == REALM_PSEUDO_ACCOUNT || self.dice.percent_chance(60)).then_some(collection);
        // A list across all collections supports no key prefix, no start key and no descending
        // order.
        let [has_prefix, has_start, descending] =
            [30; 3].map(|percent| self.dice.percent_chance(percent) && collection.is_some());
        let start = if has_start { KEYS[1] } else { "" };
        let prefix = if has_prefix { KEYS[0] } else { "" };
        let is_wanted = |place: &ItemAddress| {
            collection.is_none_or(|one| one == place.1)
                && KEYS[place.2].starts_with(prefix)
                && KEYS[place.2] >= start
        };
        let mut rest: Vec<ItemAddress> = items_of_account(side).filter(is_wanted).collect();
        if descending {
            rest.reverse();
        }
        let (size, mut token) = (self.dice.between(1, 4) as usize, String::new());
        loop {
            let invoked = now_ns();
            let page = self
                .pair
                .list_page((side, collection, prefix), (start, descending), size, &mut token)
                .await;
            let answer = calls::answer_if_outcome_known(page);
            let last = match &answer {
                Some(ItemAnswer::Items(items)) if !token.is_empty() => match items.get(size - 1) {
                    Some((last, _)) => Some(*last),
                    // The page is shorter than requested, so the key range that it covers is
                    // unknown. It cannot be judged.
                    None => return,
                },
                _ => None,
            };
            let spanned = rest
                .extract_if(.., |place| {
                    last.is_none_or(|last| *place == last || (*place > last) == descending)
                })
                .collect();
            self.record_read(invoked, ItemCall::Read(Some(side), spanned), answer);
            if last.is_none() {
                return;
            }
        }
    }

    fn record_read(&mut self, invoked: u64, call: ItemCall, answer: Option<ItemAnswer>) {
        if let Some(ItemAnswer::Items(items)) = &answer {
            self.etags.extend(
                items
                    .iter()
                    .filter_map(|(place, item)| Some((*place, item.etag?))),
            );
        }
        if answer.is_some() {
            record_call(&self.recorder, &self.pair, invoked, call, answer);
        }
    }
}
