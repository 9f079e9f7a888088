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
    unistd::{Gid, Uid, close, getpid, getppid, setgroups, setresgid, setresuid, setsid},
};
use rustix::{
    fs::{FallocateFlags, FlockOperation, fallocate, fcntl_lock},
    io::{FdFlags, fcntl_setfd},
};

use super::{
    protocol::{ENDED, GUARD, GUEST, GuardConfig, GuestExit, LOG},
    watchdog::Watchdog,
};

/// How much of the console's log stays, and how much more there is before it is shortened.
const LOG_BYTES: (u64, u64) = (16 << 20, 1 << 20);
/// Between two looks at it.
const LOOK_EVERY_MS: u16 = 5_000;
/// What the thread takes that does this.
const STACK_BYTES: usize = 256 << 10;
/// Between two looks at whether a guest may still run. Others wait for so long and more until they start it elsewhere.
const WATCHDOG_INTERVAL_MS: u16 = 200;
/// Only the end of what QEMU complains about says why it has ended.
const WORDS_BYTES: usize = 4 << 10;
/// QEMU says this when it ends well because somebody has ended it.
const BY_SIGNAL: &str = "terminating on signal";

/// Runs what is asked for on stdin, until that ends.
pub(crate) fn stand() -> ExitCode {
    match tend() {
        Ok(()) => ExitCode::SUCCESS,
        // Nobody would hear more.
        Err(_) => ExitCode::FAILURE,
    }
}

fn tend() -> io::Result<()> {
    let config: GuardConfig = serde_json::from_reader(io::stdin().lock())?;
    be_left_alone()?;
    // Whoever is second runs nothing.
    let _alone = claim(GUARD)?;
    let failed =
        |error: io::Error| GuestExit::Failed(format!("{} cannot be run: {error}", config.program.display()));
    let ending = run(&config).unwrap_or_else(failed);
    let unfinished = format!("{ENDED}.new");
    fs::write(&unfinished, serde_json::to_vec(&ending)?)?;
    fs::rename(unfinished, ENDED)
}

/// Nothing ends this process that is meant for PlasmaVMC, or for all processes of a machine that is being switched off: the guest hears the latter
/// itself, and ends in good order.
fn be_left_alone() -> io::Result<()> {
    setsid()?;
    for ending in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM] {
        // SAFETY: no code runs when a signal comes that is ignored.
        unsafe { signal(ending, SigHandler::SigIgn) }?;
    }
    Ok(())
}

/// Locks a file for as long as this process lives, so that others can ask the kernel who it is. No other file may be opened under this name: its end
/// would be that of the lock.
fn claim(name: &str) -> io::Result<File> {
    let file = open(name)?;
    fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn open(name: &str) -> io::Result<File> {
    File::options().create(true).truncate(false).write(true).open(name)
}

fn run(config: &GuardConfig) -> io::Result<GuestExit> {
    let mut watchdog = config.lease.as_deref().map(Watchdog::new).transpose()?;
    let mut is_over = || watchdog.as_mut().is_some_and(Watchdog::is_over);
    // The machine may have slept since somebody has wanted this.
    if is_over() {
        return Ok(GuestExit::Expired);
    }
    let mut child = command(config)?.spawn()?;
    for file in &config.files {
        // The guest has it now. Here it would keep locks and room on the disk when nobody needs it any more.
        let _closed = close(*file);
    }
    // The disk may take its time for that, and a guest that may not run any more has none. Without the thread, the log stays whole.
    let _shortening = thread::Builder::new().stack_size(STACK_BYTES).spawn(keep_short);
    let (mut has_expired, stderr) = (false, child.stderr.take());
    let mut look = |child: &mut Child| {
        if !has_expired && is_over() {
            has_expired = true;
            // It may have ended by itself just now.
            let _ended = child.kill();
        }
    };
    let pause_ms = if config.lease.is_some() { WATCHDOG_INTERVAL_MS } else { LOOK_EVERY_MS };
    let words = stderr.map(|stderr| listen(stderr, pause_ms, || look(&mut child))).unwrap_or_default();
    let status = wait(&mut child, look)?;
    Ok(if has_expired { GuestExit::Expired } else { ending(status, &String::from_utf8_lossy(&words)) })
}

fn command(config: &GuardConfig) -> io::Result<Command> {
    let mut command = Command::new(&config.program);
    command.args(&config.arguments).current_dir("/");
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let (guard, life) = (getpid(), open(GUEST)?);
    let (user, group) = (Uid::from_raw(config.user), Gid::from_raw(config.user));
    let groups: Vec<Gid> = config.group.into_iter().map(Gid::from_raw).collect();
    let become_guest = move || -> io::Result<()> {
        // The lock is the process's own, and stays when the program is another one.
        fcntl_lock(&life, FlockOperation::NonBlockingLockExclusive)?;
        fcntl_setfd(&life, FdFlags::empty())?;
        setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
        setgroups(&groups)?;
        setresgid(group, group, group)?;
        setresuid(user, user, user)?;
        // The kernel forgets this when the user changes.
        prctl::set_pdeathsig(Signal::SIGKILL)?;
        // The guard may have ended before that.
        if getppid() == guard { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: between fork and exec only system calls are made, which neither allocate nor take a lock.
    unsafe { command.pre_exec(become_guest) };
    Ok(command)
}

/// Hears what QEMU complains about until it ends, and returns the end of that. `look` is called again and again.
fn listen(mut stderr: ChildStderr, pause_ms: u16, mut look: impl FnMut()) -> Vec<u8> {
    let (mut words, mut piece) = (Vec::new(), [0; 1024]);
    loop {
        look();
        let is_quiet = poll(&mut [PollFd::new(stderr.as_fd(), PollFlags::POLLIN)], pause_ms) == Ok(0);
        if is_quiet {
            continue;
        }
        match stderr.read(&mut piece) {
            Ok(0) | Err(_) => return words,
            Ok(bytes) => words.extend(piece.iter().take(bytes)),
        }
        words.drain(..words.len().saturating_sub(WORDS_BYTES));
    }
}

/// Waits until the guest's process has ended. One that has only closed its stderr is looked at as before.
fn wait(child: &mut Child, mut look: impl FnMut(&mut Child)) -> io::Result<ExitStatus> {
    let mut pause_ms = 1;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(status);
        }
        look(child);
        thread::sleep(Duration::from_millis(pause_ms));
        pause_ms = (pause_ms * 2).min(WATCHDOG_INTERVAL_MS.into());
    }
}

/// Sees to it that the console's log does not fill the disk, as long as this process lives.
fn keep_short() {
    let Ok(log) = File::options().write(true).open(LOG) else { return };
    let mut cut_bytes = 0;
    loop {
        // Where the file system cannot do that, the log stays whole.
        let _shortened = shorten(&log, &mut cut_bytes);
        thread::sleep(Duration::from_millis(LOOK_EVERY_MS.into()));
    }
}

/// Gives the room back that the beginning of a long log takes. What stays is where it was, for those who are reading.
fn shorten(log: &File, cut_bytes: &mut u64) -> io::Result<()> {
    let surplus = log.metadata()?.len().saturating_sub(LOG_BYTES.0);
    if surplus >= *cut_bytes + LOG_BYTES.1 {
        fallocate(log, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, 0, surplus)?;
        *cut_bytes = surplus;
    }
    Ok(())
}

fn ending(status: ExitStatus, words: &str) -> GuestExit {
    let last =
        words.lines().rev().map(str::trim).find(|line| !line.is_empty() && !line.contains(": warning: "));
    match (status.code(), status.signal()) {
        (Some(0), _) if words.contains(BY_SIGNAL) => GuestExit::Killed,
        (Some(0), _) => GuestExit::SwitchedOff,
        // QEMU explains every other failure.
        (Some(1), _) if last.is_none() => GuestExit::Failed("its kernel has panicked".to_owned()),
        (_, Some(SIGKILL)) => GuestExit::Killed,
        _ => GuestExit::Failed(last.map_or_else(|| format!("QEMU has ended with {status}"), str::to_owned)),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, MetadataExt as _};

    use super::*;

    #[test]
    fn long_log_keeps_its_end_and_gives_back_the_room_of_its_beginning() {
        let (log, mut cut_bytes) = (tempfile::tempfile().unwrap(), 0);
        for (bytes, expected) in [(1 << 20, 0), (LOG_BYTES.0 + (1 << 19), 0), (LOG_BYTES.0 * 2, LOG_BYTES.0)]
        {
            log.write_all_at(&[b'a'; 1 << 16], bytes - (1 << 16)).unwrap();
            shorten(&log, &mut cut_bytes).unwrap();
            assert_eq!(cut_bytes, expected);
        }
        let (mut end, about) = ([0; 3], log.metadata().unwrap());
        log.read_exact_at(&mut end, about.len() - 3).unwrap();
        assert_eq!((&end, about.len()), (b"aaa", LOG_BYTES.0 * 2));
        assert!(about.blocks() * 512 < 1 << 18, "{} blocks", about.blocks());
    }

    #[test]
    fn guest_that_closes_its_stderr_ends_in_time_all_the_same() {
        let mut child = Command::new("sleep").arg("60").spawn().unwrap();
        let mut looks = 0;
        let expire = |child: &mut Child| {
            looks += 1;
            if looks == 3 {
                child.kill().unwrap();
            }
        };
        assert_eq!(wait(&mut child, expire).unwrap().signal(), Some(SIGKILL));
    }

    #[test]
    fn ending_says_who_has_ended_the_guest() {
        let failed = |why: &str| GuestExit::Failed(why.to_owned());
        // As wait(2) has them: codes are in the second byte, and signals in the first.
        for (status, words, expected) in [
            (0, "", GuestExit::SwitchedOff),
            (0, "qemu: warning: TCG doesn't support it\n", GuestExit::SwitchedOff),
            (0, "qemu: terminating on signal 15 from pid 1 (/sbin/init)\n", GuestExit::Killed),
            (9, "", GuestExit::Killed),
            (1 << 8, "qemu: warning: slow\nqemu: no such kernel\n\n", failed("qemu: no such kernel")),
            (6, "", failed("QEMU has ended with signal: 6 (SIGABRT)")),
        ] {
            assert_eq!(ending(ExitStatus::from_raw(status), words), expected, "{status} {words:?}");
        }
    }
}
