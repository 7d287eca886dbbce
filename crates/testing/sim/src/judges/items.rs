//! The items of each pair of accounts are linearizable, with transactions, merges and purges.
//!
//! The model has only the pair's own items in its own realm. So it also rejects an item that is
//! taken twice, one that is read after its purge, and one from another realm.
//!
//! Each answer is also judged alone, which needs no search: the credit of a pair adds up to 0, and
//! no unique key is in both accounts.
//!
//! Items expire by the time in the Raft log, which clients cannot see. So the search treats each
//! expiry as a separate call. It cannot happen before its time, and it has happened once a later
//! write is acknowledged, because that write's entry has advanced the clock.

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use super::search::{Model, SearchResult, TimedCall, search};
use crate::history::{
    AccountIndex, CREDIT_BALANCE_MIN, Collection, ConditionalWrites, ItemAddress, ItemAnswer, ItemCall,
    ItemEvent, ItemView, Precondition,
};

const JUDGE: &str = "items";
/// The maximum number of steps of the linearizability search for one pair of accounts.
const SEARCH_STEPS_MAX: u64 = 200_000;
const NS_PER_MS: u64 = 1_000_000;
const PURGED_REASON: &str = "ACCOUNT_PURGED";
const MERGED_REASON: &str = "STATE_FORBIDS";

/// Checks the item calls of each pair of accounts. No node's clock was ever wrong by more than
/// `clock_error_ms`.
pub fn check_item_calls(events: &[ItemEvent], clock_error_ms: u64) -> Verdict {
    let mut verdict = Verdict::default();
    let mut pairs: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (id, event) in (0..).zip(events) {
        pairs
            .entry((&event.realm, event.pair))
            .or_default()
            .push((id, event));
        if let Some(wrong) = find_broken_invariant(event) {
            verdict.report_violation(JUDGE, format!("{wrong}: {event:?}"), []);
        }
        if !expiry_matches_ttl(event, clock_error_ms) {
            verdict.report_violation(JUDGE, format!("an item has a wrong expiry: {event:?}"), []);
        }
    }
    for ((realm, pair), own) in pairs {
        match search(
            &&ItemsModel,
            &linearizability_search_input(&own, events, clock_error_ms),
            SEARCH_STEPS_MAX,
        ) {
            SearchResult::Linearizable => verdict.checked += 1,
            SearchResult::Undecided => verdict.undecided += 1,
            SearchResult::Not { state, stuck, .. } => {
                let stuck: Vec<_> = own.iter().filter(|(id, _)| stuck.contains(id)).collect();
                let message = format!("no order explains pair {pair} of {realm}: {stuck:?} after {state}");
                verdict.report_violation(JUDGE, message, []);
            }
        }
    }
    verdict
}

fn find_broken_invariant(event: &ItemEvent) -> Option<&'static str> {
    let Some(ItemAnswer::Items(found)) = &event.answer else {
        return None;
    };
    found.iter().find_map(|(place, one)| {
        let (_, other) = found.iter().find(|(at, _)| *at == place.in_other_account())?;
        let sum = || Some(one.value.parse::<i64>().ok()? + other.value.parse::<i64>().ok()?);
        match place.1 {
            Collection::Credit if sum() != Some(0) => Some("transfers have changed the sum"),
            collection => collection
                .has_unique_keys()
                .then_some("a unique key has two owners"),
        }
    })
}

fn expiry_matches_ttl(event: &ItemEvent, error_ms: u64) -> bool {
    let call = match &event.call {
        ItemCall::ByKey(call) => call,
        call => call,
    };
    let (
        ItemCall::Put(ConditionalWrites { ttl_ms, .. }) | ItemCall::Update(_, _, ttl_ms @ Some(_)),
        Some(ItemAnswer::Written(_, expire_ms)),
    ) = (call, &event.answer)
    else {
        return true;
    };
    let during = (event.invoked / NS_PER_MS).saturating_sub(error_ms)..=event.returned / NS_PER_MS + error_ms;
    match (*ttl_ms, expire_ms) {
        (Some(ttl_ms), Some(expire_ms)) => during.contains(&expire_ms.saturating_sub(ttl_ms)),
        (ttl_ms, expire_ms) => ttl_ms.is_none() && expire_ms.is_none(),
    }
}

/// The input of the linearizability search for one pair of accounts: its calls, and the expiries of
/// its items.
fn linearizability_search_input<'e>(
    own: &[(u64, &'e ItemEvent)],
    all: &[ItemEvent],
    error_ms: u64,
) -> Vec<TimedCall<ModelStep<'e>>> {
    // Only a client's last call on a pair of accounts can have an unknown outcome. Such a call may
    // affect every call that returns after it began, so treat those calls as unanswered. They stay
    // in the search, because they may have taken effect earlier.
    let unknown = own.iter().filter(|(_, event)| event.answer.is_none());
    let end = unknown.map(|(_, event)| event.invoked).min().unwrap_or(u64::MAX);
    let timed = |id, invoked, returned: Option<u64>, call| TimedCall {
        id,
        invoked,
        returned: returned.filter(|returned| *returned < end),
        class: None,
        call,
    };
    let (mut calls, mut expiries) = (Vec::new(), BTreeSet::new());
    for (id, event) in own {
        let Some(answer) = &event.answer else { continue };
        calls.push(timed(
            *id,
            event.invoked,
            Some(event.returned),
            ModelStep::Call(&event.call, answer),
        ));
        match (&event.call, answer) {
            (_, ItemAnswer::Written(_, expire_ms)) => expiries.extend(*expire_ms),
            (_, ItemAnswer::Items(items)) => expiries.extend(items.iter().filter_map(|one| one.1.expire_ms)),
            (call, answer) if call.is_take_retry_after_purge(answer) => {
                let lost = |place| timed(*id, event.invoked, None, ModelStep::LostTake(place));
                calls.extend(call.items_it_may_take().into_iter().map(lost));
            }
            _ => {}
        }
    }
    let mut from = 0;
    for to in expiries {
        let is_later_write = |event: &&ItemEvent| {
            matches!(event.answer, Some(ItemAnswer::Written(..)))
                && event.invoked / NS_PER_MS >= to + error_ms
        };
        let passed = all
            .iter()
            .filter(is_later_write)
            .map(|event| event.returned)
            .min();
        let earliest = to.saturating_sub(error_ms) * NS_PER_MS;
        calls.push(timed(u64::MAX, earliest, passed, ModelStep::Clock { from, to }));
        from = to;
    }
    calls
}

enum ModelStep<'e> {
    Call(&'e ItemCall, &'e ItemAnswer),
    /// The cluster's time (from the Raft log) advances from one item's expiry time to the next.
    Clock {
        from: u64,
        to: u64,
    },
    /// A `TakeItem` whose response was lost. A retry cannot return the taken value, because a purge
    /// has deleted it.
    LostTake(ItemAddress),
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct AccountPairState {
    items: BTreeMap<ItemAddress, ItemView>,
    /// The items that a merge moved to the surviving account. Undoing the merge moves them back.
    moved: BTreeSet<ItemAddress>,
    /// For each account that is purged or merged, the error reason that calls on its items return.
    closed: [Option<&'static str>; 3],
    /// The last etag that each account, and the realm, has assigned. Etags only grow.
    etags: [u64; 3],
    /// Whether the merge can no longer be undone. The model learns this when the surviving account
    /// takes a unique key that was reserved for an item of the absorbed account.
    is_merge_final: bool,
    clock_ms: u64,
}

struct ItemsModel;

impl<'e> Model for &'e ItemsModel {
    type State = AccountPairState;
    type Call = ModelStep<'e>;

    fn initial(&self) -> AccountPairState {
        AccountPairState::default()
    }

    fn step(&self, state: &AccountPairState, step: &ModelStep<'e>) -> Option<AccountPairState> {
        let mut pair = state.clone();
        match *step {
            ModelStep::Call(call, answer) if call.is_take_retry_after_purge(answer) => {
                some_if(pair.closed.contains(&Some(PURGED_REASON)))?;
            }
            ModelStep::Call(call, ItemAnswer::Refused(reason)) => some_if(pair.may_refuse(call, reason))?,
            ModelStep::Call(call, answer) => {
                some_if(pair.expected_refusal(call, true).is_none())?;
                pair.apply(call, answer)?;
            }
            ModelStep::Clock { from, to } => some_if(std::mem::replace(&mut pair.clock_ms, to) == from)?,
            ModelStep::LostTake(place) => drop(pair.items.remove(&place)?),
        }
        let AccountPairState {
            items,
            moved,
            clock_ms,
            ..
        } = &mut pair;
        items.retain(|_, item| item.expire_ms.is_none_or(|time| time > *clock_ms));
        moved.retain(|place| items.contains_key(place));
        Some(pair)
    }

    fn is_read(&self, step: &ModelStep<'e>) -> bool {
        matches!(
            step,
            ModelStep::Call(ItemCall::Read(..), _) | ModelStep::Call(_, ItemAnswer::Refused(_))
        )
    }
}

fn some_if(holds: bool) -> Option<()> {
    holds.then_some(())
}

impl AccountPairState {
    fn may_refuse(&self, call: &ItemCall, reason: &str) -> bool {
        // Always allow these calls to be refused, because the model tracks neither legal holds nor
        // the deadline for undoing a merge.
        matches!(
            call,
            ItemCall::Hold(..) | ItemCall::Purge(_) | ItemCall::Merge | ItemCall::Undo
        ) || [true, false]
            .iter()
            .any(|guess| self.expected_refusal(call, *guess) == Some(reason))
    }

    /// The reason for which a call must be refused, if any. `guess` is the assumed answer to two
    /// questions that the model cannot decide: whether a moved item has the expected etag, and
    /// whether a merge is final.
    fn expected_refusal(&self, call: &ItemCall, guess: bool) -> Option<&'static str> {
        let unmet = |(place, expected): &(ItemAddress, Precondition)| match (*expected, self.items.get(place))
        {
            (Precondition::Exists(false), Some(_)) => Some("ITEM_EXISTS"),
            (Precondition::Exists(true) | Precondition::Etag(_), None) => Some("ITEM_NOT_FOUND"),
            (Precondition::Etag(etag), Some(item)) if !item.etag.map_or(guess, |own| own == etag) => {
                Some("ETAG_MISMATCH")
            }
            _ => None,
        };
        let taken = |place: ItemAddress| {
            let keeps_it =
                || self.closed[place.in_other_account().0].is_none_or(|why| why == MERGED_REASON && !guess);
            (place.1.has_unique_keys() && keeps_it() && self.items.contains_key(&place.in_other_account()))
                .then_some("ITEM_KEY_UNAVAILABLE")
        };
        match call {
            ItemCall::Read(side, _) => self.closed[(*side)?],
            ItemCall::Put(writes) | ItemCall::Delete(writes) | ItemCall::Transact(writes) => {
                let mut puts = writes.values.iter().filter(|(_, value)| value.is_some());
                self.closed[writes.values[0].0.0]
                    .or_else(|| writes.conditions.iter().find_map(unmet))
                    .or_else(|| puts.find_map(|(place, _)| taken(*place)))
            }
            ItemCall::ByKey(call) => self
                .readdress_call_to_key_owner(call)
                .map_or(Some("ITEM_NOT_FOUND"), |call| self.expected_refusal(&call, guess)),
            ItemCall::Redeem(place, value, put) => self.closed[put.0.0].or(match self.items.get(place) {
                None => Some("ITEM_NOT_FOUND"),
                Some(item) => value
                    .as_ref()
                    .filter(|value| **value != item.value)
                    .map(|_| "ITEM_VALUE_MISMATCH"),
            }),
            ItemCall::Transfer(from, amount, _) => {
                let lacks = self.counter_value(ItemAddress(*from, Collection::Credit, 0))
                    < Some(CREDIT_BALANCE_MIN + amount);
                self.closed[*from]
                    .or(self.closed[1 - from])
                    .or(lacks.then_some("COUNTER_OUT_OF_BOUNDS"))
            }
            ItemCall::Take(place) | ItemCall::Update(place, ..) => {
                self.closed[place.0].or_else(|| unmet(&(*place, Precondition::Exists(true))))
            }
            ItemCall::Increment(place, ..) => self.closed[place.0].or(taken(*place)).or(self
                .counter_value(*place)
                .is_none()
                .then_some("ITEM_NOT_A_COUNTER")),
            ItemCall::Clear(side, _) | ItemCall::Hold(side, _) | ItemCall::Purge(side) => self.closed[*side],
            ItemCall::Merge => self.closed[0].or(self.closed[1]),
            ItemCall::Undo => (self.closed != [None, Some(MERGED_REASON), None] || self.is_merge_final)
                .then_some("MERGE_FORBIDDEN"),
        }
    }

    /// Converts a call that addresses an item by its unique key into a call on the account that
    /// owns the key.
    fn readdress_call_to_key_owner(&self, call: &ItemCall) -> Option<ItemCall> {
        let mut call = call.clone();
        let (ItemCall::Take(place) | ItemCall::Update(place, ..) | ItemCall::Increment(place, ..)) =
            &mut call
        else {
            return None;
        };
        let is_found = |place: &ItemAddress| self.closed[place.0].is_none() && self.items.contains_key(place);
        *place = [*place, place.in_other_account()].into_iter().find(is_found)?;
        Some(call)
    }

    fn increment(
        &mut self,
        place: ItemAddress,
        delta: i64,
        ttl_ms: Option<u64>,
        new: &ItemView,
    ) -> Option<()> {
        some_if(new.value.parse() == Ok(self.counter_value(place)? + delta))?;
        self.advance_etag(place.0, new.etag?)?;
        some_if(match self.insert(place, new.clone()) {
            Some(old) => old.expire_ms == new.expire_ms,
            None => ttl_ms.is_some() == new.expire_ms.is_some(),
        })
    }

    fn insert(&mut self, place: ItemAddress, item: ItemView) -> Option<ItemView> {
        if place.1.has_unique_keys()
            && self.closed[1] == Some(MERGED_REASON)
            && self.items.contains_key(&place.in_other_account())
        {
            self.is_merge_final = true;
            self.items.retain(|place, _| place.0 != 1);
        }
        self.items.insert(place, item)
    }

    fn counter_value(&self, place: ItemAddress) -> Option<i64> {
        self.items
            .get(&place)
            .map_or(Some(0), |item| item.value.parse().ok())
    }

    /// Applies a call to the model. Returns `None` if the model's response would differ from
    /// `answer`.
    fn apply(&mut self, call: &ItemCall, answer: &ItemAnswer) -> Option<()> {
        match (call, answer) {
            (ItemCall::Read(_, places), ItemAnswer::Items(found)) => self.check_read(places, found)?,
            (ItemCall::Put(writes) | ItemCall::Transact(writes), ItemAnswer::Written(etag, expire_ms)) => {
                self.advance_etag(writes.values[0].0.0, *etag)?;
                self.write_items(&writes.values, Some(*etag), *expire_ms);
            }
            (ItemCall::Delete(writes), _) => self.write_items(&writes.values, None, None),
            (ItemCall::Clear(side, collection), _) => {
                self.items
                    .retain(|place, _| (place.0, place.1) != (*side, *collection));
            }
            (ItemCall::Take(place), ItemAnswer::Items(found)) => {
                self.check_read(&[*place], found)?;
                self.items.remove(place);
            }
            (ItemCall::Increment(place, delta, ttl_ms), ItemAnswer::Items(found)) => {
                self.increment(*place, *delta, *ttl_ms, &found.first()?.1)?;
            }
            (ItemCall::Update(place, value, ttl_ms), ItemAnswer::Written(etag, expire_ms)) => {
                self.advance_etag(place.0, *etag)?;
                let old = self.items.get(place)?;
                some_if(ttl_ms.is_some() || old.expire_ms.filter(|_| value.is_some()) == *expire_ms)?;
                let value = value.clone().unwrap_or_else(|| old.value.clone());
                self.write_items(&[(*place, Some(value))], Some(*etag), *expire_ms);
            }
            (ItemCall::ByKey(call), _) => self.apply(&self.readdress_call_to_key_owner(call)?, answer)?,
            (ItemCall::Transfer(_, amount, values), ItemAnswer::Items(found)) => {
                let [(from, sent), (to, received)] = &found[..] else {
                    return None;
                };
                self.increment(*from, -amount, None, sent)?;
                self.increment(*to, *amount, None, received)?;
                // A transfer writes items only in the receiving account.
                self.write_items(values, received.etag, None);
            }
            (ItemCall::Redeem(place, _, put), ItemAnswer::Items(found)) => {
                some_if(self.items.remove(place)?.value == found.first()?.1.value)?;
                self.write_items(&[(put.0, Some(put.1.clone()))], None, None);
            }
            (ItemCall::Hold(..), _) => {}
            (ItemCall::Purge(side), _) => self.closed[*side] = Some(PURGED_REASON),
            (ItemCall::Merge, _) => self.merge_accounts(),
            (ItemCall::Undo, _) => {
                self.closed[1] = None;
                for place in std::mem::take(&mut self.moved) {
                    self.move_item(place);
                }
            }
            _ => return None,
        }
        Some(())
    }

    /// Whether a read of `places` finds exactly these items, in this order.
    fn check_read(&self, places: &[ItemAddress], found: &[(ItemAddress, ItemView)]) -> Option<()> {
        let open = places.iter().filter(|place| self.closed[place.0].is_none());
        let own: Vec<_> = open.filter_map(|place| self.items.get_key_value(place)).collect();
        let is_same =
            |((place, item), (at, seen)): (&(&ItemAddress, &ItemView), &(ItemAddress, ItemView))| {
                (*place, &item.value, item.expire_ms) == (at, &seen.value, seen.expire_ms)
                    && item.etag.zip(seen.etag).is_none_or(|(own, seen)| own == seen)
            };
        some_if(own.len() == found.len() && own.iter().zip(found).all(is_same))
    }

    fn advance_etag(&mut self, side: AccountIndex, etag: u64) -> Option<()> {
        some_if(std::mem::replace(&mut self.etags[side], etag) < etag)
    }

    fn write_items(
        &mut self,
        values: &[(ItemAddress, Option<String>)],
        etag: Option<u64>,
        expire_ms: Option<u64>,
    ) {
        for (place, value) in values {
            match value.clone() {
                Some(value) => self.insert(
                    *place,
                    ItemView {
                        value,
                        etag,
                        expire_ms,
                    },
                ),
                None => self.items.remove(place),
            };
        }
    }

    fn merge_accounts(&mut self) {
        self.closed[1] = Some(MERGED_REASON);
        self.items
            .retain(|place, _| (place.0, place.1) != (1, Collection::Brief));
        let moves =
            |place: &ItemAddress| matches!(place, ItemAddress(1, Collection::Moved | Collection::Unique, _));
        for place in self.items.keys().copied().filter(moves).collect::<Vec<_>>() {
            let arrived = self.move_item(place);
            self.moved.extend(arrived);
        }
    }

    /// Moves an item to the other account, unless that account already has an item with the same
    /// key. Returns the item's new address.
    fn move_item(&mut self, from: ItemAddress) -> Option<ItemAddress> {
        let to = from.in_other_account();
        some_if(!self.items.contains_key(&to))?;
        let item = self.items.remove(&from)?;
        self.items.insert(to, ItemView { etag: None, ..item });
        Some(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type AnsweredCall = (ItemCall, ItemAnswer);
    const SURVIVOR_ITEM: ItemAddress = ItemAddress(0, Collection::Moved, 0);
    const MERGED_ITEM: ItemAddress = ItemAddress(1, Collection::Moved, 0);

    /// Whether the judge accepts these calls. They begin at 0, 100, 200 ms and so on.
    fn judge_accepts(calls: &[AnsweredCall]) -> bool {
        let event = |(at, (call, answer)): (u64, &AnsweredCall)| ItemEvent {
            realm: "realm".into(),
            pair: 1,
            invoked: at * 100 * NS_PER_MS,
            returned: (at * 100 + 10) * NS_PER_MS,
            call: call.clone(),
            answer: Some(answer.clone()),
        };
        let verdict = check_item_calls(&(0..).zip(calls).map(event).collect::<Vec<_>>(), 0);
        verdict.violations.is_empty() && verdict.checked == 1
    }

    /// A put that expires only if it is the first call.
    fn put(place: ItemAddress, etag: u64, ttl_ms: Option<u64>) -> AnsweredCall {
        let writes = ConditionalWrites {
            conditions: Vec::new(),
            values: vec![(place, Some("v".into()))],
            ttl_ms,
        };
        (ItemCall::Put(writes), ItemAnswer::Written(etag, ttl_ms))
    }

    fn item_answer(place: ItemAddress, expire_ms: Option<u64>) -> ItemAnswer {
        ItemAnswer::Items(vec![(
            place,
            ItemView {
                value: "v".into(),
                etag: Some(1),
                expire_ms,
            },
        )])
    }

    fn read(place: ItemAddress, answer: ItemAnswer) -> AnsweredCall {
        (ItemCall::Read(None, vec![place]), answer)
    }

    fn empty_answer() -> ItemAnswer {
        ItemAnswer::Items(Vec::new())
    }

    #[test]
    fn an_item_is_taken_once_and_ends_with_its_account() {
        let take = || (ItemCall::Take(SURVIVOR_ITEM), item_answer(SURVIVOR_ITEM, None));
        assert!(judge_accepts(&[
            put(SURVIVOR_ITEM, 1, None),
            take(),
            read(SURVIVOR_ITEM, empty_answer())
        ]));
        assert!(!judge_accepts(&[put(SURVIVOR_ITEM, 1, None), take(), take()]));
        let purged = |answer| {
            [
                put(SURVIVOR_ITEM, 1, None),
                (ItemCall::Purge(0), empty_answer()),
                read(SURVIVOR_ITEM, answer),
            ]
        };
        assert!(
            judge_accepts(&purged(empty_answer()))
                && !judge_accepts(&purged(item_answer(SURVIVOR_ITEM, None)))
        );
    }

    #[test]
    fn only_a_purge_lets_the_retry_of_a_take_lose_its_value() {
        let expired = |call| (call, ItemAnswer::Refused("REQUEST_ID_EXPIRED".into()));
        let (first, purge) = (
            || put(SURVIVOR_ITEM, 1, None),
            || (ItemCall::Purge(0), empty_answer()),
        );
        let take = || (ItemCall::Take(SURVIVOR_ITEM), item_answer(SURVIVOR_ITEM, None));
        assert!(judge_accepts(&[first(), take(), purge(), expired(take().0)]));
        assert!(!judge_accepts(&[first(), take(), expired(take().0), purge()]));
        assert!(!judge_accepts(&[first(), purge(), expired(first().0)]));
    }

    #[test]
    fn an_item_expires_between_its_time_and_the_next_write() {
        let (first, seen) = (
            || put(SURVIVOR_ITEM, 1, Some(150)),
            || read(SURVIVOR_ITEM, item_answer(SURVIVOR_ITEM, Some(150))),
        );
        assert!(!judge_accepts(&[first(), read(SURVIVOR_ITEM, empty_answer())]));
        assert!(judge_accepts(&[
            first(),
            seen(),
            seen(),
            read(SURVIVOR_ITEM, empty_answer())
        ]));
        assert!(!judge_accepts(&[
            first(),
            seen(),
            read(SURVIVOR_ITEM, empty_answer()),
            seen()
        ]));
        assert!(!judge_accepts(&[
            first(),
            seen(),
            put(MERGED_ITEM, 1, None),
            seen()
        ]));
    }

    #[test]
    fn a_moved_item_goes_back_when_the_merge_is_undone() {
        let undone = |last| {
            let (merge, undo) = (
                (ItemCall::Merge, empty_answer()),
                (ItemCall::Undo, empty_answer()),
            );
            [
                put(MERGED_ITEM, 1, None),
                merge,
                read(SURVIVOR_ITEM, item_answer(SURVIVOR_ITEM, None)),
                undo,
                read(last, item_answer(last, None)),
            ]
        };
        assert!(judge_accepts(&undone(MERGED_ITEM)) && !judge_accepts(&undone(SURVIVOR_ITEM)));
    }
}
