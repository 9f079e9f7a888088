//! Moves everything off a compute node.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use plasmavmc_proto::v1::{
    DrainMachineRequest, Instance, ListProtectionRequest, MoveInstanceRequest, Protection, ProtectionState,
    Volume,
};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::{Compute, errors::TRANSLATION};
use crate::{interruptions::Service, translation::name_or_id};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A drain fails if the copies of replicas make no progress for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(900);

impl Compute<'_> {
    /// Cordons a node, and moves all instances and detached volumes off it, one at a time. Fails if any remain.
    /// Then waits until the replicas that can move are in sync on other nodes.
    pub async fn drain(self, node: &str) -> Result<()> {
        self.announce_moves(node).await?;
        self.cordon(node, false).await?;
        let request = self.client.request(DrainMachineRequest { machine: node.to_owned() });
        match self.client.nodes().drain_machine(request).await {
            // In an older release, the cordon alone makes replicas leave.
            Err(status) if status.code() == Code::Unimplemented => {}
            response => {
                TRANSLATION.check_response(response, || format!("node {node} was not drained"))?;
            }
        }
        self.move_all_off(node).await
    }

    /// Like [`Self::drain`], for a node that will return: the replicas on it stay.
    pub(crate) async fn vacate(self, node: &str) -> Result<()> {
        self.announce_moves(node).await?;
        self.cordon(node, false).await?;
        self.move_all_off(node).await
    }

    async fn announce_moves(self, node: &str) -> Result<()> {
        let step = |Instance { id, .. }| {
            let request = MoveInstanceRequest { instance: id, ..Default::default() };
            vec![Service::PlasmaVmc.call("Instances/MoveInstance", &request)].into()
        };
        let steps = self.instances(node).await?.into_iter().map(step).collect();
        self.client.announcer.announce(steps, self.project, self.reporter).await;
        Ok(())
    }

    async fn move_all_off(self, node: &str) -> Result<()> {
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
            [] => {
                self.wait_for_replicas().await?;
                Ok(self.reporter.result(&format!("no instances are left at {node}"))?)
            }
            remaining => bail!(
                "{} of its instances and volumes are still at node {node}: {}",
                remaining.len(),
                remaining.join(", ")
            ),
        }
    }

    /// Waits until every instance that could be protected is, and names the others.
    async fn wait_for_replicas(self) -> Result<()> {
        let mut last_progress = (Vec::new(), Instant::now());
        loop {
            let Some(instances) = self.protection().await? else { return Ok(()) };
            let with_state = |state| instances.iter().filter(move |instance| instance.state() == state);
            let describe = |instance: &Protection| {
                format!("{} to {} ({} %)", instance.name, instance.node, instance.percent)
            };
            let pending: Vec<String> = with_state(ProtectionState::Pending).map(describe).collect();
            if pending.is_empty() {
                for Protection { name, reason, .. } in with_state(ProtectionState::Unprotected) {
                    self.reporter.remark(&format!("warning: {name} cannot fail over: {reason}"));
                }
                return Ok(());
            }
            if pending != last_progress.0 {
                self.reporter.remark(&format!("copying replicas: {}", pending.join(", ")));
                last_progress = (pending, Instant::now());
            }
            ensure!(
                last_progress.1.elapsed() < STALL_TIMEOUT,
                "the replicas of {} make no progress; see: photon vm list",
                last_progress.0.join(", ")
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Lists the instances that fail over. Returns `None` while the cloud is not fully upgraded.
    async fn protection(self) -> Result<Option<Vec<Protection>>> {
        let mut instances = Vec::new();
        let mut request = ListProtectionRequest { project: self.project.to_owned(), ..Default::default() };
        loop {
            let response = self.client.failover().list_protection(self.client.request(request.clone())).await;
            if let Err(status) = &response
                && matches!(status.code(), Code::Unimplemented | Code::FailedPrecondition)
            {
                self.reporter.remark(
                    "replicas are not waited for until all nodes are up and upgraded; see: photon doctor",
                );
                return Ok(None);
            }
            let page =
                TRANSLATION.check_response(response, || "the replicas cannot be checked".to_owned())?;
            instances.extend(page.instances);
            if page.next_page_token.is_empty() {
                return Ok(Some(instances));
            }
            request.page_token = page.next_page_token;
        }
    }
}

fn failure_reason(error: &anyhow::Error) -> String {
    error
        .downcast_ref::<Status>()
        .map_or_else(|| error.root_cause().to_string(), |status| status.message().to_owned())
}
