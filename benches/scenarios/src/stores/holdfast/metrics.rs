//! Counts of calls and log entries, from a node's metrics.
//!
//! A baseline may be the previous release, so this uses only metrics that it has, too.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, Result, ensure};
use holdfast_api::methods;
use holdfast_local::Endpoint;

use super::CALL_LIMIT;
use crate::cluster::Site;

/// What a node has done. Reads and writes are the calls that a batch can carry, whether they came
/// in one or alone.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Counts {
    pub(crate) reads: f64,
    pub(crate) writes: f64,
    pub(crate) batches: f64,
    /// The log entries that it has proposed, and that were committed.
    pub(crate) entries: f64,
    pub(crate) is_leader: bool,
}

impl Counts {
    /// The counts since the node's start.
    pub(crate) fn read(site: &Site, node: u64) -> Result<Counts> {
        let text = metrics(&site.layout_of(node).address(Endpoint::Metrics, node));
        Ok(Counts::of(&text.with_context(|| {
            format!("cannot read the metrics of node {node}")
        })?))
    }

    pub(crate) fn since(self, first: &Counts) -> Counts {
        Counts {
            reads: self.reads - first.reads,
            writes: self.writes - first.writes,
            batches: self.batches - first.batches,
            entries: self.entries - first.entries,
            ..self
        }
    }

    fn of(text: &str) -> Counts {
        let calls = |method: &methods::Method| {
            sum(
                text,
                "holdfast_rpc_requests_total",
                &format!("method=\"{}\"", method.name),
            )
        };
        let batchable = || methods::ALL.iter().filter(|method| method.is_batchable);
        Counts {
            reads: batchable()
                .filter(|method| method.reads())
                .map(|method| calls(method))
                .sum(),
            writes: batchable()
                .filter(|method| !method.reads())
                .map(|method| calls(method))
                .sum(),
            batches: calls(&methods::BATCH),
            entries: sum(text, "holdfast_proposals_total", "outcome=\"committed\""),
            is_leader: sum(text, "holdfast_raft_is_leader", "") > 0.0,
        }
    }
}

fn metrics(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(CALL_LIMIT))?;
    let request = format!("GET /metrics HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.lines().next().unwrap_or_default();
    ensure!(status.starts_with("HTTP/1.1 200"), "the answer is `{status}`");
    Ok(answer)
}

/// The sum of a metric's series that have this label.
fn sum(text: &str, metric: &str, label: &str) -> f64 {
    let series = text.lines().filter_map(|line| line.strip_prefix(metric));
    series
        .filter(|rest| rest.starts_with(['{', ' ']) && rest.contains(label))
        .filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok())
        .fold(0.0, |sum, value| sum + value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_are_counted_by_their_effect_whatever_their_code() {
        let text = r#"# TYPE holdfast_rpc_requests_total counter
holdfast_rpc_requests_total{method="holdfast.v1.ItemService/LookupItem",code="OK"} 90
holdfast_rpc_requests_total{method="holdfast.v1.ItemService/LookupItem",code="NOT_FOUND"} 2
holdfast_rpc_requests_total{method="holdfast.v1.AccountService/GetAccount",code="OK"} 8
holdfast_rpc_requests_total{method="holdfast.v1.ItemService/UpdateItem",code="OK"} 12
holdfast_rpc_requests_total{method="holdfast.v1.BatchService/Batch",code="OK"} 4
holdfast_rpc_requests_total{method="holdfast.v1.AccountService/ExportAccounts",code="OK"} 7
holdfast_proposals_total{outcome="committed"} 3
holdfast_proposals_total{outcome="unknown"} 1
holdfast_raft_is_leader 1
"#;
        let expected = Counts {
            reads: 100.0,
            writes: 12.0,
            batches: 4.0,
            entries: 3.0,
            is_leader: true,
        };
        assert_eq!(Counts::of(text), expected);
    }
}
