//! Prepares a node for a temporary shutdown. The node keeps its stored objects and its voter status.
//!
//! Maintenance is recorded twice: as an absence, and in LightningSTOR. The absence is written first and removed
//! last, so after an interruption `photon node list` and the problems still show the node.

use anyhow::{Context as _, Result};
use photon_cluster::{
    Absence,
    cloud::Impact,
    node_loss::{Departure, is_unknown},
};
use photon_projects::DEFAULT_PROJECT;

use super::{
    TargetNode, absences, impacts, names,
    storage::{NodeStorage, is_refusal},
};
use crate::{connect::PlasmaVmc, vm::Compute};

pub(super) async fn run(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let name = &target.node.name;
    let message = if cancel {
        end(target).await.with_context(|| stays_in_maintenance(name))?;
        format!("{name} is back in service")
    } else {
        begin(target).await?;
        let cached_until = names::withdraw(target).await;
        move_instances(target, Some(Departure::PowerLoss))
            .await
            .with_context(|| stays_in_maintenance(name))?;
        let verified = impacts::verify(target, Departure::PowerLoss, prevents_shutdown).await;
        verified.with_context(|| format!("do not switch {name} off; {}", stays_in_maintenance(name)))?;
        names::wait_for_caches(target, cached_until).await;
        format!("{name} can be switched off; afterwards: photon node maintenance {name} --cancel")
    };
    Ok(target.access.reporter.result(&message)?)
}

/// Neither another project's resources nor an older service can hold up the operator. They get a warning.
fn prevents_shutdown(impact: &Impact) -> bool {
    !impact.is_expected && !is_unknown(impact) && ["", DEFAULT_PROJECT].contains(&impact.project.as_str())
}

fn stays_in_maintenance(name: &str) -> String {
    format!("{name} stays in maintenance; to end it: photon node maintenance {name} --cancel")
}

/// Writes both records. A refusal changes neither.
async fn begin(target: &TargetNode<'_>) -> Result<()> {
    if !target.has_storage() {
        return absences::begin(target, Absence::Maintenance).await.map(drop);
    }
    let name = &target.node.name;
    let storage = target.storage().await;
    let storage =
        storage.with_context(|| format!("do not switch {name} off: its objects cannot be checked"))?;
    let previous = absences::begin(target, Absence::Maintenance).await?;
    let Err(error) = storage.begin_maintenance().await else { return Ok(()) };
    // After any other error than a refusal, LightningSTOR may still write its record.
    let can_roll_back = is_refusal(&error) && previous != Some(Absence::Maintenance);
    if can_roll_back && roll_back(target, &storage, previous).await.is_ok() {
        return Err(error.context(format!("do not switch {name} off")));
    }
    Err(error.context(format!("do not switch {name} off; {}", stays_in_maintenance(name))))
}

async fn roll_back(target: &TargetNode<'_>, storage: &NodeStorage, previous: Option<Absence>) -> Result<()> {
    // A node with several storage processes may have been refused only for the last one.
    storage.end_maintenance().await?;
    match previous {
        Some(absence) => absences::begin(target, absence).await.map(drop),
        None => absences::end(target).await,
    }
}

/// Uncordons a node and removes both records, if they exist.
pub(super) async fn end(target: &TargetNode<'_>) -> Result<()> {
    move_instances(target, None).await?;
    if target.has_storage() {
        target.storage().await?.end_maintenance().await?;
    }
    names::restore(target).await?;
    absences::end(target).await
}

/// Cordons a node and moves its instances away before its departure, or uncordons it.
pub(super) async fn move_instances(target: &TargetNode<'_>, departure: Option<Departure>) -> Result<()> {
    let access = target.access;
    let client = PlasmaVmc::from_context(&access.context, access.timeout_s)?;
    let compute = Compute { client: &client, project: "", reporter: &access.reporter };
    let name = &target.node.name;
    if compute.nodes().await?.iter().all(|node| node.name != *name) {
        return Ok(());
    }
    match departure {
        None => compute.cordon(name, true).await,
        Some(Departure::PowerLoss) => compute.vacate(name).await,
        Some(_) => compute.drain(name).await,
    }
}
