//! `holdfast cluster forget`

use clap::Args;
use holdfast_client::v1;
use holdfast_formats::json::time_text;
use serde_json::json;

use super::privacy::{self, PrivacyStatus};
use crate::terminal::args::{AuditArgs, Global};
use crate::terminal::exit::Failure;
use crate::terminal::output;

/// Run erasure compaction now: remove all erased data from the files of every member.
///
/// The members do this automatically within three days. This command makes them rewrite their files
/// at full speed, and waits until all have finished. It exits with code 5 if that takes longer than
/// --timeout, but the members continue. Backups are not changed.
#[derive(Debug, Args)]
pub(crate) struct Forget {
    /// Start the compaction, but do not wait for it.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    why: AuditArgs,
}

/// Runs the command.
pub(super) async fn run(forget: &Forget, global: &Global) -> Result<(), Failure> {
    let client = global.client()?;
    let request = v1::ForgetRequest {
        context: forget.why.request_context(),
    };
    let number = client.forget(request, &global.call_options()).await?.number;
    if forget.no_wait {
        return output::print_result(global.output, &json!({ "number": number, "done": false }), || {
            "the members remove what was erased; `holdfast cluster status` shows what is left".to_owned()
        });
    }
    let hint = "the members go on; run the command again to wait for them, with a longer --timeout";
    let status = privacy::poll_until_done(&client, global, hint, |status| {
        compaction_progress(status, number)
    })
    .await?;
    let erasures = status.erasures.unwrap_or_default();
    let document = json!({
        "number": number,
        "done": true,
        "erasures": {
            "last_number": erasures.last_number,
            "recorded_number": erasures.recorded_number,
            "clean_number": erasures.clean_number,
            "final_number": erasures.final_number,
            "oldest_unclean_time": erasures.oldest_unclean_time.map(time_text),
        },
        "members": privacy::members_json(&status),
    });
    output::print_result(global.output, &document, || {
        if number == 0 {
            return "nothing was erased yet".to_owned();
        }
        let mut lines = vec![format!(
            "the files of all members are clean, up to entry {number} of the ledger"
        )];
        if erasures.recorded_number < number {
            lines.push("the ledger outside the cluster lacks entries, which a restore would undo".to_owned());
        }
        if erasures.final_number < number {
            lines.push("backups may still have the data".to_owned());
        }
        lines.join("\n")
    })
}

/// One line for each member's progress in erasure compaction. `None` once all members have removed
/// the data of every erasure up to ledger entry `number` from their files.
fn compaction_progress(status: &PrivacyStatus, number: u64) -> Option<Vec<String>> {
    if status.erasures.unwrap_or_default().clean_number >= number {
        return None;
    }
    let mut lines = privacy::member_lines(status, |node| {
        match (node.pass_obstacle.as_str(), node.pass_ratio) {
            _ if node.clean_number >= number => "is clean".to_owned(),
            ("", Some(ratio)) => format!("rewrites its files: {}", privacy::rounded_percent_text(ratio)),
            ("", None) => "has not begun".to_owned(),
            (obstacle, _) => format!("waits: {obstacle}"),
        }
    });
    let reports = status.members.iter().filter_map(|member| member.privacy.as_ref());
    let obstacles = reports.flat_map(|node| &node.leader_obstacles);
    lines.extend(obstacles.map(|obstacle| format!("the leader reports: {obstacle}")));
    Some(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_progress_of_each_member_is_shown_until_the_leader_has_seen_all_clean() {
        let node = |clean_number, pass_ratio, obstacle: &str| {
            Some(v1::NodePrivacy {
                clean_number,
                pass_ratio,
                pass_obstacle: obstacle.to_owned(),
                ..Default::default()
            })
        };
        let nodes = [
            node(7, None, ""),
            node(6, Some(0.47), ""),
            node(6, Some(0.0), "an export"),
            None,
        ];
        let member = |(node_id, privacy)| v1::MemberPrivacy {
            node_id,
            privacy,
            error: "refused".to_owned(),
        };
        let mut status = PrivacyStatus {
            members: (1..).zip(nodes).map(member).collect(),
            ..Default::default()
        };
        let lines = [
            "node 1 is clean",
            "node 2 rewrites its files: 45 %",
            "node 3 waits: an export",
            "node 4 does not report: refused",
        ];
        assert_eq!(compaction_progress(&status, 7).unwrap(), lines);
        status.erasures.get_or_insert_default().clean_number = 7;
        assert_eq!(compaction_progress(&status, 7), None);
    }
}
