//! `systemctl reload`, or any SIGHUP: the program that is installed now is started, and takes over.

use std::{
    convert::Infallible,
    env,
    fs::File,
    future::pending,
    io,
    process::{ExitStatus, Stdio},
};

use tokio::{
    process::Command,
    signal::unix::{Signal, SignalKind, signal},
};

/// What a process has that belongs to a terminal, and nobody else.
const TERMINAL: &str = "/dev/tty";

/// Takes SIGHUP, which ends this process otherwise. So it does if nobody can take over, or if a terminal may send it, which means the end.
pub(crate) fn hangups(can_be_followed: bool) -> Option<Signal> {
    if !can_be_followed || File::open(TERMINAL).is_ok() {
        return None;
    }
    signal(SignalKind::hangup()).inspect_err(|error| tracing::warn!(%error, "SIGHUP ends this process")).ok()
}

/// Starts the command line of this process again at each of these signals.
pub(crate) async fn start_next(hangups: Option<Signal>) -> Infallible {
    let Some(mut hangups) = hangups else { return pending().await };
    while hangups.recv().await.is_some() {
        tracing::info!("asked to let another process take over");
        // If that succeeds, this process ends before the other one.
        match start().await {
            Ok(status) => tracing::error!(%status, "the new process has exited; this one keeps running"),
            Err(error) => tracing::error!(%error, "cannot start a new process; this one keeps running"),
        }
    }
    pending().await
}

async fn start() -> io::Result<ExitStatus> {
    let mut words = env::args_os();
    let program = words.next().ok_or(io::ErrorKind::NotFound)?;
    Command::new(program).args(words).stdin(Stdio::null()).spawn()?.wait().await
}
