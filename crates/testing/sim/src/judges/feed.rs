//! The change feed: a consumer receives each change exactly once and in log order, and its copy of
//! the accounts is then equal to the cluster's.
//!
//! *Property.* This holds for every way in which a consumer can have built its copy: from a
//! snapshot or from new changes only, in one stream or in many, each with the cursor of a message
//! that the consumer had stored. `complete_time` is never ahead of the changes delivered. The image
//! of an account never goes back. After a purge, a replay shows no personal data and no reasons.
//!
//! *Algorithm.* A consumer that restarts may continue after an earlier message than its last one.
//! So its messages form a tree, and each path from a root to a leaf is one copy. Along the path,
//! the revisions of an account must have no gap and no repetition. The changes are compared with
//! the change log on disk: their order, and whether any is missing before the last one delivered or
//! before `complete_time`.
//!
//! *What it cannot detect.* Missing changes of a stream that begins with new changes, if they come
//! before its first change and their requests were sent before its first message arrived. Changes
//! that the cluster no longer keeps are compared by their revisions only.

use std::collections::{BTreeMap, BTreeSet};

use super::Verdict;
use crate::history::{
    AccountView, ChangeKind, EndState, FeedChange, FeedMessage, FeedStart, History, Operation, State,
};

const JUDGE: &str = "feed";

/// A violation's message, and the ID of the call that made the affected change.
type FeedViolation = (String, Option<u64>);

/// Checks everything that consumers received.
pub fn check_change_feed(history: &History, ends: &[EndState]) -> Verdict {
    let mut verdict = Verdict::default();
    check_versions_never_regress(&history.feed, &mut verdict);
    // Use only one replica's final state, because the durability check verifies that all replicas
    // are equal.
    let Some(end) = ends.first() else {
        return verdict;
    };
    let log = ChangeLog::new(history, end);
    let continued: BTreeSet<usize> = history
        .feed
        .iter()
        .filter_map(|message| message.start.previous_message_index())
        .collect();
    for last in (0..history.feed.len()).filter(|at| !continued.contains(at)) {
        verdict.checked += 1;
        let path = message_chain_ending_at(&history.feed, last);
        if let Err((wrong, call)) = replay_messages(&path, &log) {
            let message = format!("consumer {}, up to message {last}: {wrong}", path[0].consumer);
            verdict.report_violation(JUDGE, message, call);
        }
    }
    verdict
}

/// A consumer must never receive an older version of an account than it already had, even after a
/// restart.
fn check_versions_never_regress(feed: &[FeedMessage], verdict: &mut Verdict) {
    let mut newest: BTreeMap<(u32, &str), u64> = BTreeMap::new();
    for (at, message) in feed.iter().enumerate() {
        for change in &message.changes {
            let image = &change.image;
            let newest = newest
                .entry((message.consumer, image.account.as_str()))
                .or_default();
            let wrong = if image.revision < change.revision.max(*newest) {
                "is too old"
            } else if !respects_erasure(change) {
                "shows data of a purged account"
            } else {
                *newest = image.revision;
                continue;
            };
            let message = format!(
                "consumer {}, message {at}: {change:?} {wrong}; revision {newest} was known",
                message.consumer
            );
            verdict.report_violation(JUDGE, message, []);
        }
    }
}

/// Returns `false` if the change still contains personal data although its account was purged.
fn respects_erasure(change: &FeedChange) -> bool {
    let AccountView {
        state,
        fingerprint,
        identifiers,
        ..
    } = &change.image;
    let is_last = matches!(change.kind, Some(ChangeKind::Purged | ChangeKind::Merged));
    let reason = change.has_reason && !is_last;
    *state != State::Deleted || fingerprint.is_empty() && identifiers.is_empty() && !reason
}

/// The change log at the end of the run.
struct ChangeLog<'h> {
    end: &'h EndState,
    /// The position in the log of each change, by account and revision.
    positions: BTreeMap<(&'h str, u64), usize>,
    /// The first call with each request id.
    calls: BTreeMap<&'h str, &'h Operation>,
}

impl<'h> ChangeLog<'h> {
    fn new(history: &'h History, end: &'h EndState) -> Self {
        let positions = end.changes.iter().enumerate();
        let mut calls = BTreeMap::new();
        for operation in &history.operations {
            if let Some(request_id) = &operation.request_id {
                calls.entry(request_id.as_str()).or_insert(operation);
            }
        }
        ChangeLog {
            end,
            positions: positions
                .map(|(position, change)| ((change.account.as_str(), change.revision), position))
                .collect(),
            calls,
        }
    }

    /// The first call of the request that made a change. `None` for purges and imports.
    fn first_call_behind_change(&self, position: usize) -> Option<&'h Operation> {
        let request_id = self.end.changes.get(position)?.request_id.as_deref()?;
        self.calls.get(request_id).copied()
    }

    /// The first change that was certainly made after this time, in simulated nanoseconds.
    fn first_change_after(&self, time: u64) -> usize {
        let is_later = |position: &usize| {
            self.first_call_behind_change(*position)
                .is_some_and(|call| call.invoked > time)
        };
        let count = self.end.changes.len();
        (0..count).find(is_later).unwrap_or(count)
    }
}

/// The message at index `last` and all messages that it continues from, oldest first.
fn message_chain_ending_at(feed: &[FeedMessage], last: usize) -> Vec<&FeedMessage> {
    let previous = |at: &usize| feed[*at].start.previous_message_index();
    let mut path: Vec<&FeedMessage> = std::iter::successors(Some(last), previous)
        .map(|at| &feed[at])
        .collect();
    path.reverse();
    path
}

/// Builds a copy of the accounts from these messages, as a consumer does, and checks each step.
fn replay_messages<'h>(path: &[&'h FeedMessage], log: &ChangeLog<'h>) -> Result<(), FeedViolation> {
    let from_snapshot = path[0].start == FeedStart::Snapshot;
    let mut copy: BTreeMap<&'h str, &'h FeedChange> = BTreeMap::new();
    // The position in the log of the last change delivered.
    let mut newest = None;
    // All changes before this log position have been delivered, or precede the stream's start.
    let mut delivered = if from_snapshot {
        0
    } else {
        log.first_change_after(path[0].received)
    };
    for message in path.iter().copied() {
        for change in &message.changes {
            let known = copy.insert(change.image.account.as_str(), change);
            check_no_revision_skipped(change, known, from_snapshot)?;
            if let Some(position) = locate_change_and_check_order(newest, change, log)? {
                newest = Some(position);
                delivered = delivered.min(position);
            }
        }
        let Some(complete_ms) = message.complete_ms else {
            continue;
        };
        while let Some(next) = log.end.changes.get(delivered)
            && (next.time_ms < complete_ms || newest >= Some(delivered))
        {
            let known = copy.get(next.account.as_str());
            if known.is_none_or(|known| known.revision < next.revision) {
                let wrong =
                    format!("{next:?} is missing, but everything before {complete_ms} ms was delivered");
                return Err((wrong, log.first_call_behind_change(delivered).map(|call| call.id)));
            }
            delivered += 1;
        }
    }
    let has_everything = delivered == log.end.changes.len() && (from_snapshot || newest.is_some());
    if has_everything {
        check_consumer_matches_end_state(&copy, from_snapshot, log.end)?;
    }
    Ok(())
}

/// Checks that the feed delivers an account's revisions without a gap. The first revision must come
/// from the feed's initial snapshot or from the account's creation.
fn check_no_revision_skipped(
    change: &FeedChange,
    known: Option<&FeedChange>,
    from_snapshot: bool,
) -> Result<(), FeedViolation> {
    let follows = match (known, change.kind) {
        (None, None) => from_snapshot,
        (None, Some(_)) => !from_snapshot || change.revision == 1,
        (Some(_), None) => false,
        (Some(known), Some(_)) => change.revision == known.revision + 1,
    };
    if follows {
        return Ok(());
    }
    let known = known.map(|known| known.revision);
    Err((format!("{change:?} came after revision {known:?}"), None))
}

/// Returns a change's position in the change log, and checks that it comes after `newest`. Returns
/// `None` for an account from the initial snapshot, and for a change that the log no longer keeps.
fn locate_change_and_check_order(
    newest: Option<usize>,
    change: &FeedChange,
    log: &ChangeLog<'_>,
) -> Result<Option<usize>, FeedViolation> {
    let Some(kind) = change.kind else {
        return Ok(None);
    };
    let position = log
        .positions
        .get(&(change.image.account.as_str(), change.revision))
        .copied();
    let is_right = match position {
        Some(position) => newest < Some(position) && log.end.changes[position].kind == kind,
        None => newest.is_none() && log.end.changes_from > 0,
    };
    if is_right {
        return Ok(position);
    }
    let before = newest.map(|newest| &log.end.changes[newest]);
    let wrong = format!("{change:?} came after {before:?}, which is not so in the change log");
    Err((
        wrong,
        position
            .and_then(|position| log.first_call_behind_change(position))
            .map(|call| call.id),
    ))
}

/// Checks that the copy of a consumer that has received every change equals the final accounts.
fn check_consumer_matches_end_state(
    copy: &BTreeMap<&str, &FeedChange>,
    from_snapshot: bool,
    end: &EndState,
) -> Result<(), FeedViolation> {
    for row in &end.accounts {
        let known = copy.get(row.account.as_str()).map(|change| &change.image);
        if known != Some(row) && (known.is_some() || from_snapshot) {
            return Err((
                format!("at the end, the copy has {known:?} instead of {row:?}"),
                None,
            ));
        }
    }
    Ok(())
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;
    use crate::history::Change;
    use crate::judges::testing::*;

    const CREATED: Option<ChangeKind> = Some(ChangeKind::Created);
    const UPDATED: Option<ChangeKind> = Some(ChangeKind::Updated);

    /// Two accounts, each created and then updated. The changes are a millisecond apart.
    fn end_state() -> EndState {
        let changes = [("a", 1), ("b", 1), ("a", 2), ("b", 2)];
        let changes = (1..).zip(changes).map(|(position, (account, revision))| Change {
            position,
            time_ms: position,
            account: account.into(),
            revision,
            kind: match revision {
                1 => ChangeKind::Created,
                _ => ChangeKind::Updated,
            },
            request_id: Some(format!("r{position}")),
        });
        EndState {
            accounts: vec![view("a", 2, "f", &[]), view("b", 2, "f", &[])],
            changes: changes.collect(),
            ..EndState::default()
        }
    }

    /// A message with these changes: what happened, the account and its revision.
    fn message(
        start: FeedStart,
        changes: &[(Option<ChangeKind>, &str, u64)],
        complete_ms: Option<u64>,
    ) -> FeedMessage {
        let changes = changes.iter().map(|(kind, account, revision)| FeedChange {
            revision: *revision,
            kind: *kind,
            has_reason: false,
            image: view(account, *revision, "f", &[]),
        });
        FeedMessage {
            consumer: 1,
            received: 10,
            start,
            changes: changes.collect(),
            cursor: Vec::new(),
            complete_ms,
        }
    }

    fn judge_rejects(feed: Vec<FeedMessage>) -> bool {
        let history = History {
            feed,
            ..History::default()
        };
        !check_change_feed(&history, &[end_state()]).violations.is_empty()
    }

    #[test]
    fn a_copy_from_a_snapshot_has_every_change_once() {
        use FeedStart::{After, Snapshot};
        let judged = |last: &[(Option<ChangeKind>, &str, u64)]| {
            judge_rejects(vec![
                message(Snapshot, &[(None, "a", 1)], None),
                message(After(0), &[(None, "b", 1)], Some(2)),
                message(After(1), last, Some(4)),
            ])
        };
        assert!(!judged(&[(UPDATED, "a", 2), (UPDATED, "b", 2)]));
        assert!(judged(&[(UPDATED, "b", 2), (UPDATED, "a", 2)]), "wrong order");
        assert!(judged(&[(UPDATED, "b", 2)]), "a change is missing");
        let again = [(CREATED, "b", 1), (UPDATED, "a", 2), (UPDATED, "b", 2)];
        assert!(judged(&again), "the snapshot already included a change");
        assert!(
            judged(&[(None, "a", 2), (UPDATED, "b", 2)]),
            "an account came twice"
        );
        assert!(judged(&[(CREATED, "a", 2), (UPDATED, "b", 2)]), "wrong kind");
        assert!(judged(&[(UPDATED, "a", 2), (UPDATED, "b", 2), (UPDATED, "b", 3)]));
    }

    #[test]
    fn a_restarted_consumer_receives_the_changes_after_its_cursor_again() {
        use FeedStart::{After, Snapshot};
        let all = [(UPDATED, "a", 2), (UPDATED, "b", 2)];
        let feed = |again: &[(Option<ChangeKind>, &str, u64)]| {
            vec![
                message(Snapshot, &[(None, "a", 1), (None, "b", 1)], Some(2)),
                message(After(0), &all, Some(4)),
                message(After(0), again, Some(4)),
            ]
        };
        assert!(!judge_rejects(feed(&all)));
        assert!(judge_rejects(feed(&all[1..])));
    }

    #[test]
    fn a_message_is_not_complete_before_its_changes_are_delivered() {
        use FeedStart::{After, Snapshot};
        let feed = |complete_ms| {
            vec![
                message(Snapshot, &[(None, "a", 1), (None, "b", 1)], Some(complete_ms)),
                message(After(0), &[(UPDATED, "a", 2), (UPDATED, "b", 2)], Some(4)),
            ]
        };
        assert!(!judge_rejects(feed(3)));
        assert!(judge_rejects(feed(4)));
    }

    #[test]
    fn a_stream_of_new_changes_has_all_that_were_requested_later() {
        let judged = |changes: &[(Option<ChangeKind>, &str, u64)]| {
            let mut history = History::default();
            // The first message arrives at time 10.
            for (time, account) in [(1, "a"), (2, "b"), (20, "a"), (30, "b")] {
                history.unknown((time, time + 1), update(account, "f"));
            }
            history.feed = vec![
                message(FeedStart::Now, &[], Some(2)),
                message(FeedStart::After(0), changes, Some(5)),
            ];
            check_change_feed(&history, &[end_state()]).violations.len()
        };
        assert_eq!(judged(&[(UPDATED, "a", 2), (UPDATED, "b", 2)]), 0);
        assert_eq!(judged(&[(UPDATED, "b", 2)]), 1);
        assert_eq!(judged(&[]), 1);
    }

    #[test]
    fn images_do_not_go_back_and_show_nothing_of_purged_accounts() {
        let judged = |second: FeedChange| {
            let mut feed = vec![
                message(FeedStart::Now, &[(UPDATED, "a", 2)], None),
                message(FeedStart::Now, &[], None),
            ];
            feed[1].changes.push(second);
            let history = History {
                feed,
                ..History::default()
            };
            check_change_feed(&history, &[]).violations.len()
        };
        let change = |revision, fingerprint: &str, state, has_reason| FeedChange {
            revision: 1,
            kind: CREATED,
            has_reason,
            image: AccountView {
                state,
                ..view("a", revision, fingerprint, &[])
            },
        };
        assert_eq!(judged(change(2, "f", State::Active, true)), 0);
        assert_eq!(judged(change(1, "f", State::Active, true)), 1);
        assert_eq!(judged(change(3, "", State::Deleted, false)), 0);
        assert_eq!(judged(change(3, "", State::Deleted, true)), 1);
        assert_eq!(judged(change(3, "f", State::Deleted, false)), 1);
    }
}
