//! `holdfast cluster init`

use std::time::{Duration, Instant};

use clap::Args;
use holdfast_client::{CallOptions, Client, ClientError, v1};
use serde_json::json;
use tonic::Code;

use super::{nodes, status};
use crate::terminal::args::{AuditArgs, Global, duration};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long a new cluster may take to elect its first leader.
const FIRST_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Bootstrap a new, empty cluster from the nodes in `cluster.initial_members`.
///
/// All of them must be running, and so must the nodes in `cluster.join`. Does nothing if the
/// cluster exists. Exits with code 4 if the backup location shows that it has existed before.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// How long to keep trying while nodes are starting.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    wait: Duration,
    /// Continue if the backup location is unreachable.
    #[arg(long)]
    without_asking_backups: bool,
    /// Continue if a node in `cluster.join` is unreachable. If that node has the data, this creates
    /// a second cluster.
    #[arg(long)]
    without_silent_nodes: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(init: &Init, global: &Global) -> Result<(), Failure> {
    let (client, began) = (global.client()?, Instant::now());
    let request = v1::InitClusterRequest {
        without_asking_backups: init.without_asking_backups,
        without_silent_nodes: init.without_silent_nodes,
        context: init.why.request_context(),
    };
    // Make one attempt per call. If the client retried, it would end with a timeout error, which
    // would hide the node's own error.
    let options = CallOptions {
        attempts_max: Some(1),
        ..global.call_options()
    };
    let v1::InitClusterResponse { cluster_id, created } = 'asking: loop {
        let mut errors = Vec::new();
        for address in &global.admin_endpoints {
            match client
                .node(address)?
                .init_cluster(request.clone(), &options)
                .await
            {
                Ok(answer) => break 'asking answer,
                Err(mut error) => {
                    if error.reason.is_empty() && !error.message.contains(address.as_str()) {
                        error.message = format!("{address}: {}", error.message);
                    }
                    errors.push(error);
                }
            }
        }
        let is_worth_waiting = errors.iter().any(is_transient);
        // Prefer an error from a node to a connection error, because it is more informative.
        let error = errors
            .into_iter()
            .min_by_key(|error| (error.reason.is_empty(), !is_transient(error)));
        let error = error.ok_or_else(|| Failure::usage("--admin-endpoints names no node"))?;
        if !is_worth_waiting || began.elapsed() >= init.wait {
            return Err(error.into());
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    };
    if created {
        wait_for_leader(&client, global).await?;
    }
    let document = json!({ "cluster_id": cluster_id, "created": created });
    output::print_result(global.output, &document, || match created {
        true => format!("created cluster {cluster_id}"),
        false => format!("cluster {cluster_id} exists already; nothing was changed"),
    })
}

fn is_transient(error: &ClientError) -> bool {
    // A handshake that times out, or a connection that breaks, has one of these codes.
    let is_broken = error.reason.is_empty() && matches!(error.code, Code::Unknown | Code::Cancelled);
    matches!(error.code, Code::Unavailable | Code::DeadlineExceeded)
        || (is_broken && !error.is_about_certificate())
}

async fn wait_for_leader(client: &Client, global: &Global) -> Result<(), Failure> {
    let began = Instant::now();
    while !status::has_leader(&nodes::query_all_statuses(client, global).await?) {
        if began.elapsed() >= FIRST_ELECTION_TIMEOUT {
            let failure = Failure::new(
                Exit::Unavailable,
                "the cluster was created, but has no leader yet",
            );
            return Err(
                failure.hint("check that its nodes reach each other, and run `holdfast cluster status`")
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}
