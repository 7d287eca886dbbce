//! The cores, the threads and the process of a node, and what replaces them in a simulation.

#[cfg(not(madsim))]
mod real;
#[cfg(madsim)]
mod simulated;
#[cfg(not(madsim))]
mod threads;

#[cfg(not(madsim))]
pub use self::real::{cores, read_proc_self_file};
#[cfg(madsim)]
pub use self::simulated::{Threads, cores, read_proc_self_file, yield_cpu};
#[cfg(not(madsim))]
pub use self::threads::{Threads, yield_cpu};
