//! `photon node maintenance`: prepares a node for a temporary shutdown. The node keeps its stored objects and
//! its voter status.

use anyhow::{Context as _, Result};
use photon_cluster::Absence;

use super::{TargetNode, absences};
use crate::{
    connect::PlasmaVmc,
    context::Context,
    outcome::report,
    output::Output,
    vm::{
        Session,
        node::{self, NodeCommand},
    },
};

pub(super) fn session(context: &Context, timeout_s: u64) -> Result<Session> {
    Ok(Session {
        client: PlasmaVmc::from_context(context, timeout_s)?,
        project: String::new(),
        output: Output::Table,
    })
}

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
    Ok(match cancel {
        true => report(&format!("{name} is back in service")),
        false => report(&format!(
            "{name} can be switched off; afterwards: photon node maintenance {name} --cancel"
        )),
    }?)
}

/// Cordons a node and moves its instances away, or uncordons it.
pub(super) async fn move_instances(target: &TargetNode<'_>, cancel: bool) -> Result<()> {
    let session = session(target.context, target.timeout_s)?;
    let name = target.node.name.clone();
    if node::list_nodes(&session).await?.iter().all(|node| node.name != name) {
        return Ok(());
    }
    let command =
        if cancel { NodeCommand::Uncordon { node: name } } else { NodeCommand::Drain { node: name } };
    node::run(command, &session).await
}
