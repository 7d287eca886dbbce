//! The stored form of a log entry, which is also its form on the wire.
//!
//! ```text
//! format (1)  crc32 of everything after it (4)  term (8)  index (8)  kind (1)  payload
//! ```
//!
//! Big-endian. Kinds: 0 blank, 1 command (the command's own bytes), 2 membership
//! ([`codec`](crate::disk::codec)). An entry that does not decode is never skipped: that would be a
//! silent loss.

use bytes::{BufMut, Bytes, BytesMut};

use crate::disk::codec;
use crate::type_config::{EncodedCommand, LogEntry, Membership, Payload, log_id};

const FORMAT: u8 = 1;
const HEADER_LEN: usize = 1 + 4 + 8 + 8 + 1;
const KIND_BLANK: u8 = 0;
const KIND_COMMAND: u8 = 1;
const KIND_MEMBERSHIP: u8 = 2;

/// The bytes are not a log entry in a format that this build knows. The node must stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EntryError {
    #[error("a log entry has format {0:?}; this release knows format {FORMAT}")]
    Format(Option<u8>),
    #[error("a log entry has only {0} of its first {HEADER_LEN} bytes")]
    Short(usize),
    #[error("a log entry's checksum is {stored:08x} but its bytes have {computed:08x}")]
    Checksum { stored: u32, computed: u32 },
    #[error("log entry {index} has the unknown kind {kind}")]
    Kind { index: u64, kind: u8 },
    #[error("log entry {index} says it is blank but has a payload, whose length is {len}")]
    NotBlank { index: u64, len: usize },
    #[error("log entry {index}: {error}")]
    Membership { index: u64, error: codec::CodecError },
}

/// Encodes a log entry. If the entry already holds its encoded bytes, they are reused.
pub(crate) fn encode(entry: &LogEntry) -> Bytes {
    if let Some(encoded) = &entry.encoded {
        return encoded.clone();
    }
    let (kind, payload) = match &entry.payload {
        Payload::Blank => (KIND_BLANK, Bytes::new()),
        Payload::Normal(command) => (KIND_COMMAND, command.0.clone()),
        Payload::Membership(membership) => (KIND_MEMBERSHIP, codec::encode(membership)),
    };
    let mut out = BytesMut::with_capacity(HEADER_LEN + payload.len());
    out.put_u8(FORMAT);
    out.put_u32(0);
    out.put_u64(entry.log_id.leader_id.term);
    out.put_u64(entry.log_id.index);
    out.put_u8(kind);
    out.put_slice(&payload);
    let checksum = crc32fast::hash(&out[5..]);
    out[1..5].copy_from_slice(&checksum.to_be_bytes());
    out.freeze()
}

/// Encodes a log entry, which then keeps these bytes. Its command becomes a part of them, so that
/// it is in memory only once.
pub(crate) fn encode_in_place(entry: &mut LogEntry) -> Bytes {
    let encoded = encode(entry);
    if let Payload::Normal(command) = &mut entry.payload {
        command.0 = encoded.slice(HEADER_LEN..);
    }
    entry.encoded.insert(encoded).clone()
}

/// Decodes a stored entry. The entry keeps `bytes` as its stored form, and its payload is a part of
/// them.
pub(crate) fn decode(bytes: &Bytes) -> Result<LogEntry, EntryError> {
    match bytes.first() {
        Some(&FORMAT) if bytes.len() >= HEADER_LEN => {}
        Some(&FORMAT) => return Err(EntryError::Short(bytes.len())),
        other => return Err(EntryError::Format(other.copied())),
    }
    let stored = u32::from_be_bytes(to_array(&bytes[1..5]));
    let computed = crc32fast::hash(&bytes[5..]);
    if stored != computed {
        return Err(EntryError::Checksum { stored, computed });
    }
    let term = u64::from_be_bytes(to_array(&bytes[5..13]));
    let index = u64::from_be_bytes(to_array(&bytes[13..21]));
    let rest = bytes.slice(HEADER_LEN..);
    let payload = match bytes[21] {
        KIND_BLANK if rest.is_empty() => Payload::Blank,
        KIND_BLANK => {
            return Err(EntryError::NotBlank {
                index,
                len: rest.len(),
            });
        }
        KIND_COMMAND => Payload::Normal(EncodedCommand(rest)),
        KIND_MEMBERSHIP => Payload::Membership(
            codec::decode::<Membership>(&rest).map_err(|error| EntryError::Membership { index, error })?,
        ),
        kind => return Err(EntryError::Kind { index, kind }),
    };
    Ok(LogEntry {
        log_id: log_id(term, index),
        payload,
        encoded: Some(bytes.clone()),
        is_stub: false,
    })
}

fn to_array<const N: usize>(slice: &[u8]) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(slice);
    out
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;

    use super::*;

    #[test]
    fn golden_bytes() {
        let entry = LogEntry::new(
            log_id(2, 3),
            Payload::Normal(EncodedCommand(Bytes::from_static(b"hi"))),
        );
        let bytes = encode(&entry);
        let tail = [0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0, 0, 3, 1, b'h', b'i'];
        assert_eq!(bytes[0], 1);
        assert_eq!(bytes[1..5], crc32fast::hash(&tail).to_be_bytes());
        assert_eq!(bytes[5..], tail);
        assert_eq!(
            crc32fast::hash(&tail),
            0xbc0e_aa7a,
            "the checksum is CRC-32 (IEEE)"
        );

        let back = decode(&bytes).unwrap();
        assert_eq!(back.log_id, log_id(2, 3));
        assert!(matches!(&back.payload, Payload::Normal(command) if &command.0[..] == b"hi"));
        assert_eq!(
            encode(&back).as_ptr(),
            bytes.as_ptr(),
            "the bytes are shared, not written again"
        );
    }

    #[test]
    fn an_entry_encoded_in_place_holds_its_command_once() {
        let command = EncodedCommand(Bytes::from_static(b"hi"));
        let mut entry = LogEntry::new(log_id(2, 3), Payload::Normal(command));
        let bytes = encode_in_place(&mut entry);
        let Payload::Normal(EncodedCommand(command)) = &entry.payload else {
            panic!("the kind has changed");
        };
        assert_eq!(command, "hi");
        assert_eq!(command.as_ptr(), bytes[HEADER_LEN..].as_ptr());
        assert_eq!(encode(&entry).as_ptr(), bytes.as_ptr());
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = encode(&LogEntry::new(log_id(2, 3), Payload::Blank));
        for at in 0..bytes.len() * 8 {
            let mut damaged = bytes.to_vec();
            damaged[at / 8] ^= 1 << (at % 8);
            assert!(decode(&damaged.into()).is_err(), "bit {at}");
        }
        for len in 0..bytes.len() {
            assert!(decode(&bytes.slice(..len)).is_err(), "cut to {len}");
        }
    }
}
