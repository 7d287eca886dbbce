//! The bugs that can be planted (`cargo xtask sim --planted`) to check that the judges notice them.
//!
//! Each is a realistic bug that a review could miss. It is behind `planted!` at the place in the
//! production code where it would be made. It exists only in a simulated build with the feature
//! `planted`, and only in runs that select it.

/// A bug behind `holdfast_markers::planted!`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Planted {
    /// Its name in the sources.
    pub name: &'static str,
    /// What the code does wrong.
    pub what: &'static str,
    /// The judges that should notice.
    pub caught_by: &'static str,
    /// What a run needs to show it.
    pub needs: &'static str,
    /// The stored run that has these faults, if drawn runs hardly ever do. Seeds then vary only its
    /// timing and its requests.
    pub scenario: Option<&'static str>,
    /// The maximum number of seeds until a judge must notice it.
    pub within: u64,
}

/// All planted bugs.
pub const PLANTED: &[Planted] = &[
    Planted {
        name: "flush-reported-before-sync",
        what: "the log writer reports entries as durable once they are written, before they are synced",
        caught_by: "quorum, durability, leader completeness",
        needs: "writes; power cuts, best at `log.written-not-synced`, or slow syncs",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "vote-not-synced",
        what: "a vote is sent once it is queued, before it is synced",
        caught_by: "monotonic (the term goes back at a restart), election safety",
        needs: "power cut of a voter right after an election: at `leadership.changed`, or while its syncs are slow",
        scenario: None,
        within: 400,
    },
    Planted {
        name: "purge-mark-ahead",
        what: "the stored mark of a purge names the last entry of the log instead of the last purged one",
        caught_by: "replicas, process (a restarted node lacks entries)",
        needs: "a snapshot during writes",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "stale-follower-read",
        what: "a follower answers linearizable reads from its own state, without asking the leader",
        caught_by: "linearizability, order by tokens",
        needs: "reads through followers that lag: partitions, slow or lossy links, slow syncs, pauses",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "barrier-skipped",
        what: "a leader answers linearizable reads without confirming its leadership with a quorum",
        caught_by: "linearizability, order by tokens",
        needs: "a leader that is cut off or paused while another is elected, and that clients can still reach",
        scenario: None,
        within: 100,
    },
    Planted {
        name: "later-vote-overlooked",
        what: "a voter's answer confirms a leader even if the voter has voted in a later term",
        caught_by: "linearizability, order by tokens",
        needs: "a leader that is paused, or receives only answers, while another is elected, and that clients can still reach",
        scenario: None,
        within: 1_500,
    },
    Planted {
        name: "read-before-own-entry-committed",
        what: "a new leader uses the commit index from before its election, although more may be committed",
        caught_by: "linearizability, order by tokens",
        needs: "reads from a new leader that had not yet learned of the last commit",
        scenario: None,
        within: 1_500,
    },
    Planted {
        name: "round-answers-later-readers",
        what: "a quorum round also answers readers that arrived after it began",
        caught_by: "linearizability, order by tokens",
        needs: "a write that is acknowledged during a round, and a read of it on a lagging node",
        scenario: None,
        within: 2_000,
    },
    Planted {
        name: "hot-row-outlives-its-write",
        what: "a write does not invalidate the account or claim in memory",
        caught_by: "linearizability, order by tokens, exactly once (changes based on outdated reads)",
        needs: "a row that is read, changed and read again on one node",
        scenario: None,
        within: 5,
    },
    Planted {
        name: "early-row-is-stale",
        what: "a row that a request has read before the queue counts as unchanged after a write was applied",
        caught_by: "the replicas' check of each evaluation, linearizability",
        needs: "a write that is applied while another request for the same row waits",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "requests-of-one-account-out-of-order",
        what: "a request that waits for the disk is overtaken by later ones of its batch or import",
        caught_by: "order of the items of an import",
        needs: "slow reads, and two items for one account in one message",
        scenario: None,
        within: 400,
    },
    Planted {
        name: "leader-restored-before-reapplied",
        what: "a restarted leader continues without an election, and serves reads before it has reapplied its log",
        caught_by: "linearizability, durability (reads miss acknowledged writes), replicas",
        needs: "a power cut of the leader or of all nodes, a restart before an election timeout, and immediate reads",
        scenario: None,
        within: 400,
    },
    Planted {
        name: "request-record-forgotten-after-leader-change",
        what: "a new leader's first entry deletes the request records",
        caught_by: "exactly once, linearizability",
        needs: "a change of leader between a request and its retry: retry storms, late duplicates",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "refusal-not-recorded",
        what: "a refusal is returned but not stored under its request id",
        caught_by: "exactly once (an effect after a refusal)",
        needs: "a refused request that is sent again after its obstacle is gone: freed identifiers, undeletions",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "applied-id-written-apart",
        what: "the applied log id is written in a separate batch after the data",
        caught_by: "replicas (an entry applied twice), exactly once",
        needs: "power cuts during writes, so that the data survives and the id does not",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "claim-not-released",
        what: "a removed identifier keeps its claim",
        caught_by: "uniqueness (orphan claims), linearizability per identifier",
        needs: "identifiers that are removed, and requested for other accounts after the quarantine; no fault",
        scenario: None,
        within: 10,
    },
    Planted {
        name: "index-row-left-behind",
        what: "an account that changes or is purged keeps its index rows",
        caught_by: "search (rows that no account lists)",
        needs: "search indexes, and accounts that change; no fault",
        scenario: None,
        within: 10,
    },
    Planted {
        name: "absence-guard-dropped",
        what: "a plan guards only rows that exist, not those that are absent",
        caught_by: "uniqueness, exactly once, linearizability per identifier",
        needs: "a cluster whose upgrade from release 0.1.0 is unfinished, and concurrent creates with the same \
                identifier or the same request, while the unlikely branch `write.latches-skipped` is taken; otherwise \
                latches hide the bug",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "change-event-dropped-at-leader-change",
        what: "a new leader's change log begins at its own first entry, and the entry before that is lost",
        caught_by: "durability and feed: the change log has a gap in an account's revisions",
        needs: "a change of leader during writes, and no trimming of the change log since",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "changes-skipped-after-election",
        what: "a stream of changes that waits during an election continues after the entries applied since, not before them",
        caught_by: "feed (a change is missing)",
        needs: "an election, and writes right after it",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "last-change-repeated-after-snapshot",
        what: "after the accounts of a snapshot, a stream continues with the last entry that they include, not after it",
        caught_by: "feed (a change that the snapshot included comes again)",
        needs: "a snapshot during writes; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "complete-time-ahead-of-changes",
        what: "`complete_time` is that of the whole change log, although the stream has read only a part of it",
        caught_by: "feed (a change from before `complete_time` comes later)",
        needs: "a consumer that is more than one message behind; no fault",
        scenario: None,
        within: 10,
    },
    Planted {
        name: "double-apply-on-restart",
        what: "a batch is stored with the applied id of the batch before it",
        caught_by: "replicas",
        needs: "any restart during writes",
        scenario: None,
        within: 10,
    },
    Planted {
        name: "retry-after-failed-sync",
        what: "a failed sync is retried, and the second result is trusted",
        caught_by: "fail-stop, durability, quorum",
        needs: "failed syncs; for the loss itself, a later restart or power cut of that node",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "membership-lost-on-snapshot-install",
        what: "the membership of an installed snapshot is not stored",
        caught_by: "replicas (memberships differ), liveness (a node waits for a cluster it does not know)",
        needs: "an absence long enough for a snapshot, and a restart of that node after it",
        scenario: None,
        within: 300,
    },
    Planted {
        name: "damage-taken-for-absence",
        what: "a read of a damaged row returns that there is no such row",
        caught_by: "fail-stop (the disk has reported damage, and the node continues)",
        needs: "a bit flipped in a row that is read or written again",
        scenario: None,
        within: 300,
    },
    Planted {
        name: "doors-left-open-after-failure",
        what: "a node that must stop continues to serve until its process is ended",
        caught_by: "fail-stop (an answer after the disk's failure)",
        needs: "a failing disk, and stale reads",
        scenario: None,
        within: 100,
    },
    Planted {
        name: "memory-of-calls-kept",
        what: "each call leaks 256 KiB of memory",
        caught_by: "bounds (memory)",
        needs: "calls; no fault",
        scenario: None,
        within: 5,
    },
    Planted {
        name: "calls-leave-tasks-behind",
        what: "each call leaks a task that never ends",
        caught_by: "bounds (tasks)",
        needs: "calls; no fault",
        scenario: None,
        within: 5,
    },
    Planted {
        name: "half-an-install-accepted",
        what: "the applied id of a snapshot is stored, and its mark removed, before its rows are ingested",
        caught_by: "replicas, durability, uniqueness",
        needs: "a power cut during the install of a snapshot, at `install.cleared`, `install.partly-ingested` or \
                `install.ingested`",
        scenario: None,
        within: 300,
    },
    Planted {
        name: "backup-resumed-with-a-hole",
        what: "a backup that is continued leaves out the last file before the interruption",
        caught_by: "backups",
        needs: "a scheduled backup that is interrupted after its first file",
        scenario: None,
        within: 30,
    },
    Planted {
        name: "expiry-by-local-clock",
        what: "each replica expires request records by its own clock",
        caught_by: "replicas, exactly once",
        needs: "log time beyond the request window; clock offsets make it more likely",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "digest-of-request-ignored",
        what: "a request id that is reused with different content returns the outcome of the first request",
        caught_by: "exactly once, linearizability (an acknowledged write that never becomes visible)",
        needs: "a request id that is reused with different content; no fault",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "unknown-said-to-be-definite",
        what: "if the deadline passes after the proposal, the caller is told that nothing happened",
        caught_by: "exactly once, linearizability (an effect after a refusal)",
        needs: "short deadlines together with slow syncs, slow links or elections",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "lookup-without-recheck",
        what: "a look-up reads the claim during the barrier and the account after it, and does not compare them",
        caught_by: "linearizability per identifier, uniqueness (an answer that does not list the identifier)",
        needs: "identifiers that are moved and looked up at the same time, through lagging followers",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "overlay-outlives-its-term",
        what: "the leader still evaluates requests on rows that it proposed earlier, although their entries had no effect or belong to an earlier term",
        caught_by: "the guards that each replica checks (a panic)",
        needs: "an entry that fails or whose leader changes, and another change of the same records",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "entry-applied-without-its-predecessor",
        what: "an entry of the sequencer takes effect although the state is not the one that it was evaluated on",
        caught_by: "the guards that each replica checks (a panic), durability, uniqueness, exactly once",
        needs: "two entries in progress, while the unlikely branch `sequencer.entry-refused` is taken",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "answer-before-its-predecessor",
        what: "the recorded outcome of an earlier call is returned before the entry with the record is committed",
        caught_by: "linearizability, order, exactly once",
        needs: "the same request several times at once",
        scenario: None,
        within: 50,
    },
    Planted {
        name: "refused-by-old-rules",
        what: "a node refuses a caller by the rules that it has applied, without checking that they are the newest",
        caught_by: "clients (a caller cannot use a role that it has got)",
        needs: "a caller that gets a role, and then calls a follower that lags",
        scenario: None,
        within: 150,
    },
    Planted {
        name: "use-forgotten",
        what: "a secret that is stored again does not get the marks of its earlier use",
        caught_by: "logins (something that was used up is accepted)",
        needs: "a login, and the same secret written back or added again; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "totp-step-reused",
        what: "the time step of an authenticator app is accepted again",
        caught_by: "logins (something that was used up is accepted)",
        needs: "two logins with one time step; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "older-code-survives",
        what: "redeeming a code ends no other code",
        caught_by: "logins (a code that had ended is redeemed)",
        needs: "two codes with one purpose, both redeemed; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "code-survives-password",
        what: "a new password ends no code",
        caught_by: "logins (a code that had ended is redeemed)",
        needs: "a code that is redeemed after the password was changed; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "restriction-shortened",
        what: "a merge or a lockout keeps the earlier of two ends",
        caught_by: "logins (a restriction is shortened)",
        needs: "a merge of accounts with the same restriction, or a lockout of a restricted account; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "item-outlives-its-purge",
        what: "a purge leaves the account's inventory as it is",
        caught_by: "items (an item is read after the purge), item rows",
        needs: "the purge of an account with items; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "key-outlives-its-purge",
        what: "the pass after a purge removes the items, but not the claims on their unique keys",
        caught_by: "item rows",
        needs: "the purge of an account with a unique key; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "half-a-transfer",
        what: "a transaction reports the increment of its second part, but does not store it",
        caught_by: "items (the sum changes)",
        needs: "a transfer, and a read or another transfer; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "take-succeeds-twice",
        what: "a take returns the item, but does not delete it",
        caught_by: "items",
        needs: "a take, and another call for the same item; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "read-across-realms",
        what: "gets of items read the realm `default`, whichever they name",
        caught_by: "items",
        needs: "two realms with the same account ids and keys; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "expired-item-is-read",
        what: "reads show an expired item until a pass has removed its row",
        caught_by: "items",
        needs: "a read after an expiry and a later write; no fault",
        scenario: None,
        within: 20,
    },
    Planted {
        name: "jumped-clock-believed",
        what: "a leader uses its wall clock although it has jumped since it was last compared with others",
        caught_by: "liveness (every request id is older than the window), uniqueness (quarantines end early)",
        needs: "a leader's clock that jumps ahead by more than the window",
        scenario: None,
        within: 400,
    },
    Planted {
        name: "state-used-without-confirmation",
        what: "a node that has started or skipped an entry uses its state, and leaves the check to the next regular comparison",
        caught_by: "linearizability, order, durability (reads miss acknowledged writes)",
        needs: "a follower with a wrong state, and reads on it before the next comparison",
        scenario: Some("damaged-follower-while-a-voter-is-down"),
        within: 20,
    },
    Planted {
        name: "suspect-serves",
        what: "a node that knows that its state differs admits calls",
        caught_by: "suspects",
        needs: "a wrong state while a voter is down, and stale reads",
        scenario: Some("damaged-follower-while-a-voter-is-down"),
        within: 20,
    },
    Planted {
        name: "suspect-stands-for-election",
        what: "a node that knows that its state differs asks for votes and gives them",
        caught_by: "suspects",
        needs: "a wrong state while a voter is down, and a restart of the leader",
        scenario: Some("damaged-follower-while-a-voter-is-down"),
        within: 20,
    },
    Planted {
        name: "suspicion-forgotten-at-restart",
        what: "a node does not read its stored disputes",
        caught_by: "suspects",
        needs: "a wrong state while a voter is down, and a restart of the damaged node",
        scenario: Some("damaged-follower-while-a-voter-is-down"),
        within: 20,
    },
    Planted {
        name: "resumed-transfer-with-a-hole",
        what: "a snapshot continues one chunk too late, and its receiver does not count the rows",
        caught_by: "process (the member lacks rows on which a later entry was evaluated), replicas",
        needs: "a broken connection or a power cut of the receiver during a snapshot",
        scenario: Some("snapshot-resumed"),
        within: 20,
    },
    Planted {
        name: "snapshot-pings-impatient",
        what: "the connection of a snapshot ends as soon as the others if a ping is not answered",
        caught_by: "snapshots (the transfer begins again)",
        needs: "a pause of the network during a snapshot",
        scenario: Some("snapshot-across-a-pause"),
        within: 20,
    },
    Planted {
        name: "pass-ignores-open-view",
        what: "a pass rewrites the files while a view from before it is open, so they keep what that view can see",
        caught_by: "erasure (a clean member's disk has a marker)",
        needs: "a purge, and a pass during a slow read or a stream",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "pass-skips-the-log",
        what: "a pass rewrites the files although Raft's log still has the entries from before the purge",
        caught_by: "erasure (a clean member's disk has a marker)",
        needs: "a purge and a pass; no fault",
        scenario: None,
        within: 40,
    },
    Planted {
        name: "absent-member-counts-as-clean",
        what: "the leader counts only the members that answer",
        caught_by: "erasure (a clean member's disk has a marker)",
        needs: "a member that is down during a pass",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "gap-in-the-ledger-ignored",
        what: "a restore takes the entries of the ledger that it finds",
        caught_by: "restores",
        needs: "a lost file of the ledger",
        scenario: None,
        within: 40,
    },
    Planted {
        name: "merge-not-followed",
        what: "a restore purges the survivor again, but not the accounts that were merged into it later",
        caught_by: "restores",
        needs: "a restore of the moment before a merge; no fault",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "withdrawn-key-returns",
        what: "a restore does not repeat withdrawals",
        caught_by: "restores",
        needs: "a restore of a moment before a withdrawal; no fault",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "data-key-dropped-early",
        what: "the old data key is dropped after a visit that has sealed with it",
        caught_by: "erasure (secrets cannot be read), restores",
        needs: "a rotation, and a restart",
        scenario: None,
        within: 40,
    },
    Planted {
        name: "keys-used-before-all-have-them",
        what: "new keys take effect although a member has not opened them",
        caught_by: "keys",
        needs: "a rotation while one member lacks the new root key",
        scenario: None,
        within: 200,
    },
    Planted {
        name: "sent-counts-as-acknowledged",
        what: "an acknowledgement counts up to the newest change, not up to its cursor",
        caught_by: "receipts",
        needs: "a consumer that is behind; no fault",
        scenario: None,
        within: 40,
    },
    Planted {
        name: "replica-ignores-the-bound",
        what: "a read replica serves a stale read however old its state is",
        caught_by: "freshness",
        needs: "bounded reads from a replica that is cut off",
        scenario: Some("replicas-far-away"),
        within: 20,
    },
    Planted {
        name: "replica-ignores-the-token",
        what: "a read replica does not wait for the position of a token",
        caught_by: "freshness",
        needs: "reads with a token from a replica that lags",
        scenario: Some("replicas-far-away"),
        within: 20,
    },
    Planted {
        name: "staleness-understated",
        what: "the answer to a stale read names a tenth of its age",
        caught_by: "freshness",
        needs: "stale reads from a node that is cut off",
        scenario: Some("replicas-far-away"),
        within: 20,
    },
    Planted {
        name: "replica-gets-a-vote",
        what: "a read replica is promoted like any learner",
        caught_by: "votes",
        needs: "an operator who asks for it",
        scenario: Some("replicas-far-away"),
        within: 20,
    },
    Planted {
        name: "preferred-zone-ignored",
        what: "the leader never hands over to a preferred zone",
        caught_by: "zones",
        needs: "a leader in another zone; no fault",
        scenario: Some("replicas-far-away"),
        within: 20,
    },
    Planted {
        name: "refusal-overlooked",
        what: "voters wait for the election timeout although the leader's machine refuses connections",
        caught_by: "failover",
        needs: "a killed leader on a good network",
        scenario: Some("leader-killed-and-disks-emptied"),
        within: 20,
    },
    Planted {
        name: "emptied-node-keeps-its-id",
        what: "a node with an empty disk starts under its used id",
        caught_by: "empty disks",
        needs: "a lost disk with `automation.rebuild_empty`",
        scenario: Some("leader-killed-and-disks-emptied"),
        within: 20,
    },
    Planted {
        name: "founds-again",
        what: "an empty founder asks neither the backup place nor the nodes in `cluster.join`",
        caught_by: "one history, ready",
        needs: "a restored node that lists only itself as a founder, and loses its disk while it is cut off",
        scenario: Some("life-restored-and-emptied"),
        within: 20,
    },
    Planted {
        name: "expiry-by-stale-clock",
        what: "expiry goes by the log clock, although that has stood still",
        caught_by: "ready",
        needs: "reads that wait for the end of an outage",
        scenario: Some("life-with-outages-and-a-slow-link"),
        within: 20,
    },
    Planted {
        name: "append-times-out-on-slow-link",
        what: "a request with entries has a fixed time, however large it is",
        caught_by: "ready",
        needs: "a member that is megabytes behind on a slow link",
        scenario: Some("life-with-outages-and-a-slow-link"),
        within: 20,
    },
    Planted {
        name: "spared-stays-pending",
        what: "a restore skips the purge of a spared account, but leaves its deletion",
        caught_by: "nothing lost",
        needs: "a restore of a moment between a deletion and its purge",
        scenario: Some("life-spared-and-recovered"),
        within: 20,
    },
    Planted {
        name: "restore-forgets-deletion",
        what: "a restore does not repeat requests for deletion",
        caught_by: "nothing forgotten",
        needs: "a restore within the grace period",
        scenario: Some("life-restored-and-emptied"),
        within: 20,
    },
    Planted {
        name: "any-cursor-acknowledges",
        what: "a cursor counts for receipts although its stream has left out purges",
        caught_by: "receipts",
        needs: "a consumer that filters, or loses its cursor; no fault",
        scenario: Some("life-spared-and-recovered"),
        within: 20,
    },
    Planted {
        name: "stopped-caller-writes",
        what: "the writes of a stopped caller take effect",
        caught_by: "repair",
        needs: "a stopped caller; no fault",
        scenario: Some("life-repaired"),
        within: 20,
    },
    Planted {
        name: "etag-of-restriction-ignored",
        what: "AddRestriction ignores its etag",
        caught_by: "repair",
        needs: "a stale etag; no fault",
        scenario: Some("life-repaired"),
        within: 20,
    },
    Planted {
        name: "old-generation-mirrors",
        what: "an import mirrors although another process has taken over",
        caught_by: "mirror",
        needs: "a mirrored realm; no fault",
        scenario: Some("life-mirrored"),
        within: 20,
    },
    Planted {
        name: "mirrored-realm-takes-writes",
        what: "a mirrored realm takes ordinary changes",
        caught_by: "mirror",
        needs: "a mirrored realm; no fault",
        scenario: Some("life-mirrored"),
        within: 20,
    },
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The names in every `planted!("…")` of all other crates.
    fn in_sources() -> BTreeSet<String> {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut found = BTreeSet::new();
        let mut waiting = vec![crates];
        while let Some(directory) = waiting.pop() {
            for entry in fs::read_dir(directory).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    // These two crates only mention planted bugs.
                    if !path.ends_with("markers") && !path.ends_with("sim") {
                        waiting.push(path);
                    }
                } else if path.extension().is_some_and(|extension| extension == "rs") {
                    let text = fs::read_to_string(path).unwrap();
                    let names = text.split("planted!(\"").skip(1);
                    found.extend(names.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
                }
            }
        }
        found
    }

    #[test]
    fn the_table_is_what_the_sources_can_do() {
        let listed: BTreeSet<String> = PLANTED.iter().map(|bug| bug.name.to_owned()).collect();
        assert_eq!(listed.len(), PLANTED.len(), "each is listed once");
        assert_eq!(listed, in_sources());
    }
}
