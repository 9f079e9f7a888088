//! Runs a change in a transient systemd unit, and reports on it. The state of the last change is in `/run`.

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    thread::sleep,
    time::Duration,
};

use anyhow::{Context as _, Result};

use super::{Event, Request, emit};
use crate::{
    files::{SECRET_MODE, create_private_dir, read, write},
    install::run_command,
};

/// The unit that runs while a host changes.
pub const UNIT: &str = "photon-step.service";
const STATE_DIR: &str = "/run/photon-step";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

fn state_file(name: &str) -> PathBuf {
    Path::new(STATE_DIR).join(name)
}

fn is_running() -> bool {
    run_command("systemctl", &["is-active", "--quiet", UNIT]).is_ok()
}

/// Waits for a change whose caller is gone.
pub(super) fn wait_until_idle() {
    while is_running() {
        sleep(POLL_INTERVAL);
    }
}

/// Starts the change unless it has started already, and reports on it until it ends.
pub(super) fn run(request: &Request) -> Result<()> {
    create_private_dir(Path::new(STATE_DIR))?;
    // Held to the end, so that another caller does not replace the state before it has been read.
    let lock = File::create(state_file("lock"))?;
    lock.lock_shared()?;
    if !has_started(request)? {
        lock.lock()?;
        if !has_started(request)? {
            wait_until_idle();
            start(request)?;
        }
        lock.lock_shared()?;
    }
    follow()
}

fn has_started(request: &Request) -> Result<bool> {
    Ok(read(&state_file("id"))?.as_ref() == Some(&request.id))
}

fn start(request: &Request) -> Result<()> {
    for name in ["id", "log", "outcome"] {
        write(&state_file(name), "", SECRET_MODE)?;
    }
    write(&state_file("request"), &serde_json::to_string(request)?, SECRET_MODE)?;
    let program = env::current_exe().context("cannot determine the path of this program")?;
    let program = program.display().to_string();
    let unit = format!("--unit={UNIT}");
    let log = format!("--property=StandardOutput=append:{}", state_file("log").display());
    // The user sets HOME, where the operator's context is written.
    let options = [&unit, &log, "--property=User=root", "--service-type=exec", "--collect", "--quiet"];
    run_command("systemd-run", &[&options[..], &[&program, "host", "work"]].concat())?;
    write(&state_file("id"), &request.id, SECRET_MODE)
}

fn follow() -> Result<()> {
    let mut reported_count = 0;
    loop {
        let has_ended = !is_running();
        let log = fs::read(state_file("log"))?;
        let log = String::from_utf8_lossy(&log);
        let lines = log.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        for line in lines.skip(reported_count) {
            emit(&Event::Progress(line.to_owned()))?;
            reported_count += 1;
        }
        if has_ended {
            let outcome = serde_json::from_str(&fs::read_to_string(state_file("outcome"))?);
            let killed = || Event::Failed(format!("{UNIT} was stopped before it had finished"));
            return emit(&outcome.unwrap_or_else(|_empty| killed()));
        }
        sleep(POLL_INTERVAL);
    }
}

/// Runs the stored request, and records its outcome.
pub(super) fn work(change: impl FnOnce(&Request) -> Result<()>) -> Result<()> {
    let file = state_file("request");
    let request = serde_json::from_str(&fs::read_to_string(&file).context("no request is waiting")?)?;
    fs::remove_file(file)?;
    let outcome = match change(&request) {
        Ok(()) => Event::Done,
        Err(error) => Event::Failed(format!("{error:#}")),
    };
    write(&state_file("outcome"), &serde_json::to_string(&outcome)?, SECRET_MODE)
}
