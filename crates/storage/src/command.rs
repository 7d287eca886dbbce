//! The stored form of a [`Command`]: a format byte, then `holdfast.storage.v1.Command`.
//!
//! A leader encodes a command once, and every replica stores these bytes in its log. Decoding is
//! strict: a replica that skipped an unknown part would diverge from replicas that know it. So
//! every unknown part is an error, and the error is fatal.

use bytes::{BufMut, Bytes, BytesMut};
use holdfast_machine::{
    Body, Command, ExpectedRowState, FEATURE_LEVEL, Guard, Mutation, SequencedChange, SequencedWrites, Write,
};
use holdfast_types::{Bucket, Era, Family, Millis, ShardEpoch, Stamp};
use prost::Message;

use crate::proto;

/// The first byte of a stored command. There is only one format so far.
pub const FORMAT: u8 = 1;

/// The error for log entry bytes that this build cannot decode as a command. It is fatal, because
/// another replica may have applied the command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UndecodableCommand {
    /// The format byte is missing, or is that of another release.
    #[error("a log entry has format {found:?}; this build supports format {FORMAT}")]
    Format {
        /// The byte found.
        found: Option<u8>,
    },
    /// The command needs a newer release.
    #[error(
        "a log entry needs feature level {level}, but this build supports only up to {FEATURE_LEVEL}; install a newer release"
    )]
    Level {
        /// The feature level that the command needs.
        level: u32,
    },
    /// The body is damaged, or of a kind that this build does not know.
    #[error("a log entry cannot be read: {0}")]
    Body(String),
}

/// Encodes a command.
pub fn encode(command: &Command) -> Bytes {
    use proto::command::Body as Kind;

    let body = match &command.body {
        Body::Mutate(mutation) => Kind::Mutate(mutation_to_proto(mutation)),
        Body::Tick => Kind::Tick(proto::Tick {}),
        Body::ExpireRequests { before, first, last } => Kind::ExpireRequests(proto::ExpireRequests {
            before_ms: before.0,
            first_bucket: first.0.into(),
            last_bucket: last.0.into(),
        }),
        Body::TrimChanges { index } => Kind::TrimChanges(proto::TrimChanges { index: *index }),
        Body::TrimLogins { index } => Kind::TrimLogins(proto::TrimChanges { index: *index }),
        Body::RaiseFeatureLevel { level } => {
            Kind::RaiseFeatureLevel(proto::RaiseFeatureLevel { level: *level })
        }
        Body::SetClock {
            era,
            request_floor,
            record,
        } => Kind::SetClock(proto::SetClock {
            era: era.number(),
            request_floor_ms: request_floor.0,
            record: Some(mutation_to_proto(record)),
        }),
        Body::Sequenced(sequenced) => Kind::Sequenced(proto::Sequenced {
            base: Bytes::copy_from_slice(&sequenced.base),
            seed: sequenced.seed,
            stamp: sequenced.stamp.0,
            rows: sequenced.rows.clone(),
            evaluated: sequenced
                .evaluated
                .iter()
                .map(sequenced_change_to_proto)
                .collect(),
        }),
    };
    let message = proto::Command {
        level: command.body.level(),
        epoch: command.epoch.0,
        wall_ms: command.wall.0,
        era: command.era.number(),
        body: Some(body),
    };
    let mut out = BytesMut::with_capacity(1 + message.encoded_len());
    out.put_u8(FORMAT);
    message.encode(&mut out).expect("a growing buffer has room");
    out.freeze()
}

/// Decodes a command. Its keys and values refer to `bytes` instead of being copied.
pub fn decode(bytes: &Bytes) -> Result<Command, UndecodableCommand> {
    use proto::command::Body as Kind;

    match bytes.first() {
        Some(&FORMAT) => {}
        other => {
            return Err(UndecodableCommand::Format {
                found: other.copied(),
            });
        }
    }
    let message = proto::Command::decode(bytes.slice(1..))
        .map_err(|error| undecodable_body_error(error.to_string()))?;
    if message.level > FEATURE_LEVEL {
        return Err(UndecodableCommand::Level { level: message.level });
    }
    let body = match message
        .body
        .ok_or_else(|| undecodable_body_error("this build does not know its kind"))?
    {
        Kind::Mutate(mutation) => Body::Mutate(mutation_from_proto(mutation)?),
        Kind::Tick(proto::Tick {}) => Body::Tick,
        Kind::ExpireRequests(expire) => Body::ExpireRequests {
            before: Millis(expire.before_ms),
            first: decode_bucket(expire.first_bucket)?,
            last: decode_bucket(expire.last_bucket)?,
        },
        Kind::TrimChanges(trim) => Body::TrimChanges { index: trim.index },
        Kind::TrimLogins(trim) => Body::TrimLogins { index: trim.index },
        Kind::RaiseFeatureLevel(raise) => Body::RaiseFeatureLevel { level: raise.level },
        Kind::SetClock(set) => Body::SetClock {
            era: decode_era(set.era)?,
            request_floor: Millis(set.request_floor_ms),
            record: mutation_from_proto(set.record.unwrap_or_default())?,
        },
        Kind::Sequenced(sequenced) => Body::Sequenced(SequencedWrites {
            base: sequenced.base[..]
                .try_into()
                .map_err(|_| undecodable_body_error("the digest of its state does not have 16 bytes"))?,
            seed: sequenced.seed,
            stamp: Stamp(sequenced.stamp),
            rows: sequenced.rows,
            evaluated: sequenced
                .evaluated
                .into_iter()
                .map(sequenced_change_from_proto)
                .collect::<Result<_, _>>()?,
        }),
    };
    if message.level != body.level() {
        return Err(UndecodableCommand::Body(format!(
            "it has level {}, but its kind needs {}",
            message.level,
            body.level()
        )));
    }
    Ok(Command {
        epoch: ShardEpoch(message.epoch),
        wall: Millis(message.wall_ms),
        era: decode_era(message.era)?,
        body,
    })
}

fn decode_era(number: u32) -> Result<Era, UndecodableCommand> {
    Era::numbered(number).ok_or_else(|| undecodable_body_error(format!("there is no era {number}")))
}

fn undecodable_body_error(what: impl Into<String>) -> UndecodableCommand {
    UndecodableCommand::Body(what.into())
}

fn sequenced_change_to_proto(change: &SequencedChange) -> proto::EvaluatedChange {
    proto::EvaluatedChange {
        stamp: change.stamp.0,
        mutation: Some(mutation_to_proto(&change.mutation)),
    }
}

fn sequenced_change_from_proto(
    change: proto::EvaluatedChange,
) -> Result<SequencedChange, UndecodableCommand> {
    let mutation = change
        .mutation
        .ok_or_else(|| undecodable_body_error("a change has no rows"))?;
    Ok(SequencedChange {
        stamp: Stamp(change.stamp),
        mutation: mutation_from_proto(mutation)?,
    })
}

fn mutation_to_proto(mutation: &Mutation) -> proto::Mutation {
    proto::Mutation {
        request_birth_ms: mutation.request_birth.map(|birth| birth.0),
        guards: mutation.guards.iter().map(guard_to_proto).collect(),
        writes: mutation.writes.iter().map(write_to_proto).collect(),
        events: mutation.events.clone(),
    }
}

fn mutation_from_proto(mutation: proto::Mutation) -> Result<Mutation, UndecodableCommand> {
    Ok(Mutation {
        request_birth: mutation.request_birth_ms.map(Millis),
        guards: mutation
            .guards
            .into_iter()
            .map(guard_from_proto)
            .collect::<Result<_, _>>()?,
        writes: mutation
            .writes
            .into_iter()
            .map(write_from_proto)
            .collect::<Result<_, _>>()?,
        events: mutation.events,
    })
}

fn guard_to_proto(guard: &Guard) -> proto::Guard {
    use proto::guard::Expect as Kind;
    proto::Guard {
        family: guard.family as i32,
        key: guard.key.clone(),
        expect: Some(match guard.expect {
            ExpectedRowState::Absent => Kind::Absent(proto::Absent {}),
            ExpectedRowState::Stamp(stamp) => Kind::Stamp(stamp.0),
        }),
    }
}

fn guard_from_proto(guard: proto::Guard) -> Result<Guard, UndecodableCommand> {
    use proto::guard::Expect as Kind;
    Ok(Guard {
        family: decode_family(guard.family)?,
        key: guard.key,
        expect: match guard
            .expect
            .ok_or_else(|| undecodable_body_error("a guard has an unknown kind"))?
        {
            Kind::Absent(proto::Absent {}) => ExpectedRowState::Absent,
            Kind::Stamp(stamp) => ExpectedRowState::Stamp(Stamp(stamp)),
        },
    })
}

fn write_to_proto(write: &Write) -> proto::Write {
    use proto::write::Action;
    match write {
        Write::Put {
            family,
            key,
            key_id,
            body,
        } => proto::Write {
            family: *family as i32,
            key: key.clone(),
            action: Some(Action::Put(proto::Put {
                key_id: (*key_id).into(),
                body: body.clone(),
            })),
        },
        Write::Replace {
            family,
            key,
            stamp,
            body,
        } => proto::Write {
            family: *family as i32,
            key: key.clone(),
            action: Some(Action::Replace(proto::Replace {
                stamp: stamp.0,
                body: body.clone(),
            })),
        },
        Write::Delete { family, key } => proto::Write {
            family: *family as i32,
            key: key.clone(),
            action: Some(Action::Delete(proto::Delete {})),
        },
    }
}

fn write_from_proto(write: proto::Write) -> Result<Write, UndecodableCommand> {
    use proto::write::Action;
    let family = decode_family(write.family)?;
    let key = write.key;
    match write
        .action
        .ok_or_else(|| undecodable_body_error("a write has an unknown kind"))?
    {
        Action::Replace(proto::Replace { stamp, body }) => {
            let stamp = Stamp(stamp);
            Ok(Write::Replace {
                family,
                key,
                stamp,
                body,
            })
        }
        Action::Put(put) => {
            let key_id = u8::try_from(put.key_id)
                .map_err(|_| UndecodableCommand::Body(format!("{} is not a key id", put.key_id)))?;
            Ok(Write::Put {
                family,
                key,
                key_id,
                body: put.body,
            })
        }
        Action::Delete(proto::Delete {}) => Ok(Write::Delete { family, key }),
    }
}

fn decode_family(number: i32) -> Result<Family, UndecodableCommand> {
    u8::try_from(number)
        .ok()
        .and_then(Family::from_u8)
        .ok_or_else(|| UndecodableCommand::Body(format!("{number} is not a family")))
}

fn decode_bucket(number: u32) -> Result<Bucket, UndecodableCommand> {
    u16::try_from(number)
        .ok()
        .filter(|number| *number < Bucket::COUNT)
        .map(Bucket)
        .ok_or_else(|| UndecodableCommand::Body(format!("{number} is not a bucket")))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn command(body: Body) -> Command {
        Command {
            era: holdfast_types::Era::FIRST,
            epoch: ShardEpoch(1),
            wall: Millis(1_000),
            body,
        }
    }

    fn arbitrary_bytes() -> impl Strategy<Value = Bytes> {
        vec(any::<u8>(), 0..20).prop_map(Bytes::from)
    }

    fn arbitrary_family() -> impl Strategy<Value = Family> {
        proptest::sample::select(Family::ALL.to_vec())
    }

    fn arbitrary_guard() -> impl Strategy<Value = Guard> {
        (arbitrary_family(), arbitrary_bytes(), any::<Option<u64>>()).prop_map(|(family, key, stamp)| Guard {
            family,
            key,
            expect: stamp.map_or(ExpectedRowState::Absent, |stamp| {
                ExpectedRowState::Stamp(Stamp(stamp))
            }),
        })
    }

    fn arbitrary_write() -> impl Strategy<Value = Write> {
        (
            arbitrary_family(),
            arbitrary_bytes(),
            any::<Option<u8>>(),
            arbitrary_bytes(),
        )
            .prop_map(|(family, key, put, body)| match put {
                Some(key_id) => Write::Put {
                    family,
                    key,
                    key_id,
                    body,
                },
                None => Write::Delete { family, key },
            })
    }

    fn arbitrary_mutation() -> impl Strategy<Value = Mutation> {
        (
            any::<Option<u64>>(),
            vec(arbitrary_guard(), 0..4),
            vec(arbitrary_write(), 0..4),
            vec(arbitrary_bytes(), 0..3),
        )
            .prop_map(|(birth, guards, writes, events)| Mutation {
                request_birth: birth.map(Millis),
                guards,
                writes,
                events,
            })
    }

    fn arbitrary_sequenced() -> impl Strategy<Value = SequencedWrites> {
        let change = (any::<u64>(), arbitrary_mutation()).prop_map(|(stamp, mutation)| SequencedChange {
            stamp: Stamp(stamp),
            mutation,
        });
        let parts = (
            any::<[u8; 16]>(),
            any::<u64>(),
            any::<u64>(),
            arbitrary_bytes(),
            vec(change, 0..3),
        );
        parts.prop_map(|(base, seed, stamp, rows, evaluated)| SequencedWrites {
            base,
            seed,
            stamp: Stamp(stamp),
            rows,
            evaluated,
        })
    }

    fn arbitrary_body() -> impl Strategy<Value = Body> {
        prop_oneof![
            4 => arbitrary_mutation().prop_map(Body::Mutate),
            1 => Just(Body::Tick),
            1 => (any::<u64>(), 0..4096_u16, 0..4096_u16).prop_map(|(before, first, last)| {
                Body::ExpireRequests { before: Millis(before), first: Bucket(first), last: Bucket(last) }
            }),
            1 => any::<u64>().prop_map(|index| Body::TrimChanges { index }),
            1 => any::<u64>().prop_map(|index| Body::TrimLogins { index }),
            1 => any::<u32>().prop_map(|level| Body::RaiseFeatureLevel { level }),
            1 => (0..=Era::LAST.number(), any::<u64>(), arbitrary_mutation()).prop_map(|(era, floor, record)| {
                Body::SetClock { era: Era::numbered(era).unwrap(), request_floor: Millis(floor), record }
            }),
            1 => arbitrary_sequenced().prop_map(Body::Sequenced),
        ]
    }

    proptest! {
        #[test]
        fn round_trips(epoch: u64, wall: u64, body in arbitrary_body()) {
            let command = Command { era: holdfast_types::Era::FIRST, epoch: ShardEpoch(epoch), wall: Millis(wall), body };
            prop_assert_eq!(decode(&encode(&command)), Ok(command));
        }

        #[test]
        fn damage_never_panics(bytes in vec(any::<u8>(), 0..200)) {
            let _ = decode(&Bytes::from(bytes));
        }
    }

    #[test]
    fn golden_bytes() {
        let mutation = Mutation {
            request_birth: Some(Millis(5)),
            guards: vec![
                Guard {
                    family: Family::Account,
                    key: Bytes::from_static(b"a"),
                    expect: ExpectedRowState::Absent,
                },
                Guard {
                    family: Family::Claim,
                    key: Bytes::from_static(b"c"),
                    expect: ExpectedRowState::Stamp(Stamp(0)),
                },
            ],
            writes: vec![
                Write::Put {
                    family: Family::Account,
                    key: Bytes::from_static(b"a"),
                    key_id: 0,
                    body: Bytes::from_static(b"x"),
                },
                Write::Delete {
                    family: Family::Due,
                    key: Bytes::from_static(b"d"),
                },
            ],
            events: vec![Bytes::from_static(b"e")],
        };
        let golden: &[u8] = &[
            1, // format
            8, 1, // level
            16, 1, // epoch
            24, 232, 7, // wall
            34, 44, // mutate
            8, 5, // request birth
            18, 7, 8, 1, 18, 1, b'a', 26, 0, // guard: absent
            18, 7, 8, 4, 18, 1, b'c', 32, 0, // guard: stamp 0, which is written although it is zero
            26, 10, 8, 1, 18, 1, b'a', 26, 3, 18, 1, b'x', // put
            26, 7, 8, 6, 18, 1, b'd', 34, 0, // delete
            34, 1, b'e', // event
        ];
        assert_eq!(&encode(&command(Body::Mutate(mutation)))[..], golden);
        assert_eq!(
            &encode(&command(Body::Tick))[..],
            &[1, 8, 1, 16, 1, 24, 232, 7, 42, 0]
        );
    }

    #[test]
    fn what_is_not_known_is_fatal() {
        assert_eq!(
            decode(&Bytes::new()),
            Err(UndecodableCommand::Format { found: None })
        );
        assert_eq!(
            decode(&Bytes::from_static(&[2, 8, 1])),
            Err(UndecodableCommand::Format { found: Some(2) })
        );
        // A command kind of a later release: a oneof member with field number 10.
        let later = Bytes::from_static(&[1, 8, 1, 16, 1, 82, 0]);
        assert!(matches!(decode(&later), Err(UndecodableCommand::Body(_))));
        // A known kind whose meaning a later release has changed.
        let later = Bytes::from_static(&[1, 8, 99, 16, 1, 42, 0]);
        assert_eq!(decode(&later), Err(UndecodableCommand::Level { level: 99 }));
        // A guard, a write and a family of a later release.
        for entry in [
            &[1, 8, 1, 34, 6, 18, 4, 8, 1, 72, 1][..],
            &[1, 8, 1, 34, 6, 26, 4, 8, 1, 72, 1],
            &[1, 8, 1, 34, 6, 18, 4, 8, 99, 26, 0],
        ] {
            assert!(matches!(
                decode(&Bytes::copy_from_slice(entry)),
                Err(UndecodableCommand::Body(_))
            ));
        }
    }
}
