//! Tracks the storage used by realms and callers, and enforces their quotas.
//!
//! Nearly every write updates the same usage row. If plans wrote that row, each would invalidate
//! the evaluation of the next. So a plan only has a delta, and the sequencer adds it. A log entry
//! then writes each usage row once.

use std::collections::BTreeMap;

use crate::Shard;
use holdfast_accounts::Request;
use holdfast_machine::Write;
use holdfast_markers::reached;
use holdfast_node_base::failure::Failure;
use holdfast_node_base::metric_definitions::SHARE_REFUSED_TOTAL;
use holdfast_storage::engine::{EngineError, View};
use holdfast_storage::schema::usage;
use holdfast_types::{Realm, Usage, UsageOwner};
use holdfast_wire::status::{Problem, Reason};

/// Adds the writes that update the usage counters, or refuses a request that exceeds a quota.
pub(super) fn charge_usage(
    shard: &Shard,
    view: &dyn View,
    (request, realm): (&Request, &Realm),
    (growth, protective_bytes): (&BTreeMap<UsageOwner, Usage>, i64),
    writes: &mut Vec<Write>,
) -> Result<(), Failure> {
    let unreadable = |error: EngineError| shard.stop_on_unreadable_row(&error);
    for (payer, by) in growth {
        let sum = usage::usage_since_tracking_began(view, realm.number, payer).map_err(unreadable)? + *by;
        let (share, limit, exempt) = match payer {
            UsageOwner::Realm => (
                "realm",
                realm.config.share.stored_bytes_max,
                protective_bytes.max(0),
            ),
            UsageOwner::Caller(name) => ("caller", realm.config.limits_of_caller(name).stored_bytes_max, 0),
        };
        if by.bytes() > exempt && request.operation.adds_data() {
            if by.items > 0 {
                shard.node.require_disk_space()?;
            }
            if limit > 0 {
                let base = match payer {
                    UsageOwner::Realm => usage::base(view, realm.number).map_err(unreadable)?,
                    UsageOwner::Caller(_) => None,
                };
                require_quota(share, limit, base.unwrap_or_default() + sum)?;
            }
        }
        writes.push(usage::write(realm.number, payer, sum));
    }
    Ok(())
}

fn require_quota(share: &str, limit: u64, total: Usage) -> Result<(), Problem> {
    let bytes = u64::try_from(total.bytes()).unwrap_or_default();
    if bytes <= limit {
        return Ok(());
    }
    reached!("shares.storage-used");
    metrics::counter!(SHARE_REFUSED_TOTAL, "limit" => "storage").increment(1);
    let why = format!(
        "this {share} may store {limit} bytes, and would have {bytes}; delete something, or have an operator raise its quota"
    );
    Err(Problem::new(Reason::StorageShareUsed, why)
        .fact("share", share)
        .fact("limit", limit))
}
