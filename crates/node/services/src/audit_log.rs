//! ListAuditRecords: the audit log, newest first.
//!
//! Each kind of record has its own rows, which a page merges by time. A page may end within a row.
//! The next page then skips the records of that row that were already returned.

use std::cmp::Reverse;
use std::iter::Peekable;
use std::sync::Arc;

use holdfast_accounts::find_account;
use holdfast_api::methods;
use holdfast_node_base::admission::ResponseReservation;
use holdfast_node_base::deadline::Deadline;
use holdfast_node_base::failure::Failure;
use holdfast_node_shard::reads::fresh_view;
use holdfast_node_shard::{Shard, realms};
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::{self, RowView};
use holdfast_types::{AccountState, AuditEntry, AuditGroup, AuditPosition, AuditedCall, Millis, NodeId};
use holdfast_wire::convert::audit::{Filter, ListAuditRecords, Start, to_message};
use holdfast_wire::convert::check::Check;
use holdfast_wire::status::Reason;
use holdfast_wire::v1;
use prost::Message;

use super::account::RESPONSE_BYTES_MAX;

/// Audit records are stored in batches, one row per batch. This is the most by which a record can
/// predate its row's timestamp. Usually it is less than a second.
const BATCHING_DELAY_MS_MAX: u64 = 600_000;

/// Reads one page of audit records.
pub(super) async fn read_page(
    shard: &Shard,
    list: ListAuditRecords,
    deadline: Deadline,
) -> Result<v1::ListAuditRecordsResponse, Failure> {
    let fresh = fresh_view(shard, &list.freshness, deadline).await?;
    let filter = &list.filter;
    let mut answer = v1::ListAuditRecordsResponse {
        consistency_token: shard.token(realms::DEFAULT, fresh.index),
        stores_records: true,
        ..v1::ListAuditRecordsResponse::default()
    };
    let (mut read, mut bytes, mut draft) = (0, 0, ResponseReservation::default());
    for row in MergedAuditRows::new(&*fresh.view, filter, list.start) {
        let (place, groups) = row.map_err(|error| shard.stop_on_unreadable_row(&error))?;
        if place.time < filter.since {
            break;
        }
        let continued = list.start.filter(|start| start.place == place);
        let skipped = continued.map_or(0, |start| start.skipped as usize);
        for (at, (call, entry)) in newest_first(&groups).into_iter().enumerate().skip(skipped) {
            let full = answer.records.len() >= list.page_size || bytes >= RESPONSE_BYTES_MAX;
            // Each page reads at least one record, so that the caller makes progress.
            let long =
                read > 0 && (read >= shard.node.config.limits.scan_budget_rows || deadline.has_passed());
            if full || long {
                let skipped = u32::try_from(at).unwrap_or(u32::MAX);
                answer.next_page_token = Start { place, skipped }.encode(filter);
                return Ok(answer);
            }
            read += 1;
            if filter.has(call, entry) {
                let mut record = to_message(place, call, entry.clone());
                if !may_show_reason(shard, &fresh.view, call, entry)? {
                    record
                        .context
                        .iter_mut()
                        .for_each(|context| context.reason.clear());
                }
                bytes += record.encoded_len();
                answer.records.push(record);
            }
        }
        shard.node.admission.grow_reservation(&mut draft, bytes)?;
        tokio::task::yield_now().await;
    }
    Ok(answer)
}

/// Whether callers may still read the `reason` of an audit record. It is free text, and could
/// contain personal data. So it is left out once the account is purged or merged, as in the
/// account's history. The purge itself keeps its reason.
fn may_show_reason(
    shard: &Shard,
    view: &Arc<dyn View>,
    call: &AuditedCall,
    entry: &AuditEntry,
) -> Result<bool, Failure> {
    let is_purge = call.method == methods::PURGE_ACCOUNT.name;
    if call.reason.is_empty() || is_purge {
        return Ok(true);
    }
    let Some((realm, id)) = Check::new().account_name("account", &entry.account) else {
        return Ok(true);
    };
    let realm = match realms::by_name_even_if_deleted(shard, view, &realm) {
        Err(failure) if failure.reason() == Reason::RealmNotFound => return Ok(false),
        found => found?,
    };
    let found = find_account(&RowView::new(view.clone(), realm), &id);
    let found = found.map_err(|error| shard.stop_on_unreadable_row(&error))?;
    // If the audited call succeeded, its account existed. If the account is absent now, it was
    // purged along with an earlier realm of the same name.
    let has_failed = !call.error.is_empty();
    Ok(found.map_or(has_failed, |account| {
        !matches!(
            account.value.state(),
            AccountState::Deleted | AccountState::Merged
        )
    }))
}

/// The audit records in one stored row, newest first.
fn newest_first(groups: &[AuditGroup]) -> Vec<(&AuditedCall, &AuditEntry)> {
    let mut records: Vec<_> = groups
        .iter()
        .flat_map(|group| group.entries.iter().map(move |entry| (&group.call, entry)))
        .collect();
    records.sort_by_key(|(_, entry)| Reverse(entry.time));
    records
}

type AuditRow = Result<(AuditPosition, Vec<AuditGroup>), EngineError>;
type RowsOfKind<'v> = Peekable<Box<dyn Iterator<Item = AuditRow> + Send + 'v>>;

/// Merges the audit log rows of several record kinds, newest first.
struct MergedAuditRows<'v>(Vec<RowsOfKind<'v>>);

impl<'v> MergedAuditRows<'v> {
    fn new(view: &'v dyn View, filter: &Filter, start: Option<Start>) -> Self {
        let of_kind = |kind| {
            let place = match start.map(|start| start.place) {
                None => AuditPosition {
                    time: Millis(filter.until.0.saturating_add(BATCHING_DELAY_MS_MAX)),
                    node: NodeId::MAX,
                    kind,
                },
                Some(start) if kind <= start.kind => AuditPosition { kind, ..start },
                // Rows with the same time and node are sorted by record kind, descending. So an
                // earlier page has already returned this kind's row. Continue at a lower node ID or
                // an earlier time.
                Some(start) => AuditPosition {
                    node: start.node.saturating_sub(1),
                    kind,
                    ..start
                },
            };
            let rows: Box<dyn Iterator<Item = AuditRow> + Send + 'v> =
                Box::new(schema::audit::newest_first(view, place));
            rows.peekable()
        };
        MergedAuditRows(filter.kinds.iter().copied().map(of_kind).collect())
    }
}

impl Iterator for MergedAuditRows<'_> {
    type Item = AuditRow;

    fn next(&mut self) -> Option<AuditRow> {
        let mut newest: Option<(usize, AuditPosition)> = None;
        for (at, rows) in self.0.iter_mut().enumerate() {
            match rows.peek() {
                Some(Err(_)) => return rows.next(),
                Some(Ok((place, _))) if newest.is_none_or(|(_, newest)| *place > newest) => {
                    newest = Some((at, *place));
                }
                _ => {}
            }
        }
        let (at, _) = newest?;
        self.0[at].next()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use holdfast_machine::{Write, envelope};
    use holdfast_storage::engine::{Batch, Engine};
    use holdfast_storage_testing::faulty::FaultyDisk;
    use holdfast_types::{AuditKind, Stamp};

    use super::*;

    #[test]
    fn rows_of_all_kinds_are_merged_and_continued() {
        let engine = FaultyDisk::new(0).open().unwrap();
        let places: Vec<AuditPosition> = [
            (5, 1, AuditKind::Act),
            (7, 2, AuditKind::Act),
            (7, 2, AuditKind::Refusal),
            (7, 1, AuditKind::Export),
            (9, 1, AuditKind::CredentialRead),
        ]
        .map(|(time, node, kind)| AuditPosition {
            time: Millis(time),
            node,
            kind,
        })
        .into();
        for place in &places {
            let records = schema::audit::encode(place.time, place.kind, &[]);
            let Write::Put {
                family, key, body, ..
            } = schema::audit::append(&*engine.view(), *place, &records).unwrap()
            else {
                panic!("records are stored")
            };
            let mut batch = Batch::default();
            batch.put(family, key, envelope::encode(0, Stamp(1), &body));
            engine.write(batch).unwrap();
        }
        let filter = Filter {
            kinds: AuditKind::ALL.into_iter().collect::<BTreeSet<_>>(),
            caller: String::new(),
            account: String::new(),
            since: Millis(0),
            until: Millis(u64::MAX),
        };
        let view = engine.view();
        let from = |start| -> Vec<AuditPosition> {
            let rows = MergedAuditRows::new(&*view, &filter, start);
            rows.map(|row| row.unwrap().0).collect()
        };
        let mut expected = places.clone();
        expected.sort_unstable_by_key(|place| Reverse(*place));
        assert_eq!(from(None), expected);
        for (at, place) in expected.iter().enumerate() {
            let start = Start {
                place: *place,
                skipped: 0,
            };
            assert_eq!(from(Some(start)), expected[at..]);
        }
    }
}
