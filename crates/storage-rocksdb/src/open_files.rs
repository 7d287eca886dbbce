//! How many files the store keeps open.
//!
//! A table that is not open costs several disk reads, because its filter and index are read again.
//! So the store should keep all its tables open. It may use half of the process's limit, and the
//! other half is for connections. A store with more tables still works, and warns that the limit
//! should be raised.

use holdfast_storage::engine::is_too_many_files_message;
use rustix::process::{Resource, getrlimit};

/// How to raise the limit; part of every message about it.
const RAISE_LIMIT_ADVICE: &str =
    "Raise the limit with `ulimit -n`, or with LimitNOFILE in systemd, and restart this node";

/// The process's limit on open files.
fn open_file_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The number of tables and blob files that the store keeps open.
pub(crate) fn open_tables_max() -> i32 {
    i32::try_from(open_file_limit() / 2).unwrap_or(i32::MAX)
}

/// A warning for the operator if the open-file limit is too low to keep `files` tables and blob
/// files open.
pub(crate) fn low_limit_warning(files: u64) -> Option<String> {
    low_limit_warning_for(open_file_limit(), files)
}

fn low_limit_warning_for(limit: u64, files: u64) -> Option<String> {
    (files > limit / 2).then(|| {
        format!(
            "reads are slow, because the store cannot keep its {files} files open: the limit on open files is {limit}, and \
             should be at least {}. {RAISE_LIMIT_ADVICE}",
            4 * files
        )
    })
}

/// The advice for the operator, if this operating system error says that the process has too many
/// open files.
pub(crate) fn too_many_files_remedy(message: &str) -> Option<String> {
    // "Too many open files in system" refers to the system-wide limit instead.
    let is_reached = is_too_many_files_message(message) && !message.contains("files in system");
    is_reached.then(|| {
        format!(
            "The process has reached its limit of {} open files, but the stored data is intact. {RAISE_LIMIT_ADVICE}",
            open_file_limit()
        )
    })
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::path::Path;

    use rustix::io::Errno;

    use super::*;
    use crate::errors::io_error;

    #[test]
    fn a_store_with_too_many_files_names_the_limit() {
        assert_eq!(low_limit_warning_for(1_024, 512), None);
        let said = low_limit_warning_for(1_024, 513).unwrap();
        assert!(said.contains("is 1024, and should be at least 2052"), "{said}");
    }

    #[test]
    fn a_failure_at_the_limit_names_it() {
        let said = |errno| io_error("reading", Path::new("000007.sst"), &io::Error::from(errno)).to_string();
        let named = format!("limit of {} open files", open_file_limit());
        assert!(said(Errno::MFILE).contains(&named), "{}", said(Errno::MFILE));
        assert!(!said(Errno::NFILE).contains(&named));
    }
}
