//! A library for `LD_PRELOAD` that gives a process the slow clock of the module `clock`.
//!
//! It replaces the three functions of libc with which a node reads the time and waits for it.
//! jemalloc calls them while it initializes, so they must not allocate or lock. libfaketime does,
//! and is known to clash with jemalloc.
#![cfg(target_os = "linux")]
#![expect(unsafe_code, reason = "the library replaces functions of libc")]

mod clock;

use std::ffi::{CStr, c_int, c_long};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use libc::{clockid_t, epoll_event, timespec};

use crate::clock::{ORIGIN_VARIABLE, SLOWDOWN, slow_time};

type Syscall = unsafe extern "C" fn(c_long, ...) -> c_long;

/// libc's own `syscall`.
fn real_syscall() -> Syscall {
    static ADDRESS: AtomicUsize = AtomicUsize::new(0);
    if ADDRESS.load(Ordering::Relaxed) == 0 {
        // SAFETY: the name is a C string.
        let found = unsafe { libc::dlsym(libc::RTLD_NEXT, c"syscall".as_ptr()) };
        ADDRESS.store(found as usize, Ordering::Relaxed);
    }
    // SAFETY: libc defines that function, with this signature.
    unsafe { std::mem::transmute::<usize, Syscall>(ADDRESS.load(Ordering::Relaxed)) }
}

/// Aborts the process if the variable is missing, because the nodes' clocks would then disagree.
fn origin() -> Duration {
    static MILLIS: AtomicU64 = AtomicU64::new(0);
    if MILLIS.load(Ordering::Relaxed) == 0 {
        // SAFETY: the name is a C string, and so is the value unless it is null.
        let text = unsafe {
            let value = libc::getenv(ORIGIN_VARIABLE.as_ptr());
            (!value.is_null()).then(|| CStr::from_ptr(value))
        };
        let millis = text.and_then(|text| text.to_str().ok()?.parse().ok());
        MILLIS.store(millis.unwrap_or_else(|| std::process::abort()), Ordering::Relaxed);
    }
    Duration::from_millis(MILLIS.load(Ordering::Relaxed))
}

fn to_duration(time: &timespec) -> Duration {
    Duration::new(time.tv_sec.cast_unsigned(), time.tv_nsec as u32)
}

fn to_timespec(time: Duration) -> timespec {
    timespec {
        tv_sec: time.as_secs().try_into().unwrap_or(i64::MAX),
        tv_nsec: time.subsec_nanos().into(),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: these are the caller's arguments.
    if unsafe { real_syscall()(libc::SYS_clock_gettime, clock, time) } != 0 {
        return -1;
    }
    // SAFETY: the kernel has just written there.
    let time = unsafe { &mut *time };
    *time = to_timespec(match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => slow_time(origin(), to_duration(time)),
        _ => to_duration(time) / SLOWDOWN,
    });
    0
}

/// tokio's timers wait here.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    epoll: c_int,
    events: *mut epoll_event,
    count: c_int,
    millis: c_int,
) -> c_int {
    // A negative timeout, which means none, stays negative.
    let millis = millis.saturating_mul(SLOWDOWN.cast_signed());
    // SAFETY: these are the caller's arguments.
    unsafe { libc::epoll_pwait(epoll, events, count, millis, std::ptr::null()) }
}

/// The standard library's threads wait here, for a futex with a deadline on the monotonic clock.
/// libc's function is variadic. On x86-64 and AArch64, it takes its arguments like this one.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    first: c_long,
    operation: c_long,
    third: c_long,
    deadline: *const timespec,
    fifth: c_long,
    sixth: c_long,
) -> c_long {
    let is_wait =
        number == libc::SYS_futex && operation as c_int == libc::FUTEX_WAIT_BITSET | libc::FUTEX_PRIVATE_FLAG;
    let real_deadline = (is_wait && !deadline.is_null()).then(|| {
        // SAFETY: for this operation, the argument points to a `timespec`.
        to_timespec(to_duration(unsafe { &*deadline }).saturating_mul(SLOWDOWN))
    });
    let deadline = real_deadline.as_ref().map_or(deadline, std::ptr::from_ref);
    // SAFETY: these are the caller's arguments, and the new deadline outlives the call.
    unsafe { real_syscall()(number, first, operation, third, deadline, fifth, sixth) }
}
