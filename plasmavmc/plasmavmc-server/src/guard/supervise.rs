//! Runs the guest's process in its directory, and records how it exited.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    os::{
        fd::AsFd as _,
        unix::process::{CommandExt as _, ExitStatusExt as _},
    },
    process::{Child, ChildStderr, Command, ExitCode, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use nix::{
    libc::SIGKILL,
    poll::{PollFd, PollFlags, poll},
    sys::{
        prctl,
        resource::{Resource, setrlimit},
        signal::{SigHandler, Signal, signal},
    },
    unistd::{Gid, Uid, close, getpid, getppid, setsid},
};
use rustix::{
    fs::{FallocateFlags, FlockOperation, fallocate, fcntl_lock},
    io::{FdFlags, fcntl_setfd},
};

use super::{
    protocol::{ENDED, GUARD, GUEST, GuardConfig, GuestExit, LOG},
    watchdog::Watchdog,
};
use crate::confinement::{Confinement, Identity, find_program};

/// The console log's retained size.
const LOG_RETAINED_BYTES: u64 = 16 << 20;
/// The console log is trimmed once this much can be freed.
const LOG_TRIM_BYTES_MIN: u64 = 1 << 20;
/// How often the console log's size is checked.
const LOG_CHECK_INTERVAL_MS: u16 = 5_000;
/// The stack size of the log-trimming thread.
const STACK_BYTES: usize = 256 << 10;
/// How often the lease is checked. Other nodes wait longer than this before they restart the guest.
const WATCHDOG_INTERVAL_MS: u16 = 200;
/// Only the end of QEMU's stderr is needed to explain its exit.
const STDERR_TAIL_BYTES: usize = 4 << 10;
/// QEMU prints this when a signal makes it exit with status 0.
const SIGNAL_EXIT_MESSAGE: &str = "terminating on signal";
/// QEMU prints a line that starts with one of these, and then the registers, when KVM stops a guest.
const KVM_ERROR_PREFIXES: [&str; 4] =
    ["KVM internal error", "KVM: entry failed", "KVM: unknown exit", "error: kvm run failed"];

/// Runs the guest configured on stdin until it exits.
pub(crate) fn guard_main() -> ExitCode {
    match supervise_guest() {
        Ok(()) => ExitCode::SUCCESS,
        // There is nowhere to report the error.
        Err(_) => ExitCode::FAILURE,
    }
}

fn supervise_guest() -> io::Result<()> {
    let config: GuardConfig = serde_json::from_reader(io::stdin().lock())?;
    detach_and_ignore_signals()?;
    // The lock prevents a second guard from starting the same guest.
    let _lock = lock_exclusive(GUARD)?;
    let failed =
        |error: io::Error| GuestExit::Failed(format!("{} cannot be run: {error}", config.program.display()));
    let exit = run(&config).unwrap_or_else(failed);
    let temp_name = format!("{ENDED}.new");
    fs::write(&temp_name, serde_json::to_vec(&exit)?)?;
    fs::rename(temp_name, ENDED)
}

/// Shields the guard from signals sent to PlasmaVMC's process group or at node shutdown. The guest receives
/// the latter itself and exits cleanly.
fn detach_and_ignore_signals() -> io::Result<()> {
    setsid()?;
    for ignored in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM] {
        // SAFETY: ignoring a signal installs no handler.
        unsafe { signal(ignored, SigHandler::SigIgn) }?;
    }
    Ok(())
}

/// Takes a POSIX lock, through which other processes can query this one's PID. This process must not open the
/// file again, because closing any descriptor of it releases the lock.
fn lock_exclusive(name: &str) -> io::Result<File> {
    let file = open(name)?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn open(name: &str) -> io::Result<File> {
    File::options().create(true).truncate(false).write(true).open(name)
}

fn run(config: &GuardConfig) -> io::Result<GuestExit> {
    let mut watchdog = config.lease.as_deref().map(Watchdog::new).transpose()?;
    let mut is_expired = || watchdog.as_mut().is_some_and(Watchdog::is_expired);
    // The node may have been suspended since the start was requested.
    if is_expired() {
        return Ok(GuestExit::Expired);
    }
    let mut child = command(config)?.spawn()?;
    for file in &config.files {
        // The guest has inherited the descriptor. Keeping it open here would pin locks and disk space.
        let _closed = close(*file);
    }
    // Trim on a separate thread, so that slow disk I/O cannot delay fencing. If the spawn fails, the log is
    // not trimmed.
    let _log_trimmer = thread::Builder::new().stack_size(STACK_BYTES).spawn(trim_log_forever);
    let mut has_expired = false;
    let stderr = child.stderr.take();
    let mut check_lease = |child: &mut Child| {
        if !has_expired && is_expired() {
            has_expired = true;
            // The guest may have just exited.
            let _killed = child.kill();
        }
    };
    let interval_ms = if config.lease.is_some() { WATCHDOG_INTERVAL_MS } else { LOG_CHECK_INTERVAL_MS };
    let stderr_tail = stderr
        .map(|stderr| read_stderr_tail(stderr, interval_ms, || check_lease(&mut child)))
        .unwrap_or_default();
    let status = wait(&mut child, check_lease)?;
    Ok(if has_expired {
        GuestExit::Expired
    } else {
        classify_exit(status, &String::from_utf8_lossy(&stderr_tail))
    })
}

fn command(config: &GuardConfig) -> io::Result<Command> {
    let program = find_program(&config.program)?;
    let mut command = Command::new(&program);
    command.arg0(&config.program).args(&config.arguments).current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let guard = getpid();
    let lock_file = open(GUEST)?;
    let identity = Identity {
        user: Uid::from_raw(config.user),
        group: Gid::from_raw(config.user),
        groups: config.group.into_iter().map(Gid::from_raw).collect(),
    };
    let confinement = Confinement::new(&program, Some(identity), config.uses_namespaces)?;
    let become_guest = move || -> io::Result<()> {
        // A POSIX lock belongs to the process and survives exec.
        fcntl_lock(&lock_file, FlockOperation::NonBlockingLockExclusive)?;
        fcntl_setfd(&lock_file, FdFlags::empty())?;
        setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
        confinement.enter()?;
        // Set this last, because changing the UID clears it.
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        // The guard may have died before the parent-death signal was set.
        if getppid() == guard { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
    unsafe { command.pre_exec(become_guest) };
    Ok(command)
}

/// Reads QEMU's stderr until EOF and returns its tail. Calls `check_lease` at least every `interval_ms`.
fn read_stderr_tail(mut stderr: ChildStderr, interval_ms: u16, mut check_lease: impl FnMut()) -> Vec<u8> {
    let mut stderr_tail = Vec::new();
    let mut buffer = [0; 1024];
    loop {
        check_lease();
        let timed_out = poll(&mut [PollFd::new(stderr.as_fd(), PollFlags::POLLIN)], interval_ms) == Ok(0);
        if timed_out {
            continue;
        }
        match stderr.read(&mut buffer) {
            Ok(0) | Err(_) => return stderr_tail,
            Ok(bytes) => stderr_tail.extend(buffer.iter().take(bytes)),
        }
        stderr_tail.drain(..stderr_tail.len().saturating_sub(STDERR_TAIL_BYTES));
    }
}

/// Waits for the guest to exit. Keeps checking the lease, because the guest may only have closed its stderr.
fn wait(child: &mut Child, mut check_lease: impl FnMut(&mut Child)) -> io::Result<ExitStatus> {
    let mut interval_ms = 1;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        check_lease(child);
        thread::sleep(Duration::from_millis(interval_ms));
        interval_ms = (interval_ms * 2).min(WATCHDOG_INTERVAL_MS.into());
    }
}

/// Trims the console log periodically, so that it cannot fill the disk.
fn trim_log_forever() {
    let Ok(log) = File::options().write(true).open(LOG) else { return };
    let mut trimmed_bytes = 0;
    loop {
        // Fails harmlessly on file systems that cannot punch holes.
        let _trimmed = trim_log(&log, &mut trimmed_bytes);
        thread::sleep(Duration::from_millis(LOG_CHECK_INTERVAL_MS.into()));
    }
}

/// Frees the start of a long log by punching a hole, so that readers' offsets stay valid.
fn trim_log(log: &File, trimmed_bytes: &mut u64) -> io::Result<()> {
    let surplus = log.metadata()?.len().saturating_sub(LOG_RETAINED_BYTES);
    if surplus >= *trimmed_bytes + LOG_TRIM_BYTES_MIN {
        fallocate(log, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, surplus)?;
        *trimmed_bytes = surplus;
    }
    Ok(())
}

fn classify_exit(status: ExitStatus, stderr_tail: &str) -> GuestExit {
    let is_kvm_error = |line: &&str| KVM_ERROR_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
    if let Some(cause) = stderr_tail.lines().find(is_kvm_error) {
        return GuestExit::Failed(cause.to_owned());
    }
    let last_error =
        stderr_tail.lines().rev().map(str::trim).find(|line| !line.is_empty() && !line.contains("warning: "));
    match (status.code(), status.signal()) {
        (Some(0), _) if stderr_tail.contains(SIGNAL_EXIT_MESSAGE) => GuestExit::Killed,
        (Some(0), _) => GuestExit::SwitchedOff,
        // QEMU explains every other failure.
        (Some(1), _) if last_error.is_none() => GuestExit::Failed("its kernel has panicked".to_owned()),
        (_, Some(SIGKILL)) => GuestExit::Killed,
        _ => {
            GuestExit::Failed(last_error.map_or_else(|| format!("QEMU exited with {status}"), str::to_owned))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};

    use super::*;

    #[test]
    fn trimming_frees_start_of_log_and_keeps_end() {
        let log = tempfile::tempfile().unwrap();
        let mut trimmed_bytes = 0;
        for (bytes, expected) in
            [(1 << 20, 0), (LOG_RETAINED_BYTES + (1 << 19), 0), (LOG_RETAINED_BYTES * 2, LOG_RETAINED_BYTES)]
        {
            log.write_all_at(&[b'a'; 1 << 16], bytes - (1 << 16)).unwrap();
            trim_log(&log, &mut trimmed_bytes).unwrap();
            assert_eq!(trimmed_bytes, expected);
        }
        let mut end = [0; 3];
        let metadata = log.metadata().unwrap();
        log.read_exact_at(&mut end, metadata.len() - 3).unwrap();
        assert_eq!((&end, metadata.len()), (b"aaa", LOG_RETAINED_BYTES * 2));
        assert!(metadata.blocks() * 512 < 1 << 18, "{} blocks", metadata.blocks());
    }

    #[test]
    fn lease_is_enforced_after_stderr_closes() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let mut checks = 0;
        let expire = |child: &mut Child| {
            checks += 1;
            if checks == 3 {
                child.kill().unwrap();
            }
        };
        assert_eq!(wait(&mut child, expire).unwrap().signal(), Some(SIGKILL));
    }

    #[test]
    fn classifies_exit_status_and_stderr() {
        let failed = |message: &str| GuestExit::Failed(message.to_owned());
        // Raw wait(2) statuses: the exit code is in the second byte, and the signal in the first.
        for (status, stderr_tail, expected) in [
            (0, "", GuestExit::SwitchedOff),
            (0, "qemu: warning: TCG doesn't support it\n", GuestExit::SwitchedOff),
            (0, "qemu: terminating on signal 15 from pid 1 (/sbin/init)\n", GuestExit::Killed),
            (9, "", GuestExit::Killed),
            (1 << 8, "warning: unknown block size\n", failed("its kernel has panicked")),
            (0, "KVM internal error. Suberror: 1\nEAX=0\n", failed("KVM internal error. Suberror: 1")),
            (1 << 8, "qemu: warning: slow\nqemu: no such kernel\n\n", failed("qemu: no such kernel")),
            (6, "", failed("QEMU exited with signal: 6 (SIGABRT)")),
        ] {
            assert_eq!(
                classify_exit(ExitStatus::from_raw(status), stderr_tail),
                expected,
                "{status} {stderr_tail:?}"
            );
        }
    }
}
