//! Ctrl-C, a closed terminal and SIGTERM, one after the other, so that they end the cloud in good order and not this process at once.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, sync_channel},
    },
    thread,
};

use anyhow::Result;
use nix::sys::signal::{SigSet, Signal};

/// Stops the services, and leaves the guests running.
pub(crate) const KEEP_GUESTS: Signal = Signal::SIGUSR1;
/// Replaces FiberLB without dropping connections.
const RELOAD: Signal = Signal::SIGUSR2;

static IS_RELOAD_PENDING: AtomicBool = AtomicBool::new(false);
static FIRST: OnceLock<Signal> = OnceLock::new();

/// Whether a reload was requested since the last call.
pub(crate) fn take_reload() -> bool {
    IS_RELOAD_PENDING.swap(false, Ordering::Relaxed)
}

/// Whether any signal has come.
pub(crate) fn has_come() -> bool {
    FIRST.get().is_some()
}

/// Whether [`KEEP_GUESTS`] has come.
pub(crate) fn keeps_guests() -> bool {
    FIRST.get() == Some(&KEEP_GUESTS)
}

/// Takes these signals away from every thread, and hands them over one by one. It comes before any other thread is started.
///
/// # Errors
/// When there is no thread for them.
pub(crate) fn listen() -> Result<Receiver<Signal>> {
    let mut set = SigSet::empty();
    set.add(Signal::SIGINT);
    set.add(Signal::SIGTERM);
    set.add(KEEP_GUESTS);
    set.add(RELOAD);
    // Under `nohup`, a closed terminal stops nothing.
    if !is_ignored(Signal::SIGHUP) {
        set.add(Signal::SIGHUP);
    }
    set.thread_block()?;
    let (sender, receiver) = sync_channel(4);
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        while let Ok(signal) = set.wait() {
            if signal == RELOAD {
                IS_RELOAD_PENDING.store(true, Ordering::Relaxed);
                continue;
            }
            FIRST.get_or_init(|| signal);
            if sender.send(signal).is_err() {
                return;
            }
        }
    })?;
    Ok(receiver)
}

fn is_ignored(signal: Signal) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u64::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    mask.is_some_and(|mask| mask & (1 << (signal as i32 - 1)) != 0)
}
