//! Compares the search of the linearizability judge with another implementation: `WGLChecker` of
//! todc-utils (Kayman Brusse). Both check small random histories of the same model, correct and
//! incorrect ones.
//!
//! `WGLChecker` does not support calls with an unknown outcome. Such a call may have taken effect
//! or not. So the test asks `WGLChecker` about every subset of these calls, as if the calls in it
//! had returned at the end and the others had not been made. One linearizable result is enough.

use proptest::prelude::*;
use todc_utils::Action::{Call, Response};
use todc_utils::{History as Actions, Specification, WGLChecker};

use super::search::{Model, SearchResult, TimedCall, search};
use super::testing::{Random, proptest_cases};

/// A call on a register with compare-and-set, and its answer.
#[derive(Debug, Clone, Copy)]
enum Op {
    Read(u8),
    Write(u8),
    CompareAndSet { from: u8, to: u8, done: bool },
}

fn apply(op: Op, value: u8) -> Option<u8> {
    match op {
        Op::Read(seen) => (seen == value).then_some(value),
        Op::Write(new) => Some(new),
        Op::CompareAndSet { from, to, done: true } => (from == value).then_some(to),
        Op::CompareAndSet {
            from, done: false, ..
        } => (from != value).then_some(value),
    }
}

struct Register;

impl Specification for Register {
    type State = u8;
    type Operation = Op;

    fn init() -> u8 {
        0
    }

    fn apply(op: &Op, value: &u8) -> (bool, u8) {
        match apply(*op, *value) {
            Some(next) => (true, next),
            None => (false, *value),
        }
    }
}

impl Model for Register {
    type State = u8;
    type Call = Op;

    fn initial(&self) -> u8 {
        0
    }

    fn step(&self, value: &u8, op: &Op) -> Option<u8> {
        apply(*op, *value)
    }

    fn is_read(&self, op: &Op) -> bool {
        matches!(op, Op::Read(_) | Op::CompareAndSet { done: false, .. })
    }
}

/// A history of a register. Its calls take effect at random moments, and then some answers are
/// replaced by others that may be wrong.
fn random_history(seed: u64) -> Vec<TimedCall<Op>> {
    let mut random = Random::new(seed);
    let mut clients = [0_u64; 3];
    let mut moments: Vec<(u64, TimedCall<Op>)> = Vec::new();
    for id in 1..=1 + random.below(9) {
        let client = random.below(3) as usize;
        let invoked = clients[client] + 1 + random.below(6);
        let moment = invoked + 1 + random.below(6);
        let returned = moment + 1 + random.below(6);
        clients[client] = returned;
        let small = |random: &mut Random| random.below(3) as u8;
        let (from, to) = (small(&mut random), small(&mut random));
        let op = match random.below(3) {
            0 => Op::Read(0),
            1 => Op::Write(to),
            _ => Op::CompareAndSet { from, to, done: true },
        };
        let read = matches!(op, Op::Read(_));
        // The search treats calls of the same class as interchangeable. Here, only equal calls
        // share a class.
        let unknown = !read && random.chance(25);
        let call = TimedCall {
            id,
            invoked,
            returned: (!unknown).then_some(returned),
            class: (unknown && random.chance(50)).then(|| match op {
                Op::Write(to) => u32::from(to),
                _ => 10 + u32::from(from) * 3 + u32::from(to),
            }),
            call: op,
        };
        moments.push((moment, call));
    }
    moments.sort_by_key(|(moment, call)| (*moment, call.id));
    let mut value = 0;
    for (_, timed) in &mut moments {
        if timed.returned.is_none() && random.chance(50) {
            continue;
        }
        match &mut timed.call {
            Op::Read(seen) => *seen = value,
            Op::CompareAndSet { from, done, .. } if timed.returned.is_some() => *done = *from == value,
            _ => {}
        }
        value = apply(timed.call, value).unwrap_or(value);
    }
    let mut calls: Vec<TimedCall<Op>> = moments.into_iter().map(|(_, call)| call).collect();
    for call in calls.iter_mut().filter(|call| call.returned.is_some()) {
        if random.chance(8) {
            match &mut call.call {
                Op::Read(seen) => *seen = random.below(3) as u8,
                Op::CompareAndSet { done, .. } => *done = !*done,
                Op::Write(_) => {}
            }
        }
    }
    calls
}

/// Whether `WGLChecker` accepts the history.
fn reference_checker_accepts(calls: &[TimedCall<Op>]) -> bool {
    let unknown: Vec<usize> = (0..calls.len())
        .filter(|at| calls[*at].returned.is_none())
        .collect();
    (0..1_u32 << unknown.len()).any(|subset| {
        let chosen = |at: &usize| match unknown.iter().position(|unknown| unknown == at) {
            Some(bit) => subset & (1 << bit) != 0,
            None => true,
        };
        // If a call and a return have the same time, the call comes first, so that the two
        // operations overlap.
        let mut events: Vec<(u64, bool, usize)> = Vec::new();
        for at in (0..calls.len()).filter(chosen) {
            events.push((calls[at].invoked, false, at));
            events.push((calls[at].returned.unwrap_or(u64::MAX), true, at));
        }
        events.sort_unstable();
        let actions: Vec<_> = events
            .into_iter()
            .map(|(_, returns, at)| match returns {
                // Give each call its own process id, so that `WGLChecker` lets any calls overlap.
                false => (at, Call(calls[at].call)),
                true => (at, Response(calls[at].call)),
            })
            .collect();
        actions.is_empty() || WGLChecker::<Register>::is_linearizable(Actions::from_actions(actions))
    })
}

proptest! {
    #![proptest_config(proptest_cases(2_000))]
    #[test]
    fn both_searches_agree(seed: u64) {
        let calls = random_history(seed);
        let ours = search(&Register, &calls, 1_000_000);
        prop_assert!(ours != SearchResult::Undecided);
        prop_assert_eq!(ours == SearchResult::Linearizable, reference_checker_accepts(&calls), "{:#?}", calls);
    }
}

#[test]
fn both_kinds_of_history_occur() {
    let right = (0..1_000)
        .filter(|seed| reference_checker_accepts(&random_history(*seed)))
        .count();
    assert!((200..=900).contains(&right), "{right} of 1000 are linearizable");
}
