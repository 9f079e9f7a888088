//! Takes a scheduled backup in a child process.
//!
//! The supervisor and systemd start no backup while the previous command lives, and a process in uninterruptible
//! sleep cannot exit. The child therefore sends its result over a socket, which is its stdin, and can be left
//! behind.

use std::{
    env,
    io::{self, BufRead as _, BufReader, Write as _},
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::{net::UnixStream, process::CommandExt as _},
    },
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};
use photon_runtime::output::remark;
use rustix::process::{Signal, set_parent_process_death_signal};

const EXIT_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Repeats this command in a child, and returns the child's result.
pub(super) fn run_in_child() -> Result<()> {
    let (socket, child_socket) = UnixStream::pair()?;
    let mut child = Command::new(env::current_exe()?)
        .arg0("photon")
        .args(env::args_os().skip(1))
        .arg("--child")
        .stdin(OwnedFd::from(child_socket))
        .spawn()?;
    let mut line = String::new();
    BufReader::new(socket).read_line(&mut line)?;
    child.kill()?;
    let deadline = Instant::now() + EXIT_TIMEOUT;
    while child.try_wait()?.is_none() && Instant::now() < deadline {
        thread::sleep(POLL_INTERVAL);
    }
    let error: Option<String> = serde_json::from_str(&line).ok().context("the backup process has died")?;
    error.map_or(Ok(()), |message| Err(anyhow!(message)))
}

/// Awaits `work` as the child, which dies with its parent.
pub(super) async fn run_as_child(work: impl Future<Output = Result<()>>) -> Result<()> {
    set_parent_process_death_signal(Some(Signal::KILL))?;
    send_result(work.await.err().map(|error| format!("{error:#}")).as_deref())
}

pub(super) fn report_stall(message: &str) {
    if send_result(Some(message)).is_err() {
        remark(message);
    }
}

fn send_result(error: Option<&str>) -> Result<()> {
    let mut socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    Ok(writeln!(socket, "{}", serde_json::to_string(&error)?)?)
}
