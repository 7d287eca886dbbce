//! `holdfast cluster roll-out`
//!
//! The command keeps no state. In each round, it reads the state of the pods (`kubernetes`) and of
//! the nodes, and takes one action (`plan`). So it can be interrupted anywhere, and run again.

mod kubernetes;
mod plan;

use std::time::Duration;

use clap::Args;
use holdfast_client::{CallOptions, v1};
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::kubernetes::{KubeApi, Pod, transient_failure};
use self::plan::{Action, ClusterView, PodLayout};
use super::nodes;
use crate::terminal::args::{Global, duration, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The interval between two polls of the pods and nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node may take to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a drain or a change of the members may take.
const ADMIN_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);
/// How many times the plan is checked again after a drain, before the job gives up on the eviction.
/// The other nodes may have to elect a leader first.
const POLLS_AFTER_DRAIN_MAX: usize = 5;

/// Do a rolling update of a Helm release's pods. The chart runs this as a job.
///
/// Replaces each pod whose revision differs from that of its StatefulSet, one at a time, and only
/// when the cluster can tolerate its loss. Exits with code 5 if a pod does not come back, and with
/// 4 if the cluster is too old for a rolling upgrade. It is safe to run again.
#[derive(Debug, Args)]
pub(crate) struct RollOut {
    /// Name of the release, in the namespace of this pod.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    release: String,
    /// UID of the job NAME-rollout that runs this command. It stops if another job takes that name.
    #[arg(long, value_name = "UID", value_parser = not_empty)]
    job: String,
    #[command(flatten)]
    layout: PodLayout,
    /// Replace no pod. Permanently remove the release's members whose pods are not listed.
    #[arg(long)]
    prepare: bool,
    /// How long to wait for each step.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    wait: Duration,
}

/// Runs the command.
pub(super) async fn run(command: &RollOut, global: &Global) -> Result<(), Failure> {
    let mut job = RolloutJob {
        command,
        api: KubeApi::from_service_account(&command.release, &command.job)?,
        global: Global {
            timeout: Some(STATUS_TIMEOUT),
            ..global.clone()
        },
    };
    let (mut since, mut told) = (Instant::now(), String::new());
    loop {
        match Box::pin(job.run_next_action()).await {
            Ok(None) => break,
            Ok(Some(done)) => {
                note!("{done}");
                since = Instant::now();
            }
            Err(failure) if !is_transient(&failure) => return Err(failure),
            Err(failure) if since.elapsed() >= command.wait => {
                let why = format!("the rollout has stopped: {}", failure.message);
                return Err(Failure::new(Exit::Unavailable, why).hint(
                    "fix the cause and run the command again, or roll back to the last revision that worked",
                ));
            }
            Err(failure) if failure.message != told => {
                note!("waiting: {}", failure.message);
                told = failure.message;
            }
            Err(_) => {}
        }
        sleep(POLL_INTERVAL).await;
    }
    output::print_result(global.output, &json!({ "done": true }), || {
        match command.prepare {
            true => "no member will lose its pod".to_owned(),
            false => "all pods are up to date, and serve".to_owned(),
        }
    })
}

/// Whether the rollout's next poll may get past this failure. For example, the cluster refuses an
/// action if its membership has changed since the last poll, and the next poll leads to a new plan.
fn is_transient(failure: &Failure) -> bool {
    match failure.cause {
        Some(_) => !matches!(failure.exit, Exit::Denied | Exit::Usage),
        None => failure.exit == Exit::Unavailable,
    }
}

struct RolloutJob<'c> {
    command: &'c RollOut,
    api: KubeApi,
    global: Global,
}

impl RolloutJob<'_> {
    async fn plan_action(&mut self) -> Result<Action, Failure> {
        // Create a new client for each poll, because a replaced pod has a new IP address.
        let found = nodes::query_all_statuses(&self.global.client()?, &self.global).await?;
        let view = ClusterView {
            found,
            pods: self.api.pods().await?,
        };
        match self.command.prepare {
            true => view.plan_removals(&self.command.layout, &self.api.pods_with_volume_claims().await?),
            false => view.plan_update(&self.command.layout),
        }
    }

    /// Runs the next action, and returns its description. `None`: the rollout is complete.
    async fn run_next_action(&mut self) -> Result<Option<String>, Failure> {
        let (client, options) = (self.global.client()?, CallOptions::deadline(ADMIN_CHANGE_TIMEOUT));
        let context = self.request_context();
        Ok(Some(match self.plan_action().await? {
            Action::Done => return Ok(None),
            Action::ReplaceBroken(pod) => {
                self.api.delete(&pod).await?;
                format!("replacing pod {}, which does not work", pod.name)
            }
            Action::Restart { pod, admin, drained } => {
                Box::pin(self.restart_pod(&pod, &admin, drained)).await?;
                format!("replacing pod {}", pod.name)
            }
            Action::HandOver(node_id) => {
                let request = v1::TransferLeadershipRequest { node_id, context };
                client.transfer_leadership(request, &options).await?;
                // Report a leadership transfer as "retry later", not as progress, because the
                // leadership may move back.
                return Err(transient_failure(
                    "the leader must hand over before it is removed",
                ));
            }
            Action::Remove(request) => {
                let done = format!("removed node {}", request.node_id);
                let request = v1::RemoveMemberRequest { context, ..request };
                client.remove_member(request, &options).await?;
                done
            }
            Action::Replace(request) => {
                let done = format!(
                    "node {} has replaced node {}",
                    request.new_node_id, request.old_node_id
                );
                let request = v1::ReplaceMemberRequest { context, ..request };
                client.replace_member(request, &options).await?;
                done
            }
        }))
    }

    async fn restart_pod(&mut self, pod: &Pod, admin: &str, drained: bool) -> Result<(), Failure> {
        if pod.is_ready {
            self.api.check_eviction(pod).await?;
        }
        let ended = self.drain_and_evict(pod, admin).await;
        if ended.is_err()
            && !drained
            && let Err(failure) = self.drain(admin, true).await
        {
            note!("pod {} may still be drained: {}", pod.name, failure.message);
        }
        ended
    }

    /// Drains the pod's node, and then evicts the pod. The drain also acts as a lock: if the jobs
    /// of two regions each drain a node and then poll again, at least one of them sees the other's
    /// drained node, and waits.
    async fn drain_and_evict(&mut self, chosen: &Pod, admin: &str) -> Result<(), Failure> {
        self.drain(admin, false).await?;
        for _ in 0..POLLS_AFTER_DRAIN_MAX {
            match self.plan_action().await {
                Ok(Action::Restart {
                    pod, drained: true, ..
                }) if pod.uid == chosen.uid => {
                    // A PodDisruptionBudget already counts an unready pod as unavailable, so delete
                    // it directly.
                    return match pod.is_ready {
                        true => self.api.evict(&pod).await,
                        false => self.api.delete(&pod).await,
                    };
                }
                Err(failure) if !is_transient(&failure) => return Err(failure),
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        Err(transient_failure(format!(
            "the cluster cannot lose pod {}",
            chosen.name
        )))
    }

    async fn drain(&self, admin: &str, undo: bool) -> Result<(), Failure> {
        let request = v1::DrainRequest {
            undo,
            context: self.request_context(),
        };
        let client = self.global.client()?;
        client
            .node(admin)?
            .drain(request, &CallOptions::deadline(ADMIN_CHANGE_TIMEOUT))
            .await?;
        Ok(())
    }

    fn request_context(&self) -> Option<v1::RequestContext> {
        Some(v1::RequestContext {
            reason: format!("rollout of the Helm release {}", self.command.release),
            ..Default::default()
        })
    }
}
