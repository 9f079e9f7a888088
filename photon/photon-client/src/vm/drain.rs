//! Moves everything off a compute node.

use anyhow::{Result, bail};
use plasmavmc_proto::v1::{Instance, MoveInstanceRequest, Volume};
use tonic::Status;

use super::Compute;
use crate::translation::name_or_id;

impl Compute<'_> {
    /// Cordons a node, and moves all instances and detached volumes off it, one at a time. Fails if any remain.
    pub async fn drain(self, node: &str) -> Result<()> {
        self.cordon(node, false).await?;
        let mut remaining = Vec::new();
        for Instance { id, name, .. } in self.instances(node).await? {
            let name = name_or_id(&name, &id);
            let request = MoveInstanceRequest { instance: id, ..Default::default() };
            match self.move_instance(request, true).await {
                Ok(moved) => {
                    let destination = moved.map(|instance| instance.machine).unwrap_or_default();
                    self.reporter.result(&format!("moved {name} to {destination}"))?;
                }
                Err(error) => {
                    self.reporter.remark(&format!("{name} stays: {}", failure_reason(&error)));
                    remaining.push(name);
                }
            }
        }
        for Volume { id, name, .. } in self.detached_volumes(node).await? {
            let name = format!("volume {}", name_or_id(&name, &id));
            match self.move_volume(&id, String::new()).await {
                Ok(()) => self.reporter.result(&format!("moved {name}"))?,
                Err(error) => {
                    self.reporter.remark(&format!("{name} stays: {}", failure_reason(&error)));
                    remaining.push(name);
                }
            }
        }
        match remaining.as_slice() {
            [] => Ok(self.reporter.result(&format!("no instances are left at {node}"))?),
            remaining => bail!(
                "{} of its instances and volumes are still at node {node}: {}",
                remaining.len(),
                remaining.join(", ")
            ),
        }
    }
}

fn failure_reason(error: &anyhow::Error) -> String {
    error
        .downcast_ref::<Status>()
        .map_or_else(|| error.root_cause().to_string(), |status| status.message().to_owned())
}
