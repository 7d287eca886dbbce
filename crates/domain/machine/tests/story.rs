//! One sequence of commands that exercises every rule of the state machine.
//!
//! `story.txt` has a line for each command, followed by the reply and the rows that changed. The
//! tables are a map in memory. If this test fails, this build would apply an existing log
//! differently from older builds, and replicas would diverge.
//! `UPDATE_SCRIPTS=1 cargo test --workspace --test story` rewrites the file.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::Write as _;

use bytes::{Bytes, BytesMut};
use holdfast_machine::{
    ApplyError, Body, Command, ExpectedRowState, FEATURE_LEVEL, Guard, Mutation, Reply, SequencedChange,
    SequencedWrites, State, Tables, Write, add_row, apply, envelope, layout,
};
use holdfast_types::{Bucket, Family, Millis, ShardEpoch, ShardId, Stamp};

#[derive(Default, Clone, PartialEq, Debug)]
struct MemoryTables(BTreeMap<(Family, Vec<u8>), Bytes>);

impl Tables for MemoryTables {
    type Error = Infallible;

    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Bytes>, Infallible> {
        Ok(self.0.get(&(family, key.to_vec())).cloned())
    }

    fn put(&mut self, family: Family, key: Bytes, value: Bytes) {
        self.0.insert((family, key.to_vec()), value);
    }

    fn delete(&mut self, family: Family, key: Bytes) {
        self.0.remove(&(family, key.to_vec()));
    }

    fn delete_range(&mut self, family: Family, from: Bytes, to: Bytes) {
        self.0
            .retain(|(row, key), _| *row != family || key[..] < from[..] || key[..] >= to[..]);
    }
}

/// A replica: its state, its rows, and the transcript so far.
struct Replica {
    state: State,
    tables: MemoryTables,
    index: u64,
    transcript: String,
}

impl Replica {
    fn new() -> Self {
        Replica {
            state: State::new(ShardId(1)),
            tables: MemoryTables::default(),
            index: 0,
            transcript: String::new(),
        }
    }

    /// Applies the next entry and adds the result to the transcript.
    fn apply(&mut self, what: &str, wall: u64, body: Body) {
        self.apply_at_epoch(what, self.state.epoch, wall, body);
    }

    fn apply_at_epoch(&mut self, what: &str, epoch: ShardEpoch, wall: u64, body: Body) {
        self.index += 1;
        let (state, tables) = (self.state.clone(), self.tables.clone());
        let command = Command {
            era: holdfast_types::Era::FIRST,
            epoch,
            wall: Millis(wall),
            body,
        };
        let reply = apply(&mut self.state, &mut self.tables, self.index, &command).unwrap();
        assert_eq!(self.state.stamp, state.log_clock_after(&command));
        assert!(
            self.state.stamp > state.stamp,
            "each entry has a later stamp than the one before"
        );
        assert_ne!(self.state.digest, state.digest, "each entry changes the digest");
        if !matches!(reply, Reply::Applied { .. }) {
            assert_eq!(self.tables, tables, "only Applied changes rows");
        }
        writeln!(self.transcript, "{what}\n    {}", describe_reply(&reply)).unwrap();
        for (key, value) in self
            .tables
            .0
            .iter()
            .filter(|(key, value)| tables.0.get(*key) != Some(*value))
        {
            writeln!(
                self.transcript,
                "    {} = {}",
                describe_key(key),
                describe_value(value)
            )
            .unwrap();
        }
        for key in tables.0.keys().filter(|key| !self.tables.0.contains_key(*key)) {
            writeln!(self.transcript, "    {} deleted", describe_key(key)).unwrap();
        }
    }

    fn stamp_of(&self, family: Family, key: &str) -> Stamp {
        let value = &self.tables.0[&(family, key.as_bytes().to_vec())];
        envelope::decode(value).unwrap().stamp
    }
}

fn describe_reply(reply: &Reply) -> String {
    match reply {
        Reply::Applied { stamp } => format!("applied at {}", describe_stamp(*stamp)),
        Reply::GuardFailed { guard } => format!("guard {guard} failed"),
        Reply::RequestExpired { floor } => format!("request expired, the floor is {}", floor.0),
        Reply::WrongEpoch { current } => format!("wrong epoch, it is {}", current.0),
    }
}

fn describe_key((family, key): &(Family, Vec<u8>)) -> String {
    match (family, layout::decode_change_key(key)) {
        (Family::Change, Some((shard, index, sequence))) => {
            format!("change shard {} entry {index} event {sequence}", shard.0)
        }
        (Family::Request, _) => {
            let bucket = u16::from_be_bytes([key[0], key[1]]);
            let birth = key[2..8]
                .iter()
                .fold(0_u64, |birth, byte| birth << 8 | u64::from(*byte));
            format!("request bucket {bucket} born {birth}")
        }
        _ => format!("{} {}", family.name(), String::from_utf8_lossy(key)),
    }
}

fn describe_value(value: &Bytes) -> String {
    let envelope = envelope::decode(value).unwrap();
    let key = match envelope.key_id {
        0 => String::new(),
        key_id => format!(" under key {key_id}"),
    };
    format!(
        "{:?} at {}{key}",
        String::from_utf8_lossy(&envelope.body),
        describe_stamp(envelope.stamp)
    )
}

/// Milliseconds and counter.
fn describe_stamp(stamp: Stamp) -> String {
    format!("{}.{}", stamp.millis().0, stamp.0 & 0xffff)
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(family: Family, key: &str, body: &str) -> Write {
    Write::Put {
        family,
        key: bytes(key),
        key_id: 0,
        body: bytes(body),
    }
}

fn delete(family: Family, key: &str) -> Write {
    Write::Delete {
        family,
        key: bytes(key),
    }
}

fn guard(family: Family, key: &str, expect: ExpectedRowState) -> Guard {
    Guard {
        family,
        key: bytes(key),
        expect,
    }
}

/// A request record with the key layout of the storage schema.
fn request_record(bucket: u16, birth: u64) -> Write {
    let mut key = layout::first_request_key_since(Bucket(bucket), Millis(birth)).to_vec();
    key.extend_from_slice(b"rest of the id");
    Write::Put {
        family: Family::Request,
        key: key.into(),
        key_id: 0,
        body: bytes("done"),
    }
}

fn writes(writes: Vec<Write>) -> Mutation {
    Mutation {
        writes,
        ..Mutation::default()
    }
}

fn guarded_write(guards: Vec<Guard>, writes: Vec<Write>) -> Body {
    Body::Mutate(Mutation {
        guards,
        writes,
        ..Mutation::default()
    })
}

fn request_born_at(birth: u64, writes: Vec<Write>) -> Body {
    Body::Mutate(Mutation {
        request_birth: Some(Millis(birth)),
        writes,
        ..Mutation::default()
    })
}

#[test]
fn story() {
    let mut replica = Replica::new();
    run_guard_cases(&mut replica);
    run_expiry_cases(&mut replica);
    run_trim_and_level_cases(&mut replica);

    if std::env::var_os("UPDATE_SCRIPTS").is_some() {
        std::fs::write(
            concat!(env!("CARGO_MANIFEST_DIR"), "/tests/story.txt"),
            &replica.transcript,
        )
        .unwrap();
    } else {
        assert_eq!(
            replica.transcript,
            include_str!("story.txt"),
            "the state machine behaves differently"
        );
    }
}

fn run_guard_cases(replica: &mut Replica) {
    let (account, claim) = (Family::Account, Family::Claim);

    // Create an account and its claim, guarded by their absence, with two events. All rows get one
    // stamp.
    let email = Write::Put {
        family: claim,
        key: bytes("email"),
        key_id: 3,
        body: bytes("ann's"),
    };
    let create = Mutation {
        request_birth: Some(Millis(900)),
        guards: vec![
            guard(account, "ann", ExpectedRowState::Absent),
            guard(claim, "email", ExpectedRowState::Absent),
        ],
        writes: vec![put(account, "ann", "Ann"), email, request_record(5, 900)],
        events: vec![bytes("created"), bytes("claimed")],
    };
    replica.apply("create ann with her email", 1_000, Body::Mutate(create));

    // The second guard fails, so nothing is written: no rows, no request record and no event.
    let again = Mutation {
        guards: vec![
            guard(claim, "other", ExpectedRowState::Absent),
            guard(account, "ann", ExpectedRowState::Absent),
        ],
        writes: vec![
            put(claim, "other", "ann's"),
            put(account, "ann", "Imposter"),
            request_record(5, 950),
        ],
        events: vec![bytes("created")],
        ..Mutation::default()
    };
    replica.apply("create ann again", 1_001, Body::Mutate(again));

    // Update a row, guarded by the stamp that was read. The new leader's clock is slow, but stamps
    // still rise.
    let read = replica.stamp_of(account, "ann");
    let rename = |key: &str, name: &str| {
        guarded_write(
            vec![guard(account, key, ExpectedRowState::Stamp(read))],
            vec![put(account, key, name)],
        )
    };
    replica.apply(
        "rename ann, by a leader whose clock is slow",
        400,
        rename("ann", "Anne"),
    );
    replica.apply(
        "rename ann with the stamp from before",
        1_002,
        rename("ann", "Anna"),
    );
    replica.apply("rename bob, who does not exist", 1_003, rename("bob", "Bob"));

    // Delete and recreate a row with the same body in the same millisecond. A guard on the first
    // stamp fails.
    let read = replica.stamp_of(claim, "email");
    let give_up = guarded_write(
        vec![guard(claim, "email", ExpectedRowState::Stamp(read))],
        vec![delete(claim, "email")],
    );
    replica.apply("delete the claim", 1_004, give_up.clone());
    let recreate = guarded_write(
        vec![guard(claim, "email", ExpectedRowState::Absent)],
        vec![put(claim, "email", "ann's")],
    );
    replica.apply("recreate the claim", 1_004, recreate);
    replica.apply("delete the claim with the stamp from before", 1_004, give_up);

    // Deleting a row that does not exist is allowed. A tick advances only the clock.
    let nothing = Body::Mutate(writes(vec![delete(claim, "nobody's")]));
    replica.apply("delete a row that does not exist", 1_005, nothing);
    replica.apply("tick", 5_000, Body::Tick);
}

fn run_expiry_cases(replica: &mut Replica) {
    // Expiry deletes the records of old requests, only in the buckets that the command names. But
    // it refuses old requests in all buckets at once.
    for (bucket, birth) in [(4, 5_000), (5, 5_999), (5, 6_000), (6, 5_000)] {
        replica.apply(
            "a request runs",
            5_001,
            request_born_at(birth, vec![request_record(bucket, birth)]),
        );
    }
    let expire = |before, first, last| Body::ExpireRequests {
        before: Millis(before),
        first: Bucket(first),
        last: Bucket(last),
    };
    replica.apply(
        "expire requests born before 6000 in buckets 4 and 5",
        9_000,
        expire(6_000, 4, 5),
    );
    let late = || vec![put(Family::Account, "late", "Late")];
    replica.apply(
        "a request born before the floor",
        9_001,
        request_born_at(5_999, late()),
    );
    replica.apply(
        "a request born at the floor",
        9_002,
        request_born_at(6_000, late()),
    );
    replica.apply(
        "a mutation without a request",
        9_003,
        Body::Mutate(writes(late())),
    );

    // A later expiry with an older bound does not lower the floor, below which requests are
    // refused.
    replica.apply(
        "expire requests born before 5500 in bucket 6",
        9_004,
        expire(5_500, 6, 6),
    );
    replica.apply(
        "a request born before the floor, still",
        9_005,
        request_born_at(5_999, late()),
    );
}

fn run_trim_and_level_cases(replica: &mut Replica) {
    // The change log is trimmed from its start, and its floor only rises.
    let event = Mutation {
        events: vec![bytes("renamed")],
        ..Mutation::default()
    };
    replica.apply("an event", 9_006, Body::Mutate(event));
    let event_index = replica.index;
    replica.apply(
        "trim changes before entry 2",
        9_007,
        Body::TrimChanges { index: 2 },
    );
    replica.apply(
        "trim changes before entry 1",
        9_008,
        Body::TrimChanges { index: 1 },
    );
    assert_eq!(replica.state.change_floor, 2);
    replica.apply(
        "trim changes before the event's entry",
        9_009,
        Body::TrimChanges { index: event_index },
    );
    assert_eq!(replica.state.change_floor, event_index);

    // A command with the wrong epoch writes nothing. But it is in the log, so it gets a stamp and
    // changes the digest.
    let late = || Body::Mutate(writes(vec![put(Family::Account, "late", "Later")]));
    replica.apply_at_epoch("a mutation of the previous epoch", ShardEpoch(0), 9_010, late());
    replica.apply_at_epoch("a tick of the next epoch", ShardEpoch(2), 9_011, Body::Tick);

    // The feature level never falls.
    let raise = |level| Body::RaiseFeatureLevel { level };
    replica.apply(
        "raise the feature level to this build's",
        9_012,
        raise(FEATURE_LEVEL),
    );
    replica.apply("raise the feature level to 0", 9_013, raise(0));
    assert_eq!(replica.state.feature_level, FEATURE_LEVEL);
}

/// A feature level above this build's stops the node, because other replicas may support it.
#[test]
fn an_unknown_feature_level_stops_the_node() {
    let body = Body::RaiseFeatureLevel {
        level: FEATURE_LEVEL + 1,
    };
    let command = Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(1),
        body,
    };
    let result = apply(
        &mut State::new(ShardId(1)),
        &mut MemoryTables::default(),
        1,
        &command,
    );
    assert!(matches!(result, Err(ApplyError::FeatureLevel { level }) if level == FEATURE_LEVEL + 1));
}

/// A damaged row stops the node. It does not count as a failed guard.
#[test]
fn a_damaged_row_stops_the_node() {
    let mut tables = MemoryTables::default();
    tables.put(Family::Account, bytes("ann"), bytes("no envelope"));
    let body = guarded_write(
        vec![guard(Family::Account, "ann", ExpectedRowState::Stamp(Stamp(1)))],
        vec![],
    );
    let command = Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(1),
        body,
    };
    let result = apply(&mut State::new(ShardId(1)), &mut tables, 1, &command);
    assert!(matches!(result, Err(ApplyError::Envelope(_))));
}

/// Two replicas that apply the same entries have the same digest. If any part of an entry differs,
/// the digest differs too.
#[test]
fn digests_agree_and_differ() {
    let run = |mutation: &Mutation, wall: u64| {
        let mut replica = Replica::new();
        replica.apply("", wall, Body::Mutate(mutation.clone()));
        replica.apply("", wall, Body::Tick);
        replica.state.digest
    };
    let base = Mutation {
        writes: vec![
            put(Family::Account, "ann", "Ann"),
            put(Family::Claim, "email", "ann's"),
        ],
        events: vec![bytes("created")],
        ..Mutation::default()
    };
    let digest = run(&base, 1);
    assert_eq!(digest, run(&base, 1));
    assert_ne!(digest, run(&base, 2), "time");
    type MutationEdit = fn(&mut Mutation);
    let changes: [(&str, MutationEdit); 6] = [
        ("a body", |mutation| {
            mutation.writes[1] = put(Family::Claim, "email", "bob's")
        }),
        ("where the key ends", |mutation| {
            mutation.writes[0] = put(Family::Account, "an", "nAnn")
        }),
        ("a delete", |mutation| {
            mutation.writes[1] = delete(Family::Claim, "email")
        }),
        ("a family", |mutation| {
            mutation.writes[0] = put(Family::Due, "ann", "Ann")
        }),
        ("an event", |mutation| mutation.events[0] = bytes("updated")),
        ("the outcome", |mutation| {
            mutation.guards = vec![guard(Family::Due, "x", ExpectedRowState::Stamp(Stamp(1)))]
        }),
    ];
    for (what, change) in changes {
        let mut mutation = base.clone();
        change(&mut mutation);
        assert_ne!(digest, run(&mutation, 1), "{what}");
    }
}

/// A sequenced command is valid on one state only. It has no effect if the command before it had
/// none, or if another command came in between.
#[test]
fn a_sequenced_command_needs_the_one_before() {
    let on = |base, key: &str| {
        let mut rows = BytesMut::new();
        add_row(&mut rows, Family::Account, key.as_bytes(), Some(&bytes("value")));
        add_row(&mut rows, Family::Change, &[], Some(&bytes("event")));
        SequencedWrites {
            base,
            stamp: Stamp(7 << 16),
            rows: rows.freeze(),
            ..SequencedWrites::default()
        }
    };
    let first = on(State::new(ShardId(1)).digest, "first");
    let second = on(first.digest(), "second");
    let [first, second] = [first, second].map(Body::Sequenced);

    let run = |commands: &[&Body]| {
        let (mut state, mut tables) = (State::new(ShardId(1)), MemoryTables::default());
        let mut replies = Vec::new();
        for (index, body) in (1..).zip(commands) {
            let command = Command {
                era: holdfast_types::Era::FIRST,
                epoch: state.epoch,
                wall: Millis(1),
                body: (*body).clone(),
            };
            let clock = state.log_clock_after(&command);
            let reply = apply(&mut state, &mut tables, index, &command).unwrap();
            assert_eq!(state.stamp, clock);
            replies.push(matches!(reply, Reply::Applied { .. }));
        }
        (replies, tables.0.len(), state)
    };
    let (replies, rows, state) = run(&[&first, &second]);
    assert_eq!((replies, rows), (vec![true, true], 4));
    let (replies, rows, again) = run(&[&second, &first, &first, &second]);
    assert_eq!((replies, rows), (vec![false, true, false, true], 4));
    assert_eq!(
        again, state,
        "a command without effect leaves the state as it was"
    );
    let (replies, rows, _) = run(&[&first, &Body::Tick, &second]);
    assert_eq!((replies, rows), (vec![true, true, false], 2));
}

/// Builds a shard's first command from two changes that store the same row. `found` is the state of
/// that row as the second change has read it.
fn evaluated_command(found: ExpectedRowState, last: &str) -> Command {
    let (first, second) = (Stamp(7 << 16), Stamp(8 << 16));
    let change = |stamp, expect, value| SequencedChange {
        stamp,
        mutation: Mutation {
            guards: vec![guard(Family::Account, "ann", expect)],
            writes: vec![put(Family::Account, "ann", value)],
            events: vec![bytes(value)],
            ..Mutation::default()
        },
    };
    let mut rows = BytesMut::new();
    let value = |stamp, value: &str| envelope::encode(0, stamp, value.as_bytes());
    add_row(&mut rows, Family::Account, b"ann", Some(&value(second, last)));
    add_row(&mut rows, Family::Change, &[], Some(&value(first, "one")));
    add_row(&mut rows, Family::Change, &[], Some(&value(second, "two")));
    let sequenced = SequencedWrites {
        stamp: Stamp(9 << 16),
        rows: rows.freeze(),
        evaluated: vec![
            change(first, ExpectedRowState::Absent, "one"),
            change(second, found, "two"),
        ],
        ..SequencedWrites::default()
    };
    Command {
        era: holdfast_types::Era::FIRST,
        epoch: ShardEpoch(1),
        wall: Millis(7),
        body: Body::Sequenced(sequenced),
    }
}

#[test]
fn a_change_of_a_sequenced_command_sees_the_one_before() {
    let command = evaluated_command(ExpectedRowState::Stamp(Stamp(7 << 16)), "two");
    let reply = apply(
        &mut State::new(ShardId(1)),
        &mut MemoryTables::default(),
        1,
        &command,
    )
    .unwrap();
    assert!(matches!(reply, Reply::Applied { .. }));
}

#[test]
#[should_panic(expected = "was evaluated on other rows")]
fn a_change_that_was_evaluated_on_other_rows_is_noticed() {
    let command = evaluated_command(ExpectedRowState::Absent, "two");
    drop(apply(
        &mut State::new(ShardId(1)),
        &mut MemoryTables::default(),
        1,
        &command,
    ));
}

#[test]
#[should_panic(expected = "are not those of its changes")]
fn rows_that_no_change_has_written_are_noticed() {
    let command = evaluated_command(ExpectedRowState::Stamp(Stamp(7 << 16)), "three");
    drop(apply(
        &mut State::new(ShardId(1)),
        &mut MemoryTables::default(),
        1,
        &command,
    ));
}
