//! Finds the `reached!`, `crash_point!` and `unlucky!` marks, and the kinds of fault, that no run
//! has reached.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use super::{ErrorMessage, Totals};

/// Coverage marks that runs are not expected to reach: the mark, the reason, and where it is tested
/// instead.
const UNREACHABLE_MARKS: &[(&str, &str, &str)] = &[
    (
        "barrier.index-never-committed",
        "a leader must give a follower's reader the index of an uncommitted entry, and fail before any other node has that entry; one run in thousands",
        "crates/consensus/src/reads/barrier.rs: an_index_that_is_never_committed_is_not_waited_for",
    ),
    (
        "clock.leap-confirmed",
        "all nodes must be off for more than a minute, and no outage is that long",
        "crates/node/server/tests/clocks.rs: an_outage_of_hours_confirms_itself",
    ),
    (
        "write.request-expired-at-apply",
        "the log clock would have to pass a tenth of a request window between evaluation and apply; the shortest window is \
         a minute, and no trusted clock jumps by seconds",
        "crates/domain/machine/tests/story.rs: expiry_of_requests",
    ),
    (
        "machine.request-below-floor",
        "the log clock would have to pass a tenth of a request window between evaluation and apply, as for \
         write.request-expired-at-apply",
        "crates/domain/machine/tests/story.rs: expiry_of_requests",
    ),
    (
        "membership.leader-is-no-member",
        "a leader confirms its leadership before it changes the membership, and one that removed itself has stepped down by \
         then; this is a second check behind that",
        "crates/consensus/tests/cluster.rs: a_leader_that_removed_itself_makes_no_more_changes",
    ),
    (
        "peer.stranger-refused",
        "the initial members tell a node of another cluster that it does not belong to them, so it stops before it sends Raft \
         messages",
        "crates/consensus/tests/cluster.rs: directories_and_peers_of_other_clusters_are_refused",
    ),
    (
        "peer.wiped-refused",
        "a node that lost its directory sends nothing before it is told to stop; this check is for swapped directories",
        "crates/consensus/src/disk/identity.rs: a_directory_is_remembered_over_restarts_and_another_is_refused",
    ),
    (
        "account.purge-not-due-any-more",
        "a deletion must be undone while its purge is in progress; one run in thousands",
        "crates/domain/accounts/tests/scripts/delete_undelete_purge.txt",
    ),
    (
        "log.failed-elsewhere-during-sync",
        "something else must fail during a successful sync; one run in thousands",
        "crates/consensus/src/log/store.rs: nothing_is_reported_after_a_failure_elsewhere",
    ),
    (
        "apply.silent-after-failure",
        "the node must fail between the sync of the log and the apply; one run in thousands",
        "crates/consensus/src/apply/mod.rs: nothing_is_applied_after_a_failure",
    ),
    (
        "engine.closed-after-failure",
        "each writer checks first whether the node has failed; the failure must come between that check and the write",
        "crates/consensus/src/fail_stop.rs: a_node_that_failed_for_another_reason_writes_nothing",
    ),
    (
        "log.purged-before-it-was-sent",
        "openraft purges nothing that a stream may still read; this is a second check behind that",
        "crates/consensus/src/log/store.rs: entries_can_be_read_while_the_disk_hangs_and_never_once_truncated",
    ),
    (
        "peer.unknown-without-data",
        "a node of another cluster or a former member must contact a node that has just started; one run in thousands",
        "crates/consensus/tests/cluster.rs: a_node_without_data_ignores_candidates_that_do_not_know_its_directory",
    ),
    (
        "roster.waits-for-who-voted",
        "an initial member must ask between another one's vote and its first entry",
        "nowhere: it only chooses a message",
    ),
    (
        "start.others-founded-first",
        "another initial member must create the cluster between this one's last check and its own attempt; one run in a thousand",
        "crates/consensus/tests/one_node.rs: a_group_is_initialized_only_once",
    ),
    (
        "claim.in-an-older-form",
        "only accounts that release 0.1.0 stored have claims in an older form",
        "crates/domain/accounts/tests/version1.rs",
    ),
    (
        "leadership.another-took-over",
        "a member other than the chosen one must win an election during a transfer; one run in thousands",
        "nowhere: the caller learns that the outcome is unknown",
    ),
    (
        "log.no-room-for-a-receiver",
        "a disk must be nearly full while another member installs a snapshot",
        "crates/consensus/src/group/maintenance.rs: the_log_behind_a_snapshot_is_kept_for_its_receiver",
    ),
    (
        "snapshot.install-rests",
        "an installation must stop for ten minutes, and a run is shorter",
        "nowhere: the leader sends the snapshot again",
    ),
    (
        "snapshot.no-room",
        "a disk must be nearly full at the moment when its node needs a snapshot",
        "crates/consensus/tests/snapshots.rs: a_disk_that_is_too_small_is_refused_before_any_row_is_sent",
    ),
    (
        "snapshot.second-refused",
        "two leaders must send a snapshot to one member at the same moment; one run in thousands",
        "nowhere: the second leader tries again",
    ),
    (
        "snapshot.not-flushed-in-time",
        "syncs must hang at that moment for longer than the operator waits; one run in thousands",
        "crates/consensus/tests/one_node.rs",
    ),
];

/// All marks in the sources (`reached!("…")`, `crash_point!("…")` and `unlucky!("…")`), with the
/// files that contain them.
///
/// # Errors
/// If the sources cannot be read. The program must run on the machine where it was built.
pub fn all_coverage_marks() -> Result<BTreeMap<String, String>, ErrorMessage> {
    let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut found = BTreeMap::new();
    let mut directories = vec![crates.clone()];
    while let Some(directory) = directories.pop() {
        let entries =
            fs::read_dir(&directory).map_err(|why| format!("cannot read {}: {why}", directory.display()))?;
        for entry in entries {
            let path = entry.map_err(|why| why.to_string())?.path();
            if path.is_dir() {
                // Skip these directories: they mention the coverage macros, but are not production
                // code.
                if !path.ends_with("markers") && !path.ends_with("sim") && !path.ends_with("tests") {
                    directories.push(path);
                }
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path)
                    .map_err(|why| format!("cannot read {}: {why}", path.display()))?;
                let name = path.strip_prefix(&crates).unwrap_or(&path).display().to_string();
                for mark in coverage_marks_in(&text) {
                    found.insert(mark.to_owned(), name.clone());
                }
            }
        }
    }
    Ok(found)
}

fn coverage_marks_in(text: &str) -> impl Iterator<Item = &str> {
    ["reached!(", "crash_point!(", "unlucky!("]
        .into_iter()
        .flat_map(move |call| {
            text.split(call)
                .skip(1)
                .filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next())
        })
}

/// Lists the coverage marks (such as `reached!`) that no run reached, and the faults in `varieties`
/// that never happened. Each gets one line, with the known reason if there is one.
///
/// # Errors
/// If the sources cannot be read.
pub fn coverage_gaps(totals: &Totals, varieties: &BTreeSet<String>) -> Result<Vec<String>, ErrorMessage> {
    let mut lines: Vec<String> = all_coverage_marks()?
        .into_iter()
        .filter(|(mark, _)| !totals.reached.contains_key(mark))
        .map(
            |(mark, file)| match UNREACHABLE_MARKS.iter().find(|(name, ..)| *name == mark) {
                Some((_, why, tested)) => {
                    format!("not expected here: {mark} ({file}): {why}; tested in {tested}")
                }
                None => format!("never reached: {mark} ({file})"),
            },
        )
        .collect();
    lines.extend(
        varieties
            .iter()
            .filter(|variety| !totals.faults.contains_key(*variety))
            .map(|variety| format!("never happened: {variety}")),
    );
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_found_with_and_without_line_breaks() {
        let text = "reached!(\"a.b\"); x(crash_point!(\n    \"c.d\"\n).await) reached!(other)";
        assert_eq!(coverage_marks_in(text).collect::<Vec<_>>(), ["a.b", "c.d"]);
    }

    #[test]
    fn the_sources_have_marks() {
        let marks = all_coverage_marks().unwrap();
        assert!(marks.len() > 50);
        for (mark, ..) in UNREACHABLE_MARKS {
            assert!(marks.contains_key(*mark), "there is no mark {mark}");
        }
    }
}
