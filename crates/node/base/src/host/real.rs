//! The core count and the process statistics, from the operating system.

/// The number of cores to use, given the setting `limits.worker_threads`.
pub fn cores(worker_threads: usize) -> usize {
    match worker_threads {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        threads => threads,
    }
}

/// The text of a file in `/proc/self`.
pub fn read_proc_self_file(name: &str) -> Option<String> {
    std::fs::read_to_string(format!("/proc/self/{name}")).ok()
}
