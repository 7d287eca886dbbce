//! `holdfast cluster check`

use std::collections::BTreeSet;

use clap::Args;
use holdfast_client::v1;
use serde_json::json;
use uuid::Uuid;

use super::{membership, nodes};
use crate::terminal::args::{Global, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// Check that all members run on the given hosts, before other hosts are removed.
///
/// Exits with code 4 if a member runs elsewhere, if this is another cluster, or if its upgrade to a
/// later release is finalized. Changes nothing.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// The hosts that remain, as in the members' peer addresses.
    #[arg(value_name = "HOST", required = true, value_parser = not_empty)]
    hosts: Vec<String>,
    /// The ID that the cluster must have.
    #[arg(long, value_name = "UUID")]
    id: Option<Uuid>,
}

/// Runs the command.
pub(super) async fn run(check: &Check, global: &Global) -> Result<(), Failure> {
    let found = nodes::query_all_statuses(&global.client()?, global).await?;
    let statuses: Vec<_> = found
        .iter()
        .filter_map(|found| found.status.as_ref().ok())
        .collect();
    if let Some(id) = check.id
        && let Some(other) = statuses.iter().find(|status| status.cluster_id != id.to_string())
    {
        let why = format!("the running cluster is {}, not {id}", other.cluster_id);
        return Err(Failure::new(Exit::Conflict, why));
    }
    // Refuse a container image that is too old for the cluster's data. No other check does so if
    // Helm rolls back to a revision without a rollout job.
    super::upgrade::next::check_feature_level(&found)?;
    // Require a leader. Otherwise all responding nodes may have a stale membership that lacks a new
    // member.
    if !super::status::has_leader(&found) {
        let why = "the members are not known, because no node that responds has a leader";
        return Err(Failure::new(Exit::Unavailable, why).hint("see `holdfast cluster status`, and try again"));
    }
    let members = statuses
        .iter()
        .flat_map(|status| &status.shards)
        .flat_map(membership::members);
    let elsewhere: BTreeSet<String> = members
        .filter(|member| {
            !check
                .hosts
                .iter()
                .any(|kept| strip_brackets(kept).eq_ignore_ascii_case(peer_host(member)))
        })
        .map(|member| format!("node {} on {}", member.node_id, peer_host(member)))
        .collect();
    if !elsewhere.is_empty() {
        let why = format!(
            "these members would lose their hosts: {}",
            Vec::from_iter(elsewhere).join(", ")
        );
        return Err(Failure::new(Exit::Conflict, why)
            .hint("keep these hosts, or first run `holdfast cluster remove NODE` for each member"));
    }
    output::print_result(global.output, &json!({ "ok": true }), || {
        "all members run on these hosts".to_owned()
    })
}

/// The host of a member's peer address.
fn peer_host(member: &v1::Member) -> &str {
    let peer = member
        .addresses
        .as_ref()
        .map_or("", |addresses| addresses.peer.as_str());
    strip_brackets(peer.rsplit_once(':').map_or(peer, |(host, _)| host))
}

/// A host without the brackets of an IPv6 address.
fn strip_brackets(host: &str) -> &str {
    host.trim_matches(['[', ']'])
}
