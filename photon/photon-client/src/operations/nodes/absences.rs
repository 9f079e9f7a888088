//! Records that a node is in maintenance or being removed, after checking the quorum of both stores.

use std::time::Duration;

use anyhow::{Result, bail};
use metadata_store::{FlareDbStore, StoreError};
use photon_cluster::{Absence, Absences, CONTROL_NAMESPACE, problems::Prober};
use tokio::time::{Instant, sleep};

use super::TargetNode;
use crate::{failure::Misuse, operations::Access};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for voters that are not ready, which covers an election.
const READY_TIMEOUT: Duration = Duration::from_secs(6);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const ATTEMPTS_MAX: usize = 100;
const CONTENDED: &str = "other commands keep changing the nodes; try again";

/// Returns the recorded absences.
pub async fn read(access: &Access) -> Result<Absences> {
    read_from(open(access).await?.as_ref()).await
}

/// Records an absence, or fails if it would cost a quorum. Returns the node's previous absence.
pub(super) async fn begin(target: &TargetNode<'_>, absence: Absence) -> Result<Option<Absence>> {
    let store = open(target.access).await?;
    let prober = Prober::new(&target.access.context, PROBE_TIMEOUT)?;
    let started = Instant::now();
    for _ in 0..ATTEMPTS_MAX {
        let mut absences = read_from(store.as_ref()).await?;
        let nodes = target.editor.machines().await?;
        let previous = absences.of(&target.node);
        match absences.begin(&target.node, absence, &nodes, &prober.processes().await) {
            Ok(()) if try_write(&absences, store.as_ref()).await? => return Ok(previous),
            Err(error) if !error.may_be_transient || started.elapsed() > READY_TIMEOUT => {
                bail!(Misuse(error.to_string()))
            }
            _ => sleep(RETRY_INTERVAL).await,
        }
    }
    bail!(CONTENDED)
}

/// Ends the node's absence, if it has one.
pub(super) async fn end(target: &TargetNode<'_>) -> Result<()> {
    let store = open(target.access).await?;
    for _ in 0..ATTEMPTS_MAX {
        let mut absences = read_from(store.as_ref()).await?;
        if !absences.end(&target.node) || try_write(&absences, store.as_ref()).await? {
            return Ok(());
        }
    }
    bail!(CONTENDED)
}

/// Returns `None` for a cloud of an earlier release, which has no control namespace.
async fn open(access: &Access) -> Result<Option<FlareDbStore>> {
    access.open_store(CONTROL_NAMESPACE).await
}

async fn read_from(store: Option<&FlareDbStore>) -> Result<Absences> {
    let Some(store) = store else { return Ok(Absences::default()) };
    Ok(Absences::read(store).await?)
}

/// Returns false if another command wrote first.
async fn try_write(absences: &Absences, store: Option<&FlareDbStore>) -> Result<bool> {
    let Some(store) = store else { return Ok(true) };
    match absences.write(store).await {
        Ok(()) => Ok(true),
        Err(StoreError::Conflict(_)) => Ok(false),
        Err(error) => Err(error.into()),
    }
}
