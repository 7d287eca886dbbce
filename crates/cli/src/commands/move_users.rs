//! `holdfast move`: migrates accounts from a live PostgreSQL, with a way back. The work is in the
//! crate `holdfast-moving`.

mod show;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use holdfast_moving::{Move, Side};
use serde_json::json;

use super::load::NewNode;
use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};
use crate::terminal::signals::Signals;
use crate::terminal::{output, progress};

/// Migrate accounts from a live PostgreSQL, with a way back.
#[derive(Debug, Args)]
pub(crate) struct MoveUsers {
    /// The file that names the source, its view and its tables.
    #[arg(long, global = true, value_name = "FILE", default_value = "move.toml")]
    settings: PathBuf,
    #[command(subcommand)]
    step: MoveStep,
}

#[derive(Debug, Subcommand)]
enum MoveStep {
    /// Report the problems that a move would have, and write the mapping file if it is missing.
    /// Changes neither side.
    Check,
    /// Print the SQL that creates the queue, the triggers and the fence.
    Setup,
    /// Bootstrap a new cluster from the view, as `holdfast load` does from a file. This is much
    /// faster than `run`'s copy. Run the SQL of `setup` first.
    Load {
        #[command(flatten)]
        node: NewNode,
        /// The realm's ID, to confirm that the move abandons its previous cluster.
        #[arg(long, value_name = "REALM")]
        confirm: Option<String>,
    },
    /// Copy all users, and then replicate changes. verify, switch and back need it running.
    Run {
        /// The realm's ID, to confirm overwriting a realm that has had accounts, or continuing with
        /// a restored cluster.
        #[arg(long, value_name = "REALM")]
        confirm: Option<String>,
    },
    /// Show progress, lag and problems.
    Status {
        /// Print metrics in the Prometheus text format.
        #[arg(long)]
        metrics: bool,
    },
    /// Wait for the copy, and compare all users on both sides.
    Verify {
        /// Where the sides differ, overwrite the read-only side.
        #[arg(long)]
        repair: bool,
    },
    /// Cut over: make Holdfast writable, and replicate to the source.
    Switch {
        /// Proceed despite the current problems of these users.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        accept: Vec<String>,
    },
    /// Roll back: make the source writable, and replicate to Holdfast.
    Back {
        /// Proceed although these users lose what the source could not store.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        accept: Vec<String>,
        /// Make the realm read-only and return at once, without Holdfast's last changes.
        #[arg(long, conflicts_with = "accept")]
        force: bool,
        /// Return without reaching this cluster, because all its nodes are stopped permanently. If
        /// restarted, they would accept writes.
        #[arg(long, value_name = "ID", requires = "force")]
        lost_cluster: Option<String>,
    },
    /// After the switch, reconcile a protected row with its account. The bans, consent withdrawals
    /// and newest credentials of both stay.
    Settle {
        /// The user's ID in the source.
        id: String,
        /// The side whose profile and identifiers win.
        #[arg(long, value_name = "SIDE")]
        keep: WinningSide,
    },
    /// End the move after a switch. Only the fence stays in the source, and there is no way back.
    Finish {
        /// Stay with the source instead. The fence is removed, and the realm stays read-only.
        #[arg(long)]
        abandon: bool,
        /// Proceed although the rows of these users differ from their accounts.
        #[arg(long, value_name = "ID,…", value_delimiter = ',')]
        accept: Vec<String>,
    },
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum WinningSide {
    /// The row in the source.
    Row,
    /// The account in Holdfast.
    Account,
}

impl From<WinningSide> for Side {
    fn from(keep: WinningSide) -> Self {
        match keep {
            WinningSide::Row => Side::Row,
            WinningSide::Account => Side::Account,
        }
    }
}

impl MoveUsers {
    /// Whether the command compares all users, and so needs a multi-threaded runtime.
    pub(crate) fn needs_all_cores(&self) -> bool {
        matches!(self.step, MoveStep::Check | MoveStep::Verify { .. })
    }
}

/// Runs the command.
pub(crate) async fn run(command: &MoveUsers, global: &Global) -> Result<(), Failure> {
    let notify = |message: &str| note!("{}", show::replace_control_chars(message));
    let moving = Move::new(
        &command.settings,
        global.client()?,
        global.realm_name(),
        global.call_options(),
        notify,
    )?;
    let format = global.output;
    match &command.step {
        MoveStep::Check => {
            let checked = with_progress(global, async |progress| moving.check(progress).await).await?;
            output::print_result(format, &json!(checked), || show::check_report_text(&checked))?;
            require_no_problems(checked.findings.is_empty() && checked.obstacles.is_empty())
        }
        MoveStep::Setup => {
            let sql = moving.setup().await?;
            output::print_result(format, &json!({ "sql": sql }), || sql.clone())
        }
        MoveStep::Load { node, confirm } => {
            let confirm = confirm.clone().unwrap_or_default();
            let load = move |order| holdfast_load::from_view(order, &moving, &confirm);
            Box::pin(node.run_load(global, node.realm(global, None)?, load))
                .await
                .map(drop)
        }
        MoveStep::Run { confirm } => {
            let mut signals = Signals::install()?;
            tokio::select! {
                biased;
                signal = signals.next() => if signal == "SIGINT" { Err(Failure::interrupted()) } else { Ok(()) },
                Err(error) = Box::pin(moving.run(confirm.as_deref().unwrap_or_default())) => Err(error.into()),
            }
        }
        MoveStep::Status { metrics: true } => {
            output::print_line(&show::prometheus_metrics(&moving.status().await?))
        }
        MoveStep::Status { metrics: false } => {
            let status = moving.status().await?;
            output::print_result(format, &json!(status), || show::status_report_text(&status))
        }
        MoveStep::Verify { repair } => {
            let verified =
                with_progress(global, async |progress| moving.verify(*repair, progress).await).await?;
            output::print_result(format, &json!(verified), || {
                show::verification_report_text(&verified)
            })?;
            require_no_problems(verified.open_problems == 0)
        }
        MoveStep::Switch { accept } => show::print_cutover(format, "Holdfast", moving.switch(accept).await?),
        MoveStep::Back {
            accept, force: false, ..
        } => show::print_cutover(format, "the source", moving.back(accept).await?),
        MoveStep::Back { lost_cluster, .. } => {
            let forced = moving.force_rollback(lost_cluster.as_deref()).await?;
            output::print_result(format, &json!(forced), || show::forced_rollback_report(&forced))
        }
        MoveStep::Settle { id, keep } => {
            show::print_settle_result(format, moving.resolve_conflict(id, (*keep).into()).await?)
        }
        MoveStep::Finish { abandon, accept } => {
            moving.finish(*abandon, accept).await?;
            output::print_result(format, &json!({ "abandoned": abandon }), || {
                show::move_finished_message(*abandon).to_owned()
            })
        }
    }
}

async fn with_progress<T>(global: &Global, work: impl AsyncFnOnce(holdfast_moving::Progress<'_>) -> T) -> T {
    let template = "{wide_bar} {human_pos} of about {human_len} users, {eta} left";
    let bar = progress::bar(Some(0), template, progress::is_visible(global.output, false));
    let show = |done: u64, all: u64| {
        bar.set_length(all.max(done));
        bar.set_position(done);
    };
    let result = work(&show).await;
    bar.finish_and_clear();
    result
}

fn require_no_problems(is_clean: bool) -> Result<(), Failure> {
    match is_clean {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::PartlyRejected,
            "there are problems to fix or to accept",
        )),
    }
}
