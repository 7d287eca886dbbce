//! `holdfast cluster confirm-time`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use holdfast_node::SystemClock;
use holdfast_types::{Clock, approximate_duration_text};
use holdfast_wire::convert::time::timestamp;
use serde_json::json;

use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Confirm that the nodes' clocks are correct, after the alarm CLOCK_LEAPT.
///
/// If time has really passed, the deferred purges begin, and cannot be undone. If the cluster's
/// time is ahead of the clocks, it is set back. The command refuses if this machine's clock differs
/// from the leader's, so run it on a machine whose clock you have checked.
#[derive(Debug, Args)]
pub(crate) struct ConfirmTime {
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(crate) async fn run(confirm: &ConfirmTime, global: &Global) -> Result<(), Failure> {
    let request = v1::ConfirmTimeRequest {
        context: confirm.why.request_context(),
        time: Some(timestamp(SystemClock.now())),
    };
    let done = global
        .client()?
        .confirm_time(request, &global.call_options())
        .await?;
    let [confirmed_s, set_back_s] =
        [done.confirmed, done.set_back].map(|span| span.map_or(0, |span| span.seconds.unsigned_abs()));
    let resume_time = done.oldest_birth_time.map(time_text);
    let document =
        json!({ "confirmed_s": confirmed_s, "set_back_s": set_back_s, "writes_resume_time": resume_time });
    output::print_result(global.output, &document, || {
        let what = match (confirmed_s, set_back_s) {
            (0, 0) => "the cluster's time was right already".to_owned(),
            (_, 0) => format!(
                "the leap of {} is confirmed",
                approximate_duration_text(confirmed_s * 1_000)
            ),
            _ => format!(
                "the cluster's time was set back by {}",
                approximate_duration_text(set_back_s * 1_000)
            ),
        };
        match &resume_time {
            Some(time) => format!("{what}. Writes resume at {time}, so that no request runs twice"),
            None => what,
        }
    })
    .map_err(|failure| failure.after_successful_change("the time is confirmed"))
}
