//! The memory and the CPU time of this process, as Linux reports them. See proc(5).

use holdfast_node_base::host;
use tokio::time::Instant;

/// The unit of CPU time in `/proc` (`USER_HZ`), whatever the kernel's own tick is.
const TICKS_PER_SECOND: f64 = 100.0;

/// The resources that the process used at the last measurement. `None`: the OS does not report it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ProcessUsage {
    pub(super) memory_bytes: Option<u64>,
    /// CPU seconds per second since the previous measurement.
    pub(super) cpu_cores: Option<f64>,
    ticks: Option<(u64, Instant)>,
}

impl ProcessUsage {
    /// Takes the next measurement.
    pub(super) fn measure(self) -> Self {
        let ticks = cpu_ticks();
        ProcessUsage {
            memory_bytes: resident_bytes(),
            cpu_cores: ticks.zip(self.ticks).map(|(now, (before, at))| {
                now.saturating_sub(before) as f64 / TICKS_PER_SECOND / at.elapsed().as_secs_f64()
            }),
            ticks: ticks.map(|ticks| (ticks, Instant::now())),
        }
    }
}

fn resident_bytes() -> Option<u64> {
    let status = host::read_proc_self_file("status")?;
    let kib = status.split_once("VmRSS:")?.1.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? << 10)
}

fn cpu_ticks() -> Option<u64> {
    let stat = host::read_proc_self_file("stat")?;
    // The fields `utime` and `stime`. The program's name before them may contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| ticks.parse::<u64>().ok()).sum()
}
