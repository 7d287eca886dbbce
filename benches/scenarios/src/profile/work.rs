//! Says which kind of work a sample belongs to, whichever stage it is in.

use super::{OTHER, Stack};

/// Each kind of work, and parts of the names of its threads and functions. The first kind that
/// matches wins: a check is also within a batch, and a login is also a write.
#[rustfmt::skip]
const KINDS: &[(&str, &[&str])] = &[
    ("compaction and flushes", &["rocksdb:low", "rocksdb:high"]),
    ("log entries and apply", &[
        "holdfast-sync", "holdfast-mark", "openraft", "holdfast_consensus::apply::StateMachine",
        "holdfast_consensus::log", "holdfast_consensus::network", "holdfast_storage_rocksdb::write",
    ]),
    ("expiry and other bulk work", &["holdfast-bulk", "holdfast-low", "holdfast_node_duties", "expire_session"]),
    ("sequencer", &["holdfast_node_shard::write::sequencer"]),
    ("logins", &["GetLoginRecord", "CompleteLogin", "login_rows", "record_login"]),
    ("session checks", &["LookupItem", "look_up_item", "lookup_cache"]),
    ("gets", &["GetAccount"]),
    ("slides and other writes", &[
        "SlideSession", "holdfast_node_shard::write", "holdfast_node_calls::mutations", "holdfast_accounts::evaluate",
    ]),
    // Their stacks do not show for which request they read.
    ("reader threads", &["holdfast_storage_rocksdb::blocking::run_read_jobs"]),
    ("read barriers", &["holdfast_consensus::reads"]),
    ("batches and transport", &["batched_calls", "BatchRe", "h2::", "hyper", "tonic"]),
];

pub(super) fn kind_of(stack: &Stack) -> &'static str {
    let names = || stack.functions.iter().chain([&stack.thread]);
    let matches = |part: &&str| names().any(|name| name.contains(part));
    let found = KINDS.iter().find(|(_, parts)| parts.iter().any(matches));
    found.map_or(OTHER, |(kind, _)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_of_a_file_counts_for_the_work_that_needs_it() {
        let kind = |thread: &str, callers: &[&str]| {
            let functions = ["rocksdb::RandomAccessFileReader::Read"].iter().chain(callers);
            kind_of(&Stack {
                thread: thread.to_owned(),
                functions: functions.map(|name| (*name).to_owned()).collect(),
                is_in_kernel: false,
            })
        };
        let batch = "holdfast_node_services::batched_calls::Batch::run_calls";
        let check = "holdfast_accounts::items::keys::look_up_item";
        assert_eq!(kind("holdfast", &[check, batch]), "session checks");
        assert_eq!(kind("holdfast", &[batch]), "batches and transport");
        assert_eq!(kind("rocksdb:low", &[]), "compaction and flushes");
        assert_eq!(kind("holdfast", &[]), OTHER);
    }
}
