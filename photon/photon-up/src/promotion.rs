//! Promotes a running worker to voter at the cloud's request. Its services and guests keep running.
//!
//! Every step is idempotent and is also part of a normal `photon up`, so a failed step is simply retried.

use std::{
    sync::mpsc::Receiver,
    time::{Duration, Instant},
};

use anyhow::Result;
use nix::sys::signal::Signal;
use photon_runtime::output::remark;

use crate::{deployment::Deployment, supervisor::Supervisor};

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Supervises the processes until a shutdown signal arrives. Switches to a voter's processes if the node is
/// promoted.
pub(crate) fn watch(
    deployment: &mut Deployment,
    supervisor: &mut Supervisor,
    signals: &Receiver<Signal>,
) -> Result<()> {
    if !supervisor.watch(signals, || deployment.is_promoted())? {
        return Ok(());
    }
    remark("promoting this node to voter");
    while let Err(error) = promote(deployment, supervisor) {
        remark(&format!("promotion failed; retrying in {} s: {error:#}", RETRY_INTERVAL.as_secs()));
        let failed_at = Instant::now();
        if !supervisor.watch(signals, || failed_at.elapsed() >= RETRY_INTERVAL)? {
            return Ok(());
        }
    }
    remark("this node holds the data of FlareDB and ChainFire");
    supervisor.watch(signals, || false).map(drop)
}

fn promote(deployment: &mut Deployment, supervisor: &mut Supervisor) -> Result<()> {
    if deployment.is_promoted() {
        deployment.regenerate()?;
    }
    if supervisor.has("chainfire-agent") {
        // The ChainFire member needs the agent's gossip port, and photon-join must restart to admit nodes.
        supervisor.remove("photon-join")?;
        supervisor.remove("chainfire-agent")?;
    }
    for process in deployment.layout.processes() {
        if !supervisor.has(&process.name) {
            supervisor.add(&process)?;
        }
    }
    deployment.add_database()
}
