//! Handles SIGHUP (`systemctl reload`) by starting the currently installed binary, which then takes over.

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

/// Only a process with a controlling terminal can open this device.
const TERMINAL: &str = "/dev/tty";

/// Installs a SIGHUP handler. Returns `None`, so that SIGHUP still terminates the process, if takeover is
/// disabled or the signal could mean that a terminal has closed.
pub(crate) fn reload_signal(is_takeover_enabled: bool) -> Option<Signal> {
    if !is_takeover_enabled || File::open(TERMINAL).is_ok() {
        return None;
    }
    signal(SignalKind::hangup())
        .inspect_err(|error| tracing::warn!(%error, "cannot handle SIGHUP; it will terminate this process"))
        .ok()
}

/// Starts a successor with this process's command line on each SIGHUP.
pub(crate) async fn spawn_successors(mut hangups: Option<Signal>) -> Infallible {
    while let Some(hangups) = &mut hangups
        && hangups.recv().await.is_some()
    {
        tracing::info!("received SIGHUP; starting a successor process");
        // After a successful takeover this process exits first, so any result here is a failure.
        match run_successor().await {
            Ok(status) => tracing::error!(%status, "the new process has exited; this one keeps running"),
            Err(error) => tracing::error!(%error, "cannot start a new process; this one keeps running"),
        }
    }
    pending().await
}

async fn run_successor() -> io::Result<ExitStatus> {
    let mut args = env::args_os();
    let program = args.next().ok_or(io::ErrorKind::NotFound)?;
    Command::new(program).args(args).stdin(Stdio::null()).spawn()?.wait().await
}
