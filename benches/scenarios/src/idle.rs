//! Waits until the nodes of any store are idle, so that a load is not charged for background work
//! that the loads before it have caused.

use std::time::{Duration, Instant};

use clap::Args;

use crate::processes::Used;

/// Time between two readings. The kernel counts CPU time in steps of 10 ms.
const WINDOW: Duration = Duration::from_millis(400);
/// What all nodes together may use in a window and still be idle. Heartbeats and timers need less,
/// and a single compaction needs more.
const CPU_SECONDS_MAX: f64 = 0.08;
const WRITTEN_BYTES_MAX: u64 = 1 << 20;

/// Which nodes to wait for.
#[derive(Debug, Args)]
pub(crate) struct IdleArgs {
    /// Process id of each node.
    #[arg(long = "node-pid", required = true)]
    node_pids: Vec<u32>,
    /// Time limit in seconds. Nodes that are still busy then are reported, but are no error.
    #[arg(long, default_value_t = 60)]
    limit: u64,
}

/// Waits, and prints what the nodes used in that time.
pub(crate) fn run(args: &IdleArgs) -> Result<(), String> {
    let read = || Used::by(&args.node_pids).map_err(|why| format!("cannot read what the nodes use: {why}"));
    let began = Instant::now();
    let first = read()?;
    let mut last = first.clone();
    let state = loop {
        std::thread::sleep(WINDOW);
        let before = std::mem::replace(&mut last, read()?);
        if is_idle(Used::between(&before, &last)) {
            break "idle";
        }
        if began.elapsed().as_secs() >= args.limit {
            break "still busy";
        }
    };
    let used = Used::between(&first, &last);
    println!(
        "{state} after {:.1} s, with {:.1} s of CPU time and {} MiB written",
        began.elapsed().as_secs_f64(),
        used.cpu_seconds,
        used.written_bytes >> 20
    );
    Ok(())
}

fn is_idle(in_window: Used) -> bool {
    in_window.cpu_seconds <= CPU_SECONDS_MAX && in_window.written_bytes <= WRITTEN_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_compute_or_write_are_not_idle() {
        let used = |cpu_seconds, written_bytes| Used {
            cpu_seconds,
            written_bytes,
            ..Used::default()
        };
        assert!(is_idle(used(0.02, 16 << 10)), "heartbeats");
        assert!(!is_idle(used(0.4, 0)), "one busy core");
        assert!(
            !is_idle(used(0.02, 20 << 20)),
            "a compaction that waits for the disk"
        );
    }
}
