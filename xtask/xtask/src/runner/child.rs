//! Runs a child process under a deadline, and measures its CPU time.

use std::{
    fs,
    process::{Command, ExitStatus},
    sync::mpsc::{RecvTimeoutError, sync_channel},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use nix::{
    sys::{
        resource::{UsageWho, getrusage},
        signal::{Signal, kill},
        time::TimeValLike as _,
        wait::{Id, WaitPidFlag, waitid},
    },
    unistd::Pid,
};
use parking_lot::Mutex;

/// Time between SIGTERM and SIGKILL, in which a scenario removes its namespaces and guests.
const GRACE_PERIOD: Duration = Duration::from_secs(20);

pub(super) struct Exit {
    /// `None` if the process exceeded its deadline.
    pub(super) status: Option<ExitStatus>,
    pub(super) cpu: Duration,
}

pub(super) fn run(command: &mut Command, deadline: Duration) -> Result<Exit> {
    /// The kernel adds a child's CPU time to ours when it is reaped, so children are reaped one at a time.
    static REAPING: Mutex<()> = Mutex::new(());
    let mut child =
        command.spawn().with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let pid = Pid::from_raw(i32::try_from(child.id())?);
    let is_late = thread::scope(|scope| {
        let (sender, exited) = sync_channel(1);
        // Do not reap the child yet, so that its pid cannot be reused while it may still be signalled.
        scope.spawn(move || sender.send(waitid(Id::Pid(pid), WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT)));
        let outlives = |time| exited.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
        let is_late = outlives(deadline);
        if is_late {
            stop(pid, Signal::SIGTERM);
            if outlives(GRACE_PERIOD) {
                stop(pid, Signal::SIGKILL);
            }
        }
        is_late
    });
    let _guard = REAPING.lock();
    let before = children_cpu();
    let status = child.wait()?;
    Ok(Exit { status: (!is_late).then_some(status), cpu: children_cpu().saturating_sub(before) })
}

/// Signals a process and kills its descendants. Servers have process groups of their own, so a signal to a
/// group would miss them.
fn stop(pid: Pid, signal: Signal) {
    let children = children(pid);
    // The process may have exited already.
    kill(pid, signal).ok();
    for child in children {
        stop(child, Signal::SIGKILL);
    }
}

fn children(pid: Pid) -> Vec<Pid> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists: Vec<_> =
        threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok()).collect();
    lists.join(" ").split_whitespace().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw).collect()
}

/// The CPU time of all child processes that this one has waited for.
pub fn children_cpu() -> Duration {
    getrusage(UsageWho::RUSAGE_CHILDREN).map_or(Duration::ZERO, |usage| {
        Duration::from_micros((usage.user_time() + usage.system_time()).num_microseconds().unsigned_abs())
    })
}
