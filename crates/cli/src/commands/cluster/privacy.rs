//! Reads and polls the progress of erasure compaction and key rotation.

use std::time::Duration;

use holdfast_client::{Client, ClientError, v1};
use holdfast_formats::json::time_text;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::terminal::args::Global;
use crate::terminal::exit::{Exit, Failure};

/// How often the status is polled while a command waits.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a command waits by default.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) type PrivacyStatus = v1::GetPrivacyStatusResponse;

/// Gets the privacy status from one node, which collects it from the other members.
pub(crate) async fn fetch_privacy_status(
    client: &Client,
    global: &Global,
) -> Result<PrivacyStatus, ClientError> {
    let request = v1::GetPrivacyStatusRequest {};
    client.get_privacy_status(request, &global.call_options()).await
}

/// Polls the status until `progress` returns `None`, and prints each new progress line. If the wait
/// ends early, the cluster continues the work, and `hint` says how to follow it.
pub(crate) async fn poll_until_done(
    client: &Client,
    global: &Global,
    hint: &str,
    progress: impl Fn(&PrivacyStatus) -> Option<Vec<String>>,
) -> Result<PrivacyStatus, Failure> {
    let give_up = Instant::now() + global.timeout.unwrap_or(DEFAULT_TIMEOUT);
    // `--timeout` is for the whole wait. Each call has the usual, shorter timeout.
    let asking = Global {
        timeout: global.timeout.min(Some(Duration::from_secs(10))),
        ..global.clone()
    };
    let mut shown = Vec::new();
    loop {
        let lines = match fetch_privacy_status(client, &asking).await {
            Ok(status) => match progress(&status) {
                Some(lines) => lines,
                None => return Ok(status),
            },
            Err(error) if error.is_retryable() => vec![format!("no node responds: {error}")],
            Err(error) => return Err(Failure::from(error).hint(hint)),
        };
        if Instant::now() >= give_up {
            let why = format!("not finished yet: {}", lines.join("; "));
            return Err(Failure::new(Exit::Unavailable, why).hint(hint));
        }
        for line in lines.iter().filter(|line| !shown.contains(*line)) {
            note!("{line}");
        }
        shown = lines;
        sleep(POLL_INTERVAL).await;
    }
}

/// One status line for each member. `describe` formats a member's privacy status. A member that did
/// not report gets its error instead.
pub(crate) fn member_lines(
    status: &PrivacyStatus,
    describe: impl Fn(&v1::NodePrivacy) -> String,
) -> Vec<String> {
    let line = |member: &v1::MemberPrivacy| match &member.privacy {
        Some(privacy) => format!("node {} {}", member.node_id, describe(privacy)),
        None => format!("node {} does not report: {}", member.node_id, member.error),
    };
    status.members.iter().map(line).collect()
}

/// Formats a ratio as a percentage in steps of five, so that a long wait prints few progress lines.
pub(crate) fn rounded_percent_text(ratio: f64) -> String {
    format!("{} %", (ratio * 20.0) as u32 * 5)
}

/// The privacy status of all members as JSON.
pub(crate) fn members_json(status: &PrivacyStatus) -> Value {
    let member = |member: &v1::MemberPrivacy| {
        let mut json = member
            .privacy
            .as_ref()
            .map_or_else(|| json!({ "error": member.error }), node_json);
        json["node_id"] = member.node_id.into();
        json
    };
    status.members.iter().map(member).collect()
}

/// The privacy status of one node as JSON.
pub(super) fn node_json(privacy: &v1::NodePrivacy) -> Value {
    json!({
        "clean_number": privacy.clean_number,
        "pass_ratio": privacy.pass_ratio,
        "pass_obstacle": privacy.pass_obstacle,
        "leader_obstacles": privacy.leader_obstacles,
        "oldest_unclean_time": privacy.oldest_unclean_time.map(time_text),
        "key_generation": privacy.key_generation,
        "key_problem": privacy.key_problem,
        "keys_in_memory": privacy.keys_in_memory,
    })
}
