//! Helpers that start, kill and measure test processes. [`Process`] itself comes from `photon up`.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::{
        resource::{Resource, getrlimit, setrlimit},
        signal::{Signal, kill},
        stat::{major, minor},
    },
    unistd::{Pid, SysconfVar, sysconf},
};
pub(crate) use photon_up::process::Process;
pub(crate) use xtask::process::{install_hint, output};

use crate::wait::wait_for;

const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

/// The indexes of the sector counts in a block device's `stat` file. Their unit is always 512 bytes (see the
/// kernel's `Documentation/block/stat.rst`).
#[cfg(any(test, feature = "bench"))]
const SECTORS_READ: usize = 2;
const SECTORS_WRITTEN: usize = 6;
const SECTOR_BYTES: u64 = 512;

/// Starts a command line, whose first element is the program, and appends its output to `log`.
pub(crate) fn spawn(argv: &[impl AsRef<str>], log: &Path) -> Result<Process> {
    let argv: Vec<&str> = argv.iter().map(AsRef::as_ref).collect();
    let (program, arguments) = argv.split_first().context("the command line is empty")?;
    Process::start(program, arguments, log)
}

/// Kills a process with SIGKILL and describes its exit, as evidence that the fault was injected.
pub(crate) fn kill_and_describe(process: &mut Process) -> Result<String> {
    process.kill_9()?;
    let status = process.ended()?.context("the process did not exit")?;
    Ok(format!("pid {} ended by {status}", process.pid()))
}

/// Kills processes that need not be children of this one, and waits until their sockets and locks are released.
pub(crate) async fn kill_and_wait(pids: &[u32]) -> Result<()> {
    for pid in pids {
        // The process may have exited together with another one.
        kill(Pid::from_raw(i32::try_from(*pid)?), Signal::SIGKILL).ok();
    }
    let have_exited = async || pids.iter().copied().all(has_exited).then_some(());
    wait_for("killed processes to exit", EXIT_TIMEOUT, have_exited).await
}

/// A process can be a zombie while its other threads still hold its files, so all threads are checked.
fn has_exited(pid: u32) -> bool {
    let mut threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.all(|thread| {
        let status = fs::read_to_string(thread.path().join("status"));
        status.ok().is_none_or(|status| status.contains("State:\tZ"))
    })
}

/// Fails with the end of the log if the process has exited.
pub(crate) fn ensure_running(process: &mut Process) -> Result<()> {
    if let Some(status) = process.ended()? {
        bail!("the process exited with {status}; its log ends with:\n{}", process.log_tail());
    }
    Ok(())
}

/// CPU seconds, user and system, that the processes and their children have used so far.
pub(crate) fn cpu_s(pids: impl IntoIterator<Item = u32>) -> Result<f64> {
    let ticks_per_s = sysconf(SysconfVar::CLK_TCK)?.context("CLK_TCK is unavailable")?;
    let mut ticks = 0;
    for pid in pids {
        ticks += ticks_of(pid)?;
    }
    #[expect(clippy::cast_precision_loss, reason = "a figure for a table")]
    Ok(ticks as f64 / ticks_per_s as f64)
}

/// Like [`cpu_s`], but without children. A process that has exited counts as zero.
#[expect(clippy::cast_precision_loss, reason = "a figure for a table")]
pub(crate) fn own_cpu_s(pids: impl IntoIterator<Item = u32>) -> f64 {
    let ticks_per_s = sysconf(SysconfVar::CLK_TCK).ok().flatten().unwrap_or(100);
    let ticks: u64 = pids.into_iter().filter_map(|pid| own_ticks_of(pid).ok()).sum();
    ticks as f64 / ticks_per_s as f64
}

fn ticks_of(pid: u32) -> Result<u64> {
    let mut ticks = own_ticks_of(pid)?;
    for child in children(pid) {
        ticks += ticks_of(child)?;
    }
    Ok(ticks)
}

/// Returns the processes that the main thread of `pid` has started.
pub(crate) fn children(pid: u32) -> Vec<u32> {
    let list = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    list.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

fn own_ticks_of(pid: u32) -> Result<u64> {
    let stat =
        fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid} is gone"))?;
    // The name in parentheses may contain any character. utime and stime are fields 14 and 15 of the whole
    // line.
    let (_, fields) = stat.rsplit_once(") ").context("/proc/PID/stat has no name")?;
    let fields: Vec<_> = fields.split(' ').collect();
    let field = |number: usize| fields.get(number).and_then(|text| text.parse::<u64>().ok());
    let (user, system) = field(11).zip(field(12)).context("/proc/PID/stat has too few fields")?;
    Ok(user + system)
}

/// Raises this process's soft limit on open files to at least `required`.
pub(crate) fn raise_open_files_limit(required: u64) -> Result<()> {
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    ensure!(required <= hard, "{required} files have to be open, and `ulimit -Hn` allows {hard}");
    Ok(setrlimit(Resource::RLIMIT_NOFILE, soft.max(required), hard)?)
}

/// A process's current resident memory.
pub(crate) fn resident_bytes(pid: u32) -> Result<u64> {
    status_kib(pid, "VmRSS:").map(|kib| kib * 1024)
}

/// A process's peak resident memory since it was last reset.
pub(crate) fn resident_bytes_max(process: &Process) -> Result<u64> {
    status_kib(process.pid(), "VmHWM:").map(|kib| kib * 1024)
}

/// Resets a process's peak resident memory to its current value (proc(5), `clear_refs`).
pub(crate) fn reset_resident_bytes_max(process: &Process) -> Result<()> {
    let file = format!("/proc/{}/clear_refs", process.pid());
    fs::write(&file, "5").with_context(|| format!("{file} cannot be written"))
}

/// Reads a KiB value from `/proc/PID/status` (proc(5)).
fn status_kib(pid: u32, name: &str) -> Result<u64> {
    let file = format!("/proc/{pid}/status");
    let text = fs::read_to_string(&file).with_context(|| format!("{file} cannot be read"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let kib =
        line.and_then(|rest| rest.split_whitespace().next()).and_then(|field| field.parse::<u64>().ok());
    kib.with_context(|| format!("{file} has no number {name}"))
}

/// The total bytes written to the block device that holds `dir`. Fails if there is no such device, as on a
/// tmpfs.
///
/// The kernel's per-process counters are unusable here, because writing one byte of a large folio counts as
/// the whole folio.
pub(crate) fn written_bytes(dir: &Path) -> Result<u64> {
    device_bytes(dir, SECTORS_WRITTEN)
}

/// The total bytes read from the block device that holds `dir`.
#[cfg(any(test, feature = "bench"))]
pub(crate) fn read_bytes(dir: &Path) -> Result<u64> {
    device_bytes(dir, SECTORS_READ)
}

fn device_bytes(dir: &Path, index: usize) -> Result<u64> {
    let device = fs::metadata(dir)?.dev();
    let file = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let text = fs::read_to_string(&file)
        .with_context(|| format!("{} is not on a block device: {file}", dir.display()))?;
    let sectors = text.split_whitespace().nth(index).and_then(|field| field.parse::<u64>().ok());
    Ok(sectors.with_context(|| format!("{file} has too few fields"))? * SECTOR_BYTES)
}
