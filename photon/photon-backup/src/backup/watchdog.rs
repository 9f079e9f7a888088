//! Ends a command that makes no progress, so that other backups and restores get the data directory's lock.
//!
//! Any other thread may be stuck in a system call, as on a lost NFS server. The watchdog's thread therefore
//! records the failure and releases the lock itself, before it ends the process.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{self, RecvTimeoutError, SyncSender},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::Result;
use photon_up::admin::Workspace;

use super::{cloud, pace};

const DEFAULT_TIMEOUT_S: u64 = 300;
/// Opening a target reads only a few small files.
const OPENING_TIMEOUT_S: u64 = 60;

static TIMEOUT_S: AtomicU64 = AtomicU64::new(0);
static IS_OPENING: AtomicBool = AtomicBool::new(false);

/// Watches this process until it is dropped.
pub(super) struct Watchdog(Option<(SyncSender<()>, JoinHandle<()>)>);

impl Watchdog {
    /// After a stall, `report` gets the error message.
    pub(super) fn start(workspace: Arc<Workspace>, report: fn(&str)) -> Result<Self> {
        let (stop, stopped) = mpsc::sync_channel(0);
        let thread = thread::Builder::new().name("watchdog".to_owned()).spawn(move || {
            // Counting ticks leaves out the time during which the process was suspended.
            let mut idle_s = 0;
            while stopped.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                idle_s = if pace::take_progress() { 0 } else { idle_s + 1 };
                if idle_s >= timeout_s() {
                    end_process(&workspace, idle_s, report);
                }
            }
        })?;
        Ok(Self(Some((stop, thread))))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            thread.join().ok();
        }
    }
}

/// Sets how long the process may be without progress. 0 selects the defaults.
pub(super) fn set_timeout_s(timeout_s: u64) {
    pace::record_progress();
    TIMEOUT_S.store(timeout_s, Ordering::Relaxed);
}

/// Awaits the opening of a target under the shorter default timeout.
pub(super) async fn opening<T>(work: impl Future<Output = T>) -> T {
    pace::record_progress();
    IS_OPENING.store(true, Ordering::Relaxed);
    let output = work.await;
    IS_OPENING.store(false, Ordering::Relaxed);
    output
}

fn timeout_s() -> u64 {
    match TIMEOUT_S.load(Ordering::Relaxed) {
        0 if IS_OPENING.load(Ordering::Relaxed) => OPENING_TIMEOUT_S,
        0 => DEFAULT_TIMEOUT_S,
        timeout_s => timeout_s,
    }
}

#[allow(clippy::disallowed_methods, reason = "the main thread may never return")]
fn end_process(workspace: &Workspace, idle_s: u64, report: fn(&str)) -> ! {
    let message =
        format!("no progress for {idle_s} s; check that the target responds, or raise --stall-timeout");
    cloud::end_stalled_run(&message, idle_s * 1_000);
    workspace.abandon();
    report(&message);
    std::process::exit(1)
}
