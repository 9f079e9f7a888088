//! Monitors the host's processes to detect a guest that runs twice.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Counts an instance's QEMU processes on a background thread.
#[derive(Debug)]
pub(super) struct ProcessMonitor {
    should_stop: Arc<AtomicBool>,
    poller: Option<JoinHandle<usize>>,
}

impl ProcessMonitor {
    /// Starts monitoring the instance with the given id.
    pub(super) fn new(instance: &str) -> Self {
        let should_stop = Arc::new(AtomicBool::new(false));
        let instance = instance.to_owned();
        let stop_flag = Arc::clone(&should_stop);
        let poller = thread::spawn(move || {
            let mut peak = 0;
            while !stop_flag.load(Ordering::Relaxed) {
                peak = peak.max(qemu_pids(&instance).len());
                thread::sleep(POLL_INTERVAL);
            }
            peak
        });
        Self { should_stop, poller: Some(poller) }
    }

    /// Stops monitoring, and checks that the peak number of QEMU processes was exactly one.
    pub(super) fn ensure_never_ran_twice(mut self) -> Result<()> {
        self.should_stop.store(true, Ordering::Relaxed);
        let poller = self.poller.take().context("the monitor is not running")?;
        let Ok(peak) = poller.join() else { bail!("the monitor thread panicked") };
        ensure!(peak == 1, "{peak} guests of the instance ran at the same time");
        Ok(())
    }
}

impl Drop for ProcessMonitor {
    fn drop(&mut self) {
        self.should_stop.store(true, Ordering::Relaxed);
    }
}

/// Finds an instance's QEMU processes by their command line. Zombies do not match, because theirs is empty.
fn qemu_pids(instance: &str) -> Vec<i32> {
    find_pids(|cmdline| cmdline.starts_with("qemu-system") && cmdline.contains(&format!("guest={instance}.")))
}

/// Sends a signal to an instance's guard processes. Fails if it has none.
pub(super) fn signal_guard(instance: &str, signal: Signal) -> Result<()> {
    let guards = find_pids(|cmdline| cmdline.contains("plasmavmc-guard") && cmdline.contains(instance));
    ensure!(!guards.is_empty(), "the guest has no guard");
    for guard in guards {
        kill(Pid::from_raw(guard), signal)?;
    }
    Ok(())
}

fn find_pids(predicate: impl Fn(&str) -> bool) -> Vec<i32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let cmdline = |id: i32| fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
    ids.filter(|id| predicate(&String::from_utf8_lossy(&cmdline(*id)))).collect()
}
