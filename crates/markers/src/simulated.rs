//! The state that the marker macros, such as `reached!`, use in a simulation. It can be global,
//! because a process runs only one simulation.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Decides whether a node loses power at this crash point. The hook cuts the power itself before it
/// returns `true`.
pub type CrashHook = Box<dyn FnMut(&'static str) -> bool + Send>;

/// A callback that decides whether the fault injection point [`unlucky!`](crate::unlucky!) with
/// this name returns `true` this time.
pub type FaultInjectionHook = Box<dyn FnMut(&'static str) -> bool + Send>;

static REACHED_COUNTS: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());
static CRASH_HOOK: Mutex<Option<CrashHook>> = Mutex::new(None);
static FAULT_INJECTION_HOOK: Mutex<Option<FaultInjectionHook>> = Mutex::new(None);
#[cfg(feature = "planted")]
static PLANTED_BUG: Mutex<Option<String>> = Mutex::new(None);

/// Sets the hook that decides whether a node loses power at a crash point.
pub fn set_crash_hook(hook: CrashHook) {
    *lock(&CRASH_HOOK) = Some(hook);
}

/// Sets the hook that decides when [`unlucky!`](crate::unlucky!) is true. Without a hook,
/// `unlucky!` is always `false`.
pub fn set_fault_injection_hook(hook: FaultInjectionHook) {
    *lock(&FAULT_INJECTION_HOOK) = Some(hook);
}

/// How often each branch marker and crash point has been reached so far, and how often each
/// `unlucky!` was true.
pub fn counts() -> BTreeMap<&'static str, u64> {
    lock(&REACHED_COUNTS).clone()
}

/// Enables the deliberate bug with this name for the rest of this process.
#[cfg(feature = "planted")]
pub fn plant(name: &str) {
    *lock(&PLANTED_BUG) = Some(name.to_owned());
}

#[cfg(feature = "planted")]
pub(crate) fn is_planted(name: &str) -> bool {
    lock(&PLANTED_BUG).as_deref() == Some(name)
}

pub(crate) fn count_reached(name: &'static str) {
    *lock(&REACHED_COUNTS).entry(name).or_default() += 1;
}

pub(crate) fn run_crash_hook(name: &'static str) -> bool {
    count_reached(name);
    // The hook is taken out of the mutex while it runs, because the hook itself may reach another
    // crash point.
    let Some(mut hook) = lock(&CRASH_HOOK).take() else {
        return false;
    };
    let cut = hook(name);
    lock(&CRASH_HOOK).get_or_insert(hook);
    cut
}

pub(crate) fn should_inject_fault(name: &'static str) -> bool {
    let unlucky = lock(&FAULT_INJECTION_HOOK)
        .as_mut()
        .is_some_and(|hook| hook(name));
    if unlucky {
        count_reached(name);
    }
    unlucky
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
