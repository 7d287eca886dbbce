//! `holdfast cluster roll-out`
//!
//! The command keeps no state. In each round, it looks at the pods (`kubernetes`) and at the nodes,
//! and takes one step (`plan`). So it can be interrupted anywhere, and repeated.

mod kubernetes;
mod plan;

use std::time::Duration;

use clap::Args;
use holdfast_client::{CallOptions, v1};
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::kubernetes::{Api, Pod, wait};
use self::plan::{Action, Layout, View};
use super::nodes;
use crate::terminal::args::{Global, duration, not_empty};
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::output;

/// The pause between two rounds.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a node may take to report its status.
const ANSWER: Duration = Duration::from_secs(5);
/// How long a drain or a change of the members may take.
const CHANGE: Duration = Duration::from_secs(60);
/// For how many rounds a drained node waits for the others. They may have to elect a leader.
const DRAINED_ROUNDS: usize = 5;

/// Do a rolling update of a Helm release's pods. The chart runs this as a job.
///
/// Replaces each pod whose revision differs from that of its StatefulSet, one at a time, and only
/// when the cluster can tolerate its loss. Exits with code 5 if a pod does not come back. It is
/// safe to run again.
#[derive(Debug, Args)]
pub(crate) struct RollOut {
    /// Name of the release, in the namespace of this pod.
    #[arg(long, value_name = "NAME", value_parser = not_empty)]
    release: String,
    /// UID of the job NAME-rollout that runs this command. It stops if another job takes that name.
    #[arg(long, value_name = "UID", value_parser = not_empty)]
    job: String,
    #[command(flatten)]
    layout: Layout,
    /// Replace no pod. Permanently remove the release's members whose pods are not listed.
    #[arg(long)]
    prepare: bool,
    /// How long to wait for each step.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration)]
    wait: Duration,
}

/// Runs the command.
pub(super) async fn run(command: &RollOut, global: &Global) -> Result<(), Failure> {
    let mut job = Job {
        command,
        api: Api::of_this_pod(&command.release, &command.job)?,
        global: Global {
            timeout: Some(ANSWER),
            ..global.clone()
        },
    };
    let (mut since, mut told) = (Instant::now(), String::new());
    loop {
        match Box::pin(job.round()).await {
            Ok(None) => break,
            Ok(Some(done)) => {
                note!("{done}");
                since = Instant::now();
            }
            Err(failure) if !may_pass(&failure) => return Err(failure),
            Err(failure) if since.elapsed() >= command.wait => {
                let why = format!("the rollout has stopped: {}", failure.message);
                return Err(Failure::new(Exit::Unavailable, why).hint(
                    "remove the cause and repeat the command, or roll back to the last revision that worked",
                ));
            }
            Err(failure) if failure.message != told => {
                note!("waiting: {}", failure.message);
                told = failure.message;
            }
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
    output::result(global.output, &json!({ "done": true }), || {
        match command.prepare {
            true => "no member will lose its pod".to_owned(),
            false => "all pods are up to date, and serve".to_owned(),
        }
    })
}

/// The cluster refuses a step if it has changed since the last look. The next round plans anew.
fn may_pass(failure: &Failure) -> bool {
    match failure.cause {
        Some(_) => !matches!(failure.exit, Exit::Denied | Exit::Usage),
        None => failure.exit == Exit::Unavailable,
    }
}

struct Job<'c> {
    command: &'c RollOut,
    api: Api,
    global: Global,
}

impl Job<'_> {
    async fn next(&mut self) -> Result<Action, Failure> {
        // A new client each time, because a replaced pod has another IP address.
        let found = nodes::all(&self.global.client()?, &self.global).await?;
        let view = View {
            found,
            pods: self.api.pods().await?,
        };
        match self.command.prepare {
            true => view.prepare(&self.command.layout, &self.api.pods_with_claims().await?),
            false => view.update(&self.command.layout),
        }
    }

    /// Takes one step, and says which. `None`: no step is left.
    async fn round(&mut self) -> Result<Option<String>, Failure> {
        let (client, options) = (self.global.client()?, CallOptions::deadline(CHANGE));
        let context = self.context();
        Ok(Some(match self.next().await? {
            Action::Done => return Ok(None),
            Action::ReplaceBroken(pod) => {
                self.api.delete(&pod).await?;
                format!("replacing pod {}, which does not work", pod.name)
            }
            Action::Restart { pod, admin, drained } => {
                Box::pin(self.restart(&pod, &admin, drained)).await?;
                format!("replacing pod {}", pod.name)
            }
            Action::HandOver(node_id) => {
                let request = v1::TransferLeadershipRequest { node_id, context };
                client.transfer_leadership(request, &options).await?;
                // This is no progress yet, because the leadership may move back.
                return Err(wait("the leader must hand over before it is removed"));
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

    async fn restart(&mut self, pod: &Pod, admin: &str, drained: bool) -> Result<(), Failure> {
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

    /// The drain also acts as a lock. If the jobs of two regions each drain a node and then look
    /// again, at least one of them sees the other's node, and waits.
    async fn drain_and_evict(&mut self, chosen: &Pod, admin: &str) -> Result<(), Failure> {
        self.drain(admin, false).await?;
        for _ in 0..DRAINED_ROUNDS {
            match self.next().await {
                Ok(Action::Restart {
                    pod, drained: true, ..
                }) if pod.uid == chosen.uid => {
                    // A disruption budget counts a pod that is not ready as gone already.
                    return match pod.is_ready {
                        true => self.api.evict(&pod).await,
                        false => self.api.delete(&pod).await,
                    };
                }
                Err(failure) if !may_pass(&failure) => return Err(failure),
                _ => sleep(PAUSE).await,
            }
        }
        Err(wait(format!("the cluster cannot spare pod {}", chosen.name)))
    }

    async fn drain(&self, admin: &str, undo: bool) -> Result<(), Failure> {
        let request = v1::DrainRequest {
            undo,
            context: self.context(),
        };
        let client = self.global.client()?;
        client
            .node(admin)?
            .drain(request, &CallOptions::deadline(CHANGE))
            .await?;
        Ok(())
    }

    fn context(&self) -> Option<v1::RequestContext> {
        Some(v1::RequestContext {
            reason: format!("rollout of the Helm release {}", self.command.release),
            ..Default::default()
        })
    }
}
