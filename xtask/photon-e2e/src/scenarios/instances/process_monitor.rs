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

const LOOK_EVERY: Duration = Duration::from_millis(5);

/// Looks until it is asked what it has seen.
#[derive(Debug)]
pub(super) struct ProcessMonitor {
    is_over: Arc<AtomicBool>,
    looking: Option<JoinHandle<usize>>,
}

impl ProcessMonitor {
    /// Looks at the guests of an instance from now on.
    pub(super) fn new(instance: &str) -> Self {
        let (is_over, instance) = (Arc::new(AtomicBool::new(false)), instance.to_owned());
        let over = Arc::clone(&is_over);
        let looking = thread::spawn(move || {
            let mut most = 0;
            while !over.load(Ordering::Relaxed) {
                most = most.max(guests(&instance).len());
                thread::sleep(LOOK_EVERY);
            }
            most
        });
        Self { is_over, looking: Some(looking) }
    }

    /// Makes sure that at each moment at most one guest ran.
    ///
    /// # Errors
    /// When there were several, or nobody has looked.
    pub(super) fn ensure_never_twice(mut self) -> Result<()> {
        self.is_over.store(true, Ordering::Relaxed);
        let looking = self.looking.take().context("nobody has looked")?;
        let Ok(most) = looking.join() else { bail!("who looked has panicked") };
        ensure!(most == 1, "{most} guests of the instance ran at the same time");
        Ok(())
    }
}

impl Drop for ProcessMonitor {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

/// The processes of QEMU that run an instance, by what they were started with. One that has ended has nothing any more.
fn guests(instance: &str) -> Vec<i32> {
    processes(|words| words.starts_with("qemu-system") && words.contains(&format!("guest={instance}.")))
}

/// Sends a signal to the guards of an instance's guests.
///
/// # Errors
/// When there is none.
pub(super) fn signal_guard(instance: &str, signal: Signal) -> Result<()> {
    let guards = processes(|words| words.contains("plasmavmc-guard") && words.contains(instance));
    ensure!(!guards.is_empty(), "the guest has no guard");
    for guard in guards {
        kill(Pid::from_raw(guard), signal)?;
    }
    Ok(())
}

fn processes(is_meant: impl Fn(&str) -> bool) -> Vec<i32> {
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let ids = all.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let words = |id: i32| fs::read(format!("/proc/{id}/cmdline")).unwrap_or_default();
    ids.filter(|id| is_meant(&String::from_utf8_lossy(&words(*id)))).collect()
}
