//! Delivers SIGINT, SIGHUP and SIGTERM through a channel, so that they shut the cloud down gracefully instead
//! of killing this process.

use std::{
    io::{Read as _, Write as _},
    os::{
        fd::{AsFd as _, BorrowedFd},
        unix::net::UnixStream,
    },
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, sync_channel},
    },
    thread,
    time::Duration,
};

use anyhow::Result;
use nix::{
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::signal::{SigSet, Signal},
};

/// Stops the services, and leaves the guests running.
pub(crate) const KEEP_GUESTS: Signal = Signal::SIGUSR1;
/// Replaces FiberLB without dropping connections.
const RELOAD: Signal = Signal::SIGUSR2;

static IS_RELOAD_PENDING: AtomicBool = AtomicBool::new(false);
static FIRST_SIGNAL: OnceLock<Signal> = OnceLock::new();
/// Receives a byte after each signal.
static SIGNAL_EVENTS: OnceLock<UnixStream> = OnceLock::new();

/// Blocks until a signal has been received, one of `events` is readable, or `timeout` has elapsed. May return
/// early.
pub(crate) fn wait(events: &[BorrowedFd<'_>], timeout: Duration) {
    let all_events = events.iter().copied().chain(SIGNAL_EVENTS.get().map(UnixStream::as_fd));
    let mut descriptors: Vec<_> = all_events.map(|event| PollFd::new(event, PollFlags::POLLIN)).collect();
    match poll(&mut descriptors, PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX)) {
        Ok(0) => {}
        Ok(_) => drop(SIGNAL_EVENTS.get().map(|mut stream| stream.read(&mut [0; 64]))),
        Err(_) => thread::sleep(timeout),
    }
}

/// Whether a reload was requested since the last call.
pub(crate) fn take_reload() -> bool {
    IS_RELOAD_PENDING.swap(false, Ordering::Relaxed)
}

/// Returns true if a shutdown signal has been received.
pub(crate) fn is_shutdown_requested() -> bool {
    FIRST_SIGNAL.get().is_some()
}

/// Returns true if the shutdown was requested with [`KEEP_GUESTS`].
pub(crate) fn keeps_guests() -> bool {
    FIRST_SIGNAL.get() == Some(&KEEP_GUESTS)
}

/// Blocks the handled signals and spawns a thread that forwards them to the returned channel. Must be called
/// before any other thread starts, so that all threads inherit the signal mask.
pub(crate) fn listen() -> Result<Receiver<Signal>> {
    let mut set = SigSet::empty();
    set.add(Signal::SIGINT);
    set.add(Signal::SIGTERM);
    set.add(KEEP_GUESTS);
    set.add(RELOAD);
    // Keep ignoring SIGHUP under `nohup`.
    if !is_ignored(Signal::SIGHUP) {
        set.add(Signal::SIGHUP);
    }
    set.thread_block()?;
    let (sender, receiver) = sync_channel(4);
    let (mut event_writer, event_reader) = UnixStream::pair()?;
    event_writer.set_nonblocking(true)?;
    event_reader.set_nonblocking(true)?;
    SIGNAL_EVENTS.get_or_init(|| event_reader);
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        while let Ok(signal) = set.wait() {
            if signal == RELOAD {
                IS_RELOAD_PENDING.store(true, Ordering::Relaxed);
            } else {
                FIRST_SIGNAL.get_or_init(|| signal);
                if sender.send(signal).is_err() {
                    return;
                }
            }
            // If the socket is full, it is readable already.
            event_writer.write_all(&[0]).ok();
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
