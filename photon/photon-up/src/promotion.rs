//! Makes a voter of a machine that runs, when the cloud asks for that. Its services and guests go on meanwhile.
//!
//! Each step may be repeated, and the next `photon up` does them as well; so one that fails is only tried again.

use std::{
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use anyhow::Result;
use nix::sys::signal::Signal;
use photon_runtime::output::remark;

use crate::{deployment::Deployment, supervisor::Supervisor};

/// Between two attempts.
const PAUSE: Duration = Duration::from_secs(5);

/// Keeps the processes running until the person has had enough, those of a voter as soon as this machine is to be one.
///
/// # Errors
/// When no process can be kept.
pub(crate) fn watch(
    site: &mut Deployment,
    supervisor: &mut Supervisor,
    signals: &Receiver<Signal>,
) -> Result<()> {
    if !supervisor.watch(signals, || site.is_promoted())? {
        return Ok(());
    }
    remark("this node becomes a voter");
    while let Err(error) = promote(site, supervisor) {
        remark(&format!("it is not a voter yet, and tries again in {} s: {error:#}", PAUSE.as_secs()));
        let failed = Instant::now();
        if !supervisor.watch(signals, || failed.elapsed() >= PAUSE)? {
            return Ok(());
        }
    }
    remark("this node holds the data of FlareDB and ChainFire");
    supervisor.watch(signals, || false).map(drop)
}

fn promote(site: &mut Deployment, supervisor: &mut Supervisor) -> Result<()> {
    if site.is_promoted() {
        site.renew()?;
    }
    if supervisor.has("chainfire-agent") {
        // ChainFire's node gossips at the agent's port, and only a new photon-join lets machines in.
        supervisor.remove("photon-join")?;
        supervisor.remove("chainfire-agent")?;
    }
    for process in site.layout.processes() {
        if !supervisor.has(&process.name) {
            supervisor.add(&process)?;
        }
    }
    site.add_database()
}
