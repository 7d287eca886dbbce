//! GetErasureReceipt. A receipt reports only what the rows of one storage snapshot prove. It never
//! assumes that an erasure stage is complete because enough time has passed.

mod subject;

use std::time::Duration;

use holdfast_backup::time_text;
use holdfast_node_base::failure::Failure;
use holdfast_node_calls::Calls;
use holdfast_node_calls::call::Call;
use holdfast_node_shard::reads::fresh_view;
use holdfast_storage::schema::keys;
use holdfast_storage::schema::{consumer, ledger};
use holdfast_wire::convert::privacy as messages;
use holdfast_wire::status::{Problem, Reason};
use holdfast_wire::v1;

use self::subject::SubjectLookup;
use crate::leader_reads::Read;

const NOT_COVERED_BY_ERASURE_TEXT: &str = "exports, copies outside the backup place, removed members, the log lines of nodes, keys that a service has kept, items in collections of the realm, and freed blocks of disks";

impl Read for v1::GetErasureReceiptRequest {
    async fn answer(self, calls: &Calls, call: &Call) -> Result<Self::Response, Failure> {
        let ((realm, account, freshness), shard) = (messages::get_erasure_receipt(self)?, &calls.shard);
        let fresh = fresh_view(shard, &freshness, call.deadline).await?;
        let lookup = SubjectLookup {
            shard,
            view: &fresh.view,
            realm: &realm,
            caller: &call.caller,
            deadline: call.deadline,
        };
        let subject = match &account {
            Some(account) => lookup.account_subject(account).await?,
            None => lookup.realm_subject()?,
        };
        let found = lookup.read_rows(|view| {
            Ok((
                keys::read(&*view)?.value,
                ledger::entry(&*view, subject.entry)?,
                ledger::stages(&*view)?.value,
                consumer::all(&*view, subject.realm)?,
            ))
        });
        let (keys, entry, stages, consumers) = found.await?;
        if keys.current().is_none() {
            let why = "receipts are signed, but the cluster has no keys yet; see `holdfast key status`";
            return Err(Failure::new(Reason::RootKeyMissing, why));
        }
        let entry = entry.ok_or_else(|| {
            let why = "the leader is still adding the purges from before the upgrade to the ledger";
            Problem::new(Reason::IndexNotReady, why).retry_after(Duration::from_secs(5))
        })?;
        // A consumer that registered after the purge, or after a merge of the account, can have a
        // position after that event although it never received the event.
        let purged = entry.stamp.millis();
        let emptied = subject.merge_time.map_or(purged, |merged| merged.min(purged));
        let names = |is_past: bool| {
            let chosen = consumers.iter().filter(|(_, one)| {
                let has_passed = one.acknowledged_stamp >= entry.stamp.0;
                let is_proven = has_passed && one.create_time_ms < emptied.0;
                is_proven == is_past && (!has_passed || one.create_time_ms < purged.0)
            });
            chosen.map(|(name, _)| name.clone()).collect()
        };
        let mut answer = v1::GetErasureReceiptResponse {
            note: String::new(),
            recorded: stages.recorded >= entry.number,
            clean: stages.clean >= entry.number,
            is_final: stages.settled >= entry.number,
            acknowledged_consumers: names(true),
            pending_consumers: names(false),
            consistency_token: shard.token(subject.realm, fresh.index),
        };
        let lines = [
            ("receipt", "holdfast erasure 1".into()),
            ("cluster", shard.node.cluster_id().to_string()),
        ];
        let now = shard.machine_state_in(&*fresh.view)?.stamp.millis();
        let times = [
            ("purged at", time_text(subject.purge_time)),
            ("ledger entry", entry.number.to_string()),
            ("issued at", time_text(now)),
        ];
        let lines = lines
            .into_iter()
            .chain(subject.lines)
            .chain(times)
            .chain(erasure_progress_lines(&answer, subject.remains));
        let text: String = lines.map(|(name, value)| format!("{name}: {value}\n")).collect();
        answer.note = shard.keys.signer(&keys)?.sign(&text);
        Ok(answer)
    }
}

/// The receipt's lines about the progress of the erasure, and about what it does not cover.
fn erasure_progress_lines(
    answer: &v1::GetErasureReceiptResponse,
    remains: &str,
) -> [(&'static str, String); 7] {
    let yes = |is: bool| if is { "yes" } else { "no" }.to_owned();
    let list = |names: &[String]| match names {
        [] => "(none)".into(),
        names => names.join(", "),
    };
    [
        ("recorded", yes(answer.recorded)),
        ("clean", yes(answer.clean)),
        ("final", yes(answer.is_final)),
        ("acknowledged by", list(&answer.acknowledged_consumers)),
        ("not acknowledged by", list(&answer.pending_consumers)),
        ("remains", remains.into()),
        ("not covered", NOT_COVERED_BY_ERASURE_TEXT.into()),
    ]
}
