//! Marks in production code for the simulation. In a release build they compile to nothing.
//!
//! - [`reached!`] marks a rare branch, so that a batch of simulated runs can report branches that
//!   no run reached.
//! - [`crash_point!`] marks a moment at which the simulation may cut the node's power. Use it where
//!   a random power cut would rarely hit: between a write and its sync, or in the middle of an
//!   install.
//! - [`planted!`] enables a deliberate bug, to prove that the simulation's judges would notice it.
//!   It is `false` unless a simulated build has the feature `planted` and the current run has
//!   selected that bug, or a test has called `with_planted`, which a release build lacks.
//! - [`unlucky!`] marks an optimization that may be skipped at any time. The simulation skips it
//!   now and then, to test that the code is correct without it. (FoundationDB calls this
//!   *buggify*.)
//!
//! Each name marks one place in the workspace and looks like `log.written-not-synced`: the part of
//! the system, then what happened. Planted bugs are an exception: their names have no dot, and one
//! bug may be planted in several places. `tests/names.rs` checks this.
//!
//! [`sizes`] has the limits that are smaller in a simulation.
#![forbid(unsafe_code)]

#[cfg(all(feature = "planted", not(madsim)))]
compile_error!("bugs are planted in simulated builds only (RUSTFLAGS=\"--cfg madsim\")");

#[cfg(madsim)]
pub mod simulated;
pub mod sizes;

/// Records that this branch was taken.
#[macro_export]
macro_rules! reached {
    ($name:literal) => {
        $crate::reached($name)
    };
}

/// Gives the simulation a chance to cut this node's power here. Await it: if the power is cut, the
/// future never completes.
#[macro_export]
macro_rules! crash_point {
    ($name:literal) => {
        $crate::crash_point($name)
    };
}

/// Whether the deliberate bug with this name is enabled in this simulated run or test.
#[macro_export]
macro_rules! planted {
    ($name:literal) => {
        $crate::planted($name)
    };
}

/// Whether the simulation picks the unlikely branch here. The code must be correct either way.
#[macro_export]
macro_rules! unlucky {
    ($name:literal) => {
        $crate::unlucky($name)
    };
}

/// See [`reached!`].
#[inline(always)]
pub fn reached(name: &'static str) {
    #[cfg(madsim)]
    simulated::count_reached(name);
    #[cfg(not(madsim))]
    let _ = name;
}

/// See [`crash_point!`].
#[inline(always)]
pub async fn crash_point(name: &'static str) {
    #[cfg(madsim)]
    if simulated::run_crash_hook(name) {
        std::future::pending::<()>().await;
    }
    #[cfg(not(madsim))]
    let _ = name;
}

/// See [`unlucky!`].
#[inline(always)]
pub fn unlucky(name: &'static str) -> bool {
    #[cfg(madsim)]
    return simulated::should_inject_fault(name);
    #[cfg(not(madsim))]
    {
        let _ = name;
        false
    }
}

/// See [`planted!`].
#[inline(always)]
pub fn planted(name: &'static str) -> bool {
    #[cfg(all(madsim, feature = "planted"))]
    return simulated::is_planted(name);
    #[cfg(all(debug_assertions, not(madsim)))]
    return PLANTED_IN_THREAD.get() == name;
    #[cfg(not(any(all(madsim, feature = "planted"), all(debug_assertions, not(madsim)))))]
    {
        let _ = name;
        false
    }
}

#[cfg(all(debug_assertions, not(madsim)))]
thread_local! {
    static PLANTED_IN_THREAD: std::cell::Cell<&'static str> = const { std::cell::Cell::new("") };
}

/// Runs a test of synchronous code with a bug planted in this thread. It depends on debug
/// assertions, because a feature would make Cargo compile every crate a second time for the tests.
#[cfg(all(debug_assertions, not(madsim)))]
pub fn with_planted<T>(name: &'static str, test: impl FnOnce() -> T) -> T {
    let outer = PLANTED_IN_THREAD.replace(name);
    let result = test();
    PLANTED_IN_THREAD.set(outer);
    result
}
