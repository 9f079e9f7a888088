//! Prepares a node for a temporary shutdown. The node keeps its stored objects and its voter status.

use anyhow::{Context as _, Result};
use photon_cluster::Absence;

use super::{TargetNode, absences};
use crate::{connect::PlasmaVmc, vm::Compute};

pub(super) async fn run(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let name = &target.node.name;
    if !cancel {
        absences::begin(target, Absence::Maintenance).await?;
    }
    move_instances(target, cancel).await.with_context(|| {
        format!("{name} stays in maintenance; to end it: photon node maintenance {name} --cancel")
    })?;
    if cancel {
        absences::end(target).await?;
    }
    let message = match cancel {
        true => format!("{name} is back in service"),
        false => format!("{name} can be switched off; afterwards: photon node maintenance {name} --cancel"),
    };
    Ok(target.access.reporter.result(&message)?)
}

/// Cordons a node and moves its instances away, or uncordons it.
pub(super) async fn move_instances(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let access = target.access;
    let client = PlasmaVmc::from_context(&access.context, access.timeout_s)?;
    let compute = Compute { client: &client, project: "", reporter: &access.reporter };
    let name = &target.node.name;
    if compute.nodes().await?.iter().all(|node| node.name != *name) {
        return Ok(());
    }
    if cancel { compute.cordon(name, true).await } else { compute.drain(name).await }
}
