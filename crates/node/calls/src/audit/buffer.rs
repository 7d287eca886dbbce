//! The bounded buffer of audit records that are not batched yet.

use std::collections::BTreeMap;

use holdfast_types::{AuditEntry, AuditGroup, AuditKind, AuditedCall};

/// Maximum number of records that are stored in one log entry.
const BATCH_RECORDS_MAX: usize = 2_000;
/// The approximate size limit for the records of one log entry, in bytes.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// Maximum number of batches in the buffer.
const BATCHES_MAX: usize = 32;

/// The audit records that were added since the last flush.
#[derive(Debug, Default)]
pub(super) struct RecordBuffer {
    parts: Vec<RecordBatch>,
    /// The number of records that were dropped because the buffer was full.
    lost: u64,
}

/// The records of one batch.
#[derive(Debug, Default)]
pub(super) struct RecordBatch {
    groups: BTreeMap<(AuditKind, AuditedCall), Vec<AuditEntry>>,
    /// The number of records.
    pub(super) records: usize,
    /// The approximate size of the records, in bytes.
    bytes: usize,
}

impl RecordBatch {
    fn is_full(&self) -> bool {
        self.records >= BATCH_RECORDS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    /// Groups the batch's audit records by their kind.
    pub(super) fn by_kind(self) -> BTreeMap<AuditKind, Vec<AuditGroup>> {
        let mut kinds: BTreeMap<AuditKind, Vec<AuditGroup>> = BTreeMap::new();
        for ((kind, call), entries) in self.groups {
            kinds.entry(kind).or_default().push(AuditGroup { call, entries });
        }
        kinds
    }
}

impl RecordBuffer {
    /// Adds a record. A duplicate of the previous record only increments its count, so a client
    /// that retries a refused call does not fill the log.
    pub(super) fn add(&mut self, kind: AuditKind, call: AuditedCall, entry: AuditEntry) {
        if self.parts.last().is_none_or(RecordBatch::is_full) {
            if self.parts.len() >= BATCHES_MAX {
                self.lost += 1;
                return;
            }
            self.parts.push(RecordBatch::default());
        }
        let Some(part) = self.parts.last_mut() else {
            return;
        };
        let texts_of_call = [&call.caller, &call.certificate, &call.actor, &call.reason].map(String::len);
        let entries = part.groups.entry((kind, call)).or_default();
        if entries.is_empty() {
            part.bytes += texts_of_call.iter().sum::<usize>();
        }
        match entries.last_mut() {
            Some(last) if (&last.request, &last.account) == (&entry.request, &entry.account) => {
                last.count = last.count.saturating_add(entry.count);
                last.accounts_read += entry.accounts_read;
            }
            _ => {
                part.records += 1;
                part.bytes += entry.request.len() + entry.account.len();
                entries.push(entry);
            }
        }
    }

    /// Whether so many records are buffered that they should be flushed now.
    pub(super) fn needs_early_flush(&self) -> bool {
        self.parts.len() > BATCHES_MAX / 4
    }

    /// Takes all records, and the number of those that were lost.
    pub(super) fn take(&mut self) -> (Vec<RecordBatch>, u64) {
        (std::mem::take(&mut self.parts), std::mem::take(&mut self.lost))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_read_record(collected: &mut RecordBuffer, caller: &str, account: &str) {
        let call = AuditedCall {
            caller: caller.into(),
            ..AuditedCall::default()
        };
        let entry = AuditEntry {
            account: account.into(),
            count: 1,
            ..AuditEntry::default()
        };
        collected.add(AuditKind::CredentialRead, call, entry);
    }

    #[test]
    fn equal_calls_are_counted() {
        let mut collected = RecordBuffer::default();
        for (caller, account) in [
            ("a", "ann"),
            ("a", "ann"),
            ("b", "ann"),
            ("a", "bob"),
            ("a", "ann"),
        ] {
            add_read_record(&mut collected, caller, account);
        }
        let (mut parts, lost) = collected.take();
        assert_eq!((parts.len(), parts[0].records, lost), (1, 4, 0));
        let kinds = parts.remove(0).by_kind();
        let groups = kinds[&AuditKind::CredentialRead].iter();
        let entries: Vec<_> = groups
            .flat_map(|group| &group.entries)
            .map(|entry| (entry.account.as_str(), entry.count))
            .collect();
        assert_eq!(entries, [("ann", 2), ("bob", 1), ("ann", 1), ("ann", 1)]);
        assert!(collected.take().0.is_empty());
    }

    #[test]
    fn memory_is_limited_and_losses_are_counted() {
        let mut collected = RecordBuffer::default();
        for number in 0..BATCH_RECORDS_MAX * BATCHES_MAX + 5 {
            add_read_record(&mut collected, "a", &number.to_string());
        }
        let (parts, lost) = collected.take();
        assert_eq!((parts.len(), lost), (BATCHES_MAX, 5));
        assert!(parts.iter().all(|part| part.records == BATCH_RECORDS_MAX));
        assert_eq!(collected.take().1, 0);
        for _ in 0..3 {
            add_read_record(&mut collected, "a", &"long".repeat(BATCH_BYTES_MAX / 4));
        }
        assert_eq!(collected.take().0.len(), 3);
    }
}
